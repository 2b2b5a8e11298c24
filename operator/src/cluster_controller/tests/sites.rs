//! Tests of a new site, which waits for the data of the others.

use annulus_tls::{Authority, Lifetime};

use super::*;
use crate::crd::Encryption;

const JOINING: bool = true;
const JOINED: bool = false;

impl Lab {
    /// Returns a site that is founded, and waits for the site `fra`.
    async fn joining_site() -> Self {
        let lab = Self::new(3);
        lab.encrypt(Encryption::Required, None);
        let (from, until) = (Duration::ZERO, Duration::from_secs(1));
        let authority = Authority::make("fra", Lifetime { from, until }).unwrap().1;
        let fra = json!({"name": "fra", "addresses": ["a:1"], "authority": authority.certificate});
        let sites = json!({"name": "zrh", "join": true, "others": [fra]});
        lab.edit(|cluster| cluster.spec.sites = serde_json::from_value(sites).unwrap());
        lab.run_while(JOINING, 12).await;
        lab
    }

    async fn run_while(&self, is_joining: bool, runs: usize) {
        for _ in 0..runs {
            self.every_node(|node| node.health.site_joining = is_joining);
            let _ = self.run().await;
            pass(1);
        }
    }

    fn assert_joins(&self) {
        let joins = ("False".to_owned(), "SiteJoining".to_owned());
        assert_eq!(self.condition("Ready"), joins);
        assert_eq!(self.condition("Available"), joins);
    }
}

#[tokio::test]
async fn a_site_is_neither_ready_nor_available_until_it_has_joined() {
    let lab = Lab::joining_site().await;
    lab.assert_joins();
    let message = lab.message("Ready");
    assert!(message.contains("fra"), "{message}");
    assert_eq!(lab.condition("Degraded").0, "False");
    assert_eq!(lab.condition("Stalled").0, "False");
    lab.every_node(|node| node.is_silent = true);
    lab.run_while(JOINED, 1).await;
    assert_eq!(
        lab.condition("Available").1,
        "SiteJoining",
        "no answer is no news"
    );
    lab.every_node(|node| node.is_silent = node.name.ends_with('0'));
    lab.run_while(JOINED, 1).await;
    assert_eq!(
        lab.condition("Ready").1,
        "SiteJoining",
        "one may still join"
    );
    lab.every_node(|node| node.is_silent = false);
    lab.run_while(JOINED, 1).await;
    assert_eq!(lab.condition("Ready").0, "True");
    assert_eq!(lab.condition("Available").0, "True");
}

#[tokio::test]
async fn a_site_that_joins_is_scaled_and_rolled_out() {
    let lab = Lab::joining_site().await;
    lab.edit(|cluster| cluster.spec.nodes = Some(4));
    lab.run_while(JOINING, 80).await;
    let ring = lab.ring().unwrap().spec;
    assert_eq!((ring.nodes.len(), ring.moves.len()), (4, 0));
    lab.assert_joins();
    lab.edit(|cluster| cluster.spec.sites.as_mut().unwrap().join = false);
    lab.run_while(JOINING, 60).await;
    assert_eq!(lab.condition("Ready").0, "True");
}

#[tokio::test]
async fn a_site_is_available_as_soon_as_one_node_has_joined() {
    let lab = Lab::joining_site().await;
    lab.every_node(|node| node.health.site_joining = !node.name.ends_with('0'));
    lab.run().await.unwrap();
    assert_eq!(lab.condition("Available").0, "True");
    assert_eq!(lab.condition("Ready").1, "SiteJoining");
}

#[tokio::test]
async fn a_site_that_joins_is_looked_at_as_often_as_a_cluster_that_changes() {
    let lab = Lab::joining_site().await;
    assert_eq!(lab.run().await.unwrap(), Action::requeue(POLL_INTERVAL));
    lab.run_while(JOINED, 1).await;
    assert_eq!(lab.run().await.unwrap(), Action::requeue(STEADY_INTERVAL));
}
