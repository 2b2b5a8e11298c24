//! Answers requests about the document of keyspaces, under any epoch. Also makes sure that a request does not fail only
//! because this node has not heard of its keyspace yet.

use annulus_proto::model::RequestError;
use annulus_proto::peer::v1::{
    KeyRef, ShareKeyspaces, ShareKeyspacesReply, VoteKeyspaces, VoteKeyspacesReply, reply, request,
};
use tokio::time::Instant;

use super::{Answer, Responder, types, unsupported};
use crate::agreement::Agreement;

impl Responder {
    pub(super) async fn share_keyspaces(&self, shared: ShareKeyspaces) -> Answer {
        let document = match &self.0.agreement {
            Some(agreement) => agreement.shared(shared).await?,
            None => None,
        };
        Ok(reply::Body::ShareKeyspaces(ShareKeyspacesReply {
            document,
        }))
    }

    pub(super) async fn vote_keyspaces(&self, asked: VoteKeyspaces) -> Answer {
        let answer = Some(self.agreement()?.asked(asked).await?);
        Ok(reply::Body::VoteKeyspaces(VoteKeyspacesReply { answer }))
    }

    fn agreement(&self) -> Result<&Agreement, RequestError> {
        let agreement = self.0.agreement.as_ref();
        agreement.ok_or_else(|| unsupported("changes of keyspaces"))
    }

    /// Asks other nodes for the keyspace of a request, if it may have been created a moment ago.
    pub(super) async fn learn_keyspace(&self, body: &request::Body, deadline: Instant) {
        if let Some(agreement) = &self.0.agreement
            && let Some(name) = keyspace_of(body)
            && agreement.keyspaces().may_be_new(name)
        {
            Box::pin(agreement.ask_others(deadline)).await;
        }
    }
}

/// Returns the keyspace that a request is about. If there are several keys, it is that of the first.
fn keyspace_of(body: &request::Body) -> Option<&str> {
    let key: Option<&KeyRef> = match body {
        request::Body::Read(read) => read.key.as_ref(),
        request::Body::Digest(read) => read.key.as_ref(),
        request::Body::FindFirstTry(asked) => asked.key.as_ref(),
        request::Body::Merge(merge) => merge.key.as_ref(),
        request::Body::Write(write) => write.key.as_ref(),
        request::Body::KeepSloppy(kept) => kept.key.as_ref(),
        request::Body::Prepare(prepare) => prepare.key.as_ref(),
        request::Body::Accept(accept) => accept.key.as_ref(),
        request::Body::Propose(propose) => propose.key.as_ref(),
        request::Body::DeliverHints(delivered) => delivered.hints.first()?.key.as_ref(),
        request::Body::Digests(read) => return Some(&read.keyspace),
        request::Body::ScanHeads(scan) => return Some(&scan.keyspace),
        request::Body::Types(asked) => return types::keyspace_of(asked),
        _ => None,
    };
    key.map(|key| key.keyspace.as_str())
}
