//! Composition root: creates the parts of the operator in order, and stops them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ::http::{Request, Response};
use anyhow::Context as _;
use futures::channel::mpsc;
use futures::future::{OptionFuture, join_all, join3};
use kube::client::{Body, ClientBuilder};
use kube::runtime::events::{Recorder, Reporter};
use kube::runtime::reflector;
use kube::{Client, Config};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::timeout::TimeoutLayer;
use tower::util::{MapRequestLayer, MapResponseLayer};

use crate::api_requests::asked;
use crate::args::RunArgs;
use crate::cluster_controller::{Admitted, NodeDefaults, Safe, TokenKeys, Zones};
use crate::context::{Backoff, Context, Figures, Turns, Watching};
use crate::keyspace_controller::KeyspaceContext;
use crate::leader_election::Elector;
use crate::metrics::Metrics;
use crate::node_client::GrpcNodeClient;
use crate::role_binding::keep_while_needed;
use crate::watches::{Cache, run_controller, run_keyspaces};
use crate::{clock, entropy, http, telemetry};

/// Time in which the API server must begin its answer, with all of kube's retries. It gives up by itself after 60 s.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(65);
/// Longest silence within an answer. Watches may be silent until the API server ends them, after 290 s.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(310);

/// Runs the operator until SIGTERM or SIGINT, or until it loses its lease. The latter is an error: the process ends,
/// and Kubernetes starts it again as a follower.
pub async fn run(args: RunArgs) -> anyhow::Result<()> {
    telemetry::start(&args.log_level, args.log_format).context("read --log-level")?;
    let metrics = Arc::new(Metrics::new());
    // It is found as in every pod, or by kubectl's configuration.
    let api_server = Config::infer().await.context("find the API server")?;
    let client = counted_client(api_server, &metrics)?;
    let (shutdown, tasks) = (CancellationToken::new(), TaskTracker::new());
    stop_on_signals(&shutdown, &tasks)?;
    let serving = http::serve(args.listen, metrics.clone(), shutdown.clone());
    let server = tasks.spawn(stop_all_at_failure(serving, shutdown.clone()));
    // The two are awaited one after the other: at a stop the server ends first, but the work must end before the lease
    // is released.
    let worked = lead(&args, client, &metrics, &shutdown).await;
    shutdown.cancel();
    tasks.close();
    tasks.wait().await;
    let served = server.await.context("serve HTTP")?.context("serve HTTP");
    worked.and(served)
}

/// Returns a client of the API server. All its requests are counted and have timeouts, and its answers set the clock.
///
/// By itself kube waits for ever. A request to a machine that has died would stop a cluster's loop or a watch for good,
/// while the lease is renewed over other connections.
fn counted_client(mut config: Config, metrics: &Arc<Metrics>) -> anyhow::Result<Client> {
    config.read_timeout = Some(SILENCE_TIMEOUT);
    let builder = ClientBuilder::try_from(config).context("make a client for the API server")?;
    let metrics = metrics.clone();
    let count = MapRequestLayer::new(move |request: Request<Body>| {
        metrics.requested(&asked(request.method(), request.uri()));
        request
    });
    let limit = TimeoutLayer::new(ANSWER_TIMEOUT);
    let builder = builder.with_layer(&MapResponseLayer::new(follow_clock));
    Ok(builder.with_layer(&limit).with_layer(&count).build())
}

fn follow_clock<B>(response: Response<B>) -> Response<B> {
    clock::follow(response.headers());
    response
}

/// Stops the operator if the HTTP server fails, because an operator that cannot be probed must not work.
async fn stop_all_at_failure(
    serving: impl Future<Output = io::Result<()>>,
    shutdown: CancellationToken,
) -> io::Result<()> {
    let served = serving.await;
    if served.is_err() {
        shutdown.cancel();
    }
    served
}

/// Waits until this replica leads, then runs the reconcile loops.
async fn lead(
    args: &RunArgs,
    client: Client,
    metrics: &Arc<Metrics>,
    shutdown: &CancellationToken,
) -> anyhow::Result<()> {
    let identity = args.identity.clone().unwrap_or_else(|| {
        let id = uuid::Builder::from_random_bytes(first_half(entropy::random())).into_uuid();
        format!("annulus-operator-{id}")
    });
    if !args.leader_election {
        metrics.leads(true);
        work(args, client, metrics, identity, shutdown).await;
        return Ok(());
    }
    let (namespace, name) = (&args.lease_namespace, &args.lease_name);
    let mut elector = Elector::new(client.clone(), namespace, name, &identity, clock::now);
    tracing::info!(identity, namespace, name, "waiting for the lease");
    if !elector.win(shutdown).await {
        return Ok(());
    }
    tracing::info!(identity, "leading");
    metrics.leads(true);
    // The lease is released only when no run is left that could write.
    let given_up = CancellationToken::new();
    let working = async {
        work(args, client, metrics, identity, shutdown).await;
        given_up.cancel();
    };
    tokio::pin!(working);
    let keeping = elector.keep(&given_up);
    tokio::pin!(keeping);
    tokio::select! {
        () = &mut working => keeping.await.context("give up the lease"),
        lost = &mut keeping => lost.context("keep the lease"),
    }
}

/// Runs the reconcile loops.
async fn work(
    args: &RunArgs,
    client: Client,
    metrics: &Arc<Metrics>,
    identity: String,
    shutdown: &CancellationToken,
) {
    let scopes: Vec<Option<String>> = if args.watch_namespaces.is_empty() {
        vec![None]
    } else {
        args.watch_namespaces.iter().cloned().map(Some).collect()
    };
    let controllers = scopes.into_iter().map(|namespace| {
        let (cache, writers) = Cache::new();
        let reporter = Reporter {
            controller: "annulus-operator".into(),
            instance: Some(identity.clone()),
        };
        let context = Context {
            client: client.clone(),
            cache,
            nodes: GrpcNodeClient,
            recorder: Recorder::new(client.clone(), reporter),
            defaults: NodeDefaults {
                image: args.node_image.clone(),
                pull_policy: args.node_image_pull_policy,
            },
            metrics: metrics.clone(),
            backoff: Backoff::default(),
            watching: Watching::default(),
            figures: Figures::default(),
            turns: Turns::default(),
            admitted: Admitted::default(),
            zones: Zones::default(),
            token_keys: TokenKeys::default(),
            safe: Safe::new(&args.lease_namespace),
            now: clock::now,
            passed: clock::passed,
            random: entropy::random,
        };
        let of_keyspaces = KeyspaceContext {
            client: client.clone(),
            nodes: GrpcNodeClient,
            recorder: context.recorder.clone(),
            safe: context.safe.clone(),
            now: clock::now,
            passed: clock::passed,
            watching: context.watching.clone(),
        };
        let (seen, writer) = reflector::store();
        metrics.follow(seen.clone());
        let seen = (writers.clusters.as_reader(), seen);
        let binding = namespace.as_deref().zip(args.role_binding.as_deref());
        let rights = binding.map(|(namespace, name)| {
            let keeping = keep_while_needed(context.api(namespace), name, seen);
            shutdown.run_until_cancelled(keeping)
        });
        let (ended, endings) = mpsc::unbounded();
        let of_keyspaces = Arc::new(of_keyspaces);
        join3(
            run_controller(
                namespace.clone(),
                writers,
                Arc::new(context),
                ended,
                shutdown.clone(),
            ),
            run_keyspaces(namespace, writer, of_keyspaces, endings, shutdown.clone()),
            OptionFuture::from(rights),
        )
    });
    join_all(controllers).await;
}

fn stop_on_signals(shutdown: &CancellationToken, tasks: &TaskTracker) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("listen for SIGINT")?;
    let shutdown = shutdown.clone();
    tasks.spawn(async move {
        tokio::select! {
            _ = terminate.recv() => tracing::info!("SIGTERM: stopping"),
            _ = interrupt.recv() => tracing::info!("SIGINT: stopping"),
            () = shutdown.cancelled() => {}
        }
        shutdown.cancel();
    });
    Ok(())
}

fn first_half(bytes: [u8; 32]) -> [u8; 16] {
    bytes[..16].try_into().expect("sixteen bytes of thirty-two")
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::time::{pause, timeout};

    use super::*;

    /// Checks that a request fails in time if the API server falls silent after this part of its answer.
    async fn fails_within(limit: Duration, said: &str) {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", server.local_addr().unwrap());
        let mut config = Config::new(address.parse().unwrap());
        config.root_cert = Some(Vec::new()); // the machine may have no authorities
        let client = counted_client(config, &Arc::new(Metrics::new())).unwrap();
        let asking = tokio::spawn(async move { client.apiserver_version().await });
        let (mut connection, _) = server.accept().await.unwrap();
        connection.read_u8().await.unwrap();
        connection.write_all(said.as_bytes()).await.unwrap();
        pause();
        let ended = timeout(limit, asking).await.expect("the request ends");
        assert!(ended.unwrap().is_err());
    }

    #[tokio::test]
    async fn a_request_fails_if_the_api_server_never_answers() {
        fails_within(Duration::from_secs(90), "").await;
    }

    #[tokio::test]
    async fn a_request_fails_if_the_api_server_never_ends_its_answer() {
        let said = "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n{";
        fails_within(Duration::from_mins(15), said).await;
    }
}
