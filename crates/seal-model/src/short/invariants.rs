//! The promises that the search checks in every state.

use super::{
    scenario::{Promise, Rule, Setup, Wrong},
    world::{DELETED, LIVE, Node, Row, World},
};
use crate::invariants::{Violation, ensure};

impl World {
    pub(super) fn check(&self, setup: &Setup) -> Result<(), Violation> {
        LIVE.into_iter().try_for_each(|row| self.check_no_loss(setup, row))?;
        if setup.scenario.promise == Promise::NoLoss {
            return Ok(());
        }
        let has_returned = |node: &Node| node.rows[DELETED] == Row::Value && !node.has_lost_tombstone;
        ensure(!self.whole().any(has_returned), Violation::Resurrected)?;
        let lacked = |node: &Node| node.rows.map(|row| row == Row::Nothing);
        let are_alike = self.whole().all(|one| self.whole().all(|other| lacked(one) == lacked(other)));
        ensure(are_alike || self.is_void || self.wrongs > 0, Violation::Diverged)
    }

    /// A repair spreads a healing's tombstone, so that is a loss even while other owners have the value.
    fn check_no_loss(&self, setup: &Setup, row: usize) -> Result<(), Violation> {
        ensure(self.nodes.iter().all(|node| node.rows[row] != Row::Tombstone), Violation::Lost)?;
        let is_promised = setup.scenario.wrong != Wrong::Restore || self.has_finished && !self.is_abandoned;
        let serves = |node: &&Node| setup.allows(Rule::UnfinishedServesNoRead, !node.is_restoring);
        let lacking_count = self.whole().filter(serves).filter(|node| node.rows[row] == Row::Nothing).count();
        ensure(!is_promised || lacking_count <= self.copies() / 2, Violation::Lost)
    }

    /// Whether all that the scenario allows has happened and is mended. A model that blocks would be safe for no merit.
    pub(super) fn has_recovered(&self, setup: &Setup) -> bool {
        let is_right = |node: &Node| {
            node.is_whole() && !node.is_restoring && LIVE.into_iter().all(|row| node.rows[row] == Row::Value)
        };
        self.owners().all(is_right)
            && !self.is_moving()
            && !self.is_void
            && self.healings + self.moves == setup.scenario.events
            && (self.wrongs > 0 || matches!(setup.scenario.wrong, Wrong::Never | Wrong::Restore))
    }

    fn whole(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.is_whole())
    }
}
