//! The end of a run whose clients had rows: the log of batches is carried out, and every partition is repaired.

use super::{KEYSPACE, SWEEP_REST, SWEEP_TRIES, Simulation};
use crate::{
    oracle::KeyId,
    row_clients::RowClients,
    time::{MILLISECOND, SECOND},
};
use kula_schema::BATCH_LOG_KEYSPACE;
use kula_types::Token;
use std::ops::RangeInclusive;

/// Token ranges in which the batch log is searched at the end. A scan that has met no key fails as a whole, and in unkind
/// seeds one message in twenty is refused even then. So a scan of the whole ring may never succeed (`--types --seed 9045`).
const LOG_SLICES: u64 = 16;
/// The same with fewer than three replicas, where no other replica makes up for a refusal.
const LOG_SLICES_WITHOUT_SPARE: u64 = 128;

impl Simulation {
    /// The keyspace of the batch log. Rounds of the seal know the log by its name in production.
    pub(super) fn log_keyspace(&self) -> &'static str {
        if self.world.plan.has_rows() && self.world.plan.has_seals() { BATCH_LOG_KEYSPACE } else { KEYSPACE }
    }

    pub(super) fn keyspaces(&self) -> Vec<&'static str> {
        let mut keyspaces = vec![KEYSPACE, self.log_keyspace()];
        keyspaces.dedup();
        keyspaces
    }

    /// Carries out all batches in the log. False if records may be left.
    pub(super) fn empty_batch_log(&mut self) -> bool {
        let Some(machine) = self.world.running().map(|(machine, _)| machine).next() else { return false };
        if !self.world.plan.has_rows() {
            return true;
        }
        let slices = if self.world.plan.rf < 3 { LOG_SLICES_WITHOUT_SPARE } else { LOG_SLICES };
        let slice_tokens = u64::MAX / slices + 1;
        let mut is_empty = true;
        for first in (0..slices).map(|slice| slice * slice_tokens) {
            let tokens = Token::from_unsigned(first)..=Token::from_unsigned(first + (slice_tokens - 1));
            is_empty &= self.empty_log_slice(machine, tokens);
        }
        if !is_empty && RowClients::are_batches_judged(&self.world) {
            self.world.oracle.violated("a healed cluster does not carry out the batches in its log".into());
        }
        is_empty
    }

    /// Lets a present node carry out the batches that it finds.
    pub(super) fn search_log_beside_absent(&mut self) {
        let is_present = |machine: &usize| self.world.serves(*machine) && !self.world.machines[*machine].is_kept_off;
        if let Some(machine) = (0..self.world.machines.len()).find(is_present).filter(|_| self.world.plan.has_rows()) {
            self.row_clients.search_log(&mut self.world, machine, Token::MIN..=Token::MAX);
        }
    }

    /// Carries out the batches in these tokens of the log. False if records may be left there that the run needs gone.
    fn empty_log_slice(&mut self, machine: usize, tokens: RangeInclusive<Token>) -> bool {
        for tries in 1..=SWEEP_TRIES {
            // Rounds of the seal wait for the records.
            let is_wanted = self.world.plan.has_seals() || RowClients::are_batches_judged(&self.world);
            if !is_wanted || self.is_violated() {
                return true;
            }
            self.row_clients.search_log(&mut self.world, machine, tokens.clone());
            self.await_row_clients();
            if self.row_clients.is_log_empty() {
                return true;
            }
            self.until(self.world.now + tries * SWEEP_REST);
        }
        false
    }

    /// One partition after the other: the repairs of all at once would not fit a simulated memtable.
    pub(super) fn read_all_rows(&mut self, machine: usize, keys: &[KeyId]) {
        let reads = keys.iter().flat_map(|key| self.sweepers(machine, key).into_iter().map(move |at| (key, at)));
        for (key, machine) in reads.collect::<Vec<_>>() {
            let is_swept = (0..SWEEP_TRIES).any(|tries| {
                self.until(self.world.now + tries * SWEEP_REST);
                let level = self.sweep_level(machine, key);
                self.row_clients.sweep(&mut self.world, machine, key, level);
                self.await_row_clients();
                self.row_clients.was_swept(key) || self.is_violated()
            });
            if !is_swept {
                let what = format!("a healed cluster does not answer a read of {:?} at all its owners", key.1);
                self.world.oracle.violated(what);
            }
            if self.is_violated() {
                return;
            }
        }
    }

    pub(super) fn judge_batches(&mut self) {
        if self.world.plan.has_rows() && !self.is_violated() {
            self.row_clients.judge_batches(&mut self.world);
        }
    }

    /// Sends the changes of the typed value again until they are acknowledged.
    pub(super) fn retry_typed(&mut self) {
        let Some(machine) = self.world.running().map(|(machine, _)| machine).next() else { return };
        for tries in 1..=SWEEP_TRIES {
            if !self.row_clients.retry_typed(&mut self.world, machine) {
                return;
            }
            self.await_row_clients();
            self.until(self.world.now + tries * SWEEP_REST);
        }
    }

    /// Reads the typed value from all its owners, which then shows every acknowledged change.
    pub(super) fn judge_typed(&mut self) {
        let Some(machine) = self.world.running().map(|(machine, _)| machine).next() else { return };
        for tries in 0..SWEEP_TRIES {
            self.until(self.world.now + tries * SWEEP_REST);
            if !self.world.plan.has_types()
                || self.is_violated()
                || self.row_clients.read_typed_finally(&self.world, machine)
            {
                return;
            }
            self.await_row_clients();
        }
        if RowClients::are_batches_judged(&self.world) && !self.row_clients.read_typed_finally(&self.world, machine) {
            self.world.oracle.violated("a healed cluster does not answer a read of the typed value".into());
        }
    }

    /// Reads each partition of the conditional writes serially, which then shows its last version.
    pub(super) fn judge_conditions(&mut self) {
        let Some(machine) = self.world.running().map(|(machine, _)| machine).next() else { return };
        for tries in 0..SWEEP_TRIES {
            self.until(self.world.now + tries * SWEEP_REST);
            if !self.world.plan.has_paxos()
                || self.is_violated()
                || self.row_clients.read_decided_finally(&mut self.world, machine)
            {
                return;
            }
            self.await_row_clients();
        }
        self.world.oracle.violated("a healed cluster does not answer a serial read".into());
    }

    fn await_row_clients(&mut self) {
        let end = self.world.now + 20 * SECOND;
        while self.row_clients.is_busy() && self.world.now < end && !self.is_violated() {
            self.until(self.world.now + 5 * MILLISECOND);
            self.row_clients.end(&mut self.world);
        }
    }
}
