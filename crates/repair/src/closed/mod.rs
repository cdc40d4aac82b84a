//! The closed sets of this node: for some tokens of a round, the unsealed data of one moment (`docs/mechanism/closed-set.md`).
//!
//! A round may compare any state that a member had after it settled, because each has all of that member's writes below the
//! fence. So a set is safe as long as settling replaces it, and the present data can always stand in for it.

mod hashing;
mod lag;
mod leaves;

pub use hashing::{Run, hash_prefix, runs};

use crate::{effect::Effect, heal, limits, node::Node, owners};
use futures::lock::Mutex;
use kula_storage::{ClosedRequest, engine::ClosedTables};
use kula_types::{Mono, Seal, TableId, TokenSet, TokenSpan};
use kula_wire::verbs::{repair::Lag, round::Scope};
use lag::Effort;
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

#[derive(Default)]
pub struct ClosedSet {
    round: u64,
    scope: RefCell<Scope>,
    /// The time at which the set was first needed.
    began: Cell<Option<Mono>>,
    /// The handle of the SSTables, from the end of the flush on.
    tables: Mutex<Option<Arc<ClosedTables>>>,
    hashes: RefCell<hashing::Hashes>,
    used: Cell<Mono>,
    effort: Cell<Effort>,
}

#[derive(Default)]
pub struct ClosedSets {
    /// Invariant: no token of a table is in two sets.
    sets: Vec<Rc<ClosedSet>>,
    /// The last comparison that took too long, and the time at which it was last at work.
    lag: Option<(Lag, Mono)>,
    ticked: Mono,
}

impl ClosedSet {
    /// Closes the set unless it is closed, and returns the handle by which shards know it.
    pub async fn close(&self, node: &Node) -> Arc<ClosedTables> {
        self.used.set(node.now.get());
        self.began.set(self.began.get().or(Some(node.now.get())));
        let mut closed = self.tables.lock().await;
        if let Some(tables) = &*closed {
            return tables.clone();
        }
        let tables = Arc::new(self.lowest_horizons(node));
        if !tables.is_empty() && node.within(limits::CLOSING_MAX, heal::flush(node)).await == Some(true) {
            for shard in 0..node.sharding.shards() {
                node.effect(Effect::Closed { shard, request: ClosedRequest::Pin(tables.clone()) });
            }
        }
        closed.insert(tables).clone()
    }

    fn lowest_horizons(&self, node: &Node) -> ClosedTables {
        let (ring, schema) = (node.ring(), node.schema());
        let of_table = |(id, tokens): (TableId, &TokenSet)| {
            let table = schema.table(id).filter(|table| owners::is_replicated(&ring, table))?;
            let seals = tokens.spans().iter().flat_map(|span| table.seals_over(*span));
            Some((id, seals.filter(|(_, seal)| is_compared_closed(*seal)).map(|(_, seal)| seal.agreed()).min()?))
        };
        self.scope.borrow().iter().filter_map(of_table).collect()
    }
}

/// Whether a round compares tokens with this seal in a closed set. After an accepted loss it compares all their data, of which
/// the ordinary hash trees know most.
pub fn is_compared_closed(seal: Seal) -> bool {
    seal.sealed.is_none() || seal.agreed().is_some()
}

/// The closed set that has the first of these tokens, and the part of them that it covers. Tokens outside all rounds
/// get a set that reads the present data, for one request.
fn find(node: &Node, table: TableId, tokens: TokenSpan) -> (Rc<ClosedSet>, TokenSpan) {
    let (now, mut sets) = (node.now.get(), node.closed.borrow_mut());
    let found = sets.find(now, table, tokens).or_else(|| {
        // A member that restarts after its own comparisons is asked by its peers, and not by the leader.
        let (round, scope) = node.seal.round_of(table, tokens.first)?;
        sets.cover(now, round, &scope);
        sets.find(now, table, tokens)
    });
    found.unwrap_or_else(|| (Rc::default(), tokens))
}

impl ClosedSets {
    /// Takes these tokens out of the sets of other rounds, which may lack writes below this round's fence.
    pub fn settled(&mut self, now: Mono, round: u64, scope: &Scope) {
        self.take_out(scope, |other| other != round);
        self.cover(now, round, scope);
    }

    /// Makes a set for the tokens that have none.
    fn cover(&mut self, now: Mono, round: u64, scope: &Scope) {
        let new = self.sets.iter().fold(scope.clone(), |new, set| new.without(&set.scope.borrow()));
        if !new.is_empty() {
            self.sets.push(Rc::new(ClosedSet { round, scope: new.into(), used: now.into(), ..ClosedSet::default() }));
        }
    }

    /// The sets that must be closed now, because the comparison of these tokens begins.
    pub fn begin(&mut self, now: Mono, round: u64, scope: &Scope) -> Vec<Rc<ClosedSet>> {
        self.cover(now, round, scope);
        let open = self.sets.iter().filter(|set| set.began.get().is_none());
        open.filter(|set| !set.scope.borrow().intersection(scope).is_empty()).cloned().collect()
    }

    pub fn confirmed(&mut self, round: u64, scope: &Scope) {
        // A comparison that began after the slow one has ended in time.
        self.lag.take_if(|(_, at)| self.sets.iter().any(|set| set.round == round && set.began.get() > Some(*at)));
        self.take_out(scope, |other| other == round);
    }

    fn take_out(&mut self, scope: &Scope, is_meant: impl Fn(u64) -> bool) {
        for set in self.sets.iter().filter(|set| is_meant(set.round)) {
            set.scope.replace_with(|own| own.without(scope));
        }
        self.sets.retain(|set| !set.scope.borrow().is_empty());
    }

    pub fn retain(&mut self, keeps: impl Fn(u64) -> bool) {
        self.sets.retain(|set| keeps(set.round));
    }

    fn find(&self, now: Mono, table: TableId, tokens: TokenSpan) -> Option<(Rc<ClosedSet>, TokenSpan)> {
        let of_set = |set: &Rc<ClosedSet>| {
            let own = set.scope.borrow().of(table)?.within(tokens).next().filter(|own| own.first == tokens.first)?;
            set.used.set(now);
            Some((set.clone(), own))
        };
        self.sets.iter().find_map(of_set)
    }

    /// Counts the work since the last tick, and drops the sets that nobody uses.
    pub fn tick(&mut self, node: &Node, is_compared: impl Fn(u64) -> bool) {
        let (now, interval) = (node.now.get(), node.config.seal_every.unwrap_or_default());
        let before = std::mem::replace(&mut self.ticked, now);
        let read_bytes = node.unsealed_read_bytes.get() + node.recent_read_bytes.get() + node.other_read_bytes.get();
        let effort = Effort { time: now.since(before), read_bytes, mended_bytes: node.mended_bytes.take() };
        for set in self.sets.iter().filter(|set| set.began.get().is_some()) {
            if is_compared(set.round) {
                set.used.set(now);
            }
            if set.used.get() > before {
                set.effort.update(|sum| sum.plus(effort));
                self.lag = set.effort.get().lag(interval, node.budget.get()).map(|lag| (lag, now)).or(self.lag);
            }
        }
        self.lag.take_if(|(_, at)| now.since(*at) > interval.max(limits::LAG_MIN) * limits::OVERDUE_INTERVALS);
        self.sets.retain(|set| now.since(set.used.get()) < limits::CLOSED_UNUSED_MIN.max(interval / 4));
    }

    /// Whether a round is comparing, and has taken so long that it goes before other work.
    pub fn is_behind(&self, now: Mono, interval: Duration) -> bool {
        let at_work = self.sets.iter().filter(|set| now.since(set.used.get()) <= 2 * limits::TICK);
        at_work.filter_map(|set| set.began.get()).any(|began| now.since(began) > interval / limits::BEHIND_SHARE)
    }

    /// Whether a round uses the budget just now, for more than the turn of a large partition.
    pub fn is_reading_ranges(&self) -> bool {
        self.sets.iter().any(|set| set.hashes.borrow().is_reading_ranges())
    }

    pub fn lag(&self) -> Option<Lag> {
        self.lag.map(|(lag, _)| lag)
    }
}
