//! What a client presents to say who it is: a password, a token or a certificate.

use std::sync::Arc;

use annulus_tls::{Identity, Role};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::AUTHORIZATION;
use http::{Extensions, HeaderMap};

use super::tokens::MAX_TOKEN_BYTES;

/// A client's claim to be a user, which has not been checked yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login(pub(super) Proof);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Proof {
    /// A user's name, and the BLAKE3 hash of a password. Hashes are compared in constant time.
    Password(String, blake3::Hash),
    Token(Token),
    /// The name and the mark in a certificate that a trusted authority has signed.
    Certificate(String, String),
    /// A node's certificate, which `annulus status` finds in the node's pod.
    Node,
}

/// A JSON Web Token whose signature has not been checked yet.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Token {{ .. }}")]
pub(super) struct Token {
    pub(super) text: Vec<u8>,
    /// BLAKE3 hash of the text, by which a token that was checked before is found.
    pub(super) hash: blake3::Hash,
}

impl Login {
    /// Returns the login with this name and password. A token may stand for the password, because many clients can
    /// send nothing else. The name does not matter then.
    pub fn new(user: String, password: &[u8]) -> Self {
        // Three parts in base64, of which the first begins with `{"`.
        let parts = password.split(|byte| *byte == b'.');
        if password.starts_with(b"eyJ") && parts.count() == 3 {
            return Self::token(password);
        }
        Self(Proof::Password(user, blake3::hash(password)))
    }

    fn token(text: &[u8]) -> Self {
        // Files with tokens may end with a line break.
        let text = text.trim_ascii();
        // A connection keeps its login. One byte too many is enough for the token to be refused.
        let text = text[..text.len().min(MAX_TOKEN_BYTES + 1)].to_vec();
        let hash = blake3::hash(&text);
        Self(Proof::Token(Token { text, hash }))
    }

    /// Returns whether the login is a token.
    pub fn is_token(&self) -> bool {
        matches!(self.0, Proof::Token(_))
    }

    /// Returns the login of a client whose verified certificate has this identity; `None` if it is the operator's.
    pub fn certified(identity: &Identity) -> Option<Self> {
        match &identity.role {
            Role::User { name, mark } => Some(Self(Proof::Certificate(name.clone(), mark.clone()))),
            Role::Node(_) => Some(Self(Proof::Node)),
            Role::Operator => None,
        }
    }

    /// Reads the login of an HTTP request or a gRPC call: from the header `authorization`, or without one from the
    /// connection's certificate, whose identity is among the extensions. `None`: it is missing or malformed.
    pub fn read(headers: &HeaderMap, extensions: &Extensions) -> Option<Self> {
        let Some(header) = headers.get(AUTHORIZATION) else {
            return Self::certified(extensions.get::<Arc<Identity>>()?);
        };
        let (scheme, rest) = header.to_str().ok()?.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Self::token(rest.as_bytes()));
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }
        let both = String::from_utf8(STANDARD.decode(rest.trim()).ok()?).ok()?;
        let (user, password) = both.split_once(':')?;
        Some(Self::new(user.to_owned(), password.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(header: Option<&str>, certificate: Option<&str>) -> Option<Proof> {
        let (mut headers, mut extensions) = (HeaderMap::new(), Extensions::new());
        headers.extend(header.map(|value| (AUTHORIZATION, value.parse().unwrap())));
        if let Some(uri) = certificate {
            extensions.insert(Arc::new(Identity::parse(uri).unwrap()));
        }
        Login::read(&headers, &extensions).map(|login| login.0)
    }

    #[test]
    fn the_password_is_what_follows_the_first_colon() {
        let encoded = STANDARD.encode("cart:a:b");
        for scheme in ["Basic", "basic"] {
            let login = read(Some(&format!("{scheme} {encoded}")), None);
            let password = Proof::Password("cart".to_owned(), blake3::hash(b"a:b"));
            assert_eq!(login, Some(password));
        }
        let without_colon = format!("Basic {}", STANDARD.encode("cart"));
        for odd in ["", "Basic", "Basic !", "Digest x", &without_colon] {
            assert_eq!(read(Some(odd), None), None, "{odd}");
        }
    }

    #[test]
    fn a_token_comes_as_such_or_as_a_password_and_is_never_shown() {
        let token = read(Some("Bearer eyJa.b.c"), None).unwrap();
        assert_eq!(format!("{token:?}"), "Token(Token { .. })");
        assert_eq!(Login::new("any".to_owned(), b"eyJa.b.c\n").0, token);
    }

    #[test]
    fn a_huge_token_is_not_kept() {
        let huge = [b"eyJ", &vec![b'a'; 1 << 20][..], b".b.c"].concat();
        let Proof::Token(token) = Login::new("any".to_owned(), &huge).0 else {
            panic!("it looks like a token");
        };
        assert_eq!(token.text.len(), MAX_TOKEN_BYTES + 1);
    }

    #[test]
    fn a_users_certificate_counts_if_nothing_else_is_said() {
        let cart = Some("annulus://c/user/cart/1");
        let certified = Proof::Certificate("cart".to_owned(), "1".to_owned());
        assert_eq!(read(None, cart), Some(certified));
        assert_eq!(read(Some("Basic !"), cart), None);
        assert_eq!(read(None, Some("annulus://c/node/cart")), Some(Proof::Node));
        assert_eq!(read(None, Some("annulus://c/operator")), None);
    }
}
