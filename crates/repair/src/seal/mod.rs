//! Rounds that prove when tombstones may be dropped (`docs/mechanism/seal.md`).
//!
//! | file | decides |
//! |---|---|
//! | `rules`, `layout` | which tokens are open, owned or moving, when a round is due, and what a voter promises |
//! | `plan` | who leads, and which attempts it begins |
//! | `leader`, `attempt` | the order of an attempt's steps; whom a step waits for, and which tokens leave |
//! | `member`, `comparison`, `batches` | what a member does in each step |
//! | `words`, `guests` | when no guest can be left below a fence |
//! | `state`, `progress`, `pledges` | what a node remembers of rounds, and what of it outlasts a restart |
//! | `holds` | what operators are told |

pub mod age;
mod attempt;
pub mod batches;
mod clock_watch;
pub mod comparison;
pub mod gauges;
pub mod guests;
pub mod holds;
mod layout;
mod leader;
mod member;
pub mod mutant;
pub mod plan;
mod pledges;
pub mod progress;
mod rules;
mod spent;
mod state;
pub mod words;

pub use clock_watch::ClockWatch;
pub use leader::Job;
pub use member::{check_foreign_data, restoring_tables, take_step};
pub use state::State;

pub use crate::pass::has_anti_entropy as is_in_rounds;

use kula_placement::Ring;
use kula_replica::SchemaState;
use kula_schema::Schema;
use kula_storage::engine::Incomplete;
use kula_types::NodeId;
use kula_wire::verbs::{
    round::{Cause, Hold, Scope},
    seal::{Blocked, Blocker},
};

fn without(scope: &Scope, holds: &[Hold]) -> Scope {
    scope.without(&holds.iter().map(|hold| &hold.scope).collect())
}

/// Forgets the rounds and words that no token waits for any more.
pub fn forget_finished(node: &crate::node::Node) {
    let schema = node.schema();
    let is_open = |progress::Joined { round, intact }: &progress::Joined| {
        !rules::awaiting(&schema, &round.scope.union(intact), round.horizon, |seal| seal.sealed).is_empty()
    };
    node.seal.progress.borrow_mut().joined.retain(is_open);
    node.seal.pledges.borrow_mut().prune(&schema);
    node.seal.progress.borrow_mut().spent.prune(&schema);
    node.seal.leading.borrow_mut().spent.prune(&schema);
    let ids = Vec::from_iter(node.seal.progress.borrow().joined.iter().map(|joined| joined.round.id));
    comparison::retain(node, |id| ids.contains(&id));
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

/// A sentence for operators, with the names of nodes.
pub fn describe(Blocked { member, by }: Blocked, ring: &Ring) -> String {
    let why = match by {
        Blocker::Unreachable => "cannot be reached; start it, or replace it".into(),
        Blocker::OtherRing => "has another ring, or data is being moved".into(),
        Blocker::OtherRound => "knows a later round, or has no record of this one".into(),
        Blocker::DateAhead => {
            "has a clock before the round's date: it lags, or clocks were ahead in an earlier round".into()
        }
        Blocker::Incomplete => "has damaged or incomplete ranges, or an unfinished restore".into(),
        Blocker::ForeignData => "is still dropping data of ranges that it no longer owns".into(),
        Blocker::MayHaveLostData => {
            "has found damage or begun a restore during the round, or may have lost writes in a restart".into()
        }
        Blocker::SchemaBehind => "does not have the latest schema".into(),
        Blocker::Requests => "has requests from before the round".into(),
        Blocker::Batches => "has logged batches that are not finished".into(),
        Blocker::Votes => "has conditional writes that are not settled, or has lost votes".into(),
        Blocker::Hints { target } => format!("has hints for {}", ring.name_of(target)),
        Blocker::Comparing => "is comparing its data".into(),
        Blocker::ComparisonFailed { peer } => format!("could not compare everything with {}", ring.name_of(peer)),
        Blocker::Busy => "is busy".into(),
        Blocker::RoundsOff => "has repair.seal_every off".into(),
    };
    format!("{} {why}", ring.name_of(member))
}

/// As `describe`, for any cause of a hold.
pub fn describe_hold(member: NodeId, cause: Cause, ring: &Ring) -> String {
    let why = match cause {
        Cause::Step(by) => return describe(Blocked { member, by }, ring),
        Cause::Moving => "gets or gives up ranges in a transfer",
        Cause::Restoring => "takes part in a restore that is not finished",
        Cause::NoWord => "may keep fallback writes for other nodes, and has not said that they are delivered",
        Cause::NoMajority => "gets no answer from a majority of the members",
        Cause::BatchLog => "has a part of the batch log that cannot be read",
    };
    format!("{} {why}", ring.name_of(member))
}
