//! Reads a user's credentials from a Kubernetes Secret, by `kubectl`.

use std::collections::BTreeMap;
use std::fmt;
use std::process::Command;

use annulus_client::Login;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

use crate::exit::UsageError;

/// Environment variables for an application, by name, as the Secret contains them.
#[derive(Default, Deserialize)]
pub(crate) struct Secret {
    #[serde(default)]
    data: BTreeMap<String, String>,
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.data.keys()).finish()
    }
}

impl Secret {
    /// Reads a Secret by `kubectl`; `name` is `NAME` or `NAMESPACE/NAME`.
    pub(crate) fn read(name: &str) -> Result<Self, UsageError> {
        let refused = |why: &str| UsageError(format!("--from-secret {name}: {}", why.trim()));
        let mut kubectl = Command::new("kubectl");
        kubectl.args(["get", "secret", "--output=json"]);
        let name = match name.split_once('/') {
            Some((namespace, name)) => {
                kubectl.arg(format!("--namespace={namespace}"));
                name
            }
            None => name,
        };
        let answer = kubectl.args(["--", name]).output();
        let answer = answer.map_err(|error| refused(&format!("run kubectl: {error}")))?;
        if !answer.status.success() {
            return Err(refused(&String::from_utf8_lossy(&answer.stderr)));
        }
        serde_json::from_slice(&answer.stdout).map_err(|error| refused(&error.to_string()))
    }

    /// Returns the cluster's endpoint as seen from within Kubernetes.
    pub(crate) fn endpoint(&self) -> Result<String, UsageError> {
        self.get("ANNULUS_ENDPOINT")
    }

    /// Returns the user's name and password; `None` for a user who has only a certificate.
    pub(crate) fn login(&self) -> Result<Option<Login>, UsageError> {
        if !self.data.contains_key("ANNULUS_USER") && self.data.contains_key("ANNULUS_CERTIFICATE")
        {
            return Ok(None);
        }
        let (user, password) = (self.get("ANNULUS_USER")?, self.get("ANNULUS_PASSWORD")?);
        let login = Login::new(&user, &password);
        login
            .map(Some)
            .map_err(|error| UsageError(error.to_string()))
    }

    pub(crate) fn get(&self, variable: &str) -> Result<String, UsageError> {
        let value = self.data.get(variable);
        let value = value.and_then(|value| STANDARD.decode(value).ok());
        let value = value.and_then(|value| String::from_utf8(value).ok());
        value.ok_or_else(|| {
            UsageError(format!(
                "the Secret has no {variable}: is it of a KVUser with a password or a certificate?"
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_is_named() {
        let secret: Secret =
            serde_json::from_str(r#"{"data": {"ANNULUS_ENDPOINT": "b3JkZXJzOjk2MDA="}}"#).unwrap();
        assert_eq!(secret.endpoint().unwrap(), "orders:9600");
        let UsageError(said) = secret.login().unwrap_err();
        assert!(said.contains("ANNULUS_USER"), "{said}");
        assert_eq!(format!("{secret:?}"), r#"{"ANNULUS_ENDPOINT"}"#);
    }
}
