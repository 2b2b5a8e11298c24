//! Simulations of several clusters that share keyspaces. The links between them are slow, and are cut for longer than
//! tombstones are kept.
//!
//! | file | owns |
//! |---|---|
//! | [`site`] | one cluster: its nodes, their settings and their placement |
//! | [`group`] | all sites in one world, and requests to them |
//! | [`promises`] | what must hold between sites |
//! | [`storms`] | runs from seeds, with the faults of a single cluster at all sites |
//! | [`scenarios`] | fixed sequences, each with the mistakes that it must find |
//! | [`deletes`] | the same for the removal of tombstones |
//! | [`joining`] | the same for a site that joins |
//! | [`restored`] | the same for a site whose disks are all set back |
//! | [`histories`] | the same for a site that may hold keys whose deletion the other has forgotten |

mod deletes;
pub(crate) mod group;
mod histories;
mod joining;
mod promises;
mod restored;
mod scenarios;
pub(crate) mod site;
mod storms;
