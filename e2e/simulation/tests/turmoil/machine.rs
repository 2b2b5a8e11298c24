//! The machine of one node: everything that outlives a run of the node, and the run itself.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use annulus_node::Node;
use annulus_node::config::Config;
use annulus_node::simulation::{
    Chance, SimClock, SimDisk, SimFile, Simulated, Timeline, Trace, UNSYNCED_KEYSPACE, id_of,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::turmoil::wire::Wires;

/// Secret with which the cluster protects causal contexts.
pub(crate) const CONTEXT_KEY: [u8; 32] = [7; 32];

/// The machine of one node.
pub(crate) struct Machine {
    number: u16,
    name: String,
    seed: u64,
    /// Further fields of the node's configuration, as YAML in one line.
    settings: Mutex<String>,
    disk: SimDisk,
    placement: SimFile,
    clock: Arc<SimClock>,
    wires: Wires,
    trace: Arc<Trace>,
    runs: AtomicU64,
    stop: Notify,
    /// Whether the node's process has ended by itself; the machine must still be told.
    has_exited: AtomicBool,
}

impl Machine {
    pub(crate) fn new(
        number: u16,
        (seed, settings): (u64, String),
        disk: SimDisk,
        timeline: &Timeline,
        trace: Arc<Trace>,
    ) -> Arc<Self> {
        let name = format!("n{number}");
        Arc::new(Self {
            number,
            seed,
            settings: Mutex::new(settings),
            disk,
            placement: SimFile::default(),
            clock: Arc::new(SimClock::new(timeline.clone())),
            wires: Wires::new(&name, trace.clone()),
            trace,
            runs: AtomicU64::new(0),
            stop: Notify::new(),
            has_exited: AtomicBool::new(false),
            name,
        })
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn disk(&self) -> &SimDisk {
        &self.disk
    }

    /// Returns the files beside the database.
    pub(crate) fn files(&self) -> &SimFile {
        &self.placement
    }

    /// Replaces a part of the settings, from the next start on.
    pub(crate) fn configure(&self, from: &str, to: &str) {
        let mut settings = self.settings.lock();
        assert!(settings.contains(from), "{settings}");
        *settings = settings.replace(from, to);
    }

    pub(crate) fn clock(&self) -> &SimClock {
        &self.clock
    }

    pub(crate) fn wires(&self) -> &Wires {
        &self.wires
    }

    /// Tells the node to stop in order.
    pub(crate) fn ask_to_stop(&self) {
        self.stop.notify_waiters();
    }

    /// Returns whether the process has ended by itself since the last call.
    pub(crate) fn take_exited(&self) -> bool {
        self.has_exited.swap(false, Ordering::Relaxed)
    }

    /// Runs the node until it is killed, like a process on a machine.
    pub(crate) async fn run(self: Arc<Self>) -> turmoil::Result {
        self.has_exited.store(false, Ordering::Relaxed);
        self.wires.begin();
        let how = self.serve().await;
        self.trace.note(format_args!("{} exits: {how}", self.name));
        self.has_exited.store(true, Ordering::Relaxed);
        // The remaining tasks of an ended process disappear with the runtime, all at once.
        pending().await
    }

    async fn serve(&self) -> String {
        self.trace.note(format_args!("{} starts", self.name));
        let node = match Node::start_simulated(self.config(), self.surroundings()).await {
            Ok(node) => node,
            Err(error) => return error.to_string(),
        };
        tokio::select! {
            biased;
            reason = node.failed() => reason,
            () = self.stop.notified() => {
                self.trace.note(format_args!("{} stops", self.name));
                match node.drain().await {
                    Ok(()) => "stopped".to_owned(),
                    Err(unclean) => unclean.to_string(),
                }
            }
        }
    }

    fn config(&self) -> Config {
        // Simulated machines have only IPv4.
        let text = format!(
            "{{name: {}, data_dir: /simulated, context_key_file: /simulated, open: true, drain_timeout: 5s, \
             listen: {{grpc: '0.0.0.0:9600', http: '0.0.0.0:9601', peer: '0.0.0.0:9602', admin: '0.0.0.0:9603', \
             redis: '0.0.0.0:9604', redis_cluster: '0.0.0.0:9605'}}, \
             keyspaces: {{{UNSYNCED_KEYSPACE}: {{conflict: siblings, durability: async}}}}, {}}}",
            self.name,
            self.settings.lock()
        );
        Config::parse(&text).expect("a valid configuration")
    }

    fn surroundings(&self) -> Simulated {
        let run = self.runs.fetch_add(1, Ordering::Relaxed) + 1;
        let stream = format!("{} run {run}", self.name);
        Simulated {
            id: id_of(self.number),
            disk: self.disk.clone(),
            placement: self.placement.clone(),
            clock: self.clock.clone(),
            randomness: Arc::new(Chance::new(self.seed, &stream)),
            network: Arc::new(self.wires.clone()),
            context_key: CONTEXT_KEY,
        }
    }
}
