//! Requests and answers about values with types.

use annulus_causality::{Cut, HlcStamp, KeyState, VnodeId};
use annulus_proto::model::{Consistency, FieldRefused};
use annulus_proto::peer::v1::{
    AskTypes, CountMembers, CrowdReply, ForwardedUpdate, KeyRef, MemberCut, MemberState,
    MembersReply, RefusalReason, ScanMembers, UpdateRefused, VnodeCut, ask_types, reply, request,
    types_reply,
};
use annulus_replica::replica::{Crowd, KeyAddress, MemberKnown, MembersPage, MembersWanted};
use annulus_replica::storage::key_encoding::Member;
use annulus_replica::types::{Kind, Refusal, Update, Updated, wire as types};

use super::peers::{Peer, PeerFailure};
use super::{Quorum, wire};

impl Peer<'_> {
    /// Asks a peer that owns the key to coordinate an update that `write_quorum` owners must hold.
    pub async fn update(
        self,
        update: &Update,
        write_quorum: Quorum,
    ) -> Result<Updated, PeerFailure> {
        let level = if write_quorum.is_majority {
            Consistency::Quorum.to_string()
        } else if write_quorum.is_all {
            Consistency::All.to_string()
        } else {
            write_quorum.count.to_string()
        };
        let short_pops = update.short_pops;
        let update = Some(types::write_update(update, level));
        let ask = ask_types::Ask::Update(ForwardedUpdate { update, short_pops });
        match self.ask_types(ask).await? {
            types_reply::Answer::Updated(answers) => {
                Ok(Updated::Done(types::read_answers(answers)))
            }
            types_reply::Answer::Refused(refused) => {
                let refused = read_refusal(&refused);
                refused.ok_or_else(|| self.bad_answer("a refusal for no known reason"))
            }
            _ => Err(self.bad_answer("an answer to another question")),
        }
    }

    /// Reads a page of the members of a key that a peer, which owns the key, knows.
    pub async fn members(
        self,
        address: &KeyAddress,
        wanted: &MembersWanted,
    ) -> Result<MembersPage, PeerFailure> {
        let ask = ask_types::Ask::Scan(ScanMembers {
            key: Some(wire::record_ref(address)),
            collection: types::write_kind(wanted.kind),
            after: wanted.after.clone().unwrap_or_default(),
            backwards: wanted.backwards,
            most: u32::try_from(wanted.most).unwrap_or(u32::MAX),
            states: wanted.states,
            cut: Some(write_cut(&wanted.cut)),
        });
        match self.ask_types(ask).await? {
            types_reply::Answer::Members(page) => {
                read_page(page).map_err(|error| self.sent_bad("page", &error))
            }
            _ => Err(self.bad_answer("an answer to another question")),
        }
    }

    /// Asks a peer that owns the key how many members it knows, without those that the cut deletes. `readable`: it
    /// answers once its reads show them.
    pub async fn crowd(
        self,
        address: &KeyAddress,
        cut: &Cut,
        readable: bool,
    ) -> Result<Crowd, PeerFailure> {
        let ask = ask_types::Ask::Count(CountMembers {
            key: Some(wire::record_ref(address)),
            cut: Some(write_cut(cut)),
            readable,
        });
        match self.ask_types(ask).await? {
            types_reply::Answer::Crowd(crowd) => {
                read_crowd(&crowd).map_err(|error| self.sent_bad("count", &error))
            }
            _ => Err(self.bad_answer("an answer to another question")),
        }
    }

    async fn ask_types(&self, ask: ask_types::Ask) -> Result<types_reply::Answer, PeerFailure> {
        let body = request::Body::Types(AskTypes { ask: Some(ask) });
        let answer = |reply| match reply {
            reply::Body::Types(reply) => reply.answer,
            _ => None,
        };
        self.ask(body, answer).await
    }
}

/// Writes the result of an update that another node forwarded.
pub fn write_updated(updated: &Updated) -> types_reply::Answer {
    let (step, why) = match updated {
        Updated::Done(answers) => {
            return types_reply::Answer::Updated(types::write_answers(answers));
        }
        Updated::Refused { step, why } => (*step, *why),
    };
    let mut kind = None;
    let reason = match why {
        Refusal::WrongType(is) => {
            kind = Some(is);
            RefusalReason::WrongType
        }
        Refusal::NotANumber => RefusalReason::NotANumber,
        Refusal::Overflow => RefusalReason::Overflow,
        Refusal::NotMet => RefusalReason::NotMet,
        Refusal::TooMany => RefusalReason::TooMany,
        Refusal::TooLarge => RefusalReason::TooLarge,
    };
    types_reply::Answer::Refused(UpdateRefused {
        step: u32::try_from(step).unwrap_or(u32::MAX),
        reason: reason.into(),
        r#type: kind.map_or("", Kind::as_str).to_owned(),
    })
}

fn read_refusal(refused: &UpdateRefused) -> Option<Updated> {
    let why = match refused.reason() {
        RefusalReason::Unspecified => return None,
        RefusalReason::WrongType => Refusal::WrongType(Kind::named(&refused.r#type)?),
        RefusalReason::NotANumber => Refusal::NotANumber,
        RefusalReason::Overflow => Refusal::Overflow,
        RefusalReason::NotMet => Refusal::NotMet,
        RefusalReason::TooMany => Refusal::TooMany,
        RefusalReason::TooLarge => Refusal::TooLarge,
    };
    let step = usize::try_from(refused.step).unwrap_or(usize::MAX);
    Some(Updated::Refused { step, why })
}

/// Reads which members another node wants, and of which key.
pub fn read_members_wanted(
    scan: ScanMembers,
) -> Result<(Option<KeyRef>, MembersWanted), FieldRefused> {
    let wanted = MembersWanted {
        kind: types::read_kind(scan.collection)?,
        after: Some(scan.after).filter(|after| !after.is_empty()),
        backwards: scan.backwards,
        cut: read_cut(scan.cut.as_ref())?,
        most: usize::try_from(scan.most).unwrap_or(usize::MAX),
        states: scan.states,
    };
    Ok((scan.key, wanted))
}

pub fn write_page(page: MembersPage) -> types_reply::Answer {
    let members = page.members.into_iter().map(|known| MemberState {
        member: known.member.to_bytes(),
        digest: known.digest,
        state: known.state.as_ref().map(KeyState::encode),
    });
    types_reply::Answer::Members(MembersReply {
        members: members.collect(),
        through: page.through.map(|through| through.to_bytes()),
    })
}

fn read_page(page: MembersReply) -> Result<MembersPage, FieldRefused> {
    let members = page.members.into_iter().map(|known| {
        let state = known.state.map(|state| wire::state_in("state", &state));
        Ok(MemberKnown {
            member: Member::new(known.member)?,
            digest: known.digest,
            state: state.transpose()?,
        })
    });
    Ok(MembersPage {
        members: members.collect::<Result<_, FieldRefused>>()?,
        through: page.through.map(Member::new).transpose()?,
    })
}

pub fn write_crowd(crowd: &Crowd) -> types_reply::Answer {
    types_reply::Answer::Crowd(CrowdReply {
        members: crowd.members.to_vec(),
        digest: crowd.digest,
        cut: Some(write_cut(&crowd.cut)),
    })
}

fn read_crowd(crowd: &CrowdReply) -> Result<Crowd, FieldRefused> {
    let members = crowd.members[..].try_into();
    Ok(Crowd {
        members: members.map_err(|_| FieldRefused::invalid("members", "are of other kinds"))?,
        digest: crowd.digest,
        cut: read_cut(crowd.cut.as_ref())?,
    })
}

fn write_cut(cut: &Cut) -> MemberCut {
    let (floor, vnodes) = cut.parts();
    let vnodes = vnodes.iter().map(|(vnode, stamp)| VnodeCut {
        vnode: vnode.0,
        stamp: stamp.0,
    });
    MemberCut {
        floor: floor.0,
        vnodes: vnodes.collect(),
    }
}

/// Reads a cut, which deletes a key's members up to some timestamps. If it is missing, nothing is deleted.
pub fn read_cut(cut: Option<&MemberCut>) -> Result<Cut, FieldRefused> {
    let Some(cut) = cut else {
        return Ok(Cut::default());
    };
    let vnodes = cut.vnodes.iter();
    let vnodes = vnodes.map(|cut| (VnodeId(cut.vnode), HlcStamp(cut.stamp)));
    let read = Cut::from_parts(HlcStamp(cut.floor), vnodes.collect());
    read.ok_or_else(|| FieldRefused::invalid("cut", "is not sorted, or below its floor"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_and_counts_survive_the_wire() {
        for why in [
            Refusal::WrongType(Kind::SortedSet),
            Refusal::NotANumber,
            Refusal::Overflow,
            Refusal::NotMet,
            Refusal::TooMany,
            Refusal::TooLarge,
        ] {
            let refused = Updated::Refused { step: 3, why };
            let types_reply::Answer::Refused(sent) = write_updated(&refused) else {
                panic!("a refusal became something else");
            };
            assert_eq!(read_refusal(&sent), Some(refused));
        }
        let mut cut = Cut::until_ms(5);
        cut.raise(VnodeId(7), HlcStamp::at_ms(9));
        let crowd = Crowd {
            members: [1, 2, 3, 4],
            digest: 5,
            cut,
        };
        let types_reply::Answer::Crowd(sent) = write_crowd(&crowd) else {
            panic!("a count became something else");
        };
        assert_eq!(read_crowd(&sent), Ok(crowd));
    }
}
