//! The life of an operation: read what it removes, mint, announce the try, write (`docs/mechanism/types.md`, "A write").
//!
//! An addition without an Idempotency-Key takes only the last step, unless it is to a cart.

use crate::{
    cluster::{CellAt, Cluster, Known, Target, cells},
    context::{Context, shown_dots},
    error::{CrdtError, check_limit},
    limits,
    mint::Minter,
    operation::{Operation, Removal},
    path, watermark,
};
use futures::future::try_join_all;
use kula_coordinator::{CoordinatorError, Delta, DeltaKind, RowSelection, RowsAnswer, WriteAnswer};
use kula_fault::{Mutant, planted};
use kula_lattice::{
    Body, Dots, Join, Live, OpId, Partition, Row, Seen, Slice, Tally,
    entry::{Effect, Entry, EntryCell, Total},
    idempotency,
};
use kula_types::{Consistency, Dot, Key, Timestamp};
use std::{
    borrow::Borrow,
    collections::{BTreeMap, BTreeSet},
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

#[derive(Clone, Debug)]
pub struct Request {
    pub target: Target,
    pub operation: Operation,
    /// The entries that the writer has read. Without a context, removals take those that a read at `level` finds.
    pub context: Option<Context>,
    /// `Operation::id` of the client's Idempotency-Key.
    pub op_id: Option<OpId>,
    pub level: Consistency,
}

/// An operation that enough owners made durable.
#[derive(Debug)]
pub struct Written {
    /// If there was nothing to remove or to add, it names the owners that a read has found so.
    pub answer: WriteAnswer,
    /// Counters and quantities whose turn it is to be folded.
    pub to_fold: Vec<CellAt>,
}

/// The change of one cell, before it has dots.
#[derive(Debug, Default)]
struct Change {
    removed: Seen,
    reset: Option<Total>,
    effect: Option<Effect>,
    /// The dots that the cell had seen when it was read for the removal.
    as_read: Option<Dots>,
}

type Changes = BTreeMap<CellAt, Change>;

/// The id and date of a try, and its changes with their places in the chains.
struct Minted {
    dot: Dot,
    date: Timestamp,
    cells: Vec<MintedCell>,
    /// The watermark of the sealed epochs.
    sealed: Option<(Dot, u64)>,
}

struct MintedCell {
    at: CellAt,
    change: Change,
    prev: u64,
    /// The dot of the reset with its `prev`, since a sibling has one entry.
    reset_dot: Option<(Dot, u64)>,
}

struct Applying<'a, C> {
    cluster: &'a C,
    target: &'a Target,
    level: Consistency,
    /// The key's table and seal from before the first read.
    known: Known,
    /// The owners of the latest read.
    read_from: Option<WriteAnswer>,
    /// Whether a part of a large removal is stored.
    has_written: bool,
    /// The tries that this call has announced. No replica has the delta of any but the last, so they are no rivals.
    own_tries: Vec<Dot>,
    to_fold: Vec<CellAt>,
}

/// Carries out an operation. With an op-id it takes effect once, however often and through whichever nodes it is sent.
pub async fn apply(cluster: &impl Cluster, request: impl Borrow<Request>) -> Result<Written, CrdtError> {
    let Request { ref target, ref operation, ref context, op_id, level } = *request.borrow();
    let mut applying = Applying {
        cluster,
        known: Known::now(cluster, target),
        target,
        level,
        read_from: None,
        has_written: false,
        own_tries: Vec::new(),
        to_fold: Vec::new(),
    };
    for _ in 0..limits::EPOCHS_OF_OPERATION_MAX {
        match applying.run(operation, context.as_ref(), op_id).await {
            // A round has overtaken the delta and no replica has it, so one with new dots does not count twice.
            Err(CrdtError::Coordinator(CoordinatorError::BelowSeal { .. })) => {
                applying.known = Known::now(cluster, target);
            }
            Err(error) if applying.has_written => return Err(error.after_a_write()),
            written => return written,
        }
    }
    Err(CoordinatorError::Timeout { need: 1, acked: 0, replicas: Vec::new() }.into())
}

impl<C: Cluster> Applying<'_, C> {
    async fn run(
        &mut self,
        Operation { removals, additions, .. }: &Operation,
        mut context: Option<&Context>,
        op_id: Option<OpId>,
    ) -> Result<Written, CrdtError> {
        if planted(Mutant::RemovalIgnoresContext) {
            context = None;
        }
        let added = |(at, effect): (&CellAt, &Effect)| {
            (at.clone(), Change { effect: Some(effect.clone()), ..Change::default() })
        };
        // The boxes keep the future of a plain addition small.
        let minted = if removals.is_empty() && !additions.iter().any(|(at, effect)| raises_item(at, effect)) {
            self.mint(additions.iter().map(added))
        } else {
            let mut changes =
                Box::pin(self.with_removals(additions.iter().map(added).collect(), removals, context)).await?;
            Box::pin(self.remove_negative_items(&mut changes)).await?;
            self.mint(changes)
        };
        let to_fold = std::mem::take(&mut self.to_fold);
        let delta = match op_id {
            // A try that finds nothing to remove is announced too: its retry must not take what is added meanwhile.
            Some(op_id) => Box::pin(self.announced_delta(minted, op_id, context.is_some())).await?,
            None => first_try(minted),
        };
        if delta.partition.is_empty() {
            return Ok(Written { answer: self.read_from.take().unwrap_or_default(), to_fold });
        }
        Ok(Written { answer: self.cluster.write(self.target, delta, self.level).await?, to_fold })
    }

    async fn with_removals(
        &mut self,
        mut changes: Changes,
        removals: &BTreeSet<Removal>,
        context: Option<&Context>,
    ) -> Result<Changes, CrdtError> {
        let copied_runs = removals.len() * context.map_or(0, |context| context.dots.len());
        check_limit("removed elements times intervals of the context", copied_runs, limits::REMOVED_RUNS_MAX)?;
        for removal in removals {
            match (removal.clone(), context) {
                (Removal::Cell(at), Some(context)) => {
                    if context.has_overflow() {
                        self.remove(Slice::row(at.row.clone().unwrap_or_default()), Some(context), &mut changes)
                            .await?;
                    }
                    // The owners that a read asks may lack what the context names, so the dots are removed unseen.
                    changes.entry(at).or_default().removed.join(context.dots.clone());
                }
                (Removal::Cell(at), None) => {
                    self.remove(Slice::row(at.row.unwrap_or_default()), None, &mut changes).await?;
                }
                (Removal::Below(prefix), _) => self.remove(path::rows_below(&prefix), context, &mut changes).await?,
            }
        }
        Ok(changes)
    }

    /// Lets each addition to a cart remove its item first if the item's sum is negative, because a cart shows that as 0.
    /// Only a quorum of replicas tells the sum: fewer might have a subtraction without the addition before it.
    async fn remove_negative_items(&self, changes: &mut Changes) -> Result<(), CrdtError> {
        if !self.level.is_majority() && !matches!(self.level, Consistency::LocalQuorum | Consistency::EachQuorum) {
            return Ok(());
        }
        let is_raised = |(at, change): &(&CellAt, &mut Change)| {
            change.as_read.is_none()
                && change.removed.is_empty()
                && change.effect.as_ref().is_some_and(|it| raises_item(at, it))
        };
        for some in Vec::from_iter(changes.iter_mut().filter(is_raised)).chunks_mut(limits::READS_AT_ONCE) {
            let removals = try_join_all(some.iter().map(|(at, _)| self.removal_if_negative(at))).await?;
            // A change gets no `as_read`, because a retry would then remove only a part, whose sum may be positive.
            some.iter_mut().zip(removals).for_each(|((_, change), removal)| change.removed = removal.removed);
        }
        Ok(())
    }

    async fn removal_if_negative(&self, at: &CellAt) -> Result<Change, CrdtError> {
        let of_answer = |answer: RowsAnswer| match at.dots_in(&answer.partition).filter(|_| !answer.has_guests) {
            Some(dots) if Tally::of(dots)?.sum().is_some_and(i128::is_negative) => removal(at, dots, None),
            _ => Ok(None),
        };
        let mut found = of_answer(self.cluster.read(self.target, at.selection(), self.level).await?)?;
        // Another data centre may have acknowledged the addition that the subtractions took from. A local write must not
        // fail because that data centre is down.
        if found.is_some() && self.level == Consistency::LocalQuorum {
            found = self
                .cluster
                .read(self.target, at.selection(), Consistency::EachQuorum)
                .await
                .map_or(Ok(None), of_answer)?;
        }
        Ok(found.unwrap_or_default())
    }

    /// Notes the removal of the rows of a slice. If they are many, the first ones are written at once.
    async fn remove(
        &mut self,
        slice: Slice,
        context: Option<&Context>,
        changes: &mut Changes,
    ) -> Result<(), CrdtError> {
        let mut selection = RowSelection { slices: vec![slice], ..crate::selection(None, limits::REMOVED_AT_ONCE) };
        loop {
            let page = self.cluster.read(self.target, selection.clone(), self.read_level()).await?;
            for (at, dots) in cells(&page.partition) {
                if let Some(change) = removal(&at, dots, context)? {
                    let known = changes.entry(at).or_default();
                    *known = Change { effect: known.effect.take(), ..change };
                }
            }
            let RowsAnswer { next, acked, rf, replicas, timing, .. } = page;
            self.read_from = Some(WriteAnswer { acked, rf, replicas, timing, ..WriteAnswer::default() });
            // A cell that the operation also adds to may hold the addition of an earlier try, so it waits for the announcement.
            let is_removal = |change: &Change| change.effect.is_none();
            let removals = changes.values().filter(|change| is_removal(change)).count();
            if removals >= limits::REMOVED_AT_ONCE || (removals > 0 && next.is_some()) {
                let delta = first_try(self.mint(changes.extract_if(.., |_, change| is_removal(change))));
                self.cluster.write(self.target, delta, self.level).await?;
                self.has_written = true;
            }
            let Some(next) = next else { return Ok(()) };
            selection.from = Some(next);
        }
    }

    fn read_level(&self) -> Consistency {
        if self.level == Consistency::Any { Consistency::One } else { self.level }
    }

    /// Gives the changes their dots, and notes the folds that they make due.
    fn mint(&mut self, changes: impl IntoIterator<Item = (CellAt, Change)>) -> Minted {
        let changes = changes.into_iter();
        let mut cells = Vec::with_capacity(changes.size_hint().0);
        cells.extend(changes.map(|(at, change)| MintedCell { at, change, prev: 0, reset_dot: None }));
        let (target, epoch) = (self.target, self.known.seal.epoch());
        let date = self.known.date_from(self.cluster.now());
        let sealed = self.known.seal.agreed().and_then(|it| Seen::all_below(it.epoch));
        let is_private =
            cells.iter().any(|cell| cell.at.kind() == Some(EntryCell::Counter)) && !self.cluster.reaches_quorum(target);
        let minted = self.cluster.with_minter(|minter: &mut Minter| {
            let minter = if is_private { &mut minter.private().minter } else { minter };
            let (dot, mut key_prev) = (minter.next(epoch), None);
            for MintedCell { at, prev, .. } in &mut cells {
                *prev = match at.kind() {
                    Some(EntryCell::Counter) => minter.link(target, Some(at), dot),
                    _ => *key_prev.get_or_insert_with(|| minter.link(target, None, dot)),
                };
            }
            for cell in cells.iter_mut().filter(|cell| cell.change.reset.is_some()) {
                let dot = minter.next(epoch);
                cell.reset_dot = Some((dot, minter.link(target, Some(&cell.at), dot)));
            }
            Minted { dot, date, cells, sealed }
        });
        let due = minted.cells.iter().filter(|cell| is_fold_due(cell, minted.dot)).map(|cell| cell.at.clone());
        self.to_fold.extend(due.take(limits::FOLDS_OF_OPERATION_MAX - self.to_fold.len()));
        minted
    }

    /// Announces the try, and makes its delta from what is known of other tries.
    async fn announced_delta(&mut self, minted: Minted, op_id: OpId, has_context: bool) -> Result<Delta, CrdtError> {
        // Owners record the try when they store the marker. The marker itself is born expired, so no reader sees it.
        let marker = idempotency::marker(Key::of(minted.date, minted.dot), Some(minted.date), Some(op_id));
        let statics = Some(Box::new(Row { marker: Some(marker), ..Row::default() }));
        let announcement =
            Delta { partition: Partition { statics, ..Partition::default() }, kind: DeltaKind::Announcement(op_id) };
        self.own_tries.push(minted.dot);
        let mut others = self.cluster.write(self.target, announcement, self.level).await?.tries;
        others.retain(|other| other.dot().is_none_or(|dot| !self.own_tries.contains(&dot)));
        if planted(Mutant::RetryIsSole) {
            others.clear();
        }
        match others.iter().map(|other| other.ts()).min() {
            None => Ok(first_try(minted)),
            Some(first) => {
                let minted = if has_context { minted } else { minted.without_removals_after(first)? };
                self.retry(minted, op_id, others.iter().filter_map(|other| other.dot()).collect(), first).await
            }
        }
    }

    /// The delta of a try that has rivals. A cell that has one of them is written back as it is, so that enough owners have it.
    /// Any other cell gets an entry that yields to them.
    async fn retry(&self, minted: Minted, op_id: OpId, rivals: Vec<Dot>, first: Timestamp) -> Result<Delta, CrdtError> {
        let Minted { dot, date, cells, .. } = minted;
        let mut stored = Vec::with_capacity(cells.len());
        for some in cells.chunks(limits::READS_AT_ONCE) {
            let read = async |cell: &MintedCell| {
                let answer = self.cluster.read(self.target, cell.at.selection(), self.level).await?;
                Ok::<_, CrdtError>((cell.at.dots_in(&answer.partition).cloned().unwrap_or_default(), answer.has_guests))
            };
            stored.extend(try_join_all(some.iter().map(read)).await?);
        }
        // Owners may have sealed a round of which this node knows only the opening.
        // An owner that has sealed a round refuses the delta if this node has missed that round's opening too.
        let seal = Known::now(self.cluster, self.target).seal;
        let is_sealed = seal.opened.is_some_and(|horizon| first <= horizon.date);
        // A removed element is purged by its epoch alone. A counter keeps its dead dots until the horizon's date passes its total.
        let has_round_begun = rivals.iter().any(|rival| rival.epoch() < seal.epoch());
        let may_revive = |cell: &MintedCell| {
            has_round_begun && cell.change.effect.is_some() && cell.at.kind() != Some(EntryCell::Counter)
        };
        let named = watermark::named_rivals(&rivals, &self.known, stored.iter().any(|(_, has_guests)| *has_guests));
        let (mut partition, mut kind) = (Partition::default(), DeltaKind::New);
        for (mut cell, (mut dots, _)) in cells.into_iter().zip(stored) {
            // The removal must not take the first try's own addition, even if only its read has seen that.
            dots.join(cell.change.as_read.take().unwrap_or_default());
            // The watermark of an element comes with a later addition, which would have replaced the first try.
            let is_summed = cell.at.kind() != Some(EntryCell::Element);
            let is_forgotten = |rival: &Dot| is_summed && watermark::covers(&dots.seen, rival.epoch());
            let is_unknown = rivals.iter().any(is_forgotten) || (named.is_none() && cell.change.effect.is_some());
            if rivals.iter().any(|rival| dots.seen.contains(*rival) && !is_forgotten(rival)) {
                kind = DeltaKind::WithState(self.known.seal.version());
                cell.at.put(dots, &mut partition);
            } else if is_sealed || may_revive(&cell) || is_unknown {
                return Err(CrdtError::RetryTooLate { first });
            } else {
                // A newer context may name a first try that the read has missed. The retry yields to that try, so the try is not removed.
                cell.change.removed = cell.change.removed.without(rivals.iter().map(|rival| (*rival, rival.seq() - 1)));
                let rivals = named.clone().unwrap_or_default();
                let dots = cell.dots(dot, date, |effect| Entry::Retry { op_id, rivals, effect });
                cell.at.put(dots, &mut partition);
            }
        }
        Ok(Delta { partition, kind })
    }
}

fn raises_item(at: &CellAt, effect: &Effect) -> bool {
    matches!(effect, Effect::Add(1..)) && at.kind() == Some(EntryCell::Quantity)
}

/// Whether this change starts a fold, as one addition in `FOLD_ONE_IN` does. Each counter of an operation draws for itself.
fn is_fold_due(MintedCell { at, change, .. }: &MintedCell, dot: Dot) -> bool {
    // A removed counter may never be written or read again, and would keep its additions.
    if change.reset.is_some() && change.as_read.as_ref().is_some_and(|it| it.live.len() >= limits::FOLD_ENTRIES_MIN) {
        return true;
    }
    let row = at.row.as_ref().map_or(&[][..], |row| row.as_bytes());
    // Without the actor every process would draw alike, and short-lived ones might never fold.
    let draw = xxh3_64_with_seed(row, dot.actor().0.wrapping_add(dot.seq()));
    (change.reset.is_some() || matches!(change.effect, Some(Effect::Add(_))))
        && draw.is_multiple_of(limits::FOLD_ONE_IN)
}

/// The change that removes what the context, or without one the read, has seen of a cell. None if that is nothing.
fn removal(at: &CellAt, dots: &Dots, context: Option<&Context>) -> Result<Option<Change>, CrdtError> {
    let mut change = Change { as_read: Some(dots.clone()), ..Change::default() };
    if at.kind() == Some(EntryCell::Counter) {
        let tally = Tally::of(dots)?;
        let seen = context.map_or(Some(tally.total), |context| context.total_of(at));
        let removed = tally.reset.map_or(0, |(total, _)| total.count);
        change.reset = seen.filter(|seen| seen.count > removed);
        return Ok(change.reset.is_some().then_some(change));
    }
    let mut shown = dots.clone();
    match context {
        Some(context) => context.retain_seen(at, &mut shown)?,
        // An owner that has missed a write must not show what that write had replaced.
        None => change.removed = dots.seen.clone(),
    }
    shown_dots(&shown, &mut change.removed)?;
    Ok((!change.removed.is_empty()).then_some(change))
}

/// The delta of an operation that knows of no other try.
fn first_try(Minted { dot, date, cells, sealed }: Minted) -> Delta {
    let mut partition = Partition::default();
    for cell in cells {
        let mut dots = cell.dots(dot, date, Entry::Sole);
        // An actor's addition of an element replaces its earlier ones of this epoch, and the sealed ones of all actors:
        // every replica has those, so a reader who sees this addition would have seen them too.
        if matches!(cell.change.effect, Some(Effect::Put(_))) {
            dots.seen.insert(dot, 0);
            sealed.into_iter().for_each(|(mark, prev)| dots.seen.insert(mark, prev));
        }
        cell.at.put(dots, &mut partition);
    }
    Delta { partition, kind: DeltaKind::New }
}

impl Minted {
    /// The try with removals of only what was there at the time `first`, when the operation was first tried.
    fn without_removals_after(mut self, first: Timestamp) -> Result<Minted, CrdtError> {
        for MintedCell { at, change, .. } in &mut self.cells {
            let Some(mut earlier) = change.as_read.clone() else { continue };
            // A total cannot be taken apart, so all that it has counts as earlier.
            earlier
                .forget(|_, live| live.hlc > first && matches!(live.entry(), Ok(Entry::Sole(_) | Entry::Retry { .. })));
            let Change { removed, reset, .. } = removal(at, &earlier, None)?.unwrap_or_default();
            (change.removed, change.reset) = (removed, reset);
        }
        Ok(self)
    }
}

impl MintedCell {
    fn dots(&self, dot: Dot, date: Timestamp, entry: impl FnOnce(Effect) -> Entry) -> Dots {
        // Only a write from below a seal can have read such a watermark, and the fence refuses that write.
        let removed = Some(&self.change.removed).filter(|removed| !watermark::covers(removed, dot.epoch()));
        let mut dots = Dots { seen: removed.cloned().unwrap_or_default(), ..Dots::default() };
        dots.seen.insert(dot, self.prev);
        if let Some(effect) = &self.change.effect {
            dots.live.insert(dot, live(&entry(effect.clone()), date, self.prev));
        }
        if let Some((dot, prev)) = self.reset_dot {
            dots.seen.insert(dot, prev);
            if let Some(total) = self.change.reset {
                dots.live.insert(dot, live(&Entry::Reset(total), date, prev));
            }
        }
        dots
    }
}

/// An entry as a sibling.
pub(crate) fn live(entry: &Entry, date: Timestamp, prev: u64) -> Live {
    Live { hlc: date, op_id: None, exp: None, body: Body::Full(entry.encode()), prev }
}
