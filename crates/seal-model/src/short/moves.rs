//! A new owner, which copies the sealed data of one source.

use super::{
    healing::differ,
    scenario::{Rule, Setup},
    world::{NODE_COUNT, Node, Role, World, join},
};
use crate::search::require;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// A join or a leave takes this owner's replica.
    HandOver(usize),
    /// This owner dies, and is replaced.
    Replace(usize),
    AddCopy,
}

impl World {
    pub(super) fn begin_move(&mut self, setup: &Setup, change: Change) -> Option<()> {
        require(self.moves < setup.scenario.moves && self.healings + self.moves < setup.scenario.events)?;
        require(!self.is_moving())?;
        self.moves += 1;
        self.nodes.iter_mut().find(|node| node.role == Role::Spare)?.role = Role::New;
        match change {
            Change::HandOver(going) => {
                require(self.nodes[going].is_owner())?;
                self.nodes[going].role = Role::Going;
            }
            Change::Replace(dead) => {
                require(self.nodes[dead].is_owner() && !self.is_healing())?;
                (self.nodes[dead], self.is_replacing) = (Node::default(), true);
            }
            Change::AddCopy => require(self.copies() + 1 < NODE_COUNT)?,
        }
        Some(())
    }

    /// The source is the owner that goes. Any other stands in if that one is damaged or has not finished its restore.
    pub(super) fn copy(&mut self, setup: &Setup, source: usize) -> Option<()> {
        let is_source = |node: &Node| node.is_source(setup, Rule::UnfinishedMovesNothing);
        let (going, from) = (self.nodes.into_iter().find(|it| it.role == Role::Going), self.nodes[source]);
        require(is_source(&from) && going.is_none_or(|it| from.role == Role::Going || !it.is_down && !is_source(&it)))?;
        let adds_copy = going.is_none() || from.role != Role::Going && setup.obeys(Rule::StandInAddsCopy);
        let new = self.nodes.iter_mut().find(|node| node.role == Role::New)?;
        new.rows = from.rows;
        new.role = if adds_copy && setup.obeys(Rule::CompareAddedCopy) { Role::Unchecked } else { Role::Arrived };
        self.nodes[source].is_copied = true;
        Some(())
    }

    pub(super) fn compare(&mut self, setup: &Setup, second: usize) -> Option<()> {
        let new = self.nodes.iter().position(|node| node.role == Role::Unchecked)?;
        require(self.nodes[second].can_check(setup))?;
        let (copied, theirs) = (self.nodes[new].rows, self.nodes[second].rows);
        let differs = copied.into_iter().zip(theirs).any(|pair| differ(setup, &<[_; 2]>::from(pair)));
        (self.nodes[new].rows, self.nodes[new].role) = (join(copied, theirs), Role::Arrived);
        if differs && setup.obeys(Rule::Spread) {
            let compared = self.nodes.iter_mut().enumerate().filter(|(index, it)| *index == second || it.is_copied);
            compared.for_each(|(_, source)| source.rows = join(source.rows, join(copied, theirs)));
        }
        self.end_comparison(setup, differs);
        Some(())
    }

    pub(super) fn end_move(&mut self, setup: &Setup) -> Option<()> {
        let has_second = self.nodes.iter().any(|node| node.can_check(setup));
        let is_done = |node: &&mut Node| node.role == Role::Arrived || node.role == Role::Unchecked && !has_second;
        self.nodes.iter_mut().find(is_done)?.role = Role::Owner;
        for node in &mut self.nodes {
            *node = if node.role == Role::Going { Node::default() } else { Node { is_copied: false, ..*node } };
        }
        self.is_replacing = false;
        self.change_scope();
        Some(())
    }
}

impl Node {
    fn can_check(&self, setup: &Setup) -> bool {
        self.is_source(setup, Rule::UnfinishedMovesNothing) && !self.is_copied
    }
}
