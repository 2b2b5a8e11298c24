//! Opens channels that give up at their first failure to connect, so that it reaches all requests that wait.
//!
//! A channel of tonic gives a failure to connect to one request, and connects anew for the next. With a lost machine
//! each try takes the whole timeout. Most requests would run out of time in the channel's queue, and count as `unknown`
//! although nothing was sent.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use annulus_proto::root_cause;
use hyper::rt::{Read, Write};
use hyper_util::client::legacy::connect::HttpConnector;
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::{ServiceExt as _, service_fn};

use crate::tls::Tls;

/// Why a channel could not connect. Once this is set, all its requests fail unsent, and it has to be replaced.
pub(crate) type NotConnected = Arc<OnceLock<String>>;

/// Returns a channel that connects at its first request, and again after its connection has broken.
///
/// `time` limits the connecting. The endpoint must have no such limit: tonic reports that one as a broken connection.
pub(crate) fn channel(
    (endpoint, address): (&Endpoint, &str),
    tls: Option<&Tls>,
    time: Duration,
) -> (Channel, NotConnected) {
    if let Some(tls) = tls {
        // The dialer's limit ends first, so that the error says whether the address has answered at all.
        let mut dial = tls.dialer.connector(time / 10 * 9, tls.target(address));
        return until_failure(endpoint, move |uri| {
            let dialled = timeout(time, dial(uri));
            let late = move |_| {
                Err(io::Error::other(format!(
                    "no encrypted connection within {time:?}"
                )))
            };
            async move { dialled.await.unwrap_or_else(late) }
        });
    }
    let mut plain = HttpConnector::new();
    plain.set_nodelay(true);
    plain.set_connect_timeout(Some(time));
    until_failure(endpoint, move |uri| plain.clone().oneshot(uri))
}

fn until_failure<Connecting, Stream, Error>(
    endpoint: &Endpoint,
    mut connect: impl FnMut(Uri) -> Connecting + Send + 'static,
) -> (Channel, NotConnected)
where
    Connecting: Future<Output = Result<Stream, Error>> + Send,
    Stream: Read + Write + Send + Unpin,
    Error: std::error::Error + 'static,
{
    let not_connected = NotConnected::default();
    let shared = not_connected.clone();
    let connector = service_fn(move |uri| {
        let (failure, connecting) = (shared.clone(), connect(uri));
        async move {
            let why = match failure.get() {
                Some(why) => why,
                None => match connecting.await {
                    Ok(stream) => return Ok(stream),
                    Err(error) => failure.get_or_init(|| root_cause(&error)),
                },
            };
            Err(io::Error::other(why.clone()))
        }
    });
    let channel = endpoint.connect_with_connector_lazy(connector);
    (channel, not_connected)
}
