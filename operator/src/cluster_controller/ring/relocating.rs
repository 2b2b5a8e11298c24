//! Adapts a ring whose disks were brought here from a cluster of another name or in another namespace. Pure.
//!
//! The placement on such disks has the nodes' former names and addresses. They are replaced by those of this cluster,
//! node by node: what `orders-default-1` had now belongs to `copy-default-1`. Until then the nodes don't find each
//! other. Nodes that still run in the former cluster refuse them, because their cluster has another name.

use annulus_ring::{Change, Node, Placement};

use crate::names;

/// Returns the placement of the next epoch, with the names and addresses of this cluster; `None` if it has them
/// already.
pub(crate) fn relocated(ring: &Placement, cluster: &str, namespace: &str) -> Option<Placement> {
    let nodes = ring.nodes().iter();
    let nodes: Vec<Node> = nodes
        .map(|member| here(member, cluster, namespace))
        .collect();
    if nodes == ring.nodes() {
        return None;
    }
    ring.apply(&[Change::Members(nodes)]).ok()
}

fn here(member: &Node, cluster: &str, namespace: &str) -> Node {
    let named = names::of_node_address(&member.addresses.peer);
    let seat = named.and_then(|(node, there)| Some((node, node.strip_prefix(there)?)));
    let Some((there, seat)) = seat else {
        return member.clone();
    };
    let name = format!("{cluster}{seat}");
    Node {
        addresses: names::node_addresses(cluster, namespace, &name),
        // A member that is being replaced is named by its id, which stays.
        name: if member.name == there {
            name
        } else {
            member.name.clone()
        },
        ..member.clone()
    }
}

#[cfg(test)]
mod tests {
    use annulus_ring_control::fixtures::{desired, members};
    use annulus_ring_control::found;
    use uuid::Uuid;

    use super::*;

    /// Returns the ring of the cluster `orders` in the namespace `shop`.
    fn founded() -> Placement {
        found(&members(3, 1), &desired(3), Uuid::from_u128(9), 5).unwrap()
    }

    #[test]
    fn a_ring_that_is_here_stays_as_it_is() {
        assert_eq!(relocated(&founded(), "orders", "shop"), None);
    }

    #[test]
    fn a_ring_from_another_namespace_gets_the_addresses_of_this_one() {
        let ring = founded();
        let next = relocated(&ring, "orders", "staging").unwrap();
        assert_eq!(next.epoch().0, ring.epoch().0 + 1);
        assert_eq!(next.nodes()[1].name, "orders-default-1");
        let address = &next.nodes()[1].addresses.peer;
        assert_eq!(address, "orders-default-1.orders-peers.staging.svc:9602");
        assert_eq!(ring.unexplained_in(&next), None);
        let again = relocated(&next, "orders", "staging");
        assert_eq!(again, None, "once is enough");
    }

    #[test]
    fn a_ring_from_a_cluster_of_another_name_gets_the_names_of_this_one() {
        let next = relocated(&founded(), "orders-2026", "shop").unwrap();
        assert_eq!(next.nodes()[2].name, "orders-2026-default-2");
        let address = &next.nodes()[2].addresses.grpc;
        assert_eq!(
            address,
            "orders-2026-default-2.orders-2026-peers.shop.svc:9600"
        );
        let again = relocated(&next, "orders-2026", "shop");
        assert_eq!(again, None, "once is enough");
    }

    #[test]
    fn a_lost_member_keeps_going_by_its_id() {
        let ring = founded();
        let mut nodes = ring.nodes().to_vec();
        nodes[0].name = nodes[0].id.to_string();
        let ring = ring.apply(&[Change::Members(nodes)]).unwrap();
        let next = relocated(&ring, "copy", "shop").unwrap();
        assert_eq!(next.nodes()[0].name, ring.nodes()[0].name);
        assert!(
            next.nodes()[0]
                .addresses
                .peer
                .starts_with("copy-default-0.")
        );
    }
}
