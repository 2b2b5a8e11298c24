//! Table of all kinds of problems: what each means and what to do.
//!
//! The console, `annulus status` and the alerts use these texts and names, and `docs/operations/alerts.md` explains
//! each in more detail. The names and figures of a specific problem are added by the code that detects it.

use super::problems::Severity;

/// A kind of problem.
#[derive(Debug)]
pub(super) struct Kind {
    /// Name of the kind, which never changes. If there is an alert for it, they have the same name.
    pub(super) id: &'static str,
    pub(super) severity: Severity,
    /// Consequences of the problem.
    means: &'static str,
    /// Advice on what to do.
    pub(super) to_do: &'static str,
}

impl Kind {
    /// Returns the kind with this name, which must exist.
    pub(super) fn named(id: &str) -> &'static Self {
        let mut kinds = KINDS.iter();
        kinds.find(|kind| kind.id == id).expect("the table has all")
    }

    /// Returns the consequences and the advice.
    pub(super) fn text(&self) -> String {
        format!("{} {}", self.means, self.to_do)
    }
}

static KINDS: [Kind; 35] = [
    Kind {
        id: "AnnulusUnavailable",
        severity: Severity::Critical,
        means: "Too few replicas of some keys are up, or their disks are full: these keys can't be read or written.",
        to_do: "Bring back the nodes that are down, first those that share a machine or a zone. Delete none of their \
                disks.",
    },
    Kind {
        id: "AnnulusRequestsFail",
        severity: Severity::Critical,
        means: "More than 1 % of requests fail.",
        to_do: "Look at the console's first page, and at the label `outcome`, which says how they fail.",
    },
    Kind {
        id: "AnnulusOverloaded",
        severity: Severity::Warning,
        means: "Nodes reject requests because too many are in flight.",
        to_do: "If it is one node, check its disk and machine; if all, add nodes or reduce the load.",
    },
    Kind {
        id: "AnnulusStalled",
        severity: Severity::Critical,
        means: "Something needs manual action; everything else continues.",
        to_do: "`kubectl describe kvc` says what was refused, why, and what to do.",
    },
    Kind {
        id: "AnnulusChangeWaits",
        severity: Severity::Warning,
        means: "A change of the cluster makes no progress; requests are still served.",
        to_do: "`kubectl describe kvc` says what it waits for.",
    },
    Kind {
        id: "AnnulusDegraded",
        severity: Severity::Warning,
        means: "Requests are still served, and missed writes are kept as hints.",
        to_do: "Find out why the node or its disk is down. Lose no further node.",
    },
    Kind {
        id: "AnnulusCopiesNotSpread",
        severity: Severity::Warning,
        means: "Replicas that were spread now share a machine or a zone, so one failure may cost their quorum.",
        to_do: "Add a machine where one is missing, and move a node there.",
    },
    Kind {
        id: "AnnulusSuspect",
        severity: Severity::Warning,
        means: "Other nodes got no answer either. If it stays silent for a few more seconds, it is marked down.",
        to_do: "Nothing has to be done yet.",
    },
    Kind {
        id: "AnnulusSiteJoining",
        severity: Severity::Warning,
        means: "Requests in shared keyspaces are refused until another site has sent all data.",
        to_do: "Keep clients at the other sites meanwhile.",
    },
    Kind {
        id: "AnnulusRestoring",
        severity: Severity::Warning,
        means: "Requests are refused until the restore of a backup is complete.",
        to_do: "Wait. If it was interrupted, run it again with `--continue`; to give up the rest, delete the keyspace \
                `restoring-<backup>`.",
    },
    Kind {
        id: "AnnulusDiskNearlyFull",
        severity: Severity::Critical,
        means: "At 5 % free space it refuses writes, but still accepts deletes.",
        to_do: "Expand the disk, add nodes, or delete data.",
    },
    Kind {
        id: "AnnulusDiskFull",
        severity: Severity::Critical,
        means: "The node refuses writes, but accepts deletes.",
        to_do: "Add space, or delete data; nothing has to be restarted.",
    },
    Kind {
        id: "AnnulusDiskFilling",
        severity: Severity::Notice,
        means: "The node gets no further partitions; once the disk is full, it refuses writes.",
        to_do: "Add space or nodes before that.",
    },
    Kind {
        id: "AnnulusDiskLosesData",
        severity: Severity::Critical,
        means: "A disk has lost or corrupted data, or fails to write. The data is repaired from the other replicas.",
        to_do: "Replace this disk, and touch no other meanwhile.",
    },
    Kind {
        id: "AnnulusSumsCorrected",
        severity: Severity::Warning,
        means: "The scrub has corrected hashes in a Merkle tree that did not match their data.",
        to_do: "After a power cut, nothing has to be done. Otherwise look at the disk; if it is healthy, keep the \
                node's log and report a bug.",
    },
    Kind {
        id: "AnnulusDiskSlow",
        severity: Severity::Warning,
        means: "The disk is ten times slower than the others. Its node is asked last meanwhile.",
        to_do: "Look at the machine and the volume.",
    },
    Kind {
        id: "AnnulusClockWrong",
        severity: Severity::Warning,
        means: "The node can't timestamp writes until its clock is right.",
        to_do: "Set the clock of its machine; don't restart the node.",
    },
    Kind {
        id: "AnnulusViewsDiffer",
        severity: Severity::Warning,
        means: "Nodes disagree about which nodes are alive: some reach a node that others don't.",
        to_do: "Look for a NetworkPolicy or a bad link; the console's page Gossip shows who suspects whom. Restart \
                nothing.",
    },
    Kind {
        id: "AnnulusNodeCutOff",
        severity: Severity::Warning,
        means: "The node is slow, or cut off: its view of the others may be wrong.",
        to_do: "Ask another node, too. Look at this one's machine and its network.",
    },
    Kind {
        id: "AnnulusPlacementConflict",
        severity: Severity::Critical,
        means: "Two nodes hold different placements of the same epoch: somebody besides the operator writes them, or \
                disks of two rings are mixed.",
        to_do: "Find out who, and stop that.",
    },
    Kind {
        id: "AnnulusCopiesNotWhole",
        severity: Severity::Warning,
        means: "Replicas are rebuilt from the other owners, if enough of these are intact; otherwise some keys can't \
                be read.",
        to_do: "Lose no further disk. If keys stay unreadable, see `annulus accept-loss --dry-run`.",
    },
    Kind {
        id: "AnnulusCopiesNotMended",
        severity: Severity::Warning,
        means: "Repair has made no progress for an hour with replicas that are damaged, or that no other owner is \
                known to have: their other owners are down, full or damaged themselves.",
        to_do: "Bring those back, or see `annulus accept-loss`. Lose no further disk.",
    },
    Kind {
        id: "AnnulusCopiesNotCompared",
        severity: Severity::Warning,
        means: "Anti-entropy has not compared replicas in time, so differences may stay, and tombstones are kept.",
        to_do: "Bring back their other owners. If all are up, the nodes are too busy: add some.",
    },
    Kind {
        id: "AnnulusHintsExpire",
        severity: Severity::Warning,
        means: "Hints for a node that is down are kept for 3 h; after that it needs anti-entropy repair, which takes \
                longer.",
        to_do: "Bring the node back before they expire.",
    },
    Kind {
        id: "AnnulusMovesStuck",
        severity: Severity::Warning,
        means: "Partitions are to move, but no data has moved for half an hour.",
        to_do: "`kubectl describe kvc` says what it waits for.",
    },
    Kind {
        id: "AnnulusChangeStuck",
        severity: Severity::Warning,
        means: "The cluster has not become ready for an hour, and neither moves data nor restarts nodes.",
        to_do: "The condition `Reconciling` in `kubectl describe kvc` says what it waits for.",
    },
    Kind {
        id: "AnnulusCertificateEnds",
        severity: Severity::Critical,
        means: "A certificate has expired, or expires within 14 days: its renewal has stopped. Or the node refuses the \
                new one.",
        to_do: "Check that the operator runs and makes progress. Renew a certificate from your own CA yourself.",
    },
    Kind {
        id: "AnnulusRequestsDenied",
        severity: Severity::Warning,
        means: "An application has an old password or lacks a permission, or somebody is guessing passwords.",
        to_do: "The label `code` says which.",
    },
    Kind {
        id: "AnnulusSiteBehind",
        severity: Severity::Warning,
        means: "Another site lacks writes: applications that fail over to it read stale data. It catches up by itself \
                once it is reachable, unless it is refused.",
        to_do: "The nodes' log says why it is not.",
    },
    Kind {
        id: "AnnulusKeyspaceNotReady",
        severity: Severity::Warning,
        means: "A keyspace was not created, changed or deleted as its KVKeyspace asks.",
        to_do: "`kubectl describe kvk` says why.",
    },
    Kind {
        id: "AnnulusTombstonesStay",
        severity: Severity::Warning,
        means: "Tombstones could not be removed for a day, and take disk space.",
        to_do: "The label `reason` and `annulus status` say what blocks them.",
    },
    Kind {
        id: "AnnulusBackupMissing",
        severity: Severity::Warning,
        means: "A backup was due twelve hours ago, and none has succeeded since.",
        to_do: "The log of its last Job says why.",
    },
    Kind {
        id: "AnnulusBackupsSuspended",
        severity: Severity::Warning,
        means: "Scheduled backups have been suspended for a day, so none is made.",
        to_do: "Remove `backup.suspended` from the KVCluster, or silence this alert if that is meant to last.",
    },
    Kind {
        id: "AnnulusOperatorSilent",
        severity: Severity::Warning,
        means: "No operator runs, or all its reconciles fail. Clusters serve as before, but nothing heals or changes \
                them.",
        to_do: "Look at the operator's pod and its log, above all for RBAC errors. Restarting it touches no node.",
    },
    Kind {
        id: "AnnulusMetricsMissing",
        severity: Severity::Warning,
        means: "Prometheus gets no metrics of these nodes, so no alert about them can fire.",
        to_do: "Let it list the pods of all namespaces, and reach port 9603.",
    },
];

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    /// Reads a file of the repository, with each run of white space reduced to one space.
    fn words_of(path: &str) -> String {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path);
        let text = std::fs::read_to_string(path).unwrap();
        let words: Vec<_> = text.split_whitespace().collect();
        words.join(" ")
    }

    /// Splits a text into sections, each with its name.
    fn sections<'a>(text: &'a str, mark: &str) -> Vec<(&'a str, &'a str)> {
        let sections = text.split(mark).skip(1);
        let sections = sections.map(|section| section.split_once(' ').unwrap());
        sections.collect()
    }

    #[test]
    fn alerts_say_what_the_table_does() {
        let alerts = words_of("charts/annulus-operator/files/monitoring/alerts.yaml");
        // YAML writes an apostrophe in a quoted text like this.
        let alerts = alerts.replace("''", "'");
        let alerts = sections(&alerts, "- alert: ");
        assert!(!alerts.is_empty());
        for (id, alert) in alerts {
            let kind = Kind::named(id);
            let severity = format!("severity: {}", <&str>::from(kind.severity));
            assert!(alert.contains(&severity), "{id} is no {severity}");
            assert!(alert.contains(&kind.text()), "{id}: {}", kind.text());
        }
    }

    #[test]
    fn the_docs_have_each_kind_and_begin_with_what_the_table_says() {
        let docs = words_of("docs/operations/alerts.md");
        let docs = sections(&docs, " ## ");
        let named: Vec<_> = docs.iter().map(|(id, _)| *id).collect();
        let kinds: Vec<_> = KINDS.iter().map(|kind| kind.id).collect();
        assert_eq!(named, kinds);
        for (id, section) in docs {
            let kind = Kind::named(id);
            let is_critical = section.starts_with("**Critical.** ");
            assert_eq!(is_critical, kind.severity == Severity::Critical, "{id}");
            let section = section.trim_start_matches("**Critical.** ");
            assert!(section.starts_with(&kind.text()), "{id}: {}", kind.text());
        }
    }
}
