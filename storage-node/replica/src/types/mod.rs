//! Typed values: strings, numbers, sets, maps, lists and sorted sets that merge.
//!
//! | module | owns |
//! |---|---|
//! | [`update`] | updates, and their answers |
//! | [`reading`] | reads, and their answers |
//! | [`mod@check`] | validation of updates that does not depend on stored data |
//! | [`value`] | values of keys and members, and their encoding in a record |
//! | [`naming`], [`positions`] | ids of members; ids of list elements |
//! | [`wire`] | updates as protobuf messages |
//!
//! Invariant: a whole value lies in the storage range of its key's token: first the key's own record, then one record
//! for each member.
//!
//! Not here: how registers merge (`causality`), which records an update changes (`replica`), quorums (`coordinator`).

mod check;
mod naming;
mod positions;
mod reading;
mod update;
mod value;
pub mod wire;

pub use check::{MOST_MEMBERS, check, check_change};
pub use naming::{id_of, kind_of, member_at, member_brought, member_named};
pub use positions::{Span, between};
pub use reading::{
    Content, CountMembers, Counted, Head, MEMBER_BYTES, Member, MembersFound, MembersVersion,
    Precision, ReadMembers, ReadValue, ValuePage,
};
pub use update::{
    Answer, Change, End, Expiry, MemberAnswer, MemberChange, MemberWrite, Only, Refusal, Step,
    Update, Updated,
};
pub use value::{Field, Kind, Scalar, Whole};
