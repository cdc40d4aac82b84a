//! One node's part of a backup (`snapshot`, `send`) or of a restore (`restore`, `assignment`, `apply`, `table`, `stage`). Each may be repeated.
//!
//! A job is a blocking function on a thread of its own.

mod apply;
mod assignment;
mod pacer;
pub(crate) mod restore;
pub(crate) mod send;
pub(crate) mod snapshot;
mod stage;
mod table;
pub(crate) mod windows;

pub use pacer::Pacer;
pub use snapshot::remove as remove_snapshot;

use crate::{
    AnyOrder, Backup, BackupError, JobKind, Node, Order, Report, Repository, Spawn, StoreAccess,
    archive::{Sorted, Sorter},
    background::Waiting,
    batches::{self, keeping::Steps},
    dropped::Kept,
    limits,
    newest::NewestBackup,
    stored_files::Segments,
};
use kula_access::RoleStore;
use kula_clock::{Clock, Entropy};
use kula_lattice::Mutation;
use kula_storage::engine::SpaceRule;
use kula_wire::verbs::{backup::BackupState, tasks::TaskId};
use std::{collections::BTreeMap, sync::Arc};

/// The surroundings of a job.
pub(crate) struct Context {
    pub node: Arc<Node>,
    roles: RoleStore,
    pub entropy: Arc<dyn Entropy>,
    kept: Kept,
    pub pacer: Pacer,
    pub steps: Steps,
    pub waiting: Waiting,
    pub space: SpaceRule,
}

/// The end of a job that has succeeded.
pub(crate) struct Done {
    /// The text for the list of tasks.
    pub note: String,
    /// The findings and counts; None if an earlier process has done the work.
    pub report: Option<Report>,
}

/// Carries out an order.
pub(crate) fn run(
    parts: Spawn,
    kept: Kept,
    newest: &NewestBackup,
    order: AnyOrder,
    (pacer, steps): (Pacer, Steps),
) -> Result<Done, BackupError> {
    let Spawn { node, roles, entropy, storage, .. } = parts;
    let space = SpaceRule::new(storage.reserve, storage.commitlog_segment);
    let context = Context { node, roles, entropy, kept, pacer, steps, waiting: Waiting::new()?, space };
    let end = match order {
        AnyOrder::Whole(Order { store, job, sources }) => context.open(store).and_then(|repository| match job.kind {
            JobKind::Backup => send::run(&context, &repository, &job, newest).map(|note| Done { note, report: None }),
            JobKind::Restore => restore::run(&context, &repository, &job, sources.as_ref()),
        }),
        AnyOrder::Assignment(assignment) => assignment::run(&context, assignment),
    };
    context.pacer.control.progress.wait_for(None);
    end
}

/// This node's answer to the member that wants to start a job.
pub async fn state(node: &Node, running: Option<TaskId>) -> BackupState {
    let (guests, restore) = (snapshot::guests(node), restore::load_state(&*node.disk));
    BackupState { running, guests, restore, is_new: restore::is_new(node).await }
}

impl Context {
    fn open(&self, store: StoreAccess) -> Result<Repository, BackupError> {
        let memory = self.node.registry.memory().clone();
        Repository::of_job(store, self.pacer.control.clone(), self.entropy.clone(), memory)
    }

    /// Sorts the archive's writes to these shares, with those of its logged batches; None for a backup without an archive.
    fn sort(
        &self,
        repository: &Repository,
        backup: &Backup,
        shares: &[apply::Share<'_>],
    ) -> Result<Option<Sorted>, BackupError> {
        let Some(replay) = backup.replay.as_ref().filter(|_| !shares.is_empty()) else { return Ok(None) };
        let owned = BTreeMap::from_iter(shares.iter().map(|share| (share.table.id, share.owned)));
        // A write of an unknown form is passed on, so that it fails the restore.
        let is_own = |write: &&[u8]| {
            Mutation::address_of(write)
                .is_none_or(|(table, token)| owned.get(&table).is_some_and(|it| it.contains(token)))
        };
        let mut buffer = repository.buffer();
        let sort_bytes = buffer.fit(limits::SORT_BYTES_MIN..=limits::SORT_BYTES, 1);
        let mut sorter = Sorter::new(self.node.disk.clone(), self.space, sort_bytes)?;
        let progress = &self.pacer.control.progress;
        progress.expect(replay.stored_bytes(&replay.chunks));
        let log = backup.schema.batch_log();
        let table = |id| backup.schema.table(id).filter(|it| owned.contains_key(&id) && backup.schema.archives(it));
        let mut add = |write: &[u8]| match log.as_ref().and_then(|log| batches::record_of(log, write)) {
            Some(record) => batches::parts(record, &backup.ring, &replay.base_schema, table)
                .filter(|part| owned[&part.table].contains(part.token))
                .try_for_each(|part| sorter.add(&part.encode())),
            None if is_own(&write) => sorter.add(write),
            None => Ok(()),
        };
        backup.late_records(repository)?.iter().try_for_each(|write| add(write))?;
        replay.read(repository, &replay.chunks, |bytes, writes| {
            for write in writes {
                add(write)?;
            }
            progress.advance(bytes);
            self.pacer.proceed()
        })?;
        sorter.finish().map(Some)
    }

    /// Makes restored data durable. A commit log that is synced by periods acknowledges data before it is.
    fn flush(&self) -> Result<(), BackupError> {
        self.waiting.until(self.node.operator.flush_own()).map_err(BackupError::failed)
    }

    fn wait_until(&self, what: &str, holds: impl Fn() -> bool) -> Result<(), BackupError> {
        let until = self.node.clock.mono().after(limits::RESTORE_WAIT_MAX);
        while !holds() {
            if self.node.clock.mono() >= until {
                return Err(BackupError::failed(format!("the node waited in vain for {what}")));
            }
            self.pacer.wait_for(&format!("waits for {what}"))?;
        }
        Ok(())
    }
}

impl Done {
    fn already() -> Done {
        Done { note: "restored already".into(), report: None }
    }
}
