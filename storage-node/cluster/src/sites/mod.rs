//! Replication to other sites (clusters in other places): sends what they lack, and compares this node's replicas with
//! what they hold.
//!
//! | module | owns |
//! |---|---|
//! | [`way`] | connections to a site, and the calls over them |
//! | [`call_size`] | how much a call carries (pure) |
//! | [`record`] | identifies records in a way that both sites understand |
//! | [`meeting`] | finds out which keyspaces may exchange keys |
//! | [`link`] | sends keys that were written here |
//! | [`courier`] | sends states that clients wait for |
//! | [`comparing`], [`due`] | compares partitions, or what has changed in them; which one is next (pure) |
//! | [`joining`] | a new site waits for the data of the others |
//! | [`time`] | deadlines that hold between sites (pure) |
//! | [`tombstones`] | asks other sites to confirm and to remove tombstones |
//! | [`metrics`] | how far other sites are behind |
//!
//! Invariants: sending a state never creates a version; a site that can't be reached costs a limited amount of memory,
//! and no disk space; clients only wait for another site if they ask for it.
//!
//! Leaves to others: what has to be sent (`site_notes`), accepting what other sites send (`coordinator`,
//! `server::sites`).

mod call_size;
mod comparing;
mod courier;
mod due;
mod joining;
mod link;
mod meeting;
mod metrics;
mod record;
mod time;
mod tombstones;
mod way;

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_tls::SiteCertificates;
use futures::FutureExt as _;
use futures::future::BoxFuture;

use self::comparing::Comparer;
pub use self::joining::tell_filling;
pub use self::meeting::{Meeting, check_donor};
pub use self::metrics::SiteMetrics;
pub use self::record::{read_keyspace, read_record};
pub use self::time::OwnTime;
pub use self::tombstones::{OtherSites, SiteAnswer, write_verdict};
use self::way::Way;
use crate::agreement::Agreement;
use crate::net::Network;
use crate::parts::NodeParts;

/// Most records in one call.
pub const MOST_RECORDS: usize = 1024;

/// Most bytes of a compressed call once it is unpacked: a few bytes must not take much memory.
pub const MOST_UNPACKED_BYTES: usize = 4 << 20;

/// Number of records that a routine comparison reads in one go, at both sites.
pub const ROUTINE_STEP: usize = 16;

/// Pause after each such step, so that no client's request waits for more than one of them.
pub const ROUTINE_PAUSE: Duration = Duration::from_millis(1);

/// Timeout for one call.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Number of calls with written keys that may run to one site at a time.
const LINKS: usize = 4;

/// Number of calls with states that clients wait for that may run to one site at a time.
const COURIERS: usize = 4;

/// Configuration of the replication to other sites.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Name of this site, as the others know it.
    pub name: String,
    /// Addresses of the other sites, by their names.
    pub others: BTreeMap<String, Vec<String>>,
    /// Time between two comparisons of the keys that have changed in a partition.
    pub compare_interval: Duration,
    /// Rate limit for comparisons with one site, in bytes per second over longer periods.
    pub compare_bytes_per_second: u64,
}

/// Everything that the replication to other sites is built from.
#[derive(Debug, Clone)]
pub struct SitesParts {
    pub settings: Settings,
    pub node: NodeParts,
    pub agreement: Agreement,
    pub network: Network,
    pub certificates: Option<SiteCertificates>,
    pub metrics: SiteMetrics,
}

/// Returns the tasks that have to run for as long as the node runs.
pub fn work(parts: &SitesParts) -> Vec<BoxFuture<'static, ()>> {
    let mut work = vec![joining::join(parts.clone(), Way::to_each(parts)).boxed()];
    for site in parts.node.site_notes.sites() {
        let way = |first| Way::new(parts, site, first);
        for number in 0..LINKS {
            work.push(link::run(parts.node.clone(), site.clone(), way(number)).boxed());
        }
        for number in 0..COURIERS {
            work.push(courier::run(parts.node.clock.clone(), site.clone(), way(number)).boxed());
        }
        let comparer = Comparer::new(parts.clone(), site.clone(), way(LINKS));
        work.push(comparer.run().boxed());
    }
    work
}
