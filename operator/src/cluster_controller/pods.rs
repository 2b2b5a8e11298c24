//! The pods of nodes: what their statuses say, and when one may be restarted or evicted.

pub(super) mod cut_off;
pub(super) mod evictions;
pub(super) mod lost_labels;
pub(super) mod make_room;
pub(super) mod new_nodes;
pub(super) mod node_record;
pub(super) mod orphaned_pods;
pub(super) mod pod_state;
pub(super) mod restored_pods;
pub(super) mod revisions;
pub(super) mod ring_first;
pub(super) mod rollout;
