//! Tests of the Service for clients.

use super::*;
use crate::crd::{ClientService, ServiceType};

#[tokio::test]
async fn it_is_as_asked_for_and_written_once() {
    let lab = Lab::ready(3).await;
    let asked = ClientService {
        r#type: ServiceType::LoadBalancer,
        ..ClientService::default()
    };
    lab.edit(|cluster| cluster.spec.service = Some(asked));
    lab.run().await.unwrap();
    let service = lab.api.get("services", "orders").unwrap();
    assert_eq!(service["spec"]["type"], "LoadBalancer");
    assert_eq!(service["metadata"]["annotations"], Value::Null);
    lab.api.take_log();
    lab.run().await.unwrap();
    assert_eq!(lab.api.take_log(), Vec::<String>::new());
}

#[tokio::test]
async fn a_port_that_takes_both_kinds_of_connections_names_no_protocol_to_parse() {
    let lab = Lab::ready(3).await;
    let tls = json!({"nodes": "Optional", "clients": "Optional"});
    lab.edit(|cluster| cluster.spec.tls = serde_json::from_value(tls).unwrap());
    lab.run().await.unwrap();
    let ports = lab.api.get("services", "orders").unwrap()["spec"]["ports"].take();
    assert_eq!(
        [&ports[0]["appProtocol"], &ports[1]["appProtocol"]],
        ["tcp"; 2]
    );
}

#[test]
fn certificates_have_the_names_of_both_services() {
    let hosts = names::hosts("orders", "shop", "orders-default-0");
    for name in ["orders", "orders-peers", "orders-default-0.orders-peers"] {
        for ending in ["", ".shop", ".shop.svc", ".shop.svc.cluster.local"] {
            assert!(hosts.contains(&format!("{name}{ending}")), "{name}{ending}");
        }
    }
}
