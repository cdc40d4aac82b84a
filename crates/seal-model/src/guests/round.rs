//! The words of the keepers, the fence, and the changes of settings that decide whether it waits for them.

use super::{Rule, Setup, World};
use crate::world::require;

impl World {
    pub(super) fn open(&mut self, setup: &Setup<'_>) -> Option<()> {
        require(self.opened == self.sealed && self.opened < setup.scenario.rounds)?;
        self.opened += 1;
        Some(())
    }

    pub(super) fn give_word(&mut self, setup: &Setup<'_>, keeper: usize) -> Option<()> {
        let keeper = &mut self.keepers[keeper];
        require(self.fenced < self.opened)?;
        require(keeper.opened == self.opened || !setup.obeys(Rule::WordKnowsOpened))?;
        require(keeper.hint.is_none() || !setup.obeys(Rule::WordCoversHints))?;
        require(!keeper.is_shown)?;
        keeper.has_given_word = true;
        Some(())
    }

    pub(super) fn fence(&mut self, setup: &Setup<'_>) -> Option<()> {
        require(self.fenced < self.opened)?;
        if !self.keepers.iter().all(|keeper| keeper.has_given_word) {
            require(!self.needs_words(setup))?;
            self.unheard = self.opened;
            if self.has_grace && !self.is_sloppy {
                self.excused = self.opened;
            }
        }
        self.keepers.iter_mut().for_each(|keeper| keeper.has_given_word = false);
        self.fenced = self.opened;
        Some(())
    }

    fn needs_words(&self, setup: &Setup<'_>) -> bool {
        self.is_old
            || self.fenced < self.awaited
            || (self.is_sloppy && setup.obeys(Rule::WordsIfSloppy))
            || (!self.has_grace && setup.obeys(Rule::WordsWithoutGrace))
    }

    pub(super) fn change_mode(&mut self, setup: &Setup<'_>) -> Option<()> {
        require(setup.scenario.changes_mode && self.is_sloppy == setup.scenario.is_sloppy)?;
        if self.is_sloppy && setup.obeys(Rule::WordsAfterSloppy) {
            self.awaited = self.opened + 1;
        }
        self.is_sloppy ^= true;
        Some(())
    }

    pub(super) fn upgrade(&mut self, setup: &Setup<'_>) -> Option<()> {
        require(std::mem::take(&mut self.is_old))?;
        if setup.obeys(Rule::WordsAfterUpgrade) {
            self.awaited = self.opened + 1;
        }
        Some(())
    }
}
