//! Runs the commands of a transaction as one atomic update: all of them or none.
//!
//! Each command runs as usual, up to the change that it wants to make. The changes of all commands are made in a single
//! update by the owner of the keys, on the condition that nothing that they have read has changed; otherwise all
//! commands start again. Then each command continues with the result of its change, and returns its answer.
//!
//! A command that only reads what an earlier one changes waits until the update is done. A command that would have to
//! read such a key before it changes something can't run this way. Then all commands run one after the other on a draft
//! of their keys ([`Draft`]), as in a script. That is not the usual way, because each changed key must then stay as it
//! was, so that clients that change the same keys hold each other up.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::{Arc, OnceLock};

use annulus_cluster::access::Right;
use annulus_proto::model::Key;
use annulus_replica::types::Refusal;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::call::{Call, OnData};
use super::failure::{Answered, Failure};
use super::lines::Subject;
use super::reply::Reply;
use super::store::{
    Answer, Change, Draft, Only, Step, Tried, Updated, at_once, refused, wants_absent,
    watched_and_read,
};
use super::transactions::Queued;

/// Result of a command's changes; `None` if one of their conditions is not met.
type Given = Result<Option<Vec<Answer>>, Failure>;

/// Changes that a command wants to make.
#[derive(Default)]
struct Handed {
    steps: Vec<Step>,
    /// Receives the result; `None` if the command only waits until the transaction is done.
    reply: Option<oneshot::Sender<Given>>,
}

/// State shared by the commands of a transaction.
#[derive(Default)]
struct Joint {
    known: Mutex<Known>,
    /// Cancelled once the update is done.
    done: CancellationToken,
}

#[derive(Default)]
struct Known {
    /// Keys that were read, each with the condition that it has not changed.
    read: BTreeMap<Key, Step>,
    changed: BTreeSet<Key>,
    /// Keys that are only read once the update is done.
    late: BTreeSet<Key>,
    /// Whether the commands must run one after the other.
    needs_order: bool,
}

/// Ends an attempt whose commands must run one after the other. No client sees it.
const NEEDS_ORDER: Failure = Failure::known("ERR the commands depend on each other");

impl Known {
    fn refuse(&mut self) -> Failure {
        self.needs_order = true;
        NEEDS_ORDER
    }
}

/// One command's part in a transaction.
pub(super) struct Part {
    joint: Arc<Joint>,
    keys: Vec<Key>,
    /// Whether the command changes nothing.
    only_reads: bool,
    /// Whether all of its reads wait for the update. None may begin before: a command that waits is not polled, and would
    /// keep its places in the node's line.
    is_late: OnceLock<bool>,
    line: mpsc::UnboundedSender<Handed>,
}

impl Part {
    /// Whether the update is done.
    pub(super) fn is_over(&self) -> bool {
        self.joint.done.is_cancelled()
    }

    /// Makes changes, together with those of the other commands.
    pub(super) async fn change(&self, steps: Vec<Step>) -> Given {
        self.note_changes(&steps)?;
        let (reply, given) = oneshot::channel();
        let reply = Some(reply);
        let _ = self.line.send(Handed { steps, reply }); // then nobody answers, either
        let halfway = "ERR outcome unknown: the command was done in part with the transaction";
        given.await.unwrap_or(Err(Failure::known(halfway)))
    }

    fn note_changes(&self, steps: &[Step]) -> Result<(), Failure> {
        let mut known = self.joint.known.lock();
        if steps.iter().any(|step| known.late.contains(&step.key)) {
            return Err(known.refuse());
        }
        let changed = steps.iter().map(|step| step.key.clone());
        known.changed.extend(changed);
        Ok(())
    }

    /// Waits until a key may be read. Returns true if it is read for the first time, and must become a condition with
    /// [`Self::rest_on`].
    pub(super) async fn may_read(&self, key: &Key) -> Result<bool, Failure> {
        if let Some(is_new) = self.read_now(key)? {
            return Ok(is_new);
        }
        self.wait().await;
        Ok(false)
    }

    /// Waits until the update is done.
    pub(super) async fn wait(&self) {
        let _ = self.line.send(Handed::default()); // whoever is gone drops this, too
        self.joint.done.cancelled().await;
    }

    /// Returns whether a key is read for the first time; `None` if it may only be read once the update is done.
    fn read_now(&self, key: &Key) -> Result<Option<bool>, Failure> {
        let mut known = self.joint.known.lock();
        let is_late = self.is_late.get_or_init(|| {
            let is_changed = |key: &Key| known.changed.contains(key);
            let is_late = self.only_reads && self.keys.iter().any(is_changed);
            if is_late {
                known.late.extend(self.keys.iter().cloned());
            }
            is_late
        });
        if *is_late {
            return Ok(None);
        }
        if !known.changed.contains(key) {
            return Ok(Some(!known.read.contains_key(key)));
        }
        Err(known.refuse())
    }

    /// Returns whether the transaction has the condition that a key is absent.
    pub(super) fn rests_on_absent(&self, key: &Key) -> bool {
        let known = self.joint.known.lock();
        known.read.get(key).is_some_and(wants_absent)
    }

    /// Makes this step a condition of the transaction.
    pub(super) fn rest_on(&self, condition: Step) {
        let mut known = self.joint.known.lock();
        let read = known.read.entry(condition.key.clone());
        read.or_insert(condition);
    }
}

/// Runs the queued commands, unless a watched key has changed.
pub(super) async fn carry_out(call: &Call, queued: &[Queued], watched: &[Step]) -> Answered {
    let until = call.store.patience();
    let mut needs_order = queued.iter().any(Queued::is_by_parts);
    let first_key = || queued.iter().flat_map(Queued::keys).flatten().next();
    let (mut turn, mut first) = (None, None);
    loop {
        let tried = if needs_order {
            if turn.is_none() {
                let scripts = &call.store.door.scripts;
                turn = Some(scripts.turn(first_key().as_ref(), until).await?);
            }
            in_order(call, queued, watched).await
        } else {
            attempt(call, queued, watched).await
        };
        if tried.as_ref().is_err_and(|failure| *failure == NEEDS_ORDER) {
            needs_order = true;
            call.store.drop_rooms(); // nobody came in between, so this needs no patience
            continue;
        }
        match tried.map_err(Failure::of_transaction)? {
            Tried::Done(replies) => return Ok(Reply::List(replies)),
            Tried::Watched => return Ok(Reply::NullList),
            // One that has the turn of its slot waits for nobody else.
            Tried::Again => match first_key().filter(|_| turn.is_none()) {
                Some(key) => {
                    let line = (&key, Subject::Transaction);
                    call.store
                        .begin_again_in_turn(line, &mut first, until)
                        .await?;
                }
                None => call.store.begin_again(until)?,
            },
        }
    }
}

/// Runs the commands one after the other on a draft of their keys, which is then written.
async fn in_order(call: &Call, queued: &[Queued], watched: &[Step]) -> Attempted {
    let draft = Arc::new(Draft::default());
    let mut replies = Vec::with_capacity(queued.len());
    for one in queued {
        let answered = match one {
            Queued::Known(reply) => Ok(reply.clone()),
            Queued::Data {
                command,
                run,
                words,
            } => call.on_draft(&draft, (command, *run), words.clone()).await,
        };
        match answered {
            Err(failure) if failure.ends_all() => return Err(failure),
            answered => replies.push(answered.unwrap_or_else(Reply::from)),
        }
    }
    draft.write(&call.store, watched, replies).await
}

/// Result of an attempt, with the answers of the commands if it is done.
type Attempted = Result<Tried<Vec<Reply>>, Failure>;

/// A command that is ready to run, or whose answer is known.
enum Ready {
    Known(Reply),
    Data {
        run: OnData,
        call: Box<Call>,
        line: mpsc::UnboundedReceiver<Handed>,
    },
}

async fn attempt(call: &Call, queued: &[Queued], watched: &[Step]) -> Attempted {
    let joint = Arc::new(Joint::default());
    let mut all = Vec::with_capacity(queued.len());
    for one in queued {
        all.push(make_ready(call, &joint, one).await?);
    }
    let tried = Attempt::begin(&joint, &mut all).await?;
    let tried = tried.finish(call, watched).await?;
    if let Tried::Done(_) = tried {
        for one in all {
            if let Ready::Data { call: done, .. } = one {
                call.store.keep_rooms_of(done.store);
            }
        }
    }
    Ok(tried)
}

async fn make_ready(call: &Call, joint: &Arc<Joint>, queued: &Queued) -> Result<Ready, Failure> {
    let (command, run, words) = match queued {
        Queued::Known(reply) => return Ok(Ready::Known(reply.clone())),
        Queued::Data {
            command,
            run,
            words,
        } => (command, *run, words.clone()),
    };
    let (sender, line) = mpsc::unbounded_channel();
    let part = Part {
        joint: joint.clone(),
        keys: queued.keys()?,
        only_reads: command.right() == Right::Read,
        is_late: OnceLock::new(),
        line: sender,
    };
    let store = call.store.of_part(command.right(), part).await?;
    let call = Call {
        words,
        store,
        is_left: call.is_left.clone(),
        queue: call.queue.clone(),
    };
    Ok(Ready::Data {
        run,
        call: Box::new(call),
        line,
    })
}

/// A command that waits for its changes to be made.
struct Waiting<'a> {
    run: BoxFuture<'a, Answered>,
    call: &'a Call,
    line: &'a mut mpsc::UnboundedReceiver<Handed>,
    handed: Handed,
}

impl<'a> Waiting<'a> {
    /// Runs the command until it has an answer or wants to make changes.
    async fn go_on(mut self) -> Result<Place<'a>, Failure> {
        tokio::select! {
            biased;
            answered = &mut self.run => match answered {
                // The node may be able to do it later, together with the other commands.
                Err(failure) if failure.is_of_node() => Err(failure),
                answered => Ok(Place::Answered(answered.unwrap_or_else(Reply::from))),
            },
            Some(handed) = self.line.recv() => {
                self.handed = handed;
                Ok(Place::Waits(self))
            }
        }
    }

    fn tell(&mut self, given: Given) {
        if let Some(reply) = self.handed.reply.take() {
            let _ = reply.send(given); // the command has ended
        }
    }

    /// Runs the rest of the command after the update is done. From now on it acts on its own.
    async fn end(self) -> Reply {
        while self.line.try_recv().is_ok() {}
        let answered = self.run.await;
        answered.unwrap_or_else(|failure| self.call.store.explain(failure).into())
    }
}

/// Progress of a command.
enum Place<'a> {
    Answered(Reply),
    Waits(Waiting<'a>),
}

/// One attempt at a transaction, in which each command has an answer or waits.
struct Attempt<'a> {
    joint: &'a Joint,
    places: Vec<Place<'a>>,
    /// For each command, the conditions that must still hold because one of its changes was refused.
    kept: Vec<Vec<Step>>,
}

impl<'a> Attempt<'a> {
    async fn begin(joint: &'a Joint, all: &'a mut [Ready]) -> Result<Self, Failure> {
        let mut places = Vec::with_capacity(all.len());
        for one in all {
            let place = match one {
                Ready::Known(reply) => Place::Answered(reply.clone()),
                Ready::Data { run, call, line } => {
                    let call: &'a Call = call;
                    let waiting = Waiting {
                        run: run(call),
                        call,
                        line,
                        handed: Handed::default(),
                    };
                    waiting.go_on().await?
                }
            };
            places.push(place);
            joint.check()?;
        }
        let kept = places.iter().map(|_| Vec::new()).collect();
        Ok(Self {
            joint,
            places,
            kept,
        })
    }

    /// Makes the changes of all commands in one update. Each command may have changes refused, and then continues with
    /// that result.
    async fn finish(mut self, call: &Call, watched: &[Step]) -> Attempted {
        let until = call.store.patience();
        let mut last_refused = 0;
        for _ in 0..=self.places.len() {
            let mut steps =
                watched_and_read(watched, self.joint.known.lock().read.values().cloned());
            let conditions = steps.len();
            let of = self.add_steps(&mut steps);
            if steps.is_empty() {
                return self.end(Vec::new()).await;
            }
            match call.store.try_update(steps.clone()).await? {
                Updated::Done(answers) => {
                    let answers = answers.into_iter().skip(conditions);
                    return self.end(answers.collect()).await;
                }
                Updated::Refused {
                    step,
                    why: Refusal::TooLarge,
                } if step < conditions => return Err(Failure::TOO_LARGE),
                Updated::Refused { step, .. } if step < watched.len() => {
                    return Ok(Tried::Watched);
                }
                Updated::Refused { step, why } => {
                    let own = step.checked_sub(conditions).and_then(|at| of.get(at));
                    let Some((at, true)) = own.copied() else {
                        return Ok(Tried::Again);
                    };
                    if at < last_refused {
                        return Ok(Tried::Again); // the refusal of the later command rested on this one's change
                    }
                    last_refused = at;
                    // Each refusal takes another attempt at the update.
                    if call.store.check_patience(until).is_err() {
                        return Err(NEEDS_ORDER);
                    }
                    self.kept[at].extend(opposite(&steps[step]));
                    self.refuse(at, refused(why)).await?;
                }
            }
        }
        Ok(Tried::Again)
    }

    /// Adds the changes of all commands in their order. Returns for each step the command that it belongs to, and
    /// whether it is a change of that command or only a condition.
    fn add_steps(&self, steps: &mut Vec<Step>) -> Vec<(usize, bool)> {
        let mut of = Vec::new();
        for (at, (place, kept)) in self.places.iter().zip(&self.kept).enumerate() {
            steps.extend(kept.iter().cloned());
            of.extend(kept.iter().map(|_| (at, false)));
            if let Place::Waits(waiting) = place {
                steps.extend(waiting.handed.steps.iter().cloned());
                of.extend(waiting.handed.steps.iter().map(|_| (at, true)));
            }
        }
        of
    }

    async fn refuse(&mut self, at: usize, given: Given) -> Result<(), Failure> {
        let place = mem::replace(&mut self.places[at], Place::Answered(Reply::Null));
        self.places[at] = match place {
            Place::Waits(mut waiting) => {
                waiting.tell(given);
                waiting.go_on().await?
            }
            answered @ Place::Answered(_) => answered,
        };
        self.joint.check()
    }

    /// Ends the attempt after the update, with the results of its steps.
    async fn end(mut self, answers: Vec<Answer>) -> Attempted {
        self.joint.done.cancel();
        let mut answers = answers.into_iter();
        for (place, kept) in self.places.iter_mut().zip(&self.kept) {
            answers.by_ref().take(kept.len()).for_each(drop);
            if let Place::Waits(waiting) = place {
                let own = answers.by_ref().take(waiting.handed.steps.len());
                let own = own.collect();
                waiting.tell(Ok(Some(own)));
            }
        }
        let ends = self.places.into_iter().map(|place| async move {
            Ok::<_, Failure>(match place {
                Place::Answered(reply) => reply,
                Place::Waits(waiting) => waiting.end().await,
            })
        });
        Ok(Tried::Done(at_once(ends).await?))
    }
}

impl Joint {
    /// Fails if the commands must run one after the other.
    fn check(&self) -> Result<(), Failure> {
        let needs_order = self.known.lock().needs_order;
        (!needs_order).then_some(()).ok_or(NEEDS_ORDER)
    }
}

/// Returns the opposite of a condition that was not met. It must hold until the update is done, because the command has
/// seen it.
fn opposite(step: &Step) -> Option<Step> {
    let Change::Set { only, .. } = &step.change else {
        return None;
    };
    let only = match only {
        Only::Absent => Only::Present,
        Only::Present => Only::Absent,
        Only::Always | Only::Unchanged(_) => return None,
    };
    let members = None;
    Some(Step::new(step.key.clone(), Change::Look { only, members }))
}
