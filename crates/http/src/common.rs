//! The parts that the binary front end (`kula-rpc`) shares with HTTP, so that both have one set of bounds, checks and
//! problems.

pub use crate::{
    admission::{Admission, cost_of_values, end_turn},
    answer::Participation,
    connection_slots::{ConnectionSlots, HeldSlot},
    data::check_delete,
    endpoint::{Endpoint, report},
    front::Front,
    head::{content_type, idempotency_key, timeout, timestamp, ttl},
    problem::{Applied, Problem},
    refusal::Refusal,
    route::bounded as bounded_key,
    translate::overloaded,
};
pub use kula_resources::{Grant, Sender};
use std::sync::Arc;

/// The state of a server that is connected to its node.
pub struct Common {
    pub endpoint: Arc<Endpoint>,
    pub front: Arc<Front>,
    pub slots: Arc<ConnectionSlots>,
}
