//! Development tasks that build, generate, check and measure. `make help` lists the most common ones.
//!
//! Owns: the order of steps behind every make target, the caches outside the tree, the generated files, and the
//! tidiness rules. Leaves to others: Kubernetes itself (`e2e/lab`), and the programs that the steps run.
#![forbid(unsafe_code)]

mod agreed;
mod bench;
mod beside;
mod cache;
mod check_history;
mod collections;
mod console;
mod dev;
mod faults;
mod generated;
mod growth;
mod hot;
mod in_turns;
mod lab;
mod nextest;
mod optimized;
mod redis_bench;
mod redis_clients;
mod redis_tests;
mod release;
mod rocksdb;
mod scenarios;
mod secured;
mod simulate;
mod steps;
mod supply;
mod test;
mod tidy;
mod tools;
mod up;
mod upgrade;
mod verify;
mod viewers;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Development tasks of Annulus.
#[derive(Parser)]
#[command(name = "cargo xtask")]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Build the storage node and the command, and run a local ring of three nodes.
    Dev,
    /// Fetch the prebuilt RocksDB that development and tests link, unless the cache has it.
    Rocksdb,
    /// Print the environment for calling cargo and nextest directly, for a shell's `eval`.
    Env,
    /// Write the generated files: CRDs, the charts' copies of them, the tables in the docs.
    Generate,
    /// Check everything without changing anything: format, lints, docs, generated files, licences,
    /// protobuf, charts, tidiness.
    Verify,
    /// Compare all dependencies with the known weaknesses that RustSec lists.
    Advisories {
        /// Take the list as it was fetched last.
        #[arg(long)]
        offline: bool,
    },
    /// Write what each shipped program is made of, as CycloneDX, into `target/sbom`.
    Sbom,
    /// Build the files of a release into `target/release-files`: programs, images, charts, bills of materials,
    /// checksums.
    Release {
        /// Link the RocksDB that tests use, to try the other steps sooner. The programs then run only on this machine.
        #[arg(long)]
        prebuilt_rocksdb: bool,
    },
    /// Check the tree against the rules that no other tool knows.
    Tidy,
    /// Run the quick tier: format, lints, unit and property tests, and a few tests of whole nodes.
    Test,
    /// Run all that the quick tier leaves out, the cheapest first.
    TestRest {
        /// Leave out the tests that need a cluster.
        #[arg(long)]
        without_cluster: bool,
    },
    /// Upgrade a local ring and a cluster on Kubernetes from the node of an earlier commit under load, and set them back.
    Upgrade {
        /// The earlier commit or tag; by default the oldest one whose nodes work with these.
        #[arg(long, default_value = upgrade::OLDEST)]
        from: String,
        /// Leave out Kubernetes.
        #[arg(long)]
        without_cluster: bool,
    },
    /// Take pictures of the console's pages, of a ring that is well and of one that is not, and the README's among
    /// them.
    Pictures,
    /// Start a cluster with the operator and a KVCluster of three nodes, and write and read a key.
    Up,
    /// End the clusters of `up`, or of an interrupted `make test-all`.
    Down,
    /// Run a whole cluster in one thread under the faults of a seed, and judge what it did.
    Simulate(simulate::Asked),
    /// Run ever new seeds for the given minutes, or until one breaks a promise.
    Soak {
        /// Minutes of real time.
        #[arg(long, default_value_t = simulate::SOAK_MINUTES)]
        minutes: u64,
        /// The first seed; the time if it is not said.
        #[arg(long)]
        first_seed: Option<u64>,
    },
    /// Judge a recorded history, as JSON lines, by what the store promises; `-- --help` lists its options.
    CheckHistory {
        /// The file, and options.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Run real nodes under real faults (killed, cut off, with full and damaged disks), and judge what they did.
    Faults {
        /// The seed: it decides which faults come when, and what clients ask.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// How long faults go on.
        #[arg(long, default_value_t = 10)]
        minutes: u64,
        /// How many nodes.
        #[arg(long, default_value_t = 5)]
        nodes: u64,
        /// Only kills, and a node that joins, while clients count by the versions that they have read.
        #[arg(long)]
        increments: bool,
    },
    /// Run real nodes under load of which one is away for long: with hints, and then without
    Outage {
        /// How long it is away.
        #[arg(long, default_value_t = 10)]
        minutes: u64,
    },
    /// Run Redis's own tests against a local ring, and print how many pass. Takes half an hour, and needs `tclsh`.
    RedisTests,
    /// Run applications with real Redis clients against a local ring whose nodes are killed.
    RedisClients {
        /// How long they run.
        #[arg(long, default_value_t = 30)]
        seconds: u64,
    },
    /// Run the benchmarks: the libraries', and a local ring of three nodes under load.
    Bench {
        /// What to measure; without any, all of it.
        #[arg(value_enum)]
        parts: Vec<bench::Part>,
        /// Measure the programs that tests use. They are slower than a release build, which takes long to compile.
        #[arg(long)]
        test_build: bool,
        /// Compare with another build instead: the path of its `annulus`, which has its `annulus-node` beside it.
        #[arg(long, value_name = "PROGRAM", conflicts_with = "parts")]
        against: Option<std::path::PathBuf>,
    },
}

fn main() -> ExitCode {
    let result = match Arguments::parse().task {
        Task::Dev => dev::run(),
        Task::Rocksdb => {
            rocksdb::provide();
            Ok(())
        }
        Task::Env => {
            rocksdb::print_environment();
            nextest::print_environment()
        }
        Task::Generate => generated::write(),
        Task::Verify => verify::run(),
        Task::Advisories { offline } => supply::advisories(offline),
        Task::Sbom => supply::bill_of_materials(),
        Task::Release { prebuilt_rocksdb } => release::run(prebuilt_rocksdb),
        Task::Tidy => tidy::run(),
        Task::Test => test::quick(),
        Task::TestRest { without_cluster } => test::rest(without_cluster),
        Task::Upgrade {
            from,
            without_cluster,
        } => upgrade::run(&from, without_cluster),
        Task::Pictures => console::take_pictures(),
        Task::Up => up::up(),
        Task::Down => up::down(),
        Task::Simulate(asked) => simulate::run(&asked),
        Task::Soak {
            minutes,
            first_seed,
        } => simulate::soak(minutes, first_seed),
        Task::CheckHistory { arguments } => check_history::run(&arguments),
        Task::Faults {
            seed,
            minutes,
            nodes,
            increments,
        } => faults::run(seed, minutes, nodes, increments),
        Task::Outage { minutes } => faults::outage(minutes),
        Task::Bench {
            parts,
            test_build,
            against,
        } => bench::run(&parts, test_build, against.as_deref()),
        Task::RedisTests => redis_tests::run(),
        Task::RedisClients { seconds } => redis_clients::build_and_run(seconds),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
