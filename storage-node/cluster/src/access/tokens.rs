//! Checks JSON Web Tokens (RFC 7519), such as those of Kubernetes' ServiceAccounts, with the public keys of their
//! issuer. Nobody is asked, so a token counts until it expires. The time is handed in.

use std::collections::HashMap;
use std::sync::Arc;

use annulus_proto::admin::v1 as pb;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header};
use parking_lot::Mutex;
use serde::Deserialize;

use super::login::Token;

/// Signatures that Kubernetes makes and that are checked here. None of them has a secret that both sides share.
const ALGORITHMS: [Algorithm; 3] = [Algorithm::RS256, Algorithm::ES256, Algorithm::ES384];

/// Most bytes of a token. Those of Kubernetes have some 1,200.
pub(super) const MAX_TOKEN_BYTES: usize = 8 << 10;

/// Most seconds until a token expires. One that lasts longer is refused, because nothing revokes a single token.
const MAX_LIFE_SECONDS: u64 = 24 * 3600;

/// Seconds by which the clocks of the issuer and of this node may differ.
const LEEWAY_SECONDS: u64 = 60;

/// Most tokens whose valid signatures are remembered. With one more, all are forgotten, and checked again.
const MAX_REMEMBERED: usize = 10_000;

/// Why a token is refused. Details are told only of tokens that the issuer has signed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum TokenRefused {
    #[error("the token is not signed by a key that this cluster knows")]
    Unsigned,
    #[error("the token is for another audience: ask for one with the audience {0}")]
    Audience(String),
    #[error("the token names another issuer than {0}: ask for a new one")]
    Issuer(String),
    #[error(
        "the token lacks an expiry, an audience, an issuer or a subject: use a projected token, not one from a Secret"
    )]
    Incomplete,
    #[error("the token has expired: send a new one (the kubelet renews its file)")]
    Expired,
    #[error("the token is not valid yet: compare the clocks of this node and of the issuer")]
    Early,
    #[error("the token lasts too long: ask for one of {MAX_LIFE_SECONDS} seconds at most")]
    Lasting,
}

/// What a token says.
#[derive(Debug, Deserialize)]
pub(super) struct Claims {
    /// Who the token was given to: `system:serviceaccount:<namespace>:<name>` for a ServiceAccount.
    pub(super) sub: String,
    /// End of its validity, in seconds since 1970.
    exp: u64,
    /// Beginning of its validity, in seconds since 1970.
    #[serde(default)]
    nbf: u64,
}

/// Checks the tokens of one issuer.
#[derive(Debug)]
pub(super) struct Tokens {
    pub(super) issuer: pb::TokenIssuer,
    /// The issuer's public keys, by their ids.
    keys: HashMap<String, DecodingKey>,
    /// The claims of tokens with valid signatures, by the tokens' hashes: a signature costs more than a read does.
    remembered: Mutex<HashMap<blake3::Hash, Arc<Claims>>>,
}

impl Tokens {
    /// Prepares the keys of an issuer. Keys without an id, or of an unknown kind, are passed over.
    pub(super) fn new(issuer: pb::TokenIssuer) -> Self {
        let keys = issuer.keys.iter().filter_map(|key| {
            let key: Jwk = serde_json::from_str(key).ok()?;
            Some((
                key.common.key_id.clone()?,
                DecodingKey::from_jwk(&key).ok()?,
            ))
        });
        Self {
            keys: keys.collect(),
            remembered: Mutex::default(),
            issuer,
        }
    }

    /// Returns the claims of a token that is valid at this time, in milliseconds since 1970.
    pub(super) fn check(&self, token: &Token, wall_ms: u64) -> Result<Arc<Claims>, TokenRefused> {
        let (claims, now) = (self.claims(token)?, wall_ms / 1000);
        if claims.exp.saturating_add(LEEWAY_SECONDS) < now {
            Err(TokenRefused::Expired)
        } else if claims.nbf > now + LEEWAY_SECONDS {
            Err(TokenRefused::Early)
        } else if claims.exp > now + MAX_LIFE_SECONDS + LEEWAY_SECONDS {
            Err(TokenRefused::Lasting)
        } else {
            Ok(claims)
        }
    }

    fn claims(&self, token: &Token) -> Result<Arc<Claims>, TokenRefused> {
        if let Some(claims) = self.remembered.lock().get(&token.hash) {
            return Ok(claims.clone());
        }
        let claims = Arc::new(self.verify(&token.text)?);
        let mut remembered = self.remembered.lock();
        if remembered.len() >= MAX_REMEMBERED {
            remembered.clear();
        }
        remembered.insert(token.hash, claims.clone());
        Ok(claims)
    }

    /// Checks a token's signature, issuer and audience.
    fn verify(&self, text: &[u8]) -> Result<Claims, TokenRefused> {
        let (key, algorithm) = self.signer(text).ok_or(TokenRefused::Unsigned)?;
        let mut validation = Validation::new(algorithm);
        validation.validate_exp = false; // the library would ask the system's clock
        validation.set_required_spec_claims(&["iss", "aud"]);
        validation.set_issuer(&[&self.issuer.name]);
        validation.set_audience(&[&self.issuer.audience]);
        let decoded = decode::<Claims>(text, key, &validation).map(|token| token.claims);
        // The header was read before, and claims are read only if the signature is valid.
        decoded.map_err(|error| match error.kind() {
            ErrorKind::InvalidAudience => TokenRefused::Audience(self.issuer.audience.clone()),
            ErrorKind::InvalidIssuer => TokenRefused::Issuer(self.issuer.name.clone()),
            ErrorKind::Json(_) | ErrorKind::MissingRequiredClaim(_) => TokenRefused::Incomplete,
            _ => TokenRefused::Unsigned,
        })
    }

    /// Returns the key and the algorithm that a token names, if both are acceptable.
    fn signer(&self, text: &[u8]) -> Option<(&DecodingKey, Algorithm)> {
        if text.len() > MAX_TOKEN_BYTES {
            return None;
        }
        let header = decode_header(text).ok()?;
        let key = self.keys.get(&header.kid?)?;
        ALGORITHMS
            .contains(&header.alg)
            .then_some((key, header.alg))
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use jsonwebtoken::{EncodingKey, Header, encode};
    use serde_json::{Value, json};

    use super::*;
    use crate::access::TestIssuer;

    const NOW: u64 = 1_800_000_000;

    fn check(tokens: &Tokens, text: &str, now: u64) -> Result<String, TokenRefused> {
        let token = Token {
            text: text.into(),
            hash: blake3::hash(text.as_bytes()),
        };
        Ok(tokens.check(&token, now * 1000)?.sub.clone())
    }

    #[test]
    fn a_token_that_was_valid_once_expires_all_the_same() {
        let issuer = TestIssuer::new("1");
        let (tokens, token) = (Tokens::new(issuer.told()), issuer.token("cart", NOW));
        let at = |now| check(&tokens, &token, now);
        assert_eq!(at(NOW), Ok("cart".to_owned()));
        assert!(at(NOW - 60).is_ok() && at(NOW + 3660).is_ok());
        assert_eq!(at(NOW + 3661), Err(TokenRefused::Expired));
        assert_eq!(at(NOW - 61), Err(TokenRefused::Early));
    }

    #[test]
    fn tokens_for_others_and_for_ever_are_refused_with_the_reason() {
        let issuer = TestIssuer::new("1");
        let tokens = Tokens::new(issuer.told());
        let audience = TokenRefused::Audience(issuer.told().audience);
        let renamed = TokenRefused::Issuer(issuer.told().name);
        for (claim, value, refusal) in [
            ("aud", json!(["another"]), audience),
            ("aud", Value::Null, TokenRefused::Incomplete),
            ("iss", json!("another"), renamed),
            ("iss", Value::Null, TokenRefused::Incomplete),
            ("exp", Value::Null, TokenRefused::Incomplete),
            ("exp", json!(NOW + 25 * 3600), TokenRefused::Lasting),
            ("exp", json!(u64::MAX), TokenRefused::Lasting),
            ("more", json!("x".repeat(8 << 10)), TokenRefused::Unsigned),
        ] {
            let mut claims = TestIssuer::claims("cart", NOW);
            claims[claim] = value;
            claims
                .as_object_mut()
                .unwrap()
                .retain(|_, it| !it.is_null());
            let checked = check(&tokens, &issuer.sign(&claims), NOW);
            assert_eq!(checked, Err(refusal), "{claim}");
        }
    }

    #[test]
    fn nobody_makes_a_token_without_the_issuers_key() {
        let issuer = TestIssuer::new("1");
        let mut told = issuer.told();
        let shared = json!({"kty": "oct", "kid": "shared", "k": URL_SAFE_NO_PAD.encode("known")});
        told.keys.extend([shared.to_string(), "odd".to_owned()]);
        let (tokens, claims) = (Tokens::new(told), TestIssuer::claims("admin", NOW));
        let real = issuer.token("cart", NOW);
        check(&tokens, &real, NOW).unwrap();

        let parts: Vec<&str> = real.split('.').collect();
        let body = URL_SAFE_NO_PAD.encode(claims.to_string());
        let unsigned = URL_SAFE_NO_PAD.encode(r#"{"alg":"none","kid":"1"}"#);
        let mut symmetric = Header::new(Algorithm::HS256);
        symmetric.kid = Some("shared".to_owned());
        let known = EncodingKey::from_secret(b"known").unwrap();
        for forged in [
            format!("{}.{body}.{}", parts[0], parts[2]),
            format!("{unsigned}.{body}."),
            encode(&symmetric, &claims, &known).unwrap(),
            TestIssuer::new("1").sign(&claims),
            TestIssuer::new("2").sign(&claims),
            String::new(),
        ] {
            let checked = check(&tokens, &forged, NOW);
            assert_eq!(checked, Err(TokenRefused::Unsigned), "{forged}");
        }
    }
}
