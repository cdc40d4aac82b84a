//! Any order, duplication and grouping of the deltas of a type gives one value.

use crate::replicas::Replicas;
use crate::replicas::block_on;
use kula_crdt::{apply, fold};
use kula_lattice::{Join, Partition};
use kula_schema::TableKind;
use proptest::{collection::vec, prelude::*, sample::select};
use serde_json::{Value, json};

fn operation(kind: TableKind) -> BoxedStrategy<Value> {
    let name = || select(vec!["a", "b", ""]);
    let (counter, flag) = ((-5..9).prop_map(|n| json!({"add": n})), any::<bool>().prop_map(|set| json!({"set": set})));
    let remove = name().prop_map(|name| json!({"remove": [name]}));
    match kind {
        TableKind::Counter => counter.boxed(),
        TableKind::Flag => flag.boxed(),
        TableKind::Set => prop_oneof![name().prop_map(|name| json!({"add": [name]})), remove].boxed(),
        TableKind::Cart => prop_oneof![(name(), -1..4).prop_map(|(name, n)| json!({"add": {name: n}})), remove].boxed(),
        _ => {
            let kinds = select(vec![TableKind::Counter, TableKind::Set, TableKind::Flag, TableKind::Cart]);
            let field =
                kinds.prop_flat_map(|kind| operation(kind).prop_map(move |change| json!({kind.as_str(): change})));
            let field = prop_oneof![4 => field, 1 => name().prop_map(|text| json!({"register": {"set": text}}))];
            let update = (name(), field, any::<bool>()).prop_map(|(name, field, is_nested)| match is_nested {
                true => json!({"update": {name: {"map": {"update": {name: field}}}}}),
                false => json!({"update": {name: field}}),
            });
            prop_oneof![3 => update, 1 => remove].boxed()
        }
    }
}

/// A type with operations on it, each with the node that makes it and a choice of how.
fn history() -> impl Strategy<Value = (TableKind, Vec<(Value, usize, u8)>)> {
    let kinds = TableKind::ALL.into_iter().filter(|kind| kind.is_typed()).collect::<Vec<_>>();
    select(kinds).prop_flat_map(|kind| {
        let operation = prop_oneof![12 => operation(kind), 1 => Just(Value::Null)];
        (Just(kind), vec((operation, 0..3usize, 0..8u8), 1..40))
    })
}

proptest! {
    // Promise: P6
    #[test]
    fn any_order_duplication_and_grouping_of_deltas_gives_one_value((kind, operations) in history(), seed: u64) {
        let replicas = Replicas::new(kind, seed);
        let (nodes, folder) = ([0, 1, 2].map(|replica| replicas.node(Some(replica))), replicas.node(None));
        for (json, node, how) in operations {
            let context = (how % 2 == 0).then(|| nodes[usize::from(how) % 3].get().context);
            let request = nodes[node].request(&json, context, (how == 3).then_some("key")).unwrap();
            block_on(apply(&nodes[node], request.clone())).unwrap();
            if let Some(at) = request.operation.added_cells().next().filter(|_| kind == TableKind::Counter) {
                block_on(fold(&folder, &request.target, at)).unwrap();
            }
            if how == 7 {
                replicas.heal();
            }
        }
        let mut groups: Vec<Partition> = replicas.sent.borrow().iter().cycle().take(2 * replicas.sent.borrow().len()).cloned().collect();
        while groups.len() > 1 {
            let (one, at) = (groups.swap_remove(replicas.below(groups.len())), replicas.below(groups.len()));
            groups[at].join(one);
        }
        prop_assert_eq!(replicas.value(&groups.pop().unwrap_or_default()), replicas.value(&replicas.heal()));
    }

    #[test]
    fn a_value_that_is_assigned_reads_back((kind, operations) in history(), seed: u64) {
        let (replicas, other) = (Replicas::new(kind, seed), Replicas::new(kind, seed));
        let (node, copy) = (replicas.node(Some(0)), other.node(Some(0)));
        for (place, (json, ..)) in operations.into_iter().enumerate() {
            if place % 3 == 0 { &copy } else { &node }.change(json, None);
        }
        let mut request = copy.request(&Value::Null, None, None).unwrap();
        request.operation = kula_crdt::Operation::assign(&request.target.table, &node.get().value).unwrap();
        block_on(apply(&copy, request)).unwrap();
        prop_assert_eq!(copy.get().value, node.get().value);
    }
}
