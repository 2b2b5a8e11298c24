//! `annulus status`: the cluster, its nodes and its ring in one view.

mod seen;
mod told;

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::time::Duration;

use annulus_client::Consistency;
use annulus_proto::admin::v1::{GetStatusResponse, NodePhase, ReapingStatus};
use annulus_ring::{Node, NodeState, Placement};
use futures::future::join_all;
use serde::Serialize;
use tokio::time::{MissedTickBehavior, interval};

use crate::admin::{self, Asked};
use crate::args::Connection;
use crate::exit::{Exit, UsageError};
use crate::health::{Health, NodeHealth, Writes};
use crate::moves::{self, Moves};
use crate::output::{self, Format, say};
use crate::status::seen::{Seen, seen};
use crate::status::told::{Problem, Told};
use crate::text;
use crate::versions;

/// Pause between two updates of `--watch`.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Escape sequence that clears a terminal and moves the cursor to the upper left corner.
const CLEAR: &str = "\x1b[H\x1b[2J";

#[derive(Debug, Serialize)]
struct Status {
    cluster_id: String,
    health: Health,
    /// Problems, the worst first, worded as on the console of the node that was asked.
    problems: Vec<Problem>,
    ring: RingStatus,
    nodes: Vec<NodeStatus>,
    ready_nodes: usize,
    /// Names of the nodes that run each version.
    versions: BTreeMap<String, Vec<String>>,
    /// Changes of the placement that are in progress.
    operations: Vec<String>,
    /// Vnode moves that these changes consist of; null if nothing moves.
    moves: Option<Moves>,
}

/// Shows the cluster, its nodes, its ring, and what moves.
///
/// Says first whether the cluster is healthy, and ends with exit code 4 when some keys can't be read
/// or written. Asks every node of the placement how it is; a node that can't be reached is shown as
/// such. Through a forwarded port, where no node can be asked, it reads keys instead, and shows how
/// the one behind that port sees the others.
///
/// Examples:
///   annulus status
///   annulus status --watch
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct StatusArgs {
    /// Shows it again each second, until interrupted, with a bar for each node that data moves to: how
    /// much it has of what it will have.
    /// Where no terminal shows it, only how the cluster is and what moves, when that changes.
    #[arg(long)]
    watch: bool,
}

#[derive(Debug, Serialize)]
struct RingStatus {
    epoch: u64,
    partitions: u32,
    replication_factor: u8,
    fingerprint: String,
}

/// One node: its entry in the placement and, if it answered, its own report.
#[derive(Debug, Serialize)]
pub(crate) struct NodeStatus {
    name: String,
    id: String,
    zone: String,
    capacity: u32,
    state: NodeState,
    endpoint: String,
    /// Phase of the node; `unreachable` if it did not answer, `not asked` if no node can be reached.
    phase: &'static str,
    /// How the other nodes see this node.
    seen: Seen,
    /// The node's own report; null if it did not answer.
    report: Option<Report>,
    /// What the endpoint has heard of this node, if nodes can't be asked themselves; else null.
    told: Option<Told>,
    /// Why there is no report, or what is wrong with the node.
    problem: Option<String>,
}

#[derive(Debug, Serialize)]
struct Report {
    epoch: u64,
    version: String,
    /// Latest version of the peer protocol that the node speaks.
    speaks: u32,
    /// Latest format of placements that the node reads.
    reads_placements: u32,
    vnodes: u32,
    vnodes_unsound: u32,
    disk_room: String,
    disk_slow: bool,
    /// Difference of the node's clock from the ring's median clock, in seconds; negative: it is behind.
    clock_ahead_seconds: f64,
    /// Number of keys that have a value.
    keys: u64,
    /// Whether `keys` is an exact count; if false, it is an estimate.
    keys_counted: bool,
    data_bytes: u64,
    disk_free_bytes: u64,
    disk_total_bytes: u64,
    generation: u64,
    uptime_seconds: f64,
    peers_connected: usize,
    peers: usize,
    /// Hints: writes that the node keeps for owners that are down.
    hints: u64,
    hint_bytes: u64,
    /// Number of partitions on other nodes that lack writes for which there is no hint.
    repairs_needed: u32,
    /// Longest time since a partition was last compared with another owner (anti-entropy), in seconds; only comparisons
    /// that this node starts.
    comparison_lag_seconds: f64,
    /// Limit of `comparison_lag_seconds`; 0 if the node does not report it.
    comparison_bound_seconds: f64,
    /// Number of comparisons that are over the limit.
    comparisons_overdue: u32,
    reaping: Reaping,
}

/// Tombstones that the node still has to remove.
#[derive(Debug, Serialize)]
struct Reaping {
    tombstones: u64,
    tombstone_bytes: u64,
    blocked: Vec<Block>,
}

/// A reason that holds up the removal of some tombstones.
#[derive(Debug, Serialize)]
struct Block {
    reason: String,
    /// Name of the node that causes it; null if there is none.
    node: Option<String>,
    partitions: u32,
    tombstones: u64,
}

pub(crate) async fn run(
    connection: &Connection,
    format: Format,
    command: &StatusArgs,
) -> anyhow::Result<Exit> {
    if command.watch {
        return watch(connection, format).await;
    }
    let status = look(connection).await?;
    output::print(format, &status, table)?;
    Ok(status.health.exit())
}

/// Shows the status again and again. Of all failures only wrong usage ends it: a node may be restarting.
async fn watch(connection: &Connection, format: Format) -> anyhow::Result<Exit> {
    let mut ticks = interval(LOOK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut shown = String::new();
    let mut before: Option<Moves> = None;
    loop {
        ticks.tick().await;
        let mut status = match look(connection).await {
            Ok(status) => status,
            Err(error) if error.is::<UsageError>() => return Err(error),
            Err(error) => {
                say!("{error:#}");
                continue;
            }
        };
        if let (Some(now), Some(before)) = (&mut status.moves, &before) {
            now.go_on_from(before);
        }
        before.clone_from(&status.moves);
        let is_read = match format {
            Format::Yaml => output::write(b"---\n")? && output::print(format, &status, table)?,
            Format::Json => output::print(format, &status, table)?,
            Format::Table if std::io::stdout().is_terminal() => {
                output::write(format!("{CLEAR}{}\n", table(&status)).as_bytes())?
            }
            Format::Table => {
                let (health, operations) = (status.health.line(), operations(&status));
                let now = format!("{health}; operations: {operations}\n");
                let is_news = now != shown;
                shown = now;
                !is_news || output::write(shown.as_bytes())?
            }
        };
        if !is_read {
            return Ok(Exit::Done);
        }
    }
}

async fn look(connection: &Connection) -> anyhow::Result<Status> {
    let client = connection.client().await?;
    let placement = client.ring().await?;
    let within = connection.node_timeout();
    let moves = moves::under_way(&placement, within).await;
    let answers = admin::statuses(&placement, within).await;
    let asked = connection.endpoint().await?;
    let mut nodes: Vec<NodeStatus> = answers
        .iter()
        .cloned()
        .map(|(node, status)| merge(&placement, &node, status))
        .collect();
    let mut seen = seen(&placement, &asked, &answers);
    for node in &mut nodes {
        node.seen = seen.remove(node.id.as_str()).unwrap_or_default();
        if node.seen.disk_hangs && node.report.is_some() {
            node.problem = Some("disk does not answer".to_owned());
        }
        node.problem = node.problem.take().or_else(|| node.seen.lack());
    }
    // A node may be too busy for this call, or of an earlier version. Its verdict is empty then.
    let state = client.state().await.unwrap_or_default();
    let health = if answers.iter().any(|(_, answer)| answer.is_ok()) {
        let standings = answers.iter().zip(&nodes);
        let standings = standings.map(|(answer, shown)| standing(answer, shown, within));
        Health::of(&placement, &join_all(standings).await)
    } else {
        told::fill(&mut nodes, &state);
        Health::through(&client, &placement, &state).await
    };
    Ok(Status {
        cluster_id: placement.cluster_id().to_string(),
        health: health.with_problems(&state),
        problems: state.problems.into_iter().map(Problem::from).collect(),
        ring: RingStatus {
            epoch: placement.epoch().0,
            partitions: placement.partitions().get(),
            replication_factor: placement.replication_factor().get(),
            fingerprint: format!("{:016x}", placement.fingerprint()),
        },
        ready_nodes: nodes.iter().filter(|node| node.problem.is_none()).count(),
        nodes,
        versions: versions::running(&answers),
        operations: moves.iter().map(Moves::line).collect(),
        moves,
    })
}

/// Derives how a node takes part from its answer and from the status that is shown of it.
async fn standing<'a>(
    (node, answer): &'a Asked,
    shown: &NodeStatus,
    within: Duration,
) -> NodeHealth<'a> {
    let status = answer.as_ref().ok();
    let status = status.filter(|status| status.node_id == node.id.to_string());
    let unsound = match status {
        Some(status) if status.vnodes_unsound > 0 => {
            admin::unsound(&node.addresses.admin, within).await
        }
        _ => Some(BTreeSet::new()),
    };
    let peers = status.iter().flat_map(|status| &status.peers);
    let missed = peers.filter(|peer| !peer.connected);
    let is_serving = status.is_some_and(|status| status.phase() == NodePhase::Serving);
    let level = |text: Option<&String>| {
        let level = text.and_then(|text| text.parse::<Consistency>().ok());
        level.unwrap_or(Consistency::Quorum)
    };
    NodeHealth {
        disconnected: missed.filter_map(|it| it.node_id.parse().ok()).collect(),
        id: node.id,
        name: &node.name,
        // If it does not say which copies are unsound, any of them may be.
        serves: is_serving && !shown.seen.disk_hangs && unsound.is_some(),
        unsound: unsound.unwrap_or_default(),
        writes: status.map_or(Writes::Refuses, writes),
        default_read: level(status.map(|status| &status.default_read)),
        default_write: level(status.map(|status| &status.default_write)),
        is_well: shown.problem.is_none(),
    }
}

/// Returns the part that a node takes in writes, by its own report.
fn writes(status: &GetStatusResponse) -> Writes {
    if status.disk_room == "no_values" {
        Writes::Refuses
    } else if status.clock_problem.is_empty() {
        Writes::Stamps
    } else {
        Writes::Stores
    }
}

/// Combines a node's entry in the placement with its own report, and checks whether they agree.
pub(crate) fn merge(
    placement: &Placement,
    node: &Node,
    status: Result<GetStatusResponse, String>,
) -> NodeStatus {
    let problem = match &status {
        Err(why) => Some(why.clone()),
        Ok(status) => disagreement(placement, node, status),
    };
    NodeStatus {
        name: node.name.clone(),
        id: node.id.to_string(),
        zone: node.zone.to_string(),
        capacity: node.capacity.get(),
        state: node.state,
        endpoint: node.addresses.grpc.clone(),
        phase: status.as_ref().map_or("unreachable", admin::phase),
        seen: Seen::default(),
        report: status.ok().map(|status| report(placement, status)),
        told: None,
        problem,
    }
}

fn disagreement(placement: &Placement, node: &Node, status: &GetStatusResponse) -> Option<String> {
    if status.node_id != node.id.to_string() {
        let other = name_or_id(placement, &status.node_id);
        return Some(format!("another node listens there: {other}"));
    }
    if status.phase() != NodePhase::Serving {
        return Some("does not serve".to_owned());
    }
    // A later placement came while the nodes were asked.
    let epoch = placement.epoch().0;
    if status.epoch < epoch {
        return Some(format!("is at epoch {}", status.epoch));
    }
    if status.epoch == epoch && status.fingerprint != placement.fingerprint() {
        return Some("holds another placement of the same epoch".to_owned());
    }
    if !status.clock_problem.is_empty() {
        return Some(status.clock_problem.clone());
    }
    if status.disk_room == "no_values" {
        return Some("disk is full, values are refused".to_owned());
    }
    if !status.certificate_expired.is_empty() {
        return Some(status.certificate_expired.clone());
    }
    if status.disk_room == "no_background" {
        return Some("disk is nearly full, replicas are not repaired".to_owned());
    }
    if status.vnodes_unsound > 0 {
        return Some(format!("rebuilds {} vnodes", status.vnodes_unsound));
    }
    if status.disk_slow {
        return Some("has a slow disk".to_owned());
    }
    (status.comparisons_overdue > 0).then(|| {
        let bound = show_seconds(status.comparison_bound_ms as f64 / 1000.0);
        let overdue = status.comparisons_overdue;
        format!("{overdue} partitions not compared with another owner within {bound}")
    })
}

/// Returns a node's name; for a node that is not a member, its id.
fn name_or_id(placement: &Placement, id: &str) -> String {
    admin::name_of(placement, id).unwrap_or(id).to_owned()
}

fn report(placement: &Placement, status: GetStatusResponse) -> Report {
    Report {
        reaping: reaping(placement, status.reaping.clone().unwrap_or_default()),
        epoch: status.epoch,
        version: status.version,
        speaks: status.speaks.max(1),
        reads_placements: status.reads_placements.max(1),
        vnodes: status.vnodes,
        vnodes_unsound: status.vnodes_unsound,
        disk_room: status.disk_room,
        disk_slow: status.disk_slow,
        clock_ahead_seconds: status.clock_ahead_ms as f64 / 1000.0,
        keys: status.keys,
        keys_counted: status.keys_counted,
        data_bytes: status.data_bytes,
        disk_free_bytes: status.disk_free_bytes,
        disk_total_bytes: status.disk_total_bytes,
        generation: status.generation,
        uptime_seconds: status.uptime_ms as f64 / 1000.0,
        peers_connected: status.peers.iter().filter(|peer| peer.connected).count(),
        peers: status.peers.len(),
        hints: status.hints.iter().map(|kept| kept.hints).sum(),
        hint_bytes: status.hints.iter().map(|kept| kept.bytes).sum(),
        repairs_needed: status.repairs_needed,
        comparison_lag_seconds: status.comparison_lag_ms as f64 / 1000.0,
        comparison_bound_seconds: status.comparison_bound_ms as f64 / 1000.0,
        comparisons_overdue: status.comparisons_overdue,
    }
}

fn reaping(placement: &Placement, status: ReapingStatus) -> Reaping {
    let blocked = status.blocked.into_iter().map(|block| Block {
        node: (!block.node_id.is_empty()).then(|| name_or_id(placement, &block.node_id)),
        reason: block.reason,
        partitions: block.partitions,
        tombstones: block.tombstones,
    });
    Reaping {
        tombstones: status.tombstones,
        tombstone_bytes: status.tombstone_bytes,
        blocked: blocked.collect(),
    }
}

/// Describes how many tombstones are left, and what holds up the removal of those that could go.
fn deletes(nodes: &[NodeStatus]) -> String {
    let reports = || nodes.iter().filter_map(|node| node.report.as_ref());
    if reports().next().is_none() {
        return "not known from here".to_owned();
    }
    let tombstones: u64 = reports().map(|report| report.reaping.tombstones).sum();
    let bytes: u64 = reports().map(|report| report.reaping.tombstone_bytes).sum();
    let mut blocked: BTreeMap<String, u64> = BTreeMap::new();
    for block in reports().flat_map(|report| &report.reaping.blocked) {
        let why = block.reason.replace('_', " ");
        let node = block.node.as_ref();
        let why = node.map_or_else(|| why.clone(), |node| format!("{why} ({node})"));
        *blocked.entry(why).or_default() += block.tombstones;
    }
    let blocked = blocked.into_iter();
    let blocked = blocked.map(|(why, count)| format!("; {count} blocked: {why}"));
    let blocked: String = blocked.collect();
    format!("{tombstones} kept ({}){blocked}", text::show_bytes(bytes))
}

fn table(status: &Status) -> String {
    let ring = &status.ring;
    let mix = versions::mix(&status.versions);
    let mix = mix.map_or_default(|mix| format!("Versions    {mix}\n"));
    format!(
        "Cluster     {}\nHealth      {}\nNodes       {}\n{mix}Ring        epoch {}, {} partitions, \
         {} replicas\nDeletes     {}\nOperations  {}\n\n{}{}",
        status.cluster_id,
        status.health.line(),
        ready(status),
        ring.epoch,
        ring.partitions,
        ring.replication_factor,
        deletes(&status.nodes),
        operations(status),
        told::lines(&status.problems),
        node_table(&status.nodes),
    )
}

fn ready(status: &Status) -> String {
    let count = status.nodes.len();
    if status.nodes.iter().any(|node| node.report.is_some()) {
        format!("{} of {count} ready", status.ready_nodes)
    } else {
        format!("{count}, none can be asked from here")
    }
}

/// Describes the moves, with a progress bar for each node that receives vnodes.
fn operations(status: &Status) -> String {
    status.moves.as_ref().map_or_else(
        || "none".to_owned(),
        |moves| format!("{}\n{}", moves.line(), moves.bars()),
    )
}

/// Formats the nodes as a table.
pub(crate) fn node_table(nodes: &[NodeStatus]) -> String {
    let header = [
        "name", "phase", "seen", "zone", "epoch", "vnodes", "keys", "data", "free", "hints",
        "uptime", "version", "problem",
    ];
    output::table(header, &[4, 5, 6, 7, 8, 9, 10], nodes.iter().map(row))
}

fn row(node: &NodeStatus) -> [String; 13] {
    let figure =
        |figure: fn(&Report) -> String| node.report.as_ref().map_or_else(|| "-".to_owned(), figure);
    let known = |own: fn(&Report) -> String, heard: fn(&Told) -> String| {
        node.told.as_ref().map_or_else(|| figure(own), heard)
    };
    [
        node.name.clone(),
        node.phase.to_owned(),
        node.seen.text(),
        node.zone.clone(),
        known(|own| own.epoch.to_string(), |told| told.epoch.to_string()),
        known(|own| own.vnodes.to_string(), |told| told.vnodes.to_string()),
        figure(|report| text::show_count(report.keys, report.keys_counted)),
        figure(|report| text::show_bytes(report.data_bytes)),
        figure(|report| text::show_bytes(report.disk_free_bytes)),
        figure(|report| report.hints.to_string()),
        figure(|report| show_seconds(report.uptime_seconds)),
        known(|own| own.version.clone(), |told| told.version.clone()),
        node.problem
            .clone()
            .or_else(|| disk(node))
            .unwrap_or_default(),
    ]
}

/// Describes what a node no longer does because its disk is filling up, before this is a problem of the node.
fn disk(node: &NodeStatus) -> Option<String> {
    let report = node.report.as_ref()?;
    let free =
        u128::from(report.disk_free_bytes) * 100 / u128::from(report.disk_total_bytes.max(1));
    (report.disk_room == "low").then(|| format!("{free} % of the disk free: takes no more vnodes"))
}

/// Describes in two lines what the table of nodes has no room for; empty if the node did not answer.
///
/// One says how long ago its copies were last compared with those of other owners; the longest time counts. The other
/// names the protocol and placement formats that it supports; these matter while the ring runs two versions.
pub(crate) fn details(node: &NodeStatus) -> String {
    node.report.as_ref().map_or_default(|report| {
        let lag = show_seconds(report.comparison_lag_seconds);
        let bound = show_seconds(report.comparison_bound_seconds);
        let overdue = report.comparisons_overdue;
        let (speaks, reads) = (report.speaks, report.reads_placements);
        format!(
            "Replicas compared within {lag} (bound {bound}, {overdue} overdue)\nSpeaks version \
             {speaks} with other nodes, reads placements up to format {reads}\n"
        )
    })
}

/// Formats a duration in whole seconds.
fn show_seconds(seconds: f64) -> String {
    let seconds = std::time::Duration::from_secs_f64(seconds.floor());
    humantime::format_duration(seconds).to_string()
}
