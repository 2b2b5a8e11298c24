//! Two owners do not reach each other, while the third reaches both: nobody is suspected, and both have a quorum.

use std::time::Duration;

use annulus_node::simulation::{TypedChange, Way};
use annulus_proto::model::{ErrorCode, Key};
use tokio::time::sleep;

use crate::simulation::plan::Plan;
use crate::simulation::run::{arena, begin, in_simulation};

const TIMEOUT: Duration = Duration::from_secs(2);

#[test]
fn no_member_is_added_to_a_set_that_has_become_a_number_beyond_the_cut() {
    let plan = Plan::three_at_rest(None);
    in_simulation(&plan, async {
        let arena = arena(&plan);
        begin(&plan, &arena).await;
        let (network, nodes) = (arena.cluster.network(), arena.cluster.nodes());
        let (here, beyond) = (&nodes[0], &nodes[1]);
        network.set_way(here.id(), beyond.id(), Way::Cut);
        network.set_way(beyond.id(), here.id(), Way::Cut);
        sleep(Duration::from_secs(120)).await; // nobody is behind any more because it has started
        let insert = |name: &str| TypedChange::Insert(name.to_owned());
        for number in 0..20 {
            let key = Key::new(format!("key-{number}")).unwrap();
            here.change(&key, &insert("a"), TIMEOUT).await.unwrap();
            for change in [TypedChange::Delete, TypedChange::Add(1)] {
                beyond.change(&key, &change, TIMEOUT).await.unwrap();
            }
            let added = here.change(&key, &insert("b"), TIMEOUT).await;
            assert_eq!(
                added.map_err(|it| it.code),
                Err(ErrorCode::Conflict),
                "{key}"
            );
        }
    });
}
