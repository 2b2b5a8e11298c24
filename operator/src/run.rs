//! Composition root: creates the parts of the operator in order, and stops them.

use std::io;
use std::sync::Arc;

use ::http::Request;
use anyhow::Context as _;
use kube::client::{Body, ClientBuilder};
use kube::runtime::events::{Recorder, Reporter};
use kube::{Client, Config};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::util::MapRequestLayer;

use crate::api_requests::asked;
use crate::args::RunArgs;
use crate::cluster_controller::{Admitted, NodeDefaults, Safe, TokenKeys, Zones};
use crate::context::{Backoff, Context, Figures, Turns, Watching};
use crate::keyspace_controller::KeyspaceContext;
use crate::leader_election::Elector;
use crate::metrics::Metrics;
use crate::node_client::GrpcNodeClient;
use crate::watches::{Cache, run_controller, run_keyspaces};
use crate::{clock, entropy, http, telemetry};

/// Runs the operator until SIGTERM or SIGINT, or until it loses its lease. The latter is an error: the process ends,
/// and Kubernetes starts it again as a follower.
pub async fn run(args: RunArgs) -> anyhow::Result<()> {
    telemetry::start(&args.log_level, args.log_format).context("read --log-level")?;
    let metrics = Arc::new(Metrics::new());
    let client = counted_client(&metrics).await?;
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

/// Returns a client of the API server, which is found as in every pod, or by kubectl's configuration. All its requests
/// are counted.
async fn counted_client(metrics: &Arc<Metrics>) -> anyhow::Result<Client> {
    let config = Config::infer().await.context("find the API server")?;
    let builder = ClientBuilder::try_from(config).context("make a client for the API server")?;
    let metrics = metrics.clone();
    let count = MapRequestLayer::new(move |request: Request<Body>| {
        metrics.requested(&asked(request.method(), request.uri()));
        request
    });
    Ok(builder.with_layer(&count).build())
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
            safe: context.safe.clone(),
            now: clock::now,
        };
        let keyspaces = run_keyspaces(
            client.clone(),
            namespace.clone(),
            Arc::new(of_keyspaces),
            metrics.clone(),
            shutdown.clone(),
        );
        let clusters = run_controller(
            client.clone(),
            namespace,
            writers,
            Arc::new(context),
            shutdown.clone(),
        );
        futures::future::join(clusters, keyspaces)
    });
    futures::future::join_all(controllers).await;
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
