//! Command line flags and environment variables: they override the configuration file.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::thread::available_parallelism;

use clap::Parser;

use crate::config::{Config, ConfigError, LogFormat};

/// The Annulus storage node.
#[derive(Debug, Parser)]
#[command(name = "annulus-node", version, about)]
pub struct Args {
    /// The configuration file (YAML).
    #[arg(long, value_name = "FILE", env = "ANNULUS_NODE_CONFIG")]
    pub config: Option<PathBuf>,
    /// The node's name; as `name` in the file.
    #[arg(long, env = "ANNULUS_NODE_NAME")]
    pub name: Option<String>,
    /// The name of the cluster that the node runs for; as `cluster_name` in the file.
    #[arg(long, value_name = "NAME", env = "ANNULUS_NODE_CLUSTER_NAME")]
    pub cluster_name: Option<String>,
    /// The cluster id of the ring that the node runs for; as `cluster_id` in the file. An empty one counts as not given.
    #[arg(long, value_name = "UUID", env = "ANNULUS_NODE_CLUSTER_ID")]
    pub cluster_id: Option<String>,
    /// The data directory; as `data_dir` in the file.
    #[arg(long, value_name = "DIR", env = "ANNULUS_NODE_DATA_DIR")]
    pub data_dir: Option<PathBuf>,
    /// The file with the cluster's secret for causal contexts; as `context_key_file` in the file.
    #[arg(long, value_name = "FILE", env = "ANNULUS_NODE_CONTEXT_KEY_FILE")]
    pub context_key_file: Option<PathBuf>,
    /// The directory with the node's certificate, its key and the cluster's CA certificate; as `tls_dir` in the file.
    #[arg(long, value_name = "DIR", env = "ANNULUS_NODE_TLS_DIR")]
    pub tls_dir: Option<PathBuf>,
    /// The directory with a separate certificate to present to clients; as `client_tls_dir` in the file.
    #[arg(long, value_name = "DIR", env = "ANNULUS_NODE_CLIENT_TLS_DIR")]
    pub client_tls_dir: Option<PathBuf>,
    /// Lets a node without certificates listen beyond loopback, though it authenticates nobody; as `open` in the file.
    #[arg(long, env = "ANNULUS_NODE_OPEN")]
    pub open: bool,
    /// Where to listen for client gRPC; as `listen.grpc` in the file.
    #[arg(long, value_name = "IP:PORT", env = "ANNULUS_NODE_LISTEN_GRPC")]
    pub listen_grpc: Option<SocketAddr>,
    /// Where to listen for client HTTP; as `listen.http` in the file.
    #[arg(long, value_name = "IP:PORT", env = "ANNULUS_NODE_LISTEN_HTTP")]
    pub listen_http: Option<SocketAddr>,
    /// Where to listen for other nodes; as `listen.peer` in the file.
    #[arg(long, value_name = "IP:PORT", env = "ANNULUS_NODE_LISTEN_PEER")]
    pub listen_peer: Option<SocketAddr>,
    /// Where to listen for the operator and metrics; as `listen.admin` in the file.
    #[arg(long, value_name = "IP:PORT", env = "ANNULUS_NODE_LISTEN_ADMIN")]
    pub listen_admin: Option<SocketAddr>,
    /// Where to listen for Redis clients; as `listen.redis` in the file.
    #[arg(long, value_name = "IP:PORT", env = "ANNULUS_NODE_LISTEN_REDIS")]
    pub listen_redis: Option<SocketAddr>,
    /// Where to listen for Redis Cluster clients; as `listen.redis_cluster` in the file.
    #[arg(
        long,
        value_name = "IP:PORT",
        env = "ANNULUS_NODE_LISTEN_REDIS_CLUSTER"
    )]
    pub listen_redis_cluster: Option<SocketAddr>,
    /// The log level; as `log.level` in the file.
    #[arg(long, env = "ANNULUS_NODE_LOG_LEVEL")]
    pub log_level: Option<String>,
    /// The log format; as `log.format` in the file.
    #[arg(long, value_enum, env = "ANNULUS_NODE_LOG_FORMAT")]
    pub log_format: Option<LogFormat>,
    /// The OTLP/gRPC endpoint for traces; as `traces.endpoint` in the file.
    #[arg(long, value_name = "URL", env = "ANNULUS_NODE_TRACES_ENDPOINT")]
    pub traces_endpoint: Option<String>,
    /// The number of processor cores that the node can count on, 1 to 1024; it starts threads to match. Default: those of the
    /// machine, or the CPU limit of its container.
    #[arg(long, value_name = "NUMBER", env = "ANNULUS_NODE_CORES")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub cores: Option<u16>,
    /// Drains and ends when standard input does, which must be a pipe: so the node does not outlive the process at the
    /// other end.
    #[arg(long)]
    pub until_stdin_ends: bool,
}

impl Args {
    /// Returns the validated configuration: the file's settings, overridden by the flags and environment variables.
    pub fn into_config(self) -> Result<Config, ConfigError> {
        let mut config = match &self.config {
            Some(path) => Config::read(path)?,
            None => Config::parse("")?,
        };
        set(&mut config.name, self.name);
        set(&mut config.cluster_name, self.cluster_name);
        if let Some(id) = self.cluster_id.filter(|id| !id.is_empty()) {
            let wrong = |error: uuid::Error| ConfigError::field("cluster_id", error.to_string());
            config.cluster_id = Some(id.parse().map_err(wrong)?);
        }
        set(&mut config.data_dir, self.data_dir);
        set(&mut config.context_key_file, self.context_key_file);
        set(&mut config.tls_dir, self.tls_dir);
        set(&mut config.client_tls_dir, self.client_tls_dir);
        config.open |= self.open;
        set(&mut config.listen.grpc, self.listen_grpc);
        set(&mut config.listen.http, self.listen_http);
        set(&mut config.listen.peer, self.listen_peer);
        set(&mut config.listen.admin, self.listen_admin);
        set(&mut config.listen.redis, self.listen_redis);
        set(&mut config.listen.redis_cluster, self.listen_redis_cluster);
        set(&mut config.log.level, self.log_level);
        set(&mut config.log.format, self.log_format);
        set(&mut config.traces.endpoint, self.traces_endpoint);
        let cores = self.cores.and_then(|cores| NonZeroUsize::new(cores.into()));
        config.cores = cores.or_else(|| available_parallelism().ok());
        config.validate()?;
        Ok(config)
    }
}

fn set<T>(field: &mut T, given: Option<T>) {
    if let Some(value) = given {
        *field = value;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_count_over_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("node.yaml");
        std::fs::write(&file, "{name: a, data_dir: /d, context_key_file: /k}").unwrap();
        let file = file.to_str().unwrap();
        let args = [
            "annulus-node",
            "--config",
            file,
            "--name",
            "b",
            "--listen-http",
            "[::1]:7",
            "--open",
        ];
        let config = Args::parse_from(args).into_config().unwrap();
        assert_eq!(config.name, "b");
        assert_eq!(config.data_dir.to_str(), Some("/d"));
        assert_eq!(config.listen.http.port(), 7);
    }
}
