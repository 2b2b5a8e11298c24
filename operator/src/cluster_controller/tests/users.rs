//! Tests of users: what nodes are told of them, and their Secrets.

use annulus_proto::admin::v1::Access;
use annulus_tls::{Clients, Credentials, Pem, Role};
use k8s_openapi::api::core::v1::Secret;

use super::*;
use crate::crd::KVUser;

impl Lab {
    /// Returns a new cluster whose spec says nothing of encryption.
    fn encrypted() -> Self {
        let lab = Self::new(3);
        lab.edit(|cluster| cluster.spec.tls = None);
        lab
    }

    async fn with_users() -> Self {
        let lab = Self::encrypted();
        lab.run_until("Ready").await;
        lab.run_times(3).await;
        lab
    }

    pub(super) fn secret_of_first_node(&self) -> Value {
        let node: KVNode = self.api.all("kvnodes").remove(0);
        let name = names::certificate_secret(&node.name_any(), &node.uid().unwrap());
        self.api.get("secrets", &name).unwrap()
    }

    fn user(&self, name: &str) -> KVUser {
        serde_json::from_value(self.api.get("kvusers", name).unwrap()).unwrap()
    }

    /// Creates or changes a user, as people do.
    fn write_user(&self, name: &str, rotation: u32) {
        self.write_user_with(name, json!({"rotation": rotation}));
    }

    fn write_user_with(&self, name: &str, mut spec: serde_json::Value) {
        spec["cluster"] = json!("orders");
        spec["access"] = json!([{"keyspaces": ["kv"], "rights": ["Read"]}]);
        let mut user = self.api.get("kvusers", name).unwrap_or_else(|| {
            json!({
                "apiVersion": "annulus.dev/v1alpha1", "kind": "KVUser", "metadata": {"name": name},
            })
        });
        let generation = user["metadata"]["generation"].as_i64().unwrap_or_default();
        user["metadata"]["generation"] = json!(generation + 1);
        user["spec"] = spec;
        self.api.put("kvusers", user);
    }

    /// Returns what the first node was told.
    fn told(&self) -> Access {
        let nodes = self.nodes.0.lock();
        nodes.values().next().unwrap().access.clone().unwrap()
    }

    /// Has the API server publish a key for tokens with this id.
    fn sign_tokens_by(&self, key: &str) {
        let issuer = json!({"issuer": "https://kubernetes.default.svc"});
        self.api
            .publish("/.well-known/openid-configuration", issuer);
        self.api
            .publish("/openid/v1/jwks", json!({"keys": [{"kid": key}]}));
    }

    /// Returns the certificate in a user's Secret, and whether nodes were told that it counts.
    fn certificate(&self, user: &str) -> (String, impl Fn() -> bool) {
        let found = self.environment(user).unwrap();
        let [certificate, key, authorities] = ["CERTIFICATE", "CERTIFICATE_KEY", "CA"]
            .map(|it| found[&format!("ANNULUS_{it}")].clone().into_bytes());
        let shown = Credentials::read(&Pem {
            certificate,
            key,
            authorities,
        });
        let Role::User { name, mark } = shown.unwrap().identity().unwrap().role.clone() else {
            panic!("it is no user's");
        };
        let counts = move || {
            let mut users = self.told().users.into_iter();
            users.any(|it| it.name == name && it.certificates.contains(&mark))
        };
        (found["ANNULUS_CERTIFICATE"].clone(), counts)
    }

    /// Returns the environment variables that an application gets.
    fn environment(&self, user: &str) -> Option<BTreeMap<String, String>> {
        let secret: Secret = serde_json::from_value(self.api.get("secrets", user)?).unwrap();
        let all = secret.data.unwrap().into_iter();
        let all = all.map(|(name, value)| (name, String::from_utf8(value.0).unwrap()));
        Some(all.collect())
    }

    /// Returns how many nodes would accept this user with this password.
    fn know(&self, user: &str, password: &str) -> usize {
        let hash = blake3::hash(password.as_bytes());
        let nodes = self.nodes.0.lock();
        let know = nodes.values().filter(|node| {
            let mut users = node.access.iter().flat_map(|access| &access.users);
            let user = users.find(|it| it.name == user);
            user.is_some_and(|it| {
                it.passwords
                    .iter()
                    .any(|one| one[..] == hash.as_bytes()[..])
            })
        });
        know.count()
    }
}

#[tokio::test]
async fn an_application_finds_all_that_it_needs_in_a_secret() {
    let lab = Lab::with_users().await;
    let found = lab.environment("orders-app").unwrap();
    assert_eq!(found["ANNULUS_ENDPOINT"], "orders.shop.svc:9600");
    assert_eq!(found["ANNULUS_USER"], "orders-app");
    assert!(found["ANNULUS_CA"].starts_with("-----BEGIN CERTIFICATE-----"));
    assert_eq!(lab.know("orders-app", &found["ANNULUS_PASSWORD"]), 3);
    let asks = |node: &FakeNode| node.certificates.as_ref().unwrap().clients == Clients::Known;
    assert!(lab.nodes.0.lock().values().all(asks));
    assert!(lab.user("orders-app").status.unwrap().ready);
    lab.api.take_log();
    lab.run().await.unwrap();
    assert_eq!(lab.api.take_log(), Vec::<String>::new(), "at rest");
}

#[tokio::test]
async fn a_password_counts_until_the_one_after_the_next() {
    let lab = Lab::with_users().await;
    let mut passwords = Vec::new();
    for rotation in 0..3 {
        lab.write_user("cart", rotation);
        lab.run_times(3).await;
        passwords.push(lab.environment("cart").unwrap()["ANNULUS_PASSWORD"].clone());
    }
    let known = passwords.iter().map(|it| lab.know("cart", it));
    assert_eq!(known.collect::<Vec<_>>(), [0, 3, 3]);
    assert!(lab.api.remove("kvusers", "cart"));
    lab.run().await.unwrap();
    assert_eq!(lab.know("cart", &passwords[2]), 0, "gone at once");
}

#[tokio::test]
async fn a_user_is_ready_when_all_nodes_that_serve_know() {
    let lab = Lab::with_users().await;
    let silence = |is_silent| {
        let mut nodes = lab.nodes.0.lock();
        nodes.values_mut().next().unwrap().is_silent = is_silent;
    };
    silence(true);
    lab.write_user("cart", 0);
    let _ = lab.run().await;
    let status = lab.user("cart").status.unwrap();
    assert!(!status.ready && status.problem.unwrap().contains("orders-default-0"));
    assert!(lab.environment("cart").is_none());
    silence(false);
    lab.run_times(3).await;
    assert!(lab.user("cart").status.unwrap().ready);
    assert!(lab.environment("cart").is_some());
}

#[tokio::test]
async fn a_silent_node_does_not_make_one_run_write_to_all_users() {
    const USERS: usize = 50;
    let lab = Lab::with_users().await;
    let names: Vec<_> = (0..USERS).map(|it| format!("cart-{it}")).collect();
    let ready = || {
        let statuses = names.iter().map(|name| lab.user(name).status.unwrap());
        statuses.filter(|status| status.ready).count()
    };
    for name in &names {
        lab.write_user(name, 0);
    }
    lab.run().await.unwrap();
    assert_eq!(ready(), USERS, "a change of a user does not wait");

    lab.nodes.0.lock().values_mut().next().unwrap().is_silent = true;
    let _ = lab.run().await;
    assert!((USERS / 2..USERS).contains(&ready()), "{}", ready());
    for _ in 0..2 {
        let _ = lab.run().await;
    }
    assert_eq!(ready(), 0);
}

#[tokio::test]
async fn the_status_of_a_user_says_which_change_it_speaks_of() {
    let lab = Lab::with_users().await;
    let observed = || lab.user("cart").status.unwrap().observed_generation;
    lab.write_user("cart", 0);
    lab.run_times(3).await;
    lab.write_user_with("cart", json!({"password": false}));
    assert_eq!(observed(), 1);
    lab.run().await.unwrap();
    assert_eq!(observed(), 2);
}

#[tokio::test]
async fn a_user_that_no_cluster_knows_is_told_why() {
    let lab = Lab::with_users().await;
    let problem = || {
        let status = lab.user("orders-app").status.unwrap();
        assert!(!status.ready);
        status.problem.unwrap()
    };
    refuse_users(("orders", "shop"), "there is none", &lab.context()).await;
    assert_eq!(problem(), "there is none");
    lab.run_times(3).await;
    assert!(lab.user("orders-app").status.unwrap().ready);
    lab.edit(|cluster| {
        cluster.spec.tls = serde_json::from_value(json!({"clients": "Disabled"})).unwrap();
    });
    let _ = lab.run().await;
    assert!(problem().contains("spec.tls.clients"), "{}", problem());
}

#[tokio::test]
async fn a_user_whose_cluster_is_there_and_admits_nobody_yet_is_referred_to_it() {
    let faults: [fn(&Lab); 2] = [
        |lab| lab.edit(|cluster| cluster.spec.replication_factor = 9),
        |lab| lab.api.refuse("secrets", 403),
    ];
    for spoil in faults {
        let lab = Lab::encrypted();
        lab.write_user("cart", 0);
        refuse_users(("orders", "shop"), &no_cluster("orders"), &lab.context()).await;
        spoil(&lab);
        let _ = lab.run().await;
        let problem = lab.user("cart").status.unwrap().problem.unwrap();
        assert_eq!(problem, "see the conditions of the KVCluster orders");
    }
}

#[tokio::test]
async fn a_plain_cluster_stays_so_even_without_its_status() {
    for is_remembered in [true, false] {
        let lab = Lab::ready(3).await;
        lab.edit(|cluster| {
            cluster.spec.tls = None;
            let status = cluster.status.as_mut().unwrap();
            status.accepted_spec.take_if(|_| !is_remembered);
        });
        lab.run_times(3).await;
        assert_eq!(lab.condition("Encrypted").1, "ConnectionsPlain");
        let mut written = lab.api.take_log();
        written.retain(|write| !write.contains("kvclusters"));
        assert_eq!(written, Vec::<String>::new());
    }
}

#[tokio::test]
async fn a_user_whose_secret_is_refused_is_told_why() {
    let lab = Lab::with_users().await;
    lab.api.refuse("secrets", 422);
    lab.write_user("cart", 0);
    let _ = lab.run().await;
    let status = lab.user("cart").status.unwrap();
    assert!(!status.ready && status.problem.unwrap().contains("Secret cart"));
}

#[tokio::test]
async fn a_certificate_is_renewed_each_month_and_revoked_like_a_password() {
    let lab = Lab::with_users().await;
    let write = async |rotation| {
        let spec = json!({"password": false, "certificate": true, "rotation": rotation});
        lab.write_user_with("cart", spec);
        lab.run_times(3).await;
        lab.certificate("cart")
    };
    let (first, first_counts) = write(0).await;
    assert!(
        !lab.environment("cart")
            .unwrap()
            .contains_key("ANNULUS_PASSWORD")
    );
    assert!(lab.told().users[0].passwords.is_empty());
    assert_eq!(write(0).await.0, first, "at rest");
    set_clock(31 * 24 * 3600);
    assert_ne!(write(0).await.0, first);
    let (_, second_counts) = write(1).await;
    assert!(first_counts() && second_counts());
    let (_, third_counts) = write(2).await;
    assert!(!first_counts() && second_counts() && third_counts());
}

#[tokio::test]
async fn nodes_learn_the_keys_that_tokens_are_signed_by() {
    let lab = Lab::with_users().await;
    let accounts = json!([{"name": "cart"}, {"namespace": "web", "name": "front"}]);
    lab.write_user_with("cart", json!({"serviceAccounts": accounts}));
    lab.run_times(3).await;
    let status = lab.user("cart").status.unwrap();
    assert!(!status.ready && status.problem.unwrap().contains("openid"));
    assert!(lab.user("orders-app").status.unwrap().ready);
    for key in ["first", "second"] {
        lab.sign_tokens_by(key);
        set_clock(61);
        lab.run_times(3).await;
        let issuer = lab.told().token_issuer.unwrap();
        assert_eq!(issuer.audience, "annulus.dev/shop/orders");
        assert_eq!(issuer.keys, [json!({"kid": key}).to_string()]);
    }
    let subjects = ["shop:cart", "web:front"].map(|it| format!("system:serviceaccount:{it}"));
    assert_eq!(lab.told().users[0].token_subjects, subjects);
    assert!(lab.user("cart").status.unwrap().ready);
}

#[tokio::test]
async fn a_service_account_is_the_oldest_user_that_names_it() {
    let lab = Lab::with_users().await;
    lab.sign_tokens_by("key");
    for (name, year) in [("older", 2020), ("newer", 2021)] {
        lab.write_user_with(name, json!({"serviceAccounts": [{"name": "cart"}]}));
        let mut user = lab.api.get("kvusers", name).unwrap();
        user["metadata"]["creationTimestamp"] = json!(format!("{year}-01-01T00:00:00Z"));
        lab.api.put("kvusers", user);
    }
    lab.run_times(3).await;
    let users = lab.told().users.into_iter();
    let with_tokens = users.filter(|user| !user.token_subjects.is_empty());
    assert_eq!(
        with_tokens.map(|user| user.name).collect::<Vec<_>>(),
        ["older"]
    );
    let status = lab.user("newer").status.unwrap();
    assert!(!status.ready && status.problem.unwrap().contains("KVUser older"));
}

#[tokio::test]
async fn a_user_gets_no_secret_while_nodes_speak_no_tls() {
    let lab = Lab::new(3);
    lab.run_until("Ready").await;
    lab.edit(|cluster| {
        cluster.spec.rollout = serde_json::from_value(json!({"paused": true})).unwrap();
        let tls = json!({"nodes": "Optional", "clients": "Optional"});
        cluster.spec.tls = serde_json::from_value(tls).unwrap();
    });
    lab.write_user("checkout", 0);
    lab.run_times(3).await;
    assert_eq!(lab.environment("checkout"), None);
    assert!(!lab.user("checkout").status.unwrap().ready);
}

fn all_ask_for_logins(lab: &Lab) -> bool {
    let nodes = lab.nodes.0.lock();
    let mut given = nodes.values().map(|node| node.certificates.as_ref());
    nodes.len() == 3 && given.all(|given| given.unwrap().clients == Clients::Known)
}

#[tokio::test]
async fn terms_that_were_never_recorded_are_taken_back() {
    let lab = Lab::with_users().await;
    let ask = |clients: &str| {
        pass(60);
        lab.edit(|it| it.spec.tls = serde_json::from_value(json!({"clients": clients})).unwrap());
    };
    lab.api.refuse("kvnodes/status", 500);
    ask("Optional");
    let _ = lab.run().await;
    assert!(!all_ask_for_logins(&lab));
    lab.api.refuse_nothing();
    ask("Authenticated");
    lab.run_times(3).await;
    assert!(all_ask_for_logins(&lab));
}

#[tokio::test]
async fn a_node_s_secret_from_an_older_backup_lets_strangers_in_for_minutes_only() {
    let lab = Lab::with_users().await;
    let ask = async |clients: &str| {
        pass(60);
        lab.edit(|it| it.spec.tls = serde_json::from_value(json!({"clients": clients})).unwrap());
        lab.run_times(3).await;
    };
    ask("Optional").await;
    let backup = lab.secret_of_first_node();
    ask("Authenticated").await;
    lab.api.put("secrets", backup);
    lab.run_times(2).await;
    assert!(!all_ask_for_logins(&lab));
    pass(150);
    lab.run_times(2).await;
    assert!(all_ask_for_logins(&lab));
}

#[tokio::test]
async fn a_full_quota_of_secrets_holds_up_no_new_password_and_no_renewal() {
    let lab = Lab::with_users().await;
    lab.write_user("cart", 0);
    lab.run_times(3).await;
    let before = lab.secret_of_first_node();
    lab.api.limit_secrets();
    lab.write_user("cart", 2);
    pass(31 * 24 * 3600);
    lab.run_times(3).await;
    let password = &lab.environment("cart").unwrap()["ANNULUS_PASSWORD"];
    assert_eq!(lab.know("cart", password), 3);
    assert_ne!(lab.secret_of_first_node(), before);
    assert_eq!(lab.message("Stalled"), "");
}

#[tokio::test]
async fn lost_statuses_let_no_stranger_in() {
    let lab = Lab::encrypted();
    lab.api.refuse("kvnodes/status", 500);
    let _ = lab.run().await;
    lab.api.refuse_nothing();
    let _ = lab.run().await;
    assert!(all_ask_for_logins(&lab));
}

#[tokio::test]
async fn users_are_revoked_though_the_first_can_not_be_made() {
    let lab = Lab::with_users().await;
    let leaked = lab.environment("orders-app").unwrap()["ANNULUS_PASSWORD"].clone();
    lab.api.refuse("kvusers", 403);
    assert!(lab.api.remove("kvusers", "orders-app"));
    let _ = lab.run().await;
    assert_eq!(lab.know("orders-app", &leaked), 0);
}

#[tokio::test]
async fn users_are_revoked_without_an_accepted_spec_and_while_the_next_authority_is_refused() {
    let faults: [fn(&Lab); 2] = [
        |lab| lab.edit(|it| (it.spec.replication_factor, it.status) = (9, None)),
        |lab| {
            lab.api.refuse("secrets", 403);
            lab.edit(|it| it.spec.tls = serde_json::from_value(json!({"authority": "new"})).ok());
        },
    ];
    for spoil in faults {
        let lab = Lab::with_users().await;
        lab.write_user("cart", 0);
        lab.write_user("till", 0);
        lab.run().await.unwrap();
        let passwords = ["cart", "till", "orders-app"].map(|user| {
            let password = lab.environment(user).unwrap()["ANNULUS_PASSWORD"].clone();
            (user, password)
        });
        spoil(&lab);
        assert!(lab.api.remove("kvusers", "cart"));
        lab.write_user("till", 2);
        lab.write_user("orders-app", 0); // it may only read from now on
        let _ = lab.run().await;
        let known = passwords.map(|(user, password)| lab.know(user, &password));
        assert_eq!(known, [0, 0, 3]);
        let mut grants = lab.told().users.into_iter().flat_map(|user| user.grants);
        assert!(grants.all(|grant| !grant.write));
        assert!(!lab.user("till").status.unwrap().ready, "its Secret is old");
    }
}

#[tokio::test]
async fn users_are_revoked_while_the_ring_can_not_be_read() {
    let lab = Lab::with_users().await;
    lab.write_user("cart", 0);
    lab.run().await.unwrap();
    let passwords = ["cart", "orders-app"].map(|user| {
        let password = lab.environment(user).unwrap()["ANNULUS_PASSWORD"].clone();
        (user, password)
    });
    lab.api.hide("kvrings");
    assert!(lab.api.remove("kvusers", "cart"));
    lab.api.take_log();
    assert!(matches!(lab.run().await, Err(ReconcileError::ReadRing(_))));
    let known = passwords.map(|(user, password)| lab.know(user, &password));
    assert_eq!(known, [0, 3]);
    assert_eq!(lab.api.take_log(), Vec::<String>::new());
}

#[tokio::test]
async fn no_user_is_ready_while_nodes_can_not_be_told_of_changes() {
    let faults: [fn(&Lab); 2] = [
        |lab| lab.api.hide("secrets"),
        // All objects are now those of a deleted cluster.
        |lab| lab.edit(|cluster| cluster.metadata.uid = Some("another".into())),
    ];
    for spoil in faults {
        let lab = Lab::with_users().await;
        spoil(&lab);
        lab.write_user("orders-app", 2);
        let _ = lab.run().await;
        let status = lab.user("orders-app").status.unwrap();
        assert!(!status.ready && status.problem.unwrap().contains("conditions"));
    }
}

#[tokio::test]
async fn no_user_takes_the_place_of_a_context_key() {
    let lab = Lab::with_users().await;
    lab.api.remove("secrets", "orders-context-key");
    for name in ["orders-context-key", "carts-context-key"] {
        lab.write_user(name, 0);
        lab.run_times(3).await;
        assert!(lab.environment(name).is_none(), "{name}");
        let status = lab.user(name).status.unwrap();
        assert!(!status.ready && status.problem.unwrap().contains("another name"));
    }
    assert_eq!(lab.condition("Stalled").0, "False");
}

#[tokio::test]
async fn a_first_user_that_belongs_to_another_cluster_is_reported() {
    let lab = Lab::encrypted();
    lab.write_user("orders-app", 0);
    let mut user = lab.api.get("kvusers", "orders-app").unwrap();
    user["spec"]["cluster"] = json!("carts");
    lab.api.put("kvusers", user);
    lab.run_until("Stalled").await;
    assert_eq!(lab.condition("Stalled").1, "ObjectRefused");
    let message = lab.message("Stalled");
    for words in ["KVUser orders-app", "KVCluster carts"] {
        assert!(message.contains(words), "{message}");
    }
    lab.api.remove("kvusers", "orders-app");
    lab.run_until("Ready").await;
    assert_eq!(lab.user("orders-app").spec.cluster, "orders");
}

#[tokio::test]
async fn applications_keep_the_authority_while_a_node_shows_its_certificate() {
    let lab = Lab::with_users().await;
    let has_authority = || {
        lab.environment("orders-app")
            .unwrap()
            .contains_key("ANNULUS_CA")
    };
    lab.edit(|cluster| {
        cluster.spec.rollout.paused = true;
        cluster.spec.tls = serde_json::from_value(json!({"clientSecret": "own"})).unwrap();
    });
    lab.run_times(3).await;
    assert!(has_authority());
    lab.edit(|cluster| cluster.spec.rollout.paused = false);
    lab.settle().await;
    lab.run_times(3).await;
    assert!(!has_authority());
}

#[tokio::test]
async fn a_user_has_the_condition_ready_and_an_event_when_it_changes() {
    let lab = Lab::with_users().await;
    let ready = || {
        let condition = lab.user("orders-app").status.unwrap().conditions.remove(0);
        [condition.type_, condition.status, condition.reason]
    };
    assert_eq!(ready(), ["Ready", "True", "AsWanted"]);
    lab.api.take_events();
    for _ in 0..2 {
        refuse_users(("orders", "shop"), &no_cluster("orders"), &lab.context()).await;
    }
    assert_eq!(ready(), ["Ready", "False", "ClusterNotReady"]);
    assert_eq!(lab.api.take_events().len(), 1);
}
