//! Signs tokens as the API server of Kubernetes does. For tests only.

use std::time::Duration;

use annulus_proto::admin::v1 as pb;
use annulus_tls::{Authority, Lifetime};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use serde_json::{Value, json};

const NAME: &str = "https://kubernetes.default.svc";
const AUDIENCE: &str = "annulus.dev/shop/orders";

/// An issuer of tokens with one key.
#[derive(Debug)]
pub struct TestIssuer {
    id: String,
    key: EncodingKey,
}

impl TestIssuer {
    /// Makes a new key with this id.
    pub fn new(id: &str) -> Self {
        let (from, until) = (Duration::ZERO, Duration::ZERO);
        let made = Authority::make(id, Lifetime { from, until });
        let pem = made.expect("keys can be made").1.key;
        let body: String = pem.lines().filter(|it| !it.starts_with('-')).collect();
        Self {
            id: id.to_owned(),
            key: EncodingKey::from_ec_der(&STANDARD.decode(body).expect("PEM is base64")),
        }
    }

    /// Returns what nodes are told of this issuer.
    pub fn told(&self) -> pb::TokenIssuer {
        let key = Jwk::from_encoding_key(&self.key, Algorithm::ES256);
        let mut key = key.expect("the key is for this algorithm");
        key.common.key_id = Some(self.id.clone());
        pb::TokenIssuer {
            name: NAME.to_owned(),
            audience: AUDIENCE.to_owned(),
            keys: vec![json!(key).to_string()],
        }
    }

    /// Returns a token that counts for an hour from `now`, in seconds since 1970.
    pub fn token(&self, subject: &str, now: u64) -> String {
        self.sign(&Self::claims(subject, now))
    }

    pub(super) fn claims(subject: &str, now: u64) -> Value {
        json!({"iss": NAME, "aud": [AUDIENCE], "sub": subject, "nbf": now, "exp": now + 3600})
    }

    pub(super) fn sign(&self, claims: &Value) -> String {
        let mut header = Header::new(Algorithm::ES256);
        header.kid = Some(self.id.clone());
        encode(&header, claims, &self.key).expect("the key is for this algorithm")
    }
}
