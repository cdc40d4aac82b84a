//! The state of the model, the faults that nobody notices, and the work of rounds and of a restore.

use super::{
    healing::Healing,
    scenario::{Rule, SecondLoss, Setup, Wrong},
};
use crate::search::require;
use std::fmt;

/// Four owners and a new one.
pub(super) const NODE_COUNT: usize = 5;

/// The places in `Rows`. A damaged block has the near and the deleted row.
pub(super) const NEAR: usize = 0;
pub(super) const FAR: usize = 1;
pub(super) const DELETED: usize = 2;
pub(super) const LIVE: [usize; 2] = [NEAR, FAR];

pub(super) type Rows = [Row; 3];

/// The join of two copies is the greater one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub(super) enum Row {
    #[default]
    Nothing,
    Value,
    /// The tombstone that a healing has given a live row. That of the deleted row is purged at once.
    Tombstone,
    /// A value above the seal.
    Later,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub(super) enum Role {
    #[default]
    Spare,
    Owner,
    /// An owner whose replica a new one takes over.
    Going,
    /// A new owner that has copied nothing yet.
    New,
    /// A new owner that has added a copy from one source, and has yet to compare it.
    Unchecked,
    Arrived,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub(super) struct Node {
    pub role: Role,
    pub rows: Rows,
    pub is_down: bool,
    pub healing: Option<Healing>,
    /// Its answer to the healing node.
    pub answer: Option<Rows>,
    /// Whether the new owner has copied it.
    pub is_copied: bool,
    pub is_restoring: bool,
    pub has_lost_tombstone: bool,
}

/// Invariant: no field names a node, so their order means nothing.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct World {
    pub(super) nodes: [Node; NODE_COUNT],
    pub(super) is_void: bool,
    /// Whether the new owner replaces a dead one, which still counts among the range's copies.
    pub(super) is_replacing: bool,
    pub(super) healings: u8,
    pub(super) moves: u8,
    /// Number of faults that made a replica wrong.
    pub(super) wrongs: u8,
    /// Whether a healing or a move has met a difference between whole owners, and has ended.
    pub(super) is_noticed: bool,
    has_round_since_notice: bool,
    has_later_write: bool,
    has_restore_begun: bool,
    /// Whether some replica has finished the restore.
    pub(super) has_finished: bool,
    pub(super) is_abandoned: bool,
}

pub(super) fn join(one: Rows, other: Rows) -> Rows {
    std::array::from_fn(|row| one[row].max(other[row]))
}

impl Node {
    pub fn is_owner(&self) -> bool {
        matches!(self.role, Role::Owner | Role::Going)
    }

    pub fn is_whole(&self) -> bool {
        self.is_owner() && self.healing.is_none()
    }

    /// `rule` keeps an unfinished restore out of the work at hand.
    pub fn is_source(&self, setup: &Setup, rule: Rule) -> bool {
        self.is_whole() && !self.is_down && setup.allows(rule, !self.is_restoring)
    }
}

impl World {
    pub(super) fn first(setup: &Setup) -> World {
        let is_restoring = setup.scenario.wrong == Wrong::Restore;
        let live = if is_restoring { Row::Nothing } else { Row::Value };
        let mut world = World::default();
        let owner = Node { role: Role::Owner, rows: [live, live, Row::Nothing], is_restoring, ..Node::default() };
        world.nodes[..setup.scenario.copies].fill(owner);
        world
    }

    pub(super) fn owners(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.is_owner())
    }

    pub(super) fn copies(&self) -> usize {
        self.owners().count() + usize::from(self.is_replacing)
    }

    pub(super) fn is_healing(&self) -> bool {
        self.nodes.iter().any(|node| node.healing.is_some())
    }

    pub(super) fn is_moving(&self) -> bool {
        self.nodes.iter().any(|node| node.role > Role::Going)
    }

    /// The comparisons of one healing share a seal and its owners, so a change of either begins it again.
    pub(super) fn change_scope(&mut self) {
        for node in &mut self.nodes {
            node.answer = None;
            node.healing.iter_mut().for_each(Healing::begin_again);
        }
    }

    pub(super) fn void(&mut self) {
        if !std::mem::replace(&mut self.is_void, true) {
            self.change_scope();
        }
    }

    pub(super) fn lose_unnoticed(&mut self, setup: &Setup, node: usize) -> Option<()> {
        let lost: &[usize] = match (self.wrongs, setup.scenario.second_loss) {
            (0, _) => &LIVE,
            (1, SecondLoss::OnceNoticed) if self.is_noticed => &[NEAR],
            (1, SecondLoss::AfterNextRound) if self.has_round_since_notice => &LIVE,
            _ => return None,
        };
        require(self.nodes[node].is_owner())?;
        self.wrongs += 1;
        let rows = &mut self.nodes[node].rows;
        match setup.scenario.wrong {
            Wrong::LosesRows => lost.iter().for_each(|row| rows[*row] = Row::Nothing),
            Wrong::LosesTombstone => (rows[DELETED], self.nodes[node].has_lost_tombstone) = (Row::Value, true),
            Wrong::OldShard => {
                *rows = [Row::Nothing, Row::Nothing, Row::Value];
                if setup.obeys(Rule::NoticeOldShard) {
                    self.begin_healing(node, true)?;
                }
            }
            Wrong::Never | Wrong::Restore => return None,
        }
        Some(())
    }

    pub(super) fn toggle_outage(&mut self, node: usize) -> Option<()> {
        require(self.nodes[node].is_down || self.nodes[node].is_owner() && self.owners().all(|it| !it.is_down))?;
        self.nodes[node].is_down ^= true;
        Some(())
    }

    pub(super) fn write_later(&mut self, node: usize) -> Option<()> {
        require(self.nodes[node].is_owner() && !std::mem::replace(&mut self.has_later_write, true))?;
        self.nodes[node].rows[NEAR] = Row::Later;
        Some(())
    }

    pub(super) fn sweep(&mut self, setup: &Setup, one: usize, other: usize) -> Option<()> {
        require([one, other].iter().all(|it| self.nodes[*it].is_source(setup, Rule::UnfinishedHoldsRound)))?;
        let rows = join(self.nodes[one].rows, self.nodes[other].rows);
        (self.nodes[one].rows, self.nodes[other].rows) = (rows, rows);
        Some(())
    }

    /// A round compares the unsealed data, and under a void seal all data.
    pub(super) fn round(&mut self, setup: &Setup) -> Option<()> {
        require(!self.is_moving() && self.owners().all(|it| it.is_source(setup, Rule::UnfinishedHoldsRound)))?;
        let all = self.owners().map(|owner| owner.rows).fold(Rows::default(), join);
        for owner in self.nodes.iter_mut().filter(|node| node.is_owner()) {
            if self.is_void {
                owner.rows = all;
            }
            if all[NEAR] == Row::Later {
                owner.rows[NEAR] = Row::Value;
            }
        }
        (self.is_void, self.has_round_since_notice) = (false, self.is_noticed);
        Some(())
    }

    pub(super) fn begin_restore(&mut self, setup: &Setup) -> Option<()> {
        require(self.owners().any(|it| it.is_restoring) && !std::mem::replace(&mut self.has_restore_begun, true))?;
        if setup.obeys(Rule::RestoreVoids) {
            self.void();
        }
        Some(())
    }

    /// Each action stores one more row, and the last one ends the node's part.
    pub(super) fn restore(&mut self, node: usize) -> Option<()> {
        let node = &mut self.nodes[node];
        require(self.has_restore_begun && node.is_restoring)?;
        match LIVE.into_iter().find(|row| node.rows[*row] == Row::Nothing) {
            Some(row) => node.rows[row] = Row::Value,
            None => (node.is_restoring, self.has_finished) = (false, true),
        }
        Some(())
    }

    /// An operator deletes the nodes' records one at a time, while the others may go on writing.
    pub(super) fn abandon(&mut self, node: usize) -> Option<()> {
        require(std::mem::take(&mut self.nodes[node].is_restoring))?;
        self.is_abandoned = true;
        Some(())
    }
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "{}", if self.is_void { "void  " } else { "agreed" })?;
        for (index, node) in self.nodes.iter().enumerate().filter(|(_, node)| node.role != Role::Spare) {
            write!(f, " | {index} {:?}", node.role)?;
            for (name, row) in ["near", "far", "deleted"].iter().zip(node.rows) {
                match row {
                    Row::Nothing => {}
                    Row::Value => write!(f, " {name}")?,
                    Row::Tombstone | Row::Later => write!(f, " {name}:{row:?}")?,
                }
            }
            let words = [(node.is_down, "down"), (node.healing.is_some(), "heals"), (node.is_restoring, "restores")];
            words.iter().filter(|(is_so, _)| *is_so).try_for_each(|(_, word)| write!(f, " ({word})"))?;
        }
        Ok(())
    }
}
