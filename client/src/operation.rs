//! The requests of the client, with what retrying them requires.

use annulus_proto::cluster::v1::cluster_client::ClusterClient;
use annulus_proto::cluster::v1::{GetStateRequest, GetStateResponse};
use annulus_proto::kv::v1::batch_request::Request as Asked;
use annulus_proto::kv::v1::batch_response::Response as Answer;
use annulus_proto::kv::v1::key_value_client::KeyValueClient;
use annulus_proto::kv::v1::keyspaces_client::KeyspacesClient;
use annulus_proto::kv::v1::ring_client::RingClient;
use annulus_proto::kv::v1::types_client::TypesClient;
use annulus_proto::kv::v1::{
    ChangeKeyspaceRequest, ChangeKeyspaceResponse, CreateKeyspaceRequest, CreateKeyspaceResponse,
    DeleteKeyspaceRequest, DeleteKeyspaceResponse, DeleteRequest, DeleteResponse, GetRequest,
    GetResponse, GetRingRequest, GetRingResponse, ListKeysRequest, ListKeysResponse,
    ListKeyspacesRequest, ListKeyspacesResponse, PutRequest, PutResponse, ReadRequest,
    ReadResponse, UpdateRequest, UpdateResponse,
};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::types::may_repeat;

/// Largest answer that is accepted, in bytes: any that gRPC can carry, which is up to 4 GiB. What a pop has removed is
/// only in its answer, so refusing a long one would lose data.
const MAX_ANSWER_BYTES: usize = usize::MAX;

/// Largest request that is sent, in bytes; the server's limit on values is lower.
const MAX_REQUEST_BYTES: usize = 64 << 20;

/// A kind of request. It is cloned for every attempt, which is cheap: its fields are shared, not copied.
pub(crate) trait Operation: Clone + Send + Sync {
    /// Type of the answer.
    type Answer: prost::Message;
    /// Whether the request changes data.
    const IS_WRITE: bool;
    /// Whether batches take requests of this kind.
    const FITS_BATCHES: bool = false;

    /// Whether the request may be sent again although it may already have taken effect.
    fn may_repeat(&self) -> bool {
        true
    }

    /// Returns the request for another attempt, `_tried_ms` milliseconds after the first attempt that may have had an
    /// effect.
    #[must_use]
    fn again(self, _tried_ms: u64) -> Self {
        self
    }

    /// Returns the request as a batch takes it; `None`: batches take no requests of this kind.
    fn for_batch(&self) -> Option<Asked> {
        None
    }

    /// Returns the answer that a batch has brought; `None`: it is of another kind.
    fn from_batch(_: Answer) -> Option<Self::Answer> {
        None
    }

    /// Sends the request in a call of its own.
    fn send(
        channel: Channel,
        request: Request<Self>,
    ) -> impl Future<Output = Result<Response<Self::Answer>, Status>> + Send;
}

macro_rules! operation {
    (
        $request:ty => $answer:ty, $client:ident.$method:ident, writes: $is_write:literal
        $(, repeats: $repeats:ident)? $(, age: $age:ident)? $(, batch: $kind:ident)?
    ) => {
        impl Operation for $request {
            type Answer = $answer;
            const IS_WRITE: bool = $is_write;

            $(fn may_repeat(&self) -> bool {
                $repeats(self)
            })?

            $(fn again(self, tried_ms: u64) -> Self {
                Self {
                    $age: tried_ms,
                    ..self
                }
            })?

            $(const FITS_BATCHES: bool = true;

            fn for_batch(&self) -> Option<Asked> {
                Some(Asked::$kind(self.clone()))
            }

            fn from_batch(answer: Answer) -> Option<Self::Answer> {
                match answer {
                    Answer::$kind(answer) => Some(answer),
                    _ => None,
                }
            })?

            async fn send(
                channel: Channel,
                request: Request<Self>,
            ) -> Result<Response<Self::Answer>, Status> {
                $client::new(channel)
                    .max_decoding_message_size(MAX_ANSWER_BYTES)
                    .max_encoding_message_size(MAX_REQUEST_BYTES)
                    .$method(request)
                    .await
            }
        }
    };
}

operation!(GetRequest => GetResponse, KeyValueClient.get, writes: false, batch: Get);
operation!(PutRequest => PutResponse, KeyValueClient.put, writes: true, age: tried_ms, batch: Put);
operation!(DeleteRequest => DeleteResponse, KeyValueClient.delete, writes: true, age: tried_ms, batch: Delete);
operation!(ListKeysRequest => ListKeysResponse, KeyValueClient.list_keys, writes: false);
operation!(UpdateRequest => UpdateResponse, TypesClient.update, writes: true, repeats: may_repeat);
operation!(ReadRequest => ReadResponse, TypesClient.read, writes: false);
operation!(GetRingRequest => GetRingResponse, RingClient.get_ring, writes: false);
operation!(GetStateRequest => GetStateResponse, ClusterClient.get_state, writes: false);
operation!(ListKeyspacesRequest => ListKeyspacesResponse, KeyspacesClient.list_keyspaces, writes: false);
operation!(CreateKeyspaceRequest => CreateKeyspaceResponse, KeyspacesClient.create_keyspace, writes: true);
operation!(ChangeKeyspaceRequest => ChangeKeyspaceResponse, KeyspacesClient.change_keyspace, writes: true, repeats: never);
operation!(DeleteKeyspaceRequest => DeleteKeyspaceResponse, KeyspacesClient.delete_keyspace, writes: true, repeats: never);

/// A second attempt could undo a later change, or hit a keyspace that was created under the same name since the first.
fn never<O>(_: &O) -> bool {
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_keyspace_that_may_be_deleted_is_not_deleted_again() {
        assert!(!DeleteKeyspaceRequest::default().may_repeat());
    }

    #[test]
    fn a_keyspace_that_may_be_changed_is_not_changed_again() {
        assert!(!ChangeKeyspaceRequest::default().may_repeat());
    }
}
