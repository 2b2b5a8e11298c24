//! The storage node's program: reads its configuration, runs the node, stops it in order.

use std::io::Write as _;

use annulus_node::Node;
use annulus_node::args::Args;
use annulus_node::config::Config;
use annulus_node::shutdown::{Parent, StopSignals, raise_open_files};
use annulus_node::telemetry::{LogOutput, start_logging};
use anyhow::Context as _;
use clap::Parser;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Longest time that tasks still running after an orderly stop are waited for.
const LAST_TASKS_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

fn main() {
    end_at_panics();
    refuse_huge_pages();
    let args = Args::parse();
    let follow_parent = args.until_stdin_ends;
    let config = args.into_config().map_err(anyhow::Error::from);
    if let Err(error) = config.and_then(|config| run(config, follow_parent)) {
        // Logging may not have started yet, or may be switched off.
        let _ = LogOutput.write_all(format!("annulus-node: {error:#}\n").as_bytes());
        // An ordinary exit destroys RocksDB's static objects, and a thread that still uses the database would abort.
        signal_hook::low_level::exit(1);
    }
}

/// Ends the process at the first panic of any thread, so that it never goes on without one of its tasks.
fn end_at_panics() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if LogOutput::has_room() {
            report(panic);
        }
        std::process::abort();
    }));
}

/// Switches off transparent huge pages for this process.
///
/// On a large machine, the allocator gives each thread its own memory. If the kernel hands out huge pages unasked, that
/// takes 4 MiB for each thread, even an idle one: more than 1 GiB with 256 cores.
fn refuse_huge_pages() {
    // Sandboxes such as gVisor may not know the setting. The node works without it.
    #[cfg(target_os = "linux")]
    let _ = nix::sys::prctl::set_thp_disable(true);
}

fn run(config: Config, follow_parent: bool) -> anyhow::Result<()> {
    start_logging(&config.log)?;
    let open_files = raise_open_files().context("read the limit on open files")?;
    let cores = config.cores.map_or(1, usize::from);
    tracing::info!(
        name = config.name,
        cores,
        open_files,
        version = env!("CARGO_PKG_VERSION"),
        "starting"
    );
    let wanted = wanted_open_files(&config);
    if open_files < wanted {
        tracing::warn!(
            open_files,
            wanted,
            "the limit on open files is below what all limits allow"
        );
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(cores)
        .enable_all()
        .build()
        .context("start the runtime")?;
    let ended = runtime.block_on(serve(config, follow_parent));
    if ended.is_ok() {
        // Tasks that were cut off still hold the database. They must release it before the process ends, because
        // RocksDB aborts if its threads are destroyed while it is in use.
        runtime.shutdown_timeout(LAST_TASKS_TIMEOUT);
    } else {
        // Threads that are stuck on a failed disk must not keep the process from ending.
        runtime.shutdown_background();
    }
    ended
}

/// Returns how many open files the node needs: all client connections, the storage's files, and a reserve for
/// connections between nodes and the rest. A third comes on top, because clients may not use the last quarter of
/// the limit.
fn wanted_open_files(config: &Config) -> u64 {
    const STORAGE_AND_REST: u64 = 8_192;
    let of_clients = u64::try_from(2 * config.limits.max_connections).unwrap_or(u64::MAX);
    let files = of_clients + STORAGE_AND_REST;
    files + files.div_ceil(3)
}

async fn serve(config: Config, follow_parent: bool) -> anyhow::Result<()> {
    let mut signals = StopSignals::listen().context("listen for signals")?;
    let mut parent = Parent::follow(follow_parent).context("follow standard input")?;
    let node = Node::start(config).await?;
    tokio::select! {
        name = signals.next() => tracing::info!(signal = name, "draining"),
        () = parent.ended() => {
            tracing::info!("draining: the process that started this one has ended");
            return Ok(node.drain().await?);
        }
        failure = node.failed() => anyhow::bail!(failure),
    }
    tokio::select! {
        ended = node.drain() => Ok(ended?),
        name = signals.next() => anyhow::bail!("{name} while draining: stopped at once"),
    }
}
