//! A node whose answers a test controls.

use std::collections::VecDeque;
use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;

use annulus_proto::kv::v1::key_value_server::{KeyValue, KeyValueServer};
use annulus_proto::kv::v1::types_server::{Types, TypesServer};
use annulus_proto::kv::v1::{
    BatchRequest, BatchResponse, DeleteRequest, DeleteResponse, GetRequest, GetResponse,
    ListKeysRequest, ListKeysResponse, MemberAnswer, PutRequest, PutResponse, ReadRequest,
    ReadResponse, RequestId, Scalar, StepAnswer, UpdateRequest, UpdateResponse, Value,
    batch_request, batch_response, scalar, step,
};
use annulus_proto::model::RequestError;
use annulus_proto::{read_status, write_status};
use futures::stream::{BoxStream, StreamExt as _};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::task::AbortHandle;
use tokio::time::sleep;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status, Streaming};

/// Size of the elements that a pop removes.
pub const ELEMENT_BYTES: usize = 1 << 20;

/// Time that a late answer takes: longer than an attempt of the tests' clients.
pub const LATE: Duration = Duration::from_millis(600);

/// A node's answer to its next request.
pub enum Reply {
    Succeed,
    SucceedLate,
    Fail(RequestError),
    FailAfter(Duration, RequestError),
    KeepSilent,
    /// Ends the batch in good order, without reading the request.
    EndBatch,
    /// Fails the whole batch.
    FailBatch(RequestError),
}

/// A node that answers as the test has set, and with success by default.
#[derive(Clone, Default)]
pub struct Node {
    script: Arc<Mutex<VecDeque<Reply>>>,
    pub puts: Arc<Mutex<Vec<PutRequest>>>,
    pub gets: Arc<Mutex<Vec<GetRequest>>>,
    pub batched: Arc<Mutex<Vec<BatchRequest>>>,
}

pub struct Running {
    pub node: Node,
    pub address: String,
    server: AbortHandle,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.server.abort();
    }
}

impl Node {
    pub async fn start(script: impl IntoIterator<Item = Reply>) -> Running {
        let node = Self {
            script: Arc::new(Mutex::new(script.into_iter().collect())),
            ..Self::default()
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let serving = Server::builder()
            .add_service(KeyValueServer::new(node.clone()))
            .add_service(TypesServer::new(node.clone()))
            .serve_with_incoming(TcpIncoming::from(listener));
        let server = tokio::spawn(serving).abort_handle();
        Running {
            node,
            address,
            server,
        }
    }

    async fn play(&self) -> Result<(), Status> {
        let next = self.script.lock().pop_front();
        match next {
            None | Some(Reply::Succeed) => Ok(()),
            Some(Reply::SucceedLate) => {
                sleep(LATE).await;
                Ok(())
            }
            Some(Reply::Fail(error)) => Err(write_status(&error)),
            Some(Reply::FailAfter(time, error)) => {
                sleep(time).await;
                Err(write_status(&error))
            }
            Some(Reply::KeepSilent) => pending().await,
            Some(Reply::EndBatch | Reply::FailBatch(_)) => panic!("the request came alone"),
        }
    }

    /// Adds an answer to the script.
    pub fn then(&self, reply: Reply) {
        self.script.lock().push_back(reply);
    }

    /// Answers a request of a batch; `None` ends the batch.
    async fn play_in_batch(self, request: BatchRequest) -> Option<Result<BatchResponse, Status>> {
        let is_of_batch = matches!(
            self.script.lock().front(),
            Some(Reply::EndBatch | Reply::FailBatch(_))
        );
        match is_of_batch
            .then(|| self.script.lock().pop_front())
            .flatten()
        {
            Some(Reply::FailBatch(error)) => return Some(Err(write_status(&error))),
            Some(_) => return None,
            None => self.batched.lock().push(request.clone()),
        }
        let answer = match request.request? {
            batch_request::Request::Get(get) => {
                let answer = self.get(Request::new(get)).await;
                answer.map(|it| batch_response::Response::Get(it.into_inner()))
            }
            batch_request::Request::Put(put) => {
                let answer = self.put(Request::new(put)).await;
                answer.map(|it| batch_response::Response::Put(it.into_inner()))
            }
            batch_request::Request::Delete(_) => return None,
        };
        let failed = |status| batch_response::Response::Error(read_status(&status).into());
        Some(Ok(BatchResponse {
            id: request.id,
            response: Some(answer.unwrap_or_else(failed)),
        }))
    }

    pub fn request_ids(&self) -> Vec<RequestId> {
        self.puts
            .lock()
            .iter()
            .map(|put| put.request_id.unwrap())
            .collect()
    }
}

#[tonic::async_trait]
impl KeyValue for Node {
    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        let is_large = request.get_ref().key == "large";
        self.gets.lock().push(request.into_inner());
        self.play().await?;
        let value = Value {
            value: "v".repeat(if is_large { 1 << 20 } else { 1 }).into(),
            context: "one".into(),
            ttl: None,
        };
        Ok(Response::new(GetResponse {
            values: vec![value],
            context: "seen".into(),
            version: 0,
        }))
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        self.puts.lock().push(request.into_inner());
        self.play().await?;
        Ok(Response::new(PutResponse {
            context: "written".into(),
            version: 0,
            sloppy: false,
        }))
    }

    async fn delete(&self, _: Request<DeleteRequest>) -> Result<Response<DeleteResponse>, Status> {
        self.play().await?;
        Ok(Response::new(DeleteResponse {
            deleted: true,
            context: "deleted".into(),
            sloppy: false,
        }))
    }

    async fn list_keys(
        &self,
        request: Request<ListKeysRequest>,
    ) -> Result<Response<ListKeysResponse>, Status> {
        self.play().await?;
        // Returns three pages, of which the second is empty.
        let (key, next) = match &request.into_inner().after[..] {
            b"" => (Some("a"), "2"),
            b"2" => (None, "3"),
            _ => (Some("b"), ""),
        };
        Ok(Response::new(ListKeysResponse {
            keys: key.map(Into::into).into_iter().collect(),
            next: next.into(),
        }))
    }

    type BatchStream = BoxStream<'static, Result<BatchResponse, Status>>;

    async fn batch(
        &self,
        requests: Request<Streaming<BatchRequest>>,
    ) -> Result<Response<Self::BatchStream>, Status> {
        let (node, requests) = (self.clone(), requests.into_inner());
        let requests = requests.filter_map(|request| ready(request.ok()));
        let answers = requests.map(move |request| node.clone().play_in_batch(request));
        let answers = answers.buffer_unordered(1000).scan((), |(), it| ready(it));
        Ok(Response::new(answers.boxed()))
    }
}

#[tonic::async_trait]
impl Types for Node {
    async fn update(
        &self,
        request: Request<UpdateRequest>,
    ) -> Result<Response<UpdateResponse>, Status> {
        self.play().await?;
        let steps = request.into_inner().steps;
        let answers = steps.into_iter().map(|step| match step.change {
            Some(step::Change::Pop(pop)) => popped(pop.most),
            _ => StepAnswer::default(),
        });
        Ok(Response::new(UpdateResponse {
            answers: answers.collect(),
        }))
    }

    async fn read(&self, _: Request<ReadRequest>) -> Result<Response<ReadResponse>, Status> {
        Err(Status::unimplemented("these nodes only take changes"))
    }
}

/// Returns the answer of a pop that has removed this many elements.
fn popped(elements: u32) -> StepAnswer {
    let element = MemberAnswer {
        value: Some(Scalar {
            value: Some(scalar::Value::Text(vec![0; ELEMENT_BYTES].into())),
        }),
        ..MemberAnswer::default()
    };
    StepAnswer {
        members: (0..elements).map(|_| element.clone()).collect(),
        ..StepAnswer::default()
    }
}
