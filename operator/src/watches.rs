//! The watches of the API server: one per kind, limited to the operator's own labels, feeding both the caches and the
//! reconcile loop.
//!
//! kube's stream control is still behind a feature that may change, so it is used in this file only.

#[cfg(test)]
mod listing_test;
mod own_statuses;
mod places;

use std::future::ready;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use futures::channel::mpsc::UnboundedSender;
use futures::future::try_join_all;
use futures::{FutureExt, Stream, StreamExt, TryStreamExt};
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service, ServiceAccount};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::Api;
use kube::runtime::controller::{
    Action, Config as ControllerConfig, Controller, Error as ControllerError,
};
use kube::runtime::reflector::{ObjectRef, Store, store::Writer};
use kube::runtime::utils::Backoff;
use kube::runtime::watcher::Event;
use kube::runtime::{PredicateConfig, WatchStreamExt, watcher};
use kube::{Client, Resource, ResourceExt};
use thiserror::Error;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::cluster_controller::{ReconcileError, no_cluster, on_error, reconcile, refuse_users};
use crate::context::Context;
use crate::crd::{KVCluster, KVKeyspace, KVNode, KVRing, KVUser};
use crate::keyspace_controller::{
    KeyspaceContext, KeyspaceError, on_keyspace_error, reconcile_keyspace,
};
use crate::names;
use crate::node_client::{KeyspaceClient, NodeClient};
use crate::objects::Namespaced;
use crate::watches::own_statuses::SeenNodes;
use crate::watches::places::Places;

/// Most clusters that are reconciled at the same time, including those that wait for their turn.
const CONCURRENT_CLUSTERS: u16 = 16;
/// Longest time that a run waits for the caches to be filled.
const SYNC_TIMEOUT: Duration = Duration::from_secs(20);

/// Error if the caches are not filled in time, because the API server is slow, or does not let the operator watch.
#[derive(Debug, Error)]
#[error("the watches are not synced after {} s: does the operator have its RBAC rules, and are the CRDs installed?", SYNC_TIMEOUT.as_secs())]
pub(crate) struct NotSynced;

/// Cache of the objects that the watches have seen.
pub(crate) struct Cache {
    /// KVNodes.
    pub(crate) nodes: Store<KVNode>,
    /// Pods.
    pub(crate) pods: Store<Pod>,
    /// PersistentVolumeClaims.
    pub(crate) claims: Store<PersistentVolumeClaim>,
    /// Services.
    pub(crate) services: Store<Service>,
    /// ConfigMaps.
    pub(crate) config_maps: Store<ConfigMap>,
    /// PodDisruptionBudgets.
    pub(crate) budgets: Store<PodDisruptionBudget>,
    /// ServiceAccounts.
    pub(crate) service_accounts: Store<ServiceAccount>,
    /// KVUsers. Runs do not wait for these, because a cluster without users does not need their CRD.
    pub(crate) users: Store<KVUser>,
    /// CronJobs. Runs do not wait for these, because clusters must heal even if the operator may not watch them.
    pub(crate) cron_jobs: Store<CronJob>,
}

/// The parts of a [`Cache`] that the watches write to.
#[derive(Default)]
pub(crate) struct CacheWriters {
    pub(crate) clusters: Writer<KVCluster>,
    pub(crate) nodes: Writer<KVNode>,
    pub(crate) pods: Writer<Pod>,
    pub(crate) claims: Writer<PersistentVolumeClaim>,
    pub(crate) services: Writer<Service>,
    pub(crate) config_maps: Writer<ConfigMap>,
    pub(crate) budgets: Writer<PodDisruptionBudget>,
    pub(crate) service_accounts: Writer<ServiceAccount>,
    pub(crate) users: Writer<KVUser>,
    pub(crate) cron_jobs: Writer<CronJob>,
}

impl Cache {
    /// Returns an empty cache, and the part that the watches write to.
    pub(crate) fn new() -> (Self, CacheWriters) {
        let writers = CacheWriters::default();
        let cache = Self {
            nodes: writers.nodes.as_reader(),
            pods: writers.pods.as_reader(),
            claims: writers.claims.as_reader(),
            services: writers.services.as_reader(),
            config_maps: writers.config_maps.as_reader(),
            budgets: writers.budgets.as_reader(),
            service_accounts: writers.service_accounts.as_reader(),
            users: writers.users.as_reader(),
            cron_jobs: writers.cron_jobs.as_reader(),
        };
        (cache, writers)
    }

    /// Waits until every kind has been listed once. With incomplete caches the operator would take existing objects for
    /// missing.
    pub(crate) async fn wait_until_synced(&self) -> Result<(), NotSynced> {
        let all = try_join_all([
            filled(&self.nodes).boxed(),
            filled(&self.pods).boxed(),
            filled(&self.claims).boxed(),
            filled(&self.services).boxed(),
            filled(&self.config_maps).boxed(),
            filled(&self.budgets).boxed(),
            filled(&self.service_accounts).boxed(),
        ]);
        match timeout(SYNC_TIMEOUT, all).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(NotSynced),
        }
    }
}

/// Waits until a kind has been listed once. Fails if its watch has ended before.
async fn filled<K: Namespaced>(store: &Store<K>) -> Result<(), NotSynced> {
    store.wait_until_ready().await.map_err(|_| NotSynced)
}

/// Runs the reconcile loop for one namespace, or for all, until `shutdown`. Clusters that are gone are sent to `ended`.
pub(crate) async fn run_controller<N: NodeClient>(
    namespace: Option<String>,
    writers: CacheWriters,
    context: Arc<Context<N>>,
    ended: UnboundedSender<ObjectRef<KVCluster>>,
    shutdown: CancellationToken,
) {
    let client = context.client.clone();
    let scope = Scope { client, namespace };
    let clusters = writers.clusters.as_reader();
    let changes = scope.changed(writers.clusters);
    let rings = scope.events::<KVRing>(own_objects()).touched_objects();
    let (latest, telling) = (clusters.clone(), Mutex::new(()));
    controller(changes, clusters)
        .watches_stream(scope.reflected_nodes(writers.nodes), cluster_of)
        .watches_stream(scope.reflected(writers.pods), cluster_of)
        .watches_stream(scope.reflected(writers.claims), cluster_of)
        .watches_stream(scope.reflected(writers.services), cluster_of)
        .watches_stream(scope.reflected(writers.config_maps), cluster_of)
        .watches_stream(scope.reflected(writers.budgets), cluster_of)
        .watches_stream(scope.reflected(writers.service_accounts), cluster_of)
        .watches_stream(scope.reflected_users(writers.users), cluster_of_user)
        .watches_stream(scope.reflected(writers.cron_jobs), cluster_of)
        .watches_stream(rings, cluster_of)
        .graceful_shutdown_on(shutdown.cancelled_owned())
        .run(
            move |cluster, context| in_turn(cluster, latest.clone(), context),
            on_error::<N>,
            context.clone(),
        )
        .inspect(|result| {
            if let Err(ControllerError::ObjectNotFound(cluster)) = result {
                let namespace = cluster.namespace.as_deref().unwrap_or_default();
                // Nobody listens any more during a shutdown.
                let _ = ended.unbounded_send(ObjectRef::new(&cluster.name).within(namespace));
            }
        })
        // Concurrently, because no run may wait for what is written here.
        .for_each_concurrent(None, |result| note(result, &telling, &context))
        .await;
}

/// Runs the loop of KVKeyspaces for one namespace, or for all, until `shutdown`. `ended`: clusters that are gone.
pub(crate) async fn run_keyspaces<N: KeyspaceClient>(
    namespace: Option<String>,
    writer: Writer<KVKeyspace>,
    context: Arc<KeyspaceContext<N>>,
    ended: impl Stream<Item = ObjectRef<KVCluster>> + Send + 'static,
    shutdown: CancellationToken,
) {
    let client = context.client.clone();
    let scope = Scope { client, namespace };
    let (keyspaces, all) = (writer.as_reader(), writer.as_reader());
    let bereft = ended.flat_map(move |cluster| {
        let own = all.state_filter(|keyspace| cluster_of_keyspace(keyspace) == cluster);
        futures::stream::iter(own).map(|keyspace| Ok(Arc::unwrap_or_clone(keyspace)))
    });
    let changes = futures::stream::select(scope.changed(writer), bereft);
    let waiting = Arc::new(KeyspaceRuns {
        places: Places::new(),
        latest: keyspaces.clone(),
        shutdown: shutdown.clone(),
    });
    let run = move |keyspace, context| waiting.clone().in_place(keyspace, context);
    controller(changes, keyspaces)
        .with_config(ControllerConfig::default()) // without a limit: `Places` has it
        .graceful_shutdown_on(shutdown.cancelled_owned())
        .run(run, on_keyspace_error::<N>, context)
        .for_each(|result| {
            match result {
                // Failed runs are logged where the delay before the next one is known. Missing objects were deleted,
                // which is no error.
                Ok(_)
                | Err(ControllerError::ReconcilerFailed(..) | ControllerError::ObjectNotFound(_)) =>
                    {}
                Err(error) => tracing::warn!(%error, "a watch fails and is tried again"),
            }
            ready(())
        })
        .await;
}

/// Everything that a run of a KVKeyspace needs while it waits for its place.
struct KeyspaceRuns {
    places: Places,
    latest: Store<KVKeyspace>,
    shutdown: CancellationToken,
}

impl KeyspaceRuns {
    /// Waits for a place, then runs the keyspace's reconcile loop. A shutdown ends the wait, without a run.
    async fn in_place<N: KeyspaceClient>(
        self: Arc<Self>,
        keyspace: Arc<KVKeyspace>,
        context: Arc<KeyspaceContext<N>>,
    ) -> Result<Action, KeyspaceError> {
        let cluster = cluster_of_keyspace(&keyspace);
        let place = self
            .shutdown
            .run_until_cancelled(self.places.take(cluster))
            .await;
        // The keyspace may have changed while it waited, or be gone.
        match (&place, self.latest.get(&ObjectRef::from_obj(&*keyspace))) {
            (Some(_), Some(keyspace)) => reconcile_keyspace(keyspace, context).await,
            _ => Ok(Action::await_change()),
        }
    }
}

/// Returns a controller for these objects. Each of its watches must back off by itself.
///
/// The debouncing of kube's scheduler is not used, because it could delay a run for ever while objects keep changing.
/// `Turns` keeps the runs apart instead.
fn controller<K: Namespaced>(changes: impl Watch<K>, store: Store<K>) -> Controller<K> {
    // All other watches go on when one fails. By default kube pauses them all for up to a minute at each error: after a
    // restart of the API server, a dozen watches would take a quarter of an hour to come back.
    let no_pause = NeverReset(std::iter::repeat(Duration::ZERO));
    Controller::for_stream(changes, store)
        .with_config(ControllerConfig::default().concurrency(CONCURRENT_CLUSTERS))
        .trigger_backoff(no_pause)
}

/// Pauses one watch for longer after each error, and starts anew only after two minutes without one.
///
/// By default kube starts anew at each event, also at the one that announces a list. So it would repeat a list that
/// fails every second, for ever.
type GrowingPause = NeverReset<watcher::DefaultBackoff>;

/// A series of pauses that kube can't start anew.
#[derive(Default)]
struct NeverReset<P>(P);

impl<P: Iterator<Item = Duration>> Iterator for NeverReset<P> {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        self.0.next()
    }
}

impl<P: Iterator<Item = Duration> + Send + Sync + Unpin> Backoff for NeverReset<P> {
    fn reset(&mut self) {}
}

/// Waits for the cluster's turn, then runs its reconcile loop.
async fn in_turn<N: NodeClient>(
    cluster: Arc<KVCluster>,
    clusters: Store<KVCluster>,
    context: Arc<Context<N>>,
) -> Result<Action, ReconcileError> {
    let reference = ObjectRef::from_obj(&*cluster);
    sleep_until(context.turns.next(&reference, Instant::now())).await;
    // The cluster may have changed while it waited. One that was deleted is not reconciled.
    match clusters.get(&reference) {
        Some(cluster) => reconcile(cluster, context).await,
        None => Ok(Action::await_change()),
    }
}

/// Logs the result of a run, or the error of a watch. Users whose cluster does not exist are told so.
///
/// `telling` is held meanwhile. Each status that is written leads here again, and all such calls would write the
/// remaining ones at the same time.
async fn note<N>(result: RunResult, telling: &Mutex<()>, context: &Context<N>) {
    match result {
        Ok((cluster, _)) => tracing::debug!(%cluster, "reconciled"),
        // The cluster was deleted. Its objects are being garbage-collected, and each of them triggers a run.
        Err(ControllerError::ObjectNotFound(cluster)) => {
            context.forget(
                &cluster.name,
                cluster.namespace.as_deref().unwrap_or_default(),
            );
            tracing::debug!(%cluster, "gone");
            let cluster = (cluster.name.as_str(), cluster.namespace.as_deref());
            tell_users(cluster, telling, context).await;
        }
        // Failed runs are logged where the delay before the next one is known.
        Err(ControllerError::ReconcilerFailed(..)) => {}
        Err(error) => tracing::warn!(%error, "a watch fails and is tried again"),
    }
}

/// Tells users that their cluster, given by name and namespace, does not exist.
async fn tell_users<N>(
    (name, namespace): (&str, Option<&str>),
    telling: &Mutex<()>,
    context: &Context<N>,
) {
    // The event of a user may arrive before the cache has the user.
    let users = timeout(SYNC_TIMEOUT, filled(&context.cache.users)).await;
    if !matches!(users, Ok(Ok(()))) {
        return; // without their CRD there are no users
    }
    let _alone = telling.lock().await;
    let cluster = (name, namespace.unwrap_or_default());
    for error in refuse_users(cluster, &no_cluster(name), context).await {
        tracing::warn!(%error, "cannot tell a user that its cluster does not exist");
    }
}

type RunResult =
    Result<(ObjectRef<KVCluster>, Action), ControllerError<ReconcileError, watcher::Error>>;

/// What a watch reports, and its errors.
trait Watch<T>: Stream<Item = Result<T, watcher::Error>> + Send + 'static {}

impl<T, S: Stream<Item = Result<T, watcher::Error>> + Send + 'static> Watch<T> for S {}

struct Scope {
    client: Client,
    namespace: Option<String>,
}

impl Scope {
    /// Watches the objects of a kind that `config` selects, and pauses after errors.
    fn events<K: Namespaced>(&self, config: watcher::Config) -> impl Watch<Event<K>> + use<K> {
        let api = match &self.namespace {
            Some(namespace) => Api::namespaced(self.client.clone(), namespace),
            None => Api::all(self.client.clone()),
        };
        watcher(api, config).backoff(GrowingPause::default())
    }

    /// Watches all objects of a kind that is reconciled. It fills the kind's cache, and returns those that need a run.
    ///
    /// A list reaches the cache only with its last page, so its objects are returned then. A run that began sooner
    /// would not find a new object, and nothing would start another.
    fn changed<K: Namespaced>(&self, writer: Writer<K>) -> impl Watch<K> + use<K> {
        let cache = writer.as_reader();
        self.events::<K>(watcher::Config::default())
            .reflect(writer)
            .map_ok(move |event: Event<K>| {
                let objects: Vec<K> = match event {
                    Event::Apply(object) => vec![object],
                    Event::InitDone => cache
                        .state()
                        .into_iter()
                        .map(Arc::unwrap_or_clone)
                        .collect(),
                    Event::Init | Event::InitApply(_) | Event::Delete(_) => Vec::new(),
                };
                futures::stream::iter(objects).map(Ok::<K, watcher::Error>)
            })
            .try_flatten()
            .predicate_filter(spec_or_identity::<K>, PredicateConfig::default())
    }

    /// Watches KVNodes as [`Self::reflected`] does, but leaves out those of which only the status has changed.
    fn reflected_nodes(&self, writer: Writer<KVNode>) -> impl Watch<KVNode> + use<> {
        let mut seen = SeenNodes::default();
        self.events::<KVNode>(own_objects())
            .reflect(writer)
            .try_filter(move |event| ready(seen.is_news(event)))
            .touched_objects()
    }

    /// Watches all KVUsers, not only those with the operator's label, because people create them.
    fn reflected_users(&self, writer: Writer<KVUser>) -> impl Watch<KVUser> + use<> {
        self.events::<KVUser>(watcher::Config::default())
            .reflect(writer)
            .touched_objects()
    }

    /// Watches the operator's own objects of a kind. It fills the kind's cache, and returns every object that was
    /// added, changed or deleted.
    fn reflected<K: Namespaced>(&self, writer: Writer<K>) -> impl Watch<K> + use<K> {
        self.events::<K>(own_objects())
            .reflect(writer)
            .touched_objects()
    }
}

/// Selects the objects that have the operator's label.
fn own_objects() -> watcher::Config {
    watcher::Config::default().labels(&names::own_objects_selector())
}

/// Returns the cluster that an object belongs to, by its label.
#[expect(
    clippy::needless_pass_by_value,
    reason = "the signature that kube asks for"
)]
fn cluster_of<K: Resource>(object: K) -> Option<ObjectRef<KVCluster>> {
    let cluster = object.labels().get(names::CLUSTER_LABEL)?;
    Some(ObjectRef::new(cluster).within(&object.namespace()?))
}

fn cluster_of_keyspace(keyspace: &KVKeyspace) -> ObjectRef<KVCluster> {
    ObjectRef::new(&keyspace.spec.cluster).within(&keyspace.namespace().unwrap_or_default())
}

/// Returns the cluster that a user belongs to.
#[expect(
    clippy::needless_pass_by_value,
    reason = "the signature that kube asks for"
)]
fn cluster_of_user(user: KVUser) -> Option<ObjectRef<KVCluster>> {
    Some(ObjectRef::new(&user.spec.cluster).within(&user.namespace()?))
}

/// Returns a hash of everything in an object that triggers a run. The status is left out, because the operator writes
/// it itself. An object that was deleted and created again has another hash.
#[expect(
    clippy::unnecessary_wraps,
    reason = "the signature of kube's predicates"
)]
fn spec_or_identity<K: Resource>(object: &K) -> Option<u64> {
    let mut hasher = DefaultHasher::new();
    let metadata = object.meta();
    metadata.generation.hash(&mut hasher);
    metadata.uid.hash(&mut hasher);
    metadata.deletion_timestamp.is_some().hash(&mut hasher);
    Some(hasher.finish())
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::stream;
    use kube::runtime::reflector;
    use tokio::time::sleep;

    use super::*;
    use crate::fixtures;

    fn cached_cluster() -> (KVCluster, Store<KVCluster>) {
        let cluster = fixtures::cluster(3);
        let (clusters, mut writer) = reflector::store();
        writer.apply_watcher_event(&watcher::Event::Init);
        writer.apply_watcher_event(&watcher::Event::InitApply(cluster.clone()));
        writer.apply_watcher_event(&watcher::Event::InitDone);
        (cluster, clusters)
    }

    fn list_nothing<K: Resource<DynamicType = ()> + Clone + 'static>(writer: &mut Writer<K>) {
        writer.apply_watcher_event(&watcher::Event::Init);
        writer.apply_watcher_event(&watcher::Event::InitDone);
    }

    #[tokio::test(start_paused = true)]
    async fn all_runs_that_wait_for_the_caches_go_on_once_they_are_filled() {
        let (cache, mut writers) = Cache::new();
        let cache = Arc::new(cache);
        let runs = [cache.clone(), cache]
            .map(|cache| tokio::spawn(async move { cache.wait_until_synced().await }));
        sleep(Duration::from_secs(1)).await;
        list_nothing(&mut writers.nodes);
        list_nothing(&mut writers.pods);
        list_nothing(&mut writers.claims);
        list_nothing(&mut writers.services);
        list_nothing(&mut writers.config_maps);
        list_nothing(&mut writers.budgets);
        list_nothing(&mut writers.service_accounts);
        let filled = Instant::now();
        for run in runs {
            run.await.unwrap().unwrap();
        }
        let waited = filled.elapsed();
        assert!(waited < Duration::from_secs(1), "{waited:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn changes_without_end_put_no_run_off() {
        let (cluster, clusters) = cached_cluster();
        let changes = stream::unfold(cluster, |cluster| async move {
            sleep(Duration::from_millis(100)).await;
            Some((Ok(cluster.clone()), cluster))
        });
        let run =
            |_: Arc<KVCluster>, _: Arc<()>| ready(Ok::<_, Infallible>(Action::await_change()));
        let on_error = |_: Arc<KVCluster>, _: &Infallible, _: Arc<()>| Action::await_change();
        let runs = controller(changes, clusters)
            .run(run, on_error, Arc::new(()))
            .take_until(sleep(Duration::from_secs(3)))
            .count()
            .await;
        assert!(runs > 2, "{runs} runs in 3 s");
    }

    #[tokio::test(start_paused = true)]
    async fn watches_that_fail_hold_up_no_other() {
        let (cluster, clusters) = cached_cluster();
        let errors = stream::repeat_with(|| Err(watcher::Error::NoResourceVersion)).take(20);
        let changes = errors
            .chain(stream::iter([Ok(cluster)]))
            .chain(stream::pending());
        let run =
            |_: Arc<KVCluster>, _: Arc<()>| ready(Ok::<_, Infallible>(Action::await_change()));
        let on_error = |_: Arc<KVCluster>, _: &Infallible, _: Arc<()>| Action::await_change();
        let runs = controller(changes, clusters)
            .run(run, on_error, Arc::new(()))
            .take_until(sleep(Duration::from_secs(1)))
            .filter(|result| ready(result.is_ok()));
        assert_eq!(runs.count().await, 1);
    }
}
