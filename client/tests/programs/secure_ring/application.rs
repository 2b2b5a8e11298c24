//! An application that knows nothing but its environment.

use annulus_client::Client;
use tokio::process::Command;

use super::calls::soon;
use super::ring::{APP, Port, Ring};

/// Variable that makes the test below be the application.
const IS_CHILD: &str = "ANNULUS_TEST_APPLICATION";

/// Starts itself as another process, because a test can't change its own environment.
#[tokio::test(flavor = "multi_thread")]
async fn the_variables_of_a_secret_are_all_that_it_needs() {
    if std::env::var_os(IS_CHILD).is_some() {
        let client = Client::from_env().await.unwrap();
        println!(
            "it sees {} keyspaces",
            client.keyspaces().await.unwrap().len()
        );
        return;
    }
    let ring = Ring::shared();
    let run = async |authority: &str| {
        let mut application = Command::new(std::env::current_exe().unwrap());
        application
            .args(["--nocapture", "application::the_variables_of_a_secret"])
            .env(IS_CHILD, "yes")
            .env("ANNULUS_ENDPOINT", ring.address(1, Port::Grpc))
            .env("ANNULUS_CA", authority)
            .env("ANNULUS_USER", APP)
            .env("ANNULUS_PASSWORD", &ring.password)
            .kill_on_drop(true);
        let ended = soon("it ends", application.output()).await.unwrap();
        String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap()
    };
    let said = run(&ring.trusted).await;
    assert!(said.contains("it sees"), "{said}");
    let said = run("").await;
    assert!(
        !said.contains("it sees") && said.contains("ANNULUS_CA"),
        "{said}"
    );
}
