//! The laws of the changes, their meaning against a plain model, and their bytes.

use crate::{Changes, Edits, Scope, changes::Stamp, form};
use kula_types::NodeId;
use proptest::{collection::vec, option, prelude::*};
use std::collections::BTreeMap;

fn node(number: u8) -> NodeId {
    NodeId(uuid::Uuid::from_bytes([number; 16]))
}

fn command(key: &str, value: Option<&str>, nodes: &[NodeId], stamp: Stamp) -> Changes {
    Changes::of_command(&Edits::from([(key.into(), value.map(String::from))]), nodes, stamp)
}

fn values(changes: &Changes, of: u8) -> BTreeMap<String, (String, Scope)> {
    changes.in_force(node(of)).into_iter().filter_map(|(key, now)| Some((key, now.value?))).collect()
}

proptest! {
    #[test]
    fn commands_in_any_order_and_with_any_clocks_give_what_they_give_in_turn(
        steps in vec(("[ab]", option::of("[xyz]"), vec(0u8..3, 0..3), 0i64..4, 0u8..3, any::<u16>()), 1..12),
    ) {
        let (mut in_turn, mut late) = (Changes::default(), Vec::new());
        let (mut of_cluster, mut of_nodes) = (BTreeMap::new(), BTreeMap::new());
        for (key, value, nodes, clock, by, arrival) in steps {
            let stamp = in_turn.next_stamp(clock, node(by));
            let entries = command(&key, value.as_deref(), &Vec::from_iter(nodes.iter().copied().map(node)), stamp);
            in_turn.join(&entries);
            // A member gets either one command or a peer's whole state.
            late.push((arrival, if arrival % 2 == 0 { entries } else { in_turn.clone() }));
            if nodes.is_empty() {
                of_nodes.retain(|(of_key, _), _| *of_key != key);
                of_cluster.insert(key.clone(), value.clone());
            }
            of_nodes.extend(nodes.iter().map(|number| ((key.clone(), *number), value.clone())));
        }
        for number in 0..3 {
            let expected = ["a", "b"].map(String::from).into_iter().filter_map(|key| {
                let own = of_nodes.get(&(key.clone(), number)).cloned().flatten().map(|value| (value, Scope::Node));
                let common = of_cluster.get(&key).cloned().flatten().map(|value| (value, Scope::Cluster));
                Some((key, own.or(common)?))
            });
            prop_assert_eq!(values(&in_turn, number), BTreeMap::from_iter(expected));
        }
        late.sort_by_key(|(arrival, _)| *arrival);
        let mut shuffled = Changes::default();
        late.iter().chain(&late).for_each(|(_, changes)| shuffled.join(changes));
        prop_assert_eq!(form::digest(&shuffled), form::digest(&in_turn));
    }
}

#[test]
fn the_entries_of_a_node_go_with_it() {
    let mut changes = command("a", Some("x"), &[node(1), node(2)], Stamp { micros: 1, by: node(1) });
    changes.retain_members(|member| member != node(2));
    assert_eq!((values(&changes, 1).len(), values(&changes, 2).len()), (1, 0));
    changes.retain_members(|_| false);
    assert!(form::digest(&changes).is_empty());
}

#[test]
fn the_bytes_stay() {
    let mut changes = command("a", Some("x"), &[], Stamp { micros: 1, by: node(7) });
    changes.join(&command("a", None, &[node(8)], Stamp { micros: 2, by: node(7) }));
    let id = |number: u8| [&[16][..], &[number; 16]].concat();
    let golden = [&b"\x02\x01a\x00\x02"[..], &id(7), b"\x01\x01x\x01a\x01", &id(8), b"\x04", &id(7), b"\x00"].concat();
    assert_eq!(form::encode(&changes), golden);
    assert_eq!(kula_wire::decode::<Changes>(&golden).unwrap(), changes);
    assert!(!command(&"k".repeat(65), None, &[], Stamp { micros: 1, by: node(7) }).is_sound());
}
