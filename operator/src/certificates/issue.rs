//! Identifier of the certificates and terms that a node was given. It is in the node's terms and in its KVNode, and the
//! node reports it once it uses them.

use std::fmt;

use annulus_tls::{Clients, Stage};
use jiff::Timestamp;

/// Identifies the certificate and the connection terms that a node was given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Issue {
    /// Stage of encryption between the node and the others.
    pub(crate) stage: Stage,
    /// Step in the replacement of authorities: who signed the certificate, and who is trusted. See
    /// [`super::Authorities`].
    pub(crate) rung: u32,
    /// Identifier of the set of authorities that signed the certificate.
    pub(crate) lineage: String,
    /// Time at which it was issued, to the second.
    pub(crate) at: Timestamp,
    /// Which connections of clients the node accepts.
    pub(crate) clients: Clients,
}

impl Issue {
    /// Reads the text that [`fmt::Display`] writes; `None` if the text has another form.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('.');
        let (stage, rung) = (parts.next()?, parts.next()?);
        let (lineage, at) = (parts.next()?, parts.next()?);
        Some(Self {
            stage: match stage {
                "accept" => Stage::Accept,
                "speak" => Stage::Speak,
                "require" => Stage::Require,
                _ => return None,
            },
            // Nodes report what their Secrets say, which others can change; counting on from it must not overflow.
            rung: rung.parse::<u16>().ok()?.into(),
            lineage: lineage.to_owned(),
            at: Timestamp::from_second(at.parse().ok()?).ok()?,
            clients: match parts.next()? {
                "accept" => Clients::Accept,
                "require" => Clients::Require,
                "known" => Clients::Known,
                _ => return None,
            },
        })
    }
}

impl fmt::Display for Issue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stage = match self.stage {
            Stage::Accept => "accept",
            Stage::Speak => "speak",
            Stage::Require => "require",
        };
        let clients = match self.clients {
            Clients::Accept => "accept",
            Clients::Require => "require",
            Clients::Known => "known",
        };
        let (rung, lineage, at) = (self.rung, &self.lineage, self.at.as_second());
        write!(f, "{stage}.{rung}.{lineage}.{at}.{clients}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_issue_is_read_as_it_is_written() {
        let issue = Issue {
            stage: Stage::Speak,
            rung: 4,
            lineage: "0707".into(),
            at: Timestamp::from_second(1_800_000_000).unwrap(),
            clients: Clients::Require,
        };
        assert_eq!(issue.to_string(), "speak.4.0707.1800000000.require");
        assert_eq!(Issue::parse(&issue.to_string()), Some(issue));
        for text in [
            "",
            "speak",
            "talk.4.0707.1.accept",
            "speak.x.0707.1.accept",
            "speak.4.0707.x.accept",
            "speak.4294967295.0707.1.accept",
        ] {
            assert_eq!(Issue::parse(text), None, "{text}");
        }
    }
}
