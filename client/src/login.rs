//! Credentials that a client sends.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};

use crate::clock::now;
use crate::error::ClientError;
use crate::tls::Tls;

/// Environment variables with a user's name and password, named as in the Secret that the operator creates.
const USER: &str = "ANNULUS_USER";
const PASSWORD: &str = "ANNULUS_PASSWORD";

/// Environment variable with the path of a file that holds a token.
const TOKEN_FILE: &str = "ANNULUS_TOKEN_FILE";

/// Time after which a token's file is read again. The kubelet renews a token at least two minutes before it expires.
const TOKEN_READ_EVERY: Duration = Duration::from_secs(30);

/// Header in which nodes expect the credentials.
const HEADER: &str = "authorization";

/// Credentials of a user of the cluster: a name and a password, or a token. They are sent with each request, so
/// connections should be encrypted. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Login(Source);

#[derive(Debug, Clone)]
enum Source {
    Password(MetadataValue<Ascii>),
    Token(Arc<TokenFile>),
}

#[derive(Debug)]
struct TokenFile {
    path: PathBuf,
    /// When the file was read last, and the header with the last token that was found there.
    read: Mutex<(Instant, MetadataValue<Ascii>)>,
}

impl Login {
    /// Creates credentials. The name must not be empty or contain a colon.
    pub fn new(user: &str, password: &str) -> Result<Self, ClientError> {
        if user.is_empty() || user.contains(':') {
            let why = format!("{user:?} is not a user name");
            return Err(ClientError::invalid(why));
        }
        let both = STANDARD.encode(format!("{user}:{password}"));
        let header = header("Basic", &both).expect("base64 can stand in a header");
        Ok(Self(Source::Password(header)))
    }

    /// Creates credentials from a file with a token, such as a ServiceAccount's. The file is read again every 30
    /// seconds. Fails if it can't be read now; later, the last token is kept then.
    pub fn from_token_file(path: impl Into<PathBuf>) -> Result<Self, ClientError> {
        let path = path.into();
        let read = Mutex::new((now(), read_token(&path)?));
        Ok(Self(Source::Token(Arc::new(TokenFile { path, read }))))
    }

    /// Reads the credentials from the file that `$ANNULUS_TOKEN_FILE` names, or else from `$ANNULUS_USER` and
    /// `$ANNULUS_PASSWORD`. `None` if none of them is set. Line breaks at their ends are dropped, because Secrets that
    /// were made from files have them.
    pub fn from_env() -> Result<Option<Self>, ClientError> {
        let [file, user, password] = [TOKEN_FILE, USER, PASSWORD].map(|name| {
            let value = std::env::var(name).unwrap_or_default();
            value.trim_end_matches(['\r', '\n']).to_owned()
        });
        if !file.is_empty() {
            return Self::from_token_file(file).map(Some);
        }
        match (&*user, &*password) {
            ("", "") => Ok(None),
            ("", _) | (_, "") => {
                let why = format!("{USER} and {PASSWORD} belong together; one of them is not set");
                Err(ClientError::invalid(why))
            }
            _ => Self::new(&user, &password).map(Some),
        }
    }

    /// Returns these credentials if they would be sent over encrypted connections, and refuses them otherwise.
    pub fn only_with(self, tls: Option<&Tls>) -> Result<Self, ClientError> {
        let why = "a password or a token would be sent unencrypted: set ANNULUS_CA to the CA of the cluster's \
                   certificate, or leave the login out if the cluster has no users";
        tls.map(|_| self).ok_or_else(|| ClientError::invalid(why))
    }

    /// Adds the credentials to a request's metadata, for calls to a node that this library does not make itself.
    pub fn put_on(&self, request: &mut MetadataMap) {
        let header = match &self.0 {
            Source::Password(header) => header.clone(),
            Source::Token(file) => file.header(),
        };
        request.insert(HEADER, header);
    }
}

impl TokenFile {
    fn header(&self) -> MetadataValue<Ascii> {
        let (at, header) = &mut *self.read.lock();
        if now() >= *at + TOKEN_READ_EVERY {
            *at = now();
            match read_token(&self.path) {
                Ok(renewed) => *header = renewed,
                Err(error) => tracing::warn!(%error, "the former token is sent"),
            }
        }
        header.clone()
    }
}

fn read_token(path: &Path) -> Result<MetadataValue<Ascii>, ClientError> {
    let refused =
        |why: &str| ClientError::invalid(format!("read a token from {}: {why}", path.display()));
    let unread = |error: std::io::Error| {
        // Every JSON Web Token begins like this.
        if path.to_string_lossy().starts_with("eyJ") {
            return ClientError::invalid("a token was given in place of the path of its file");
        }
        refused(&error.to_string())
    };
    let token = annulus_tls::text_of(&std::fs::read(path).map_err(unread)?);
    let token = Some(token.trim()).filter(|token| !token.is_empty());
    let header = token.and_then(|token| header("Bearer", token));
    header.ok_or_else(|| refused("there is none"))
}

/// Returns the value of the header, which is left out of logs; `None` if the text can't stand in a header.
fn header(scheme: &str, text: &str) -> Option<MetadataValue<Ascii>> {
    let mut value = MetadataValue::try_from(format!("{scheme} {text}")).ok()?;
    value.set_sensitive(true);
    Some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_sent_as_basic_authentication_and_not_shown() {
        let login = Login::new("cart", "a:b").unwrap();
        let mut request = MetadataMap::new();
        login.put_on(&mut request);
        assert_eq!(request.get(HEADER).unwrap(), "Basic Y2FydDphOmI=");
        assert!(!format!("{login:?}").contains("Y2Fy"), "{login:?}");
        assert!(
            login
                .only_with(None)
                .unwrap_err()
                .message
                .contains("ANNULUS_CA")
        );
        Login::new("ca:rt", "x").unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn a_renewed_token_is_sent_and_a_missing_one_is_not() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("token");
        let refusal = Login::from_token_file(&file).unwrap_err().message;
        assert!(refusal.contains(file.to_str().unwrap()), "{refusal}");
        let refusal = Login::from_token_file(Path::new("eyJh.eyJz.c2ln"))
            .unwrap_err()
            .message;
        assert!(!refusal.contains("c2ln"), "{refusal}");
        std::fs::write(&file, "first\n").unwrap();
        let login = Login::from_token_file(&file).unwrap();
        assert!(!format!("{login:?}").contains("first"), "{login:?}");
        for (written, sent) in [("", "Bearer first"), ("second", "Bearer second")] {
            std::fs::write(&file, written).unwrap();
            tokio::time::advance(TOKEN_READ_EVERY).await;
            let mut request = MetadataMap::new();
            login.put_on(&mut request);
            assert_eq!(request.get(HEADER).unwrap(), sent);
        }
    }
}
