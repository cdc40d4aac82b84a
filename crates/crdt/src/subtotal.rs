//! Subtotals, which keep a counter small while no quorum can fold it (ADR 0028).
//!
//! A process without a quorum gives its additions *private* dots, which folds leave alone until they are sealed. So the
//! process is their only writer, and may replace them by their sum at any level, like the owner of a G-counter's slot
//! (Shapiro et al., 2011). Each subtotal contains the one before it, because it is made only from a read that shows that one.

use crate::{
    apply::live,
    cluster::{CellAt, Cluster, Known, Target},
    error::CrdtError,
    fold::FoldOutcome,
    limits,
    mint::{Minter, Private, is_private},
};
use kula_coordinator::{CoordinatorError, Delta, DeltaKind};
use kula_lattice::{Dots, Live, Partition, Run, Tally, entry::Entry};
use kula_types::{Consistency, Dot, Map, Timestamp};
use std::hash::Hash;
use xxhash_rust::xxh3::Xxh3Default;

/// The last subtotal of each counter and epoch, by their hash.
#[derive(Default)]
pub(crate) struct Subtotals {
    recent: Generation,
    older: Generation,
    /// The highest sequence of a forgotten subtotal, by `slot`. Empty until the first is forgotten.
    forgotten_through: Vec<u64>,
}

#[derive(Default)]
struct Generation {
    counters: Map<u128, Last>,
    bytes: usize,
}

#[derive(Clone)]
struct Last {
    /// Sequence up to which the counter's dots may be in a forgotten subtotal, and so must not be taken.
    after: u64,
    /// The subtotal, with all dots that it replaces.
    delta: Dots,
}

impl Subtotals {
    fn last(&self, counter: u128) -> Last {
        let known = self.recent.counters.get(&counter).or_else(|| self.older.counters.get(&counter));
        known.cloned().unwrap_or_else(|| Last {
            after: self.forgotten_through.get(slot(counter)).copied().unwrap_or(0),
            delta: Dots::default(),
        })
    }

    fn remember(&mut self, counter: u128, last: Last) {
        if self.recent.bytes > limits::SUBTOTALS_BYTES_MAX {
            self.forget_older();
        }
        let bytes = |last: &Last| 2 * size_of::<(u128, Last, Live)>() + last.delta.seen.len() * size_of::<Run>();
        self.recent.bytes += bytes(&last);
        self.recent.bytes -= self.recent.counters.insert(counter, last).as_ref().map_or(0, bytes);
    }

    fn forget_older(&mut self) {
        let forgotten = std::mem::replace(&mut self.older, std::mem::take(&mut self.recent));
        for (counter, last) in forgotten.counters {
            if self.forgotten_through.is_empty() {
                self.forgotten_through = vec![0; limits::FORGOTTEN_SLOTS];
            }
            let through = &mut self.forgotten_through[slot(counter)];
            *through = last.delta.live.keys().map(|dot| dot.seq()).fold(*through, u64::max);
        }
    }
}

fn slot(counter: u128) -> usize {
    usize::try_from(counter % limits::FORGOTTEN_SLOTS as u128).unwrap_or(0)
}

impl Minter {
    /// Forgets the older half of the subtotals, as happens when their memory is full.
    pub fn forget_subtotals(&mut self) {
        self.private().subtotals.forget_older();
    }
}

/// The epoch below which private dots are free for folds. An earlier fold may have known a later seal than this node does.
pub(crate) fn released_epoch(state: &Dots, known: &Known) -> u32 {
    let told = state
        .live
        .values()
        .filter_map(|live| if let Ok(Entry::Released { epoch }) = live.entry() { Some(epoch) } else { None });
    told.chain(known.seal.sealed.map(|sealed| sealed.epoch)).max().unwrap_or(0)
}

/// The state without the entries that a fold must leave: private ones, and retries that may yet yield to a private one.
pub(crate) fn foldable(state: &Dots, known: &Known) -> Dots {
    let released = released_epoch(state, known);
    let is_reserved = |dot: &Dot| is_private(*dot) && dot.epoch() >= released;
    let is_open = |rival: &Dot| is_reserved(rival) && (state.live.contains(rival) || !state.seen.contains(*rival));
    let mut foldable = state.clone();
    foldable.forget(|dot, live| match live.entry() {
        Ok(Entry::Reset(_)) | Err(_) => false,
        Ok(entry) => is_reserved(&dot) || entry.rivals().iter().any(is_open),
    });
    foldable
}

/// Sums up this process's private additions with the replicas that it reaches.
pub(crate) async fn without_quorum(
    cluster: &impl Cluster,
    target: &Target,
    at: &CellAt,
) -> Result<FoldOutcome, CrdtError> {
    let known = Known::now(cluster, target);
    // Any level is safe. A local quorum shows the last subtotal more often than one replica does.
    for level in [Consistency::LocalQuorum, Consistency::One] {
        match cluster.read(target, at.selection(), level).await {
            Err(CoordinatorError::Unavailable { .. }) => {}
            read => {
                let state = at.dots_in(&read?.partition).cloned().unwrap_or_default();
                return sum_up(cluster, target, &known, at, &state, level).await;
            }
        }
    }
    Ok(FoldOutcome::NoQuorum)
}

/// Replaces this process's private entries in `state`. `known` is from before that read.
pub(crate) async fn sum_up(
    cluster: &impl Cluster,
    target: &Target,
    known: &Known,
    at: &CellAt,
    state: &Dots,
    level: Consistency,
) -> Result<FoldOutcome, CrdtError> {
    let (target, epoch) = (&Target { table: known.table.clone(), key: target.key.clone() }, known.seal.epoch());
    let Some((delta, outcome)) = cluster.with_minter(|minter| next_subtotal(minter, target, at, state, epoch))? else {
        return Ok(FoldOutcome::NotNeeded);
    };
    let mut partition = Partition::default();
    at.clone().put(delta, &mut partition);
    // The version makes replicas refuse the subtotal once its epoch is fenced, so folds find a sealed epoch at rest.
    cluster.write(target, Delta { partition, kind: DeltaKind::WithState(known.seal.version()) }, level).await?;
    Ok(outcome)
}

/// The delta to write: a new subtotal, or the last one again if `state` lacks it.
fn next_subtotal(
    minter: &mut Minter,
    target: &Target,
    at: &CellAt,
    state: &Dots,
    epoch: u32,
) -> Result<Option<(Dots, FoldOutcome)>, CrdtError> {
    let is_own = |(dot, live): &(&Dot, &Live)| {
        minter.owns(**dot) && dot.epoch() == epoch && matches!(live.entry(), Ok(Entry::Sole(_) | Entry::Subtotal(_)))
    };
    let mut taken = Dots {
        live: state.live.iter().filter(is_own).map(|(dot, live)| (*dot, live.clone())).collect(),
        ..Dots::default()
    };
    if taken.live.len() < limits::SUBTOTAL_ENTRIES_MIN {
        return Ok(None);
    }
    let mut hasher = Xxh3Default::new();
    (target.table.id, &target.key, at, epoch).hash(&mut hasher);
    let (counter, Private { minter, subtotals }) = (hasher.digest128(), minter.private());
    let Last { after, mut delta } = subtotals.last(counter);
    if delta.live.keys().any(|last| !state.seen.contains(*last)) {
        return Ok(Some((delta, FoldOutcome::Yielded)));
    }
    taken.live.retain(|dot, _| dot.seq() > after);
    if taken.live.len() < limits::SUBTOTAL_ENTRIES_MIN {
        return Ok(None);
    }
    let Tally { total, written, .. } = Tally::of(&taken)?;
    let dot = minter.next(epoch);
    let prev = minter.link(target, Some(at), dot);
    taken.live.iter().for_each(|(dot, live)| delta.seen.insert(*dot, live.prev));
    delta.seen.insert(dot, prev);
    // The timestamp is that of the newest addition, so that a `DELETE` of CQL hides the subtotal with them.
    delta.live = [(dot, live(&Entry::Subtotal(total), written.unwrap_or(Timestamp::MIN), prev))].into_iter().collect();
    subtotals.remember(counter, Last { after, delta: delta.clone() });
    Ok(Some((delta, FoldOutcome::Folded { entries: taken.live.len() })))
}
