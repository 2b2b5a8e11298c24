//! Tests of the format in which placements are recorded.

use super::*;
use crate::cluster_controller::observe::NodeView;
use crate::cluster_controller::ring::drive_membership::formats_read;
use crate::node_client::NodeAddress;

#[tokio::test]
async fn every_member_is_asked_what_it_reads_before_a_placement_is_recorded() {
    let lab = Lab::ready(3).await;
    let at = |at: &String| NodeAddress {
        at: at.clone(),
        encryption: None,
    };
    let addresses: Vec<_> = lab.nodes.0.lock().keys().map(at).collect();
    let placement = lab.nodes.at(&addresses[0]).unwrap().placement.unwrap();
    let (mut nodes, mut expected) = (BTreeMap::new(), BTreeMap::new());
    for (address, reads) in addresses.iter().zip([Some(2), Some(0), None]) {
        let mut report = lab.nodes.status(address).await.unwrap();
        report.reads_placements = reads.unwrap_or_default();
        expected.insert(report.name.clone(), reads);
        let view = NodeView {
            report: reads.is_some().then_some(report.clone()),
            ..NodeView::default()
        };
        nodes.insert(report.name, view);
    }
    let names = placement.nodes().iter().map(|member| member.name.clone());
    let read: BTreeMap<_, _> = names.zip(formats_read(&placement, &nodes)).collect();
    assert_eq!(read, expected);
}
