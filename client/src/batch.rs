//! Sends the requests of a busy connection over one `Batch` stream, which costs both sides less than a call for each.
//!
//! No request is held back: it goes alone unless a stream is open and has room. A stream takes requests for [`LIFE`]
//! only. So the credentials that it was opened with and the epoch that the node answered stay fresh, an idle client has
//! no stream, and a node that stops can wait for its end.
//!
//! Invariant: a request is reported as [`Unanswered::NotRead`] only if the node ended the stream in good order, which it
//! does after it has answered all that it read.

use std::collections::HashMap;
use std::future::ready;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use annulus_proto::kv::v1::batch_request::Request as Asked;
use annulus_proto::kv::v1::batch_response::Response as Answer;
use annulus_proto::kv::v1::key_value_client::KeyValueClient;
use annulus_proto::kv::v1::{BatchRequest, BatchResponse};
use futures::stream::{self, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

use crate::attempts::milliseconds;
use crate::clock;
use crate::login::Login;
use crate::ring_view::epoch_in;

/// Number of requests under way on a connection from which on a stream is opened.
const BUSY: usize = 8;

/// Time for which a stream takes requests. At most one is opened in that time.
const LIFE: Duration = Duration::from_secs(1);

/// Most requests that wait for their answers in one stream: as many as a node works on at once.
const MAX_WAITING: usize = 256;

/// Largest message that is wanted in a stream, in bytes. A larger one holds up those behind it, and gains little.
const SMALL_BYTES: usize = 16 << 10;

/// Time for which all requests go alone after a larger answer, since nobody knows which of them will get the next one.
const ALONE_AFTER_LARGE: Duration = Duration::from_secs(10);

/// The stream of one connection, and the number of its requests that tells when to open one.
#[derive(Debug, Default)]
pub(crate) struct Batching {
    under_way: AtomicUsize,
    newest: Mutex<Option<Arc<Batch>>>,
}

/// A request that counts as under way until this is dropped.
pub(crate) struct UnderWay<'all>(&'all AtomicUsize);

/// Start of the clock by which requests say when they were sent.
static ORIGIN: OnceLock<Instant> = OnceLock::new();

/// One stream.
#[derive(Debug)]
struct Batch {
    takes_until: Instant,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// `None` before the node has accepted the stream, and once it takes no more.
    requests: Option<mpsc::Sender<Queued>>,
    /// Requests without an answer. Those that were sent stay if their callers go, since the node still works on them.
    waiting: HashMap<u64, oneshot::Sender<Result<Answer, Unanswered>>>,
    last_id: u64,
    /// Time after which nobody waits for an answer.
    last_deadline: Option<Instant>,
    epoch: Option<u64>,
}

/// A request that has not left for the node yet.
#[derive(Debug)]
struct Queued {
    id: u64,
    asked: Asked,
    deadline: Instant,
}

/// Why a request of a stream has no answer.
#[derive(Debug, Clone)]
pub(crate) enum Unanswered {
    /// The node is about to stop, and has not read the request.
    NotRead,
    /// The stream ended in another way. The request may have taken effect, whatever the status says.
    Broken(Status),
}

/// A request that is in a stream.
pub(crate) struct Ticket {
    answer: oneshot::Receiver<Result<Answer, Unanswered>>,
    /// Epoch of the node's placement when the stream was opened.
    pub(crate) epoch: Option<u64>,
}

impl Batching {
    /// Counts a request. If the connection is busy and has no stream, opens one for later requests.
    pub(crate) fn begin(
        &self,
        channel: &Channel,
        login: Option<&Login>,
        now: Instant,
    ) -> UnderWay<'_> {
        if self.under_way.fetch_add(1, Ordering::Relaxed) >= BUSY {
            let mut newest = self.newest.lock();
            if newest.as_ref().is_none_or(|it| now >= it.takes_until) {
                let batch = newest.insert(Batch::unopened(now + LIFE));
                tokio::spawn(Carrier(batch.clone()).run(channel.clone(), login.cloned()));
            }
        }
        UnderWay(&self.under_way)
    }

    /// Puts a request into the stream; `None`: it has to go alone. `time` is how long the caller waits.
    pub(crate) fn send(
        &self,
        asked: impl FnOnce() -> Option<Asked>,
        time: Duration,
        now: Instant,
    ) -> Option<Ticket> {
        let batch = self.newest.lock().clone()?;
        let asked = (now < batch.takes_until).then(asked)??;
        let mut state = batch.state.lock();
        if asked.encoded_len() > SMALL_BYTES || state.waiting.len() >= MAX_WAITING {
            return None;
        }
        let (id, deadline) = (state.last_id + 1, now + time);
        let request = Queued {
            id,
            asked,
            deadline,
        };
        state.requests.as_ref()?.try_send(request).ok()?;
        let (tell, answer) = oneshot::channel();
        state.waiting.insert(id, tell);
        state.last_id = id;
        state.last_deadline = state.last_deadline.max(Some(deadline));
        let epoch = state.epoch;
        Some(Ticket { answer, epoch })
    }

    /// Notes the size of an answer in bytes, however it came.
    pub(crate) fn answered(&self, bytes: usize, now: Instant) {
        if bytes > SMALL_BYTES {
            *self.newest.lock() = Some(Batch::unopened(now + ALONE_AFTER_LARGE));
        }
    }
}

impl Batch {
    /// Creates a stream that takes no requests unless a [`Carrier`] opens it.
    fn unopened(takes_until: Instant) -> Arc<Self> {
        let state = Mutex::default();
        Arc::new(Self { takes_until, state })
    }

    /// Returns the message of a request whose turn has come, with the time that it has left.
    ///
    /// `None`: nobody waits for it any more. Sent after a stall, it could replace what its caller has written since.
    fn leaving(&self, queued: Queued, now: Instant) -> Option<BatchRequest> {
        let mut state = self.state.lock();
        if state.waiting.get(&queued.id)?.is_closed() {
            state.waiting.remove(&queued.id);
            return None;
        }
        let left = queued.deadline.saturating_duration_since(now);
        Some(BatchRequest {
            id: queued.id,
            request: Some(queued.asked),
            timeout_ms: u32::try_from(milliseconds(left)).unwrap_or(u32::MAX),
            sent_ms: 1 + milliseconds(now.saturating_duration_since(*ORIGIN.get_or_init(|| now))),
        })
    }
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Ticket {
    /// Waits for the answer, without a timeout.
    pub(crate) async fn answer(self) -> Result<Answer, Unanswered> {
        self.answer.await.unwrap_or_else(|_| Err(cut_short()))
    }
}

/// The task of a stream. However it ends, nobody is left waiting.
struct Carrier(Arc<Batch>);

impl Carrier {
    async fn run(self, channel: Channel, login: Option<Login>) {
        let takes_until = self.0.takes_until;
        // If the node refuses the stream, requests go alone, and each learns the reason by itself.
        let Ok(Ok(mut answers)) = timeout_at(takes_until, self.open(channel, login)).await else {
            return;
        };
        if timeout_at(takes_until, self.hand_out(&mut answers))
            .await
            .is_ok()
        {
            return;
        }
        let last_deadline = {
            let mut state = self.0.state.lock();
            state.requests = None;
            state.last_deadline.unwrap_or(takes_until)
        };
        // The callers' own timeouts come first, so that they take a silent node for silent.
        let _ = timeout_at(last_deadline + LIFE, self.hand_out(&mut answers)).await;
    }

    async fn open(
        &self,
        channel: Channel,
        login: Option<Login>,
    ) -> Result<Streaming<BatchResponse>, Status> {
        let (requests, mut queued) = mpsc::channel(MAX_WAITING);
        let batch = self.0.clone();
        let leaving = stream::poll_fn(move |context| queued.poll_recv(context))
            .filter_map(move |request| ready(batch.leaving(request, clock::now())));
        let mut call = Request::new(leaving);
        if let Some(login) = login {
            login.put_on(call.metadata_mut());
        }
        let mut client = KeyValueClient::new(channel).max_decoding_message_size(usize::MAX);
        let accepted = client.batch(call).await?;
        let mut state = self.0.state.lock();
        state.requests = Some(requests);
        state.epoch = epoch_in(accepted.metadata());
        Ok(accepted.into_inner())
    }

    /// Tells callers their answers until the stream ends, and then the others why they get none. Can be cancelled.
    async fn hand_out(&self, answers: &mut Streaming<BatchResponse>) {
        let why = loop {
            match answers.message().await {
                Ok(Some(BatchResponse { id, response })) => {
                    let waiting = self.0.state.lock().waiting.remove(&id);
                    // Without an answer of a known kind, the caller learns that it may have taken effect.
                    if let Some((tell, answer)) = waiting.zip(response) {
                        let _ = tell.send(Ok(answer));
                    }
                }
                Ok(None) if has_ended_well(answers).await => break Unanswered::NotRead,
                Ok(None) => break cut_short(),
                Err(status) => break Unanswered::Broken(status),
            }
        };
        self.end(&why);
    }

    fn end(&self, why: &Unanswered) {
        let mut state = self.0.state.lock();
        state.requests = None;
        for (_, tell) in std::mem::take(&mut state.waiting) {
            let _ = tell.send(Err(why.clone()));
        }
    }
}

impl Drop for Carrier {
    fn drop(&mut self) {
        self.end(&cut_short());
    }
}

/// Whether the node itself has ended the stream, with the status OK. A stream that was reset may look ended, too.
async fn has_ended_well(answers: &mut Streaming<BatchResponse>) -> bool {
    let trailers = answers.trailers().await.ok().flatten();
    trailers.is_some_and(|it| it.get("grpc-status").is_some_and(|status| status == "0"))
}

fn cut_short() -> Unanswered {
    Unanswered::Broken(Status::unavailable("the batch ended without an answer"))
}
