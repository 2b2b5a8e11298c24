//! Redis clients that authenticate, over encrypted connections.

use std::time::Duration;

use annulus_cluster::access::TestIssuer;
use annulus_proto::admin::v1::{Access, Grant, InstallAccessRequest, User};
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_tls::Authority;

use super::client::{Redis, command};
use crate::access::guarded;
use crate::encrypted::{ALWAYS, dialer, issue, operator, write};

/// Returns a user with the password `secret`.
fn user(name: &str, (read, write): (bool, bool)) -> User {
    User {
        name: name.to_owned(),
        passwords: vec![blake3::hash(b"secret").as_bytes().to_vec().into()],
        grants: vec![Grant {
            keyspaces: vec!["types".to_owned()],
            read,
            write,
        }],
        token_subjects: vec![format!("account-of-{name}")],
        certificates: vec!["1".to_owned()],
    }
}

fn access(users: Vec<User>) -> InstallAccessRequest {
    let issue = "1".to_owned();
    InstallAccessRequest {
        access: Some(Access {
            issue,
            users,
            token_issuer: None,
        }),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn users_may_do_what_they_are_granted() {
    let dir = tempfile::tempdir().unwrap();
    let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
    let ring = guarded(dir.path(), &authority, &kept).await;
    let addresses = ring.addresses(0);
    let mut plain = Redis::connect(addresses.redis).await;
    plain.write("ping\r\n").await;
    assert_eq!(plain.read().await, "!ERR this port speaks TLS");
    assert!(plain.is_closed().await);

    let mut redis = Redis::connect_encrypted(&kept.certificate, addresses.redis).await;
    let early = redis.ask("auth reader secret").await;
    assert!(early.starts_with("!LOADING "), "{early}");
    let users = vec![
        user("reader", (true, false)),
        user("writer", (false, true)),
        user("both", (true, true)),
    ];
    let mut operator = operator(&authority, &kept.certificate, addresses.admin).await;
    operator.install_access(access(users)).await.unwrap();
    for (line, begins) in [
        ("get a", "!NOAUTH "),
        ("client list", "!NOAUTH "),
        ("hello 3", "!NOAUTH "),
        ("auth secret", "!WRONGPASS "),
        ("auth reader guess", "!WRONGPASS "),
        ("get a", "!NOAUTH "),
        ("auth reader secret", "OK"),
        ("get a", "nil"),
        ("set a 1", "!NOPERM "),
        ("publish news x", "!NOPERM "),
        ("multi", "OK"),
        ("set a 1", "QUEUED"),
        ("exec", "!NOPERM "),
        ("exec", "!ERR EXEC without MULTI"),
        // This command writes, but would also return the old value.
        ("auth writer secret", "OK"),
        ("getdel a", "!NOPERM "),
        ("subscribe news", "!NOPERM "),
        ("hello 3 auth both secret", "{server redis "),
        ("set a 1", "OK"),
        ("auth reader guess", "!WRONGPASS "),
        ("get a", "1"),
        ("reset", "RESET"),
        ("get a", "!NOAUTH "),
    ] {
        let answer = redis.ask(line).await;
        assert!(answer.starts_with(begins), "{line}: {answer}");
    }
    let large = format!("echo {}", "x".repeat(1 << 20));
    let refused = redis.ask(&large).await;
    assert!(refused.starts_with("!NOAUTH log in first"), "{refused}");
    assert_eq!(redis.ask("auth both secret").await, "OK");
    assert_eq!(redis.ask(&large).await.len(), 1 << 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn who_loses_a_right_waits_no_longer_for_what_needs_it() {
    let dir = tempfile::tempdir().unwrap();
    let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
    let ring = guarded(dir.path(), &authority, &kept).await;
    let addresses = ring.addresses(0);
    let mut operator = operator(&authority, &kept.certificate, addresses.admin).await;
    let may_do_all = access(vec![user("both", (true, true))]);
    for (users, refusal) in [
        (vec![user("both", (true, false))], "!NOPERM "),
        (vec![], "!NOAUTH "),
    ] {
        operator.install_access(may_do_all.clone()).await.unwrap();
        let mut redis = Redis::connect_encrypted(&kept.certificate, addresses.redis).await;
        assert_eq!(redis.ask("auth both secret").await, "OK");
        redis.write("ping\r\nblpop a 60\r\n").await;
        assert_eq!(redis.read().await, "PONG");
        operator.install_access(access(users)).await.unwrap();
        let refused = redis.read().await;
        assert!(refused.starts_with(refusal), "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn who_loses_a_right_while_looking_through_many_lists_pops_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
    let ring = guarded(dir.path(), &authority, &kept).await;
    let addresses = ring.addresses(0);
    let mut operator = operator(&authority, &kept.certificate, addresses.admin).await;
    let users = |may_write| access(vec![user("both", (true, may_write))]);
    operator.install_access(users(true)).await.unwrap();
    let mut redis = Redis::connect_encrypted(&kept.certificate, addresses.redis).await;
    redis
        .talk(&[("auth both secret", "OK"), ("rpush jobs a", "1")])
        .await;
    let words = [&["blpop"][..], &vec!["none"; 400_000], &["jobs", "0"]].concat();
    redis.write(command(&words)).await;
    tokio::time::sleep(Duration::from_millis(500)).await; // paced: nothing shows that the first look has begun
    operator.install_access(users(false)).await.unwrap();
    let refused = redis.read().await;
    assert!(refused.starts_with("!NOPERM "), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_or_a_token_stands_for_the_password() {
    let dir = tempfile::tempdir().unwrap();
    let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
    let ring = guarded(dir.path(), &authority, &kept).await;
    let addresses = ring.addresses(0);
    let issuer = TestIssuer::new("1");
    let mut users = access(vec![
        user("reader", (true, false)),
        user("both", (true, true)),
    ]);
    users.access.as_mut().unwrap().token_issuer = Some(issuer.told());
    let mut operator = operator(&authority, &kept.certificate, addresses.admin).await;
    operator.install_access(users).await.unwrap();

    let reader = dialer(&authority, &kept.certificate, "annulus://c/user/reader/1");
    let mut redis = Redis::connect_by(&reader, addresses.redis).await;
    let now = SystemClock.wall_ms() / 1000;
    let auth = |made| format!("auth {}", issuer.token("account-of-both", made));
    for (line, has) in [
        ("get a", "nil"),
        ("set a 1", "!NOPERM "),
        (&auth(now - 7200), "has expired"),
        ("client info", " user=reader "),
        (&auth(now), "OK"),
        ("set a 1", "OK"),
        ("client info", " user=both "),
        ("reset", "RESET"),
        ("get a", "1"),
        ("set a 2", "!NOPERM "),
    ] {
        let answer = redis.ask(line).await;
        assert!(answer.contains(has), "{line}: {answer}");
    }
    operator.install_access(access(Vec::new())).await.unwrap();
    assert!(redis.ask("get a").await.starts_with("!NOAUTH "));
}

#[tokio::test(flavor = "multi_thread")]
async fn who_is_no_user_any_more_hears_no_further_message() {
    let dir = tempfile::tempdir().unwrap();
    let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
    let ring = guarded(dir.path(), &authority, &kept).await;
    let addresses = ring.addresses(0);
    let mut operator = operator(&authority, &kept.certificate, addresses.admin).await;
    let mut users = vec![user("both", (true, true)), user("reader", (true, false))];
    operator
        .install_access(access(users.clone()))
        .await
        .unwrap();
    let mut listener = Redis::connect_encrypted(&kept.certificate, addresses.redis).await;
    let listens = [
        ("auth reader secret", "OK"),
        ("subscribe news", "[subscribe news 1]"),
    ];
    listener.talk(&listens).await;
    users.pop();
    operator.install_access(access(users)).await.unwrap();
    let mut speaker = Redis::connect_encrypted(&kept.certificate, addresses.redis).await;
    assert_eq!(speaker.ask("auth both secret").await, "OK");
    speaker.ask("publish news secret").await;
    assert!(listener.is_closed().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn whose_login_ends_in_a_transaction_can_leave_it_and_log_in_again() {
    let dir = tempfile::tempdir().unwrap();
    let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
    let ring = guarded(dir.path(), &authority, &kept).await;
    let addresses = ring.addresses(0);
    let mut operator = operator(&authority, &kept.certificate, addresses.admin).await;
    let only = |name: &str| access(vec![user(name, (true, true))]);
    for (end, begins) in [("exec", "!NOAUTH "), ("discard", "OK")] {
        operator.install_access(only("old")).await.unwrap();
        let mut redis = Redis::connect_encrypted(&kept.certificate, addresses.redis).await;
        assert_eq!(redis.ask("auth old secret").await, "OK");
        redis.talk(&[("multi", "OK"), ("set a 1", "QUEUED")]).await;
        operator.install_access(only("new")).await.unwrap();
        let answer = redis.ask(end).await;
        assert!(answer.starts_with(begins), "{end}: {answer}");
        assert_eq!(redis.ask("auth new secret").await, "OK", "{end}");
        assert_eq!(redis.ask("get a").await, "nil", "{end}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nodes_certificate_counts_only_as_long_as_its_authority() {
    let dir = tempfile::tempdir().unwrap();
    let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
    let ring = guarded(dir.path(), &authority, &kept).await;
    let addresses = ring.addresses(0);
    let mut operator = operator(&authority, &kept.certificate, addresses.admin).await;
    operator.install_access(access(Vec::new())).await.unwrap();
    let leaked = dialer(&authority, &kept.certificate, "annulus://c/node/node-1");
    let mut redis = Redis::connect_by(&leaked, addresses.redis).await;
    assert_eq!(redis.ask("ping").await, "PONG");

    let (next, of_next) = Authority::make("next", ALWAYS).unwrap();
    let own = issue(&next, "annulus://c/node/node-0");
    write(dir.path(), &own, &of_next.certificate);
    assert!(redis.is_closed().await);
}
