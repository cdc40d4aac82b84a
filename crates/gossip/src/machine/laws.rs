//! Properties of node states: deltas of one writer can be joined in any order, and arbitrary bytes of a peer do no
//! harm.

use super::{
    Event, Init, Machine, RequestId,
    node_state::{Changes, NodeState, check},
    world::{about, id, introduction},
};
use crate::{GossipConfig, limits};
use kula_types::{Mono, NodeId};
use kula_wire::{
    decode, encode,
    verbs::gossip::{Ack, Delta, Digest, Push, StateEntry, Suspicion, Syn},
};
use proptest::prelude::*;

fn sayings() -> impl Strategy<Value = StateEntry> {
    let fact = (0..4u16, prop::collection::vec(any::<u8>(), 0..8));
    let suspicion = (1..4usize, 0..3u64).prop_map(|(target, incarnation)| {
        let (target, generation, missed) = (id(target), 1, 2);
        Suspicion { target, generation, incarnation, missed }
    });
    prop_oneof![
        (1..9u64).prop_map(StateEntry::Heartbeat),
        (1..9u64).prop_map(StateEntry::Incarnation),
        Just(StateEntry::Leaving),
        fact.prop_map(|(key, value)| StateEntry::Fact { key, value: bytes::Bytes::from(value).into() }),
        prop::collection::vec(suspicion, 0..3).prop_map(StateEntry::Suspicions),
    ]
}

/// All states that a process had, from its first one on.
fn life(generation: u64, sayings: Vec<StateEntry>) -> Vec<NodeState> {
    let mut said = NodeState::new(generation, introduction(1, generation), about());
    let mut states = vec![said.clone()];
    for saying in sayings {
        said.say(saying);
        states.push(said.clone());
    }
    states
}

fn joined(said: &NodeState, deltas: &[Delta]) -> NodeState {
    let mut said = said.clone();
    deltas.iter().for_each(|delta| drop(said.join(delta.clone()).unwrap()));
    said
}

proptest! {
    /// A reader that joins the first state, then any deltas in any order and number, and then the newest delta, has the
    /// writer's state.
    #[test]
    fn news_join_in_any_order(said in prop::collection::vec(sayings(), 1..12), heard in prop::collection::vec((any::<prop::sample::Index>(), any::<prop::sample::Index>()), 0..12)) {
        let states = life(1, said);
        let delta = |(at, base): &(prop::sample::Index, prop::sample::Index)| {
            let state = &states[at.index(states.len())];
            state.since(2 + base.index(states.len()) as u64)
        };
        let mut deltas: Vec<Delta> = heard.iter().map(delta).filter(|delta| delta.base <= delta.version).collect();
        let last = states.last().unwrap();
        deltas.push(last.since(2));
        prop_assert_eq!(&joined(&states[0], &deltas), last);
        let twice: Vec<Delta> = deltas.iter().chain(&deltas).cloned().collect();
        prop_assert_eq!(&joined(&states[0], &twice), last);
    }

    /// Two deltas commute if both begin at or below the known version.
    #[test]
    fn two_deltas_commute(said in prop::collection::vec(sayings(), 1..12), one in any::<prop::sample::Index>(), other in any::<prop::sample::Index>()) {
        let states = life(1, said);
        let (one, other) = (states[one.index(states.len())].since(2), states[other.index(states.len())].since(0));
        let known = &states[0];
        prop_assert_eq!(joined(known, &[one.clone(), other.clone()]), joined(known, &[other, one]));
    }

    #[test]
    fn what_a_writer_says_is_sound_and_comes_back_whole(said in prop::collection::vec(sayings(), 0..12), base in 0..20u64) {
        let last = life(1, said).pop().unwrap();
        let delta = last.since(base.min(last.version));
        prop_assert_eq!(check(&delta, "test"), Ok(()));
        prop_assert_eq!(decode::<Delta>(&encode(&delta).unwrap()).unwrap(), delta);
        prop_assert_eq!(NodeState::first(last.since(0)).unwrap(), last);
    }

    /// Arbitrary messages cause no panic, and no state beyond the bounds.
    #[test]
    fn any_news_of_a_peer_do_no_harm(entries in prop::collection::vec(deltas(), 0..12), digests in prop::collection::vec(digests(), 0..12)) {
        let init = Init { me: introduction(1, 1), about: about(), generation: 5, seeds: Vec::new(), config: GossipConfig::default() };
        let (mut machine, mut effects) = (Machine::new(Mono::default(), init), Vec::new());
        let events = [
            Event::Linked { node: id(2) },
            Event::Push { from: id(2), deltas: entries.clone() },
            Event::Syn { from: id(3), ask: RequestId(1), digests: digests.clone() },
            Event::Acked { to: id(2), ack: Some(Ack { deltas: entries, wants: digests }) },
            Event::Tick,
            Event::Leave,
        ];
        for (at, event) in events.into_iter().enumerate() {
            machine.step(Mono::from_millis(at as u64 * 700), &mut || 0.5, event, &mut effects);
        }
    }

    // Promise: P19
    #[test]
    fn any_bytes_are_no_message_or_a_harmless_one(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        drop(decode::<Syn>(&bytes));
        drop(decode::<Ack>(&bytes));
        drop(decode::<Push>(&bytes));
    }
}

fn numbers() -> impl Strategy<Value = u64> {
    prop_oneof![0..4u64, Just(5), Just(limits::GENERATION_MAX), Just(u64::MAX)]
}

fn nodes() -> impl Strategy<Value = NodeId> {
    (1..5usize).prop_map(id)
}

fn digests() -> impl Strategy<Value = Digest> {
    (nodes(), numbers(), numbers()).prop_map(|(node, generation, version)| Digest { node, generation, version })
}

fn deltas() -> impl Strategy<Value = Delta> {
    let wild = prop_oneof![
        (1..5usize).prop_map(|number| StateEntry::Introduction(introduction(number, 1))),
        Just(StateEntry::About(about())),
        numbers().prop_map(StateEntry::Heartbeat),
        numbers().prop_map(StateEntry::Incarnation),
        numbers().prop_map(|incarnation| {
            StateEntry::Suspicions(vec![Suspicion { target: id(1), generation: 5, incarnation, missed: u32::MAX }])
        }),
        sayings(),
    ];
    let said = prop::collection::vec((numbers(), wild), 0..6);
    let fair = (nodes(), numbers()).prop_map(|(node, generation)| {
        let number = usize::try_from(node.0.as_u128()).unwrap();
        NodeState::new(generation, introduction(number, 1), about()).since(0)
    });
    let unfair = (nodes(), numbers(), numbers(), numbers(), said)
        .prop_map(|(node, generation, base, version, entries)| Delta { node, generation, base, version, entries });
    prop_oneof![fair, unfair]
}

#[test]
fn a_later_process_replaces_all_that_an_earlier_one_said() {
    let earlier =
        life(1, vec![StateEntry::Fact { key: 1, value: bytes::Bytes::from_static(b"x").into() }; 9]).pop().unwrap();
    let later = NodeState::new(2, introduction(1, 2), about());
    let mut cluster_state = super::cluster_state::ClusterState::new(NodeState::new(1, introduction(2, 1), about()));
    let now = Mono::default();
    assert!(cluster_state.join(earlier.since(0), now).unwrap().process);
    assert!(cluster_state.join(later.since(0), now).unwrap().process);
    assert_eq!(cluster_state.join(earlier.since(0), now).unwrap(), Changes::default());
    assert_eq!(cluster_state.get(id(1)), Some(&later));
}
