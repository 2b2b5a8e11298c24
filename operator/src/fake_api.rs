//! An API server in memory, for tests. It keeps objects, checks names and conflicts, and can make all writes fail after
//! a given number, as if the operator had been killed there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use http::{Method, Request, Response, StatusCode};
use kube::Client;
use kube::client::Body;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tower::service_fn;

use crate::api_requests::{Asked, asked};

/// The field that Kubernetes replaces as a whole when it is applied.
const SELECTOR: &str = "selector";

/// The API server. Clones share its objects.
#[derive(Clone, Default)]
pub(crate) struct FakeApi(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// Objects by plural kind and name. There is only one namespace.
    objects: Objects,
    /// Log of the writes that changed something, as "METHOD plural/name".
    log: Vec<String>,
    /// Log of all requests, as "verb kind".
    requests: Vec<String>,
    /// Log of the published events, as "Reason: note".
    events: Vec<String>,
    /// Number of writes that will still succeed; `None` for no limit.
    budget: Option<usize>,
    /// Kinds whose creation and change is refused, with the status code of the answer.
    refused: BTreeMap<String, StatusCode>,
    /// Kinds of which only the next creations and changes are forbidden, with the number of those.
    forbidden_briefly: BTreeMap<String, usize>,
    /// Whether the owners of an existing Secret can't be changed.
    owners_are_guarded: bool,
    /// How the names of the claims begin that can't ask for another size than before.
    fixed_disks: Option<String>,
    /// Most GiB that all claims may ask for together; `None` for no quota.
    disk_quota: Option<u64>,
    /// Most pods that may exist without having ended; `None` for no quota.
    pod_quota: Option<usize>,
    /// Whether the quota of Secrets is used up.
    is_full_of_secrets: bool,
    /// Changes that a webhook makes to each object that is written, by kind.
    webhooks: BTreeMap<String, fn(&mut Value)>,
    /// Kinds that the operator may not read.
    hidden: BTreeSet<String>,
    /// Documents that are no objects, by their paths.
    published: BTreeMap<String, Value>,
    version: u64,
}

type Objects = BTreeMap<(String, String), Value>;
type Answer = (StatusCode, Value);

impl FakeApi {
    /// Returns a client of this server.
    pub(crate) fn client(&self) -> Client {
        let api = self.clone();
        let service = service_fn(move |request: Request<Body>| {
            let api = api.clone();
            async move {
                let (parts, body) = request.into_parts();
                let body = body.collect_bytes().await?;
                let body = serde_json::from_slice(&body).unwrap_or(Value::Null);
                let Asked { verb, kind } = asked(&parts.method, &parts.uri);
                api.0.lock().requests.push(format!("{verb} {kind}"));
                let is_dry = parts.uri.query().is_some_and(|it| it.contains("dryRun"));
                let before = is_dry.then(|| api.0.lock().written());
                let (status, mut value) = api.answer(&parts.method, parts.uri.path(), body);
                if let Some(items) = value.get_mut("items").and_then(Value::as_array_mut) {
                    items.retain(|item| is_selected(item, parts.uri.query().unwrap_or_default()));
                }
                if let Some(before) = before {
                    let state = &mut *api.0.lock();
                    (state.objects, state.log, state.budget) = before;
                }
                let response = Response::builder().status(status);
                Ok::<_, kube::Error>(
                    response
                        .body(Body::from(value.to_string().into_bytes()))
                        .unwrap(),
                )
            }
        });
        Client::new(service, "shop")
    }

    /// Stores an object.
    pub(crate) fn put(&self, plural: &str, mut object: Value) {
        let mut state = self.0.lock();
        let name = object["metadata"]["name"].as_str().unwrap().to_owned();
        state.stamp(&mut object);
        state.objects.insert((plural.to_owned(), name), object);
    }

    /// Serves a document that is no object.
    pub(crate) fn publish(&self, path: &str, document: Value) {
        self.0.lock().published.insert(path.to_owned(), document);
    }

    /// Deletes an object. Returns whether it existed.
    pub(crate) fn remove(&self, plural: &str, name: &str) -> bool {
        self.0
            .lock()
            .objects
            .remove(&(plural.to_owned(), name.to_owned()))
            .is_some()
    }

    /// Returns an object; `None` if it does not exist.
    pub(crate) fn get(&self, plural: &str, name: &str) -> Option<Value> {
        self.0
            .lock()
            .objects
            .get(&(plural.to_owned(), name.to_owned()))
            .cloned()
    }

    /// Returns all objects of a kind.
    pub(crate) fn all<K: DeserializeOwned>(&self, plural: &str) -> Vec<K> {
        let state = self.0.lock();
        let objects = state.objects.iter().filter(|((kind, _), _)| kind == plural);
        objects
            .map(|(_, object)| serde_json::from_value(object.clone()).unwrap())
            .collect()
    }

    /// Limits the number of further writes that succeed.
    pub(crate) fn limit_writes(&self, budget: Option<usize>) {
        self.0.lock().budget = budget;
    }

    /// Refuses to create or change objects of a kind from now on. `<plural>/status` stands for their statuses.
    pub(crate) fn refuse(&self, plural: &str, code: u16) {
        let code = StatusCode::from_u16(code).unwrap();
        self.0.lock().refused.insert(plural.to_owned(), code);
    }

    /// Forbids the next requests that create or change objects of a kind, as while rights are being renewed.
    pub(crate) fn forbid_next(&self, plural: &str, requests: usize) {
        let briefly = &mut self.0.lock().forbidden_briefly;
        briefly.insert(plural.to_owned(), requests);
    }

    /// Refuses to change the owners of Secrets from now on, as `OwnerReferencesPermissionEnforcement` does.
    pub(crate) fn guard_owners(&self) {
        self.0.lock().owners_are_guarded = true;
    }

    /// Refuses to change the size of the claims whose names begin so, as for a storage class whose disks can't grow.
    pub(crate) fn fix_disks(&self, prefix: &str) {
        self.0.lock().fixed_disks = Some(prefix.to_owned());
    }

    /// Refuses claims from now on that would make all ask for more than this many GiB together, as a quota does.
    pub(crate) fn limit_disks(&self, gib: u64) {
        self.0.lock().disk_quota = Some(gib);
    }

    /// Refuses to create Secrets from now on, as a quota does that is used up.
    pub(crate) fn limit_secrets(&self) {
        self.0.lock().is_full_of_secrets = true;
    }

    /// Refuses further pods from now on while there are this many that have not ended, as a quota does.
    pub(crate) fn limit_pods(&self, pods: usize) {
        self.0.lock().pod_quota = Some(pods);
    }

    /// Changes each object of a kind that is written from now on, as a mutating webhook does.
    pub(crate) fn mutate(&self, plural: &str, change: fn(&mut Value)) {
        self.0.lock().webhooks.insert(plural.to_owned(), change);
    }

    /// Refuses to let objects of a kind be read from now on.
    pub(crate) fn hide(&self, plural: &str) {
        self.0.lock().hidden.insert(plural.to_owned());
    }

    /// Ends all refusals of writes.
    pub(crate) fn refuse_nothing(&self) {
        self.0.lock().refused.clear();
    }

    /// Returns the writes that changed something since the last call.
    pub(crate) fn take_log(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().log)
    }

    /// Returns all requests since the last call.
    pub(crate) fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().requests)
    }

    /// Returns the events since the last call.
    pub(crate) fn take_events(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().events)
    }

    fn answer(&self, method: &Method, path: &str, body: Value) -> Answer {
        if !path.starts_with("/api") {
            let document = self.0.lock().published.get(path).cloned();
            return document.map_or_else(
                || failure(StatusCode::NOT_FOUND, "NotFound"),
                |it| (StatusCode::OK, it),
            );
        }
        let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
        let skip = if parts[0] == "api" { 2 } else { 3 };
        let mut rest = &parts[skip..];
        if rest[0] == "namespaces" {
            rest = &rest[2..];
        }
        let (plural, name, status) = match rest {
            [plural] => (
                *plural,
                body["metadata"]["name"].as_str().unwrap_or(""),
                false,
            ),
            [plural, name] => (*plural, *name, false),
            [plural, name, "eviction"] => {
                let key = ((*plural).to_owned(), (*name).to_owned());
                return self.0.lock().serve(&Method::DELETE, key, false, body);
            }
            [plural, name, _] => (*plural, *name, true),
            _ => return failure(StatusCode::BAD_REQUEST, "BadRequest"),
        };
        let (plural, name) = (plural.to_owned(), name.to_owned());
        self.0.lock().serve(method, (plural, name), status, body)
    }
}

impl State {
    fn serve(
        &mut self,
        method: &Method,
        key: (String, String),
        status: bool,
        body: Value,
    ) -> Answer {
        let found = self.objects.get(&key).cloned();
        if *method == Method::GET && self.hidden.contains(&key.0) {
            return failure(StatusCode::FORBIDDEN, "Forbidden");
        }
        if *method == Method::GET && key.1.is_empty() {
            return self.list(&key.0);
        }
        if *method == Method::GET {
            return found.map_or_else(
                || failure(StatusCode::NOT_FOUND, "NotFound"),
                |object| (StatusCode::OK, object),
            );
        }
        if key.0 == "events" {
            let text = |field: &str| body[field].as_str().unwrap_or_default();
            self.events
                .push(format!("{}: {}", text("reason"), text("note")));
            return (StatusCode::CREATED, body);
        }
        if self.budget == Some(0) {
            return failure(StatusCode::INTERNAL_SERVER_ERROR, "InternalError");
        }
        // As in Kubernetes, admission is checked before it is looked up whether the name is taken.
        let kind = format!("{}{}", key.0, if status { "/status" } else { "" });
        let unchanged = found.as_ref().is_some_and(|old| contains(old, &body));
        if let Some(code) = self.refused.get(&kind)
            && *method != Method::DELETE
            && !(*method == Method::PATCH && unchanged)
        {
            return failure(*code, "Refused");
        }
        if (*method == Method::POST && self.is_full_of(&key.0)) || self.lacks_space(&key, &body) {
            return failure(StatusCode::FORBIDDEN, "exceeded quota");
        }
        let resizes = found.as_ref().is_some_and(|old| resizes(old, &body));
        let is_fixed = matches!(&self.fixed_disks, Some(prefix) if key.1.starts_with(prefix));
        if (is_fixed && resizes) || self.forbids(method, &key, &body) {
            return failure(StatusCode::FORBIDDEN, "Refused");
        }
        if found.as_ref().is_some_and(|old| clashes(old, &body)) {
            return failure(StatusCode::UNPROCESSABLE_ENTITY, "Invalid");
        }
        let new = match (method.as_str(), found) {
            ("POST", Some(_)) => return failure(StatusCode::CONFLICT, "AlreadyExists"),
            ("DELETE" | "PUT", None) => return failure(StatusCode::NOT_FOUND, "NotFound"),
            ("PATCH", Some(old)) if !status && contains(&old, &body) => {
                return (StatusCode::OK, old);
            }
            ("PUT", Some(old)) => {
                let (held, asked) = (&old["metadata"], &body["metadata"]["resourceVersion"]);
                // Kubernetes' own kinds can be replaced without a resourceVersion.
                let is_exact = !asked.is_null() || key.0 != "secrets";
                if is_exact && held["resourceVersion"] != *asked {
                    return failure(StatusCode::CONFLICT, "Conflict");
                }
                let mut new = body;
                new["metadata"]["uid"] = held["uid"].clone();
                Some(new)
            }
            ("DELETE", Some(old)) => {
                let asked = &body["preconditions"]["resourceVersion"];
                if !asked.is_null() && old["metadata"]["resourceVersion"] != *asked {
                    return failure(StatusCode::CONFLICT, "Conflict");
                }
                None
            }
            // An applied status replaces the old one as a whole: fields that are left out are removed.
            ("PATCH", Some(mut old)) if status => {
                old["status"] = body["status"].clone();
                Some(old)
            }
            ("PATCH", Some(mut old)) => {
                merge(&mut old, body);
                Some(old)
            }
            // Only an apply creates, and that names its kind.
            ("PATCH", None) if status || body["kind"].is_null() => {
                return failure(StatusCode::NOT_FOUND, "NotFound");
            }
            (_, _) => Some(body),
        };
        self.budget = self.budget.map(|budget| budget - 1);
        self.log.push(format!("{method} {}/{}", key.0, key.1));
        let Some(object) = new else {
            self.objects.remove(&key);
            return (
                StatusCode::OK,
                json!({"kind": "Status", "status": "Success"}),
            );
        };
        self.store(key, object)
    }

    /// Stores an object that a request has written, as the webhook of its kind leaves it.
    fn store(&mut self, key: (String, String), mut object: Value) -> Answer {
        if let Some(change) = self.webhooks.get(&key.0) {
            change(&mut object);
        }
        self.stamp(&mut object);
        self.objects.insert(key, object.clone());
        (StatusCode::OK, object)
    }

    fn list(&self, plural: &str) -> Answer {
        let objects = self.objects.iter().filter(|((kind, _), _)| kind == plural);
        let items: Vec<&Value> = objects.map(|(_, object)| object).collect();
        let list = json!({"apiVersion": "v1", "kind": "List", "metadata": {}, "items": items});
        (StatusCode::OK, list)
    }

    fn is_full_of(&self, plural: &str) -> bool {
        if plural != "pods" {
            return plural == "secrets" && self.is_full_of_secrets;
        }
        let pods = self.objects.iter().filter(|((kind, _), _)| kind == "pods");
        let phases = pods.map(|(_, pod)| pod["status"]["phase"].as_str());
        let counted = phases.filter(|phase| !matches!(phase, Some("Failed" | "Succeeded")));
        self.pod_quota.is_some_and(|quota| counted.count() >= quota)
    }

    /// Whether a claim asks for more than the quota has left.
    fn lacks_space(&self, key: &(String, String), claim: &Value) -> bool {
        let size = |it: &Value| {
            let size = it["spec"]["resources"]["requests"]["storage"].as_str()?;
            size.strip_suffix("Gi")?.parse::<u64>().ok()
        };
        let others = self.objects.iter().filter(|(other, _)| *other != key);
        let taken = || others.filter_map(|(_, it)| size(it)).sum::<u64>();
        let limited = self.disk_quota.zip(size(claim));
        limited.is_some_and(|(quota, size)| taken() + size > quota)
    }

    /// Whether a write is forbidden for the moment, or for the owners that it names.
    fn forbids(&mut self, method: &Method, key: &(String, String), body: &Value) -> bool {
        let left = self.forbidden_briefly.get_mut(&key.0);
        if let Some(left) = left.filter(|left| **left > 0 && *method != Method::DELETE) {
            *left -= 1;
            return true;
        }
        let owners = |object: &Value| object["metadata"]["ownerReferences"].clone();
        let old = self.objects.get(key);
        let changes_owners = old.is_some_and(|old| owners(old) != owners(body));
        self.owners_are_guarded && key.0 == "secrets" && *method == Method::PUT && changes_owners
    }

    /// Returns all that a write changes, so that a dry run can be undone.
    fn written(&self) -> (Objects, Vec<String>, Option<usize>) {
        (self.objects.clone(), self.log.clone(), self.budget)
    }

    fn stamp(&mut self, object: &mut Value) {
        self.version += 1;
        let meta = &mut object["metadata"];
        if meta["uid"].is_null() {
            meta["uid"] = json!(format!("uid-{}", self.version));
        }
        meta["namespace"] = json!("shop");
        meta["resourceVersion"] = json!(self.version.to_string());
    }
}

/// Returns a client whose requests are all answered with 404 and this page.
pub(crate) fn not_found(page: &'static str) -> Client {
    let server = service_fn(move |_: Request<Body>| async move {
        let page = Body::from(page.as_bytes().to_vec());
        Response::builder().status(StatusCode::NOT_FOUND).body(page)
    });
    Client::new(server, "shop")
}

/// Whether an object has the labels that the query of a list asks for.
fn is_selected(object: &Value, query: &str) -> bool {
    let selector = query
        .split('&')
        .find_map(|it| it.strip_prefix("labelSelector="));
    let selector = selector.unwrap_or_default().replace("%2F", "/");
    let mut labels = selector.split("%2C").filter_map(|it| it.split_once("%3D"));
    labels.all(|(key, value)| object["metadata"]["labels"][key] == value)
}

fn failure(code: StatusCode, reason: &str) -> Answer {
    let body = json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure",
        "code": code.as_u16(), "reason": reason, "message": reason,
    });
    (code, body)
}

/// Whether a claim asks for another size than before.
fn resizes(old: &Value, new: &Value) -> bool {
    let size = |claim: &Value| claim["spec"]["resources"]["requests"]["storage"].clone();
    !size(new).is_null() && size(new) != size(old)
}

/// Whether an apply would make an object invalid: it keeps fields and port numbers that it does not name.
fn clashes(old: &Value, new: &Value) -> bool {
    let is_apply = !new["kind"].is_null();
    let (old, new) = (&old["spec"], &new["spec"]);
    let has_both = !old["maxUnavailable"].is_null() && !new["minAvailable"].is_null();
    let ports = |spec: &Value| spec["ports"].as_array().cloned().unwrap_or_default();
    let is_renumbered = |port: &Value| {
        let is_twin = |it: &Value| it["name"] == port["name"] && it["port"] != port["port"];
        ports(old).iter().any(is_twin)
    };
    is_apply && (has_both || ports(new).iter().any(is_renumbered))
}

fn merge(old: &mut Value, new: Value) {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            for (key, value) in new {
                if value.is_null() {
                    old.remove(&key);
                } else if key == SELECTOR {
                    old.insert(key, value);
                } else {
                    merge(old.entry(key).or_insert(Value::Null), value);
                }
            }
        }
        (old, new) => *old = new,
    }
}

fn contains(old: &Value, new: &Value) -> bool {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => new.iter().all(|(key, value)| {
            let has = |old: &Value| old == value || (key != SELECTOR && contains(old, value));
            old.get(key).is_some_and(has)
        }),
        (old, new) => old == new,
    }
}
