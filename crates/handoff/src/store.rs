//! The hint logs of all targets. A hint is synced before it is acknowledged.

use crate::{
    error::HandoffError,
    guests::Guests,
    limits,
    not_kept::NotKept,
    record::Hint,
    target_log::{HINTS, LogFailure, Sizes, TargetLog, target_named},
};
use kula_disk::Disk;
use kula_fault::{Mutant, Site, buggify, planted};
use kula_types::NodeId;
use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

pub struct HintStore {
    disk: Arc<dyn Disk>,
    sizes: Sizes,
    targets: BTreeMap<NodeId, TargetLog>,
    not_kept: NotKept,
    guests: Guests,
}

impl HintStore {
    /// Opens the existing hint logs, and creates their directory if it is missing.
    pub fn open(disk: Arc<dyn Disk>, sizes: Sizes) -> Result<HintStore, HandoffError> {
        if !disk.exists(HINTS)? {
            disk.create_dir(HINTS)?;
        }
        disk.sync_dir("")?;
        let not_kept = NotKept::open(Arc::clone(&disk))?;
        let guests = Guests::open(Arc::clone(&disk))?;
        let mut store = HintStore { disk, sizes, targets: BTreeMap::new(), not_kept, guests };
        // Other names belong to files beside the logs, or to damaged logs that were renamed.
        let targets: Vec<NodeId> = store.disk.list(HINTS)?.iter().filter_map(|name| target_named(name, "")).collect();
        // Nodes come and go, so the logs of targets without hints must not use up the limit on logs.
        let are_many = targets.len() > limits::TARGETS_MAX / 2;
        for target in targets {
            let log = TargetLog::open(Arc::clone(&store.disk), target, sizes).map_err(HandoffError::NotOpened)?;
            if are_many && log.is_clean() {
                log.forget().map_err(HandoffError::NotOpened)?;
                continue;
            }
            if log.has_lost_hints() {
                store.not_kept.add_unknown(target);
            }
            store.targets.insert(target, log);
        }
        store.not_kept.write_new().map_err(HandoffError::NotOpened)?;
        Ok(store)
    }

    /// Keeps hints of several targets, with one sync for each target. Returns one result for each hint, in order. `Ok`
    /// means that the hint is durable.
    pub fn keep(&mut self, owed: Vec<(NodeId, Hint)>) -> Result<Vec<Result<(), HandoffError>>, LogFailure> {
        let mut answers: Vec<Result<(), HandoffError>> = owed.iter().map(|_| Ok(())).collect();
        let targets: Vec<NodeId> = owed.iter().map(|(target, _)| *target).collect();
        let mut batches: BTreeMap<NodeId, Vec<(usize, Hint)>> = BTreeMap::new();
        for (index, (target, hint)) in owed.into_iter().enumerate() {
            batches.entry(target).or_default().push((index, hint));
        }
        for (target, batch) in batches {
            self.keep_for(target, batch, &mut answers)?;
        }
        for (target, _) in targets.iter().zip(&answers).filter(|(_, answer)| answer.is_err()) {
            self.not_kept.add(*target, 1);
        }
        self.not_kept.write_new()?;
        Ok(answers)
    }

    /// Keeps the hints of one target. Each hint has the index of its answer, which is overwritten if the hint is
    /// refused.
    fn keep_for(
        &mut self,
        target: NodeId,
        batch: Vec<(usize, Hint)>,
        answers: &mut [Result<(), HandoffError>],
    ) -> Result<(), LogFailure> {
        let log = match self.log_of(target) {
            Ok(log) => log,
            Err(NoLog::Refused(refusal)) => {
                batch.iter().for_each(|(index, _)| answers[*index] = Err(refusal.clone()));
                return Ok(());
            }
            Err(NoLog::Broken(failure)) => return Err(failure),
        };
        let (mut indices, mut hints, mut bytes) = (Vec::new(), Vec::new(), 0);
        for (index, hint) in batch {
            match admit(target, log, bytes, hint.bytes()) {
                Ok(()) => {
                    bytes += hint.bytes() as u64;
                    indices.push(index);
                    hints.push(hint);
                }
                Err(refusal) => answers[index] = Err(refusal),
            }
        }
        if planted(Mutant::HintForgotten) {
            hints.clear();
        }
        match append_and_sync(log, &hints) {
            Ok(()) => Ok(()),
            Err(LogFailure::DiskFull) => {
                indices.iter().for_each(|index| answers[*index] = Err(HandoffError::DiskFull));
                Ok(())
            }
            Err(broken) => Err(broken),
        }
    }

    /// Deletes the log of a target that is owed nothing. Returns whether it did.
    pub(crate) fn forget(&mut self, target: NodeId) -> Result<bool, LogFailure> {
        match self.targets.entry(target) {
            Entry::Occupied(log) if log.get().is_clean() => log.remove().forget().map(|()| true),
            Entry::Occupied(_) | Entry::Vacant(_) => Ok(false),
        }
    }

    /// Changes `hints.max_bytes`. Hints that are stored beyond the new bound stay.
    pub(crate) fn set_owed_bytes_max(&mut self, bytes: u64) {
        if std::mem::replace(&mut self.sizes.owed_max, bytes) != bytes {
            self.targets.values_mut().for_each(|log| log.set_owed_bytes_max(bytes));
        }
    }

    /// Hints that will never be delivered, by target.
    pub(crate) fn not_kept(&mut self) -> &mut NotKept {
        &mut self.not_kept
    }

    pub(crate) fn guests(&mut self) -> &mut Guests {
        &mut self.guests
    }

    /// The log of a target, if hints were ever kept for it.
    pub fn target(&mut self, target: NodeId) -> Option<&mut TargetLog> {
        self.targets.get_mut(&target)
    }

    pub fn targets(&self) -> impl Iterator<Item = (NodeId, &TargetLog)> {
        self.targets.iter().map(|(target, log)| (*target, log))
    }

    pub fn targets_mut(&mut self) -> impl Iterator<Item = (NodeId, &mut TargetLog)> {
        self.targets.iter_mut().map(|(target, log)| (*target, log))
    }

    fn log_of(&mut self, target: NodeId) -> Result<&mut TargetLog, NoLog> {
        let known = self.targets.len();
        match self.targets.entry(target) {
            Entry::Occupied(log) => Ok(log.into_mut()),
            Entry::Vacant(_) if known >= limits::TARGETS_MAX => {
                Err(NoLog::Refused(HandoffError::TooManyTargets { max: limits::TARGETS_MAX }))
            }
            Entry::Vacant(entry) => match TargetLog::open(Arc::clone(&self.disk), target, self.sizes) {
                Ok(log) => Ok(entry.insert(log)),
                Err(LogFailure::DiskFull) => Err(NoLog::Refused(HandoffError::DiskFull)),
                Err(broken) => Err(NoLog::Broken(broken)),
            },
        }
    }
}

/// The reason why a target has no log to append to.
enum NoLog {
    Refused(HandoffError),
    Broken(LogFailure),
}

fn append_and_sync(log: &mut TargetLog, hints: &[Hint]) -> Result<(), LogFailure> {
    log.append(hints)?;
    if planted(Mutant::HintNotSynced) {
        return Ok(());
    }
    log.sync()
}

/// Checks whether a hint of `bytes` bytes fits, after `taken` bytes of the same batch were admitted.
fn admit(target: NodeId, log: &TargetLog, taken: u64, bytes: usize) -> Result<(), HandoffError> {
    let (owed, max) = (log.owed().bytes.saturating_add(taken), log.owed_bytes_max());
    if bytes > log.hint_bytes_max() {
        return Err(HandoffError::TooLarge { bytes, max: log.hint_bytes_max() });
    }
    if owed.saturating_add(bytes as u64) > max || buggify(Site::HintNotTaken) {
        Err(HandoffError::Full { target, bytes: owed, max })
    } else {
        Ok(())
    }
}
