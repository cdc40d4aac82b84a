//! Chooses the receivers of a hint whose target may no longer own the key. Pure.

use crate::{HandoffError, Kept, StoreHint, record::Hint};
use kula_actor::{Lost, Message, Reply};
use kula_fault::{Mutant, planted};
use kula_lattice::Mutation;
use kula_placement::Ring;
use kula_schema::Schema;
use kula_types::NodeId;
use std::sync::{Arc, Mutex, PoisonError};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Route {
    /// The target owns the key.
    Target,
    /// The target is about to hand the key over: these new owners get the write too, and first.
    TargetAfter(Vec<NodeId>),
    /// The target does not own the key any more. These nodes do.
    Owners(Vec<NodeId>),
}

/// Whether this member will never answer again: it was removed from the ring, or another one takes its place.
pub fn is_gone(ring: &Ring, target: NodeId) -> bool {
    !ring.is_none() && (ring.node(target).is_none() || ring.is_lost(target))
}

pub fn route(ring: &Ring, schema: &Schema, target: NodeId, hint: &Hint) -> Route {
    // Before the first transfer every target owns the keys of its hints. Of a write that cannot be read, or whose table is
    // unknown, the target says what is to be done.
    let table = Mutation::decode(&hint.mutation).ok().and_then(|mutation| schema.table(mutation.table).cloned());
    let Some(settings) = table.and_then(|table| ring.settings(&table.keyspace).cloned()) else {
        // A dropped table has no owners, and nobody misses its writes.
        return if is_gone(ring, target) { Route::Owners(Vec::new()) } else { Route::Target };
    };
    if planted(Mutant::HintForFormerOwner) {
        return Route::Target;
    }
    let list = ring.preference_list(&settings, hint.token);
    let is_here = |node: &NodeId| !ring.is_lost(*node);
    match list.sets {
        None if list.owners.contains(&target) => Route::Target,
        Some(sets) if sets.after.contains(&target) => Route::Target,
        Some(sets) if sets.before.contains(&target) && is_here(&target) => {
            Route::TargetAfter(sets.after.into_iter().filter(|node| !sets.before.contains(node)).collect())
        }
        None | Some(_) => Route::Owners(list.owners.into_iter().filter(is_here).collect()),
    }
}

/// A write that this node itself lacks as an owner.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct OwnHint {
    pub hint: Hint,
    /// Whether it is durable here.
    pub reply: Reply<bool>,
}

/// Hints that bring a write to these owners, and the write itself if this node is one of them. `done` is told whether all
/// of it is durable.
pub fn pass_on(me: NodeId, owners: &[NodeId], hint: &Hint, done: Reply<bool>) -> (Vec<StoreHint>, Option<OwnHint>) {
    let all = Arc::new(Mutex::new(PassedOn { left: owners.len() + 1, is_durable: true, done: Some(done) }));
    let others = owners.iter().filter(|owner| **owner != me).map(|owner| {
        let all = Arc::clone(&all);
        let kept = move |answer: Result<Result<Kept, HandoffError>, Lost>| answered(&all, matches!(answer, Ok(Ok(_))));
        let (token, mutation) = (hint.token, hint.mutation.clone());
        StoreHint { is_guest: false, target: *owner, token, mutation, reply: Reply::new(kept) }
    });
    let others = others.collect();
    let own = owners.contains(&me).then(|| {
        let all = Arc::clone(&all);
        let reply = Reply::new(move |answer: Result<bool, Lost>| answered(&all, answer == Ok(true)));
        OwnHint { hint: hint.clone(), reply }
    });
    // The last answer counts once everything is made.
    answered(&all, true);
    (others, own)
}

struct PassedOn {
    left: usize,
    is_durable: bool,
    done: Option<Reply<bool>>,
}

fn answered(all: &Mutex<PassedOn>, is_durable: bool) {
    let mut all = all.lock().unwrap_or_else(PoisonError::into_inner);
    all.left -= 1;
    all.is_durable &= is_durable;
    if all.left == 0
        && let Some(done) = all.done.take()
    {
        done.send(all.is_durable);
    }
}
