//! The command line.

use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use annulus_client::{Client, ClientError, ClientOptions, Key, KeyspaceName, Login, Routing, Tls};
use clap::{Parser, Subcommand};
use futures::future::join_all;

use crate::exit::UsageError;
use crate::output::Format;
use crate::secret::Secret;
use crate::{
    accept_loss, admin, backup, bench, completion, delete, dev, endpoint, get, hot, keyspace, list,
    lock, node, put, ring, status, text,
};

/// Annulus: a distributed key-value store without a leader.
///
/// Any node serves every key. Start with a local ring:
///
///   annulus dev &
///   annulus put greeting hello
///   annulus get greeting
#[derive(Debug, Parser)]
#[command(name = "annulus", version, verbatim_doc_comment, after_help = AFTER_HELP)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(crate) connection: Connection,

    /// Output format.
    #[arg(
        short,
        long,
        global = true,
        help_heading = GLOBAL,
        value_enum,
        default_value_t,
        value_name = "FORMAT"
    )]
    pub(crate) output: Format,

    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The heading of these options in the help of each command.
const GLOBAL: &str = "Options of all commands";

const AFTER_HELP: &str = "\
Exit codes: 0 done, 1 failed, 2 wrong usage, 3 not found, 4 quorum unavailable or timeout,
5 a condition does not hold. `annulus lock` ends as its command does.
Set ANNULUS_ENDPOINT=HOST:PORT instead of giving --endpoint each time.
Set ANNULUS_LOG=debug to see each attempt.";

/// What to do.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Get(get::Get),
    Put(put::Put),
    Delete(delete::Delete),
    List(list::List),
    Lock(lock::LockArgs),
    #[command(subcommand)]
    Keyspace(keyspace::Keyspace),
    Status(status::StatusArgs),
    Hot(hot::Hot),
    Ring(ring::Ring),
    Node(node::NodeArgs),
    #[command(subcommand)]
    Backup(backup::Backup),
    AcceptLoss(accept_loss::AcceptLoss),
    Bench(bench::Bench),
    Completion(completion::Completion),
    Dev(dev::Dev),
    Drain(dev::Drain),
    #[command(subcommand)]
    Move(dev::Move),
}

/// Where the cluster is.
#[derive(Debug, clap::Args)]
pub(crate) struct Connection {
    /// A node's client gRPC address; any node will do, and the port is 9600 where none is given. By
    /// default $ANNULUS_ENDPOINT, else 127.0.0.1:9600 if something listens there, else the first
    /// running node of the local ring (`annulus dev`).
    // Read from the environment by `endpoint`: clap would show the option as required in usages.
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "HOST:PORT", value_parser = endpoint::parse)]
    endpoint: Option<String>,

    /// Uses TLS, and trusts nodes whose certificate is signed by a CA in this file. Default: $ANNULUS_CA, which holds
    /// CA certificates as PEM, or the path of such a file.
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    ca: Option<PathBuf>,

    /// Takes user, password and CA certificate from a KVUser's Secret, which `kubectl` reads, and the address, too,
    /// where no port is forwarded. By default credentials come from the environment: $ANNULUS_USER and
    /// $ANNULUS_PASSWORD, $ANNULUS_TOKEN_FILE, or $ANNULUS_CERTIFICATE and $ANNULUS_CERTIFICATE_KEY.
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "[NAMESPACE/]NAME")]
    from_secret: Option<String>,

    // The file of `--ca` is read once, because it may be a pipe.
    #[arg(skip)]
    given_tls: OnceLock<Option<Tls>>,

    // It is read once.
    #[arg(skip)]
    secret: OnceLock<Secret>,

    #[arg(skip)]
    usual: endpoint::Usual,

    // Known once it is known where requests go.
    #[arg(skip)]
    local: OnceLock<Option<dev::LocalUser>>,

    /// Timeout of one request, retries included, such as 500ms or 2s; a bare number is seconds. By
    /// default 5s, and 2s for what `status`, `node`, `hot` and `ring plan` ask of each node.
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "TIME", value_parser = text::duration)]
    timeout: Option<Duration>,
}

impl Connection {
    /// Returns how long a single node may take to report on itself.
    pub(crate) fn node_timeout(&self) -> Duration {
        self.timeout.unwrap_or(admin::NODE_TIMEOUT)
    }

    /// A client that sends its requests to the endpoint: for a single request nothing is won by
    /// looking for an owner first, and only the endpoint may be reachable.
    pub(crate) async fn client(&self) -> anyhow::Result<Client> {
        self.client_with(Routing::Endpoint, |_| {}).await
    }

    /// A client for what goes on while nodes come and go: it asks the keys' owners, and others where those fail. Where only the
    /// endpoint can be reached, that.
    pub(crate) async fn lasting_client(&self) -> anyhow::Result<Client> {
        self.client_with(self.best_routing().await?, |_| {}).await
    }

    /// A client like [`Self::lasting_client`] for small requests that must not be late. Its attempts are short even if
    /// only the endpoint can be reached: a new connection may lead to another node.
    pub(crate) async fn punctual_client(&self) -> anyhow::Result<Client> {
        let short = ClientOptions::default().attempt_timeout;
        let routing = self.best_routing().await?;
        self.client_with(routing, |it| it.attempt_timeout = short)
            .await
    }

    /// A client with the options of the command line, as `adjust` changes them.
    pub(crate) async fn client_with(
        &self,
        routing: Routing,
        adjust: impl FnOnce(&mut ClientOptions),
    ) -> anyhow::Result<Client> {
        let endpoint = self.endpoint().await?;
        let mut options = self.options(routing)?;
        adjust(&mut options);
        Ok(Client::connect([endpoint], options).await?)
    }

    /// To the owners, if any node can be reached by the address that the ring has of it, unlike through a forwarded port.
    pub(crate) async fn best_routing(&self) -> anyhow::Result<Routing> {
        let ring = self.client().await?.ring().await?;
        let nodes = ring.nodes().iter();
        let tried = nodes.map(|node| endpoint::is_listening(&node.addresses.grpc));
        if join_all(tried).await.contains(&true) {
            return Ok(Routing::Owner);
        }
        Ok(Routing::Endpoint)
    }

    /// Where requests go. To be asked before [`Self::options`] and [`Self::caller`]: who asks a local ring depends on it.
    pub(crate) async fn endpoint(&self) -> Result<String, UsageError> {
        let endpoint = self.given_or_usual().await?;
        if self.local.get().is_none() {
            let user = dev::user_at(&endpoint);
            let user = user.map_err(|error| UsageError(format!("{error:#}")))?;
            self.local.get_or_init(|| user);
        }
        Ok(endpoint)
    }

    /// The given endpoint and no other, or one of the usual ones.
    async fn given_or_usual(&self) -> Result<String, UsageError> {
        if let Some(given) = &self.endpoint {
            return Ok(given.clone());
        }
        if let Some(secret) = self.secret()? {
            return Ok(self.usual.forwarded_or(secret.endpoint()?).await);
        }
        match std::env::var(endpoint::VARIABLE) {
            Ok(given) if !given.is_empty() => endpoint::parse(&given)
                .map_err(|why| UsageError(format!("{}={given}: {why}", endpoint::VARIABLE))),
            _ => Ok(self.usual.endpoint(dev::usual_nodes).await),
        }
    }

    /// The client's options.
    fn options(&self, routing: Routing) -> Result<ClientOptions, UsageError> {
        let defaults = ClientOptions::default();
        let timeout = self.timeout.unwrap_or(defaults.timeout);
        let attempt_timeout = match routing {
            Routing::Owner => defaults.attempt_timeout,
            // No other node could take over, and a large value may need all of the time.
            Routing::Endpoint => timeout,
        };
        Ok(ClientOptions {
            routing,
            timeout,
            attempt_timeout,
            tls: self.tls()?,
            login: self.login()?,
            ..defaults
        })
    }

    /// How requests are encrypted; `None`: they are not.
    pub(crate) fn tls(&self) -> Result<Option<Tls>, UsageError> {
        let given = self.given_tls()?;
        let given = given.or_else(|| Some(self.local()?.tls.clone()));
        Ok(given.or_else(of_this_node))
    }

    /// Returns the encryption that the options, the Secret or the environment ask for.
    fn given_tls(&self) -> Result<Option<Tls>, UsageError> {
        if let Some(given) = self.given_tls.get() {
            return Ok(given.clone());
        }
        let secret = self.secret()?;
        let variable = |name: &str| {
            let ca = self.ca.as_ref().filter(|_| name == "ANNULUS_CA");
            let given = ca.map(|file| file.to_string_lossy().into_owned());
            // A Secret alone says who asks, but that of a cluster with a certificate of its own names no authority.
            let may_inherit = secret.is_none() || matches!(name, "ANNULUS_CA" | "ANNULUS_TLS_HOST");
            given
                .or_else(|| secret?.get(name).ok())
                .or_else(|| std::env::var(name).ok().filter(|_| may_inherit))
        };
        let given = Tls::from_variables(variable).map_err(|error| match &self.ca {
            Some(file) => UsageError(format!("--ca {}: {error}", file.display())),
            None => UsageError(error.to_string()),
        })?;
        Ok(self.given_tls.get_or_init(|| given).clone())
    }

    /// Who asks nodes for all their keys.
    pub(crate) fn caller(&self) -> Result<admin::Caller, UsageError> {
        Ok(admin::Caller {
            tls: self.tls()?,
            login: self.login()?,
        })
    }

    fn login(&self) -> Result<Option<Login>, UsageError> {
        let refused = |error: ClientError| UsageError(error.to_string());
        let given = match self.secret()? {
            Some(secret) => secret.login()?,
            None => Login::from_env()
                .map_err(refused)?
                .or_else(|| Some(self.local()?.login.clone())),
        };
        let tls = self.tls()?;
        given
            .map(|login| login.only_with(tls.as_ref()))
            .transpose()
            .map_err(refused)
    }

    /// Who asks the local ring, if requests go there and it wants to know.
    fn local(&self) -> Option<&dev::LocalUser> {
        self.local.get()?.as_ref()
    }

    fn secret(&self) -> Result<Option<&Secret>, UsageError> {
        let Some(name) = &self.from_secret else {
            return Ok(None);
        };
        if self.secret.get().is_none() {
            let read = Secret::read(name)?;
            self.secret.get_or_init(|| read);
        }
        Ok(self.secret.get())
    }
}

/// Returns the certificate of the node in whose pod the command runs, with which it sees the state of the cluster. `None`
/// elsewhere.
fn of_this_node() -> Option<Tls> {
    let directory = PathBuf::from(std::env::var_os("ANNULUS_NODE_TLS_DIR")?);
    let read = |name| std::fs::read(directory.join(name)).ok();
    let tls = Tls::showing(&read("ca.crt")?, &read("tls.crt")?, &read("tls.key")?).ok()?;
    // Clients may be shown a certificate whose authority the node does not know, or that has expired.
    let shows_another = std::env::var_os("ANNULUS_NODE_CLIENT_TLS_DIR").is_some();
    Some(if shows_another {
        tls.for_host(annulus_tls::SITE_HOST)
    } else {
        tls
    })
}

/// Which key.
#[derive(Debug, clap::Args)]
pub(crate) struct KeyArgs {
    /// The key: 1 to 256 characters.
    #[arg(value_parser = text::key)]
    pub(crate) key: Key,

    /// The keyspace: `kv` keeps concurrent values as siblings, `data` lets the last writer win.
    #[arg(long, default_value = "kv", value_name = "NAME", value_parser = KeyspaceName::new)]
    pub(crate) keyspace: KeyspaceName,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_given_endpoint_is_taken_whether_or_not_somebody_listens_there() {
        let args = Args::parse_from(["annulus", "status", "--endpoint", "127.0.0.1:1"]);
        assert_eq!(args.connection.endpoint().await.unwrap(), "127.0.0.1:1");
    }

    #[test]
    fn a_request_to_the_endpoint_has_all_of_the_time_for_its_first_attempt() {
        let args = Args::parse_from(["annulus", "status", "--timeout", "60s"]);
        let options = args.connection.options(Routing::Endpoint).unwrap();
        assert_eq!(options.attempt_timeout, Duration::from_secs(60));
    }

    #[test]
    fn a_file_without_authorities_is_named() {
        let args = Args::parse_from(["annulus", "status", "--ca", "/dev/null"]);
        let UsageError(said) = args.connection.tls().unwrap_err();
        assert!(said.contains("--ca /dev/null"), "{said}");
    }

    #[test]
    fn the_file_with_authorities_is_read_once() {
        let (from, until) = (Duration::ZERO, Duration::from_secs(4_000_000_000));
        let made = annulus_tls::Authority::make("test", annulus_tls::Lifetime { from, until });
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, made.unwrap().1.certificate).unwrap();
        let args = Args::parse_from(["annulus", "status", "--ca", file.path().to_str().unwrap()]);
        args.connection.tls().unwrap();
        drop(file);
        args.connection.tls().unwrap();
    }

    #[test]
    fn the_version_is_the_program_s() {
        let said = Args::try_parse_from(["annulus", "-V"]).unwrap_err();
        let own = concat!("annulus ", env!("CARGO_PKG_VERSION"));
        assert_eq!(said.to_string().trim(), own);
    }
}
