//! The way of the write: to its keeper, perhaps to an heir, and to its owners.

use super::{Rule, Setup, World};
use crate::search::require;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Hint {
    Plain,
    Marked,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Write {
    pub epoch: u8,
    hint: Hint,
    /// Whether it is a guest of a strict keyspace, one that was below the fence from the start, or one among lagging nodes.
    pub may_miss_fence: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Keeper {
    /// The latest round that it knows.
    pub opened: u8,
    pub hint: Option<Hint>,
    /// Whether sloppy reads find the write here.
    pub is_shown: bool,
    pub has_given_word: bool,
    /// Whether it has yet to learn of format 6. The first keeper is the coordinator of the write.
    pub is_old: bool,
}

impl Keeper {
    fn keep_guest(&mut self, setup: &Setup<'_>, epoch: u8, hint: Hint) -> Option<()> {
        require(epoch >= self.opened || !setup.obeys(Rule::RefuseLateGuests))?;
        (self.hint, self.is_shown) = (Some(hint), true);
        Some(())
    }
}

impl World {
    pub(super) fn write(&mut self, setup: &Setup<'_>, epoch: u8, is_guest: bool, is_cut_off: bool) -> Option<()> {
        require(self.write.is_none() && epoch <= self.opened && (is_guest || !is_cut_off))?;
        require(!is_guest || !setup.scenario.has_silent_keepers)?;
        require(!setup.scenario.is_calm_without_grace || (!is_cut_off && epoch >= self.fenced))?;
        self.is_announced |=
            is_guest && !is_cut_off && !self.is_sloppy && !self.has_grace && setup.obeys(Rule::Announce);
        let is_old = self.is_old || (self.keepers[0].is_old && epoch <= self.keepers[0].opened);
        let hint = if is_guest && !is_old { Hint::Marked } else { Hint::Plain };
        if is_guest {
            self.keepers[0].keep_guest(setup, epoch, hint)?;
        } else {
            require(epoch >= self.fenced)?;
            (self.is_stored, self.keepers[0].hint) = (true, Some(hint));
        }
        let may_miss_fence =
            hint == Hint::Marked && (!self.is_sloppy || epoch < self.fenced || setup.scenario.has_lagging_nodes);
        self.write = Some(Write { epoch, hint, may_miss_fence });
        Some(())
    }

    pub(super) fn learn(&mut self, keeper: usize) {
        self.keepers[keeper].opened = self.opened;
        self.keepers[keeper].is_old &= !self.has_eras;
    }

    pub(super) fn bequeath(&mut self, setup: &Setup<'_>) -> Option<()> {
        let hint = match self.keepers[0].hint.take()? {
            Hint::Plain if !setup.obeys(Rule::MarkOnlyGuests) => Hint::Marked,
            Hint::Marked if !setup.obeys(Rule::KeepMark) => Hint::Plain,
            hint => hint,
        };
        self.keepers[1].keep_guest(setup, self.write?.epoch, hint)
    }

    /// A restored node has its schema confirmed before it serves.
    pub(super) fn restore_disk(&mut self, setup: &Setup<'_>) -> Option<()> {
        require(setup.scenario.has_restored_disk)?;
        (self.keepers[0].hint, self.keepers[0].opened) = (Some(self.write?.hint), self.opened);
        Some(())
    }

    pub(super) fn deliver(&mut self, setup: &Setup<'_>, keeper: usize, is_heard: bool) -> Option<()> {
        let (hint, write) = (self.keepers[keeper].hint?, self.write?);
        let is_fenced = write.epoch < self.fenced;
        if !is_fenced || (hint == Hint::Marked && self.renews(setup, write.epoch)) {
            self.is_stored = true;
            self.has_returned |= self.is_delete_purged() && !self.may_be_late(setup, write);
            self.has_returned |= is_fenced && self.deleted.is_some() && !setup.obeys(Rule::KeepTimestamp);
        }
        self.keepers[keeper].hint.take_if(|_| is_heard);
        Some(())
    }

    fn renews(&self, setup: &Setup<'_>, epoch: u8) -> bool {
        let is_unheard = epoch >= self.heard || !setup.obeys(Rule::RenewOnlyUnheard);
        let was_awaited = epoch < self.awaited && self.awaited <= self.fenced && !setup.obeys(Rule::OnlyWordsProve);
        setup.obeys(Rule::Renew) && is_unheard && !was_awaited
    }
}
