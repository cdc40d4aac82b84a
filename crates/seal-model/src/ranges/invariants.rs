//! The promises that the search checks in every state.

use super::world::World;
use crate::{
    cell::Cell,
    invariants::{Violation, ensure},
    node::NODES,
};

impl World {
    pub(super) fn check(&self) -> Result<(), Violation> {
        ensure(!self.has_read_deleted, Violation::Resurrected)?;
        for node in NODES {
            let is_read = self.ring.serves(node) && self.is_whole(node) && !self.ring.lost.contains(node);
            ensure(!is_read || self[node].stored.shown_despite(self.purged).is_empty(), Violation::Resurrected)?;
        }
        let request = self.coordinator.request;
        ensure(request.is_none_or(|request| request.epoch >= self.published.fenced), Violation::WriteRefused)?;
        self.check_copies()?;
        self.check_agreement()
    }

    /// The owners together show each acknowledged value that no client has replaced or deleted.
    fn check_copies(&self) -> Result<(), Violation> {
        let meant = self.writes.iter().flatten().map(|write| Cell { dead: write.replaces, ..write.delta });
        let expected = self.acknowledged & meant.fold(Cell::default(), Cell::join).shown();
        let copies = self.ring.sources().iter().map(|owner| self[owner].stored).fold(Cell::default(), Cell::join);
        ensure((expected - copies.shown()).is_empty(), Violation::Lost)
    }

    /// Each whole owner has every value below the seal that another shows, or a write above the seal that hides it.
    fn check_agreement(&self) -> Result<(), Violation> {
        let sealed = self.published.sealed;
        let stored = || self.whole_owners().iter().map(|owner| self[owner].stored);
        for (one, other) in stored().flat_map(|one| stored().map(move |other| (one, other))) {
            let missing = one.shown() - other.shown() - one.shown_despite(other.unsealed(sealed));
            ensure(missing.below(sealed).is_empty(), Violation::Diverged)?;
        }
        Ok(())
    }
}
