//! The words of the keepers, the fence, and the changes of settings that decide whether it waits for them.

use super::{Rule, Setup, World};
use crate::search::require;

impl World {
    pub(super) fn open(&mut self, setup: &Setup<'_>) -> Option<()> {
        require(self.opened == self.sealed && self.opened < setup.scenario.rounds)?;
        self.note_upgrade(setup);
        self.opened += 1;
        Some(())
    }

    pub(super) fn give_word(&mut self, setup: &Setup<'_>, keeper: usize) -> Option<()> {
        let keeper = &mut self.keepers[keeper];
        require(self.fenced < self.opened && !setup.scenario.has_silent_keepers)?;
        require(keeper.opened == self.opened || !setup.obeys(Rule::WordKnowsOpened))?;
        require(keeper.hint.is_none() || !setup.obeys(Rule::WordCoversHints))?;
        require(!keeper.is_shown)?;
        keeper.has_given_word = true;
        keeper.is_old &= self.is_old;
        Some(())
    }

    pub(super) fn fence(&mut self, setup: &Setup<'_>, is_behind: bool) -> Option<()> {
        require(self.fenced < self.opened)?;
        require(!is_behind || setup.scenario.has_lagging_nodes)?;
        if self.keepers.iter().all(|keeper| keeper.has_given_word) {
            self.heard = self.opened;
        } else {
            require(is_behind || !self.needs_words(setup))?;
            if !self.is_announced && !self.is_sloppy {
                self.excused = self.opened;
            }
        }
        self.keepers.iter_mut().for_each(|keeper| keeper.has_given_word = false);
        self.note_upgrade(setup);
        self.fenced = self.opened;
        Some(())
    }

    fn needs_words(&self, setup: &Setup<'_>) -> bool {
        self.is_old
            || (!self.has_eras && setup.obeys(Rule::WordsBeforeEras))
            || self.heard < self.awaited
            || (self.is_sloppy && setup.obeys(Rule::WordsIfSloppy))
            || (self.is_announced && setup.obeys(Rule::WordsWithoutGrace))
    }

    pub(super) fn change_mode(&mut self, setup: &Setup<'_>, known: u8) -> Option<()> {
        require(self.mode_changes < setup.scenario.mode_changes)?;
        require(known == self.opened || (known < self.opened && setup.scenario.has_lagging_nodes))?;
        if self.is_sloppy && setup.obeys(Rule::WordsAfterSloppy) {
            self.awaited = self.awaited.max(known + 1);
        }
        self.is_sloppy ^= true;
        self.mode_changes += 1;
        Some(())
    }

    /// An upgrade changes the ring. The schema follows with its next change.
    fn note_upgrade(&mut self, setup: &Setup<'_>) {
        if !self.is_old && !std::mem::replace(&mut self.has_eras, true) && setup.obeys(Rule::WordsAfterUpgrade) {
            self.awaited = self.opened + 1;
        }
    }
}
