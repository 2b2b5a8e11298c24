//! Tests of the texts in the document, for what the node knows.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_cluster::membership::{DiskState, Liveness, NodeFacts, Sighting};
use annulus_cluster::placement::examples::placement_of;
use annulus_replica::clock::ClockDoubt;
use annulus_ring::{NodeId, PartitionId, Placement};
use serde_json::{Value, json};
use uuid::Uuid;

use super::chronicle::Chronicle;
use super::document::{Document, Own, Seen};

fn node(number: u128) -> NodeId {
    NodeId(Uuid::from_u128(number))
}

/// State of a ring of five nodes as node 1 sees it, from which the document is made.
struct Told {
    ring: Option<Placement>,
    planned: BTreeMap<NodeId, u32>,
    believed: [Liveness; 4],
    disks: [DiskState; 4],
    cluster_name: &'static str,
    clock_problem: Option<ClockDoubt>,
    unreached: Vec<NodeId>,
    incomplete: BTreeSet<PartitionId>,
}

impl Default for Told {
    fn default() -> Self {
        Self {
            ring: Some(placement_of(5, 1)),
            planned: BTreeMap::new(),
            believed: [Liveness::Alive; 4],
            disks: [DiskState::Ok; 4],
            cluster_name: "",
            clock_problem: None,
            unreached: Vec::new(),
            incomplete: BTreeSet::new(),
        }
    }
}

impl Told {
    fn document(&self) -> Value {
        let others = (2..).zip(self.believed.into_iter().zip(self.disks));
        let sightings = others.map(|(number, (liveness, disk))| Sighting {
            node: node(number),
            liveness,
            generation: 1,
            heartbeat: 1,
            facts: Some(NodeFacts {
                disk,
                ..NodeFacts::default()
            }),
            heard_ago: None,
            suspect_for: None,
            accusers: if liveness == Liveness::Suspect {
                vec![node(1), node(9)]
            } else {
                Vec::new()
            },
        });
        let sightings: Vec<_> = sightings.collect();
        let mut chronicle = Chronicle::default();
        if let Some(ring) = &self.ring {
            chronicle.note(ring, |_| Liveness::Alive, 1_000);
            let believed = |id: NodeId| {
                let sighting = sightings.iter().find(|sighting| sighting.node == id);
                sighting.map_or(Liveness::Alive, |sighting| sighting.liveness)
            };
            // The nodes fail a second apart.
            for last in 2..=5 {
                let so_far = |id| {
                    if id <= node(last) {
                        believed(id)
                    } else {
                        Liveness::Alive
                    }
                };
                chronicle.note(ring, so_far, 1_000 * u64::try_from(last).unwrap());
            }
        }
        let document = Document::of(Seen {
            asked: "node-1",
            asked_id: node(1),
            cluster_name: self.cluster_name,
            placement: self.ring.as_ref(),
            planned: &self.planned,
            sightings: &sightings,
            own_facts: NodeFacts::default(),
            own: Own {
                clock_problem: self.clock_problem,
                unreached: self.unreached.clone(),
                incomplete: self.incomplete.clone(),
                ..Own::default()
            },
            down_after: Duration::from_secs(8),
            chronicle: &chronicle,
        });
        serde_json::to_value(&document).unwrap()
    }
}

fn ids(document: &Value) -> Vec<&str> {
    let problems = document["problems"].as_array().unwrap().iter();
    let ids = problems.map(|problem| problem["id"].as_str().unwrap());
    ids.collect()
}

#[test]
fn before_the_first_placement_a_ring_is_being_founded() {
    let document = Told {
        ring: None,
        ..Told::default()
    }
    .document();
    assert_eq!(document["verdict"], "founding");
    assert_eq!(document["nodes"], json!({}));
    assert_eq!(document.get("epoch"), None, "what is not known is left out");
}

#[test]
fn a_ring_without_problems_is_healthy() {
    let document = Told::default().document();
    assert_eq!(document["verdict"], "healthy");
    assert_eq!(document["problems"], json!([]));
    let counts = json!({"whole": 8, "missing": 0, "lost": 0, "moving": 0});
    assert_eq!(document["by_state"], counts);
    assert_eq!(document["nodes"].as_object().unwrap().len(), 5);
    assert_eq!(document["nodes"]["node-1"]["vnodes"], 4);
}

#[test]
fn one_node_that_is_down_degrades_a_ring_and_is_named_with_its_time_and_a_command() {
    let [alive, down] = [Liveness::Alive, Liveness::Down];
    let mut told = Told {
        believed: [down, alive, alive, alive],
        ..Told::default()
    };
    let document = told.document();
    assert_eq!(document["verdict"], "degraded");
    let problem = &document["problems"][0];
    assert_eq!(problem["id"], "AnnulusDegraded");
    assert_eq!(problem["title"], "node-2 is down");
    assert_eq!(problem["since_ms"], 2_000);
    assert_eq!(problem["command"], "annulus node node-2");
    let text = problem["text"].as_str().unwrap();
    assert!(text.ends_with("Lose no further node."), "{text}");
    assert_eq!(document["nodes"]["node-2"]["liveness"], "down");
    let entry = json!({"at_ms": 2_000, "node": "node-2", "text": "down"});
    assert_eq!(document["log"], json!([entry]));

    told.cluster_name = "shop/orders";
    let document = told.document();
    assert_eq!(
        document["problems"][0]["command"],
        "kubectl describe pod node-2 --namespace shop"
    );
}

#[test]
fn while_something_moves_it_is_told_what_nodes_are_to_own() {
    let told = Told {
        planned: BTreeMap::from([(node(5), 6)]),
        ..Told::default()
    };
    let document = told.document();
    assert_eq!(document["nodes"]["node-5"]["vnodes_planned"], 6);
    assert_eq!(document["nodes"]["node-1"].get("vnodes_planned"), None);
}

#[test]
fn partitions_below_their_quorum_make_a_ring_unavailable() {
    let [alive, down] = [Liveness::Alive, Liveness::Down];
    let told = Told {
        believed: [down, down, alive, alive],
        ..Told::default()
    };
    let document = told.document();
    assert_eq!(document["verdict"], "unavailable");
    let title = document["problems"][0]["title"].as_str().unwrap();
    assert_eq!(
        title,
        "4 of 8 partitions can't be served: node-2, node-3 are down"
    );
    assert_eq!(
        document["problems"][0]["since_ms"], 3_000,
        "the first failure cost no quorum"
    );
}

#[test]
fn a_suspect_beside_a_node_that_is_down_means_that_requests_may_fail() {
    let mut told = Told::default();
    told.believed[..2].copy_from_slice(&[Liveness::Down, Liveness::Suspect]);
    let document = told.document();
    assert_eq!(
        ids(&document),
        ["AnnulusSuspect"],
        "nothing says that they go on"
    );
    let problem = &document["problems"][0];
    assert_eq!(problem["severity"], "critical");
    assert_eq!(
        problem["title"],
        "requests may fail: no answer from node-2, node-3"
    );
}

#[test]
fn a_node_that_hears_of_nobody_says_that_it_may_be_wrong() {
    let told = Told {
        believed: [Liveness::Down; 4],
        ..Told::default()
    };
    let document = told.document();
    assert_eq!(ids(&document), ["AnnulusUnavailable"]);
    let title = "requests fail: node-2, node-3, node-4 and 1 more are down, or node-1 is cut off";
    assert_eq!(document["problems"][0]["title"], title);
}

#[test]
fn a_disk_that_hangs_is_a_problem() {
    let mut told = Told::default();
    told.disks[0] = DiskState::Hung;
    let document = told.document();
    assert_eq!(ids(&document), ["AnnulusDiskSlow"]);
    assert_eq!(document["verdict"], "degraded");
}

#[test]
fn full_disks_make_a_ring_unavailable_once_too_few_owners_take_values() {
    let [ok, full] = [DiskState::Ok, DiskState::Full];
    let mut told = Told {
        disks: [full, ok, ok, ok],
        ..Told::default()
    };
    assert_eq!(told.document()["verdict"], "degraded");
    told.disks = [full; 4];
    let document = told.document();
    assert_eq!(document["verdict"], "unavailable");
    assert_eq!(ids(&document), ["AnnulusDiskFull"]);
    let text = document["problems"][0]["text"].as_str().unwrap();
    assert!(
        text.starts_with("8 of 8 partitions take no values. "),
        "{text}"
    );
    assert_eq!(document["by_state"]["lost"], 0, "all can be read");
}

#[test]
fn copies_that_several_owners_mend_may_not_answer() {
    let [ok, damaged] = [DiskState::Ok, DiskState::Damaged];
    let mut told = Told {
        disks: [damaged, ok, ok, ok],
        ..Told::default()
    };
    assert_eq!(told.document()["problems"][0]["severity"], "warning");
    told.disks = [damaged, damaged, ok, ok];
    let document = told.document();
    assert_eq!(ids(&document), ["AnnulusCopiesNotWhole"]);
    let problem = &document["problems"][0];
    assert_eq!(problem["severity"], "critical");
    let text = problem["text"].as_str().unwrap();
    assert!(
        text.starts_with("Up to 4 of 8 partitions may not answer. "),
        "{text}"
    );
    assert_eq!(document["verdict"], "degraded", "nobody knows for sure");
}

#[test]
fn no_quorum_is_claimed_where_one_owner_is_down_and_another_mends() {
    let mut told = Told::default();
    told.believed[0] = Liveness::Down;
    told.disks[1] = DiskState::Damaged;
    let problems = told.document()["problems"].to_string();
    assert!(problems.contains("may lack their quorum"), "{problems}");
    assert!(
        !problems.contains("Requests are still served"),
        "{problems}"
    );

    told.disks[1] = DiskState::Ok;
    told.incomplete = [PartitionId(0)].into();
    let document = told.document();
    assert_eq!(document["verdict"], "unavailable", "it knows its own");
}

#[test]
fn suspects_disks_and_clocks_are_told_the_worst_first() {
    let [alive, suspect] = [Liveness::Alive, Liveness::Suspect];
    let told = Told {
        believed: [suspect, alive, alive, alive],
        disks: [
            DiskState::Ok,
            DiskState::Low,
            DiskState::Damaged,
            DiskState::Full,
        ],
        clock_problem: Some(ClockDoubt::Wrong { ahead_ms: -900 }),
        ..Told::default()
    };
    let document = told.document();
    let expected = [
        "AnnulusDiskFull",
        "AnnulusSuspect",
        "AnnulusCopiesNotWhole",
        "AnnulusClockWrong",
        "AnnulusDiskFilling",
    ];
    assert_eq!(ids(&document), expected);
    let accusers = &document["nodes"]["node-2"]["accusers"];
    assert_eq!(accusers, &json!(["node-1"]), "strangers are not named");

    // A disk that is filling up is no problem yet.
    let told = Told {
        disks: [DiskState::Low; 4],
        ..Told::default()
    };
    let document = told.document();
    assert_eq!(document["verdict"], "healthy");
    let title = &document["problems"][0]["title"];
    assert_eq!(
        title,
        "node-2, node-3, node-4 and 1 more: disk is filling up"
    );
}

#[test]
fn nodes_that_run_and_are_not_reached_are_a_problem() {
    for (last, severity) in [(2, "warning"), (5, "critical")] {
        let unreached = (2..=last).map(node).collect();
        let document = Told {
            unreached,
            ..Told::default()
        }
        .document();
        assert_eq!(document["verdict"], "degraded");
        assert_eq!(document["problems"][0]["severity"], severity);
        let title = document["problems"][0]["title"].as_str().unwrap();
        assert!(title.starts_with("node-1 does not reach node-2"), "{title}");
    }
}

#[test]
fn a_ring_in_which_no_clock_is_trusted_is_unavailable() {
    let disputed = |apart_ms| Told {
        clock_problem: Some(ClockDoubt::Disputed { apart_ms }),
        ..Told::default()
    };
    let mut told = disputed(900);
    let document = told.document();
    assert_eq!(document["verdict"], "unavailable");
    assert_eq!(document["problems"][0]["severity"], "critical");

    // Others may still remember a clock that this node has never heard.
    told.believed[0] = Liveness::Down;
    let document = told.document();
    assert_eq!(document["verdict"], "degraded");
    assert_eq!(document["problems"][0]["severity"], "critical");

    let near = disputed(400).document();
    assert_eq!(near["verdict"], "degraded", "the middle ones are trusted");
}

#[test]
fn nodes_that_are_down_because_their_disks_hang_are_no_sign_of_a_bad_network() {
    let told = Told {
        believed: [Liveness::Down; 4],
        disks: [DiskState::Hung; 4],
        ..Told::default()
    };
    let document = told.document();
    assert_eq!(ids(&document), ["AnnulusUnavailable"]);
    let text = document["problems"][0]["text"].as_str().unwrap();
    assert!(text.contains("disk does not answer"), "{text}");
}
