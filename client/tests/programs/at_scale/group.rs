//! Local rings that are sites of each other, 50 ms apart.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use annulus_test_support::ports::free_base_port;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use super::load::{Door, door, other_disk, seconds, within};
use crate::dev_process::DevRing;
use annulus_test_support::long_way::LongWay;

/// Time that each byte takes from one site to another.
const DELAY: Duration = Duration::from_millis(50);

/// Interval of comparisons between sites, and of scans for tombstones.
pub(crate) const INTERVAL: Duration = Duration::from_secs(20);

/// Three nodes with 64 partitions.
pub(crate) const THREE: (u16, u32) = (3, 64);

struct Site {
    ring: Option<DevRing>,
    dir: TempDir,
    base_port: u16,
    nodes: u16,
    partitions: u32,
}

pub(crate) struct Group {
    sites: Vec<Site>,
    /// The ways from one site to the nodes of another.
    ways: BTreeMap<(usize, usize), Vec<LongWay>>,
    network: Network,
}

/// A thread for the ways, so that clients don't queue behind them. It ends when this is dropped.
struct Network {
    runtime: Handle,
    /// The system's id of the thread.
    thread: String,
    _alive: oneshot::Sender<()>,
}

impl Network {
    fn start() -> Self {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let ((alive, dropped), (tell, told)) = (oneshot::channel(), std::sync::mpsc::channel());
        let handle = runtime.handle().clone();
        std::thread::spawn(move || {
            let own = std::fs::read_link("/proc/thread-self").unwrap();
            tell.send(own.file_name().unwrap().display().to_string())
                .unwrap();
            runtime.block_on(dropped)
        });
        Self {
            runtime: handle,
            thread: told.recv().unwrap(),
            _alive: alive,
        }
    }

    async fn way_to(&self, door: SocketAddr) -> LongWay {
        let way = self.runtime.spawn(async move {
            let mut way = LongWay::beside(door).await.unwrap();
            way.lead_to(door, DELAY);
            way
        });
        way.await.unwrap()
    }
}

impl Group {
    /// Prepares sites with these numbers of nodes and partitions. The first one has the machine's disk to itself.
    pub(crate) async fn of(shapes: &[(u16, u32)]) -> Self {
        let site = |(at, &(nodes, partitions))| Site {
            ring: None,
            dir: if at == 0 {
                TempDir::new().unwrap()
            } else {
                other_disk()
            },
            base_port: free_base_port(nodes),
            nodes,
            partitions,
        };
        let (sites, mut ways) = (
            shapes.iter().enumerate().map(site).collect::<Vec<_>>(),
            BTreeMap::new(),
        );
        let network = Network::start();
        for (to, site) in sites.iter().enumerate() {
            for from in (0..sites.len()).filter(|from| *from != to) {
                for node in 1..=site.nodes {
                    let door = SocketAddr::from(([127, 0, 0, 1], site.base_port + 100 * node + 6));
                    let way = network.way_to(door).await;
                    ways.entry((from, to)).or_insert_with(Vec::new).push(way);
                }
            }
        }
        Self {
            sites,
            ways,
            network,
        }
    }

    /// Starts sites that all name each other, with further settings of `sites`, and waits until they have met.
    pub(crate) async fn start(shapes: &[(u16, u32)], more: &Value) -> Self {
        let mut group = Self::of(shapes).await;
        for site in 0..shapes.len() {
            group.start_site(site, shapes.len(), more, &[]);
        }
        group.until_even().await;
        group
    }

    /// Starts a site, or restarts it. It names the others among the first `known`.
    pub(crate) fn start_site(&mut self, at: usize, known: usize, more: &Value, arguments: &[&str]) {
        let others = (0..known).filter(|other| *other != at).map(|other| {
            let addresses = self.ways[&(at, other)].iter().map(|way| way.address);
            (format!("site-{other}"), addresses.collect::<Vec<_>>())
        });
        let interval = format!("{}s", INTERVAL.as_secs());
        let mut settings = json!({
            "sites": {
                "name": format!("site-{at}"),
                "others": others.collect::<BTreeMap<_, _>>(),
                "keyspaces": ["kv", "data"],
                "compare_interval": interval,
            },
            "reaping": {"age": "60s", "max_clock_skew": "5s", "interval": interval},
            "hints": {"ttl": "30s", "window": "30s"},
            "limits": {"max_request_timeout": "10s"},
        });
        for (field, value) in more.as_object().into_iter().flatten() {
            settings["sites"][field] = value.clone();
        }
        let site = &mut self.sites[at];
        site.ring.take().map(DevRing::stop);
        let (file, partitions) = (
            site.dir.path().join("settings"),
            site.partitions.to_string(),
        );
        std::fs::write(&file, settings.to_string()).unwrap();
        let own = [
            "--settings",
            file.to_str().unwrap(),
            "--partitions",
            &partitions,
        ];
        let (dir, all) = (site.dir.path().join("ring"), [&own, arguments].concat());
        site.ring = Some(DevRing::start_at(&dir, site.base_port, site.nodes, &all));
    }

    pub(crate) fn ring(&self, site: usize) -> &DevRing {
        self.sites[site].ring.as_ref().unwrap()
    }

    /// Leaves a site and the ways only the processors that others don't want, since they would be on other machines.
    pub(crate) fn give_way(&self, site: usize) {
        let make_idle = |scope: &[&str], id: &str| {
            let mut chrt = Command::new("chrt");
            chrt.args(scope).args(["--idle", "--pid", "0", id]);
            assert!(chrt.status().unwrap().success());
        };
        let ring = self.ring(site);
        for node in 1..=ring.nodes {
            make_idle(&["--all-tasks"], &ring.pid(node).unwrap().to_string());
        }
        make_idle(&[], &self.network.thread);
    }

    /// Connects to the first node of a site.
    pub(crate) async fn door(&self, site: usize) -> Door {
        door(self.ring(site), 1).await
    }

    /// Cuts the link between two sites, or repairs it.
    pub(crate) fn set_cut(&self, (one, other): (usize, usize), is_cut: bool) {
        let ways = [(one, other), (other, one)].map(|ends| &self.ways[&ends]);
        ways.into_iter()
            .flatten()
            .for_each(|way| way.set_cut(is_cut));
    }

    /// Returns how many bytes have passed between all sites.
    pub(crate) fn carried(&self) -> f64 {
        self.ways
            .values()
            .flatten()
            .map(LongWay::carried)
            .sum::<usize>() as f64
    }

    /// Returns the sum of the metrics of a node that begin like this; 0 if the node does not answer.
    pub(crate) async fn figure_of(&self, (site, node): (usize, u16), name: &str) -> f64 {
        let port = self.sites[site].base_port + 100 * node + 3;
        let http = reqwest::Client::builder().tls_certs_only([]).build();
        let request = http
            .unwrap()
            .get(format!("http://127.0.0.1:{port}/metrics"));
        let Ok(answer) = request.send().await else {
            return 0.0;
        };
        let (text, name) = (answer.text().await.unwrap(), format!("annulus_node_{name}"));
        let lines = text.lines().filter(|line| line.starts_with(&name));
        let figures = lines.map(|line| line.rsplit_once(' ').unwrap().1.parse::<f64>().unwrap());
        figures.sum()
    }

    /// Returns the same for all nodes of a site together.
    pub(crate) async fn figure(&self, site: usize, name: &str) -> f64 {
        let mut sum = 0.0;
        for node in 1..=self.sites[site].nodes {
            sum += self.figure_of((site, node), name).await;
        }
        sum
    }

    /// Waits until no running site lags behind.
    pub(crate) async fn until_even(&self) {
        for site in (0..self.sites.len()).filter(|it| self.sites[*it].ring.is_some()) {
            let is_even = async || self.figure(site, "site_lag_seconds").await == 0.0;
            within(seconds(300), "the lag ends", is_even).await;
        }
    }
}
