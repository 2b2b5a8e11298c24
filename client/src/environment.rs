//! Creates a client from the environment variables of an application.

use crate::client::Client;
use crate::error::ClientError;
use crate::login::Login;
use crate::options::ClientOptions;
use crate::tls::Tls;

/// Environment variable with the `host:port` of a node or of the Service in front of the nodes.
const ENDPOINT: &str = "ANNULUS_ENDPOINT";

impl Client {
    /// Connects to the cluster that the environment variables name, with default options. `ANNULUS_ENDPOINT` is the
    /// `host:port` of a node or of the Service in front of the nodes. Connections are encrypted if `ANNULUS_CA` is
    /// set ([`Tls::from_env`]). The credentials are a password or a token ([`Login::from_env`]), or a certificate. They are never
    /// sent unencrypted.
    pub async fn from_env() -> Result<Self, ClientError> {
        let endpoint = std::env::var(ENDPOINT).unwrap_or_default();
        if endpoint.is_empty() {
            let why = format!("{ENDPOINT} is not set; it is to have a HOST:PORT");
            return Err(ClientError::invalid(why));
        }
        let tls = Tls::from_env()?;
        let login = Login::from_env()?.map(|login| login.only_with(tls.as_ref()));
        let options = ClientOptions {
            login: login.transpose()?,
            tls,
            ..ClientOptions::default()
        };
        Self::connect([endpoint], options).await
    }
}
