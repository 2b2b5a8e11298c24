//! The table of all condition types, reasons and events.

use std::fmt::Write as _;

use strum::{IntoStaticStr, VariantArray};

/// Types of conditions, in the order in which a status lists them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, IntoStaticStr, VariantArray)]
pub(crate) enum ConditionType {
    /// The cluster is as the spec asks.
    Ready,
    /// The operator is working on the cluster.
    Reconciling,
    /// Something cannot be done until a person changes something.
    Stalled,
    /// Every partition can serve its default quorum.
    Available,
    /// An operation is changing the cluster.
    Progressing,
    /// Disks, nodes or copies are lost or missing.
    Degraded,
    /// Every copy of every partition serves.
    FullyReplicated,
    /// Copies are spread over zones as well as the zones allow.
    TopologySatisfied,
    /// All nodes hold the same placement.
    MembershipConverged,
    /// Owners compare their copies with each other in time.
    CopiesCompared,
    /// A node may be evicted.
    DisruptionAllowed,
    /// Nodes accept only encrypted connections.
    Encrypted,
    /// Scheduled backups fail, or do not end.
    BackupsFailing,
}

impl ConditionType {
    pub(crate) const ALL: &'static [Self] = Self::VARIANTS;

    /// Returns the name of the type as it is written in a status.
    pub(crate) fn as_str(self) -> &'static str {
        self.into()
    }

    fn meaning(self) -> &'static str {
        match self {
            Self::Ready => {
                "All nodes serve and reach each other, and the cluster is as its spec asks. A change of spec.tls may still be under way: see Encrypted."
            }
            Self::Reconciling => "The operator is working towards the spec.",
            Self::Stalled => {
                "Something cannot be done until a person changes it. All that does not depend on it goes on."
            }
            Self::Available => {
                "Every partition can serve a read and a write at the cluster's default consistency."
            }
            Self::Progressing => "An operation is changing the cluster, or is waiting to begin.",
            Self::Degraded => {
                "A node or a disk is missing, or something is wrong with one. May be true while the cluster is available."
            }
            Self::FullyReplicated => {
                "Every replica of every partition is on a node that serves, and intact."
            }
            Self::TopologySatisfied => {
                "The replicas of each partition are in as many zones as there are, and no two on one machine. If there are several zones, a majority of three or more replicas outlasts each."
            }
            Self::MembershipConverged => "Every node of the ring holds the recorded placement.",
            Self::CopiesCompared => {
                "Owners have compared their replicas of every partition within the bound (anti_entropy.bound)."
            }
            Self::DisruptionAllowed => {
                "Any one node may be taken away: drains of machines go ahead, one at a time. The PodDisruptionBudget says the same."
            }
            Self::Encrypted => {
                "Nodes and the operator authenticate each other by certificates, and refuse whoever has none. Clients are treated as spec.tls.clients says."
            }
            Self::BackupsFailing => {
                "Scheduled backups can't start, or one has failed or is twelve hours late, and none has succeeded since. The cluster may be ready all the same."
            }
        }
    }
}

/// Whether an event is published when a condition takes up a reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EventLevel {
    /// No event: only the condition has the reason.
    Silent,
    /// An event about good news, or about a step of an operation.
    Normal,
    /// An event that a person should look at.
    Warning,
}

macro_rules! reasons {
    ($($name:ident, $level:ident, $meaning:literal, $remedy:literal;)*) => {
        /// Reason for the status of a condition.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub(crate) enum Reason {
            $(#[doc = $meaning] $name,)*
        }

        impl Reason {
            /// All reasons.
            pub(crate) const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// Returns the name of the reason as it is written in a condition or an event.
            pub(crate) fn as_str(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)* }
            }

            /// Returns whether the reason makes an event, and of which kind.
            pub(crate) fn level(self) -> EventLevel {
                match self { $(Self::$name => EventLevel::$level,)* }
            }

            fn meaning(self) -> &'static str {
                match self { $(Self::$name => $meaning,)* }
            }

            fn remedy(self) -> &'static str {
                match self { $(Self::$name => $remedy,)* }
            }
        }
    };
}

reasons! {
    AllNodesServe, Normal, "All nodes serve the recorded placement.", "None needed.";
    AsDesired, Silent, "There is nothing to do, and nothing missing.", "None needed.";
    Founding, Normal, "The ring is being founded: nodes start, the first placement is recorded and handed over.", "Wait. If it lasts, see which node the message names, and why. One that runs and does not answer: the operator must reach port 9603 of all nodes, which a NetworkPolicy or a service mesh may forbid.";
    NotReconciled, Silent, "No operator has looked at the cluster yet.", "If it lasts: does an operator run, and does it watch this namespace?";
    HandingOver, Silent, "Nodes are being given the recorded placement.", "Wait.";
    NodesNotReady, Warning, "Some nodes do not serve. Their pods are being recreated or restarted.", "If it lasts, see to what the message says of each, or describe its pod.";
    ZoneAway, Warning, "No node of a zone answers, and the zone has several. The operator takes this for an outage that ends, and replaces no disk.", "Bring back the machines of the zone that the message names, and lose no node elsewhere. If its disks never return, [name them](recovery.md).";
    Connecting, Silent, "A node has started less than a minute ago, and is not connected to all others yet.", "Wait.";
    NodesDisconnected, Warning, "Nodes run, but do not reach each other. Requests fail at those that reach too few replicas. Or a node has reached too few others since it started, and can't timestamp writes.", "Bring back the nodes that are down, if any. Let all nodes reach port 9602 of each other: see the namespace's NetworkPolicies, the cluster's DNS, and the network of the machine whose node is named first. Its log has the error, behind `peer can't be reached`. If that machine can't be repaired, [move its node](alerts.md#annulusnodecutoff).";
    NodesSilent, Warning, "Nodes do not answer the operator, though Kubernetes finds them ready. How they are is not known; requests may go on.", "Let the operator reach port 9603 of all nodes: see the namespace's NetworkPolicies, and exclude that port from a service mesh. The message says since when, and how it fails.";
    NotFounded, Silent, "There is no ring yet.", "Wait until the ring is founded.";
    RingUnknown, Silent, "There was a ring, but the KVRing is missing or cannot be read. Nodes go on with the placement that they hold; how the partitions are is not known.", "See to what Stalled says. A missing KVRing is rebuilt as soon as most nodes answer.";
    RingFounded, Normal, "The first placement was recorded.", "None needed.";
    RingRebuilt, Warning, "The KVRing was missing or old, and was rebuilt from what the nodes hold.", "None needed if the KVCluster was recreated on the disks of a deleted one. Otherwise find out who deleted or restored the KVRing; no data was touched.";
    RingRelocated, Normal, "The disks were brought from a cluster of another name or in another namespace. The ring's nodes got the names and addresses of this one.", "None needed. If the other cluster still runs, each has its own data from now on.";
    ContextKeyReplaced, Warning, "The Secret with the cluster's context key was missing, and was recreated with another key. Nodes that run go on with the old key.", "Restart all nodes, one at a time: until then, a context that one node gave out may be refused by another. Clients with an older context must read again.";
    SiteJoining, Normal, "The cluster is a new site (spec.sites.join), and refuses requests in shared keyspaces until another site has sent it all data. Rollouts, moves and keyspaces go on.", "[Add it at the other sites](sites.md#adding-a-new-site), create the shared keyspaces in it, and wait. `annulus status` says how far it is, or what it waits for.";
    QuorumAvailable, Normal, "Every partition can serve its default quorum.", "None needed.";
    QuorumLost, Warning, "Some partitions have too few serving replicas for the default quorum.", "Bring back the nodes that the message names. Requests with a lower consistency may still succeed.";
    AllCopies, Silent, "Every replica of every partition serves.", "None needed.";
    CopiesMissing, Silent, "Some partitions have fewer serving replicas than replicationFactor.", "Bring back the nodes that the message names. If it says that replicas are made, wait.";
    NodeReplaced, Warning, "The disk of a node was lost: an empty node runs in its place. The other replicas of its data, if any are left, are copied to it after spec.replaceAfter.", "Do not delete further claims. If the message says what holds the replacement up, see to that; to have it replaced at once, name its identity in the annotation annulus.dev/destroyed-disks. If all disks are lost, name none: see [a lost disk](recovery.md).";
    ClaimDeleted, Warning, "The claim of a node that runs was deleted. Kubernetes keeps the disk until the pod is deleted, whoever deletes it. The operator restarts no such node, and lets none be evicted. If the pod ends by itself, the operator replaces it while all others are healthy.", "Take one node at a time, and only while all others are healthy. Delete no pod in any other way. With more nodes than replicas, annotate the KVNode with annulus.dev/drain=true: once it is empty it gets another disk, and the annotation can go. Otherwise add a node, and then do the same. If you can't, see [a lost disk](recovery.md) before you delete the pod: the disk may hold the only replica of some writes.";
    OutOfMemory, Warning, "A node was killed because it reached its memory limit, or its machine had no memory left. Kubernetes starts it again. The problem of its KVNode says so for ten minutes.", "Raise the request and the limit for [memory](manifest.md#memory) in pools[].resources, both to the same value of at least 2Gi.";
    DiskFull, Warning, "The disk of a node is full. It refuses writes, but accepts deletes.", "Let the disk grow (storage.size), or delete data. You need not restart anything.";
    DiskNearlyFull, Warning, "The disk of a node is nearly full. Its replicas are not repaired any more; soon values are refused.", "Let the disk grow (storage.size), add nodes, or delete data.";
    DiskHangs, Warning, "The disk of a node does not respond. The node counts as down, and exits after a minute.", "Look at its machine and its volume.";
    DiskSlow, Warning, "The disk of a node is ten times slower than the others'. The node is asked last.", "Look at its machine and its volume. A node that is short of CPU can be called slow, too. If the disk stays slow although the node has CPU to spare, [replace it](recovery.md) while all others are healthy.";
    ClockWrong, Warning, "The wall clock of a node differs from those of most others. It can't timestamp writes and is not ready; the others do its work.", "Look at its machine's time synchronisation.";
    CopiesMended, Warning, "A node repairs replicas that were damaged or lost, from the others. They answer nothing meanwhile.", "Wait, and lose no further disk. If it lasts, bring back the nodes that are down.";
    WritesMissed, Warning, "A node was down for so long that hints do not cover all that it missed. Anti-entropy repairs the rest.", "Wait, and lose no further disk. `repairsNeeded` of its KVNode says how many comparisons are left.";
    MachineGone, Warning, "The machine that had the disk of a node is gone from Kubernetes. After spec.replaceAfter the disk is given up: the node gets an empty one, and its replicas are rebuilt.", "Lose no further machine. If the message says what holds it up, see to that; to have it done at once, name the node's identity in the annotation annulus.dev/destroyed-disks.";
    DiskGivenUp, Warning, "The claim to a disk that went with its machine was deleted. Its volume is retained until all replicas are whole.", "None needed.";
    UnknownDisk, Warning, "The annotation annulus.dev/destroyed-disks names an identity that the ring does not have: it is mistyped, that of an empty disk, or replaced by now. The message of Degraded says so, too.", "Name the identity that Degraded calls lost. Remove those that have been replaced.";
    DiskAnswers, Warning, "The annotation annulus.dev/destroyed-disks named the disk of a member that answers. The operator takes it out: otherwise the disk would be given up at the next restart of its node.", "Check that you named the right identity. If the disk is lost later, name it again. If the event repeats, a tool keeps the annotation as it is: remove it there before a node restarts.";
    ForeignDisk, Warning, "A node has a disk of another ring, or of another node. It is given no placement, and is stopped if it would serve beside the ring of the cluster. Its disk is kept.", "Decide which data is to stay, and take one of the ways that the message names: see [a wrong disk](recovery.md).";
    RollingOut, Normal, "A changed spec reaches the nodes: their pods are recreated one at a time. The cluster counts as degraded only if a restart fails or takes over five minutes.", "Wait, or set the spec back.";
    RolloutFinished, Normal, "All nodes run what the spec asks for.", "None needed.";
    RolloutHalted, Warning, "A node that was recreated from the changed spec does not run. No node that serves follows; those go on as they were.", "See why the pod that the message names does not run. Correct the spec, or set it back: the node follows by itself. If it refuses the data of a newer program, see [the way back](running.md#upgrades-and-the-way-back).";
    GrowingDisks, Normal, "Disks grow to what storage.size asks for.", "Wait, or set the size back. If it lasts, the message quotes the storage driver, if it says why.";
    DiskCannotGrow, Warning, "The storage driver has failed to expand a disk.", "See to what the message says. Or set storage.size back to what the disks have (status.pools), and take storage.autoGrow away.";
    DisksFillUp, Normal, "The fullest disk of a pool is as full as storage.autoGrow.at says: the disks of the pool grow by a step.", "None needed, below storage.autoGrow.max.";
    ZonesSpread, Silent, "The replicas of each partition are in as many zones as possible.", "None needed.";
    ZonesCrowded, Warning, "Some partitions have two replicas in one zone although another zone has none.", "Give every zone enough nodes (pools[].zones).";
    TooFewZones, Warning, "The ring is in several zones, but the loss of one would take the majority of some partitions, as with three replicas in two zones.", "Run nodes in a further zone (pools[].zones). A node that has left its zone does not return by itself: delete its pod, or [replace its disk](recovery.md) if that is bound to a zone.";
    MachinesShared, Warning, "Some partitions have several replicas on one machine, and lose them together.", "Nodes do not move by themselves: once a machine is free, delete the pod of one of them, or [replace its disk](recovery.md) if that is local. Have a machine for each node (machines: Required), or make each machine a zone of its own by its label topology.kubernetes.io/zone: replicas are spread over zones.";
    NoZones, Silent, "Some or all machines carry no label topology.kubernetes.io/zone, or the operator may not read it. Their nodes count as one zone, which may get a replica of every partition.", "Label the machines, and let the operator get nodes. Within minutes the ring takes the zones up, and replicas are spread over them.";
    Converged, Silent, "Every node of the ring holds the recorded placement.", "None needed.";
    PlacementPending, Silent, "Some nodes of the ring are not known to hold the recorded placement.", "Wait; it is handed over as soon as they answer.";
    ComparedInTime, Silent, "Every partition was compared within the bound.", "None needed.";
    ComparisonsOverdue, Warning, "Nodes have not compared some partitions with their other owners within the bound.", "Are those owners away? Otherwise see background_share and the comparisons' metrics of the nodes that the message names.";
    OneNodeMayGo, Silent, "Without any one node, every partition has as many replicas left as requests need.", "None needed.";
    NoCopyToSpare, Silent, "Without one more node, some partitions would have fewer replicas than requests need. Evictions are refused, and drains wait.", "Wait until the nodes that the message names are healthy. Where requests always need every replica (replicationFactor 1, consistency all), empty the node first, or delete the pod by hand.";
    ConnectionsPlain, Silent, "Connections between nodes are not encrypted, and nodes trust whoever reaches their ports 9602 and 9603.", "Set spec.tls.nodes to Required, or let NetworkPolicies keep everybody but the nodes and the operator from these ports.";
    EncryptionChanging, Normal, "Nodes go from plain to encrypted connections, or back, one stage after the other. Requests go on.", "Wait: a stage takes up to two minutes, after all pods were recreated. If it lasts, see to the nodes that the message names: do they answer, and does their image support TLS?";
    PlainStillTaken, Normal, "Nodes speak TLS, and accept plain connections as well.", "Set spec.tls.nodes to Required.";
    ConnectionsEncrypted, Normal, "Connections between nodes, and from the operator to them, are encrypted; others are refused.", "None needed.";
    ClientsChanging, Normal, "Some nodes still treat clients as spec.tls.clients said before.", "Wait: it takes up to two minutes. If it lasts, see to the nodes that the message names.";
    AuthorityChanging, Normal, "The certificate authority is being rotated, step by step. Encrypted connections stay so.", "Wait: a step takes up to two minutes. If it lasts, see to the nodes that the message names.";
    AuthorityAnnounced, Normal, "Nodes trust the next certificate authority and the former one, and users' Secrets have both, with new passwords.", "Restart applications that read their Secret only once. Then take spec.tls.keepFormerAuthority away, if it is set. A CA that is rotated because of its age is kept for a month.";
    CertificateExpired, Warning, "Nodes present a certificate that has expired. Whoever checks it can't connect.", "Renew the one in spec.tls.clientSecret; no node has to restart. Without that field, compare the clocks of the node and the operator.";
    CertificateRefused, Warning, "Nodes can't use the files of a certificate. They go on with the one before, but would not start again.", "The operator rewrites a node's own Secret within five minutes. Fix the one in spec.tls.clientSecret yourself. If it lasts, compare the clocks of the node and the operator.";
    AuthorityReplaced, Warning, "The Secret with the certificate authority that signs a cluster's certificates was missing or outdated, and another one was made.", "None needed, unless the cluster is `Stalled`: nodes get new certificates within two minutes. If the KVCluster is not new, find out who deleted or restored the Secret in the operator's namespace.";
    InvalidSpec, Warning, "Parts of the spec cannot be carried out. They are as they were before; healing, moves and all other parts go on.", "Change them as the message says, or set them back. `status.acceptedSpec` is what is carried out meanwhile.";
    ScalingOut, Normal, "Nodes join, and get their share of the data.", "Wait; `annulus status --watch` shows how far it is. Set the number of nodes back to cancel it.";
    ScalingIn, Normal, "Nodes leave, after their data was moved away.", "Wait. Set the number of nodes back to cancel it.";
    ReplacingNode, Warning, "The replicas of a node whose disk was lost are rebuilt from the others.", "Wait, and lose no further disk.";
    DrainingNode, Normal, "The data of a node is moved away, because its KVNode is annotated so.", "Wait. Remove the annotation annulus.dev/drain to cancel it.";
    ChangingReplicationFactor, Normal, "Replicas are added or removed, until there are as many as replicationFactor says.", "Wait. Set it back to cancel it.";
    Rebalancing, Normal, "Data is rebalanced, after a change of capacity or zone.", "Wait.";
    AwaitingApproval, Normal, "spec.approval is Manual, and nobody has approved the plan in status.operation.plan.", "Annotate the KVCluster as the message says, or change the spec back.";
    PlanImpossible, Warning, "No plan leads to what the spec asks for. Moves that were under way go on.", "Add nodes, remove the annotation annulus.dev/drain from a KVNode, or change the spec as the message says.";
    OperationPhase, Normal, "An operation entered another phase.", "None needed.";
    OperationFinished, Normal, "An operation is over.", "None needed.";
    RingMismatch, Warning, "The disks hold a ring of another shape than the spec asks for.", "Set partitions to those of the ring (recreate the KVCluster), or use other disks.";
    RingConflict, Warning, "Nodes hold placements that cannot both be true.", "Delete no claim: the disks may hold the cluster's data. For disks of different rings, see [a wrong disk](recovery.md). For two placements of one epoch, find out who else writes placements, and stop that. If all nodes hold the same one, delete the KVRing: it is rebuilt from them. Otherwise first see which nodes differ, with annulus status. Save and remove placement.json [on the disks](recovery.md#files-on-the-disk-of-a-node) that hold the wrong one, and restart their nodes: they serve nothing until the conflict has ended. If the KVRing has the wrong one, delete it afterwards.";
    PlacementUnconfirmed, Warning, "Nodes hold a newer placement than the KVRing, but most do not, or it names nodes that the cluster does not have. It is not recorded; no data is deleted.", "After the KVRing was restored from a backup, wait, and set the spec to the nodes that there were. Otherwise remove placement.json [from the disks](recovery.md#files-on-the-disk-of-a-node) of the nodes that the message names, restart them, and find out who can reach the nodes' ports 9602 and 9603.";
    ClaimsKept, Warning, "An earlier cluster of this name has left claims that no node of the spec uses, and the disks of the spec are empty. No ring is founded.", "To go on with the data on these claims, name their pools in the spec. To start empty, delete the claims that the message names, or give the KVCluster another name.";
    PoolMissing, Warning, "The ring has members of a pool that the spec lacks, and whose settings the operator does not know: the KVCluster was recreated without it. They are not started, and their replicas are missing.", "Add the pool that the message names to the spec: with its nodes to keep them, or with `nodes: 0` to move their data to the other pools. Do not delete their claims.";
    RingLost, Warning, "A ring was founded, but neither the KVRing nor any node has it any more: each disk is empty, or has lost its placement.json.", "If placement.json was removed by hand, the data is still there: delete no claim, and apply a copy of the KVRing, or put a copy of that file [on a disk](recovery.md#files-on-the-disk-of-a-node) and restart its node. If the data is really gone, delete the KVCluster and its claims, and recreate it.";
    RingUnreadable, Warning, "The KVRing cannot be read.", "Delete the KVRing: it is rebuilt from what the nodes hold.";
    DuplicateIdentity, Warning, "Two nodes have the same identity: one disk is a copy of another.", "Delete the claim of the copy.";
    BackupMissing, Warning, "The Job of a scheduled backup has failed, or has not been made or has not ended twelve hours after it was due, and no backup has succeeded since. Or the last Job is dated in the future, so that further ones may be left out.", "[Find out why](alerts.md#annulusbackupmissing). Then wait for the next backup, or [start one](backups.md#on-kubernetes).";
    Restoring, Normal, "The ring was founded for spec.restore, and a Job fills it from the backup. Nodes refuse clients meanwhile, and no backup is made.", "Wait. The message says if an attempt has failed, and why.";
    RestoreFailed, Warning, "The Job for spec.restore has failed seven times.", "Correct spec.restore, or mend the cause and delete the Job: the restore goes on where it was. To give it up, remove spec.restore, and see [a damaged backup](backups.md#a-damaged-backup).";
    BackupCannotStart, Warning, "The claim for backups does not exist, or the Job of a scheduled backup gets no pod that runs.", "See to what the message says. After a change of spec.backup, the next backup begins by itself.";
    BackupJobDeleted, Warning, "A scheduled Job of backups would never have ended, and kept the next one from beginning. The operator has deleted it.", "See with `annulus backup list` whether its backup is there. The next one [begins by itself](backups.md#on-kubernetes).";
    Paused, Warning, "spec.paused is set. The operator replaces no pod or disk, moves no data and renews no certificate. It reports, and tells nodes about their users.", "Unset it when you have finished. Drain no machine meanwhile: the disruption budget stays as it was.";
    ObjectRefused, Warning, "An object of the cluster is refused. It stays as it is; healing, moves and all other objects go on.", "The message says who refuses it and why: a quota, an admission policy, an invalid value, a storage class that cannot grow, or an object of the same name that belongs to somebody else. Fix that, or set the spec back.";
    Retrying, Silent, "Something failed for the moment and is being tried again.", "Wait; if it lasts, see the message.";
}

impl Reason {
    /// Reasons of a change of `spec.tls` that is under way.
    pub(crate) const TLS_CHANGES: [Self; 3] = [
        Self::EncryptionChanging,
        Self::ClientsChanging,
        Self::AuthorityChanging,
    ];
}

/// Returns the text of the page `docs/operations/conditions.md`.
pub(crate) fn conditions_page() -> String {
    let mut page = String::from(
        "# Conditions and events of a KVCluster\n\n\
         <!-- Generated from operator/src/status/reason.rs by `cargo xtask generate`. -->\n\n\
         Until an operator has looked at the cluster, there is only `Ready`. From then on, every condition is there. It is `Unknown` while the nodes that could tell do not answer. `Ready`, `Reconciling` and `Stalled` are as kstatus \
         reads them, so `kubectl wait`, Helm and GitOps tools understand them.\n\n\
         ## Conditions\n\n| type | true means |\n|---|---|\n",
    );
    for condition in ConditionType::ALL {
        line(&mut page, &[condition.as_str(), condition.meaning()]);
    }
    page.push_str(
        "\n## Reasons\n\nA condition that takes up a reason with an event type also makes an \
         event of that name. `QuorumLost` and `NodesNotReady` make none when a cluster starts that was just \
         founded or restored.\n\n| reason | event | meaning | what to do |\n|---|---|---|---|\n",
    );
    for reason in Reason::ALL {
        let event = match reason.level() {
            EventLevel::Silent => "",
            EventLevel::Normal => "Normal",
            EventLevel::Warning => "Warning",
        };
        line(
            &mut page,
            &[reason.as_str(), event, reason.meaning(), reason.remedy()],
        );
    }
    page
}

fn line(page: &mut String, cells: &[&str]) {
    writeln!(page, "| {} |", cells.join(" | ")).expect("writing to a string cannot fail");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_names_every_condition_and_reason() {
        let page = conditions_page();
        for condition in ConditionType::ALL {
            assert!(page.contains(&format!("| {} |", condition.as_str())));
        }
        for reason in Reason::ALL {
            assert!(page.contains(&format!("| {} |", reason.as_str())));
        }
    }
}
