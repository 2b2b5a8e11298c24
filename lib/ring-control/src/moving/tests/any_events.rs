//! A test of random sequences of events.

use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum Event {
    Scale(usize),
    Round { writes: usize },
    Down(usize),
    Up(usize),
    Wipe(usize),
    Wait,
    Capacity(usize, u32),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        2 => (3..6_usize).prop_map(Event::Scale),
        20 => (1..8_usize).prop_map(|writes| Event::Round { writes }),
        3 => (0..5_usize).prop_map(Event::Down),
        4 => (0..5_usize).prop_map(Event::Up),
        1 => (0..5_usize).prop_map(Event::Wipe),
        2 => Just(Event::Wait),
        1 => (0..3_usize, 1..3_u32).prop_map(|(node, capacity)| Event::Capacity(node, capacity)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Whatever happens, one disk lost at a time, and wherever the operator is killed: in the end
    /// the ring is as was last asked for.
    #[test]
    fn whatever_happens_it_ends_as_desired(events in prop::collection::vec(event(), 1..50)) {
        let mut world = World::new(4, 1);
        for event in events {
            match event {
                Event::Scale(nodes) => world.scale(nodes),
                Event::Round { writes } => {
                    world.round(writes);
                }
                Event::Down(node) => {
                    world.disks.get_mut(&name(node)).into_iter().for_each(|it| it.up = false);
                }
                Event::Up(node) => {
                    world.disks.get_mut(&name(node)).into_iter().for_each(|it| it.up = true);
                }
                Event::Wipe(node) => {
                    let well = world.ring.nodes().iter().all(|member| {
                        let disk = world.disks.get(&member.name);
                        disk.is_some_and(|disk| disk.up && disk.id == member.id)
                    });
                    if well && world.disks.contains_key(&name(node)) {
                        world.wipe(node);
                    }
                }
                Event::Wait => world.wait(REPLACE_AFTER / 2),
                Event::Capacity(node, capacity) => {
                    if let Some(seat) = world.desired.nodes.get_mut(&name(node)) {
                        seat.capacity = capacity;
                    }
                }
            }
        }
        world.disks.values_mut().for_each(|disk| disk.up = true);
        world.wait(Duration::ZERO);
        world.wait(REPLACE_AFTER);
        world.settle();
        world.is_as_desired();
    }
}
