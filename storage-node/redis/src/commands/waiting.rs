//! Blocking pops, which wait until there is an element.
//!
//! Elements may be pushed through any node, so a waiting command polls the keys, up to four times a second. Once its
//! client has disconnected it takes nothing any more. In a transaction nothing waits: a pop takes what is there.

use std::time::Duration;

use annulus_cluster::access::Right;
use annulus_proto::model::Key;
use tokio::time::sleep;

use super::lists::Move;
use super::pops::{Off, Pop};
use crate::arguments::read_keys;
use crate::call::Call;
use crate::failure::{Answered, Failure};
use crate::numbers;
use crate::reply::Reply;
use crate::store::Kind;

/// Longest wait, also for clients that want to wait forever: some of them have disappeared without closing the
/// connection.
const LONGEST: Duration = Duration::from_secs(3_600);

/// Pause between the first and the second poll.
const FIRST_PAUSE: Duration = Duration::from_millis(10);

/// Longest pause between two polls.
const LONGEST_PAUSE: Duration = Duration::from_millis(250);

/// What a blocking command waits for.
enum Wanted {
    Pop(Pop),
    /// A pop whose element is moved to another list.
    Move(Move),
}

impl Wanted {
    /// Takes the element; `None` if there is none yet. If the command already `waits`, a key with a value of another
    /// type counts as empty instead of an error.
    async fn take(&self, call: &Call, waits: bool) -> Result<Option<Reply>, Failure> {
        let store = &call.store;
        match self {
            Self::Pop(pop) => {
                for key in &pop.keys {
                    if call.is_left.is_cancelled() && !store.is_in_transaction() {
                        break;
                    }
                    if !is_ready(call, (key, pop.off.kind()), waits).await? {
                        continue;
                    }
                    let taken = pop.take(store, key).await?;
                    if taken.is_some() {
                        return Ok(taken);
                    }
                }
                Ok(None)
            }
            Self::Move(wanted) => {
                if !is_ready(call, (&wanted.from, Kind::List), waits).await? {
                    return Ok(None);
                }
                Ok(wanted.make(store).await?.map(Reply::Bytes))
            }
        }
    }
}

/// Whether a list or sorted set has elements, and the client is still connected. Fails if the client has lost a right: a
/// look at many keys can take minutes.
async fn is_ready(call: &Call, (key, kind): (&Key, Kind), waits: bool) -> Result<bool, Failure> {
    if call.store.is_in_transaction() {
        return Ok(true); // whoever looks first has to come first
    }
    let length = match call.store.length_about(key, kind).await {
        Err(failure) if waits && failure == Failure::WRONG_TYPE => 0,
        length => length?,
    };
    check_rights(call)?;
    Ok(length > 0 && !call.is_left.is_cancelled())
}

/// Checks again that the client may read and write: it may have lost a right since the command began.
fn check_rights(call: &Call) -> Result<(), Failure> {
    for right in [Right::Read, Right::Write] {
        call.store.edge.may(&call.store.given_name, right)?;
    }
    Ok(())
}

/// Polls until there is an element, or the time is over.
async fn wait_for(call: &Call, wanted: Wanted, wait: Duration) -> Answered {
    let clock = &call.store.door.clock;
    let until = clock.now() + wait;
    let (mut pause, mut waiting) = (FIRST_PAUSE, None);
    call.store.pop_until(&call.is_left);
    loop {
        check_rights(call)?;
        if let Some(reply) = wanted.take(call, waiting.is_some()).await? {
            return Ok(reply);
        }
        if call.store.is_in_transaction() {
            return Ok(match wanted {
                Wanted::Pop(_) => Reply::NullList,
                Wanted::Move(_) => Reply::Null,
            });
        }
        waiting.get_or_insert_with(|| call.store.door.clients.wait());
        let left = until.saturating_duration_since(clock.now());
        if left.is_zero() {
            return Ok(Reply::NullList);
        }
        tokio::select! {
            biased;
            () = call.is_left.cancelled() => return Ok(Reply::NullList),
            () = sleep(pause.min(left)) => {}
        }
        pause = (2 * pause).min(LONGEST_PAUSE);
    }
}

/// `BLPOP|BRPOP|BZPOPMIN|BZPOPMAX key [key ...] timeout`.
pub(crate) async fn pop(call: &Call, off: Off) -> Answered {
    let words = call.words.rest(1);
    let (wait, keys) = words.split_last().ok_or(Failure::SYNTAX)?;
    let (wait, keys, most) = (read_wait(wait)?, read_keys(keys)?, None);
    wait_for(call, Wanted::Pop(Pop { keys, off, most }), wait).await
}

/// `BLMPOP|BZMPOP timeout numkeys key [key ...] …`.
pub(crate) async fn pop_some(call: &Call, kind: Kind) -> Answered {
    let wait = read_wait(&call.words.bytes(1))?;
    let pop = Pop::read(&call.words, 2, kind)?;
    wait_for(call, Wanted::Pop(pop), wait).await
}

/// `BLMOVE source destination LEFT|RIGHT LEFT|RIGHT timeout`, and `BRPOPLPUSH source destination timeout`.
pub(crate) async fn blmove(call: &Call) -> Answered {
    let wanted = Move::read(&call.words)?;
    let wait = read_wait(call.words.last().ok_or(Failure::SYNTAX)?)?;
    wanted.check_together(&call.store)?;
    wait_for(call, Wanted::Move(wanted), wait).await
}

/// Parses a timeout in seconds, which may have a fraction; 0 means forever.
fn read_wait(word: &[u8]) -> Result<Duration, Failure> {
    const UNKNOWN: Failure = Failure::known("ERR timeout is not a float or out of range");
    let seconds = numbers::float(word).ok_or(UNKNOWN)?;
    if seconds < 0.0 {
        return Err(Failure::known("ERR timeout is negative"));
    }
    let wait = Duration::try_from_secs_f64(seconds).map_err(|_| UNKNOWN)?;
    Ok(if seconds == 0.0 {
        LONGEST
    } else {
        wait.min(LONGEST)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_has_an_end() {
        let wait = |word: &str| read_wait(word.as_bytes());
        assert_eq!(wait("0.5"), Ok(Duration::from_millis(500)));
        assert_eq!(wait("1e-10"), Ok(Duration::ZERO));
        for forever in ["0", "1e9"] {
            assert_eq!(wait(forever), Ok(LONGEST));
        }
        for refused in ["-1", "x", "", "1e300"] {
            assert!(wait(refused).is_err(), "{refused}");
        }
    }
}
