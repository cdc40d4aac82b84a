//! Rounds that prove when tombstones may be dropped (`docs/mechanism/seal.md`).
//!
//! One member leads (`leader.rs`): it publishes the phases through the schema, and between them has every member do the same
//! step (`member.rs`).

pub mod batches;
mod clock_watch;
pub mod comparison;
pub mod guests;
mod leader;
mod member;
pub mod progress;

pub use clock_watch::ClockWatch;
pub use leader::{is_due, lead, unfinished};
pub use member::do_step;

use crate::{limits, pass::has_anti_entropy};
use kula_placement::Ring;
use kula_replica::SchemaState;
use kula_schema::{Schema, Table};
use kula_storage::engine::Incomplete;
use kula_types::{Horizon, NodeId};
use kula_wire::verbs::seal::{Blocked, Blocker};

/// The member that leads the rounds.
pub fn leader(ring: &Ring) -> Option<NodeId> {
    ring.nodes.iter().map(|member| member.id).min()
}

/// The horizon of the latest round that has ended; None before the first.
pub fn last_sealed(schema: &Schema) -> Option<Horizon> {
    schema.tables().filter_map(|table| table.seal.sealed).max()
}

/// The highest horizon below which the owners of some range hold the same, for each table that has one.
pub fn agreed_seals(schema: &Schema) -> kula_storage::engine::Seals {
    schema.tables().filter_map(|table| Some((table.id, table.highest_seal().agreed()?))).collect()
}

/// The state of the schema with which a node starts. An ordinary restart keeps all fences, so it needs no other member.
/// Fences outlast `repair.seal_every`, so that setting has no part in this.
pub fn schema_state_at_start(me: NodeId, ring: &Ring, incomplete: &Incomplete) -> SchemaState {
    let is_joining = ring.transfer.as_ref().is_some_and(|transfer| transfer.joining.contains(&me));
    if *incomplete == Incomplete::Everything {
        SchemaState::Restored
    } else if is_joining || ring.node(me).is_none() {
        SchemaState::New
    } else {
        SchemaState::Confirmed
    }
}

/// Whether rounds seal the table. The batch log is left out before format 6, so that members of all releases agree on that.
pub fn is_in_rounds(ring: &Ring, schema: &Schema, table: &Table) -> bool {
    has_anti_entropy(ring, table) && (ring.forgets_history() || schema.batch_log().is_none_or(|log| log.id != table.id))
}

/// A sentence for operators, with the names of nodes.
pub fn describe(Blocked { member, by }: Blocked, ring: &Ring) -> String {
    let why = match by {
        Blocker::Unreachable => "cannot be reached; start it, or replace it".into(),
        Blocker::OtherRing => "has another ring, or data is being moved".into(),
        Blocker::OtherRound => "knows a later round".into(),
        Blocker::DateAhead => {
            "has a clock before the round's date: it lags, or clocks were ahead in an earlier round".into()
        }
        Blocker::Incomplete => "has damaged or incomplete ranges, or an unfinished restore".into(),
        Blocker::ForeignData => "is still dropping data of ranges that it no longer owns".into(),
        Blocker::MayHaveLostData => "has found damage during the round, or may have lost writes in a restart".into(),
        Blocker::SchemaBehind => "does not have the latest schema".into(),
        Blocker::Requests => "has requests from before the round".into(),
        Blocker::Batches => "has logged batches that are not finished".into(),
        Blocker::Votes => "has conditional writes that are not settled, or has lost votes".into(),
        Blocker::Hints { target } => format!("has hints for {}", ring.name_of(target)),
        Blocker::Comparing => "is comparing its data".into(),
        Blocker::ComparisonFailed { peer } => format!("could not compare everything with {}", ring.name_of(peer)),
        Blocker::Busy => "is busy".into(),
        Blocker::RoundsOff if ring.format < limits::SEAL_FORMAT_MIN => "waits for `kula upgrade finalize`".into(),
        Blocker::RoundsOff => "has repair.seal_every off".into(),
    };
    format!("{} {why}", ring.name_of(member))
}
