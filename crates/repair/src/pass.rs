//! A pass: the comparison of several tables with one peer. It can be put off, and then goes on where it was.

use crate::{
    CompareError, RepairEnd, Totals, closed,
    coverage::{Coverage, Covered},
    effect::Note,
    exchange::{Direction, Exchange, Lanes, Unfinished, single},
    limits,
    local::Data,
    node::Node,
    scope, seal, serve,
};
use kula_placement::Ring;
use kula_schema::Table;
use kula_storage::{Progress, Steer};
use kula_types::{Mono, NodeId, TableId, TokenSet, TokenSpan};
use kula_wire::verbs::{
    repair::{ForgetHashes, Scope, Tokens},
    round,
};
use serde::{Deserialize, Serialize};
use std::{
    cell::Cell,
    collections::{BTreeSet, VecDeque},
};

/// Partitions whose comparison has begun and is not finished, in the order of their next turns.
pub type Aside = VecDeque<(TableId, Unfinished)>;

#[derive(Debug)]
pub struct Pass {
    pub peer: NodeId,
    /// The tokens that are left of the tables that were begun, and the other tables.
    begun: VecDeque<(TableId, TokenSet)>,
    tables: VecDeque<TableId>,
    aside: Aside,
    /// The reach of a pass of the schedule; None for any other.
    pub coverage: Option<Coverage>,
    part: Part,
    /// The tokens that could not be compared, and the first reason.
    left_out: Vec<(TableId, TokenSet)>,
    pub skipped: Option<CompareError>,
    /// The work of the last run.
    pub totals: Totals,
}

/// The data that a pass compares in ranges with an agreed seal. In all others it compares everything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    All,
    Recent,
    /// All data of `Coverage::sweep`, after the recent data of all tokens.
    Swept,
}

/// The tables and tokens that a pass has not compared, for whatever reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rest {
    pub begun: Vec<(TableId, TokenSet)>,
    /// The number of tables at the end of the list that were not begun.
    pub tables: usize,
}

/// An operator's hold on the passes of a task.
pub struct Control<'a> {
    pub steer: &'a Cell<Steer>,
    pub progress: &'a Progress,
    /// Share of the progress that a table of one pass stands for.
    pub table_bytes: u64,
}

/// The link between a seal round and its pass, which compares only unsealed data.
pub struct InRound<'a> {
    pub scope: &'a round::Scope,
    pub steer: &'a Cell<Steer>,
    /// Takes the rest of the pass, once in `limits::TICK`.
    pub report: &'a dyn Fn(Rest),
    pub reported: Cell<Mono>,
}

/// The terms of one run of a pass.
#[derive(Clone, Copy)]
struct Terms<'a> {
    node: &'a Node,
    control: Option<&'a Control<'a>>,
    round: Option<&'a InRound<'a>>,
    /// The tables of which all data is compared in any case, because their SSTables do not say what is sealed.
    whole_tables: &'a BTreeSet<TableId>,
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
        Pass {
            peer,
            begun: VecDeque::new(),
            tables: tables.into(),
            aside: Aside::new(),
            coverage: None,
            part: Part::All,
            left_out: Vec::new(),
            skipped: None,
            totals: Totals::default(),
        }
    }

    /// A pass of the schedule, which goes on with the partitions that the one before has left.
    pub fn in_background(node: &Node, peer: NodeId, aside: Aside, covered: Covered) -> Pass {
        let coverage = Some(Coverage::new(node.wall.get(), covered, &node.config, node.interval.get()));
        Pass { aside, coverage, ..Pass::of_recent_data(node, peer) }
    }

    /// A pass that leaves sealed data alone.
    fn of_recent_data(node: &Node, peer: NodeId) -> Pass {
        Pass { part: Part::Recent, ..Pass::new(peer, background_tables(node)) }
    }

    /// The pass that compares the `rest` of a round's scope.
    pub fn resumed(peer: NodeId, rest: &Rest, scope: &round::Scope) -> Pass {
        Pass { begun: rest.begun.clone().into(), ..Pass::new(peer, rest.tables_of(scope).collect()) }
    }

    /// Whether large partitions are left, and nothing else.
    pub fn has_only_aside(&self) -> bool {
        self.begun.is_empty() && self.tables.is_empty() && !self.aside.is_empty()
    }

    pub fn into_aside(self) -> Aside {
        self.aside
    }

    pub fn rest(&self) -> Rest {
        let aside = self.aside.iter().map(|(table, it)| (*table, single(it.key.token).into()));
        Rest {
            begun: self.begun.iter().chain(&self.left_out).cloned().chain(aside).collect(),
            tables: self.tables.len(),
        }
    }

    /// Compares the tables that are left, and reports the work of this call. A pass of the schedule returns now and then while
    /// it `has_only_aside`, so that other passes get their turn.
    ///
    /// # Errors
    /// The reason why the pass is put off.
    pub async fn run(&mut self, node: &Node, control: Option<&Control<'_>>) -> Result<(), CompareError> {
        let whole_tables = &match self.part {
            Part::All => BTreeSet::new(),
            Part::Recent | Part::Swept => seal::comparison::tables_without_epochs(node).await,
        };
        self.run_on(Terms { node, control, round: None, whole_tables }).await
    }

    /// Runs the pass for a seal round. Unlike `run`, it also retries what earlier runs have left out.
    pub async fn run_in(&mut self, node: &Node, round: &InRound<'_>) -> Result<(), CompareError> {
        if self.tables.is_empty() && self.aside.is_empty() {
            self.begun.extend(self.left_out.drain(..));
            self.skipped = None;
        }
        let whole_tables = &seal::comparison::tables_without_epochs(node).await;
        self.run_on(Terms { node, control: None, round: Some(round), whole_tables }).await
    }

    async fn run_on(&mut self, terms: Terms<'_>) -> Result<(), CompareError> {
        self.totals = Totals::default();
        let ended = self.compare_tables(terms).await;
        let (peer, totals) = (self.peer, self.totals);
        let has_news = ended.is_err() || self.aside.is_empty() || totals.differences > 0;
        terms.node.note(if has_news {
            Note::Compared { peer, totals, failure: ended.err().or(self.skipped) }
        } else {
            Note::Pulled { totals }
        });
        ended
    }

    async fn compare_tables(&mut self, terms: Terms<'_>) -> Result<(), CompareError> {
        let (node, began) = (terms.node, terms.node.now.get());
        let mut shown_bytes = 0;
        while let Some((id, tokens, unfinished)) = self.take_next(terms).await? {
            self.compare(terms, id, &tokens, unfinished, &mut shown_bytes).await?;
            if let Some(control) = terms.control.filter(|_| self.begun.is_empty()) {
                control.progress.advance(control.table_bytes - std::mem::take(&mut shown_bytes));
            }
        }
        // The large partitions get as much time as all others had, so that passes in a row do not starve them.
        let time = node.now.get().since(began).max(limits::SOON).min(node.interval.get());
        let until = (self.coverage.is_some() || terms.round.is_some()).then(|| node.now.get().after(time));
        while let Some((id, unfinished)) = self.aside.pop_front_if(|_| until.is_none_or(|until| node.now.get() < until))
        {
            // The table's share of the progress is shown already.
            let mut shown_bytes = terms.control.map_or(0, |control| control.table_bytes);
            self.compare(terms, id, &single(unfinished.key.token).into(), Some(unfinished), &mut shown_bytes).await?;
        }
        Ok(())
    }

    async fn take_next(
        &mut self,
        terms: Terms<'_>,
    ) -> Result<Option<(TableId, TokenSet, Option<Unfinished>)>, CompareError> {
        if self.begun.is_empty() && self.tables.is_empty() && self.part == Part::Recent {
            self.begin_sweep(terms.node).await?;
        }
        let next = self.begun.pop_front().or_else(|| Some((self.tables.pop_front()?, TokenSet::all())));
        Ok(next.map(|(id, tokens)| (id, tokens, None)))
    }

    /// Queues the slice of each table, once both nodes have forgotten its hashes: these would hide a row that a bug has lost.
    async fn begin_sweep(&mut self, node: &Node) -> Result<(), CompareError> {
        let Some(Coverage { sweep, .. }) = &self.coverage else { return Ok(()) };
        let (ring, schema) = (node.ring(), node.schema());
        let tables = schema.tables().filter(|table| has_anti_entropy(&ring, table));
        let slices = tables.map(|table| (table.id, sweep.intersection(&node.shared(table, self.peer))));
        let slices = VecDeque::from_iter(slices.filter(|(_, tokens)| !tokens.is_empty()));
        if !slices.is_empty() {
            let request = ForgetHashes {
                ranges: sweep.spans().iter().map(|it| Tokens { first: it.first, last: it.last }).collect(),
            };
            serve::forget_hashes(node, &request);
            self.totals.traffic_bytes += node.ask(self.peer, &request).await?.traffic_bytes;
        }
        (self.begun, self.part) = (slices, Part::Swept);
        Ok(())
    }

    /// The data that is compared under this scope outside a round; None if the pass has compared all of it before.
    fn data_of(&self, terms: Terms<'_>, scope: Scope) -> Option<Data> {
        match (self.part, scope.seal.agreed().filter(|_| !terms.whole_tables.contains(&scope.table))) {
            (Part::Recent, Some(sealed)) => {
                // The delete of a sibling has no timestamp.
                let is_dated = terms.node.schema().table(scope.table).is_some_and(|table| table.takes_timestamps());
                Some(Data::Recent {
                    since: self.coverage.as_ref().filter(|_| is_dated).and_then(|it| it.since(sealed)),
                })
            }
            (Part::Swept, None) => None,
            (Part::All | Part::Recent, _) | (Part::Swept, Some(_)) => Some(Data::All),
        }
    }

    /// Compares those of the tokens that have the seal of the first, or gives a partition its turn. The rest is queued again.
    async fn compare(
        &mut self,
        terms: Terms<'_>,
        id: TableId,
        tokens: &TokenSet,
        unfinished: Option<Unfinished>,
        shown_bytes: &mut u64,
    ) -> Result<(), CompareError> {
        let node = terms.node;
        // A table that was dropped meanwhile needs no comparison.
        let Some(table) = node.schema().table(id).cloned() else { return Ok(()) };
        let mut parts = scope::split(node, &table, &self.comparable(terms, &table, tokens)).into_iter();
        let Some((scope, tokens)) = parts.next() else { return Ok(()) };
        parts.rev().for_each(|(_, later)| self.begun.push_front((id, later)));
        let Some(data) = unfinished.as_ref().map(|it| it.data).or(self.data_of(terms, scope)) else { return Ok(()) };
        let exchange = self.exchange(terms, scope, data, &tokens);
        let mut lanes = Lanes::new(unfinished.into_iter().fold(exchange, Exchange::resuming));
        let ended = self.drive(terms, id, &mut lanes, shown_bytes).await;
        self.totals += lanes.findings.totals;
        if let Some(failure) = lanes.findings.failure {
            self.leave_out(id, lanes.findings.skipped.clone(), failure);
        }
        // After a change of the owners or the seal here, the rest is compared under the new ones.
        let is_outdated = ended == Err(CompareError::OtherScope) && !scope::holds(node, scope, &tokens);
        let ended = if is_outdated { Ok(()) } else { ended };
        // The round's other tables can be sealed without this one.
        let is_of_table = |failure: &CompareError| match failure {
            CompareError::Storage | CompareError::Unknown | CompareError::Invalid | CompareError::Endless => true,
            CompareError::OtherScope => !self.tables.is_empty() || !self.begun.is_empty(),
            CompareError::Unreachable | CompareError::Silent | CompareError::Busy | CompareError::Cancelled => false,
        };
        if let Some(failure) = terms.round.and(ended.err()).filter(is_of_table) {
            self.leave_out(id, lanes.left(), failure);
            return Ok(());
        }
        lanes.take_unfinished().into_iter().for_each(|unfinished| self.set_aside(id, unfinished));
        if let Some(left) = Some(lanes.left()).filter(|left| !left.is_empty()) {
            self.begun.push_front((id, left));
        }
        ended
    }

    /// The tokens that both nodes own and the round wants. Those that are incomplete or damaged here are left out.
    fn comparable(&mut self, terms: Terms<'_>, table: &Table, tokens: &TokenSet) -> TokenSet {
        let mut tokens = tokens.intersection(&terms.node.shared(table, self.peer));
        if let Some(wanted) = terms.round.and_then(|round| round.scope.of(table.id)) {
            tokens = tokens.intersection(wanted);
        }
        let unknown = if terms.node.is_source(table.id) { terms.node.unknown(table.id) } else { TokenSet::all() };
        self.leave_out(table.id, tokens.intersection(&unknown), CompareError::Unknown);
        tokens.without(&unknown)
    }

    fn leave_out(&mut self, table: TableId, tokens: TokenSet, failure: CompareError) {
        if !tokens.is_empty() {
            self.left_out.push((table, tokens));
            self.skipped.get_or_insert(failure);
        }
    }

    fn set_aside(&mut self, table: TableId, unfinished: Unfinished) {
        // A partition that the pass before has left goes on where it was, and does not begin anew.
        let place = |table, it: &Unfinished| (table, it.key.clone(), it.data == Data::All);
        let is_known = || self.aside.iter().any(|(id, known)| place(*id, known) == place(table, &unfinished));
        if self.coverage.is_none() || !is_known() {
            self.aside.push_back((table, unfinished));
        }
    }

    fn exchange<'a>(&self, terms: Terms<'a>, scope: Scope, data: Data, tokens: &TokenSet) -> Exchange<'a> {
        let room = limits::ASIDE_AT_ONCE_MAX.saturating_sub(self.aside.len());
        let exchange = Exchange::new(terms.node, self.peer, scope, Direction::Both, tokens).in_turns(room);
        if terms.round.is_none() {
            let exchange = if data == Data::All { exchange } else { exchange.of_data(data) };
            return if self.coverage.is_some() { exchange.in_background() } else { exchange };
        }
        let is_closed = closed::is_compared_closed(scope.seal) && !terms.whole_tables.contains(&scope.table);
        exchange.of_round(if is_closed { Data::Unsealed } else { Data::All })
    }

    /// Steps an exchange to its end. `shown_bytes` is the progress that was reported for its table.
    async fn drive(
        &self,
        terms: Terms<'_>,
        table: TableId,
        lanes: &mut Lanes<'_>,
        shown_bytes: &mut u64,
    ) -> Result<(), CompareError> {
        let Terms { node, control, round, .. } = terms;
        let bytes_of = |tokens: TokenSet, table_bytes| -> u64 {
            tokens.spans().iter().map(|span| TokenSpan::ALL.share(table_bytes, *span)).sum()
        };
        let asked_bytes = control.map_or(0, |control| bytes_of(lanes.left(), control.table_bytes));
        let (shown_before, steer) = (*shown_bytes, control.map(|it| it.steer).or(round.map(|it| it.steer)));
        while !lanes.is_done() {
            if let Some(round) = round.filter(|round| node.now.get().since(round.reported.get()) >= limits::TICK) {
                let mut rest = self.rest();
                rest.begun.insert(0, (table, lanes.left().union(&lanes.findings.skipped)));
                round.reported.set(node.now.get());
                (round.report)(rest);
            }
            match steer.map_or(Steer::Resume, Cell::get) {
                Steer::Resume => lanes.step().await?,
                Steer::Pause => {
                    lanes.settle().await;
                    node.sleep(limits::RETRY).await;
                }
                Steer::Cancel => {
                    lanes.settle().await;
                    return Err(CompareError::Cancelled);
                }
            }
            if let Some(control) = control {
                let compared_bytes = asked_bytes.saturating_sub(bytes_of(lanes.left(), control.table_bytes));
                let done_bytes = (shown_before + compared_bytes).clamp(*shown_bytes, control.table_bytes);
                control.progress.advance(done_bytes - std::mem::replace(shown_bytes, done_bytes));
            }
        }
        Ok(())
    }
}

impl Rest {
    pub fn is_empty(&self) -> bool {
        self.begun.is_empty() && self.tables == 0
    }

    pub fn tables_of(&self, scope: &round::Scope) -> impl Iterator<Item = TableId> {
        scope.iter().skip(scope.iter().count().saturating_sub(self.tables)).map(|(table, _)| table)
    }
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
        let mut pass = Pass::of_recent_data(node, peer);
        is_complete &= pass.run(node, None).await.is_ok() && pass.skipped.is_none();
    }
    is_complete
}
