//! A pass: the comparison of several tables with one peer. It can be put off, and then goes on where it was.

use crate::{
    CompareError, RepairEnd, Totals,
    effect::Note,
    exchange::{Direction, Exchange, Lanes, Unfinished, single},
    limits,
    node::Node,
    owners,
    seal::progress::PassLeft,
};
use kula_placement::Ring;
use kula_schema::Table;
use kula_storage::{
    Progress, Steer,
    engine::{TokenSet, sstable::TokenSpan},
};
use kula_types::{NodeId, TableId};
use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet, VecDeque},
};

/// Partitions whose comparison has begun and is not finished, in the order of their next turns.
pub type Aside = VecDeque<(TableId, Unfinished)>;

#[derive(Debug)]
pub struct Pass {
    pub peer: NodeId,
    /// The tables that are not finished, and the tokens that are left of the first one.
    tables: VecDeque<TableId>,
    left: TokenSet,
    aside: Aside,
    /// Whether the pass leaves `aside` to the next one after an interval, so that all other partitions are repaired as often as ever.
    is_in_background: bool,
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

/// A seal round's hold on its passes, which compare only unsealed data.
pub struct InRound<'a> {
    /// The tables of which all data is compared nevertheless.
    pub whole_tables: &'a BTreeSet<TableId>,
    /// Takes the rest of the pass once in `limits::PROGRESS_EVERY`, while nothing was left out.
    pub keep: &'a dyn Fn(PassLeft),
    pub kept_at: Cell<kula_types::Mono>,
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
        let (tables, left, totals) = (tables.into(), TokenSpan::ALL.into(), Totals::default());
        Pass { peer, tables, left, aside: Aside::new(), is_in_background: false, skipped: None, totals }
    }

    /// A pass of the schedule, which goes on with the partitions that the one before has left.
    pub fn in_background(peer: NodeId, tables: Vec<TableId>, aside: Aside) -> Pass {
        Pass { aside, is_in_background: true, ..Pass::new(peer, tables) }
    }

    pub fn take_aside(&mut self) -> Aside {
        std::mem::take(&mut self.aside)
    }

    /// The pass that compares what is `left` of a round's tables.
    pub fn resumed(left: &PassLeft, tables: &[TableId]) -> Pass {
        let pass = Pass::new(left.peer, tables[tables.len().saturating_sub(left.tables)..].to_vec());
        Pass { left: left.tokens.iter().map(|&(first, last)| TokenSpan { first, last }).collect(), ..pass }
    }

    /// The rest of the pass.
    pub fn rest(&self) -> PassLeft {
        self.rest_with(&self.left)
    }

    /// A round finishes one table before it begins the next, so all partitions that are set aside belong to the first.
    fn rest_with(&self, tokens: &TokenSet) -> PassLeft {
        let tokens = tokens.union(&self.aside.iter().map(|(_, it)| single(it.key.token)).collect());
        let tokens = tokens.spans().iter().map(|span| (span.first, span.last)).collect();
        PassLeft { peer: self.peer, tables: self.tables.len(), tokens }
    }

    /// Compares the tables that are left, and reports the work of this call.
    ///
    /// # Errors
    /// The reason why the pass is put off.
    pub async fn run(&mut self, node: &Node, control: Option<&Control<'_>>) -> Result<(), CompareError> {
        self.run_with(node, control, None).await
    }

    /// As `run`, for a seal round.
    pub async fn run_in(&mut self, node: &Node, round: &InRound<'_>) -> Result<(), CompareError> {
        self.run_with(node, None, Some(round)).await
    }

    async fn run_with(
        &mut self,
        node: &Node,
        control: Option<&Control<'_>>,
        round: Option<&InRound<'_>>,
    ) -> Result<(), CompareError> {
        let mut totals = Totals::default();
        let ended = self.compare_tables(node, control, round, &mut totals).await;
        self.totals += totals;
        node.note(Note::Compared { peer: self.peer, totals, failure: ended.err().or(self.skipped) });
        ended
    }

    async fn compare_tables(
        &mut self,
        node: &Node,
        control: Option<&Control<'_>>,
        round: Option<&InRound<'_>>,
        totals: &mut Totals,
    ) -> Result<(), CompareError> {
        // The tables of a keyspace have the same owners, and finding those walks the whole ring.
        let mut shared_by_keyspace = BTreeMap::new();
        while let Some(id) = self.tables.front().copied() {
            let mut shown_bytes = 0;
            // A table that was dropped meanwhile needs no comparison.
            while let Some(table) = node.schema().table(id).cloned().filter(|_| !self.left.is_empty()) {
                let scope = node.scope(&table);
                let shared = shared_by_keyspace.entry((scope.ring_version, table.keyspace.clone()));
                let shared = shared.or_insert_with(|| owners::shared(&node.ring(), &table, node.me, self.peer));
                let tokens = self.readable(node, id, &shared.intersection(&self.left));
                let mut exchange = Lanes::new(self.exchange(node, &table, round, &tokens));
                let keep = |lanes: &Lanes<'_>| {
                    let is_due = |round: &&InRound| node.now.get().since(round.kept_at.get()) >= limits::PROGRESS_EVERY;
                    if let Some(round) =
                        round.filter(is_due).filter(|_| self.skipped.or(lanes.findings.failure).is_none())
                    {
                        round.kept_at.set(node.now.get());
                        (round.keep)(self.rest_with(&lanes.left()));
                    }
                };
                let ended = drive(node, &mut exchange, control, &mut shown_bytes, keep).await;
                self.take_results(id, &mut exchange, totals);
                self.left = exchange.left();
                // After a change of this node's ring or table, the rest is compared under the new one.
                if ended != Err(CompareError::OtherScope) || node.has_scope(scope) {
                    ended?;
                }
            }
            if round.is_some() {
                self.compare_aside(node, control, round, totals).await?;
            }
            control.into_iter().for_each(|control| control.progress.advance(control.table_bytes - shown_bytes));
            self.tables.pop_front();
            self.left = TokenSpan::ALL.into();
        }
        self.compare_aside(node, control, round, totals).await
    }

    /// Gives the partitions that were set aside one turn after another.
    async fn compare_aside(
        &mut self,
        node: &Node,
        control: Option<&Control<'_>>,
        round: Option<&InRound<'_>>,
        totals: &mut Totals,
    ) -> Result<(), CompareError> {
        let until = self.is_in_background.then(|| node.now.get().after(node.config.interval));
        while let Some((id, unfinished)) = self.aside.pop_front_if(|_| until.is_none_or(|until| node.now.get() < until))
        {
            let Some(table) = node.schema().table(id).cloned() else { continue };
            let (scope, token) = (node.scope(&table), single(unfinished.key.token).into());
            let shared = owners::shared(&node.ring(), &table, node.me, self.peer).intersection(&token);
            if self.readable(node, id, &shared).is_empty() {
                continue;
            }
            let mut exchange =
                Lanes::new(self.exchange(node, &table, round, &TokenSet::default()).resuming(unfinished));
            // The table's share of the progress is shown already.
            let mut shown_bytes = control.map_or(0, |control| control.table_bytes);
            let ended = drive(node, &mut exchange, control, &mut shown_bytes, |_| ()).await;
            self.take_results(id, &mut exchange, totals);
            if ended != Err(CompareError::OtherScope) || node.has_scope(scope) {
                ended?;
            }
        }
        Ok(())
    }

    /// The tokens without those that are incomplete or damaged here, which count as left out.
    fn readable(&mut self, node: &Node, table: TableId, tokens: &TokenSet) -> TokenSet {
        let unknown = node.unknown(table);
        if !tokens.intersection(&unknown).is_empty() {
            self.skipped.get_or_insert(CompareError::Unknown);
        }
        tokens.without(&unknown)
    }

    fn exchange<'a>(
        &self,
        node: &'a Node,
        table: &Table,
        round: Option<&InRound<'_>>,
        tokens: &TokenSet,
    ) -> Exchange<'a> {
        let exchange = Exchange::new(node, self.peer, node.scope(table), Direction::Both, tokens).in_turns();
        let is_unsealed =
            round.is_some_and(|round| !round.whole_tables.contains(&table.id)) && node.ring().has_epochs();
        if is_unsealed { exchange.of_unsealed() } else { exchange }
    }

    fn take_results(&mut self, table: TableId, exchange: &mut Lanes<'_>, totals: &mut Totals) {
        for unfinished in exchange.take_unfinished() {
            // A partition that the pass before has left goes on where it was, and does not begin anew.
            if !self.aside.iter().any(|(id, known)| (*id, &known.key) == (table, &unfinished.key)) {
                self.aside.push_back((table, unfinished));
            }
        }
        self.skipped = self.skipped.or(exchange.findings.failure);
        *totals += exchange.findings.totals;
    }
}

/// Steps an exchange to its end. `shown_bytes` is the progress that was reported for its table.
async fn drive(
    node: &Node,
    exchange: &mut Lanes<'_>,
    control: Option<&Control<'_>>,
    shown_bytes: &mut u64,
    after_step: impl Fn(&Lanes<'_>),
) -> Result<(), CompareError> {
    let bytes_of = |tokens: TokenSet, table_bytes| -> u64 {
        tokens.spans().iter().map(|span| TokenSpan::ALL.share(table_bytes, *span)).sum()
    };
    let asked_bytes = control.map_or(0, |control| bytes_of(exchange.left(), control.table_bytes));
    let shown_before = *shown_bytes;
    while !exchange.is_done() {
        match control.map_or(Steer::Resume, |control| control.steer.get()) {
            Steer::Resume => exchange.step().await?,
            Steer::Pause => {
                exchange.settle().await;
                node.sleep(limits::RETRY).await;
            }
            Steer::Cancel => {
                exchange.settle().await;
                return Err(CompareError::Cancelled);
            }
        }
        after_step(exchange);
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
