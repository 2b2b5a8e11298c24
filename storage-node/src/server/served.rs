//! What a port serves: a router, and around it what is common to all client requests.
//!
//! This is not a layer of the router, because a layer clones and boxes everything below it for each request.

use std::sync::Arc;

use annulus_proto::model::RequestError;
use annulus_proto::write_status;
use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use tower::ServiceExt as _;

use super::grpc::framing::PREFIX_BYTES;
use super::grpc::{KeyValueCalls, parts};
use super::reflection::{MAX_OPEN_MESSAGE_BYTES, read_ahead};
use annulus_cluster::overload::Budget;
use annulus_edge::answer_bytes::AnswerPlaces;
use annulus_edge::client_edge::ClientEdge;
use annulus_edge::headers::Marks;
use annulus_edge::request_bytes::RequestBytes;

/// Start of the paths of all calls of the gRPC service `KeyValue`.
const KEY_VALUE: &str = "/annulus.kv.v1.KeyValue/";

/// Start of the paths of gRPC health checks.
const HEALTH: &str = "/grpc.health.";

/// Start of the paths of gRPC reflection in all its versions.
pub(super) const REFLECTION: &str = "/grpc.reflection.";

/// Most streams of reflection at a port. Each may hold some hundred KiB of answers.
const MAX_REFLECTIONS: usize = 64;

/// Most calls about health that one connection has at a time.
///
/// Anybody may keep such a call open for good. With a limit for the whole port, a stranger could take all places, and
/// clients that watch the health would take the node for down.
const MAX_HEALTH_CALLS: usize = 8;

/// Most bytes of one connection's calls about health in memory.
const HEALTH_BYTES: usize = MAX_HEALTH_CALLS * (PREFIX_BYTES + MAX_OPEN_MESSAGE_BYTES);

/// Most bytes of a port's calls of reflection in memory.
const REFLECTION_BYTES: usize = 1 << 20;

/// The service behind a port: a router, and for client ports the handling common to all requests. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Served {
    router: Router,
    /// Answers calls of `KeyValue`. The router serves no batches, and takes a while for each call.
    key_value: Option<KeyValueCalls>,
    clients: Option<Arc<OfClients>>,
    callers: Option<Arc<Callers>>,
    reflections: AnswerPlaces,
    /// Places for the calls about health of one connection.
    health_calls: AnswerPlaces,
}

struct OfClients {
    bytes: RequestBytes,
    answers: Budget,
    marks: Marks,
}

/// Decides whose gRPC calls are read. Over HTTP, each handler checks the client before it reads a body.
struct Callers {
    edge: ClientEdge,
    /// Limits of the two services that are open to everyone: that of health for one connection, the other for the port.
    health: RequestBytes,
    reflection: RequestBytes,
}

impl Callers {
    fn new(edge: ClientEdge, reflection: RequestBytes) -> Arc<Self> {
        Arc::new(Self {
            health: RequestBytes::unreported(edge.limits(), HEALTH_BYTES),
            edge,
            reflection,
        })
    }

    /// Returns the limit that the bytes of a call count towards: `usual`, or that of calls which are open to everyone.
    /// Refuses a client that would have to log in, so that it takes no memory of others. The login of others is added
    /// to the request's extensions.
    fn judge<'a>(
        &'a self,
        request: &mut Request,
        usual: &'a RequestBytes,
    ) -> Result<&'a RequestBytes, RequestError> {
        let path = request.uri().path();
        if path.starts_with(HEALTH) {
            return Ok(&self.health);
        }
        if path.starts_with(REFLECTION) {
            return Ok(&self.reflection);
        }
        if let Some(login) = self.edge.log_in(request.headers(), request.extensions())? {
            request.extensions_mut().insert(login);
        }
        Ok(usual)
    }
}

impl From<Router> for Served {
    fn from(router: Router) -> Self {
        Self {
            // Prepares the router once, which it would otherwise do for each request.
            router: router.with_state(()),
            key_value: None,
            clients: None,
            callers: None,
            reflections: AnswerPlaces::new(MAX_REFLECTIONS),
            health_calls: AnswerPlaces::new(MAX_HEALTH_CALLS),
        }
    }
}

impl Served {
    /// Serves clients: the bytes of their requests are counted, and each answer names the node that gave it.
    pub(crate) fn for_clients(router: Router, edge: &ClientEdge, marks: Marks) -> Self {
        let (bytes, answers) = (
            edge.request_bytes().clone(),
            edge.answer_bytes().budget().clone(),
        );
        Self {
            clients: Some(Arc::new(OfClients {
                bytes,
                answers,
                marks,
            })),
            ..Self::from(router)
        }
    }

    /// Returns the share of the memory budget for responses, if clients are served.
    pub(super) fn answer_budget(&self) -> Option<&Budget> {
        self.clients.as_ref().map(|clients| &clients.answers)
    }

    /// Serves gRPC: calls of `KeyValue` are answered by this service, which the router must have, too. Calls of clients
    /// that have to log in are only read if they have.
    pub(crate) fn with_calls(self, key_value: KeyValueCalls, edge: ClientEdge) -> Self {
        let reflection = RequestBytes::unreported(edge.limits(), REFLECTION_BYTES);
        Self {
            key_value: Some(key_value),
            callers: Some(Callers::new(edge, reflection)),
            ..self
        }
    }

    /// Returns this service for a new connection, which has some limits of its own.
    pub(super) fn for_connection(&self) -> Self {
        let callers = self.callers.as_ref();
        Self {
            callers: callers.map(|it| Callers::new(it.edge.clone(), it.reflection.clone())),
            health_calls: AnswerPlaces::new(MAX_HEALTH_CALLS),
            ..self.clone()
        }
    }

    /// Answers one request.
    pub(super) async fn answer(mut self, mut request: Request) -> Response {
        let Some(clients) = self.clients.take() else {
            return self.route(request).await;
        };
        let callers = self.callers.take();
        let judged = match &callers {
            Some(callers) => callers.judge(&mut request, &clients.bytes),
            None => Ok(&clients.bytes),
        };
        let mut response = match judged {
            Ok(bytes) => {
                let (request, _held) = bytes.count(request);
                let weigh = parts::of(request.uri().path());
                match weigh.filter(|_| callers.is_some()) {
                    Some(weigh) => Box::pin(self.route_weighed(request, weigh, bytes)).await,
                    None => self.route(request).await,
                }
            }
            Err(refused) => write_status(&refused).into_http(),
        };
        clients.marks.put_on(&mut response);
        response
    }

    /// Answers a call if there is memory for the parts of its message.
    async fn route_weighed(
        self,
        request: Request,
        weigh: parts::Weigh,
        bytes: &RequestBytes,
    ) -> Response {
        match parts::count(request, weigh, bytes).await {
            Ok((request, _room)) => self.route(request).await,
            Err(refused) => write_status(&refused).into_http(),
        }
    }

    async fn route(self, request: Request) -> Response {
        if let Some(key_value) = self.key_value
            && request.uri().path().starts_with(KEY_VALUE)
        {
            return key_value.answer(request).await;
        }
        let routed = async |request| {
            let Ok(response) = self.router.oneshot(request).await;
            response
        };
        if request.uri().path().starts_with(REFLECTION) {
            let routed = |request| routed(read_ahead(request));
            return Box::pin(self.reflections.answer(request, routed)).await;
        }
        if request.uri().path().starts_with(HEALTH) {
            return Box::pin(self.health_calls.answer(request, routed)).await;
        }
        routed(request).await
    }
}
