//! Environment variables of the command, as a pod gets them from Secrets and from the operator.

use tokio::process::Command;

use super::calls::soon;
use super::ring::{APP, Port, Ring};

/// Writes a key as the ring's user, with these variables on top. Returns what the command says if it fails.
async fn put_with(ring: &Ring, variables: &[(&str, &str)]) -> Result<(), String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_annulus"));
    command
        .args(["put", "variables", "value", "--keyspace", "data"])
        .env("ANNULUS_ENDPOINT", ring.address(1, Port::Grpc))
        .env("ANNULUS_CA", &ring.trusted)
        .env("ANNULUS_USER", APP)
        .env("ANNULUS_PASSWORD", &ring.password)
        .envs(variables.iter().copied())
        .kill_on_drop(true);
    let ended = soon("it ends", command.output()).await.unwrap();
    if ended.status.success() {
        return Ok(());
    }
    Err(String::from_utf8_lossy(&ended.stderr).into_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_may_be_asked_for_another_name_than_the_address() {
    let ring = Ring::shared();
    let right = put_with(&ring, &[("ANNULUS_TLS_HOST", "localhost")]).await;
    assert_eq!(right, Ok(()));
    let wrong = put_with(&ring, &[("ANNULUS_TLS_HOST", "other.example")]).await;
    let said = wrong.unwrap_err();
    assert!(said.contains("other.example"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_may_end_with_the_line_break_of_its_file() {
    let ring = Ring::shared();
    let (user, password) = (format!("{APP}\n"), format!("{}\r\n", ring.password));
    let login = [("ANNULUS_USER", &*user), ("ANNULUS_PASSWORD", &*password)];
    assert_eq!(put_with(&ring, &login).await, Ok(()));
}
