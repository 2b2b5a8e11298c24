//! Drives one request through its attempts: sends it, reads the answer, and asks `retry` what to do next.

use std::error::Error;
use std::time::Duration;

use annulus_proto::kv::v1::batch_response::Response as Answer;
use annulus_proto::model::{ErrorCode, Outcome, RequestError};
use annulus_proto::{broke_off, read_status, root_cause};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{ConnectError, Request, Status};
use tracing::debug;

use crate::batch::{Ticket, Unanswered};
use crate::budget::Budget;
use crate::clock;
use crate::error::ClientError;
use crate::operation::Operation;
use crate::options::ClientOptions;
use crate::pool::{Connection, Pool};
use crate::retry::{AttemptState, Failure, Node, RetryPolicy, Verdict, decide, last_start};
use crate::ring_view::epoch_in;
use crate::route::Address;

/// Longest time that a request is given: a year. Longer times don't fit into a deadline, or into gRPC's header.
const LONGEST_TIMEOUT: Duration = Duration::from_hours(365 * 24);

/// State that all requests of a client share: options, connections and retry budget.
pub(crate) struct Attempts {
    pub(crate) options: ClientOptions,
    pub(crate) pool: Pool,
    budget: Mutex<Budget>,
}

/// The answer of a node.
pub(crate) struct Answered<T> {
    pub(crate) answer: T,
    /// Epoch of the node's placement, if it has said so.
    pub(crate) epoch: Option<u64>,
}

/// A failed attempt.
struct Failed {
    failure: Failure,
    error: RequestError,
}

impl Failed {
    /// Returns the error of a whole request that fails as this attempt at `address` has. `outcome` covers all attempts.
    fn given_up(
        self,
        address: &Address,
        took: Duration,
        attempts: u32,
        outcome: Outcome,
    ) -> ClientError {
        let mut error = self.error;
        if self.failure == Failure::Unreached {
            return ClientError::unreached(error.message, attempts);
        }
        if self.failure == Failure::Silent {
            error.message = silence(address, took, attempts, outcome);
        } else if error.outcome == Outcome::Rejected && outcome == Outcome::Unknown {
            // The node's message may say that nothing was written.
            error.message += "; but an earlier attempt may have taken effect";
        }
        error.outcome = outcome;
        ClientError::answered(error, attempts)
    }
}

impl Attempts {
    pub(crate) fn new(options: ClientOptions) -> Self {
        Self {
            pool: Pool::new(&options),
            budget: Mutex::default(),
            options,
        }
    }

    /// Sends a caller's request to the nodes of `route` (not empty) until one answers, no attempt is left, or
    /// `timeout` is over. `None`: the client's timeout.
    pub(crate) async fn run<O: Operation>(
        &self,
        route: &[Address],
        operation: &O,
        timeout: Option<Duration>,
    ) -> Result<Answered<O::Answer>, ClientError> {
        let policy = &self.options.retry;
        self.run_by(policy, route, operation, timeout).await
    }

    /// Does the same as `run`, but with the given retry policy: for requests that the client makes for itself.
    pub(crate) async fn run_by<O: Operation>(
        &self,
        policy: &RetryPolicy,
        route: &[Address],
        operation: &O,
        timeout: Option<Duration>,
    ) -> Result<Answered<O::Answer>, ClientError> {
        let began = clock::now();
        let deadline = began + timeout.unwrap_or(self.options.timeout).min(LONGEST_TIMEOUT);
        let last_start = last_start(began, deadline, operation.may_repeat());
        self.budget.lock().pay_in();
        let (mut at, mut attempts) = (0, 0);
        // The last attempt that has reached a node. It tells more than a later one that has not.
        let mut reached = None;
        // Start of the first attempt that may have had an effect.
        let mut doubtful_since = None;
        let mut unable = Vec::new();
        loop {
            attempts += 1;
            let address = &route[at % route.len()];
            let now = clock::now();
            let message = match doubtful_since {
                Some(since) => operation.clone().again(milliseconds(now - since)),
                None => operation.clone(),
            };
            let failed = match self.attempt(address, message, deadline).await {
                Ok(Ok(answer)) => {
                    self.avoid_others(&unable, address);
                    return Ok(answer);
                }
                Ok(Err(failed)) => failed,
                Err(error) => {
                    // Whatever keeps this attempt from being made, an earlier one may have had an effect.
                    let outcome = outcome_of::<O>(doubtful_since);
                    return Err(ClientError { outcome, ..error });
                }
            };
            unable.extend(failed.failure.is_unable().then_some(address));
            debug!(%address, attempts, error = %failed.error, "attempt failed");
            if failed.error.outcome == Outcome::Unknown {
                doubtful_since.get_or_insert(now);
            }
            let standing = AttemptState {
                may_repeat: doubtful_since.is_none() || operation.may_repeat(),
                attempts,
                untried_nodes: at + 1 < route.len(),
                remaining: last_start.saturating_duration_since(clock::now()),
            };
            let verdict = self.verdict(policy, failed.failure, standing);
            let (address, failed) = match reached.take() {
                Some(earlier) if failed.failure == Failure::Unreached => earlier,
                _ => (address, failed),
            };
            let Verdict::Retry { node, pause } = verdict else {
                let outcome = outcome_of::<O>(doubtful_since);
                return Err(failed.given_up(address, began.elapsed(), attempts, outcome));
            };
            reached = (failed.failure != Failure::Unreached).then_some((address, failed));
            at += usize::from(node == Node::Next);
            sleep(pause).await;
        }
    }

    /// Decides what follows a failed attempt. A retry is paid from the budget.
    fn verdict(&self, policy: &RetryPolicy, failure: Failure, standing: AttemptState) -> Verdict {
        let mut budget = self.budget.lock();
        decide(policy, failure, standing, &mut budget, clock::random_unit())
    }

    /// Avoids nodes that could not do what another one has done. The budget has no retry for each of their requests.
    fn avoid_others(&self, unable: &[&Address], able: &Address) {
        for address in unable.iter().filter(|it| **it != able) {
            self.pool.avoid(address, clock::now());
        }
    }

    /// Makes one attempt. The outer error is one that no further attempt can solve.
    async fn attempt<O: Operation>(
        &self,
        address: &Address,
        message: O,
        deadline: Instant,
    ) -> Result<Result<Answered<O::Answer>, Failed>, ClientError> {
        let now = clock::now();
        let connection = self.pool.connection(address, now)?;
        let left = deadline.saturating_duration_since(now);
        let time = if message.may_repeat() {
            self.options.attempt_timeout.min(left)
        } else {
            left // no other attempt could follow a silent one
        };
        let sent = self.send((address, &connection), message, now + time);
        let result = timeout_at(now + time, sent).await;
        let result = result.unwrap_or_else(|_| Err(silent(address)));
        if let Some(answered) = result.as_ref().ok().filter(|_| O::FITS_BATCHES) {
            let bytes = answered.answer.encoded_len();
            connection.batching.answered(bytes, clock::now());
        }
        let ended = result.as_ref().map_err(|failed| failed.failure);
        match ended {
            Ok(_) | Err(Failure::Answered { .. }) => connection.note_answer(clock::now()),
            Err(Failure::Silent) => self
                .pool
                .replace_if_silent(address, &connection, clock::now()),
            Err(Failure::Unreached | Failure::Broken) => {}
        }
        match ended {
            Err(failure) if failure.is_unable() => {}
            Ok(_) | Err(Failure::Answered { .. }) => self.pool.welcome(address),
            Err(_) => self.pool.avoid(address, clock::now()),
        }
        Ok(result)
    }

    /// Sends a request in the connection's batch, or else in a call of its own, and tells the node the deadline.
    async fn send<O: Operation>(
        &self,
        (address, connection): (&Address, &Connection),
        message: O,
        deadline: Instant,
    ) -> Result<Answered<O::Answer>, Failed> {
        let (channel, batching) = (&connection.channel, &connection.batching);
        let (login, now) = (self.options.login.as_ref(), clock::now());
        let may_batch = self.options.batching && O::FITS_BATCHES;
        let _under_way = may_batch.then(|| batching.begin(channel, login, now));
        let time = deadline.saturating_duration_since(now);
        if may_batch
            && let Some(ticket) = batching.send(|| message.for_batch(), time, now)
            && let Some(result) = from_batch::<O>(address, ticket).await
        {
            return result;
        }
        let mut request = Request::new(message);
        request.set_timeout(deadline.saturating_duration_since(clock::now()));
        if let Some(login) = login {
            login.put_on(request.metadata_mut());
        }
        let response = O::send(channel.clone(), request).await;
        let response = response.map_err(|status| failed(address, &status))?;
        Ok(Answered {
            epoch: epoch_in(response.metadata()),
            answer: response.into_inner(),
        })
    }
}

/// Returns the outcome of a request whose attempts have failed. A read has changed nothing, whatever happened to it.
fn outcome_of<O: Operation>(doubtful_since: Option<Instant>) -> Outcome {
    match doubtful_since {
        Some(_) if O::IS_WRITE => Outcome::Unknown,
        _ => Outcome::Rejected,
    }
}

/// Waits for the answer from a batch; `None`: the request has had no effect, and needs a call of its own.
async fn from_batch<O: Operation>(
    address: &Address,
    ticket: Ticket,
) -> Option<Result<Answered<O::Answer>, Failed>> {
    let epoch = ticket.epoch;
    Some(match ticket.answer().await {
        Ok(Answer::Error(error)) => {
            let error = RequestError::from(error);
            // Answers in batches have a limit that calls don't have.
            if error.code == ErrorCode::TooLarge && !O::IS_WRITE {
                return None;
            }
            Err(answered(error))
        }
        Ok(answer) => match O::from_batch(answer) {
            Some(answer) => Ok(Answered { answer, epoch }),
            None => Err(broken(address, "an answer was of the wrong kind")),
        },
        Err(Unanswered::NotRead) => return None,
        Err(Unanswered::Broken(status)) => Err(match status.source() {
            Some(source) => broken(address, &root_cause(source)),
            None => broken(address, status.message()),
        }),
    })
}

/// Converts a duration to milliseconds, at least 1.
pub(crate) fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1)
}

fn silent(address: &Address) -> Failed {
    Failed {
        failure: Failure::Silent,
        error: RequestError::unknown(ErrorCode::Timeout, format!("{address} did not answer")),
    }
}

/// Returns the error message for a request whose last attempt got no answer in time.
fn silence(address: &Address, time: Duration, attempts: u32, outcome: Outcome) -> String {
    // Rounded to tenths of a second: smaller differences are noise.
    let tenths = u64::try_from((time.as_millis() + 50) / 100).unwrap_or(u64::MAX);
    let time = humantime::format_duration(Duration::from_millis(tenths.max(1) * 100));
    let effect = match outcome {
        Outcome::Rejected => "",
        Outcome::Unknown => "; the request may have taken effect",
    };
    match attempts {
        1 => format!("{address} did not answer within {time}{effect}"),
        _ => format!(
            "no answer within {time}, in {attempts} attempts, the last at {address}{effect}"
        ),
    }
}

/// Tells an error that the node answered from a connection that failed or broke.
///
/// Only the latter has a source, the transport's error, unless the answer [`broke_off`].
fn failed(address: &Address, status: &Status) -> Failed {
    let Some(source) = status.source() else {
        if broke_off(status) {
            return broken(address, status.message());
        }
        let mut error = read_status(status);
        if error.message.is_empty() {
            error.message = format!("{address} refused the request: {}", status.code());
        }
        return answered(error);
    };
    if is_caused_by::<ConnectError>(source) || was_not_sent(source) {
        let message = format!("{address} can't be reached: {}", root_cause(source));
        let error = RequestError::rejected(ErrorCode::Unavailable, message);
        return Failed {
            failure: Failure::Unreached,
            error,
        };
    }
    if is_caused_by::<tonic::TimeoutExpired>(source) {
        return silent(address);
    }
    broken(address, &root_cause(source))
}

fn answered(error: RequestError) -> Failed {
    let failure = Failure::Answered {
        code: error.code,
        retry_after: error.retry_after,
    };
    Failed { failure, error }
}

fn broken(address: &Address, why: &str) -> Failed {
    let message = format!("the connection to {address} broke: {why}");
    Failed {
        failure: Failure::Broken,
        error: RequestError::unknown(ErrorCode::Unavailable, message),
    }
}

fn chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |error: &&'a (dyn Error + 'static)| {
        (*error).source()
    })
}

fn is_caused_by<E: Error + 'static>(error: &(dyn Error + 'static)) -> bool {
    chain(error).any(<dyn Error>::is::<E>)
}

/// Whether the request still waited for its turn when the connection closed, as one to a node that stops does.
fn was_not_sent(error: &(dyn Error + 'static)) -> bool {
    let mut of_http = chain(error).filter_map(<dyn Error>::downcast_ref::<hyper::Error>);
    of_http.any(hyper::Error::is_canceled)
}

#[cfg(test)]
mod tests {
    use annulus_proto::write_status;

    use super::*;

    #[test]
    fn an_answer_that_breaks_off_is_no_defect_of_the_node() {
        let address = Address::from("host:1");
        let cut = Status::internal("Unexpected EOF decoding stream.");
        assert_eq!(failed(&address, &cut).failure, Failure::Broken);
        let defect = write_status(&RequestError::unknown(ErrorCode::Internal, "a defect"));
        assert_eq!(failed(&address, &defect).error.code, ErrorCode::Internal);
    }
}
