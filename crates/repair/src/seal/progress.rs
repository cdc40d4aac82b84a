#![doc = include_str!("../../../../docs/format/round.md")]

pub use super::pledges::Pledges;

use super::{
    mutant::{Mutant, planted},
    spent::Spent,
};
use kula_disk::{
    Disk, DiskError,
    atomic::{self, Format},
};
use kula_storage::{SyncMode, engine::Incomplete};
use kula_types::{TableId, TokenSet};
use kula_wire::verbs::round::{Round, Scope};
use serde::{Deserialize, Serialize};

pub const FILE: &str = "round.state";
const FORMAT: Format = Format { magic: *b"KulaRond", version: 1 };

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub(crate) loss_counter: LossCounter,
    /// Oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) joined: Vec<Joined>,
    #[serde(default, skip_serializing_if = "super::comparison::Stored::is_empty")]
    pub(crate) comparisons: super::comparison::Stored,
    #[serde(default, skip_serializing_if = "Spent::is_empty")]
    pub(crate) spent: Spent,
    /// Always true. A file from before `spent` lacks the key, and so counts as missing.
    lists_spent: bool,
}

/// The numbers that change whenever a member may have lost data: at a start that cannot rule that out, and with each damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LossCounter {
    pub process: u64,
    pub losses: u64,
}

/// A round in which this member has settled, or of which it has learnt as a leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Joined {
    /// The round, with the scope that this node would resume as a leader.
    pub round: Round,
    /// The tokens that this node owned then, and in which it has lost nothing since. Invariant: it never grows.
    pub intact: Scope,
}

impl Progress {
    pub(crate) fn new(process: u64) -> Progress {
        let (joined, comparisons, spent) = Default::default();
        Progress { loss_counter: LossCounter { process, losses: 0 }, joined, comparisons, spent, lists_spent: true }
    }

    /// Notes that these tokens of each table may lack data. Returns whether a round had counted on some.
    pub(crate) fn lose(&mut self, lost: impl Fn(TableId) -> TokenSet) -> bool {
        if planted(Mutant::LossKeepsComparisons) {
            return false;
        }
        let mut is_changed = false;
        for joined in &mut self.joined {
            let intact = joined.intact.map_by(&lost, |lost, tokens| tokens.without(&lost));
            is_changed |= intact != joined.intact;
            joined.intact = intact;
        }
        is_changed
    }

    /// Keeps this node from resuming the round for these tokens. Returns whether it has joined that round.
    pub(crate) fn give_up(&mut self, id: u64, scope: &Scope) -> bool {
        let Some(joined) = self.joined.iter_mut().find(|joined| joined.round.id == id) else { return false };
        joined.round.scope = joined.round.scope.without(scope);
        true
    }
}

/// The state with which a machine begins.
#[derive(Debug, Default)]
pub struct Start {
    pub(crate) stored: Option<Progress>,
    pub(crate) pledges: Pledges,
    /// Whether a restart would lose no acknowledged write, so that progress is worth storing.
    pub(crate) is_durable: bool,
}

/// The progress of the last process, if this start has lost nothing. A log that is synced by periods may have.
///
/// # Errors
/// The file is void and could not be removed. The node must not run, or a later start would rely on it.
pub fn at_start(disk: &dyn Disk, sync: SyncMode, incomplete: &Incomplete) -> Result<Start, DiskError> {
    let is_durable = sync == SyncMode::Group {};
    let read = || serde_json::from_slice(&atomic::read_atomic(disk, FILE, FORMAT).ok()??).ok();
    let stored = (is_durable && incomplete.is_empty()).then(read).flatten();
    if stored.is_none() {
        store(disk, None)?;
    }
    Ok(Start { stored, pledges: Pledges::load(disk), is_durable })
}

/// Replaces or removes the file.
///
/// # Errors
/// Only those of a removal. After a failed write the file has less progress, which is safe.
pub fn store(disk: &dyn Disk, progress: Option<&Progress>) -> Result<(), DiskError> {
    if let Some(progress) = progress {
        serde_json::to_vec(progress).into_iter().for_each(|json| drop(atomic::write_atomic(disk, FILE, FORMAT, &json)));
        return Ok(());
    }
    match disk.unlink(FILE) {
        Err(error) if error.is_not_found() => Ok(()),
        removed => removed.and_then(|()| disk.sync_dir("")),
    }
}
