//! What users may say of disks that grow by themselves.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// When the disks of a pool are expanded automatically, and how far.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AutoGrow {
    /// How full the fullest disk of the pool is when they grow; `80%` when absent.
    #[serde(default = "default_at", skip_serializing_if = "is_default_at")]
    #[schemars(regex(pattern = r"^([1-8][0-9]|90)%$"))]
    pub at: String,
    /// By how much of their size they grow, one step at a time; `20%` when absent.
    #[serde(default = "default_by", skip_serializing_if = "is_default_by")]
    #[schemars(regex(pattern = r"^([1-9][0-9]?|100)%$"))]
    pub by: String,
    /// The size that they never grow beyond, such as `1Ti`.
    #[schemars(regex(pattern = r"^[0-9]+(\.[0-9]+)?(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$"))]
    pub max: String,
}

fn default_at() -> String {
    "80%".to_owned()
}

fn is_default_at(at: &str) -> bool {
    at == default_at()
}

fn default_by() -> String {
    "20%".to_owned()
}

fn is_default_by(by: &str) -> bool {
    by == default_by()
}
