//! Sessions: read-your-writes and monotonic reads at any read and write quorum, by remembering each key's context.

use std::collections::HashMap;
use std::sync::Arc;

use annulus_proto::model::{ErrorCode, Key, KeyspaceName, Outcome};
use bytes::Bytes;
use parking_lot::Mutex;

use crate::answer::{Reading, Removal, Writing};
use crate::client::Client;
use crate::context::Context;
use crate::error::ClientError;
use crate::options::{DeleteOptions, GetOptions, PutOptions};

/// Number of keys whose contexts a session remembers. Beyond it, the least recently used half is forgotten, and the
/// guarantees for those keys start anew.
pub const SESSION_MAX_KEYS: usize = 10_000;

/// Client session that remembers the context of each key it has seen: a read returns at least that state, and a write
/// replaces exactly that. Cheap to clone; clones are the same session.
///
/// If requests for one key run at the same time, the session remembers the last write, or else the first read.
#[derive(Clone)]
pub struct Session {
    client: Client,
    seen: Arc<Mutex<Seen>>,
}

#[derive(Default)]
struct Seen {
    contexts: HashMap<(KeyspaceName, Key), Remembered>,
    /// Number of uses and changes so far; it serves as the time.
    clock: u64,
}

struct Remembered {
    context: Context,
    stored: u64,
    used: u64,
}

impl Session {
    pub(crate) fn new(client: Client) -> Self {
        Self {
            client,
            seen: Arc::default(),
        }
    }

    /// Reads a key, at least as new as this session has seen it. An explicit `min_context` replaces the remembered
    /// one. A remembered context that the cluster refuses is forgotten: its keyspace was created again, or the cluster restored.
    pub async fn get(&self, key: &Key, options: &GetOptions) -> Result<Reading, ClientError> {
        let mut options = options.clone();
        let began = self.seen.lock().clock;
        let is_recalled = options.min_context.is_none();
        if is_recalled {
            options.min_context = self.recall(&options.keyspace, key);
        }
        let reading = match self.client.get(key, &options).await {
            Err(error) if is_recalled && refuses_context(&error) => {
                self.forget_refused(&options.keyspace, key, options.min_context.as_ref());
                options.min_context = self.recall(&options.keyspace, key);
                self.client.get(key, &options).await?
            }
            reading => reading?,
        };
        if let Some(context) = &reading.context {
            let key = (options.keyspace, key.clone());
            self.seen.lock().remember_read(key, context.clone(), began);
        }
        Ok(reading)
    }

    /// Writes a key, replacing what this session has seen of it. An explicit context replaces the remembered one.
    /// A remembered context that the cluster refuses is forgotten, as by [`Self::get`].
    pub async fn put(
        &self,
        key: &Key,
        value: impl Into<Bytes>,
        options: &PutOptions,
    ) -> Result<Writing, ClientError> {
        let mut options = options.clone();
        let is_recalled = options.context.is_none();
        if is_recalled {
            options.context = self.recall(&options.keyspace, key);
        }
        let value: Bytes = value.into();
        let writing = match self.client.put(key, value.clone(), &options).await {
            Err(error) if is_recalled && refuses_context(&error) => {
                self.forget_refused(&options.keyspace, key, options.context.as_ref());
                options.context = None;
                self.client.put(key, value, &options).await?
            }
            writing => writing?,
        };
        self.remember(&options.keyspace, key, writing.context.as_ref());
        Ok(writing)
    }

    /// Deletes what this session has seen of a key. An explicit context replaces the remembered one.
    ///
    /// Without either, it deletes whatever the key holds, like [`Client::delete`]. Reading a key that was never written
    /// gives no context. If the cluster refuses the remembered context, this fails until the key is read or
    /// [forgotten](Self::forget): without the context, it would delete values that the session never saw.
    pub async fn delete(&self, key: &Key, options: &DeleteOptions) -> Result<Removal, ClientError> {
        let mut options = options.clone();
        if options.context.is_none() {
            options.context = self.recall(&options.keyspace, key);
        }
        let removal = self.client.delete(key, &options).await?;
        self.remember(&options.keyspace, key, removal.context.as_ref());
        Ok(removal)
    }

    /// Forgets what this session has seen of a key; the guarantees for it start anew.
    ///
    /// If a key was deleted, and written again after its tombstone was removed, [`Self::get`] fails with "context not
    /// reached" until this is called. The session can't tell that from a write whose copies are out of reach.
    pub fn forget(&self, keyspace: &KeyspaceName, key: &Key) {
        let key = (keyspace.clone(), key.clone());
        self.seen.lock().contexts.remove(&key);
    }

    /// Forgets a context that the cluster has refused, but not one that another request has brought since.
    fn forget_refused(&self, keyspace: &KeyspaceName, key: &Key, refused: Option<&Context>) {
        let (key, mut seen) = ((keyspace.clone(), key.clone()), self.seen.lock());
        if seen.contexts.get(&key).map(|known| &known.context) == refused {
            seen.contexts.remove(&key);
        }
    }

    fn recall(&self, keyspace: &KeyspaceName, key: &Key) -> Option<Context> {
        self.seen.lock().recall(&(keyspace.clone(), key.clone()))
    }

    fn remember(&self, keyspace: &KeyspaceName, key: &Key, context: Option<&Context>) {
        if let Some(context) = context {
            self.seen
                .lock()
                .remember((keyspace.clone(), key.clone()), context.clone());
        }
    }
}

/// Returns whether a request had no effect because this cluster has not given out its context.
fn refuses_context(error: &ClientError) -> bool {
    let field = error.message.split_once(": ").map(|(field, _)| field);
    (error.code, error.outcome) == (ErrorCode::InvalidArgument, Outcome::Rejected)
        && matches!(field, Some("min_context" | "context"))
}

impl Seen {
    fn recall(&mut self, key: &(KeyspaceName, Key)) -> Option<Context> {
        self.clock += 1;
        let remembered = self.contexts.get_mut(key)?;
        remembered.used = self.clock;
        Some(remembered.context.clone())
    }

    /// Remembers the context of a read that began at this time, unless another one was stored since. That one may be of
    /// a write that the read has missed.
    fn remember_read(&mut self, key: (KeyspaceName, Key), context: Context, began: u64) {
        let known = self.contexts.get(&key);
        if known.is_none_or(|known| known.stored <= began) {
            self.remember(key, context);
        }
    }

    fn remember(&mut self, key: (KeyspaceName, Key), context: Context) {
        self.clock += 1;
        if self.contexts.len() >= SESSION_MAX_KEYS && !self.contexts.contains_key(&key) {
            self.forget_the_older_half();
        }
        let remembered = Remembered {
            context,
            stored: self.clock,
            used: self.clock,
        };
        self.contexts.insert(key, remembered);
    }

    /// Forgets half of the keys at a time, so that a session over many keys doesn't search for the oldest at every
    /// write.
    fn forget_the_older_half(&mut self) {
        let mut uses: Vec<u64> = self.contexts.values().map(|known| known.used).collect();
        let (_, median, _) = uses.select_nth_unstable(SESSION_MAX_KEYS / 2);
        let median = *median;
        self.contexts.retain(|_, known| known.used > median);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: usize) -> (KeyspaceName, Key) {
        (KeyspaceName::kv(), Key::new(number.to_string()).unwrap())
    }

    fn context(number: usize) -> Context {
        Context::from_wire(number.to_string().into()).unwrap()
    }

    #[test]
    fn the_latest_context_of_a_key_is_recalled() {
        let mut seen = Seen::default();
        seen.remember(key(1), context(1));
        seen.remember(key(1), context(2));
        assert_eq!(seen.recall(&key(1)), Some(context(2)));
        assert_eq!(seen.recall(&key(2)), None);
    }

    #[test]
    fn a_read_that_began_before_a_write_does_not_replace_its_context() {
        let mut seen = Seen::default();
        seen.remember(key(1), context(1));
        let began = seen.clock;
        seen.remember(key(1), context(2));
        seen.remember_read(key(1), context(1), began);
        assert_eq!(seen.recall(&key(1)), Some(context(2)));
        let began = seen.clock;
        seen.remember_read(key(1), context(3), began);
        assert_eq!(seen.recall(&key(1)), Some(context(3)));
    }

    #[test]
    fn keyspaces_do_not_share_contexts() {
        let mut seen = Seen::default();
        seen.remember(key(1), context(1));
        assert_eq!(seen.recall(&(KeyspaceName::data(), key(1).1)), None);
    }

    #[test]
    fn a_session_over_many_keys_forgets_those_unused_for_longest() {
        let mut seen = Seen::default();
        for number in 0..SESSION_MAX_KEYS {
            seen.remember(key(number), context(number));
        }
        seen.recall(&key(0));
        seen.remember(key(SESSION_MAX_KEYS), context(0));
        assert!(seen.contexts.len() <= SESSION_MAX_KEYS);
        assert_eq!(seen.recall(&key(0)), Some(context(0)));
        assert_eq!(seen.recall(&key(1)), None);
    }
}
