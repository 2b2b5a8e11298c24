//! Descriptions of requests and replies, for the trace and for observers.

use annulus_proto::peer::v1::{
    DeliverHints, HintOutcome, KeyRef, Request, Tombstone, ask_types, propose_reply, reply, request,
};

use crate::simulation::observer::Answered;

fn kind_of(request: &Request) -> &'static str {
    match &request.body {
        Some(request::Body::Read(_)) => "read",
        Some(request::Body::Digest(_)) => "digest",
        Some(request::Body::Digests(_)) => "digests",
        Some(request::Body::FindFirstTry(_)) => "first try",
        Some(request::Body::Merge(_)) => "merge",
        Some(request::Body::Write(_)) => "write",
        Some(request::Body::InstallPlacement(_)) => "install",
        Some(request::Body::HintCredit(_)) => "ask leave for hints",
        Some(request::Body::DeliverHints(_)) => "deliver hints",
        Some(request::Body::SloppyRoom(_)) => "ask room for a sloppy write",
        Some(request::Body::KeepSloppy(_)) => "keep sloppy",
        Some(request::Body::Gossip(_)) => "gossip",
        Some(request::Body::Reach(_)) => "reach",
        Some(request::Body::ReadTree(_)) => "tree",
        Some(request::Body::ReadLeaves(_)) => "leaves",
        Some(request::Body::ConfirmTombstones(_)) => "confirm",
        Some(request::Body::RemoveTombstones(_)) => "remove",
        Some(request::Body::CountHints(_)) => "count",
        Some(request::Body::ForgetCaches(_)) => "forget caches",
        Some(request::Body::ScanStates(_)) => "scan",
        Some(request::Body::ScanHeads(_)) => "list",
        Some(request::Body::AskDisk(_)) => "ask about the disk",
        Some(request::Body::ShareKeyspaces(_)) => "share keyspaces",
        Some(request::Body::VoteKeyspaces(_)) => "vote on keyspaces",
        Some(request::Body::Types(asked)) => match &asked.ask {
            Some(ask_types::Ask::Update(_)) => "update",
            Some(ask_types::Ask::Scan(_)) => "members",
            Some(ask_types::Ask::Count(_)) => "count members",
            None => "nothing",
        },
        Some(request::Body::Publish(_)) => "publish",
        Some(request::Body::Prepare(_)) => "prepare",
        Some(request::Body::Accept(_)) => "accept",
        Some(request::Body::Propose(_)) => "propose",
        None => "nothing",
    }
}

/// Returns the first key; the trace names only one of several.
fn first(tombstones: &[Tombstone]) -> Option<&KeyRef> {
    tombstones.first()?.key.as_ref()
}

/// Returns the key that a request is about, or one of them.
pub(super) fn key_of(request: &Request) -> Option<&KeyRef> {
    match &request.body {
        Some(request::Body::Read(read)) => read.key.as_ref(),
        Some(request::Body::Digest(read)) => read.key.as_ref(),
        Some(request::Body::Merge(merge)) => merge.key.as_ref(),
        Some(request::Body::Write(write)) => write.key.as_ref(),
        Some(request::Body::KeepSloppy(kept)) => kept.key.as_ref(),
        Some(request::Body::Prepare(prepare)) => prepare.key.as_ref(),
        Some(request::Body::Accept(accept)) => accept.key.as_ref(),
        Some(request::Body::Propose(propose)) => propose.key.as_ref(),
        Some(request::Body::ConfirmTombstones(confirm)) => first(&confirm.tombstones),
        Some(request::Body::RemoveTombstones(remove)) => first(&remove.tombstones),
        _ => None,
    }
}

/// Describes a request: its kind, its key, and the epoch under which it was sent.
pub(super) fn describe(request: &Request) -> String {
    if let Some(request::Body::DeliverHints(delivered)) = &request.body {
        return describe_hints(request, delivered);
    }
    let key = key_of(request).map_or_else(String::new, |key| {
        format!(" {}/{}", key.keyspace, String::from_utf8_lossy(&key.key))
    });
    format!("{}{key} @{}", kind_of(request), request.epoch)
}

fn describe_hints(request: &Request, delivered: &DeliverHints) -> String {
    let mut text = String::from("deliver hints");
    for key in delivered.hints.iter().filter_map(|hint| hint.key.as_ref()) {
        let name = String::from_utf8_lossy(&key.key);
        text.extend([" ", &key.keyspace, "/", &name]);
    }
    format!("{text} @{}", request.epoch)
}

/// Returns whether a request updates typed values. Such a request has no id by which its owner could recognise a
/// repetition, so it is delivered at most once, as over a real stream.
pub(super) fn is_update(body: &request::Body) -> bool {
    matches!(body, request::Body::Types(asked) if matches!(asked.ask, Some(ask_types::Ask::Update(_))))
}

/// Classifies a reply for observers; `None` if it is a refusal or of no interest to them.
pub(super) fn answer_of(reply: &reply::Body) -> Option<Answered> {
    let is_there = |there: bool| {
        if there {
            Answered::Present
        } else {
            Answered::Absent
        }
    };
    match reply {
        reply::Body::Read(read) => Some(is_there(read.state.is_some())),
        reply::Body::Digest(digest) => Some(is_there(digest.digest.is_some())),
        reply::Body::Merge(_) | reply::Body::KeepSloppy(_) => Some(Answered::Merged),
        reply::Body::DeliverHints(delivered) => {
            let mut outcomes = delivered.outcomes();
            let is_any = outcomes.any(|outcome| outcome == HintOutcome::Applied);
            is_any.then_some(Answered::Merged)
        }
        reply::Body::Write(_) | reply::Body::Propose(_) => Some(Answered::Written),
        reply::Body::Vote(vote) => Some(is_there(vote.accepted.is_some())),
        reply::Body::ScanStates(_) => Some(Answered::Page),
        _ => None,
    }
}

/// Whether a write with this answer may arrive again. One whose condition did not hold, or that found nothing to delete,
/// has left no trace, so it could take effect after its client was told otherwise.
pub(super) fn may_be_repeated(answer: &reply::Body) -> bool {
    match answer {
        reply::Body::Write(_) => true,
        reply::Body::Propose(reply) => match &reply.outcome {
            Some(propose_reply::Outcome::Changed(changed)) => changed.version > 0,
            Some(propose_reply::Outcome::Holds(_)) => true,
            Some(propose_reply::Outcome::Unmet(_)) | None => false,
        },
        _ => false,
    }
}
