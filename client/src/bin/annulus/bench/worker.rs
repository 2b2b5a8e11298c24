//! Benchmark worker: sends a request, waits for the answer, and sends the next one at once or when it is due.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use annulus_client::{Client, ClientError, GetOptions, Outcome, PutOptions, TypesOptions};
use bytes::Bytes;
use hdrhistogram::Histogram;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, RngExt};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::keys::{Keys, own_key};
use super::{Bench, Load, MAX_DURATION, Mix};
use crate::clock;

/// Range of the latency histograms: up to this many microseconds, with this many significant digits.
///
/// At a fixed rate, a request can be late by the whole run, and then take its own time.
const LONGEST_MICROS: u64 = 2 * MAX_DURATION.as_secs() * 1_000_000;
const DIGITS: u8 = 3;

/// Largest number of positions in the random bytes at which values begin.
const VALUE_PLACES: usize = 4096;

/// State that all workers share.
pub(crate) struct Job {
    pub(crate) command: Bench,
    client: Client,
    pub(crate) keys: Keys,
    /// Random bytes that values are cut from; random, so that nothing on the way can compress them.
    values: Bytes,
    read: GetOptions,
    write: PutOptions,
    /// Options for incrementing numbers; `None`: writes put values.
    pub(crate) add: Option<TypesOptions>,
    /// Number of requests that may still be sent.
    allowed: AtomicU64,
}

/// Latencies and errors of one kind of request.
pub(crate) struct Latencies {
    pub(crate) micros: Histogram<u64>,
    /// Number of failures by error code.
    pub(crate) errors: BTreeMap<&'static str, u64>,
    /// One of the failures, to say why if nothing succeeds.
    pub(crate) failure: Option<ClientError>,
}

/// Results of one or more workers.
#[derive(Default)]
pub(crate) struct Tally {
    pub(crate) gets: Latencies,
    pub(crate) puts: Latencies,
}

impl Job {
    pub(crate) fn new(command: Bench, client: Client) -> Self {
        let mut values = vec![0; command.value_size + VALUE_PLACES];
        clock::random().fill_bytes(&mut values);
        Self {
            client,
            keys: Keys::new(command.key_count(), clock::random()),
            values: values.into(),
            read: GetOptions {
                consistency: command.read_consistency,
                ..GetOptions::of(command.keyspace.clone())
            },
            write: PutOptions {
                consistency: command.write_consistency,
                ..PutOptions::of(command.keyspace.clone())
            },
            add: command.add.then(|| TypesOptions {
                keyspace: command.keyspace.clone(),
                write_consistency: command.write_consistency,
                ..TypesOptions::default()
            }),
            allowed: AtomicU64::new(u64::MAX),
            command,
        }
    }

    /// Sets how many requests the next run may send; `None`: no limit.
    pub(crate) fn allow(&self, operations: Option<u64>) {
        self.allowed
            .store(operations.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Returns how many requests the run may still send.
    pub(crate) fn allowed(&self) -> u64 {
        self.allowed.load(Ordering::Relaxed)
    }

    /// Writes one key, replacing what was last seen of it; `place` selects the value.
    pub(crate) async fn put(
        &self,
        client: &Client,
        number: u32,
        place: usize,
    ) -> Result<(), ClientError> {
        let sent = self.send_write(client, number, place).await;
        sent.inspect_err(|error| {
            if error.outcome == Outcome::Rejected {
                self.keys.rejected(number);
            }
        })
    }

    async fn send_write(
        &self,
        client: &Client,
        number: u32,
        place: usize,
    ) -> Result<(), ClientError> {
        if let Some(options) = &self.add {
            self.keys.begin_write(number);
            let types = client.types(options.clone());
            return types.add(&self.keys.key(number), 1).await.map(drop);
        }
        let at = place % VALUE_PLACES;
        let value = self.values.slice(at..at + self.command.value_size);
        let mut options = self.write.clone();
        options.context = self.keys.begin_write(number);
        let writing = client.put(&self.keys.key(number), value, &options).await?;
        self.keys.written(number, writing.context);
        Ok(())
    }

    async fn get(&self, number: u32) -> Result<(), ClientError> {
        let key = self.keys.key(number);
        self.client.get(&key, &self.read).await.map(drop)
    }

    fn take_one(&self) -> bool {
        let take = |left: u64| left.checked_sub(1);
        self.allowed
            .try_update(Ordering::Relaxed, Ordering::Relaxed, take)
            .is_ok()
    }
}

impl Default for Latencies {
    fn default() -> Self {
        let micros = Histogram::new_with_bounds(1, LONGEST_MICROS, DIGITS)
            .expect("the bounds are in order and the digits in range");
        Self {
            micros,
            errors: BTreeMap::new(),
            failure: None,
        }
    }
}

impl Latencies {
    fn record(&mut self, result: Result<(), ClientError>, took: Duration) {
        match result {
            Ok(()) => {
                let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
                self.micros.saturating_record(micros.max(1));
            }
            Err(error) => {
                *self.errors.entry(error.code.as_str()).or_default() += 1;
                self.failure = Some(error);
            }
        }
    }

    fn add(&mut self, other: &Self) {
        self.micros
            .add(&other.micros)
            .expect("all have the same bounds");
        for (code, count) in &other.errors {
            *self.errors.entry(code).or_default() += count;
        }
        if self.failure.is_none() {
            self.failure.clone_from(&other.failure);
        }
    }
}

impl Tally {
    pub(crate) fn add(&mut self, other: &Self) {
        self.gets.add(&other.gets);
        self.puts.add(&other.puts);
    }

    /// Counts requests that were due but never sent as errors, because the latencies lack them.
    pub(crate) fn add_unsent(&mut self, unsent: u64, mix: Mix) {
        let gets = match mix {
            Mix::Get => unsent,
            Mix::Put => 0,
            Mix::Mixed => unsent / 2,
        };
        for (latencies, count) in [(&mut self.gets, gets), (&mut self.puts, unsent - gets)] {
            if count > 0 {
                latencies.errors.insert("not_sent", count);
            }
        }
    }
}

/// Schedule of a benchmark with a fixed request rate (open loop).
pub(crate) struct Schedule {
    began: Instant,
    per_second: u32,
    /// Number of requests that workers have taken from the schedule.
    taken: AtomicU64,
}

impl Schedule {
    /// Creates a schedule with this many requests per second, starting now.
    pub(crate) fn new(per_second: u32) -> Self {
        Self {
            began: clock::now(),
            per_second,
            taken: AtomicU64::new(0),
        }
    }

    /// Returns the time at which a request is due.
    fn due(&self, number: u64) -> Instant {
        let after = number as f64 / f64::from(self.per_second);
        self.began + Duration::from_secs_f64(after)
    }

    /// Returns the number of requests that were due by now, and that no worker has taken.
    pub(crate) fn overdue(&self) -> u64 {
        let nanos = (clock::now() - self.began).as_nanos();
        let due = nanos * u128::from(self.per_second) / 1_000_000_000;
        let due = u64::try_from(due).unwrap_or(u64::MAX);
        due.saturating_sub(self.taken.load(Ordering::Relaxed))
    }

    /// Waits until the next request is due. Returns the time from which its latency counts: if no worker was free when
    /// the request was due, the due time.
    async fn next(&self) -> Instant {
        let due = self.due(self.taken.fetch_add(1, Ordering::Relaxed));
        if due <= clock::now() {
            return due;
        }
        sleep_until(due).await;
        clock::now()
    }
}

/// A benchmark worker.
pub(crate) struct Worker {
    pub(crate) job: Arc<Job>,
    /// Index of this worker among those of the run.
    pub(crate) number: u32,
    pub(crate) load: Load,
    pub(crate) random: StdRng,
    /// Schedule of requests; `None`: the next request is sent as soon as the last one is answered.
    pub(crate) schedule: Option<Arc<Schedule>>,
    /// Results, shared with other workers because histograms are large.
    pub(crate) tally: Arc<Mutex<Tally>>,
}

impl Worker {
    /// Sends requests until it is stopped or all are sent. A request in progress is completed.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let job = &self.job;
        let (keys, workers) = (job.keys.len(), self.load.concurrency.into());
        while !stop.is_cancelled() && job.take_one() {
            let is_get = match self.load.mix {
                Mix::Get => true,
                Mix::Put => false,
                Mix::Mixed => self.random.random(),
            };
            let began = match &self.schedule {
                None => clock::now(),
                Some(schedule) => match stop.run_until_cancelled(schedule.next()).await {
                    Some(began) => began,
                    None => return,
                },
            };
            let result = if is_get {
                let is_hot = self.random.random_range(0..100) < job.command.hot;
                let key = self.random.random_range(0..keys);
                job.get(if is_hot { 0 } else { key }).await
            } else {
                let is_hot = self.random.random_range(0..100) < job.command.hot_writes;
                let key = own_key(keys, self.number, workers, &mut self.random);
                let key = if is_hot { 0 } else { key };
                let place = self.random.random_range(0..VALUE_PLACES);
                job.put(&job.client, key, place).await
            };
            let advice = result.as_ref().err().and_then(|error| error.retry_after);
            self.record(is_get, result, began.elapsed());
            if let (None, Some(pause)) = (&self.schedule, advice) {
                stop.run_until_cancelled(sleep(pause)).await;
            }
        }
    }

    fn record(&self, is_get: bool, result: Result<(), ClientError>, took: Duration) {
        let mut tally = self.tally.lock();
        let latencies = if is_get {
            &mut tally.gets
        } else {
            &mut tally.puts
        };
        latencies.record(result, took);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_that_sets_out_late_counts_from_when_it_was_due() {
        let schedule = Schedule::new(10);
        assert_eq!(schedule.next().await, schedule.began);
        let second = schedule.next().await;
        assert_eq!(second, clock::now(), "it waits until then");
        assert!(second >= schedule.due(1));
        sleep(Duration::from_secs(1)).await;
        assert_eq!(schedule.next().await, schedule.due(2));
    }

    #[test]
    fn a_request_that_is_late_by_a_whole_run_counts_in_full() {
        let mut latencies = Latencies::default();
        latencies.record(Ok(()), Duration::from_secs(3600));
        assert!(latencies.micros.max() >= 3_600_000_000);
    }
}
