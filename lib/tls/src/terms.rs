//! Connection terms: whether connections are encrypted. They are stored beside the certificates, because they change
//! together.

use serde::{Deserialize, Serialize};

/// Terms by which a node makes and accepts connections.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Terms {
    /// Encryption between nodes, and from the operator to nodes.
    pub nodes: Stage,
    /// Encryption of clients' connections.
    pub clients: Clients,
    /// Identifier of the certificate and the terms, which a node that uses them reports. It may be any text.
    pub issue: String,
}

/// Which connections of clients are accepted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Clients {
    /// Both encrypted and plain connections are accepted.
    #[default]
    Accept,
    /// Only encrypted connections are accepted.
    Require,
    /// Only encrypted connections are accepted, and each request must name a user.
    Known,
}

/// Stage in the change from plain to encrypted connections between nodes.
///
/// Nodes that are one stage apart can talk to each other, so a cluster goes through the stages one by one.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// Both plain and encrypted connections are accepted, and plain ones are made.
    Accept,
    /// Both plain and encrypted connections are accepted, and encrypted ones are made.
    Speak,
    /// Only encrypted connections are accepted and made.
    #[default]
    Require,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_says_nothing_wants_everything_encrypted() {
        let terms: Terms = serde_json::from_str("{}").unwrap();
        assert_eq!(terms.nodes, Stage::Require);
    }

    #[test]
    fn what_a_later_operator_adds_is_passed_over() {
        let terms: Terms = serde_json::from_str(r#"{"nodes": "speak", "later": 1}"#).unwrap();
        assert_eq!(terms.nodes, Stage::Speak);
    }
}
