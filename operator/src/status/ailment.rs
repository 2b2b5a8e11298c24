//! Problems of running nodes, and their descriptions.

use std::collections::BTreeMap;

use itertools::Itertools as _;

use crate::status::reason::Reason;

/// Problems of each node, by its name, the most serious first. A node without an entry has none, or does not answer.
pub(crate) type Ailments = BTreeMap<String, Vec<Ailment>>;

/// Problem of a running node. The most serious comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Ailment {
    /// The node's disk does not answer.
    DiskHangs,
    /// The node's disk is full.
    DiskFull,
    /// The node does not trust its clock.
    ClockWrong,
    /// A certificate that the node presents has expired.
    CertificateExpired,
    /// The node has reached too few others to judge its clock.
    HearsTooFew,
    /// The node is not ready, and reaches no other node.
    CutOff,
    /// Some of the node's copies are being repaired or filled again.
    MendsCopies,
    /// The node was away too long for all the writes that it missed to be kept for it.
    LacksWrites,
    /// The node's disk is nearly full.
    DiskNearlyFull,
    /// The node's disk is slow, compared with those of the other nodes.
    DiskSlow,
}

impl Ailment {
    /// Returns the reason that conditions give for the problem.
    pub(crate) fn reason(self) -> Reason {
        match self {
            Self::DiskHangs => Reason::DiskHangs,
            Self::DiskFull => Reason::DiskFull,
            Self::ClockWrong => Reason::ClockWrong,
            Self::CertificateExpired => Reason::CertificateExpired,
            Self::HearsTooFew | Self::CutOff => Reason::NodesDisconnected,
            Self::MendsCopies => Reason::CopiesMended,
            Self::LacksWrites => Reason::WritesMissed,
            Self::DiskNearlyFull => Reason::DiskNearlyFull,
            Self::DiskSlow => Reason::DiskSlow,
        }
    }

    /// Whether a node with this problem lacks some of its data.
    pub(crate) fn lacks_data(self) -> bool {
        matches!(self, Self::MendsCopies | Self::LacksWrites)
    }

    fn words(self) -> &'static str {
        match self {
            Self::DiskHangs => "its disk hangs",
            Self::DiskFull => "its disk is full, values are refused",
            Self::ClockWrong => "its clock is wrong, it can't timestamp writes",
            Self::CertificateExpired => "a certificate of it has expired, new connections fail",
            Self::HearsTooFew => {
                "it has reached too few nodes since it started, it can't timestamp writes"
            }
            Self::CutOff => "it reaches no other node",
            Self::MendsCopies => "it repairs replicas, which answer nothing meanwhile",
            Self::LacksWrites => {
                "it lacks writes for which there are no hints, and is being repaired"
            }
            Self::DiskNearlyFull => "its disk is nearly full, replicas are not repaired",
            Self::DiskSlow => "its disk is slow",
        }
    }
}

/// Describes some problems of one node, for people. There are no figures in the text, so it stays the same while
/// nothing changes.
pub(crate) fn in_words(ailments: &[Ailment]) -> String {
    ailments.iter().map(|ailment| ailment.words()).join("; ")
}
