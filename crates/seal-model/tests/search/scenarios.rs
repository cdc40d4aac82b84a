//! The scenarios. Each is small enough for a search of all its states, and has one kind of trouble, or two that meet.

use kula_seal_model::{
    Action::{self, BeginWrite, Deliver, EndWrite, StoreGuest, StoreHint},
    Change::{self, CausalDelete, CausalPut, Delete, Put},
    Fault, Level, Message,
    NodeId::{self, A, B, C, N},
    Scenario, WritePlan,
};

fn write(change: Change) -> WritePlan {
    WritePlan { change, coordinator: N, level: Level::Quorum, hint_for: None, is_retried: false }
}

fn hinted(change: Change) -> WritePlan {
    WritePlan { hint_for: Some(C), ..write(change) }
}

fn at_any(change: Change) -> WritePlan {
    WritePlan { level: Level::Any, ..hinted(change) }
}

/// The actions of a write that reaches `owners`, does `also`, and ends.
fn done(write: u8, owners: &[NodeId], also: &[Action]) -> Vec<Action> {
    let deliveries = owners.iter().map(|owner| Deliver(Message::Write(write), *owner));
    [BeginWrite(write)].into_iter().chain(deliveries).chain(also.iter().copied()).chain([EndWrite(write)]).collect()
}

fn one_round(writes: &[WritePlan], prelude: &[Vec<Action>]) -> Scenario {
    Scenario { writes: writes.to_vec(), prelude: prelude.concat(), rounds: 1, ..Scenario::default() }
}

/// One round, when all owners have the first write.
fn after_first(writes: &[WritePlan]) -> Scenario {
    one_round(writes, &[done(0, &[A, B, C], &[])])
}

fn put_and_delete() -> Scenario {
    after_first(&[write(Put), write(Delete)])
}

fn with_any_fault_at_c(scenario: Scenario) -> Scenario {
    Scenario { faults: vec![Fault::Lost, Fault::Restored, Fault::Damaged], faulty_nodes: vec![C], ..scenario }
}

pub fn late_writes() -> Scenario {
    one_round(&[WritePlan { coordinator: A, ..write(Put) }, write(Delete)], &[])
}

pub fn late_state() -> Scenario {
    Scenario { has_late_state: true, has_slow_storage: true, ..put_and_delete() }
}

pub fn slow_read() -> Scenario {
    Scenario { slow_read_at: Some(N), ..put_and_delete() }
}

pub fn two_rounds() -> Scenario {
    Scenario { rounds: 2, has_late_state: true, ..put_and_delete() }
}

pub fn siblings() -> Scenario {
    let changes = [CausalPut { context: &[] }, CausalPut { context: &[0] }, CausalDelete { context: &[0, 1] }];
    after_first(&changes.map(write))
}

pub fn causal_delete_of_plain_value() -> Scenario {
    Scenario { rounds: 2, ..after_first(&[write(Put), write(CausalDelete { context: &[0] })]) }
}

pub fn hints() -> Scenario {
    one_round(&[hinted(Put), hinted(Delete)], &[done(0, &[A, B], &[StoreHint(0)])])
}

/// The guest may be the only copy of an acknowledged write.
pub fn guest() -> Scenario {
    one_round(&[write(Delete), at_any(Put)], &[done(0, &[A], &[])])
}

/// A delete whose coordinator has given up is still on its way to the fallback.
pub fn late_guest_is_read() -> Scenario {
    let scenario = one_round(&[write(Put), at_any(Delete)], &[done(0, &[A, B, C], &[]), done(1, &[], &[])]);
    Scenario { slow_read_at: Some(A), ..scenario }
}

pub fn owner_fails() -> Scenario {
    with_any_fault_at_c(Scenario { has_late_state: true, ..put_and_delete() })
}

pub fn owner_of_siblings_fails() -> Scenario {
    with_any_fault_at_c(after_first(&[CausalPut { context: &[] }, CausalPut { context: &[0] }].map(write)))
}

/// An owner with slow storage restarts, and so does the coordinator.
pub fn restarts() -> Scenario {
    Scenario { restarting_nodes: vec![C, N], ..late_state() }
}

/// The second round leaves out the value, which the first one has brought to all owners.
pub fn delete_after_a_seal() -> Scenario {
    Scenario { rounds: 2, restarting_nodes: vec![C], ..one_round(&[write(Put), write(Delete)], &[done(0, &[A], &[])]) }
}

pub fn hint_is_lost() -> Scenario {
    Scenario { faults: vec![Fault::Lost], faulty_nodes: vec![N], ..after_first(&[write(Put), at_any(Delete)]) }
}

pub fn guest_is_restored() -> Scenario {
    let scenario = one_round(&[at_any(Put), write(Delete)], &[done(0, &[], &[StoreGuest(0)]), done(1, &[A, B], &[])]);
    Scenario { faults: vec![Fault::Restored], faulty_nodes: vec![N], slow_read_at: Some(A), ..scenario }
}

pub fn two_transfers() -> Scenario {
    Scenario { transfers: 2, ..put_and_delete() }
}

/// The new node coordinates a put, which a delete from before would hide if its date were old.
pub fn node_joins() -> Scenario {
    let scenario = one_round(&[write(Put), WritePlan { coordinator: A, ..write(Delete) }], &[done(1, &[A], &[])]);
    Scenario { transfers: 1, is_n_joining: true, ..scenario }
}

pub fn retry_meets_transfer() -> Scenario {
    let writes = [WritePlan { is_retried: true, ..write(Put) }, write(Delete)];
    Scenario { transfers: 1, ..one_round(&writes, &[done(0, &[A, B, C], &[]), done(1, &[A], &[])]) }
}

pub fn restored_hint_meets_transfer() -> Scenario {
    let writes = [WritePlan { coordinator: A, ..hinted(Put) }, write(Delete)];
    let scenario = one_round(&writes, &[done(0, &[A, B], &[StoreHint(0)]), done(1, &[A, B], &[])]);
    Scenario { transfers: 1, faults: vec![Fault::Restored], faulty_nodes: vec![A], ..scenario }
}

pub fn restored_hint_meets_join() -> Scenario {
    let writes = [WritePlan { coordinator: A, ..hinted(Put) }, WritePlan { coordinator: B, ..write(Delete) }];
    Scenario { writes: writes.to_vec(), is_n_joining: true, ..restored_hint_meets_transfer() }
}
