//! No change of the ring leaves a keyspace without a replica.
#![allow(clippy::unwrap_used, reason = "a test may stop")]

use crate::{RingChange, RingError};
use kula_placement::{
    KeyspaceSettings, Partitioner, PhaseStep, Replication, Ring, RingContextKey, RingNode, Secret, StagedChange,
    TransferError, form::FORMAT_NEWEST,
};
use kula_types::{ClusterId, NodeId};

fn id(number: u128) -> NodeId {
    NodeId(uuid::Uuid::from_u128(number))
}

fn node(number: u128, dc: &str) -> RingNode {
    let (name, address) = (format!("n{number}"), format!("127.0.0.{number}:7000"));
    RingNode { id: id(number), name, address, dc: dc.into(), rack: "r1".into(), weight: 1 }
}

/// n1 and n2 in dc1, n3 in dc2, and a keyspace with replicas in every data centre.
fn ring() -> Ring {
    let key = RingContextKey { id: 1, secret: Secret::new([7; 32]), retired: None };
    let nodes = vec![node(1, "dc1"), node(2, "dc1"), node(3, "dc2")];
    let ring = Ring::first(ClusterId(id(99).0), "test".into(), Partitioner::Murmur3, 16, nodes, key).unwrap();
    create(&ring, "kv", "2").unwrap()
}

fn apply(ring: &Ring, change: RingChange) -> Result<Ring, RingError> {
    change.apply(ring).map(Option::unwrap)
}

fn create(ring: &Ring, name: &str, rf: &str) -> Result<Ring, RingError> {
    let settings = KeyspaceSettings::default().with_replication(Replication::parse(rf).unwrap());
    apply(ring, RingChange::CreateKeyspace { name: name.parse().unwrap(), settings, instead_of: None })
}

fn replicate(rf: &str) -> StagedChange {
    StagedChange::Replicate { keyspace: "m".parse().unwrap(), replication: Replication::parse(rf).unwrap() }
}

fn commit(ring: &Ring, changes: Vec<StagedChange>, accepts_loss: bool) -> Result<Ring, RingError> {
    let ring = changes.into_iter().fold(ring.clone(), |ring, change| apply(&ring, RingChange::Stage(change)).unwrap());
    apply(&ring, RingChange::BeginTransfer { version: ring.version, accepts_loss })
}

fn finished(mut ring: Ring) -> Ring {
    while let Some(transfer) = &ring.transfer {
        let step = |(partition, &from)| PhaseStep { partition, from, is_back: false };
        let change = match transfer.is_moved() {
            true => RingChange::EndTransfer { begun: transfer.begun },
            false => RingChange::StepTransfer { steps: (0..).zip(&transfer.phases).map(step).collect() },
        };
        ring = apply(&ring, change).unwrap();
    }
    ring
}

#[track_caller]
fn assert_refused(result: Result<Ring, RingError>) {
    let refusal = result.map(|ring| ring.version).unwrap_err().to_string();
    assert!(refusal.contains("keyspace m would have no replica"), "{refusal}");
}

#[test]
fn a_plan_takes_the_last_replica_of_a_keyspace_only_if_it_names_new_ones() {
    let ring = create(&ring(), "m", "dc2=1").unwrap();
    for change in [
        StagedChange::Leave { node: id(3) },
        StagedChange::Remove { node: id(3) },
        StagedChange::Weight { node: id(3), weight: 0 },
        StagedChange::Move { node: id(3), dc: "east".into(), rack: "r1".into() },
        StagedChange::Replace { old: id(3), new: node(4, "dc1") },
        replicate("east=1"),
    ] {
        assert_refused(commit(&ring, vec![change.clone()], true));
        let after = finished(commit(&ring, vec![change, replicate("dc1=2")], true).unwrap());
        assert_eq!(after.rf_effective(after.settings(&"m".parse().unwrap()).unwrap()), 2);
    }
}

#[test]
fn no_keyspace_is_created_in_a_data_centre_that_closes_or_has_closed() {
    let closing = commit(&ring(), vec![StagedChange::Leave { node: id(3) }], false).unwrap();
    assert_refused(create(&closing, "m", "dc2=1"));
    assert_refused(create(&finished(closing), "m", "dc2=1"));
}

#[test]
fn during_a_transfer_only_an_accepted_loss_strands_a_keyspace() {
    let opening = commit(&ring(), vec![StagedChange::Join { node: node(4, "dc3") }], false).unwrap();
    assert_refused(apply(&create(&opening, "m", "dc3=1").unwrap(), RingChange::AbortTransfer));
    let (ring, removal) = (create(&opening, "m", "dc2=1").unwrap(), vec![StagedChange::Remove { node: id(3) }]);
    assert_refused(commit(&ring, removal.clone(), false));
    assert!(finished(commit(&ring, removal, true).unwrap()).node(id(3)).is_none());
}

#[test]
fn a_keyspace_that_a_recovery_stranded_blocks_no_plan_and_gets_replicas_only_with_an_accepted_loss() {
    let ring = create(&ring(), "m", "dc1=2").unwrap();
    let ring = finished(ring.without_majority(&[id(1), id(2)].into(), id(3)).unwrap());
    assert!(commit(&ring, vec![StagedChange::Join { node: node(4, "dc2") }], false).is_ok());
    for change in [replicate("dc2=1"), StagedChange::Join { node: node(4, "dc1") }] {
        let refusal = commit(&ring, vec![change.clone()], false);
        assert!(matches!(refusal, Err(RingError::Transfer(TransferError::TooFewSources { partitions: 16 }))));
        assert!(commit(&ring, vec![change], true).is_ok());
    }
}

/// Whether the commit of a plan needs an accepted loss.
fn may_lose(ring: &Ring, changes: Vec<StagedChange>) -> bool {
    assert!(commit(ring, changes.clone(), true).is_ok());
    matches!(commit(ring, changes, false), Err(RingError::Transfer(TransferError::TooFewSources { .. })))
}

#[test]
fn a_data_centres_quorum_is_given_up_only_with_an_accepted_loss() {
    let nodes = (1..=6).map(|number| node(number, if number <= 4 { "dc1" } else { "dc2" })).collect();
    let ring = create(&ring().with_nodes(nodes).unwrap(), "m", "dc1=4,dc2=2").unwrap();
    let ring = apply(&ring, RingChange::RaiseFormat { format: FORMAT_NEWEST, version: ring.version }).unwrap();
    let remove = |number| StagedChange::Remove { node: id(number) };
    let replace = |number| StagedChange::Replace { old: id(number), new: node(number + 10, "dc2") };
    // The keyspace kv has two copies in each data centre, so only two lost nodes of one are a quorum.
    assert!(!may_lose(&ring, vec![remove(5)]) && !may_lose(&ring, vec![replace(5)]));
    assert!(!may_lose(&ring, vec![remove(1), remove(5)]));
    assert!(may_lose(&ring, vec![remove(5), remove(6)]) && may_lose(&ring, vec![replace(5), replace(6)]));
    assert!(may_lose(&ring, vec![remove(5), remove(6), replicate("dc1=4")]));
    for first in [remove(5), replace(5)] {
        let under_way = commit(&ring, vec![first], false).unwrap();
        assert!(may_lose(&under_way, vec![remove(6)]) && may_lose(&under_way, vec![replace(6)]));
    }
    let moving_away = commit(&ring, vec![replicate("dc1=4")], false).unwrap();
    assert!(may_lose(&moving_away, vec![remove(5), remove(6)]));
}

#[test]
fn the_only_node_of_a_data_centre_is_a_quorum_unless_it_never_got_data() {
    assert!(may_lose(&ring(), vec![StagedChange::Replace { old: id(3), new: node(4, "dc2") }]));
    let opening = commit(&ring(), vec![StagedChange::Join { node: node(4, "dc3") }], false).unwrap();
    assert!(!may_lose(&opening, vec![StagedChange::Remove { node: id(4) }]));
}
