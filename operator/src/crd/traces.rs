//! What users may say of traces.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Where traces go.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub struct Traces {
    /// The OTLP/gRPC endpoint, such as `http://collector.monitoring:4317`.
    #[schemars(
        length(max = 300),
        regex(pattern = r"^http://([-.0-9A-Za-z]+|\[[:0-9A-Fa-f]+\])(:[0-9]{1,5})?/?$")
    )]
    pub endpoint: String,
}
