//! How the nodes of a ring agree on the document of its keyspaces, and where each of them stores it.
//!
//! | module | owns |
//! |---|---|
//! | [`vote`] | a node's vote, and whether there are enough votes (pure) |
//! | [`storage`] | stores the document and the vote on disk |
//! | [`sealed`] | the authenticated messages between nodes |
//! | [`driver`] | the document in use; carries out changes |
//! | [`copies`] | keeps the document in its file and in the database |
//! | [`histories`] | records which sites and backups a keyspace has keys of |
//! | [`tried`] | whether a change was decided that other nodes may have completed (pure) |
//! | [`upkeep`] | creates the first document, fetches newer ones, updates the voters, completes abandoned changes |
//!
//! Invariants: each version has only one document; a node casts a vote, and uses a document, only once that is durable
//! on its disk; it never returns to an older document.
//!
//! Leaves to others: how a change modifies the document (`keyspace`). The protocol for people:
//! `docs/design/ring.md`.

mod copies;
mod driver;
mod histories;
mod sealed;
mod storage;
mod tried;
mod upkeep;
mod vote;
#[cfg(test)]
mod vote_test;

pub use driver::{Agreement, AgreementSettings, Listed};
pub use storage::VoteStorage;
pub use vote::Record;
