//! Reads the public keys that Kubernetes signs the tokens of ServiceAccounts with. Nodes check tokens with them, and
//! never ask the API server.
//!
//! Every ServiceAccount may read them, by the ClusterRoleBinding `system:service-account-issuer-discovery`.

use std::sync::Arc;
use std::time::Duration;

use annulus_proto::admin::v1::TokenIssuer;
use jiff::{SignedDuration, Timestamp};
use kube::Client;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Time after which the keys are read again.
const READ_EVERY: SignedDuration = SignedDuration::from_secs(60);

/// Time that the API server has for an answer. Users are not revoked meanwhile.
const PATIENCE: Duration = Duration::from_secs(5);

/// Cache of the issuer's name and keys, with the time at which they were read. It is lost with the process.
#[derive(Clone, Default)]
pub(crate) struct TokenKeys(Arc<Mutex<Option<(Timestamp, TokenIssuer)>>>);

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
}

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Value>,
}

impl TokenKeys {
    /// Returns who signs tokens for this audience. If the keys can't be read, returns those that were read last; if
    /// there are none, says why.
    pub(crate) async fn issuer(
        &self,
        audience: String,
        client: &Client,
        now: Timestamp,
    ) -> Result<TokenIssuer, String> {
        let known = self.0.lock().clone();
        let issuer = match known {
            Some((at, known)) if now.duration_since(at).abs() < READ_EVERY => known,
            known => {
                let issuer = read(client).await.or_else(|why| {
                    tracing::warn!(why, "cannot read the keys that tokens are signed by");
                    known.map(|(_, known)| known).ok_or(why)
                })?;
                *self.0.lock() = Some((now, issuer.clone()));
                issuer
            }
        };
        Ok(TokenIssuer { audience, ..issuer })
    }
}

async fn read(client: &Client) -> Result<TokenIssuer, String> {
    let discovery: Discovery = get(client, "/.well-known/openid-configuration").await?;
    let set: KeySet = get(client, "/openid/v1/jwks").await?;
    let mut keys: Vec<String> = set.keys.iter().map(Value::to_string).collect();
    keys.sort_unstable(); // API servers need not agree on the order
    Ok(TokenIssuer {
        name: discovery.issuer,
        audience: String::new(),
        keys,
    })
}

async fn get<T: DeserializeOwned>(client: &Client, path: &str) -> Result<T, String> {
    let request = http::Request::get(path).body(Vec::new());
    let request = request.expect("the path is a valid one");
    let answer = tokio::time::timeout(PATIENCE, client.request(request)).await;
    let answer = answer.map_err(|_| format!("the API server does not answer for {path}"))?;
    answer.map_err(|error| format!("read {path} of the API server: {error}"))
}
