//! Endpoints: parses addresses as people write them, and finds a default when none is given.

use std::iter::{once, once_with};
use std::sync::OnceLock;
use std::time::Duration;

use tokio::io::{self, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Environment variable with the endpoint.
pub(crate) const VARIABLE: &str = "ANNULUS_ENDPOINT";

/// Address to which a cluster's port is usually forwarded.
const FORWARDED: &str = "127.0.0.1:9600";

/// Addresses of the first nodes of a local ring; several, as one or two may be down.
const LOCAL: [&str; 3] = ["127.0.0.1:9700", "127.0.0.1:9800", "127.0.0.1:9900"];

/// Default ports of a node: for clients, and for operators and metrics.
const CLIENT_PORT: u16 = 9600;
const ADMIN_PORT: u16 = 9603;

/// Timeout for connecting to a default endpoint. These are on this machine, which answers at once.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(250);

/// Parses an address as people write it, and returns `host:port`. The port or the host (then this machine) may be left
/// out, and `http://` may come first. An error says what is wrong.
pub(crate) fn parse(text: &str) -> Result<String, String> {
    with_port(text, CLIENT_PORT)
}

/// Parses the address of a node's admin port, by the same rules as `parse`.
pub(crate) fn parse_admin(text: &str) -> Result<String, String> {
    with_port(text, ADMIN_PORT)
}

fn with_port(text: &str, default: u16) -> Result<String, String> {
    let text = text.trim();
    let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
    match scheme {
        "http" | "grpc" => {}
        "https" | "grpcs" => {
            return Err("is to be HOST:PORT alone; --ca FILE turns on TLS".to_owned());
        }
        _ => return Err(format!("{scheme}:// is not understood; give HOST:PORT")),
    }
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    let (host, port) = split(rest)?;
    if host.contains(['/', '?', '#', '@']) || port.contains(['/', '?', '#', '@']) {
        return Err("is more than an address; give HOST:PORT alone".to_owned());
    }
    let port = match port {
        "" => default,
        digits if digits.bytes().all(|byte| byte.is_ascii_digit()) => match digits.parse() {
            Ok(port @ 1..) => port,
            _ => {
                return Err(format!(
                    "port {digits} does not exist; ports are 1 to 65535"
                ));
            }
        },
        other => {
            return Err(format!(
                "{other:?} is not a port; give a number from 1 to 65535"
            ));
        }
    };
    Ok(match host {
        "" => format!("127.0.0.1:{port}"),
        host => format!("{host}:{port}"),
    })
}

/// Splits an address into host and port, either of which may be empty; an IPv6 address keeps its brackets.
fn split(address: &str) -> Result<(&str, &str), String> {
    if address.is_empty() {
        return Err("is empty; give HOST:PORT".to_owned());
    }
    if address.contains(',') {
        return Err("names several nodes; give one, and the others are found".to_owned());
    }
    if address.bytes().all(|byte| byte.is_ascii_digit()) {
        return Ok(("", address)); // as a host, the resolver would read it as an IPv4 address
    }
    if address.starts_with('[') {
        let end = address.find(']').map_or(0, |at| at + 1);
        let (host, port) = address.split_at(end);
        let inner = host.trim_start_matches('[').trim_end_matches(']');
        if inner.parse::<std::net::Ipv6Addr>().is_err() {
            return Err("has no IPv6 address in its brackets; write it as [::1]:9600".to_owned());
        }
        return match port.strip_prefix(':') {
            Some(port) => Ok((host, port)),
            None if port.is_empty() => Ok((host, "")),
            None => Err("has no : between address and port; write it as [::1]:9600".to_owned()),
        };
    }
    let (host, port) = address.split_once(':').unwrap_or((address, ""));
    if port.contains(':') {
        // Ambiguous: `::1:9700` is also a valid IPv6 address without a port.
        return Err(
            "has several colons; write an IPv6 address in brackets, such as [::1]:9600".to_owned(),
        );
    }
    let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
    if let Some(odd) = host.chars().find(|c| !is_name(*c) && !"/?#@".contains(*c)) {
        return Err(format!("has {odd:?} in the host's name; give HOST:PORT"));
    }
    Ok((host, port))
}

/// Finds the default endpoint. A command stays with the cluster that it has found first, even if that is gone later:
/// otherwise a restore whose forwarded port ends would go on in the local ring.
#[derive(Debug, Default)]
pub(crate) struct Usual {
    /// Addresses of the cluster that was found.
    found: OnceLock<Vec<String>>,
}

impl Usual {
    /// Returns a forwarded port, else a node of the local ring in the default directory (`ring` looks its nodes up), else
    /// a node of a local ring elsewhere. If nothing listens, returns the first, so that the request fails with the reason.
    pub(crate) async fn endpoint(&self, ring: impl FnOnce() -> Vec<String>) -> String {
        let forwarded = once(vec![FORWARDED.to_owned()]);
        let elsewhere = once(LOCAL.map(str::to_owned).to_vec());
        let clusters = forwarded.chain(once_with(ring)).chain(elsewhere);
        let found = self.among(clusters).await;
        found.unwrap_or_else(|| FORWARDED.to_owned())
    }

    /// Returns the forwarded port if something has listened there at the first call, else `address`.
    pub(crate) async fn forwarded_or(&self, address: String) -> String {
        self.listening_or(FORWARDED, address).await
    }

    async fn listening_or(&self, preferred: &str, address: String) -> String {
        // The address is not tried: it may be too far away to answer at once.
        let prefers = self.found.get().is_none() && is_listening(preferred).await;
        let chosen = if prefers { preferred } else { &address };
        self.found.get_or_init(|| vec![chosen.to_owned()])[0].clone()
    }

    async fn among(&self, clusters: impl Iterator<Item = Vec<String>>) -> Option<String> {
        if let Some(nodes) = self.found.get() {
            let listening = best_of(nodes).await;
            return listening.or_else(|| nodes.first().cloned());
        }
        for nodes in clusters {
            if let Some(listening) = best_of(&nodes).await {
                self.found.get_or_init(|| nodes);
                return Some(listening);
            }
        }
        None
    }
}

/// Returns the first of a cluster's nodes whose process runs, or else the first that accepts connections.
async fn best_of(nodes: &[String]) -> Option<String> {
    if nodes.len() > 1 {
        for node in nodes {
            if hangs_up(node).await {
                return Some(node.clone());
            }
        }
    }
    first_listening(nodes.iter().cloned()).await
}

/// Returns whether the other side ends a connection that this side has ended. The kernel accepts connections for a
/// process that hangs, but does not end them.
async fn hangs_up(address: &str) -> bool {
    let probe = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.shutdown().await?;
        io::copy(&mut stream, &mut io::sink()).await
    };
    matches!(timeout(CONNECT_TIMEOUT, probe).await, Ok(Ok(_)))
}

/// Returns the first address that accepts connections.
async fn first_listening(addresses: impl Iterator<Item = String>) -> Option<String> {
    for address in addresses {
        if is_listening(&address).await {
            return Some(address);
        }
    }
    None
}

/// Returns whether the address accepts connections, at once.
pub(crate) async fn is_listening(address: &str) -> bool {
    let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
    matches!(connected, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// Port 1 of loopback: nobody listens there.
    const NOBODY: &str = "127.0.0.1:1";

    #[test]
    fn an_address_is_taken_in_every_form_that_leaves_no_doubt() {
        for (text, address) in [
            ("127.0.0.1:9700", "127.0.0.1:9700"),
            ("orders.default.svc", "orders.default.svc:9600"),
            ("localhost:", "localhost:9600"),
            ("9700", "127.0.0.1:9700"),
            (":9700", "127.0.0.1:9700"),
            ("http://127.0.0.1:9700", "127.0.0.1:9700"),
            ("http://orders/", "orders:9600"),
            ("[::1]:9700", "[::1]:9700"),
            ("[::1]", "[::1]:9600"),
            (" 127.0.0.1:9700 ", "127.0.0.1:9700"),
        ] {
            assert_eq!(parse(text).as_deref(), Ok(address), "{text}");
        }
    }

    #[test]
    fn a_wrong_address_is_refused_with_what_is_wrong() {
        for (text, why) in [
            ("", "empty"),
            ("http://", "empty"),
            ("::1:9700", "brackets"),
            ("a:9700,b:9800", "several nodes"),
            ("::1", "brackets"),
            ("[::1:9700", "brackets"),
            ("[::1]9700", "no :"),
            ("127.0.0.1:99999", "99999"),
            (":99999", "99999"),
            (":0", "port 0"),
            (":abc", "abc"),
            ("127.0.0.1:-1", "-1"),
            ("https://127.0.0.1:9700", "TLS"),
            ("redis://127.0.0.1:9700", "redis"),
            ("127.0.0.1:9700/kv/x", "HOST:PORT alone"),
            ("me@host:9700", "HOST:PORT alone"),
            ("my host:9700", "' '"),
        ] {
            let said = parse(text).unwrap_err();
            assert!(said.contains(why), "{text}: {said}");
        }
    }

    #[tokio::test]
    async fn the_first_that_listens_is_taken() {
        let listeners = [
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
        ];
        let [one, other] = listeners
            .each_ref()
            .map(|listener| listener.local_addr().unwrap().to_string());
        let first = async |addresses: [&str; 2]| {
            let addresses = addresses.into_iter().map(str::to_owned);
            first_listening(addresses).await
        };
        assert_eq!(first([&one, &other]).await, Some(one));
        assert_eq!(first([NOBODY, &other]).await, Some(other));
        assert_eq!(first([NOBODY, "127.0.0.1:2"]).await, None);
    }

    #[tokio::test]
    async fn a_node_that_hangs_is_passed_over() {
        let listen = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (hanging, running) = (listen().await, listen().await);
        let nodes = [&hanging, &running].map(|it| it.local_addr().unwrap().to_string());
        let (found, _) = tokio::join!(best_of(&nodes), async { running.accept().await.map(drop) });
        assert_eq!(found.as_ref(), Some(&nodes[1]));
    }

    #[tokio::test]
    async fn a_command_goes_on_with_another_node_but_not_with_another_cluster() {
        let listen = async || {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            (listener.local_addr().unwrap().to_string(), listener)
        };
        let ((first, first_node), (second, second_node)) = (listen().await, listen().await);
        let (other, _other_node) = listen().await;
        let clusters = [vec![first.clone(), second.clone()], vec![other]];
        let usual = Usual::default();
        let find = async || usual.among(clusters.iter().cloned()).await.unwrap();
        assert_eq!(usual.among(once(vec![NOBODY.to_owned()])).await, None);
        assert_eq!(find().await, first);
        drop(first_node);
        assert_eq!(find().await, second);
        drop(second_node);
        assert_eq!(find().await, first);
    }

    #[tokio::test]
    async fn a_command_stays_with_a_secret_s_address_or_with_the_forwarded_port() {
        let forwarder = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let forwarded = forwarder.local_addr().unwrap().to_string();
        let address = || "orders.shop.svc:9600".to_owned();
        let (early, late) = (Usual::default(), Usual::default());
        assert_eq!(early.listening_or(NOBODY, address()).await, address());
        assert_eq!(early.listening_or(&forwarded, address()).await, address());
        assert_eq!(late.listening_or(&forwarded, address()).await, forwarded);
        drop(forwarder);
        assert_eq!(late.listening_or(&forwarded, address()).await, forwarded);
    }
}
