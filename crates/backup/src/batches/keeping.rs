//! One node's keeping of the batch log's records, from before the first snapshot of a backup until after the last.
//!
//! The members wait for each other twice: until all keep, and until all have their snapshots. Each notes whom it has seen, and
//! `verdict` judges by those notes. So a member that is slow, cut off or started again can make a backup incomplete, but not wrong.

use super::{KeptRecords, PartsWriter, own_log, parts, record_of};
use crate::{BackupError, Job, Node, format::StoredSstable, job::Context, limits};
use kula_actor::Reply;
use kula_clock::Clock;
use kula_coordinator::batch_record::Record;
use kula_schema::{Schema, Table};
use kula_storage::{
    SnapshotId,
    engine::{ChangePage, ChangeQuery, ChangesFrom, LogPlace},
};
use kula_types::{TableId, Token};
use kula_wire::{Lane, Verb, verbs::tasks::TaskId};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, Mutex, PoisonError};

/// Asks how far a member is with a backup, from cluster format 8 on. The answer is None if it has not got the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AskBackupStep {
    pub task: TaskId,
}

impl Verb for AskBackupStep {
    const CODE: u16 = 0x0d20;
    const NAME: &'static str = "backup_step";
    const LANE: Lane = Lane::Request;
    type Answer = Option<Reached>;
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reached {
    pub step: Step,
    /// As in `KeptRecords`; 0 before the member keeps.
    pub attempt: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Step {
    #[default]
    Ordered,
    Keeping,
    /// The member has its snapshot, or will take none.
    Taken,
}

/// The step of one job, which it shares with the actor.
#[derive(Clone, Default)]
pub(crate) struct Steps(Arc<Mutex<Reached>>);

impl Steps {
    pub fn reach(&self, step: Step, attempt: u64) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Reached { step, attempt };
    }

    pub fn answer(&self, is_running: bool) -> Reached {
        let reached = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if is_running { reached } else { Reached { step: Step::Taken, ..reached } }
    }
}

/// While it lives, the replicas send each new record to the change log.
pub(crate) struct Keeping<'a> {
    context: &'a Context,
    job: &'a Job,
    notes: KeptRecords,
    /// The schema from before all snapshots. A later purge concerns only deletes that the backup may lack.
    schema: Arc<Schema>,
    /// The records of the start, and the place in the change log after which the later ones are.
    start: Result<(Vec<Record>, LogPlace), BackupError>,
}

impl<'a> Keeping<'a> {
    /// Returns once this node may take its snapshot.
    pub fn begin(context: &'a Context, job: &'a Job) -> Result<Keeping<'a>, BackupError> {
        let (node, attempt) = (&*context.node, context.entropy.draw()? | 1);
        let start = page(context, ChangesFrom::End, TableId([0; 16])).and_then(|end| {
            node.replicas.keep_records(true);
            settle(context)?;
            let log = node.schema.load().batch_log();
            let open = log.map(|log| context.waiting.until(own_log::records(node, &log, |_| true))).transpose()?;
            Ok((open.unwrap_or_default(), end.last))
        });
        let notes = KeptRecords { attempt, ..KeptRecords::default() };
        let mut keeping = Keeping { context, job, notes, schema: node.schema.load(), start };
        keeping.notes.kept_by = keeping.reach_together(Step::Keeping)?;
        Ok(keeping)
    }

    /// Waits for the other snapshots, and adds the parts of all kept records to this one, whose schema is `of_snapshot`.
    pub fn finish(
        mut self,
        snapshot: SnapshotId,
        of_snapshot: &Schema,
    ) -> Result<(KeptRecords, Vec<StoredSstable>), BackupError> {
        self.notes.awaited = self.reach_together(Step::Taken)?;
        let (Context { node, waiting, .. }, notes) = (self.context, std::mem::take(&mut self.notes));
        let Some(log) = node.schema.load().batch_log() else {
            return Ok((KeptRecords { is_whole: true, ..notes }, Vec::new()));
        };
        let sstables = match self.write_parts(&log, snapshot, of_snapshot) {
            Err(BackupError::Cancelled) => return Err(BackupError::Cancelled),
            // The other replicas of the log have the records too, and the snapshot is as good as before.
            written => written.ok(),
        };
        let is_used = !matches!(waiting.until(node.operator.own_newest(log.id, limits::MEMBER_TIMEOUT)), Ok(None));
        let is_whole = sstables.is_some() || !is_used;
        Ok((KeptRecords { is_whole, is_used, ..notes }, sstables.unwrap_or_default()))
    }

    fn write_parts(
        &mut self,
        log: &Table,
        snapshot: SnapshotId,
        of_snapshot: &Schema,
    ) -> Result<Vec<StoredSstable>, BackupError> {
        let (context, node) = (self.context, &*self.context.node);
        let (open, mut place) = std::mem::replace(&mut self.start, Err(BackupError::Cancelled))?;
        node.replicas.keep_records(false);
        settle(context)?;
        let (end, catalog) = (page(context, ChangesFrom::End, log.id)?.last, node.catalog());
        let mut writer = PartsWriter::new(node, snapshot, context.space);
        let table = |id| catalog.schema.table(id).or_else(|| of_snapshot.table(id));
        let mut add = |record| parts(record, &catalog.ring, &self.schema, table).try_for_each(|part| writer.add(part));
        open.into_iter().try_for_each(&mut add)?;
        while place != end {
            let ChangePage { changes, last, head, has_hole, .. } = page(context, ChangesFrom::After(place), log.id)?;
            if has_hole {
                return Err(BackupError::failed("the change log has lost records of the batch log"));
            }
            changes.iter().filter_map(|write| record_of(log, write)).try_for_each(&mut add)?;
            place = if last == head { end } else { last.min(end) };
        }
        writer.finish()
    }

    /// Reaches a step, and returns the attempts of the other members that are seen there. One that gives no answer is passed over.
    fn reach_together(&self, step: Step) -> Result<Vec<u64>, BackupError> {
        let Context { node, waiting, pacer, steps, .. } = self.context;
        steps.reach(step, self.notes.attempt);
        let (ask, began, mut seen) = (AskBackupStep { task: self.job.task }, node.clock.mono(), Vec::new());
        let mut left = Vec::from_iter(self.job.nodes().into_iter().filter(|member| *member != node.me));
        loop {
            let deadline = node.clock.mono().after(limits::MEMBER_TIMEOUT);
            let answers = waiting.until(node.peers.ask_all(std::mem::take(&mut left), &ask, deadline));
            let waited = node.clock.mono().since(began);
            for (member, answer) in answers {
                match answer {
                    Ok(Some(reached)) if reached.step >= step => seen.push(reached.attempt),
                    Ok(Some(_)) if waited < limits::STEP_WAIT_MAX => left.push(member),
                    Ok(None) if waited < limits::MEMBER_TIMEOUT => left.push(member),
                    Ok(_) | Err(_) => {}
                }
            }
            if left.is_empty() {
                return Ok(seen);
            }
            pacer.wait_for("waits for the snapshots of the other members")?;
        }
    }
}

impl Drop for Keeping<'_> {
    fn drop(&mut self) {
        self.context.node.replicas.keep_records(false);
    }
}

fn settle(Context { node, waiting, .. }: &Context) -> Result<(), BackupError> {
    let (reply, settled) = Reply::pair();
    node.replicas.settle(reply);
    waiting.until(settled)?.then_some(()).ok_or_else(|| BackupError::failed("the node is stopping"))
}

/// A page of this node's change log, which gives no answer while it is busy.
fn page(context: &Context, from: ChangesFrom, table: TableId) -> Result<ChangePage, BackupError> {
    let Node { storage, clock, .. } = &*context.node;
    let until = clock.mono().after(limits::CHANGE_LOG_WAIT_MAX);
    loop {
        let (reply, page) = Reply::pair();
        storage.read_changes(ChangeQuery::new(from, table, Token::MIN..=Token::MAX, limits::OBJECT_BYTES), reply);
        match context.waiting.until(page) {
            Err(_) if clock.mono() < until => context.pacer.wait_for("waits for the change log of this node")?,
            page => return Ok(page?),
        }
    }
}
