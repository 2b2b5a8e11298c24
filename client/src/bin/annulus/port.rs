//! Finds out what listens at an endpoint that is not a node's client port. A node's ports are consecutive (client gRPC,
//! client HTTP, peers, admin, Redis), and the wrong one answers with unhelpful errors.

use std::time::Duration;

use annulus_client::{ClientError, ErrorCode};
use annulus_proto::admin::v1::GetPlacementRequest;
use annulus_proto::kv::v1::GetRingRequest;
use annulus_proto::kv::v1::ring_client::RingClient;
use anyhow::anyhow;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::Code;
use tonic::transport::Endpoint;

use crate::args::Connection;
use crate::{admin, endpoint};

/// Timeout for each probe.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Purpose of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Http,
    OtherNodes,
    Admin,
    Redis,
}

/// Returns a better error if the endpoint is the wrong port, else the given one.
pub(crate) async fn explain(connection: &Connection, error: anyhow::Error) -> anyhow::Error {
    let is_odd = error.downcast_ref::<ClientError>().is_some_and(|error| {
        let code = error.code;
        let odd = [
            ErrorCode::Internal,
            ErrorCode::InvalidArgument,
            ErrorCode::Unavailable,
        ];
        error.attempts > 0 && odd.contains(&code)
    });
    if !is_odd {
        return error;
    }
    let (Ok(address), Ok(None)) = (connection.endpoint().await, connection.tls()) else {
        return error; // what is wrong with an encrypted connection is said already
    };
    if !endpoint::is_listening(&address).await || is_for_clients(&address).await {
        return error;
    }
    match purpose(&address).await {
        Some((purpose, clients)) => {
            let clients = match clients {
                None => below(&address, purpose).await,
                told => told,
            };
            anyhow!(describe(&address, purpose, clients.as_deref()))
        }
        // The port may be the peer port, which may answer no one but other nodes.
        None => match below(&address, Purpose::OtherNodes).await {
            Some(clients) => anyhow!(describe(&address, Purpose::OtherNodes, Some(&clients))),
            None => error.context(format!(
                "{address} takes connections, but does not answer as a node's port for clients does; \
                 if it takes encrypted requests alone, give --ca FILE (docs/operations/security.md)"
            )),
        },
    }
}

/// Returns whether the client gRPC service answers at the address, even with an error.
async fn is_for_clients(address: &str) -> bool {
    let Ok(endpoint) = Endpoint::from_shared(format!("http://{address}")) else {
        return false;
    };
    let mut ring = RingClient::new(endpoint.connect_timeout(ANSWER_TIMEOUT).connect_lazy());
    let asked = ring.get_ring(GetRingRequest::default());
    match timeout(ANSWER_TIMEOUT, asked).await {
        Ok(Ok(_)) => true,
        // Errors of a node carry details, unlike those of other gRPC servers.
        Ok(Err(status)) => !status.details().is_empty() && status.code() != Code::Unimplemented,
        Err(_) => false,
    }
}

/// Returns the purpose of the port, with the node's client address if the node reports it. `None` if no node listens
/// there.
async fn purpose(address: &str) -> Option<(Purpose, Option<String>)> {
    if let Ok(status) = admin::status(address, admin::NODE_TIMEOUT).await {
        return Some((Purpose::Admin, clients_port(address, &status.node_id).await));
    }
    if speaks_http(address).await {
        return Some((Purpose::Http, None));
    }
    if speaks_grpc(address).await {
        return Some((Purpose::OtherNodes, None));
    }
    // Tried last, because gRPC ports wait for more than a greeting.
    speaks_redis(address)
        .await
        .then_some((Purpose::Redis, None))
}

async fn clients_port(admin_port: &str, node: &str) -> Option<String> {
    let placement = admin::placement(admin_port, ANSWER_TIMEOUT).await?;
    let node = placement.node_by_id(node.parse().ok()?)?;
    Some(node.addresses.grpc.clone())
}

/// Returns whether a node's HTTP interface answers: its answers name the node.
async fn speaks_http(address: &str) -> bool {
    let client = reqwest::Client::builder().no_proxy().tls_certs_only([]);
    let Ok(client) = client.timeout(ANSWER_TIMEOUT).build() else {
        return false;
    };
    let answer = client.get(format!("http://{address}/")).send().await;
    answer.is_ok_and(|answer| answer.headers().contains_key("x-annulus-coordinator"))
}

/// Returns whether a server answers a Redis greeting, even with an error.
async fn speaks_redis(address: &str) -> bool {
    let greet = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(b"PING\r\n").await?;
        let mut answer = [0; 5];
        stream.read_exact(&mut answer).await?;
        Ok::<_, std::io::Error>(answer)
    };
    let answer = timeout(ANSWER_TIMEOUT, greet).await;
    matches!(answer, Ok(Ok(answer)) if answer == *b"+PONG" || answer == *b"-NOAU")
}

/// Returns whether any gRPC server answers.
async fn speaks_grpc(address: &str) -> bool {
    let Ok(mut client) = admin::client(address) else {
        return false;
    };
    let asked = client.get_placement(GetPlacementRequest {});
    let answer = timeout(ANSWER_TIMEOUT, asked).await;
    matches!(answer, Ok(Err(status)) if status.code() == Code::Unimplemented)
}

/// Guesses the client port from the port's purpose, as a node's ports are consecutive. Returns it if the client service
/// answers there.
async fn below(address: &str, purpose: Purpose) -> Option<String> {
    let distances: &[u16] = match purpose {
        Purpose::Http => &[1],
        Purpose::OtherNodes => &[2],
        Purpose::Admin => &[3],
        // The second is the port of Redis Cluster.
        Purpose::Redis => &[4, 5],
    };
    let (host, port) = address.rsplit_once(':')?;
    let port = port.parse::<u16>().ok()?;
    for distance in distances {
        let clients = format!("{host}:{}", port.checked_sub(*distance)?);
        if is_for_clients(&clients).await {
            return Some(clients);
        }
    }
    None
}

fn describe(address: &str, purpose: Purpose, clients: Option<&str>) -> String {
    let what = match purpose {
        Purpose::Http => "a node's HTTP port, and this command speaks gRPC",
        Purpose::OtherNodes => "no port for clients, but a node's port for other nodes",
        Purpose::Admin => "a node's port for operators and metrics",
        Purpose::Redis => "a port for clients of Redis, and this command speaks gRPC",
    };
    let instead = clients.map_or_else(
        || "its gRPC port for clients, 9600 by default".to_owned(),
        |address| format!("--endpoint {address}"),
    );
    format!("{address} is {what}; use {instead}")
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_port_for_redis_is_told_from_others() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        for (greeting, expected) in [
            ("+PONG\r\n", true),
            ("-NOAUTH who are you?\r\n", true),
            ("HTTP/1.1 400 Bad Request\r\n\r\n", false),
        ] {
            let answer = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                stream.read_exact(&mut [0; 6]).await.unwrap();
                stream.write_all(greeting.as_bytes()).await.unwrap();
            };
            let (is_redis, ()) = tokio::join!(speaks_redis(&address), answer);
            assert_eq!(is_redis, expected, "{greeting}");
        }
    }

    #[test]
    fn the_port_for_clients_is_named_where_it_can_be_told() {
        let said = describe("[::1]:4000", Purpose::Admin, Some("[::1]:77"));
        assert!(said.ends_with("use --endpoint [::1]:77"), "{said}");
        let said = describe("host:4000", Purpose::Http, None);
        assert!(said.ends_with("9600 by default"), "{said}");
    }
}
