//! The fold, which replaces a counter's additions by their total (`docs/mechanism/types.md`, "The fold").
//!
//! Two folds of overlapping additions cannot be joined unless one has all of the other's. So a fold writes what it has
//! read, with a proposal, and then reads again. At least one of two folds finds the other's proposal: either in its
//! first read, together with the other's additions, or in its second, and then it does not commit. This is lattice
//! agreement by a write and a read of quorums (Attiya, Herlihy, Rachman, "Atomic snapshots using lattice agreement",
//! 1995). No addition waits for it.

use crate::{
    apply::live,
    cluster::{CellAt, Cluster, Known, Target},
    error::CrdtError,
    limits,
    mint::is_private,
    subtotal::{self, foldable, released_epoch},
    watermark::{self, Watermark},
};
use kula_coordinator::{Delta, DeltaKind};
use kula_fault::{Mutant, planted};
use kula_lattice::{
    Dots, Live, Partition, Seen, Tally,
    entry::{Entry, EntryCell},
};
use kula_types::{Consistency, Dot, Key, Timestamp};
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FoldOutcome {
    /// The total has replaced this number of entries.
    Folded { entries: usize },
    /// The counter has few entries.
    NotNeeded,
    /// Another fold is under way.
    Yielded,
    /// Fallbacks stood in for owners, so another fold might have gone unnoticed.
    NoQuorum,
}

struct Folding<'a, C> {
    cluster: &'a C,
    target: &'a Target,
    at: &'a CellAt,
    /// The key's table and seal from before the first read.
    known: Known,
}

/// Whether the counter is large and has no recent addition. No addition will start the fold of such a counter.
pub(crate) fn is_left_unfolded(cluster: &impl Cluster, dots: &Dots, target: &Target, now: Timestamp) -> bool {
    (dots.live.len() >= limits::FOLD_ENTRIES_MIN || dots.seen.len() >= limits::OLD_INTERVALS_MIN)
        && dots.live.values().all(|live| live.hlc.saturating_add(limits::FOLD_IDLE) < now)
        && is_worth_folding(dots, &Known::now(cluster, target))
}

/// Whether a fold would replace many entries or many dead dots. It never gives an entry to a counter that is deleted.
fn is_worth_folding(dots: &Dots, known: &Known) -> bool {
    let taken = foldable(dots, known).live;
    let is_old = || Watermark::of(known, dots, |dot| !taken.contains(dot)).saves_much(&dots.seen);
    taken.len() >= limits::FOLD_ENTRIES_MIN || (!taken.is_empty() && is_old())
}

/// Folds a counter whose additions have ended.
pub(crate) async fn fold_if_idle(
    cluster: &impl Cluster,
    target: &Target,
    at: &CellAt,
) -> Result<FoldOutcome, CrdtError> {
    if !cluster.reaches_quorum(target) {
        return fold(cluster, target, at).await;
    }
    let read = cluster.read(target, at.selection(), Consistency::Quorum).await?;
    if at.dots_in(&read.partition).is_some_and(|dots| is_left_unfolded(cluster, dots, target, cluster.now())) {
        return fold(cluster, target, at).await;
    }
    Ok(FoldOutcome::NotNeeded)
}

/// Folds a counter, or without a quorum only the additions of this process. A fold that fails or is dropped at any point changes no value.
/// The quantity of a cart's item keeps its entries, and only loses old dead dots.
pub async fn fold(cluster: &impl Cluster, target: &Target, at: &CellAt) -> Result<FoldOutcome, CrdtError> {
    let folding = Folding { cluster, target, at, known: Known::now(cluster, target) };
    if at.kind() != Some(EntryCell::Counter) {
        return folding.shorten().await.map(|()| FoldOutcome::NotNeeded);
    }
    if !cluster.reaches_quorum(target) {
        return subtotal::without_quorum(cluster, target, at).await;
    }
    let Some(mut state) = folding.read().await? else { return Ok(FoldOutcome::NoQuorum) };
    subtotal::sum_up(cluster, target, &folding.known, at, &state, Consistency::Quorum).await?;
    if !is_worth_folding(&state, &folding.known) {
        return Ok(FoldOutcome::NotNeeded);
    }
    if state.live.values().any(|live| is_young_proposal(live, cluster.now())) {
        return Ok(FoldOutcome::Yielded);
    }
    for _ in 0..limits::FOLD_PROPOSALS_MAX {
        // Rounds have overtaken this fold, so its dots would be dead.
        if watermark::covers(&state.seen, folding.known.seal.epoch()) {
            break;
        }
        let (own, date) = folding.propose(&mut state);
        let kind = DeltaKind::WithState(folding.known.seal.version());
        if !folding.write(state.clone(), kind).await? {
            return Ok(FoldOutcome::NoQuorum);
        }
        let Some(after) = folding.read().await? else { return Ok(FoldOutcome::NoQuorum) };
        let others = after.live.iter().filter(|(dot, live)| is_of_fold(live) && !state.live.contains(dot));
        let mut latest_other = others.map(|(dot, live)| live.key(*dot)).max();
        let mut is_replaced = !after.live.contains(&own);
        if planted(Mutant::FoldUnchecked) {
            (latest_other, is_replaced) = (None, false);
        }
        // When folds collide, only the one with the latest proposal goes on.
        if is_replaced || latest_other > Some(Key::of(date, own)) {
            break;
        }
        if latest_other.is_none() {
            // The total is state that was read, so it must not follow a truncate into the next generation.
            folding.write(folding.commit(&state, date)?, kind).await?;
            return Ok(FoldOutcome::Folded { entries: state.live.len() - 1 });
        }
        state = after;
    }
    Ok(FoldOutcome::Yielded)
}

fn is_of_fold(live: &Live) -> bool {
    matches!(live.entry(), Ok(Entry::Proposal { .. } | Entry::Folded(_)))
}

fn is_young_proposal(live: &Live, now: Timestamp) -> bool {
    let age = |at: Timestamp| Duration::from_micros(at.micros().abs_diff(now.micros()));
    matches!(live.entry(), Ok(Entry::Proposal { at }) if age(at) < limits::PROPOSAL_RESPECTED)
}

impl<C: Cluster> Folding<'_, C> {
    /// The counter's cell at a quorum of its owners; None if fallbacks answered.
    async fn read(&self) -> Result<Option<Dots>, CrdtError> {
        let answer = self.cluster.read(self.target, self.at.selection(), Consistency::Quorum).await?;
        Ok((!answer.has_guests).then(|| self.at.dots_in(&answer.partition).cloned().unwrap_or_default()))
    }

    /// Whether a quorum of owners has the delta, without fallbacks.
    async fn write(&self, dots: Dots, kind: DeltaKind) -> Result<bool, CrdtError> {
        let mut partition = Partition::default();
        self.at.clone().put(dots, &mut partition);
        Ok(self.cluster.write(self.target, Delta { partition, kind }, Consistency::Quorum).await?.guests == 0)
    }

    /// Writes the cell back with a watermark below all its entries.
    async fn shorten(&self) -> Result<(), CrdtError> {
        if !(self.known.seal.agreed().is_some() && self.cluster.reaches_quorum(self.target)) {
            return Ok(());
        }
        let Some(mut state) = self.read().await? else { return Ok(()) };
        let watermark = Watermark::of(&self.known, &state, |_| true);
        if watermark.saves_much(&state.seen) {
            watermark.put_into(&mut state.seen);
            self.write(state, DeltaKind::WithState(self.known.seal.version())).await?;
        }
        Ok(())
    }

    /// Adds an entry to `dots`, under a new dot.
    fn add(&self, dots: &mut Dots, entry: &Entry, date: Timestamp) -> Dot {
        let (dot, prev) = self.cluster.with_minter(|minter| {
            let dot = minter.next(self.known.seal.epoch());
            (dot, minter.link(self.target, Some(self.at), dot))
        });
        dots.seen.insert(dot, prev);
        dots.live.insert(dot, live(entry, date, prev));
        dot
    }

    /// Puts a proposal in the place of the earlier ones. Its date orders the folds, so it lies above all in the cell. It lies no
    /// higher, so that a `DELETE` of CQL hides the total together with the additions.
    fn propose(&self, state: &mut Dots) -> (Dot, Timestamp) {
        let newest = state.live.values().map(|live| live.hlc).max().unwrap_or(Timestamp::MIN);
        let date = self.known.date_from(newest.next());
        let epoch = released_epoch(state, &self.known);
        state.live.retain(|_, live| !matches!(live.entry(), Ok(Entry::Proposal { .. } | Entry::Released { .. })));
        let is_released = |dot: &Dot| is_private(*dot) && dot.epoch() < epoch;
        let names_released = |live: &Live| live.entry().is_ok_and(|entry| entry.rivals().iter().any(is_released));
        if state.live.iter().any(|(dot, live)| is_released(dot) || names_released(live)) {
            self.add(state, &Entry::Released { epoch }, date);
        }
        (self.add(state, &Entry::Proposal { at: self.cluster.now() }, date), date)
    }

    /// The delta that replaces all of `state` by its total and the reset that counts, except the private entries.
    fn commit(&self, whole: &Dots, date: Timestamp) -> Result<Dots, CrdtError> {
        let state = &foldable(whole, &self.known);
        let Tally { mut total, reset, .. } = Tally::of(state)?;
        let reset = reset.map(|(removed, _)| Entry::Reset(removed));
        // A reset under its old dot would hold the watermark back. Its twins die only with a new one, or folds that
        // each keep another twin could kill them all.
        let mut seen = state.seen.clone();
        for live in state.live.values() {
            // A rival that arrives later is the same addition, so it must be dead on arrival.
            live.entry()?.rivals().iter().for_each(|rival| seen.insert(*rival, rival.seq() - 1));
        }
        Watermark::of(&self.known, whole, |dot| !state.live.contains(dot)).put_into(&mut seen);
        if planted(Mutant::FoldKeepsAdditions) {
            seen = Seen::new();
        }
        if planted(Mutant::FoldForgetsTotal) {
            let mut additions = state.clone();
            additions.live.retain(|_, live| !is_of_fold(live));
            total = Tally::of(&additions)?.total;
        }
        let mut delta = Dots { seen, ..Dots::default() };
        // The dead dots include those of subtotals, and must not reach a replica without these.
        for (dot, live) in whole.live.iter().filter(|(dot, _)| !state.live.contains(dot)) {
            if matches!(live.entry(), Ok(Entry::Subtotal(_))) {
                delta.seen.insert(*dot, live.prev);
                delta.live.insert(*dot, live.clone());
            }
        }
        if let Some(reset) = &reset {
            self.add(&mut delta, reset, date);
        }
        self.add(&mut delta, &Entry::Folded(total), date);
        Ok(delta)
    }
}
