//! Tests of two data centres: reads and scans at local levels stay in that of their coordinator, n1.

use crate::{
    error::CoordinatorError,
    fixture::{Coordinator, Double, answered, get, list, node, put, replied, two_datacentres},
    machine::{Effect, Event},
    messages::{KeyRead, KeyWrite, KeysScan},
};
use kula_lattice::Context;
use kula_placement::{Mode, Ring};
use kula_types::{Consistency, Key, NodeId, Timestamp};
use std::{collections::BTreeSet, time::Duration};

fn coordinator() -> Coordinator {
    Coordinator::new(1, 0xa, 0, two_datacentres())
}

fn nodes(numbers: impl IntoIterator<Item = usize>) -> BTreeSet<NodeId> {
    numbers.into_iter().map(node).collect()
}

fn asked(effects: &[Effect]) -> BTreeSet<NodeId> {
    effects.iter().filter_map(|effect| if let Effect::Send { to, .. } = effect { Some(*to) } else { None }).collect()
}

/// Answers each request as an empty replica would, until none is left. Returns the nodes that were asked, and the other effects.
fn serve_all(coordinator: &mut Coordinator, mut effects: Vec<Effect>) -> (BTreeSet<NodeId>, Vec<Effect>) {
    let (mut asked, mut others) = (BTreeSet::new(), Vec::new());
    while let Some(effect) = effects.pop() {
        if let Effect::Send { to, tag, fence, op, .. } = &effect {
            asked.insert(*to);
            effects.extend(coordinator.step(replied(*tag, answered(Double::default().serve(*fence, op)))));
        } else {
            others.push(effect);
        }
    }
    (asked, others)
}

#[test]
fn a_read_whose_owners_are_slow_asks_only_those_that_its_level_counts() {
    for (consistency, owners) in [(Consistency::LocalOne, 3), (Consistency::LocalQuorum, 3), (Consistency::Quorum, 6)] {
        let mut coordinator = coordinator();
        let (_, mut effects) = coordinator.read(KeyRead { consistency, ..get("lww", "k") });
        effects.extend(coordinator.step(Event::Suspected { node: node(1) }));
        for _ in 0..40 {
            coordinator.advance(Duration::from_millis(100));
            effects.extend(coordinator.wake());
        }
        assert_eq!(asked(&effects), nodes(1..=owners), "{consistency:?}");
    }
}

#[test]
fn a_read_crosses_for_a_version_that_its_client_knows_and_the_local_owners_lack() {
    let mut coordinator = coordinator();
    let context = Some(Context { dots: Vec::new(), lww: Some(Key::delete_at(Timestamp::from_micros(5).unwrap())) });
    let (_, effects) = coordinator.read(KeyRead { consistency: Consistency::LocalOne, context, ..get("lww", "k") });
    assert_eq!(serve_all(&mut coordinator, effects).0, nodes(1..=6));
}

#[test]
fn a_scan_at_a_local_level_needs_no_other_data_centre() {
    for (consistency, is_cut) in [(Consistency::LocalOne, false), (Consistency::LocalQuorum, true)] {
        let mut coordinator = coordinator();
        coordinator.unreachable = nodes((4..=6).filter(|_| is_cut));
        let (_, effects) = coordinator.scan(KeysScan { consistency, ..list("lww", 10) });
        let (asked, others) = serve_all(&mut coordinator, effects);
        assert!(asked.is_subset(&nodes(1..=3)), "{asked:?}");
        assert!(
            matches!(&others[..], [Effect::AnswerScan { answer: Ok(page), .. }] if page.next.is_none()),
            "{others:?}"
        );
    }
}

#[test]
fn a_scan_at_a_local_level_is_unavailable_where_the_data_centre_has_no_copy() {
    let mut facts = two_datacentres().facts().clone();
    facts.keyspaces.values_mut().for_each(|settings| settings.rf_by_dc = [("dc2".into(), 3)].into());
    let mut coordinator = Coordinator::new(1, 0xa, 0, Ring::new(facts).unwrap());
    let (_, effects) = coordinator.scan(KeysScan { consistency: Consistency::LocalOne, ..list("lww", 10) });
    let [Effect::AnswerScan { answer, .. }] = &effects[..] else { panic!("{effects:?}") };
    assert!(matches!(answer, Err(CoordinatorError::Unavailable { need: 1, alive: 0, .. })), "{answer:?}");
}

/// The first fallback of any data centre had stood in, so `local_quorum` could be met with one local copy.
#[test]
fn a_fallback_stands_in_the_data_centre_of_its_owner() {
    let mut facts = two_datacentres().facts().clone();
    // One copy in dc1 leaves two fallbacks there, which come first in the preference list.
    for settings in facts.keyspaces.values_mut() {
        (settings.mode, settings.rf_by_dc) = (Mode::Sloppy, [("dc1".into(), 1), ("dc2".into(), 2)].into());
    }
    let ring = Ring::new(facts).unwrap();
    let write = || KeyWrite { consistency: Consistency::LocalQuorum, ..put("lww", "k", "v") };
    let list = ring.preference_list(ring.keyspaces.values().next().unwrap(), ring.token(&write().key));
    let (owner, near) = (list.owners[2], list.fallbacks[2]);
    let me = (4..=6).find(|number| node(*number) != owner).unwrap();
    let mut coordinator = Coordinator::new(me, 0xa, 0, ring.clone());
    coordinator.unreachable = [owner].into();
    let expected = BTreeSet::from([list.owners[0], list.owners[1], near]);
    assert_eq!(asked(&coordinator.write(write()).1), expected);
}
