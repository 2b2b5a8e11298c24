//! `annulus bench`: how fast a cluster reads and writes. The driver: it prepares keys, runs workers
//! for a time, and sums up.

mod keys;
mod report;
mod server_cpu;
mod worker;

use std::sync::Arc;
use std::time::Duration;

use annulus_client::{Client, Consistency, DeleteOptions, KeyspaceName, Routing};
use anyhow::{Context, anyhow};
use clap::ValueEnum;
use futures::stream::{self, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::args::Connection;
use crate::bench::report::{Report, Run};
use crate::bench::server_cpu::ServerCpu;
use crate::bench::worker::{Job, Schedule, Tally, Worker};
use crate::delete::delete_many;
use crate::exit::{Exit, UsageError};
use crate::output::{self, Format, say};
use crate::signals::Signals;
use crate::{clock, text};

/// Bounds of what a benchmark may be asked to do.
const MAX_CONCURRENCY: i64 = 4096;
const MAX_KEYS: i64 = 10_000_000;
const MAX_RATE: i64 = 1_000_000;
const MAX_DURATION: Duration = Duration::from_secs(3600);
const MAX_VALUE_BYTES: usize = 16 << 20;

/// Keys that are written at once while the benchmark is prepared.
/// By default, a node takes this many however busy it is.
const PREPARE_AT_ONCE: usize = 128;

/// Keys that are written between two progress reports.
const TELL_EVERY: u32 = 100_000;

/// Sums that workers share, so that a thousand of them neither wait for one nor fill the memory.
const TALLIES: usize = 16;

/// Measures reads and writes over gRPC.
///
/// Each worker sends its next request when the last one is answered (a closed loop), and does not
/// come back sooner than a node asks for. With --rate requests are sent when they are due (an open
/// loop). Keys are chosen uniformly; a worker writes only its own keys and gives their contexts back,
/// so no siblings arise. The keys get a new prefix with each start, and are deleted at the end.
/// Failed requests are counted. If all reads or all writes fail, the command fails too, and says why.
///
/// Examples:
///   annulus bench
///   annulus bench --mix get --concurrency 1,64,256 --duration 10s
///   annulus bench --mix get,put --keys 1000000 --concurrency 256
///   annulus bench --mix mixed --read-consistency one -o json
///   annulus bench --mix get --hot 50
///   annulus bench --mix put --hot-writes 100 --keyspace locks --concurrency 32
///   annulus bench --mix put --add --hot-writes 100 --keyspace types
///   annulus bench --mix get --rate 8000 --concurrency 4096
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Bench {
    /// Chooses the requests that are measured. Those of a list take turns on the same keys.
    #[arg(
        long,
        value_name = "MIX,…",
        value_enum,
        value_delimiter = ',',
        default_value = "mixed"
    )]
    mix: Vec<Mix>,

    /// Concurrent requests; one run for each number of the list.
    #[arg(
        long,
        value_name = "N,…",
        value_delimiter = ',',
        default_value = "1,64,256",
        value_parser = clap::value_parser!(u16).range(1..=MAX_CONCURRENCY)
    )]
    concurrency: Vec<u16>,

    /// Requests a second, sent whether earlier ones are answered or not. Where as many as --concurrency allows are in
    /// flight, the next ones are sent late; their time counts from when they were due. Those that still wait at the
    /// end count as `not_sent` among the errors.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=MAX_RATE))]
    rate: Option<u32>,

    /// How long each run lasts, after the warm-up; an hour at most.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = text::duration)]
    duration: Duration,

    /// How long each run warms up before it is measured.
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = text::duration)]
    warmup: Duration,

    /// Ends a run after N requests, if that comes before its time is over.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    operations: Option<u64>,

    /// The size of values; --add writes none.
    #[arg(long, value_name = "SIZE", default_value = "1KiB", value_parser = text::bytes)]
    value_size: usize,

    /// The number of keys; at least as many as there are workers.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=MAX_KEYS))]
    keys: u32,

    /// How many of 100 reads go to one and the same key.
    #[arg(long, value_name = "PERCENT", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=100))]
    hot: u32,

    /// How many of 100 writes go to one and the same key, over whatever others have written. For keyspaces that keep one value:
    /// others gather siblings.
    #[arg(long, value_name = "PERCENT", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=100))]
    hot_writes: u32,

    /// Writes add 1 to a number instead: for CRDT keyspaces (conflict `types`), with --mix put.
    #[arg(long)]
    add: bool,

    /// The keyspace.
    #[arg(long, value_name = "NAME", default_value = "kv", value_parser = KeyspaceName::new)]
    keyspace: KeyspaceName,

    /// Replicas that must answer a read; the keyspace's default by default.
    #[arg(long, value_name = "LEVEL")]
    read_consistency: Option<Consistency>,

    /// Replicas that must hold a write; the keyspace's default by default.
    #[arg(long, value_name = "LEVEL")]
    write_consistency: Option<Consistency>,

    /// Where requests go: straight to an owner of the key, or all to the endpoint. By default to the owners,
    /// if they can be reached from here.
    #[arg(long, value_enum)]
    via: Option<Via>,

    /// Connections to each node.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=64))]
    connections: u8,

    /// Sends each request in a call of its own, as plain gRPC clients do. By default, requests to a busy node share a
    /// stream.
    #[arg(long)]
    no_batching: bool,

    /// Deletes the keys that were written, when all is measured; `--cleanup=false` keeps them.
    #[arg(
        long,
        value_name = "BOOL",
        default_value_t = true,
        default_missing_value = "true",
        num_args = 0..=1,
        require_equals = true,
        action = clap::ArgAction::Set
    )]
    cleanup: bool,
}

impl Bench {
    /// Refuses options that are out of bounds, or that don't go together.
    fn check(&self) -> Result<(), String> {
        if self.duration > MAX_DURATION || self.warmup > MAX_DURATION {
            return Err("a run lasts an hour at most".to_owned());
        }
        if self.value_size > MAX_VALUE_BYTES {
            let most = text::show_bytes(MAX_VALUE_BYTES as u64);
            return Err(format!("a value is {most} at most"));
        }
        if self.add && self.reads() {
            return Err("--add measures writes alone: give --mix put as well".to_owned());
        }
        if !self.reads() && (self.hot > 0 || self.read_consistency.is_some()) {
            return Err(
                "--hot and --read-consistency are for reads, and --mix put has none".to_owned(),
            );
        }
        if self.hot_writes > 0 && self.mix.iter().all(|mix| *mix == Mix::Get) {
            return Err("--hot-writes is for writes, and --mix get has none".to_owned());
        }
        Ok(())
    }

    /// Returns the number of keys that are used: each worker needs one of its own.
    fn key_count(&self) -> u32 {
        let most_workers = self.concurrency.iter().copied().max().unwrap_or(1);
        self.keys.max(u32::from(most_workers))
    }

    fn reads(&self) -> bool {
        self.mix.iter().any(|mix| *mix != Mix::Put)
    }
}

/// What is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub(crate) enum Mix {
    /// Writes only.
    Put,
    /// Reads only.
    Get,
    /// Half of each.
    Mixed,
}

/// The requests of one run.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    mix: Mix,
    concurrency: u16,
}

/// Where requests go.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Via {
    /// Straight to an owner.
    Owner,
    /// To the endpoint.
    Endpoint,
}

pub(crate) async fn run(
    connection: &Connection,
    format: Format,
    command: Bench,
) -> anyhow::Result<Exit> {
    command.check().map_err(UsageError)?;
    let client = connect(connection, &command).await?;
    // Not by that client: it could give all its time to a node that hangs.
    let ring = connection.client().await?.ring().await?;
    let cpu = ServerCpu::new(&ring)?;
    let job = Arc::new(Job::new(command, client));
    let mut signals = Signals::new().context("listen to signals")?;
    let report = tokio::select! {
        report = measure_all(connection, &job, &cpu) => report,
        _ = signals.recv() => {
            if job.keys.may_any_exist() {
                say!("stopped; to delete the keys that were written: {}", delete_by_hand(&job));
            } else {
                say!("stopped");
            }
            return Ok(Exit::Failed);
        }
    };
    let printed = report.as_ref().map_or(Ok(true), |report| {
        output::print(format, report, Report::table)
    });
    clean_up(connection, &job, &mut signals).await;
    printed?;
    report?.check()?;
    Ok(Exit::Done)
}

async fn measure_all(
    connection: &Connection,
    job: &Arc<Job>,
    cpu: &ServerCpu,
) -> anyhow::Result<Report> {
    let command = &job.command;
    if command.reads() {
        prepare(connection, job).await?;
    }
    let mut report = Report::new(command);
    let limit = command
        .operations
        .map_or_default(|most| format!(", or {most} requests"));
    for &mix in &command.mix {
        for &concurrency in &command.concurrency {
            say!(
                "measuring with {concurrency} at once for {:?}{limit}",
                command.duration
            );
            report.record(measure(job, cpu, Load { mix, concurrency }).await);
        }
    }
    Ok(report)
}

/// A client that does not repeat what fails, so that failures are counted.
async fn connect(connection: &Connection, command: &Bench) -> anyhow::Result<Client> {
    let routing = match command.via {
        Some(Via::Owner) => Routing::Owner,
        Some(Via::Endpoint) => Routing::Endpoint,
        None => connection.best_routing().await?,
    };
    if command.via.is_none() && routing == Routing::Endpoint {
        say!(
            "the nodes can't be reached from here: all requests go through the endpoint (--via endpoint)"
        );
    }
    let client = connection.client_with(routing, |options| {
        options.retry.max_attempts = 1;
        options.attempt_timeout = options.timeout;
        options.connections_per_node = usize::from(command.connections);
        options.batching = !command.no_batching;
    });
    client.await
}

/// Writes every key once, so that there is something to read. Unlike what is measured, it tries again what fails.
async fn prepare(connection: &Connection, job: &Job) -> anyhow::Result<()> {
    let all = job.keys.len();
    say!("writing {all} keys");
    let patient = match job.command.via {
        Some(Via::Endpoint) => connection.client().await?,
        _ => connection.lasting_client().await?,
    };
    let mut written = 0;
    // The first key goes alone: if it is refused, no other write is under way that may have taken effect.
    for keys in [0..1, 1..all] {
        let writes = keys.map(|key| job.put(&patient, key, key as usize));
        let mut writes = stream::iter(writes).buffer_unordered(PREPARE_AT_ONCE);
        while let Some(result) = writes.next().await {
            result.context("write the keys to be read")?;
            written += 1;
            if written % TELL_EVERY == 0 {
                say!("{written} of {all} keys written");
            }
        }
    }
    Ok(())
}

/// Deletes the keys, or says how to. What was measured counts in any case.
async fn clean_up(connection: &Connection, job: &Job, signals: &mut Signals) {
    if !job.keys.may_any_exist() {
        return;
    }
    let (prefix, delete) = (job.keys.prefix(), delete_by_hand(job));
    if !job.command.cleanup {
        say!("the keys stay; to delete them: {delete}");
        return;
    }
    say!("deleting the keys that were written, {prefix}…");
    let deleted = tokio::select! {
        deleted = delete_keys(connection, job) => deleted,
        _ = signals.recv() => Err(anyhow!("stopped")),
    };
    match deleted {
        Ok(deleted) => say!("{deleted} keys deleted"),
        Err(error) => say!("warning: {error:#}\nhint: to delete the others: {delete}"),
    }
}

fn delete_by_hand(job: &Job) -> String {
    let (prefix, keyspace) = (job.keys.prefix(), &job.command.keyspace);
    format!("annulus delete --prefix {prefix} --keyspace {keyspace}")
}

async fn delete_keys(connection: &Connection, job: &Job) -> anyhow::Result<u64> {
    // Unlike the one that measures, this client tries again what fails.
    let client = connection.client().await?;
    let keys = job.keys.left_behind();
    if let Some(options) = &job.add {
        let types = client.types(options.clone());
        let deletes = keys.map(async |key| types.delete(&key).await);
        let mut deletes = stream::iter(deletes).buffer_unordered(PREPARE_AT_ONCE);
        let mut deleted = 0;
        while let Some(existed) = deletes.next().await {
            deleted += u64::from(existed?);
        }
        return Ok(deleted);
    }
    let options = DeleteOptions::of(job.command.keyspace.clone());
    delete_many(&client, &options, stream::iter(keys.map(Ok))).await
}

/// One run: warms up, then measures.
async fn measure(job: &Arc<Job>, cpu: &ServerCpu, load: Load) -> Vec<Run> {
    let command = &job.command;
    run_workers(job, load, command.warmup, None).await;
    let (cpu_before, began) = (cpu.seconds().await, clock::now());
    let tally = run_workers(job, load, command.duration, command.operations).await;
    let (took, cpu_after) = (began.elapsed(), cpu.seconds().await);
    let cpu_seconds = cpu_before
        .zip(cpu_after)
        .and_then(|(before, after)| server_cpu::used_between(&before, &after));
    report::runs(load.concurrency, &tally, took, cpu_seconds)
}

/// Lets the workers of `load` run for a time, at their own pace or at a rate; sums up what they did.
async fn run_workers(job: &Arc<Job>, load: Load, time: Duration, operations: Option<u64>) -> Tally {
    let stop = CancellationToken::new();
    let tasks = TaskTracker::new();
    job.allow(operations);
    let schedule = job.command.rate.map(Schedule::new).map(Arc::new);
    let tallies: [Arc<Mutex<Tally>>; TALLIES] = Default::default();
    for number in 0..load.concurrency {
        let worker = Worker {
            job: Arc::clone(job),
            number: number.into(),
            load,
            random: clock::random(),
            schedule: schedule.clone(),
            tally: Arc::clone(&tallies[usize::from(number) % TALLIES]),
        };
        tasks.spawn(worker.run(stop.clone()));
    }
    tasks.close();
    tokio::select! {
        () = sleep(time) => {}
        () = tasks.wait() => {}
    }
    let overdue = schedule.map_or(0, |schedule| schedule.overdue());
    let unsent = overdue.min(job.allowed());
    stop.cancel();
    tasks.wait().await;
    let mut sum = Tally::default();
    for tally in &tallies {
        sum.add(&tally.lock());
    }
    sum.add_unsent(unsent, load.mix);
    sum
}
