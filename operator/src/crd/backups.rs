//! What users may say of backups.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Resources;

/// Scheduled backups.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Backups {
    /// Where they are kept, such as `s3://bucket/prefix`, `gs://bucket/prefix`, `az://container/prefix`, or
    /// `claim://name/folder` in a volume claim of the namespace.
    #[schemars(
        length(max = 512),
        regex(pattern = PLACE)
    )]
    pub to: String,
    /// When one is made, in UTC and as in a CronJob; every night at two when absent.
    #[serde(
        default = "default_schedule",
        skip_serializing_if = "is_default_schedule"
    )]
    #[schemars(length(min = 1, max = 100))]
    pub schedule: String,
    /// How many are kept; 7 when absent.
    #[serde(default = "default_keep", skip_serializing_if = "is_default_keep")]
    #[schemars(range(min = 1, max = 1000))]
    pub keep: i32,
    /// Read rate limit per second for all nodes together, such as `50Mi`; unlimited when absent. Client requests have
    /// priority.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[1-9][0-9]*(k|M|G|Ki|Mi|Gi)?$"))]
    pub max_bytes_per_second: Option<String>,
    /// None is made without a key, which is `ANNULUS_BACKUP_KEY` in the Secret `<cluster>-backup`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypted: bool,
    /// How often a new one is verified before it counts as complete, such as `7d`; never when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[1-9][0-9]{0,6}(s|m|h|d)$"))]
    pub verify_every: Option<String>,
    /// CPU and memory of the pod that makes one. A namespace with a quota refuses pods without them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,
    /// Suspends the schedule.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspended: bool,
}

/// The backup that a new cluster begins with.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
pub struct Restore {
    /// Where the backups are, written as `backup.to` is.
    #[schemars(length(max = 512), regex(pattern = PLACE))]
    pub from: String,
    /// Which backup, as `annulus backup list` shows it; the newest when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64), regex(pattern = r"^[0-9][-0-9A-Za-z]*$"))]
    pub id: Option<String>,
}

const PLACE: &str = r"^(s3|gs|az|claim)://[^/]+(/.*)?$";

/// Returns the claim that a place is in, and the folder there; `None` for an object store.
pub(crate) fn claim_of(place: &str) -> Option<(&str, &str)> {
    let place = place.strip_prefix("claim://")?;
    Some(place.split_once('/').unwrap_or((place, "")))
}

fn default_schedule() -> String {
    "0 2 * * *".to_owned()
}

fn is_default_schedule(schedule: &str) -> bool {
    schedule == default_schedule()
}

fn default_keep() -> i32 {
    7
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
fn is_default_keep(keep: &i32) -> bool {
    *keep == default_keep()
}
