//! Derives the conditions of a cluster from the facts.

use annulus_ring_control::{Kind, Moving};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use crate::names::PEER_PORT;
use crate::status::ailment::Ailment;
use crate::status::facts::{Facts, RingFacts, explained, listed};
use crate::status::operation::{change_of, phase_name};
use crate::status::reason::{ConditionType, Reason};

/// A condition before its time of change is added.
struct Verdict {
    status: &'static str,
    reason: Reason,
    message: String,
}

impl Verdict {
    /// Adds a remark to the message.
    fn with(mut self, remark: Option<&str>) -> Self {
        if let Some(remark) = remark {
            let stop = if self.message.is_empty() { "" } else { ". " };
            self.message = format!("{}{stop}{remark}", self.message);
        }
        self
    }
}

fn verdict(status: bool, reason: Reason, message: impl Into<String>) -> Verdict {
    Verdict {
        status: if status { "True" } else { "False" },
        reason,
        message: message.into(),
    }
}

/// Returns a condition of unknown status, because the nodes that could tell do not answer.
fn unknown(reason: Reason, message: impl Into<String>) -> Verdict {
    Verdict {
        status: "Unknown",
        reason,
        message: message.into(),
    }
}

/// Returns good news that depends on the nodes' reports. The status is unknown if some nodes that serve do not answer.
fn if_told(facts: &Facts, news: Verdict) -> Verdict {
    match facts.silence() {
        Some(silence) => unknown(Reason::NodesSilent, silence),
        None => news,
    }
}

/// Returns all conditions in their order. A condition whose status did not change keeps its time.
pub(super) fn conditions(facts: &Facts, old: &[Condition], now: &Time) -> Vec<Condition> {
    ConditionType::ALL
        .iter()
        .map(|&kind| {
            let verdict = with_unknown_ring(kind, facts).unwrap_or_else(|| judge(kind, facts, old));
            let is_disconnected = verdict.reason == Reason::NodesDisconnected;
            let verdict = verdict.with(is_disconnected.then(why_disconnected).as_deref());
            let since = old
                .iter()
                .find(|old| old.type_ == kind.as_str() && old.status == verdict.status)
                .map_or_else(|| now.clone(), |old| old.last_transition_time.clone());
            Condition {
                type_: kind.as_str().to_owned(),
                status: verdict.status.to_owned(),
                reason: verdict.reason.as_str().to_owned(),
                message: verdict.message,
                last_transition_time: since,
                observed_generation: Some(facts.generation),
            }
        })
        .collect()
}

/// Says what to look at when nodes do not reach each other.
fn why_disconnected() -> String {
    format!(
        "Does DNS resolve the nodes' names, and do NetworkPolicies and the network let them reach port {PEER_PORT}?"
    )
}

/// Why nothing can be said of a ring before its founding.
const NO_RING: &str = "there is no ring yet";

/// Why nothing can be said of a ring that was founded.
const RING_UNKNOWN: &str = "the KVRing is missing or cannot be read";

/// Returns a condition that depends on the ring while that is unknown; `None` for all others, and at other times.
fn with_unknown_ring(kind: ConditionType, facts: &Facts) -> Option<Verdict> {
    if !facts.is_ring_unknown {
        return None;
    }
    match kind {
        ConditionType::Ready
        | ConditionType::Reconciling
        | ConditionType::Stalled
        | ConditionType::DisruptionAllowed
        | ConditionType::Encrypted
        | ConditionType::BackupsFailing => None,
        ConditionType::Degraded if !facts.disks.is_empty() => None,
        ConditionType::Degraded if facts.ready.is_empty() || !facts.all_ready() => {
            let (reason, message) = facts.not_serving();
            Some(verdict(true, reason, message))
        }
        ConditionType::Available if facts.ready.is_empty() => {
            Some(verdict(false, Reason::QuorumLost, facts.not_serving().1))
        }
        _ => Some(unknown(Reason::RingUnknown, RING_UNKNOWN)),
    }
}

fn judge(kind: ConditionType, facts: &Facts, old: &[Condition]) -> Verdict {
    let of_ring = |rule: fn(&Facts, &RingFacts) -> Verdict| match &facts.ring {
        Some(ring) => rule(facts, ring),
        None => verdict(false, Reason::NotFounded, NO_RING),
    };
    match kind {
        ConditionType::Ready => ready(facts),
        ConditionType::Reconciling => reconciling(facts),
        ConditionType::Stalled => stalled(facts),
        ConditionType::Available => available(of_ring(quorums), facts, old),
        ConditionType::Progressing => progressing(facts),
        ConditionType::Degraded => degraded(facts).with(facts.unknown_disks.as_deref()),
        ConditionType::FullyReplicated => of_ring(fully_replicated),
        ConditionType::TopologySatisfied => of_ring(|_, ring| topology(ring)),
        ConditionType::MembershipConverged => of_ring(converged),
        ConditionType::CopiesCompared => of_ring(compared),
        ConditionType::DisruptionAllowed => disruption_allowed(facts),
        ConditionType::Encrypted => encrypted(facts),
        ConditionType::BackupsFailing => backups_failing(facts),
    }
}

/// Returns the most serious reason why the cluster is not as it should be; `None` if it is.
fn obstacle(facts: &Facts) -> Option<(Reason, String)> {
    if let Some(stalled) = &facts.stalled {
        return Some(stalled.clone());
    }
    if let Some(disks) = facts.lost_disks() {
        return Some(disks);
    }
    if facts.is_ring_unknown {
        let why = facts.waiting_for.as_ref().or(facts.retrying.as_ref());
        return Some((Reason::RingUnknown, explained(RING_UNKNOWN, why)));
    }
    let Some(ring) = &facts.ring else {
        return Some((
            Reason::Founding,
            facts.waiting_for.clone().unwrap_or_default(),
        ));
    };
    if !facts.all_ready() {
        return Some(facts.not_serving());
    }
    if let Some(full) = facts.ailing(|ailment| ailment == Ailment::DiskFull) {
        return Some(full);
    }
    if let Some(fault) = ring.reach.fault() {
        return Some(fault);
    }
    if let Some(moving) = &facts.moving {
        return Some((change_of(moving.kind), under_way(moving)));
    }
    if !ring.pending.is_empty() {
        return Some((Reason::HandingOver, format!("to {}", listed(&ring.pending))));
    }
    if !facts.outdated.is_empty() {
        return Some((Reason::RollingOut, rolling_out(facts)));
    }
    if !facts.growing.is_empty() {
        return Some((Reason::GrowingDisks, listed(&facts.growing)));
    }
    if !ring.reach.missing.is_empty() {
        return Some((Reason::Connecting, listed(&ring.reach.missing)));
    }
    if let Some(message) = &facts.retrying {
        return Some((Reason::Retrying, message.clone()));
    }
    if let Some(message) = &facts.restoring {
        return Some((Reason::Restoring, message.clone()));
    }
    let site = facts.site_joining.as_ref()?;
    Some((Reason::SiteJoining, site.in_words()))
}

/// Describes how far a change of the pods is, and what it waits for.
fn rolling_out(facts: &Facts) -> String {
    let left = format!(
        "still as an earlier spec had them: {}",
        listed(&facts.outdated)
    );
    if facts.rollout_paused {
        return format!("paused (spec.rollout.paused); {left}");
    }
    let waits = facts.eviction_refused.as_ref().or(facts.retrying.as_ref());
    waits.map_or(left.clone(), |why| format!("{left}; it waits, for {why}"))
}

/// Describes a change of the ring. The text has no figures, so it stays the same during the change; they are in
/// `status.operation`.
fn under_way(moving: &Moving) -> String {
    format!("{}: see status.operation", phase_name(moving.phase))
}

fn ready(facts: &Facts) -> Verdict {
    if let Some((reason, message)) = obstacle(facts) {
        return verdict(false, reason, message);
    }
    let text = format!("{} nodes serve", facts.nodes.len());
    if_told(facts, verdict(true, Reason::AllNodesServe, text))
}

fn reconciling(facts: &Facts) -> Verdict {
    // A cluster that waits for a person is not being reconciled: kstatus treats it as failed.
    match obstacle(facts) {
        Some((reason, message)) if facts.stalled.is_none() => verdict(true, reason, message),
        Some(_) => verdict(false, Reason::AsDesired, ""),
        None => if_told(facts, verdict(false, Reason::AsDesired, "")),
    }
}

fn stalled(facts: &Facts) -> Verdict {
    match &facts.stalled {
        Some((reason, message)) => verdict(true, *reason, message.clone()),
        None => verdict(false, Reason::AsDesired, ""),
    }
}

fn available(quorums: Verdict, facts: &Facts, old: &[Condition]) -> Verdict {
    if let Some(message) = facts
        .restoring
        .clone()
        .filter(|_| quorums.status != "False")
    {
        return verdict(false, Reason::Restoring, message);
    }
    match &facts.site_joining {
        Some(site) if !site.has_open_node && quorums.status != "False" => {
            verdict(false, Reason::SiteJoining, site.in_words())
        }
        _ if quorums.status == "True" => still_connecting(facts, old).unwrap_or(quorums),
        _ => quorums,
    }
}

/// Tells that nodes which have just started reach no quorum yet; `None` if they do, or the cluster was available.
///
/// The time that nodes get to connect keeps a cluster available, but does not make it so.
fn still_connecting(facts: &Facts, old: &[Condition]) -> Option<Verdict> {
    let reach = &facts.ring.as_ref()?.reach;
    let kind = ConditionType::Available.as_str();
    let was_available = old.iter().any(|it| it.type_ == kind && it.status == "True");
    (reach.lacks_quorum && !was_available)
        .then(|| verdict(false, Reason::Connecting, listed(&reach.missing)))
}

/// Tells whether every partition has its quorum.
fn quorums(facts: &Facts, ring: &RingFacts) -> Verdict {
    let (below, all) = (ring.availability.below_quorum, ring.availability.partitions);
    let (refusing, doubtful) = (ring.refusing, ring.doubtful);
    if below > 0 {
        let why = why_copies_lack(facts);
        let text = format!("{below} of {all} partitions are below their quorum; {why}");
        verdict(false, Reason::QuorumLost, text)
    } else if ring.reach.below_quorum > 0 {
        let (below, apart) = (ring.reach.below_quorum, listed(&ring.reach.lasting));
        let text = format!("{below} of {all} partitions are below their quorum: {apart}");
        verdict(false, Reason::NodesDisconnected, text)
    } else if refusing > 0 {
        let full = facts.ailing(|ailment| ailment == Ailment::DiskFull);
        let (reason, nodes) = full.unwrap_or((Reason::DiskFull, String::new()));
        let text = format!("{refusing} of {all} partitions take no values: {nodes}");
        verdict(false, reason, text)
    } else if doubtful > 0 {
        let (reason, why) = doubt(facts);
        let text = format!("{doubtful} of {all} partitions may lack their quorum: {why}");
        unknown(reason, text)
    } else {
        let text = "every partition has its quorum";
        verdict(true, Reason::QuorumAvailable, text)
    }
}

/// Returns the reason why it is not known whether all copies answer, though their nodes serve.
fn doubt(facts: &Facts) -> (Reason, String) {
    let silence = facts.silence().map(|text| (Reason::NodesSilent, text));
    let mended = || facts.ailing(|ailment| ailment == Ailment::MendsCopies);
    let doubt = silence.or_else(mended);
    doubt.unwrap_or((Reason::CopiesMended, String::new()))
}

fn progressing(facts: &Facts) -> Verdict {
    if facts.ring.is_none() {
        return verdict(
            true,
            Reason::Founding,
            facts.waiting_for.clone().unwrap_or_default(),
        );
    }
    if let Some(moving) = &facts.moving {
        return verdict(true, change_of(moving.kind), under_way(moving));
    }
    if !facts.outdated.is_empty() {
        return verdict(true, Reason::RollingOut, rolling_out(facts));
    }
    if facts.any_on_trial && !facts.all_ready() {
        // All pods have the new revision, but the last one has not started yet.
        let text = format!("not serving yet: {}", facts.missing());
        return verdict(true, Reason::RollingOut, text);
    }
    if !facts.growing.is_empty() {
        return verdict(true, Reason::GrowingDisks, listed(&facts.growing));
    }
    verdict(false, Reason::AsDesired, "")
}

fn degraded(facts: &Facts) -> Verdict {
    if let Some((reason, message)) = facts.lost_disks() {
        return verdict(true, reason, message);
    }
    // An expired certificate is a cause of missing connections, and so says more.
    let grave = facts.ailing(|it| it <= Ailment::CertificateExpired);
    let apart = facts.ring.as_ref().and_then(|ring| ring.reach.fault());
    let apart = apart.filter(|_| grave.is_none());
    match (&facts.ring, apart.or_else(|| facts.ailing(|_| true))) {
        (None, _) => verdict(false, Reason::NotFounded, NO_RING),
        (Some(_), _) if !facts.all_ready() && !facts.is_restarting() => {
            let (reason, message) = facts.not_serving();
            verdict(true, reason, message)
        }
        (Some(_), Some((reason, nodes))) => verdict(true, reason, nodes),
        (Some(ring), None) if ring.availability.below_full > 0 && is_replacing(facts) => {
            verdict(true, Reason::CopiesMissing, REMADE)
        }
        (Some(_), None) => if_told(facts, verdict(false, Reason::AsDesired, "")),
    }
}

/// Why copies are missing although all nodes serve.
const REMADE: &str = "the replicas of a lost disk are being rebuilt";

fn is_replacing(facts: &Facts) -> bool {
    facts
        .moving
        .as_ref()
        .is_some_and(|moving| moving.kind == Kind::Replace)
}

/// Describes why partitions lack copies: nodes do not serve, none is a member, or the copies are still to be made.
fn why_copies_lack(facts: &Facts) -> String {
    if !facts.all_ready() {
        facts.not_serving().1
    } else if is_replacing(facts) {
        REMADE.to_owned()
    } else if !facts.joining.is_empty() && facts.joining == facts.nodes {
        format!(
            "the ring has no member under the name of any node: {}",
            listed(&facts.joining)
        )
    } else {
        "all nodes serve, and further replicas are still to be made: see status.operation"
            .to_owned()
    }
}

fn fully_replicated(facts: &Facts, ring: &RingFacts) -> Verdict {
    let (below, all) = (ring.availability.below_full, ring.availability.partitions);
    if below > 0 {
        let why = why_copies_lack(facts);
        let text = format!("{below} of {all} partitions lack a replica; {why}");
        return verdict(false, Reason::CopiesMissing, text);
    }
    match facts.ailing(Ailment::lacks_data) {
        Some((reason, nodes)) => verdict(false, reason, nodes),
        None => if_told(facts, verdict(true, Reason::AllCopies, "")),
    }
}

fn topology(ring: &RingFacts) -> Verdict {
    let (zones, crowded, exposed) = (ring.spread.zones, ring.spread.crowded, ring.spread.exposed);
    if ring.machines.shared > 0 {
        verdict(false, Reason::MachinesShared, on_one_machine(ring))
    } else if crowded > 0 {
        let text = format!("{crowded} partitions are in fewer zones than possible");
        verdict(false, Reason::ZonesCrowded, text)
    } else if zones == 0 {
        unknown(Reason::NoZones, "no zone is known")
    } else if !ring.without_zone.is_empty() {
        let text = format!("no zone is known of {}", listed(&ring.without_zone));
        unknown(Reason::NoZones, text)
    } else if zones > 1 && exposed > 0 {
        // Of a ring in a single zone, nobody expects that it outlasts the zone.
        let text =
            format!("{exposed} partitions would lose their majority with one of the {zones} zones");
        verdict(false, Reason::TooFewZones, text)
    } else {
        verdict(true, Reason::ZonesSpread, format!("{zones} zones"))
    }
}

/// Describes how many partitions have several copies on one machine, and on which machines.
fn on_one_machine(ring: &RingFacts) -> String {
    let machines = ring.machines.machines.iter();
    let machines = machines.map(|(machine, nodes)| format!("{machine} ({})", listed(nodes)));
    format!(
        "{} of {} partitions have several replicas on one machine, {} of them all: {}",
        ring.machines.shared,
        ring.availability.partitions,
        ring.machines.whole,
        listed(machines)
    )
}

fn converged(facts: &Facts, ring: &RingFacts) -> Verdict {
    let (epoch, pending) = (ring.epoch, &ring.pending);
    if pending.is_empty() {
        let text = format!("epoch {epoch}");
        return if_told(facts, verdict(true, Reason::Converged, text));
    }
    let text = format!("not known to hold epoch {epoch}: {}", listed(pending));
    verdict(false, Reason::PlacementPending, text)
}

fn compared(facts: &Facts, ring: &RingFacts) -> Verdict {
    if !ring.overdue.is_empty() {
        let text = format!("at {}", listed(&ring.overdue));
        verdict(false, Reason::ComparisonsOverdue, text)
    } else if facts.silent.is_empty() && !ring.unheard.is_empty() {
        let text = format!("not told by {}", listed(&ring.unheard));
        unknown(facts.not_serving().0, text)
    } else {
        if_told(facts, verdict(true, Reason::ComparedInTime, ""))
    }
}

fn encrypted(facts: &Facts) -> Verdict {
    match &facts.encryption {
        Some((reason, message)) => {
            let is_encrypted = facts.refuses_plain
                && matches!(
                    reason,
                    Reason::ConnectionsEncrypted
                        | Reason::AuthorityChanging
                        | Reason::AuthorityAnnounced
                );
            let news = verdict(is_encrypted, *reason, message.clone());
            if is_encrypted {
                if_told(facts, news)
            } else {
                news
            }
        }
        None => unknown(Reason::NotReconciled, "nobody could look"),
    }
}

fn backups_failing(facts: &Facts) -> Verdict {
    match &facts.backups {
        Some((reason, text)) => verdict(*reason != Reason::AsDesired, *reason, text.clone()),
        None => unknown(Reason::Retrying, "there is no CronJob to look at"),
    }
}

fn disruption_allowed(facts: &Facts) -> Verdict {
    match (&facts.ring, &facts.eviction_refused) {
        (_, Some(why)) => verdict(false, Reason::NoCopyToSpare, why.clone()),
        (None, None) => verdict(true, Reason::NotFounded, NO_RING),
        (Some(_), None) if !facts.all_ready() => verdict(
            false,
            facts.not_serving().0,
            format!(
                "not serving, and the only ones that may go: {}",
                facts.missing()
            ),
        ),
        (Some(_), None) => verdict(true, Reason::OneNodeMayGo, ""),
    }
}
