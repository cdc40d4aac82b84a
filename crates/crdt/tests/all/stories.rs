//! The meaning of each type where writers do not see each other, and the operations that are refused.

use crate::replicas::block_on;
use crate::replicas::{Node, Replicas};
use kula_crdt::{Context, CrdtError, FoldOutcome, apply, fold};
use kula_lattice::{ContextKey, codec::encode_partition};
use kula_schema::TableKind;
use kula_types::Horizon;
use serde_json::{Value, json};
use std::rc::Rc;

/// Two nodes on the two sides of a cut, after `before` has reached all replicas.
fn apart(kind: TableKind, before: Value) -> (Rc<Replicas>, Node, Node) {
    let replicas = Replicas::new(kind, 1);
    let (left, right) = (replicas.node(Some(0)), replicas.node(Some(1)));
    left.change(before, None);
    replicas.heal();
    (replicas, left, right)
}

fn folded(node: &Node, addition: Value) {
    let request = node.request(&addition, None, None).unwrap();
    let outcome = block_on(fold(node, &request.target, request.operation.added_cells().next().unwrap()));
    assert!(matches!(outcome, Ok(FoldOutcome::Folded { .. })), "{outcome:?}");
}

#[test]
fn a_removal_from_a_cart_leaves_what_was_added_meanwhile_and_nothing_else() {
    let (replicas, left, right) = apart(TableKind::Cart, json!({"add": {"eggs": 6, "milk": 1, "tea": 1}}));
    left.change(json!({"add": {"tea": 1}}), None);
    left.change(json!({"remove": ["eggs", "milk", "tea"]}), None);
    right.change(json!({"add": {"milk": 2, "tea": 5}}), None);
    right.change(json!({"remove": ["eggs", "tea"]}), None);
    assert_eq!(replicas.value(&replicas.heal()), json!({"milk": 2}));
}

#[test]
fn an_addition_to_a_cart_counts_from_zero_however_much_was_subtracted_and_however_often_it_is_sent() {
    for (kind, of_cart) in [
        (TableKind::Cart, (|change| change) as fn(Value) -> Value),
        (TableKind::Map, |change| json!({"update": {"c": {"cart": change}}})),
    ] {
        for seed in 0..20 {
            let replicas = Replicas::new(kind, seed);
            let (node, mut expected) = (replicas.node(None), 0);
            for step in 0..12 {
                let amount = [1, -1, -1, -3, 2][replicas.below(5)];
                let key = (step % 2 == 0).then(|| format!("key {step}"));
                let request = node.request(&of_cart(json!({"add": {"milk": amount}})), None, key.as_deref()).unwrap();
                for _ in 0..1 + usize::from(key.is_some()) {
                    block_on(apply(&node, request.clone())).unwrap();
                }
                expected = i64::max(expected + amount, 0);
                let value = node.get().value;
                let cart = if kind == TableKind::Cart { &value } else { &value["c"]["cart"] };
                assert_eq!(cart["milk"].as_i64().unwrap_or(0), expected, "seed {seed}, step {step}");
            }
        }
    }
}

#[test]
fn an_addition_in_one_data_centre_cancels_only_what_is_below_zero_in_all() {
    for (elsewhere, expected) in [(5, 3), (3, 1), (1, 1)] {
        let replicas = Replicas::new(TableKind::Cart, 1);
        for (centre, amount) in [(0, elsewhere), (1, -3), (1, 1)] {
            let node = replicas.node(Some(centre));
            let request = node.request(&json!({"add": {"milk": amount}}), None, None).unwrap();
            block_on(apply(&node, kula_crdt::Request { level: kula_types::Consistency::LocalQuorum, ..request }))
                .unwrap();
        }
        assert_eq!(replicas.value(&replicas.heal()), json!({"milk": expected}), "{elsewhere}");
    }
}

#[test]
fn concurrent_additions_to_an_item_below_zero_all_count() {
    let (replicas, left, right) = apart(TableKind::Cart, json!({"add": {"milk": -5}}));
    left.change(json!({"add": {"milk": 1}}), None);
    right.change(json!({"add": {"milk": 2}}), None);
    assert_eq!(replicas.value(&replicas.heal()), json!({"milk": 3}));
}

#[test]
fn true_wins_against_a_false_that_has_not_seen_it() {
    let (replicas, left, right) = apart(TableKind::Flag, json!({"set": true}));
    right.change(json!({"set": true}), None);
    left.change(json!({"set": false}), None);
    assert_eq!((left.get().value, replicas.value(&replicas.heal())), (json!(false), json!(true)));
}

#[test]
fn a_removal_of_a_field_with_an_old_context_leaves_later_additions_though_they_were_folded_together() {
    let visit = json!({"update": {"visits": {"counter": {"add": 1}}}});
    let (_, node, _) = apart(TableKind::Map, json!({"update": {"visits": {"set": {"add": ["a"]}}}}));
    (0..10).for_each(|_| node.change(visit.clone(), None));
    let seen = node.get().context;
    (0..3).for_each(|_| node.change(visit.clone(), None));
    folded(&node, visit.clone());
    node.change(json!({"remove": ["visits"]}), Some(seen));
    assert_eq!(node.get().value, json!({"visits": {"counter": 3}}));
    (0..10).for_each(|_| node.change(visit.clone(), None));
    folded(&node, visit);
    assert_eq!(node.get().value, json!({"visits": {"counter": 13}}));
}

#[test]
fn a_retry_does_not_remove_what_its_first_try_has_added() {
    let (_, node, _) = apart(TableKind::Cart, json!({"add": {"milk": 5}}));
    let request = node.request(&json!({"add": {"milk": 2}, "remove": ["milk"]}), None, Some("key")).unwrap();
    for _ in 0..3 {
        block_on(apply(&node, request.clone())).unwrap();
        assert_eq!(node.get().value, json!({"milk": 2}));
    }
    node.change(json!({"remove": ["milk"]}), None);
    block_on(apply(&node, request)).unwrap();
    assert_eq!(node.get().value, json!({}));
}

#[test]
fn the_retry_of_a_replacement_that_is_written_in_parts_leaves_the_whole_value() {
    let (_, node, _) = apart(TableKind::Set, json!({"add": ["old"]}));
    let elements: Vec<String> = (0..5_000).map(|number| format!("{number:04}")).collect();
    let mut request = node.request(&Value::Null, None, Some("key")).unwrap();
    request.operation = kula_crdt::Operation::assign(&request.target.table, &json!(elements)).unwrap();
    for _ in 0..2 {
        block_on(apply(&node, request.clone())).unwrap();
    }
    let state = node.replicas.heal().normal(None);
    assert_eq!(kula_crdt::value(&request.target.table, &state).unwrap(), Some(json!(elements)));
}

#[test]
fn the_retry_of_a_removal_spares_what_was_added_after_its_first_try() {
    for (kind, addition, value) in
        [(TableKind::Set, json!(["b"]), json!(["b"])), (TableKind::Counter, json!(5), json!(5))]
    {
        let node = Replicas::new(kind, 1).node(Some(0));
        let removal = node.request(&Value::Null, None, Some("key")).unwrap();
        block_on(apply(&node, removal.clone())).unwrap();
        node.change(json!({"add": addition}), None);
        block_on(apply(&node, removal)).unwrap();
        assert_eq!(node.get().value, value);
    }
}

#[test]
fn a_busy_counter_and_an_element_that_is_added_again_and_again_stay_small() {
    let both = json!({"update": {"n": {"counter": {"add": 1}}, "s": {"set": {"add": ["a"]}}}});
    let (replicas, node, _) = apart(TableKind::Map, both.clone());
    for round in 1..=5_000 {
        node.change(both.clone(), None);
        if round % 100 == 0 {
            folded(&node, both.clone());
        }
    }
    let mut bytes = Vec::new();
    encode_partition(&replicas.heal(), &mut bytes);
    assert!(bytes.len() < 200, "{} bytes", bytes.len());
    assert_eq!(node.get().value, json!({"n": {"counter": 5_001}, "s": {"set": ["a"]}}));
}

#[test]
fn a_purge_keeps_the_dots_by_which_a_retry_knows_that_it_does_not_count() {
    let (replicas, node, _) = apart(TableKind::Cart, json!({"add": {"tea": 1}}));
    let request = node.request(&json!({"add": {"milk": 2}}), None, Some("key")).unwrap();
    block_on(apply(&node, request.clone())).unwrap();
    node.change(json!({"remove": ["milk", "tea"]}), None);
    block_on(apply(&node, request)).unwrap();
    let mut state = replicas.heal();
    state.purge(None, Horizon { epoch: 1, date: kula_types::Timestamp::MAX });
    assert_eq!((replicas.value(&state), state.rows.len()), (json!({}), 1));
}

#[test]
fn pages_end_where_their_contexts_are_full_and_each_removes_what_it_shows() {
    let (_, node, _) = apart(TableKind::Set, json!({"add": ["kept"]}));
    for number in 0..4_000 {
        node.change(json!({"add": [format!("{}{number:04}", if number % 2 == 0 { 'a' } else { 'z' })]}), None);
    }
    let first = node.page(None, 2_000);
    let shown = first.value.as_array().unwrap().len();
    assert!((1_000..2_000).contains(&shown), "{shown}");
    assert_eq!(first.next.as_deref(), first.value[shown - 1].as_str());
    node.change(Value::Null, Some(first.context));
    assert_eq!(node.page(None, 1).value, json!([format!("a{:04}", 2 * shown)]));
}

#[test]
fn a_value_of_more_elements_than_one_mutation_takes_is_removed_whole() {
    let elements: Vec<String> = (0..9_000).map(|number| number.to_string()).collect();
    let (_, node, _) = apart(TableKind::Set, json!({"add": elements}));
    node.change(Value::Null, None);
    assert_eq!(node.get().value, json!([]));
}

#[test]
fn operations_that_do_not_fit_are_refused_by_name() {
    let refusal =
        |kind, json: Value| Replicas::new(kind, 1).node(None).request(&json, None, None).map(drop).unwrap_err();
    let nested = |levels| {
        (1..levels)
            .fold(json!({"update": {"n": {"counter": {"add": 1}}}}), |map, _| json!({"update": {"m": {"map": map}}}))
    };
    assert_eq!(
        refusal(TableKind::Counter, json!({"set": true})).to_string(),
        r#"an operation on a counter is {"add":-3}"#
    );
    assert_eq!(
        refusal(TableKind::Map, json!({"update": {"n": {"counter": {"add": 1.5}}}})).to_string(),
        r#"field "n": an amount is a whole number of 64 bits"#
    );
    assert!(matches!(refusal(TableKind::Counter, json!({"add": u64::MAX})), CrdtError::Overflow { .. }));
    assert!(matches!(refusal(TableKind::Set, json!({"add": ["x".repeat(65_537)]})), CrdtError::Limit { .. }));
    let long_names = json!({"update": {"n".repeat(60_000): {"set": {"add": vec!["a"; 1_000]}}}});
    assert!(matches!(refusal(TableKind::Map, long_names), CrdtError::Limit { .. }));
    assert!(matches!(refusal(TableKind::Lww, json!({"add": 1})), CrdtError::Untyped { .. }));
    assert_eq!(refusal(TableKind::Map, nested(9)).to_string(), "levels of maps: at most 8, and here 9");
    assert!(Replicas::new(TableKind::Map, 1).node(None).request(&nested(8), None, None).is_ok());
}

#[test]
fn a_retry_with_a_newer_context_does_not_remove_a_first_try_that_its_own_read_misses() {
    let (replicas, first, second) = apart(TableKind::Cart, json!({"add": {"milk": 5}}));
    let again = json!({"add": {"milk": 1}, "remove": ["milk"]});
    let request = first.request(&again, Some(first.get().context), Some("key")).unwrap();
    block_on(apply(&first, request)).unwrap();
    replicas.spread_tries();
    let retry = second.request(&again, Some(first.get().context), Some("key")).unwrap();
    block_on(apply(&second, retry)).unwrap();
    assert_eq!(replicas.value(&replicas.heal()), json!({"milk": 1}));
}

#[test]
fn every_counter_of_a_large_operation_gets_its_folds() {
    let node = Replicas::new(TableKind::Map, 1).node(Some(0));
    let counters: serde_json::Map<_, _> =
        (0..40).map(|it| (format!("n{it}"), json!({"counter": {"add": 1}}))).collect();
    let request = node.request(&json!({"update": counters}), None, None).unwrap();
    let mut due = std::collections::BTreeSet::new();
    for _ in 0..1_000 {
        node.replicas.all.take();
        due.extend(block_on(apply(&node, request.clone())).unwrap().to_fold);
    }
    assert_eq!(due.len(), 40);
}

#[test]
fn a_removal_of_many_fields_is_written_in_parts() {
    let node = Replicas::new(TableKind::Map, 1).node(Some(0));
    let (names, elements): (Vec<_>, Vec<_>) =
        (["a", "b", "c", "d"].into(), (0..3_000).map(|it| it.to_string()).collect());
    names.iter().for_each(|name| node.change(json!({"update": {*name: {"set": {"add": elements}}}}), None));
    node.change(json!({"remove": names}), None);
    assert_eq!(node.get().value, json!({}));
    assert!(node.replicas.sent.borrow().iter().all(|delta| delta.rows.len() < 2 * 4_096));
}

/// Makes an addition under 600 actors, as restarts or rounds of the seal do. Returns the context of a read, after its way through a token.
fn added_often(replicas: &Rc<Replicas>, addition: &Value) -> Context {
    (0..600).for_each(|_| replicas.node(Some(0)).change(addition.clone(), None));
    let (node, key) = (replicas.node(Some(0)), ContextKey { id: 1, secret: [7; 32] });
    let target = node.request(addition, None, None).unwrap().target;
    Context::open(&node.get().context.seal(&target, &key), &target, &[key]).unwrap()
}

#[test]
fn a_removal_takes_all_that_was_seen_though_a_token_cannot_name_it() {
    let field = json!({"update": {"x": {"set": {"add": ["a"]}}}});
    for (kind, addition, removal) in [
        (TableKind::Set, json!({"add": ["x"]}), json!({"remove": ["x"]})),
        (TableKind::Flag, json!({"set": true}), json!({"set": false})),
        (TableKind::Map, field, json!({"remove": ["x"]})),
    ] {
        let (replicas, node, _) = apart(kind, addition.clone());
        node.change(removal, Some(added_often(&replicas, &addition)));
        assert!(node.get().is_empty, "{kind:?}");
    }
}

#[test]
fn a_removal_of_very_many_entries_takes_none_that_was_not_seen() {
    let (milk, removal) = (|amount| json!({"add": {"milk": amount}}), json!({"remove": ["milk"]}));
    let (replicas, left, right) = apart(TableKind::Cart, milk(1));
    let seen = added_often(&replicas, &milk(1));
    left.change(milk(7), None);
    left.change(removal.clone(), Some(seen));
    assert_eq!(left.get().value, json!({"milk": 7}));
    // This addition is older than those that the reader sees.
    right.change(milk(10_000), None);
    let seen = added_often(&replicas, &milk(1));
    replicas.heal();
    let refused = block_on(apply(&left, left.request(&removal, Some(seen), None).unwrap()));
    assert!(matches!(refused, Err(CrdtError::ContextOutdated { .. })), "{refused:?}");
    assert_eq!(left.get().value, json!({"milk": 10_607}));
    left.change(removal, Some(left.get().context));
    assert!(left.get().is_empty);
}

#[test]
fn the_context_of_one_large_item_is_not_outdated_by_another_item() {
    let replicas = Replicas::new(TableKind::Cart, 1);
    let node = replicas.node(None);
    node.change(json!({"add": {"tea": 1}}), None);
    added_often(&replicas, &json!({"add": {"milk": 1}}));
    node.change(json!({"add": {"milk": 1, "tea": 1}}), None);
    replicas.heal();
    node.change(json!({"remove": ["milk", "tea"]}), Some(node.get().context));
    assert_eq!(node.get().value.get("milk"), None);
}

#[test]
fn a_retry_revives_no_element_that_was_removed_and_purged() {
    for (kind, addition, removal) in [
        (TableKind::Set, json!({"add": ["x"]}), json!({"remove": ["x"]})),
        (TableKind::Cart, json!({"add": {"x": 2}}), json!({"remove": ["x"]})),
        (TableKind::Flag, json!({"set": true}), json!({"set": false})),
    ] {
        let replicas = Replicas::new(kind, 1);
        let node = replicas.node(None);
        let mut request = node.request(&addition, None, Some("key")).unwrap();
        block_on(apply(&node, request.clone())).unwrap();
        node.change(removal, None);
        replicas.heal();
        // A horizon's date lies an interval before its round, and thus before the addition.
        let sealed = Horizon { epoch: 1, date: kula_types::Timestamp::MIN };
        replicas.all.borrow_mut().iter_mut().for_each(|replica| replica.state.purge(None, sealed));
        let seal = kula_types::Seal { sealed: Some(sealed), ..Default::default() };
        std::sync::Arc::make_mut(&mut request.target.table).seal.join(seal);
        let retried = block_on(apply(&node, request));
        assert!(node.get().is_empty, "{kind:?}");
        assert!(matches!(retried, Err(CrdtError::RetryTooLate { .. })), "{retried:?}");
    }
}

#[test]
fn a_flag_that_is_set_in_every_round_does_not_grow() {
    let replicas = Replicas::new(TableKind::Flag, 1);
    let mut sizes = Vec::new();
    for epoch in 10..40 {
        let node = replicas.node(None);
        let mut request = node.request(&json!({"set": true}), None, None).unwrap();
        let sealed = Some(Horizon { epoch, date: kula_types::Timestamp::MIN });
        std::sync::Arc::make_mut(&mut request.target.table)
            .seal
            .join(kula_types::Seal { sealed, ..Default::default() });
        block_on(apply(&node, request)).unwrap();
        let mut bytes = Vec::new();
        encode_partition(&replicas.heal(), &mut bytes);
        sizes.push(bytes.len());
    }
    assert_eq!((sizes.first(), replicas.value(&replicas.heal())), (sizes.last(), json!(true)));
}

#[test]
fn an_addition_that_followed_a_truncate_is_not_replaced_by_the_next() {
    use kula_lattice::Join;
    let (mut schema, kv, at) = (kula_schema::Schema::first(), "kv".parse().unwrap(), kula_types::Timestamp::MIN);
    let definition = kula_schema::TableDefinition::simple("n".parse().unwrap(), TableKind::Counter, Default::default());
    let (delta, before) = schema.create_table(&kv, &definition, at).unwrap();
    schema.join(delta);
    let (_, after) = schema.truncate_table(&kv, &before.name, at).unwrap();
    let replicas = Replicas::new(TableKind::Counter, 1);
    let node = replicas.node(None);
    for table in [before, after] {
        let mut request = node.request(&json!({"add": 1}), None, None).unwrap();
        request.target.table = table;
        block_on(apply(&node, request)).unwrap();
    }
    assert_eq!(replicas.value(&replicas.heal()), json!(2));
}
