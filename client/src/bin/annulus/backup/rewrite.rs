//! Restores one keyspace of a backup into a running cluster, as new writes. Merging the old states would have no effect
//! where the cluster has newer ones, deletes above all.

use annulus_backup::{Damage, Kept, Reading};
use annulus_causality::{KeyState, Sibling as Stored};
use annulus_client::{
    Client, ClientError, Condition, Consistency, ErrorCode, GetOptions, Key, KeyspaceName, Outcome,
    PutOptions, Reading as Found, TimeToLive,
};
use annulus_proto::admin::v1::KeyRecord;
use annulus_proto::model::MAX_TTL_SECONDS;
use anyhow::Context as _;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use itertools::Itertools as _;
use parking_lot::Mutex;
use serde::Serialize;

use super::{keyspaces, levels, report};
use crate::clock;
use crate::exit::{Exit, UsageError};
use crate::output::{self, Format, say};
use crate::text;
use crate::waiting::insist;

/// Number of concurrent writes for each object that is read.
const WRITES_AT_ONCE: usize = 16;

/// Largest difference between two times to live that are taken for the same, in seconds: clocks differ a little, and
/// requests take time.
const SAME_TTL_SECONDS: u64 = 60;

/// How a keyspace is written.
#[derive(Debug, clap::Args)]
pub(super) struct Rewrite {
    /// Writes its keys into another keyspace, which has to be there.
    #[arg(long = "as", value_name = "NAME", value_parser = KeyspaceName::new, requires = "keyspace")]
    target: Option<KeyspaceName>,

    /// Only keys that begin with this.
    #[arg(long, value_name = "PREFIX", requires = "keyspace")]
    prefix: Option<String>,

    /// Replaces values that are there and differ, or end at another time.
    #[arg(long, requires = "keyspace")]
    overwrite: bool,
}

#[derive(Debug, Default, Serialize)]
struct Tally {
    written: u64,
    /// Number of keys that already had the same values.
    same: u64,
    /// Number of keys that had different values and kept them.
    kept: u64,
    /// Number of written keys that had several concurrent values in the backup, of which only the last one was
    /// restored.
    cut: u64,
    /// Number of keys that lack some of their values, because these exceed the limits for concurrent values.
    partial: u64,
}

#[derive(Serialize)]
struct Answer {
    keyspace: String,
    #[serde(flatten)]
    tally: Tally,
    damaged: Vec<Damage>,
}

/// State of the restore of one keyspace.
struct Writing<'a> {
    client: &'a Client,
    /// The keyspace as it was in the backup.
    source: &'a Kept,
    /// Name of the keyspace that is written to.
    target: &'a KeyspaceName,
    /// Rules of the keyspace that is written to.
    rules: &'a Kept,
    /// Number of copies of each key.
    copies: usize,
    prefix: &'a [u8],
    overwrite: bool,
    tally: Mutex<Tally>,
}

pub(super) async fn run(
    client: &Client,
    format: Format,
    reading: &Reading<'_>,
    (keyspace, how): (&KeyspaceName, &Rewrite),
) -> anyhow::Result<Exit> {
    let source = source_of(&reading.manifest.keyspaces, keyspace)?;
    let target = how.target.as_ref().unwrap_or(keyspace);
    let rules = rules_of(client, source, target).await?;
    let writing = Writing {
        client,
        source,
        target,
        rules: &rules,
        copies: keyspaces::copies(client).await?,
        prefix: how.prefix.as_deref().unwrap_or_default().as_bytes(),
        overwrite: how.overwrite,
        tally: Mutex::default(),
    };
    let damaged = reading.each("restored", async |records: Vec<KeyRecord>| {
        writing.all(records).await
    });
    let not_all = "not all is written; run the same command again to resume";
    let damaged = damaged.await.context(not_all)?;
    let is_there = keyspaces::check_still_there(client, [&rules]);
    is_there.await.context(not_all)?;
    let answer = Answer {
        keyspace: writing.target.to_string(),
        tally: writing.tally.into_inner(),
        damaged,
    };
    output::print_done(format, &answer, describe);
    let exit = report(&answer.damaged, "are damaged and were not restored");
    Ok(if answer.tally.partial > 0 {
        Exit::Failed
    } else {
        exit
    })
}

/// Returns the sentence that tells people what was written.
fn describe(answer: &Answer) -> String {
    let tally = &answer.tally;
    let count = |count| text::show_count(count, true);
    let mut said = vec![format!("{} keys written", count(tally.written))];
    if tally.cut > 0 {
        let (cut, target) = (count(tally.cut), &answer.keyspace);
        said.push(format!(
            "{cut} of them had several values, of which {target} keeps the last"
        ));
    }
    if tally.same > 0 {
        said.push(format!("{} are as they were", count(tally.same)));
    }
    if tally.kept > 0 {
        let kept = count(tally.kept);
        said.push(format!(
            "{kept} have other values now (--overwrite replaces them)"
        ));
    }
    if tally.partial > 0 {
        said.push(format!("{} lack some values", count(tally.partial)));
    }
    said.join(", ")
}

/// Returns the backup's keyspace of this name, if its values can be written as new writes.
fn source_of<'a>(kept: &'a [Kept], keyspace: &KeyspaceName) -> Result<&'a Kept, UsageError> {
    let Some(source) = kept.iter().find(|it| it.name == keyspace.as_str()) else {
        let names = kept.iter().map(|it| &it.name).join(", ");
        let why = format!("--keyspace: the backup has no {keyspace}, but {names}");
        return Err(UsageError(why));
    };
    if source.rules.evict.is_some() {
        let why = format!("keyspace {keyspace} is a cache, and backups have no keys of caches");
        return Err(UsageError(why));
    }
    if source.has_types() {
        let why = format!(
            "the values of keyspace {keyspace} have types, and merge with what is there: restore the whole backup into a new \
             cluster, and take from there what is to come back"
        );
        return Err(UsageError(why));
    }
    Ok(source)
}

/// Returns the rules of the keyspace that is written to. If the original keyspace no longer exists, it is created again
/// with its old rules; a different target must exist.
async fn rules_of(client: &Client, source: &Kept, target: &KeyspaceName) -> anyhow::Result<Kept> {
    let there = keyspaces::newest(client).await?;
    if let Some(rules) = there.into_iter().find(|it| it.name == target.as_str()) {
        if rules.has_types() {
            let why = format!("values of {target} have types, and those of the backup have none");
            return Err(UsageError(why).into());
        }
        return Ok(rules);
    }
    if target.as_str() != source.name {
        let why = format!("--as: there is no keyspace {target}: make it first");
        return Err(UsageError(why).into());
    }
    keyspaces::make(client, std::slice::from_ref(source)).await?;
    let mut there = keyspaces::newest(client).await?.into_iter();
    let made = there.find(|it| it.name == source.name);
    made.with_context(|| format!("keyspace {target} was deleted meanwhile"))
}

impl Writing<'_> {
    async fn all(&self, records: Vec<KeyRecord>) -> anyhow::Result<()> {
        let wanted = records.into_iter().filter(|record| {
            record.keyspace == self.source.name && record.key.starts_with(self.prefix)
        });
        let writes = wanted.map(|record| self.insist_on(record));
        let writes = stream::iter(writes).buffer_unordered(WRITES_AT_ONCE);
        writes.try_collect().await
    }

    /// Restores a key, and begins again while its failures may pass. Each attempt first reads what is there.
    async fn insist_on(&self, record: KeyRecord) -> anyhow::Result<()> {
        let attempt = || async {
            let ended = self.one(record.clone()).await;
            let failure = ended.as_ref().err();
            match failure.and_then(anyhow::Error::downcast_ref::<ClientError>) {
                Some(error) if error.retryable => Err(error.clone()),
                _ => Ok(ended),
            }
        };
        let key = || format!("key {}", String::from_utf8_lossy(&record.key));
        insist(attempt).await.with_context(key)?
    }

    async fn one(&self, record: KeyRecord) -> anyhow::Result<()> {
        let (key, mut state) = (Key::new(record.key)?, KeyState::decode(&record.state)?);
        if self.source.is_lww() {
            state.reduce_lww(); // copies that differed were brought together with all that each had
        }
        let now_ms = clock::wall_ms();
        let mut values: Vec<&Stored> = state.live(now_ms).collect();
        if values.is_empty() {
            return Ok(()); // deleted or expired
        }
        values.sort_unstable_by_key(|value| value.stamp);
        let before_last = values.len() - 1;
        let keeps_one = self.rules.is_lww() || self.rules.is_strong();
        let is_cut = before_last > 0 && keeps_one;
        if is_cut {
            values.drain(..before_last);
        }
        // Fewer copies than a quorum may lack the write that is to be replaced, or kept.
        let reads_too_few = levels::reads_too_few(&self.rules.rules, self.copies);
        let read = GetOptions {
            consistency: reads_too_few.then_some(Consistency::Quorum),
            ..GetOptions::of(self.target.clone())
        };
        let found = self.client.get(&key, &read).await?;
        let default_ends = self.rules.ends_values();
        let is_right = is_same(&found, &values, now_ms)
            && (!self.overwrite || end_alike(&found, &values, default_ends, now_ms));
        if is_right {
            self.tally.lock().same += 1;
        } else if !found.is_absent() && !self.overwrite {
            self.tally.lock().kept += 1;
        } else {
            match self.write(&key, found, &values, now_ms).await {
                // Merged copies can have more concurrent values than writes may add.
                Err(error) if is_refused(&error) && !keeps_one => {
                    let count = values.len();
                    say!(
                        "error: key {key} lacks some of its {count} values, which are too many or too large to be \
                         written side by side: restore the whole backup into a new cluster to read them all"
                    );
                    self.tally.lock().partial += 1;
                }
                // Another client wrote the key in the meantime, and the conflict showed it.
                Err(error) if is_refused(&error) && !self.overwrite => self.tally.lock().kept += 1,
                Err(error) if error.code == ErrorCode::TooLarge => {
                    let raise = format!("annulus keyspace set {} --max-value-bytes", self.target);
                    return Err(error)
                        .context(format!("key {key} needs a higher limit (`{raise}`)"));
                }
                written => {
                    written.with_context(|| format!("key {key}"))?;
                    let mut tally = self.tally.lock();
                    tally.cut += u64::from(is_cut);
                    tally.written += 1;
                }
            }
        }
        Ok(())
    }

    /// Writes the values of a key: the first replaces what was found, the others become its siblings.
    async fn write(
        &self,
        key: &Key,
        found: Found,
        values: &[&Stored],
        now_ms: u64,
    ) -> Result<(), ClientError> {
        let mut context = found.context;
        let is_first = self.rules.is_strong() && !self.overwrite;
        for value in values {
            let options = PutOptions {
                context: context.take(),
                condition: is_first.then_some(Condition::Absent),
                ttl: time_left(value, self.rules.ends_values(), now_ms),
                ..PutOptions::of(self.target.clone())
            };
            let bytes = value.value(now_ms).cloned().unwrap_or_default();
            if let Err(mut error) = self.client.put(key, bytes, &options).await {
                // Another attempt would take a part of several values for what somebody else has written.
                error.retryable &= values.len() == 1;
                return Err(error);
            }
        }
        Ok(())
    }
}

/// Returns whether a write met a conflict, and had no effect. Otherwise the conflict may be with its own first attempt.
fn is_refused(error: &ClientError) -> bool {
    error.code == ErrorCode::Conflict && error.outcome == Outcome::Rejected
}

fn is_same(found: &Found, values: &[&Stored], now_ms: u64) -> bool {
    let there = found.values.iter().map(|it| &it.value);
    let then = values.iter().filter_map(|it| it.value(now_ms));
    there.sorted().eq(then.sorted())
}

/// Returns whether the values that were found end when those of the backup do. Both have the same bytes.
fn end_alike(found: &Found, values: &[&Stored], is_ended_by_default: bool, now_ms: u64) -> bool {
    let there = found.values.iter().map(|it| (&it.value, it.ttl_seconds));
    let then = values.iter();
    let then = then.filter_map(|it| Some((it.value(now_ms)?, it.expires_at_ms)));
    let mut both = there.sorted().zip(then.sorted());
    both.all(|((_, left), (_, end_ms))| ends_at(left, end_ms, is_ended_by_default, now_ms))
}

/// Returns whether a value with this time to live, in seconds, ends when the backup says. `None`: it does not expire.
fn ends_at(left: Option<u64>, end_ms: Option<u64>, is_ended_by_default: bool, now_ms: u64) -> bool {
    match (left, end_ms) {
        (Some(left), Some(end_ms)) => {
            let wanted = end_ms.saturating_sub(now_ms) / 1000;
            left.abs_diff(wanted) <= SAME_TTL_SECONDS
        }
        // An earlier restore may have given it the longest time to live.
        (Some(left), None) => is_ended_by_default && left > MAX_TTL_SECONDS / 2,
        (None, end_ms) => end_ms.is_none(),
    }
}

/// Returns the time to live that is left, in whole seconds; `None`: the value does not expire. If the keyspace has a
/// default time to live, such a value gets the longest possible one instead.
fn time_left(value: &Stored, is_ended_by_default: bool, now_ms: u64) -> Option<TimeToLive> {
    let left_ms = match value.expires_at_ms {
        Some(end_ms) => end_ms.saturating_sub(now_ms),
        None if is_ended_by_default => u64::MAX,
        None => return None,
    };
    let seconds = left_ms.div_ceil(1000).clamp(1, MAX_TTL_SECONDS);
    TimeToLive::from_seconds(i64::try_from(seconds).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use annulus_causality::{Actor, Ballot, Content, HlcStamp, KeyEpoch, NewWrite, VnodeId};
    use annulus_client::{ClientOptions, KeyspaceRules, RetryPolicy, Routing};
    use annulus_proto::model::RequestError;

    use super::*;
    use annulus_test_support::scripted_node::{Node, Reply};

    const PATIENCE: Duration = Duration::from_secs(50);

    /// Restores a key that is absent from a keyspace of this kind, at a node that answers the first write with this error.
    async fn restore(conflict: &str, error: RequestError) -> anyhow::Result<Tally> {
        let absent = || Reply::Fail(RequestError::rejected(ErrorCode::NotFound, "no such key"));
        let running = Node::start([absent(), Reply::Fail(error), absent()]).await;
        let options = ClientOptions {
            routing: Routing::Endpoint,
            // A busy machine is no silent node.
            timeout: PATIENCE,
            attempt_timeout: PATIENCE,
            // As when many requests have failed together, and used up the client's retries.
            retry: RetryPolicy {
                max_attempts: 1,
                ..RetryPolicy::default()
            },
            ..ClientOptions::default()
        };
        let client = Client::connect([&running.address], options).await?;
        let kept = Kept {
            name: "kv".to_owned(),
            stored: "kv".to_owned(),
            rules: KeyspaceRules {
                conflict: Some(conflict.to_owned()),
                ..KeyspaceRules::default()
            },
        };
        let writing = Writing {
            client: &client,
            source: &kept,
            target: &KeyspaceName::kv(),
            rules: &kept,
            copies: 3,
            prefix: b"",
            overwrite: false,
            tally: Mutex::default(),
        };
        writing.all(vec![record()]).await?;
        Ok(writing.tally.into_inner())
    }

    /// Returns a key with one value.
    fn record() -> KeyRecord {
        let write = NewWrite {
            content: Content::Value("old".into()),
            stamp: HlcStamp::at_ms(1),
            expires_at_ms: None,
            request_id: None,
        };
        let ballot = Ballot::new(1, Actor::new(VnodeId(1), KeyEpoch(1)));
        KeyRecord {
            keyspace: "kv".to_owned(),
            key: "k".into(),
            state: KeyState::changed_under(None, ballot, write).encode(),
            ..KeyRecord::default()
        }
    }

    #[tokio::test]
    async fn only_a_conflict_that_had_no_effect_says_what_became_of_a_key() {
        for (conflict, counts) in [("siblings", (1, 0)), ("strong", (0, 1))] {
            let rejected = RequestError::rejected(ErrorCode::Conflict, "as told");
            let Tally { partial, kept, .. } = restore(conflict, rejected).await.unwrap();
            assert_eq!((partial, kept), counts);

            let unknown = RequestError::unknown(ErrorCode::Conflict, "as told");
            let error = restore(conflict, unknown).await.unwrap_err();
            assert_eq!(crate::exit::report(&error), Exit::NoQuorum, "{conflict}");
        }
    }

    #[tokio::test]
    async fn a_key_is_begun_again_after_a_failure_that_may_pass() {
        let lost = RequestError::unknown(ErrorCode::Timeout, "as told");
        assert_eq!(restore("lww", lost).await.unwrap().written, 1);
    }

    #[test]
    fn values_end_alike_within_a_minute_and_those_without_an_end_may_have_the_longest() {
        let (now_ms, hour_ms) = (1_000_000, 3_600_000);
        let is_right = |left, end_ms| ends_at(left, end_ms, true, now_ms);
        let end_ms = Some(now_ms + hour_ms);
        assert!(is_right(Some(3600), end_ms) && is_right(Some(3590), end_ms));
        assert!(!is_right(Some(60), end_ms) && !is_right(None, end_ms));
        assert!(is_right(None, None) && !is_right(Some(3600), None));
        let yesterday_s_longest = Some(MAX_TTL_SECONDS - 86_400);
        assert!(is_right(yesterday_s_longest, None));
        assert!(!ends_at(yesterday_s_longest, None, false, now_ms));
    }
}
