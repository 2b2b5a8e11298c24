//! Users: tells the nodes about them, then writes their Secrets.
//!
//! A Secret is written once all nodes that serve know what is in it.

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_proto::admin::v1::{Access, Grant, TokenIssuer, User};
use futures::{FutureExt, StreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::Api;
use kube::runtime::reflector::{ObjectRef, Store};

use crate::certificates::Authorities;
use crate::cluster_controller::build::{first_user, user_secret};
use crate::cluster_controller::observe::{NodeView, ObservedCluster};
use crate::cluster_controller::security::certify::{Issuing, authorities_in_use};
use crate::cluster_controller::security::user_secrets::{Contents, digest, marks, passwords};
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::cluster_controller::writes::apply::{Created, create};
use crate::cluster_controller::writes::secrets;
use crate::cluster_controller::writes::write_error::{WriteError, described};
use crate::context::Context;
use crate::crd::{ClientEncryption, KVUser, KVUserStatus, UserAccess, UserRight};
use crate::events::publish_readiness;
use crate::names;
use crate::node_client::{NodeAddress, NodeClient};
use crate::objects::apply_status;
use crate::status::{Readiness, listed};

/// Number of nodes that are told about users at the same time.
const CONCURRENT_HANDOVERS: usize = 16;

/// Most statuses that one run writes although nothing about their users has changed. A single silent node changes all
/// of them, and moves and revocations wait for the end of the run. Each write starts another run, which goes on.
const MOST_RESTATED: usize = 20;

/// Tells all nodes about the users of a cluster, and writes the users' Secrets for applications. Returns the errors.
pub(crate) async fn admit_users<N: NodeClient>(
    cluster: &ValidCluster,
    world: &ObservedCluster,
    context: &Context<N>,
) -> Vec<WriteError> {
    if cluster.tls.clients == ClientEncryption::Disabled {
        let why = "passwords are for encrypted connections: set spec.tls.clients of the KVCluster";
        return refuse_users((&cluster.name, &cluster.namespace), why, context).await;
    }
    let Some(issuing) = world.issuing.as_ref() else {
        // Why there are no certificates is reported already.
        return refer_users((&cluster.name, &cluster.namespace), world, context).await;
    };
    let mut errors = Vec::new();
    let users = match users(cluster, context, &mut errors).await {
        Ok(users) => users,
        Err(error) => return vec![error],
    };
    let tokens = Tokens::of((&cluster.name, &cluster.namespace), &users, context).await;
    let access = access(&users, &issuing.authorities, &tokens);
    let unaware = tell(&access, world, context).await;
    let mut restated = 0;
    for user in &users {
        let admitted = admit(
            (cluster, world),
            (user, issuing),
            (&unaware, &tokens),
            &mut restated,
            context,
        )
        .await;
        errors.extend(admitted.err());
    }
    errors
}

/// Notes in the statuses of a cluster's users that the cluster does not know them, and why. The cluster is given by
/// name and namespace, as there may be none. Returns the errors.
pub(crate) async fn refuse_users<N>(
    (name, namespace): (&str, &str),
    why: &str,
    context: &Context<N>,
) -> Vec<WriteError> {
    let mut errors = Vec::new();
    for user in users_of(name, namespace, &context.cache.users) {
        let problem = (Readiness::ClusterNotReady, why.to_owned());
        let status = status_of(&user, Some(problem), (context.now)());
        errors.extend(write_status(&user, &status, context).await.err());
    }
    errors
}

/// Returns what users are told if there is no cluster of this name.
pub(crate) fn no_cluster(name: &str) -> String {
    format!("there is no KVCluster {name} in this namespace")
}

/// Revokes rights in a cluster that can't write its users' Secrets, and refers the users to the cluster's conditions.
///
/// The nodes are told the users if the authorities are known. No user is ready, because its Secret or what nodes know of
/// it may be out of date. Returns the errors.
pub(crate) async fn refer_users<N: NodeClient>(
    (name, namespace): (&str, &str),
    world: &ObservedCluster,
    context: &Context<N>,
) -> Vec<WriteError> {
    if !are_listed(&context.cache.users) {
        return Vec::new();
    }
    revoke_rights((name, namespace), world, context).await;
    let why = format!("see the conditions of the KVCluster {name}");
    refuse_users((name, namespace), &why, context).await
}

/// Tells the nodes the users, if those and the authorities are known. No object is written.
pub(crate) async fn revoke_rights<N: NodeClient>(
    (name, namespace): (&str, &str),
    world: &ObservedCluster,
    context: &Context<N>,
) {
    if are_listed(&context.cache.users)
        && let Some(authorities) = authorities_in_use(world)
    {
        let users = users_of(name, namespace, &context.cache.users);
        let tokens = Tokens::of((name, namespace), &users, context).await;
        tell(&access(&users, authorities, &tokens), world, context).await;
    }
}

/// Whether the cache has all users. Nodes that were told an empty list would refuse every client.
fn are_listed(cache: &Store<KVUser>) -> bool {
    matches!(cache.wait_until_ready().now_or_never(), Some(Ok(())))
}

/// Returns the users of a cluster, by name.
fn users_of(name: &str, namespace: &str, cache: &Store<KVUser>) -> Vec<Arc<KVUser>> {
    let mut users = cache.state_filter(|user| {
        let is_here = user.namespace().as_deref() == Some(namespace);
        is_here && user.spec.cluster == name && user.metadata.deletion_timestamp.is_none()
    });
    users.sort_unstable_by_key(|user| user.name_any());
    users
}

/// Returns the users of the cluster, by name. The first user is created if it does not exist. If that fails, it is
/// added to `errors`: rights must be revoked all the same.
async fn users<N>(
    cluster: &ValidCluster,
    context: &Context<N>,
    errors: &mut Vec<WriteError>,
) -> Result<Vec<Arc<KVUser>>, WriteError> {
    let cache = &context.cache.users;
    if !are_listed(cache) {
        let why = "they can't be read yet; is their CRD installed?";
        return Err(WriteError::unknown("KVUsers", why));
    }
    let users = users_of(&cluster.name, &cluster.namespace, cache);
    let first = first_user(cluster);
    let namesake = cache.get(&ObjectRef::from_obj(&first));
    if let Some(other) = namesake.filter(|user| user.spec.cluster != cluster.name) {
        let message = format!(
            "it is a user of the KVCluster {}, so this cluster has no first user: give that user another name",
            other.spec.cluster
        );
        errors.push(WriteError::refused(described(&first), message));
    } else if !users.iter().any(|user| user.name_any() == first.name_any()) {
        let api: Api<KVUser> = context.api(&cluster.namespace);
        // The new user arrives through the watch, so a later run handles it.
        errors.extend(create(&api, &first).await.err());
    }
    Ok(users)
}

/// Whose tokens count, and as which users.
struct Tokens {
    /// Names of users, by the subjects of tokens. A ServiceAccount is the oldest user that names it, so that a new user
    /// never changes what a running application may do.
    users: BTreeMap<String, String>,
    /// Who signs tokens, or why that is not known; `None` if no user has tokens.
    issuer: Option<Result<TokenIssuer, String>>,
}

impl Tokens {
    async fn of<N>(
        (name, namespace): (&str, &str),
        all: &[Arc<KVUser>],
        context: &Context<N>,
    ) -> Self {
        let mut by_age = all.to_vec();
        by_age.sort_by_key(|user| user.creation_timestamp());
        let mut users = BTreeMap::new();
        for user in &by_age {
            for subject in subjects(user) {
                users.entry(subject).or_insert_with(|| user.name_any());
            }
        }
        let audience = names::token_audience(name, namespace);
        let (keys, now) = (&context.token_keys, (context.now)());
        let issuer = if users.is_empty() {
            None
        } else {
            Some(keys.issuer(audience, &context.client, now).await)
        };
        Self { users, issuer }
    }

    /// Returns why some tokens do not log in as this user, who names them.
    fn problem(&self, user: &KVUser) -> Option<String> {
        subjects(user).find_map(|subject| match (&self.issuer, self.users.get(&subject)?) {
            (Some(Err(why)), _) => Some(format!("tokens can't be checked: {why}")),
            (_, other) if *other != user.name_any() => {
                Some(format!("{subject} logs in as the KVUser {other}, which is older: name it in one of them only"))
            }
            _ => None,
        })
    }
}

/// Returns the subjects in the tokens of a user's ServiceAccounts.
fn subjects(user: &KVUser) -> impl Iterator<Item = String> {
    user.spec.service_accounts.iter().map(|account| {
        let namespace = account.namespace.clone().or_else(|| user.namespace());
        let (namespace, name) = (namespace.unwrap_or_default(), &account.name);
        format!("system:serviceaccount:{namespace}:{name}")
    })
}

/// Returns the list of users that nodes are told.
fn access(users: &[Arc<KVUser>], authorities: &Authorities, tokens: &Tokens) -> Access {
    let told = users.iter().map(|user| {
        let passwords = passwords(user, authorities).into_iter();
        let hashes = passwords.map(|password| *blake3::hash(password.as_bytes()).as_bytes());
        let is_own = |subject: &String| tokens.users.get(subject) == Some(&user.name_any());
        User {
            name: user.name_any(),
            passwords: hashes.map(|hash| hash.to_vec().into()).collect(),
            grants: user.spec.access.iter().map(grant).collect(),
            token_subjects: subjects(user).filter(is_own).collect(),
            certificates: marks(user, authorities),
        }
    });
    let users: Vec<User> = told.collect();
    let token_issuer = tokens.issuer.clone().and_then(Result::ok);
    Access {
        issue: digest(&format!("{users:?} {token_issuer:?}")),
        users,
        token_issuer,
    }
}

fn grant(access: &UserAccess) -> Grant {
    Grant {
        keyspaces: access.keyspaces.clone(),
        read: access.rights.contains(&UserRight::Read),
        write: access.rights.contains(&UserRight::Write),
    }
}

/// Tells the users to those nodes that have another list. Returns the nodes that serve and still have another list.
async fn tell<N: NodeClient>(
    access: &Access,
    world: &ObservedCluster,
    context: &Context<N>,
) -> Vec<String> {
    // A node that is being stopped must not let users in during its last seconds.
    let staying = world.nodes.iter().filter(|(_, view)| !view.is_stopped());
    let certified = staying.filter(|(_, view)| view.is_certified());
    let unaware = certified.filter_map(|(name, view)| {
        let report = view.report.as_ref();
        let is_aware = report.is_some_and(|it| it.access == access.issue);
        let address = report.and_then(|_| view.admin_address());
        (!is_aware).then(|| (name.clone(), address, view.serves()))
    });
    let unaware: Vec<(String, Option<NodeAddress>, bool)> = unaware.collect();
    let mut unaware: Vec<String> = stream::iter(unaware)
        .map(|(name, address, serves)| async move {
            if let Some(address) = address {
                match context.nodes.install_access(&address, access).await {
                    Ok(()) => return None,
                    Err(error) => {
                        tracing::warn!(node = name, %error, "cannot send the access rules to a node");
                    }
                }
            }
            serves.then_some(name)
        })
        .buffer_unordered(CONCURRENT_HANDOVERS)
        .filter_map(|name| async move { name })
        .collect()
        .await;
    // A user's Secret makes clients use TLS, which these nodes don't speak yet.
    let plain = world
        .nodes
        .iter()
        .filter(|(_, view)| view.serves() && !view.is_certified());
    unaware.extend(plain.map(|(name, _)| name.clone()));
    if !world.nodes.values().any(NodeView::serves) {
        unaware.push("any node".to_owned());
    }
    unaware.sort_unstable();
    unaware
}

/// Writes a user's Secret if its content is to change, and the user's status. `restated` counts towards
/// [`MOST_RESTATED`].
async fn admit<N>(
    (cluster, world): (&ValidCluster, &ObservedCluster),
    (user, issuing): (&KVUser, &Issuing),
    (unaware, tokens): (&[String], &Tokens),
    restated: &mut usize,
    context: &Context<N>,
) -> Result<(), WriteError> {
    let contents = Contents::of(cluster, world, user, issuing);
    let wanted = contents.digest();
    let old = user.status.clone().unwrap_or_default();
    let unknown = (!unaware.is_empty()).then(|| format!("not known to {}", listed(unaware)));
    let reserved = reserved_name(user);
    let may_write = unaware.is_empty() && reserved.is_none();
    let refused = |why| (Readiness::Refused, why);
    let problem = (reserved.map(refused))
        .or(unknown.map(|why| (Readiness::Retrying, why)))
        .or_else(|| tokens.problem(user).map(refused));
    let mut new = status_of(user, problem, (context.now)());
    let is_same_user =
        old.observed_generation == new.observed_generation && old.secret.as_ref() == Some(&wanted);
    if is_same_user && old != new {
        *restated += 1;
        if *restated > MOST_RESTATED {
            return Ok(());
        }
    }
    let mut written = Ok(());
    if may_write && old.secret.as_ref() != Some(&wanted) {
        written = write_secret(cluster, user, contents, context).await;
        match &written {
            Ok(()) => new.secret = Some(wanted),
            Err(error) => {
                let advice = "if somebody else has a Secret of the user's name, rename that";
                let problem = refused(format!("{error}; {advice}"));
                new = status_of(user, Some(problem), (context.now)());
            }
        }
    }
    write_status(user, &new, context).await.and(written)
}

/// Returns the status of a user with this problem, or with none.
fn status_of(user: &KVUser, problem: Option<(Readiness, String)>, now: Timestamp) -> KVUserStatus {
    let old = user.status.clone().unwrap_or_default();
    let generation = user.metadata.generation;
    let (reason, message) = problem
        .clone()
        .unwrap_or((Readiness::AsWanted, String::new()));
    KVUserStatus {
        observed_generation: generation.unwrap_or_default(),
        ready: problem.is_none(),
        conditions: vec![reason.condition(message, (&old.conditions, generation), now)],
        problem: problem.map(|(_, why)| why),
        secret: old.secret,
    }
}

/// Returns why a user gets no Secret: it would take the place of a context key, of this cluster or another one.
fn reserved_name(user: &KVUser) -> Option<String> {
    let ending = names::CONTEXT_KEY_ENDING;
    let is_reserved = user.name_any().ends_with(ending);
    is_reserved.then(|| {
        format!(
            "Secrets whose names end in {ending} are for context keys: give the user another name"
        )
    })
}

async fn write_secret<N>(
    cluster: &ValidCluster,
    user: &KVUser,
    contents: Contents<'_>,
    context: &Context<N>,
) -> Result<(), WriteError> {
    let variables = contents.into_variables();
    let variables = variables.map_err(|error| WriteError::unknown(described(user), error))?;
    let secret = user_secret(cluster, user, variables);
    let secrets: Api<Secret> = context.api(&cluster.namespace);
    if secrets::create(&secrets, &secret).await? == Created::Before {
        secrets::replace(&secrets, &secret).await?;
    }
    Ok(())
}

/// Writes a user's status if it has changed.
async fn write_status<N>(
    user: &KVUser,
    new: &KVUserStatus,
    context: &Context<N>,
) -> Result<(), WriteError> {
    if user.status.as_ref() == Some(new) {
        return Ok(());
    }
    let users: Api<KVUser> = context.api(&user.namespace().unwrap_or_default());
    let written = apply_status(&users, &user.name_any(), new).await;
    written.map_err(|error| WriteError::of(user, &error))?;
    let old = user
        .status
        .as_ref()
        .map_or_default(|it| it.conditions.as_slice());
    for condition in &new.conditions {
        publish_readiness(&context.recorder, user, old, condition).await;
    }
    Ok(())
}
