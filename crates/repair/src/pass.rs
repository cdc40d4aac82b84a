//! A pass: the comparison of several tables with one peer. It can be put off, and then goes on where it was.

use crate::{
    CompareError, RepairEnd, Totals,
    effect::Note,
    exchange::{Direction, Exchange},
    limits,
    node::Node,
    owners,
};
use kula_placement::Ring;
use kula_schema::Table;
use kula_storage::{
    Progress, Steer,
    engine::{TokenSet, sstable::TokenSpan},
};
use kula_types::{NodeId, TableId};
use std::{cell::Cell, collections::VecDeque};

#[derive(Debug)]
pub struct Pass {
    pub peer: NodeId,
    /// The tables that are not finished, and the tokens that are left of the first one.
    tables: VecDeque<TableId>,
    left: TokenSet,
    /// The first reason for which a range was left out.
    pub skipped: Option<CompareError>,
    pub totals: Totals,
}

/// An operator's hold on the passes of a task.
pub struct Control<'a> {
    pub steer: &'a Cell<Steer>,
    pub progress: &'a Progress,
    /// Share of the progress that a table of one pass stands for.
    pub table_bytes: u64,
}

/// The tables that are compared in the background.
pub fn background_tables(node: &Node) -> Vec<TableId> {
    let ring = node.ring();
    node.schema().tables().filter(|table| has_anti_entropy(&ring, table)).map(|table| table.id).collect()
}

pub fn has_anti_entropy(ring: &Ring, table: &Table) -> bool {
    ring.settings(&table.keyspace).is_some_and(|settings| settings.anti_entropy)
}

impl Pass {
    pub fn new(peer: NodeId, tables: Vec<TableId>) -> Pass {
        Pass { peer, tables: tables.into(), left: TokenSpan::ALL.into(), skipped: None, totals: Totals::default() }
    }

    /// Compares the tables that are left, and reports the work of this call.
    ///
    /// # Errors
    /// The reason why the pass is put off.
    pub async fn run(&mut self, node: &Node, control: Option<&Control<'_>>) -> Result<(), CompareError> {
        let mut totals = Totals::default();
        let ended = self.compare_tables(node, control, &mut totals).await;
        self.totals += totals;
        node.note(Note::Compared { peer: self.peer, totals, failure: ended.err().or(self.skipped) });
        ended
    }

    async fn compare_tables(
        &mut self,
        node: &Node,
        control: Option<&Control<'_>>,
        totals: &mut Totals,
    ) -> Result<(), CompareError> {
        while let Some(id) = self.tables.front().copied() {
            let mut shown_bytes = 0;
            // A table that was dropped meanwhile needs no comparison.
            while let Some(table) = node.schema().table(id).cloned().filter(|_| !self.left.is_empty()) {
                let (scope, unknown) = (node.scope(&table), node.unknown(id));
                let shared = owners::shared(&node.ring(), &table, node.me, self.peer).intersection(&self.left);
                if !shared.intersection(&unknown).is_empty() {
                    self.skipped.get_or_insert(CompareError::Unknown);
                }
                let mut exchange = Exchange::new(node, self.peer, scope, Direction::Both, &shared.without(&unknown));
                let ended = drive(node, &mut exchange, control, &mut shown_bytes).await;
                (self.left, self.skipped) = (exchange.left(), self.skipped.or(exchange.failure));
                *totals += exchange.totals;
                // After a change of this node's ring or table, the rest is compared under the new one.
                if ended != Err(CompareError::OtherScope) || node.has_scope(scope) {
                    ended?;
                }
            }
            control.into_iter().for_each(|control| control.progress.advance(control.table_bytes - shown_bytes));
            self.tables.pop_front();
            self.left = TokenSpan::ALL.into();
        }
        Ok(())
    }
}

/// Steps an exchange to its end. `shown_bytes` is the progress that was reported for its table.
async fn drive(
    node: &Node,
    exchange: &mut Exchange<'_>,
    control: Option<&Control<'_>>,
    shown_bytes: &mut u64,
) -> Result<(), CompareError> {
    let bytes_of = |tokens: TokenSet, table_bytes| -> u64 {
        tokens.spans().iter().map(|span| TokenSpan::ALL.share(table_bytes, *span)).sum()
    };
    let asked_bytes = control.map_or(0, |control| bytes_of(exchange.left(), control.table_bytes));
    let shown_before = *shown_bytes;
    while !exchange.is_done() {
        match control.map_or(Steer::Resume, |control| control.steer.get()) {
            Steer::Resume => exchange.step().await?,
            Steer::Pause => node.sleep(limits::RETRY).await,
            Steer::Cancel => return Err(CompareError::Cancelled),
        }
        if let Some(control) = control {
            let compared_bytes = asked_bytes.saturating_sub(bytes_of(exchange.left(), control.table_bytes));
            let done_bytes = (shown_before + compared_bytes).clamp(*shown_bytes, control.table_bytes);
            control.progress.advance(done_bytes - std::mem::replace(shown_bytes, done_bytes));
        }
    }
    Ok(())
}

/// An operator's repair: a pass with each peer for which this node leads.
pub async fn repair(node: &Node, table: Option<TableId>, steer: &Cell<Steer>, progress: &Progress) -> RepairEnd {
    let all = node.schema().tables().map(|table| table.id).collect();
    let tables: Vec<TableId> = table.map_or(all, |table| vec![table]);
    let peers: Vec<NodeId> = node.peers().into_iter().filter(|peer| node.me < *peer).collect();
    let control = Control { steer, progress, table_bytes: node.data_bytes.get() / tables.len().max(1) as u64 };
    progress.expect(control.table_bytes * (tables.len() * peers.len()) as u64);
    let mut end = RepairEnd::default();
    for peer in peers {
        let mut pass = Pass::new(peer, tables.clone());
        let failure = pass.run(node, Some(&control)).await.err().or(pass.skipped);
        end.totals += pass.totals;
        match failure {
            None => end.peers.push(node.ring().name_of(peer)),
            Some(CompareError::Cancelled) => return RepairEnd { is_cancelled: true, ..end },
            Some(failure) => end.unfinished.push((node.ring().name_of(peer), failure)),
        }
    }
    end
}

/// A pass with every peer, after this node has missed writes. Returns whether nothing was left out.
pub async fn catch_up(node: &Node) -> bool {
    let mut is_complete = true;
    for peer in node.peers() {
        let mut pass = Pass::new(peer, background_tables(node));
        is_complete &= pass.run(node, None).await.is_ok() && pass.skipped.is_none();
    }
    is_complete
}
