//! The path of a write through a shard: its acceptance, its wait for the commit log, and its acknowledgement.

use super::{
    Effect, ShardMachine, WaitingRead, Wake,
    loss_budget::{BlindChecks, LossBudget},
    waiting_siblings::WaitingSiblings,
    write_rates::WriteRates,
};
use crate::{
    CompareCopies, ShardWrite, StorageError, WritesChecked,
    engine::{ChangeKind, Comparison, LossStep, Siblings},
    limits,
};
use kula_actor::Reply;
use kula_disk::log::Position;
use kula_fault::{Mutant, planted};
use kula_lattice::{Basis, Mutation};
use kula_types::{Mono, Overload};
use std::{collections::VecDeque, time::Duration};

/// The writes that a shard has accepted and not acknowledged yet.
#[derive(Default)]
pub(super) struct Writes {
    mutation_bytes_max: usize,
    /// Writes that wait for the log: one entry for each `Effect::Append`, oldest first.
    pending: VecDeque<Vec<Pending>>,
    pub pending_bytes: usize,
    /// Replies that wait for the appends that were pending when they came, with the number of those that are left.
    settling: VecDeque<(usize, Reply<()>)>,
    waiting_siblings: WaitingSiblings,
    loss_budget: LossBudget,
    pub blind_checks: BlindChecks,
    /// Acknowledgements that are delayed to slow writers down, oldest first. Each `Wake::HeldBack` sends one entry.
    held_back: VecDeque<Vec<Reply<Result<(), StorageError>>>>,
    /// The tables' recent writes; None while the shard is not behind.
    rates: Option<WriteRates>,
    /// The refusal of a commit log whose last room is kept for tables that write little.
    nearly_full_log: Option<Overload>,
}

struct Pending {
    mutation: Mutation,
    encoded_bytes: usize,
    /// Upper bound for the siblings that the write adds to a cell.
    siblings: Siblings,
    basis: Option<Basis>,
    /// Whether the client gave a timestamp and no context.
    is_blind: bool,
    /// As `WriteRates::is_light`.
    is_light: bool,
    reply: Reply<Result<(), StorageError>>,
}

impl Writes {
    pub fn new(mutation_bytes_max: usize) -> Self {
        Writes { mutation_bytes_max, ..Writes::default() }
    }

    /// Number of appends that the commit log has not answered.
    pub fn open_appends(&self) -> usize {
        self.pending.len()
    }

    /// Sends the acknowledgements that were held back longest.
    pub fn release_oldest(&mut self) {
        self.held_back.pop_front().into_iter().flatten().for_each(|reply| reply.send(Ok(())));
    }

    pub fn release_all(&mut self) {
        self.held_back.drain(..).flatten().for_each(|reply| reply.send(Ok(())));
    }
}

impl ShardMachine {
    /// Accepts or refuses each write. Returns the number of refusals.
    pub fn apply(&mut self, ops: Vec<ShardWrite>, now: Mono, effects: &mut Vec<Effect>) -> usize {
        let (mut batch, mut encoded) = (Vec::with_capacity(ops.len()), Vec::with_capacity(ops.len()));
        let (mut refused, mut changes) = (0, Vec::new());
        let light_max = self.shard.flush_bytes() / limits::LIGHT_TABLE_SHARE;
        self.writes.rates = self.is_under_pressure().then(|| self.writes.rates.take().unwrap_or_default());
        for op in ops {
            let rates = self.writes.rates.as_mut();
            let is_light = rates.is_some_and(|it| it.is_light(op.mutation.table, op.encoded.len(), light_max, now));
            let siblings = Siblings::most_in(&op.mutation.delta);
            let refusal =
                self.refusal(&op, siblings, is_light, &batch).or_else(|| self.refusal_for_future(&op, effects));
            if let Some(error) = refusal.or_else(|| op.sibling_cap.then(|| self.check_row_sizes(&op.mutation).err())?) {
                refused += 1;
                if planted(Mutant::RefusalIsAck) {
                    op.reply.send(Ok(()));
                    continue;
                }
                op.reply.send(Err(error));
                continue;
            }
            let op = if op.is_hint && self.shard.hides_hint(&op.mutation) { op.without_operation() } else { op };
            self.writes.pending_bytes += op.encoded.len();
            self.writes.waiting_siblings.add(op.mutation.token, siblings);
            let is_blind = op.began.is_none() && op.basis == Some(Basis::Nothing);
            let ShardWrite { mutation, basis, reply, .. } = op;
            batch.push(Pending {
                mutation,
                encoded_bytes: op.encoded.len(),
                siblings,
                basis,
                is_blind,
                is_light,
                reply,
            });
            if op.is_change {
                changes.push((encoded.len(), if op.is_bulk { ChangeKind::Bulk } else { ChangeKind::Write }));
                // The part comes first, so that no crash keeps the data without its change.
                encoded
                    .extend(op.logged_part.map(|part| *part).filter(|it| it.len() <= self.writes.mutation_bytes_max));
            }
            encoded.push(op.encoded);
        }
        self.shard.count_memory(self.writes.pending_bytes);
        if !batch.is_empty() {
            self.writes.pending.push_back(batch);
            effects.push(Effect::Append { encoded, changes });
        }
        refused
    }

    /// Notes whether the commit log is nearly full.
    pub(crate) fn log_is(&mut self, nearly_full: Option<Overload>) {
        self.writes.nearly_full_log = nearly_full;
    }

    /// Whether writes are slowed or refused, or soon may be.
    fn is_under_pressure(&self) -> bool {
        let Writes { pending_bytes, nearly_full_log, .. } = &self.writes;
        self.shard.overlap() >= limits::OVERLAP_SLOWS / 2
            || nearly_full_log.is_some()
            || *pending_bytes > limits::LOG_PENDING_BYTES_MAX / 4
            || self.shard.is_full(pending_bytes + self.shard.flush_bytes() / 2)
    }

    /// Answers, or returns the read that does so on a thread that may wait for the device.
    pub fn compare(&self, CompareCopies { copies, reply }: CompareCopies) -> Option<WaitingRead> {
        let comparisons = Vec::from_iter(copies.into_iter().map(|copy| self.shard.begin_comparison(copy)));
        if comparisons.iter().any(Comparison::may_wait) {
            return Some(WaitingRead::Copies { comparisons, reply });
        }
        reply.send(comparisons.into_iter().map(Comparison::finish).collect());
        None
    }

    /// Answers once every write that was accepted so far is in the memtable, or refused, and every accepted SSTable is live.
    pub fn settle(&mut self, reply: Reply<()>) {
        match self.writes.pending.len() {
            _ if !self.adoptions.is_empty() => self.adoptions.settling.push(reply),
            0 => reply.send(()),
            appends => self.writes.settling.push_back((appends, reply)),
        }
    }

    /// The error, if any, that refuses a write which adds up to `siblings` to a cell. `batch` holds the writes accepted
    /// before it in the same message.
    fn refusal(&self, op: &ShardWrite, siblings: Siblings, is_light: bool, batch: &[Pending]) -> Option<StorageError> {
        if self.is_stopping {
            return Some(StorageError::ShuttingDown);
        }
        let is_full = if op.is_repair { self.space.is_exhausted } else { self.space.is_scarce };
        if is_full && op.mutation.delta.has_values() {
            return Some(StorageError::DiskFull { wrote: false });
        }
        let overlap_max = if is_light { limits::OVERLAP_REFUSES_LIGHT } else { limits::OVERLAP_REFUSES };
        let counts = [(self.shard.overlap(), overlap_max), (self.shard.live().len(), limits::SSTABLES_REFUSES)];
        if let Some((count, max)) = counts.into_iter().find(|(count, max)| count >= max) {
            return Some(StorageError::Overloaded(Overload::count(&"storage/compaction".into(), count, max)));
        }
        let why = (&self.path, self.jobs.flush_waits.as_ref());
        let Writes { mutation_bytes_max, pending_bytes, .. } = self.writes;
        let spare = if is_light { self.shard.flush_bytes() / limits::LIGHT_SPARE_SHARE } else { 0 };
        let refusal = self.shard.refuses_beyond(spare, &op.incoming(), mutation_bytes_max, pending_bytes, why);
        let refusal =
            refusal.or_else(|| self.writes.nearly_full_log.clone().filter(|_| !is_light).map(StorageError::Overloaded));
        let is_capped = op.sibling_cap && siblings != Siblings::default();
        refusal.or_else(|| if is_capped { self.crowded(&op.mutation, batch) } else { None })
    }

    /// Refuses a put whose cell has too many siblings, counting those that wait for the log.
    fn crowded(&self, put: &Mutation, batch: &[Pending]) -> Option<StorageError> {
        let most = self.writes.waiting_siblings.at(put.token);
        let waiting = self.writes.pending.iter().flatten().chain(batch).map(|pending| &pending.mutation);
        let is_of_key = |write: &&Mutation| (write.token, write.table, &write.key) == (put.token, put.table, &put.key);
        // A long list is not searched in vain.
        let waiting = waiting.take(if most.count == 0 { 0 } else { usize::MAX }).filter(is_of_key);
        let Siblings { count, bytes } = self.shard.crowded(put, most, waiting)?;
        Some(StorageError::SiblingCap { siblings: count, bytes })
    }

    /// The log did not take the last `Effect::Append`. Returns the number of writes that were refused with it.
    pub fn append_refused(&mut self, why: &StorageError) -> usize {
        let batch = self.writes.pending.pop_back().unwrap_or_default();
        let refused = batch.len();
        self.seals.append_refused(self.writes.pending.len());
        for Pending { mutation, encoded_bytes, siblings, reply, .. } in batch {
            self.writes.pending_bytes -= encoded_bytes;
            self.writes.waiting_siblings.remove(mutation.token, siblings);
            reply.send(Err(why.clone()));
        }
        self.shard.count_memory(self.writes.pending_bytes);
        refused
    }

    /// The log's answer to the oldest `appends` appends. `Ok` means that they are as durable as the log's mode
    /// promises, and has a position before which no record of this shard is still unanswered. Returns the number of
    /// writes.
    pub fn logged(
        &mut self,
        appends: usize,
        outcome: &Result<Position, StorageError>,
        now: Mono,
        effects: &mut Vec<Effect>,
    ) -> usize {
        assert!(appends <= self.writes.pending.len(), "the log answers what was asked");
        let batches: Vec<Vec<Pending>> = self.writes.pending.drain(..appends).collect();
        let delay = if outcome.is_ok() && !self.is_stopping { ack_delay(self.shard.overlap()) } else { Duration::ZERO };
        let (mut writes, mut held_back) = (0, Vec::new());
        let mut checked = WritesChecked::default();
        for Pending { mutation, encoded_bytes, siblings, basis, is_blind, is_light, reply } in
            batches.into_iter().flatten()
        {
            writes += 1;
            self.writes.pending_bytes -= encoded_bytes;
            self.writes.waiting_siblings.remove(mutation.token, siblings);
            let mut until = outcome.as_ref().ok();
            if planted(Mutant::JoinsFirstOnly) && writes > 1 {
                until = None;
            }
            if let Some(until) = until {
                let basis = basis.filter(|_| !is_blind || self.writes.blind_checks.admit(mutation.table, now));
                if basis.is_some_and(|basis| self.search_loss(&mutation, basis, now, &mut checked, effects)) && is_blind
                {
                    self.writes.blind_checks.charge(mutation.table, now);
                }
                self.row_sizes.joined(&mutation);
                self.shard.join(*until, mutation, encoded_bytes, now);
            }
            if !delay.is_zero() && !is_light {
                held_back.push(reply);
                continue;
            }
            if planted(Mutant::RefusalIsAck) {
                reply.send(Ok(()));
                continue;
            }
            reply.send(outcome.clone().map(drop));
        }
        for (left, _) in &mut self.writes.settling {
            *left = left.saturating_sub(appends);
        }
        while let Some((_, reply)) = self.writes.settling.pop_front_if(|(left, _)| *left == 0) {
            reply.send(());
        }
        if checked != WritesChecked::default() {
            effects.push(Effect::Checked { checked });
        }
        if !held_back.is_empty() {
            self.writes.held_back.push_back(held_back);
            effects.push(Effect::Wake { wake: Wake::HeldBack, after: delay });
        }
        self.shard.count_memory(self.writes.pending_bytes);
        if self.shard.wants_flush() {
            self.begin_flush(effects);
        }
        self.seals.logged(appends, outcome);
        self.advance_seals(effects);
        writes
    }

    /// Looks for a write that is lost to this one, before it is joined. Returns whether there is or may be one.
    fn search_loss(
        &mut self,
        write: &Mutation,
        basis: Basis,
        now: Mono,
        checked: &mut WritesChecked,
        effects: &mut Vec<Effect>,
    ) -> bool {
        match self.shard.search_loss(write, basis) {
            LossStep::Done(None) => return false,
            LossStep::Done(Some(finding)) => checked.findings.push(finding),
            LossStep::Waits(search) if self.writes.loss_budget.take(now) => effects.push(Effect::SearchLoss { search }),
            LossStep::Waits(_) => checked.unchecked += 1,
        }
        true
    }
}

/// Delay of acknowledgements when `overlap` SSTables share a token. The delay slows the writers of busy tables down evenly, so
/// that merges can catch up.
fn ack_delay(overlap: usize) -> Duration {
    let past = overlap.saturating_sub(limits::OVERLAP_SLOWS);
    let steps = u32::try_from(limits::OVERLAP_REFUSES - limits::OVERLAP_SLOWS).unwrap_or(u32::MAX);
    limits::ACK_DELAY_MAX * u32::try_from(past).unwrap_or(u32::MAX).min(steps) / steps
}
