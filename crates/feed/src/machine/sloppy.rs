//! The rule for sloppy keyspaces, whose writes may sit only at fallback nodes, where no log has them.
//!
//! A node that keeps no such write at some time has delivered all earlier ones to their replicas' logs. So that time counts once
//! the logs were read again. A node counts only if it took part in both rounds, as the fallback or the replica of a copy must.

use super::{
    mutant::{Mutant, planted},
    quorum::{Completeness, Times},
};
use kula_types::Timestamp;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SloppyRule {
    /// The times of the first round, and a time after them.
    first_round: Option<(Times, Timestamp)>,
}

impl SloppyRule {
    /// `clear` has the latest time at which each node kept no write for another. `by_quorum` is the quorum rule.
    pub fn prove(
        &mut self,
        clear: Times,
        now: Timestamp,
        by_quorum: impl Fn(&Times) -> Option<Completeness>,
    ) -> Option<Completeness> {
        let read = by_quorum(&clear)?;
        if planted(Mutant::LogsNotReadAgain) {
            return Some(read);
        }
        let found = self.first_round.take_if(|(_, ended)| read.until > *ended).and_then(|(mut times, ended)| {
            times.retain(|node, _| clear.get(node) > Some(&ended));
            by_quorum(&times)
        });
        self.first_round.get_or_insert((clear, now));
        found
    }
}
