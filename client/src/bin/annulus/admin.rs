//! Calls to the admin ports of nodes: their status, moves, hot keys and copies of partitions.

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_client::{Login, Tls};
use annulus_proto::admin::v1::admin_client::AdminClient;
use annulus_proto::admin::v1::{
    GetMovesRequest, GetMovesResponse, GetPlacementRequest, GetStatusRequest, GetStatusResponse,
    HotKey, ListHotKeysRequest, ListVnodesRequest, NodePhase, Vnode,
};
use annulus_ring::{Node, PartitionId, Placement};
use annulus_tls::{Dialer, Target};
use futures::StreamExt;
use futures::stream;
use tokio::time::timeout;
use tonic::service::Interceptor;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};

/// Largest number of nodes that are asked concurrently.
const MAX_AT_ONCE: usize = 32;

/// Timeout for a connection to a node, and the default for its answer.
pub(crate) const NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// Time after which a silent connection is probed with a ping.
const PING_AFTER: Duration = Duration::from_secs(10);

/// Timeout for the answer to a ping, after which the connection is given up.
///
/// A ping may wait behind the data of a restore, so the command waits as long as the nodes do for theirs.
const PING_WITHIN: Duration = Duration::from_secs(20);

/// Largest answer that is accepted, in bytes; the placement of the largest ring fits.
pub(crate) const MAX_ANSWER_BYTES: usize = 16 << 20;

/// TLS and credentials for reading nodes' copies of keys. Nodes that authenticate clients give these to users only;
/// their status is public.
#[derive(Debug, Clone, Default)]
pub(crate) struct Caller {
    /// TLS configuration; `None`: connections are not encrypted.
    pub(crate) tls: Option<Tls>,
    /// Credentials of the user; `None`: none are sent.
    pub(crate) login: Option<Login>,
}

impl Interceptor for Caller {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(login) = &self.login {
            login.put_on(request.metadata_mut());
        }
        Ok(request)
    }
}

/// Returns a client of the admin service at `address` (`host:port`); it connects at the first call.
pub(crate) fn client(address: &str) -> anyhow::Result<AdminClient<Channel>> {
    Ok(over(endpoint(address)?.connect_lazy()))
}

/// Returns a client of the admin service that presents a certificate, as the operator does.
pub(crate) fn client_by(dialer: &Dialer, address: &str) -> anyhow::Result<AdminClient<Channel>> {
    let target = Target {
        address: address.to_owned(),
        host: None,
        identity: None,
    };
    Ok(over(dialer.connect_lazy(&endpoint(address)?, target)))
}

fn over(channel: Channel) -> AdminClient<Channel> {
    AdminClient::new(channel)
        .max_decoding_message_size(MAX_ANSWER_BYTES)
        .max_encoding_message_size(MAX_ANSWER_BYTES)
}

/// Returns a connection to an admin port that is encrypted as the caller's are; it is made at the first call.
pub(crate) fn channel(address: &str, caller: &Caller) -> anyhow::Result<Channel> {
    let endpoint = endpoint(address)?;
    Ok(match &caller.tls {
        Some(tls) => tls.channel(&endpoint, address),
        None => endpoint.connect_lazy(),
    })
}

fn endpoint(address: &str) -> anyhow::Result<Endpoint> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(NODE_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(PING_AFTER)
        .keep_alive_timeout(PING_WITHIN)
        .keep_alive_while_idle(true);
    Ok(endpoint)
}

/// Returns a node's status, or why there is none.
pub(crate) async fn status(address: &str, within: Duration) -> Result<GetStatusResponse, String> {
    let mut client = client(address).map_err(|error| format!("{error:#}"))?;
    answer_to(client.get_status(GetStatusRequest {}), within).await
}

/// Waits for a node's answer, or says why there is none.
pub(crate) async fn answer_to<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
    within: Duration,
) -> Result<T, String> {
    match timeout(within, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) if status.message().is_empty() => Err(status.code().to_string()),
        Ok(Err(status)) => Err(status.message().to_owned()),
        Err(_) => Err(format!("no answer within {within:?}")),
    }
}

/// Returns the placement that a node holds; `None` if it has none, or does not answer.
pub(crate) async fn placement(address: &str, within: Duration) -> Option<Placement> {
    let mut client = client(address).ok()?;
    let answer = answer_to(client.get_placement(GetPlacementRequest {}), within).await;
    answer.ok()?.placement?.try_into().ok()
}

/// Returns a node's report on its moves, or why there is none.
pub(crate) async fn moves(address: &str, within: Duration) -> Result<GetMovesResponse, String> {
    let mut client = client(address).map_err(|error| format!("{error:#}"))?;
    answer_to(client.get_moves(GetMovesRequest {}), within).await
}

/// Returns a node's hot keys, or why it did not report them.
pub(crate) async fn hot_keys(
    address: &str,
    caller: &Caller,
    within: Duration,
) -> Result<Vec<HotKey>, String> {
    let channel = channel(address, caller).map_err(|error| format!("{error:#}"))?;
    let mut client = AdminClient::with_interceptor(channel, caller.clone());
    let answer = answer_to(client.list_hot_keys(ListHotKeysRequest {}), within).await?;
    Ok(answer.hot_keys)
}

/// Returns a node's vnodes, or why it did not list them.
pub(crate) async fn vnodes(address: &str, within: Duration) -> Result<Vec<Vnode>, String> {
    let mut client = client(address).map_err(|error| format!("{error:#}"))?;
    let answer = answer_to(client.list_vnodes(ListVnodesRequest {}), within).await?;
    Ok(answer.vnodes)
}

/// Returns the partitions whose copies on this node do not answer reads; `None` if it does not list them.
pub(crate) async fn unsound(address: &str, within: Duration) -> Option<BTreeSet<PartitionId>> {
    let vnodes = vnodes(address, within).await.ok()?;
    let silent = vnodes.iter().filter(|vnode| !vnode.serving);
    let ids = silent.filter_map(|vnode| u16::try_from(vnode.partition).ok());
    Some(ids.map(PartitionId).collect())
}

/// A node of the placement with its status, or with the reason why there is none.
pub(crate) type Asked = (Node, Result<GetStatusResponse, String>);

/// Returns every node of the placement with its status, sorted by name.
pub(crate) async fn statuses(placement: &Placement, within: Duration) -> Vec<Asked> {
    ask_all(placement, |address| status(address, within)).await
}

/// Asks every node at its admin address. Returns the nodes with their answers, sorted by name.
pub(crate) async fn ask_all<'a, F: Future>(
    placement: &'a Placement,
    ask: impl Fn(&'a str) -> F,
) -> Vec<(Node, F::Output)> {
    let asked = placement.nodes().iter().map(|node| {
        let answer = ask(node.addresses.admin.as_str());
        async move { (node.clone(), answer.await) }
    });
    let answers = stream::iter(asked).buffer_unordered(MAX_AT_ONCE);
    let mut answers: Vec<(Node, F::Output)> = answers.collect().await;
    answers.sort_by(|(one, _), (other, _)| natural(&one.name).cmp(&natural(&other.name)));
    answers
}

/// Returns a sort key that orders `node-2` before `node-10`.
pub(crate) fn natural(name: &str) -> (&str, u64, &str) {
    let stem = name.trim_end_matches(|c: char| c.is_ascii_digit());
    (stem, name[stem.len()..].parse().unwrap_or(0), name)
}

/// Returns the name of the member with this id; `None` if there is no such member.
pub(crate) fn name_of<'a>(placement: &'a Placement, id: &str) -> Option<&'a str> {
    let node = placement.node_by_id(id.parse().ok()?)?;
    Some(&node.name)
}

/// Returns a node's phase as text for people.
pub(crate) fn phase(status: &GetStatusResponse) -> &'static str {
    match status.phase() {
        NodePhase::Unspecified => "unknown",
        NodePhase::Starting => "starting",
        NodePhase::WaitingForPlacement => "waiting-for-placement",
        NodePhase::Serving => "serving",
        NodePhase::Draining => "draining",
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_silent_connection_is_given_up_well_within_a_minute() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut client = over(channel(&address, &Caller::default()).unwrap());
        let call = tokio::spawn(async move { client.get_status(GetStatusRequest {}).await });
        let (mut silent, _) = listener.accept().await.unwrap();
        silent.read_u8().await.unwrap();
        // Only now, or the time for connecting would pass at once.
        tokio::time::pause();
        let ended = timeout(Duration::from_secs(45), call).await;
        let status = ended.expect("it still waits").unwrap().unwrap_err();
        assert_eq!(status.code(), tonic::Code::Unavailable, "{status}");
    }

    #[test]
    fn numbered_names_are_ordered_by_number() {
        let mut names = ["node-10", "node-2", "a", "node-1"];
        names.sort_by(|one, other| natural(one).cmp(&natural(other)));
        assert_eq!(names, ["a", "node-1", "node-2", "node-10"]);
    }
}
