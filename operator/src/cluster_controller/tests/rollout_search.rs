//! A seeded search for rollouts that stop too many nodes, or that never mend a node, after a few faults and changes.
//!
//! The decisions are the operator's own. Kubernetes and the moves of data are modelled, and each disk is bound to one
//! machine. `ANNULUS_SEEDS=from..to` searches further.

use annulus_ring::partitions_below;
use annulus_ring_control::fixtures::{desired, members};
use annulus_ring_control::found;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::*;
use crate::cluster_controller::disks::ending_claims::Ending;
use crate::cluster_controller::disks::foreign_disks::Foreign;
use crate::cluster_controller::observe::{NodeView, ObservedCluster, RingView};
use crate::cluster_controller::pods::evictions::{can_lose, can_spare, evictions};
use crate::cluster_controller::pods::make_room::goes;
use crate::cluster_controller::pods::pod_state::goes_at_once;
use crate::cluster_controller::pods::rollout::{Rules, rollout};
use crate::cluster_controller::spec::validate::{ValidCluster, validate};
use crate::crd::NodePhase;
use State::{Bound, Crashes, Empty, Hangs, NoImage, Refused, Serves, Unscheduled, Unseen};

const FAULTS: [State; 7] = [Unseen, Unscheduled, Refused, Bound, NoImage, Crashes, Hangs];

/// How far a pod has got, in the order of its life.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    #[default]
    Unseen,
    Unscheduled,
    Refused,
    Bound,
    NoImage,
    Crashes,
    Hangs,
    Empty,
    Serves,
}

/// A pod, with times in seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Life {
    spec: usize,
    state: State,
    made: i64,
    unready: i64,
    due: Option<i64>,
}

/// A node with its machine and its disk.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Host {
    pod: Option<Life>,
    given: usize,
    /// Whether it served when it was given that spec.
    was_taken: bool,
    down: Option<i64>,
    /// How far it gets with the specs before this one.
    ails: Option<(State, usize)>,
    is_empty: bool,
    claim_ends: bool,
    foreign: Option<Foreign>,
}

impl Host {
    fn is(&self, state: State) -> bool {
        let is_so = |pod: Life| pod.state == state && pod.due.is_none();
        self.down.is_none() && self.pod.is_some_and(is_so)
    }

    fn delete(&mut self, now: i64) {
        self.pod = self.pod.filter(|pod| pod.state >= Bound);
        if let Some(pod) = &mut self.pod {
            pod.due.get_or_insert(now + 63);
        }
    }

    /// Does the work of the scheduler, of the kubelet, and of the controller that watches machines.
    fn step(&mut self, specs: &[State], now: i64) {
        let Some(pod) = &mut self.pod else { return };
        let own = self.ails.filter(|it| pod.spec < it.1);
        let usual = specs[pod.spec].min(if self.is_empty { Empty } else { Serves });
        let (fate, before) = (own.map_or(usual, |it| it.0.min(usual)), pod.state);
        pod.state = match (before, self.down.map(|since| now - since)) {
            (Unseen | Unscheduled, Some(40..)) => fate.min(Unscheduled),
            (Unseen | Unscheduled, _) if fate != Refused => fate.min(Bound),
            (Serves, Some(40..)) => Hangs,
            (Refused, _) | (_, Some(_)) => before,
            _ => fate,
        };
        if before == Serves && pod.state != Serves {
            pod.unready = now;
        }
        match self.down {
            Some(since) if now - since >= 340 && pod.state >= Bound => self.delete(now),
            None if pod.due.is_some() => self.pod = None,
            _ => {}
        }
    }
}

fn time(seconds: i64) -> Timestamp {
    Timestamp::from_second(seconds).unwrap()
}

fn pod(life: Life, id: &str) -> Arc<Pod> {
    let (reason, phase) = match life.state {
        Unseen | Unscheduled | Bound => ("ContainerCreating", "Pending"),
        NoImage => ("ImagePullBackOff", "Pending"),
        _ => ("CrashLoopBackOff", "Running"),
    };
    let ready = ["False", "True"][usize::from(life.state == Serves)];
    let ready = json!({"type": "Ready", "status": ready, "lastTransitionTime": time(life.unready)});
    let unscheduled = json!({"type": "PodScheduled", "status": "False"});
    let waiting = json!({"name": "node", "state": {"waiting": {"reason": reason}}});
    let status = match life.state {
        Unseen => json!({"phase": phase}),
        Unscheduled => json!({"phase": phase, "conditions": [unscheduled]}),
        Refused => json!({"phase": "Failed", "reason": "SysctlForbidden"}),
        Hangs | Empty | Serves => json!({"phase": phase, "conditions": [ready]}),
        _ => json!({"phase": phase, "conditions": [ready], "containerStatuses": [waiting]}),
    };
    let pod = json!({"status": status, "spec": {"nodeName": "m"}, "metadata": {
        "annotations": {names::REVISION: id},
        "creationTimestamp": time(life.made), "deletionTimestamp": life.due.map(time),
    }});
    Arc::new(serde_json::from_value(pod).unwrap())
}

#[derive(Default)]
struct Story {
    seed: u64,
    draws: u64,
    now: i64,
    hosts: Vec<Host>,
    last_observed: Vec<Host>,
    world: ObservedCluster,
    /// How far pods get with each spec, and the spec of each pool.
    specs: Vec<State>,
    pools: Vec<usize>,
    paused: bool,
    told: Vec<String>,
}

fn name(node: usize) -> String {
    format!("orders-default-{node}")
}

fn spec_of(id: &str) -> usize {
    id[2..].parse().unwrap()
}

impl Story {
    fn draw(&mut self, below: usize) -> usize {
        self.draws += 1;
        let drawn = xxh3_64_with_seed(&self.draws.to_le_bytes(), self.seed);
        usize::try_from(drawn % below as u64).unwrap()
    }

    fn wanted(&self, node: usize) -> usize {
        self.pools[node % self.pools.len()]
    }

    fn id(&self, node: usize, spec: usize) -> String {
        format!("{}-{spec}", node % self.pools.len())
    }

    fn change_spec(&mut self, fate: State) {
        self.pools.fill(self.specs.len());
        self.specs.push(fate);
    }

    fn event(&mut self, kinds: [usize; 7]) {
        let (kind, node) = (kinds[self.draw(7)], self.draw(self.hosts.len()));
        let (fault, now) = (FAULTS[self.draw(7)], self.now);
        let (mut host, earlier) = (self.hosts[node], self.draw(self.specs.len()));
        match kind {
            0..=2 => self.change_spec(Serves),
            3 | 4 => self.change_spec(fault),
            5 => self.pools[0] = earlier,
            6 => self.paused ^= true,
            7..=9 => host.down = host.down.xor(Some(now)),
            10 => host.delete(now),
            11 if host.down.is_some() => host.pod = None,
            12 => (host.pod, host.is_empty) = (None, true),
            13 => host.claim_ends = !host.is_empty,
            14 if fault < Bound => (host.pod, host.foreign) = (None, Some(Foreign::OtherRing)),
            _ => {
                host.ails = Some((fault, self.specs.len().min(host.given + 1 + earlier)));
                host.pod = host.pod.filter(|_| fault >= Crashes); // only a new pod shows the others
            }
        }
        self.hosts[node] = host;
        let text = format!("{now}: event {kind}, node {node}, {fault:?}, {earlier}");
        self.told.push(text);
    }

    /// Shows the hosts to the operator. `usual` is a node that serves.
    fn observe(&mut self, usual: &NodeView) {
        self.world.seen = time(self.now);
        for (node, host) in self.hosts.iter().enumerate() {
            if self.last_observed.get(node) == Some(host) {
                continue;
            }
            let mut report = usual.report.clone().unwrap();
            let id = |node: usize| NodeId(Uuid::from_u128(node as u128 + 1));
            (report.id, report.sees) = (id(node), (0..6).map(id).collect());
            if host.is_empty {
                (report.id, report.holds) = (id(node + 6), None);
                report.phase = NodePhase::WaitingForPlacement;
            }
            let pod = host.pod.map(|it| pod(it, &self.id(node, it.spec)));
            let view = self.world.nodes.entry(name(node)).or_default();
            view.pod = pod;
            view.report = (host.is(Serves) || host.is(Empty)).then_some(report);
            view.ending = host.claim_ends.then_some(Ending::InUse);
            view.foreign = host.foreign;
        }
        self.last_observed.clone_from(&self.hosts);
    }

    /// Lets Kubernetes and the operator take a step. Unless all is `calm`, either may be slow or be interrupted.
    fn tick(&mut self, cluster: &ValidCluster, usual: &NodeView, calm: bool) {
        let (now, count) = (self.now, self.hosts.len());
        let all_answer = self.hosts.iter().all(|it| it.is(Serves) || it.is(Empty));
        for node in 0..count {
            let (is_quick, host) = (calm || self.draw(4) > 0, &mut self.hosts[node]);
            if is_quick {
                host.is_empty &= !all_answer;
                host.step(&self.specs, now);
            }
            host.is_empty |= host.pod.is_none() && std::mem::take(&mut host.claim_ends);
        }
        self.observe(usual);
        let wanted = (0..count).map(|node| (name(node), self.id(node, self.wanted(node))));
        let (wanted, luck) = (wanted.collect(), if calm { 2 } else { self.draw(6) });
        let (world, evictions) = (&self.world, evictions(cluster, &self.world));
        let rules = Rules {
            wanted: &wanted,
            members: &evictions.members,
            paused: self.paused || luck == 0, // the budget has not caught up
            is_kept: &|_| true,
            made: &|_| None,
            have_same_image: &|one, other| spec_of(one) == spec_of(other),
            can_spare: &|name| can_spare(cluster, world, &evictions, name),
            can_lose: &|name| can_lose(cluster, world, &evictions, name),
            needs_restart: &|_| false,
        };
        let decided = rollout(world, &rules);
        for (host, (name, view)) in self.hosts.iter_mut().zip(&mut self.world.nodes) {
            let (id, live) = (&decided.revisions[name], view.pod.as_deref());
            let is_useless = live.is_some_and(|it| goes_at_once(it, Some(id), time(now)));
            let served = view.served_revision().map(str::to_owned);
            let node = view.node.get_or_insert_with(|| usual.node.clone().unwrap());
            Arc::make_mut(node).spec.revision = Some(id.clone());
            Arc::make_mut(node).status.as_mut().unwrap().served_revision = served;
            if host.given != spec_of(id) {
                (host.given, host.was_taken) = (spec_of(id), host.is(Serves));
            }
            if luck == 1 || host.foreign.is_some() || host.claim_ends {
                continue; // with bad luck the operator ends here
            }
            if is_useless {
                host.delete(now);
            } else if live.is_none() {
                let pod = host.pod.insert(Life::default());
                (pod.spec, pod.made, pod.unready) = (host.given, now, now);
            }
        }
        if luck != 1 && goes(&decided, &self.world).is_some() {
            let gone = decided.dead.or(decided.next).unwrap();
            self.restart((0..count).find(|it| name(*it) == gone).unwrap());
        }
        let mut broken = BTreeSet::new();
        for (node, host) in self.hosts.iter().enumerate() {
            let is_victim = host.was_taken && !host.is(Serves) && self.specs[host.given] != Serves;
            let is_second = is_victim && !broken.insert(self.id(node, host.given));
            self.check(!is_second, "a broken spec has stopped two nodes");
        }
    }

    fn restart(&mut self, node: usize) {
        let ring = self.world.ring.placement().unwrap();
        let absent = (0..self.hosts.len()).filter(|it| *it == node || !self.hosts[*it].is(Serves));
        let absent: Vec<NodeId> = absent.map(|it| ring.nodes()[it].id).collect();
        let is_spare = partitions_below(ring, &absent, |_| 2).next().is_none() && !self.paused;
        let is_safe = !self.hosts[node].is(Serves) || (is_spare && !self.hosts[node].claim_ends);
        self.check(is_safe, "a node that is needed is restarted");
        self.hosts[node].delete(self.now);
    }

    fn check(&self, holds: bool, what: &str) {
        let (seed, told, hosts) = (self.seed, &self.told, &self.hosts);
        assert!(holds, "seed {seed}: {what}\n{told:#?}\n{hosts:?}");
    }

    fn run(&mut self, seed: u64, cluster: &ValidCluster, usual: &NodeView) {
        self.seed = seed;
        let count = [3, 3, 3, 4, 5, 6][self.draw(6)];
        let ring = found(&members(count, 1), &desired(count), Uuid::from_u128(9), 7);
        self.world.ring = RingView::of(&KVRing::new("orders", (&ring.unwrap()).into()));
        (self.hosts, self.specs) = (vec![Host::default(); count], vec![Serves]);
        self.pools = vec![0; 1 + self.draw(3) / 2];
        (0..4).for_each(|_| self.tick(cluster, usual, true));
        // A story has few kinds of events, so that they meet more often.
        let kinds = [0, 7, 15, 15, self.draw(15), self.draw(15), self.draw(15)];
        for _ in 0..3 + self.draw(7) {
            self.event(kinds);
            for _ in 0..[0, 0, 1, 1, 2, 4][self.draw(6)] {
                self.now += [5, 5, 30, 200, 700][self.draw(5)];
                self.tick(cluster, usual, false);
            }
        }
        let needs = |node: usize| self.hosts[node].ails.map_or(0, |it| it.1);
        let suits = |it| self.specs[self.wanted(it)] == Serves && self.wanted(it) >= needs(it);
        if !(0..count).all(suits) {
            self.change_spec(Serves);
        }
        self.paused = false;
        let (mut quiet, end) = (0, self.now + 50_000);
        while quiet < 3 {
            let before = self.hosts.clone();
            self.now += if quiet == 0 { 30 } else { 700 };
            self.tick(cluster, usual, true);
            quiet = if self.hosts == before { quiet + 1 } else { 0 };
            self.check(self.now < end, "pods are made without end");
        }
        // A person has to help these, and the status says so.
        let needs_help = |it: &Host| it.down.is_some() || it.foreign.is_some() || it.claim_ends;
        let is_whole = !self.hosts.iter().any(needs_help);
        for (node, host) in self.hosts.iter().enumerate() {
            let runs = host.is(Serves) || (!is_whole && (needs_help(host) || host.is(Empty)));
            self.check(runs, "a node is never mended");
            let is_current = host.pod.is_some_and(|it| it.spec == self.wanted(node));
            self.check(is_current || !is_whole, "the rollout never ends");
        }
    }
}

#[tokio::test]
async fn after_any_few_faults_a_good_spec_mends_all_nodes() {
    let lab = Lab::ready(3).await;
    let cluster = validate(&lab.cluster(), &fixtures::defaults()).unwrap();
    let seen = observe(&lab.cluster(), &lab.context()).await.unwrap();
    let asked = std::env::var("ANNULUS_SEEDS").unwrap_or_default();
    let (from, to) = asked.split_once("..").unwrap_or(("0", "200"));
    for seed in from.parse().unwrap()..to.parse().unwrap() {
        Story::default().run(seed, &cluster, &seen.nodes[&name(0)]);
    }
}
