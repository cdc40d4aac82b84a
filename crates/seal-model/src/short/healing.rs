//! A fault that a node notices, and its healing from the other owners.

use super::{
    scenario::{Rule, Setup, Wrong},
    world::{DELETED, FAR, NEAR, Row, World},
};
use crate::search::require;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// A damaged block held the near row and the tombstone. The far row stays whole, and is not compared.
    Block,
    /// The directory went back to before the delete.
    WentBack,
    /// The directory went back to before all rows.
    Emptied,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Healing {
    has_far_row: bool,
    /// The number of rows that are judged, in the order of `rows`.
    judged: usize,
    has_met_difference: bool,
}

impl Healing {
    pub fn begin_again(&mut self) {
        self.judged = 0;
    }

    /// The deleted row is last, which is the order in which an early void does harm.
    fn rows(self) -> &'static [usize] {
        if self.has_far_row { &[NEAR, FAR, DELETED] } else { &[NEAR, DELETED] }
    }
}

/// Whether one copy has a sealed value that another lacks.
pub(super) fn differ(setup: &Setup, copies: &[Row]) -> bool {
    let lacks =
        |copy: &Row| *copy == Row::Nothing || *copy == Row::Later && !setup.obeys(Rule::LaterWriteIsNoDifference);
    copies.contains(&Row::Value) && copies.iter().any(lacks)
}

impl World {
    pub(super) fn fail(&mut self, setup: &Setup, node: usize, fault: Fault) -> Option<()> {
        require(self.healings < setup.scenario.healings && self.healings + self.moves < setup.scenario.events)?;
        self.healings += 1;
        let rows = &mut self.nodes[node].rows;
        match fault {
            Fault::Block => rows[NEAR] = Row::Nothing,
            Fault::WentBack => rows[NEAR] = rows[NEAR].min(Row::Value),
            Fault::Emptied => *rows = Default::default(),
        }
        // No disk of a restored cluster has ever had the deleted row.
        if fault != Fault::Emptied && setup.scenario.wrong != Wrong::Restore {
            rows[DELETED] = Row::Value;
        }
        self.begin_healing(node, fault != Fault::Block)
    }

    pub(super) fn begin_healing(&mut self, node: usize, has_far_row: bool) -> Option<()> {
        require(self.nodes[node].is_owner() && !self.is_healing() && !self.is_replacing)?;
        self.nodes[node].healing = Some(Healing { has_far_row, judged: 0, has_met_difference: false });
        Some(())
    }

    pub(super) fn ask(&mut self, setup: &Setup, source: usize) -> Option<()> {
        require(self.nodes.iter().any(|node| node.healing.is_some_and(|it| it.judged == 0)))?;
        let source = &mut self.nodes[source];
        require(source.is_source(setup, Rule::UnfinishedHealsNobody))?;
        source.answer = Some(source.rows);
        Some(())
    }

    /// Judges the next row, or ends the healing after the last.
    pub(super) fn heal(&mut self, setup: &Setup) -> Option<()> {
        let node = self.nodes.iter().position(|node| node.healing.is_some() && !node.is_down)?;
        let mut healing = self.nodes[node].healing?;
        let Some(&row) = healing.rows().get(healing.judged) else {
            self.nodes[node].healing = None;
            self.change_scope();
            self.end_comparison(setup, healing.has_met_difference);
            return Some(());
        };
        require(healing.judged > 0 || self.has_enough_answers(setup))?;
        let differs = self.judge(setup, node, row);
        healing.judged += 1;
        healing.has_met_difference |= differs;
        self.nodes[node].healing = Some(healing);
        if differs && !setup.obeys(Rule::VoidLast) {
            self.void();
        }
        Some(())
    }

    pub(super) fn end_comparison(&mut self, setup: &Setup, has_met_difference: bool) {
        self.is_noticed |= has_met_difference;
        if has_met_difference && setup.obeys(Rule::Void) {
            self.void();
        }
    }

    /// Unsealed writes need N − W + 1 owners in any case. Without the rule, the first of them stands for all below the seal.
    fn has_enough_answers(&self, setup: &Setup) -> bool {
        let sources =
            || self.owners().filter(|it| it.answer.is_some() || it.is_source(setup, Rule::UnfinishedHealsNobody));
        let answered = sources().filter(|it| it.answer.is_some()).count();
        let needed = if setup.obeys(Rule::AskEveryOwner) { sources().count() } else { 1 };
        sources().count() >= self.copies().div_ceil(2) && answered >= needed
    }

    /// Returns whether the sources differ in the row.
    fn judge(&mut self, setup: &Setup, node: usize, row: usize) -> bool {
        let answers = Vec::from_iter(self.nodes.iter().filter_map(|it| Some(it.answer?[row])));
        let (least, most) = (answers.iter().copied().min(), answers.iter().copied().max().unwrap_or_default());
        let is_lacked = if setup.obeys(Rule::AllMustLack) { Some(most) } else { least } == Some(Row::Nothing);
        let own = &mut self.nodes[node].rows[row];
        *own = match *own {
            Row::Value if is_lacked && !self.is_void && row == DELETED => Row::Nothing,
            Row::Value if is_lacked && !self.is_void => Row::Tombstone,
            Row::Nothing | Row::Value | Row::Tombstone | Row::Later => most.max(*own),
        };
        let differs = differ(setup, &answers);
        if differs && setup.obeys(Rule::Spread) {
            let sources = self.nodes.iter_mut().filter(|it| it.answer.is_some());
            sources.for_each(|source| source.rows[row] = source.rows[row].max(most));
        }
        differs
    }
}
