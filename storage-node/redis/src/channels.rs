//! Pub/sub: which clients of this node listen to which channels, and the commands for that.
//!
//! A message is put into each listener's [`Inbox`], and from there sent to the client whenever it can take something.
//!
//! Limits: [`MOST_CHANNELS`] for each connection, [`MOST_OF_ALL`] and [`MOST_OF_PATTERNS`] for all together.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use annulus_cluster::access::Right;
use annulus_cluster::coordinator::{Audience, Said};
use annulus_proto::model::KeyspaceName;
use bytes::Bytes;
use parking_lot::Mutex;

use super::arguments::Arguments;
use super::call::Call;
use super::failure::{Answered, Failure};
use super::glob;
use super::inbox::{Inbox, MOST_OF_ALL};
use super::reply::Reply;
use super::session::Session;

/// Most channels and patterns that one connection may listen to.
const MOST_CHANNELS: usize = 10_000;

/// Most bytes in the name of a channel or pattern. Each message's channel is compared with all patterns.
const LONGEST_NAME: usize = 1 << 10;

/// Most bytes of the different patterns at a node. Each message is compared with them while other clients wait.
const MOST_OF_PATTERNS: usize = 256 << 10;

/// Steps for comparing one message with all patterns. Each pattern has a share by its length.
///
/// As many again are spare, for those whose share is too small: a short pattern has to pass a long channel, too.
const MOST_STEPS: usize = 1 << 22;

/// Bytes that a subscription takes in addition to the channel's name, which is stored twice.
const CHANNEL_BYTES: usize = 512;

/// A channel or pattern that clients listen to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Heard {
    keyspace: KeyspaceName,
    /// Whether `name` is a pattern that matches several channels, or the name of one.
    is_pattern: bool,
    name: Bytes,
}

impl Heard {
    fn channel(keyspace: KeyspaceName, name: Bytes) -> Self {
        Self {
            keyspace,
            is_pattern: false,
            name,
        }
    }

    fn bytes(&self) -> usize {
        CHANNEL_BYTES + 2 * self.name.len()
    }
}

/// Listeners of all Redis connections of a node.
#[derive(Debug, Default)]
pub struct Listeners {
    /// Inboxes by channel or pattern, and then by the listener's number.
    all: Mutex<BTreeMap<Heard, BTreeMap<u64, Arc<Inbox>>>>,
    last: AtomicU64,
    /// Bytes of the patterns in `all`, limited by [`MOST_OF_PATTERNS`]. It changes only under that lock.
    of_patterns: AtomicUsize,
    /// Bytes of all subscriptions and waiting messages, limited by [`MOST_OF_ALL`].
    held: Arc<AtomicUsize>,
}

impl Audience for Listeners {
    fn hear(&self, said: &Said) -> u64 {
        // Copied, so that messages waiting for slow clients don't keep all that came with them in memory.
        let copy = Bytes::copy_from_slice;
        let kept = LazyCell::new(|| (copy(&said.channel), copy(&said.message)));
        let all = self.all.lock();
        let channel = Heard::channel(said.keyspace.clone(), said.channel.clone());
        let mut heard = 0;
        for inbox in all.get(&channel).into_iter().flat_map(BTreeMap::values) {
            let words = [&kept.0, &kept.1].map(|word| Reply::Bytes(word.clone()));
            inbox.put(push("message", words), said);
            heard += 1;
        }
        let patterns = Heard {
            is_pattern: true,
            name: Bytes::new(),
            ..channel
        };
        let patterns = all.range(patterns..);
        let patterns =
            patterns.take_while(|(heard, _)| heard.is_pattern && heard.keyspace == said.keyspace);
        let steps_per_byte = MOST_STEPS / self.of_patterns.load(Ordering::Relaxed).max(1);
        let mut spare = MOST_STEPS;
        for (pattern, inboxes) in patterns {
            let mut steps = spare + steps_per_byte * pattern.name.len().max(1);
            let fits = glob::try_fits(&pattern.name, &said.channel, &mut steps);
            spare = spare.min(steps);
            if fits == Some(false) {
                continue;
            }
            for inbox in inboxes.values() {
                if fits.is_none() {
                    // Its client might miss the message without knowing.
                    inbox.end();
                    continue;
                }
                let words = [&pattern.name, &kept.0, &kept.1];
                let words = words.map(|word| Reply::Bytes(word.clone()));
                inbox.put(push("pmessage", words), said);
                heard += 1;
            }
        }
        heard
    }
}

fn push(kind: &'static str, words: impl IntoIterator<Item = Reply>) -> Reply {
    let mut all = vec![Reply::word(kind)];
    all.extend(words);
    Reply::Push(all)
}

/// Subscriptions of one connection.
pub(super) struct Ears {
    id: u64,
    listeners: Arc<Listeners>,
    inbox: Arc<Inbox>,
    heard: BTreeSet<Heard>,
}

impl Ears {
    pub(super) fn new(listeners: Arc<Listeners>) -> Self {
        Self {
            id: listeners.last.fetch_add(1, Ordering::Relaxed),
            inbox: Inbox::new(&listeners.held),
            listeners,
            heard: BTreeSet::new(),
        }
    }

    pub(super) fn inbox(&self) -> Arc<Inbox> {
        self.inbox.clone()
    }

    /// Whether the client listens to any channel.
    pub(super) fn are_open(&self) -> bool {
        !self.heard.is_empty()
    }

    /// Ends all subscriptions.
    pub(super) fn close(&mut self) {
        for heard in mem::take(&mut self.heard) {
            self.forget(&heard);
        }
        self.inbox = Inbox::new(&self.listeners.held);
    }

    fn add(&mut self, heard: Heard) -> Result<(), Failure> {
        if self.heard.contains(&heard) {
            return Ok(());
        }
        if self.heard.len() >= MOST_CHANNELS {
            let message = format!("a client listens to {MOST_CHANNELS} channels at most");
            return Err(Failure::new(&message));
        }
        check_name(&heard.name)?;
        let held = &self.listeners.held;
        if held.load(Ordering::Relaxed) + heard.bytes() > MOST_OF_ALL {
            let message =
                "TRYAGAIN the clients of this node have used up its budget for subscriptions";
            return Err(Failure::known(message));
        }
        let mut all = self.listeners.all.lock();
        if heard.is_pattern && !all.contains_key(&heard) {
            let of_patterns = &self.listeners.of_patterns;
            if of_patterns.load(Ordering::Relaxed) + heard.name.len() > MOST_OF_PATTERNS {
                let message = "TRYAGAIN the clients of this node listen to as many patterns as it can compare";
                return Err(Failure::known(message));
            }
            of_patterns.fetch_add(heard.name.len(), Ordering::Relaxed);
        }
        held.fetch_add(heard.bytes(), Ordering::Relaxed);
        let of_channel = all.entry(heard.clone()).or_default();
        of_channel.insert(self.id, self.inbox.clone());
        self.heard.insert(heard);
        Ok(())
    }

    fn remove(&mut self, heard: &Heard) {
        self.heard.remove(heard);
        self.forget(heard);
        if self.heard.is_empty() {
            self.close();
        }
    }

    fn forget(&self, heard: &Heard) {
        let mut all = self.listeners.all.lock();
        if let Some(of_channel) = all.get_mut(heard) {
            if of_channel.remove(&self.id).is_some() {
                let held = &self.listeners.held;
                held.fetch_sub(heard.bytes(), Ordering::Relaxed);
            }
            if of_channel.is_empty() {
                all.remove(heard);
                if heard.is_pattern {
                    let of_patterns = &self.listeners.of_patterns;
                    of_patterns.fetch_sub(heard.name.len(), Ordering::Relaxed);
                }
            }
        }
    }

    fn count(&self) -> Reply {
        Reply::count(self.heard.len())
    }
}

impl Drop for Ears {
    fn drop(&mut self) {
        self.close();
    }
}

/// Fails if the name of a channel or pattern is too long.
fn check_name(name: &Bytes) -> Result<(), Failure> {
    if name.len() <= LONGEST_NAME {
        return Ok(());
    }
    let message = format!("a channel's name has {LONGEST_NAME} bytes at most");
    Err(Failure::new(&message))
}

fn listen(session: &mut Session, words: &Arguments, is_pattern: bool) -> Answered {
    let keyspace = session.keyspace()?.clone();
    session.edge.may(&keyspace, Right::Read)?;
    let kind = if is_pattern {
        "psubscribe"
    } else {
        "subscribe"
    };
    let mut replies = Vec::new();
    for name in words.rest(1) {
        let added = session.ears.add(Heard {
            keyspace: keyspace.clone(),
            is_pattern,
            name: name.clone(),
        });
        // Each name gets an answer of its own.
        replies.push(match added {
            Ok(()) => push(kind, [Reply::Bytes(name.clone()), session.ears.count()]),
            Err(failure) => failure.into(),
        });
    }
    Ok(Reply::Several(replies))
}

/// `SUBSCRIBE channel [channel ...]`.
pub(super) fn subscribe(session: &mut Session, words: &Arguments) -> Answered {
    listen(session, words, false)
}

/// `PSUBSCRIBE pattern [pattern ...]`.
pub(super) fn psubscribe(session: &mut Session, words: &Arguments) -> Answered {
    listen(session, words, true)
}

fn leave(session: &mut Session, words: &Arguments, is_pattern: bool) -> Answered {
    let keyspace = session.keyspace()?.clone();
    let kind = if is_pattern {
        "punsubscribe"
    } else {
        "unsubscribe"
    };
    let mut names = words.rest(1).to_vec();
    if names.is_empty() {
        let all = session.ears.heard.iter();
        let all = all.filter(|heard| heard.is_pattern == is_pattern);
        names.extend(all.map(|heard| heard.name.clone()));
    }
    if names.is_empty() {
        let said = [Reply::Null, session.ears.count()];
        return Ok(push(kind, said));
    }
    let mut replies = Vec::new();
    for name in names {
        session.ears.remove(&Heard {
            keyspace: keyspace.clone(),
            is_pattern,
            name: name.clone(),
        });
        replies.push(push(kind, [Reply::Bytes(name), session.ears.count()]));
    }
    Ok(Reply::Several(replies))
}

/// `UNSUBSCRIBE [channel [channel ...]]`.
pub(super) fn unsubscribe(session: &mut Session, words: &Arguments) -> Answered {
    leave(session, words, false)
}

/// `PUNSUBSCRIBE [pattern [pattern ...]]`.
pub(super) fn punsubscribe(session: &mut Session, words: &Arguments) -> Answered {
    leave(session, words, true)
}

/// `PUBLISH channel message`. Within a transaction, the message is sent after the transaction is done.
pub(super) async fn publish(call: &Call) -> Answered {
    let (channel, message) = (call.words.bytes(1), call.words.bytes(2));
    check_name(&channel)?;
    call.store.wait_for_others().await;
    let heard = call.store.say(channel, message).await?;
    Ok(Reply::Integer(i64::try_from(heard).unwrap_or(i64::MAX)))
}

/// `PUBSUB CHANNELS [pattern]|NUMSUB [channel ...]|NUMPAT`: only covers the clients of this node.
pub(super) fn pubsub(session: &mut Session, words: &Arguments) -> Answered {
    let keyspace = session.keyspace()?;
    session.edge.may(keyspace, Right::Read)?;
    let all = session.door.listeners.all.lock();
    let own = all.keys().filter(|heard| heard.keyspace == *keyspace);
    let names = words.rest(2);
    if words.is(1, "CHANNELS") && names.len() <= 1 {
        glob::check_length(names.iter().map(Bytes::len).sum())?;
        let found = own.filter(|heard| !heard.is_pattern);
        let mut found: Vec<Bytes> = found.map(|heard| heard.name.clone()).collect();
        drop(all);
        if let Some(pattern) = names.first() {
            glob::keep_fitting(pattern, &mut found, |name| name)?;
        }
        return Ok(Reply::list(found));
    }
    if words.is(1, "NUMSUB") {
        let counts = names.iter().flat_map(|name| {
            let channel = Heard::channel(keyspace.clone(), name.clone());
            let count = all.get(&channel).map_or(0, BTreeMap::len);
            [Reply::Bytes(name.clone()), Reply::count(count)]
        });
        return Ok(Reply::List(counts.collect()));
    }
    if words.is(1, "NUMPAT") && names.is_empty() {
        let patterns = own.filter(|heard| heard.is_pattern);
        return Ok(Reply::count(patterns.count()));
    }
    Err(words.unknown_subcommand())
}

#[cfg(test)]
mod tests {
    use super::super::inbox::{MOST_WAITING, TooSlow};
    use super::*;

    fn heard(is_pattern: bool, name: &'static str) -> Heard {
        Heard {
            keyspace: KeyspaceName::types(),
            is_pattern,
            name: name.into(),
        }
    }

    fn said(channel: &'static str, message: impl Into<Bytes>) -> Said {
        Said {
            keyspace: KeyspaceName::types(),
            channel: channel.into(),
            message: message.into(),
        }
    }

    #[tokio::test]
    async fn a_message_goes_to_who_listens_to_its_channel() {
        let listeners = Arc::new(Listeners::default());
        let [mut one, mut other] = [(); 2].map(|()| Ears::new(listeners.clone()));
        one.add(heard(false, "news")).unwrap();
        one.add(heard(true, "n*")).unwrap();
        other.add(heard(true, "o?d")).unwrap();
        assert_eq!(listeners.hear(&said("news", "a")), 2);
        assert_eq!(listeners.hear(&said("old", "b")), 1);
        let elsewhere = Said {
            keyspace: KeyspaceName::new("carts").unwrap(),
            ..said("news", "c")
        };
        assert_eq!(listeners.hear(&elsewhere), 0);
        let words = |words: &[&'static str]| {
            let words = words.iter().map(|word| Reply::word(word));
            Reply::Push(words.collect())
        };
        let first = one.inbox.next().await;
        assert_eq!(first, Ok(words(&["message", "news", "a"])));
        let second = one.inbox.next().await;
        assert_eq!(second, Ok(words(&["pmessage", "n*", "news", "a"])));
        drop((one, other));
        assert_eq!(listeners.hear(&said("news", "d")), 0);
        assert!(listeners.all.lock().is_empty());
        assert_eq!(listeners.held.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn who_is_too_slow_is_cut_off() {
        let listeners = Arc::new(Listeners::default());
        let mut ears = Ears::new(listeners.clone());
        ears.add(heard(false, "news")).unwrap();
        for _ in 0..3 {
            listeners.hear(&said("news", vec![0_u8; MOST_WAITING / 2]));
        }
        assert_eq!(ears.inbox.next().await, Err(TooSlow));
        drop(ears);
        assert_eq!(listeners.held.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn who_has_taken_all_gets_the_largest_message() {
        let listeners = Arc::new(Listeners::default());
        let mut ears = Ears::new(listeners.clone());
        ears.add(heard(false, "news")).unwrap();
        for _ in 0..2 {
            listeners.hear(&said("news", vec![0_u8; 2 * MOST_WAITING]));
            assert!(ears.inbox.next().await.is_ok());
        }
    }

    #[test]
    fn a_waiting_message_does_not_keep_what_was_read_with_it_in_memory() {
        let listeners = Arc::new(Listeners::default());
        let mut ears = Ears::new(listeners.clone());
        ears.add(heard(false, "n")).unwrap();
        ears.add(heard(true, "n*")).unwrap();
        let read = Bytes::from(vec![b'n'; 1 << 20]);
        let published = Said {
            channel: read.slice(..1),
            ..said("", read.slice(..4096))
        };
        assert_eq!(listeners.hear(&published), 2);
        drop(published);
        assert!(read.is_unique());
    }

    #[test]
    fn who_listens_to_patterns_that_take_too_long_is_cut_off() {
        let listeners = Arc::new(Listeners::default());
        let [mut costly, mut usual] = [(); 2].map(|()| Ears::new(listeners.clone()));
        for number in 0..32 {
            let pattern = format!("*[{number:01000}]");
            costly.add(heard(true, pattern.leak())).unwrap();
        }
        usual.add(heard(true, "a*")).unwrap();
        assert_eq!(listeners.hear(&said("a-short-name", "x")), 1);
        assert_eq!(costly.inbox.take(), None);
        let long = "a".repeat(LONGEST_NAME);
        assert_eq!(listeners.hear(&said(long.leak(), "x")), 1);
        assert_eq!(costly.inbox.take(), Some(Err(TooSlow)));
        assert!(matches!(usual.inbox.take(), Some(Ok(_))));
    }

    #[test]
    fn many_cheap_patterns_of_others_cut_nobody_off() {
        let listeners = Arc::new(Listeners::default());
        let [mut many, mut usual] = [(); 2].map(|()| Ears::new(listeners.clone()));
        for number in 0..6_000 {
            let pattern = format!("user:{number:033}:*");
            many.add(heard(true, pattern.leak())).unwrap();
        }
        usual.add(heard(true, "*:done")).unwrap();
        let channel = format!("job:{}:done", "0".repeat(120));
        assert_eq!(listeners.hear(&said(channel.leak(), "x")), 1);
    }

    #[test]
    fn names_that_are_listened_to_are_bounded() {
        let listeners = Arc::new(Listeners::default());
        let mut ears = Ears::new(listeners.clone());
        let named = |bytes| Heard::channel(KeyspaceName::types(), vec![b'x'; bytes].into());
        assert!(ears.add(named(LONGEST_NAME + 1)).is_err());
        assert!(ears.add(named(LONGEST_NAME)).is_ok());
        listeners.held.fetch_add(MOST_OF_ALL, Ordering::Relaxed);
        assert!(ears.add(named(1)).is_err());
    }
}
