//! Pages of a partition and scans of the table. A page is judged row by row, over all rows between its beginning and the
//! beginning of the next one. So pages that follow each other neither skip nor repeat a row.

use super::{
    CoordinatorAnswer, CoordinatorResult, EVENTS, Request, RowClients,
    changes::Target,
    failed,
    model::{At, KnownState, Page},
    options::PageOptions,
    table,
};
use crate::{
    oracle::{Expectation, KeyId, KeyState, is_strict_quorum},
    time::{WallClock, stamp},
    world::World,
};
use kula_clock::Random;
use kula_coordinator::{
    KeyRead, Monotonic, ReadForm, RowSelection, RowsAnswer, RowsScan, ScanPosition, ScanRowsAnswer, machine::Event,
};
use kula_lattice::{Columns, Partition, Slice};
use kula_placement::Partitioner;
use kula_types::{ClusteringKey, Consistency, DecoratedKey, PartitionKey, Timestamp, Token};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    time::Duration,
};

/// A client's selection for a scan: the fields of `RowsScan` with these names.
#[derive(Clone, Debug)]
struct ScanSelection {
    from: ScanPosition,
    through: Token,
    rows_max: usize,
    rows_of_partition_max: usize,
    bytes_max: usize,
    has_statics: bool,
}

/// A read under way.
pub(super) struct OperationState<S> {
    request: Request,
    /// The client that reads; None for the checker.
    pub client: Option<usize>,
    pub selection: S,
    options: PageOptions,
    /// The machine of a witness that the answer must include.
    witness: Option<usize>,
    owners_met: usize,
    is_repair_blocking: bool,
    /// One for each key that it may show.
    pub expectations: Vec<Expectation>,
    /// `World::refusals` when it began.
    refusals: u64,
}

pub(super) struct Reads {
    pages: BTreeMap<usize, OperationState<RowSelection>>,
    scans: BTreeMap<usize, OperationState<ScanSelection>>,
    /// The next page of each client's read, and of its scan.
    next_pages: BTreeMap<usize, (KeyId, RowSelection)>,
    next_scans: BTreeMap<usize, ScanSelection>,
    /// Keys that the checker has read to their end.
    swept: BTreeSet<KeyId>,
    /// As `Plan::is_calm`.
    is_calm: bool,
}

impl Reads {
    pub fn new(is_calm: bool) -> Reads {
        let (pages, scans, next_pages, next_scans, swept) = Default::default();
        Reads { pages, scans, next_pages, next_scans, swept, is_calm }
    }

    pub fn is_busy(&self) -> bool {
        !self.pages.is_empty()
    }

    /// Owners have lost data, so nothing can be said of the reads under way.
    pub fn void(&mut self) {
        let of_pages = self.pages.values_mut().flat_map(|going| &mut going.expectations);
        let of_scans = self.scans.values_mut().flat_map(|going| &mut going.expectations);
        of_pages.chain(of_scans).for_each(|expectation| expectation.is_void = true);
    }
}

impl<S> OperationState<S> {
    /// Whether the read meets every earlier quorum, and no replica has lost data since it began.
    fn is_of_quorum(&self, world: &World) -> bool {
        is_strict_quorum(world.plan.mode, self.request.level) && !self.expectations.iter().any(|it| it.is_void)
    }

    pub fn new(world: &World, request: Request, client: Option<usize>, selection: S, keys: Vec<KeyId>) -> Self {
        let expect = |key: KeyId| {
            let owners = world.owners(request.machine, key.0, &key.1);
            world.oracle.expect(world.now, 0, key, &owners)
        };
        let expectations = keys.into_iter().map(expect).collect();
        OperationState {
            request,
            client,
            selection,
            options: PageOptions::default(),
            witness: None,
            owners_met: request.owners_met(world),
            is_repair_blocking: request.is_repair_blocking(world),
            expectations,
            refusals: world.refusals,
        }
    }

    /// The knowledge of a partition by which an answer at `now` is judged. `none` is an empty partition.
    pub fn known<'a>(
        &self,
        world: &World,
        (expectation, state): (&'a Expectation, &'a KeyState),
        none: &'a Partition,
        now: Timestamp,
    ) -> KnownState<'a> {
        let (table, key) = &expectation.key;
        // If the owners changed meanwhile, it is not known which of them were asked.
        let owners = world.owners(self.request.machine, *table, key);
        let is_known = !expectation.is_void && expectation.ledgers.iter().map(|(owner, _)| owner).eq(&owners);
        let highest = stamp(WallClock::default().at(world.now) + world.time_ahead_max());
        let witness = expectation.ledgers.iter().find(|(owner, _)| is_known && Some(*owner) == self.witness);
        KnownState {
            witness: witness.map_or(none, |(_, ledger)| ledger),
            ledgers: &expectation.ledgers,
            sealed_tombstones: if expectation.is_void { none } else { &expectation.sealed_tombstones },
            promised: if self.is_of_quorum(world) { &expectation.promised } else { none },
            seen: Vec::new(),
            page: None,
            late: &state.late.keys,
            need: if is_known { self.owners_met.min(owners.len()) } else { 0 },
            sent: &state.mutations,
            now,
            latest: if world.plan.are_most_clocks_right_until(world.plan_time()) { now } else { now.max(highest) },
        }
    }
}

/// The part of a partition that an answer speaks of.
struct Covered<'a> {
    has_row: &'a dyn Fn(&ClusteringKey) -> bool,
    has_statics: bool,
    columns: Option<&'a Columns>,
    now: Timestamp,
}

impl RowClients {
    pub(super) fn read_some(
        &mut self,
        world: &mut World,
        request: Request,
        client: usize,
        options: PageOptions,
        random: &mut Random,
    ) {
        let next = self.reads.next_pages.remove(&client).filter(|_| random.percent(70));
        let (key, selection) = next.unwrap_or_else(|| {
            let target = Target::any(random).of(&world.plan);
            let selection = RowSelection {
                slices: target.slices(random),
                is_reverse: random.percent(50),
                from: None,
                rows_max: rows_max(random),
                bytes_max: bytes_max(random),
                has_statics: random.percent(60),
            };
            ((table(world, EVENTS).id, target.key), selection)
        });
        self.read(world, request, Some(client), key, selection, options);
    }

    /// Reads a whole partition for the checker, with one page from each owner. `was_swept` tells the outcome.
    pub fn sweep(&mut self, world: &mut World, machine: usize, key: &KeyId, level: Consistency) {
        let (request, all) = (self.own_request(machine, level), usize::MAX);
        let slices = vec![Slice::all()];
        let selection =
            RowSelection { slices, is_reverse: false, from: None, rows_max: all, bytes_max: all, has_statics: true };
        self.reads.swept.remove(key);
        self.read(world, request, None, key.clone(), selection, PageOptions::default());
    }

    pub fn was_swept(&self, key: &KeyId) -> bool {
        self.reads.swept.contains(key)
    }

    fn read(
        &mut self,
        world: &mut World,
        request: Request,
        client: Option<usize>,
        key: KeyId,
        selection: RowSelection,
        options: PageOptions,
    ) {
        let Request { number, machine, level: consistency, .. } = request;
        let Some(table) = world.oracle.tables.get(&key.0).cloned() else { return };
        world.trace.line(world.now, || {
            format!("op {number}: read {:?} at n{}, {consistency:?}: {selection:?}", key.1, machine + 1)
        });
        let mut going = OperationState::new(world, request, client, selection.clone(), vec![key.clone()]);
        if options.columns.is_some() || options.witness.is_some() {
            world.trace.line(world.now, || format!("op {number}: {options:?}"));
        }
        // A read with a witness asks no fallback and always repairs, whatever the keyspace allows.
        if options.witness.is_some() && consistency != Consistency::Any {
            going.owners_met = request.need(world);
        }
        going.options = options.clone();
        self.reads.pages.insert(number, going);
        let reply = self.page_reply(number, CoordinatorAnswer::Page);
        request.hand_over(world, Some(&key.1.clone()), |submitted, deadline| {
            let mut read = KeyRead::new(table, key.1, ReadForm::Rows(selection, reply), consistency, deadline);
            read.columns = options.columns;
            read.monotonic = options.witness.map(|witness| Monotonic::including(Some(witness)));
            Event::Read { read: Box::new(read), submitted }
        });
    }

    pub(super) fn page_read(&mut self, world: &mut World, number: usize, answer: CoordinatorResult<RowsAnswer>) {
        let Some(mut going) = self.reads.pages.remove(&number) else { return };
        let page = match answer {
            Ok(page) => page,
            Err(error) => return failed(world, number, "pages of rows failed", error.as_ref()),
        };
        world.trace.count(if going.selection.is_reverse { "pages of rows backwards" } else { "pages of rows" });
        let rows = || Vec::from_iter(page.partition.rows.keys());
        world.trace.line(world.now, || format!("op {number}: {:?}, and on from {:?}", rows(), page.next));
        going.witness = going.options.intact_witness(world, &page);
        going.witness.iter().for_each(|_| world.trace.count("pages with a witness"));
        let key = going.expectations[0].key.clone();
        // The rows of a typed value are no registers, and have an oracle of their own.
        let is_typed = world.oracle.tables.get(&key.0).is_some_and(|table| table.kind.is_typed());
        if !is_typed && let Err(why) = self.judge_page(world, &going, &page) {
            world.oracle.violated(format!("read {number} of {:?}: {why}", key.1));
        }
        let has_repaired =
            going.options.witness.is_some() || (going.is_repair_blocking && going.request.is_repair_blocking(world));
        if !is_typed && going.is_of_quorum(world) && has_repaired {
            world.trace.count("pages that later reads must show");
            world.oracle.promise_rows(&key, &page.partition);
        }
        match (going.client, page.next) {
            (Some(client), from @ Some(_)) => {
                self.reads.next_pages.insert(client, (key, RowSelection { from, ..going.selection }));
            }
            (None, None) => drop(self.reads.swept.insert(key)),
            (Some(_), None) | (None, Some(_)) => {}
        }
    }

    fn judge_page(
        &self,
        world: &mut World,
        going: &OperationState<RowSelection>,
        page: &RowsAnswer,
    ) -> Result<(), String> {
        let RowSelection { slices, is_reverse, from, rows_max, bytes_max, has_statics } = &going.selection;
        let count = page.partition.rows.len();
        if count > *rows_max {
            return Err(format!("it has {count} rows, and {rows_max} were wanted"));
        }
        let is_in_time = page.timing.total < Duration::from_micros(going.request.within / 2);
        let is_unhindered = self.reads.is_calm && is_in_time && going.refusals == world.refusals;
        if is_unhindered && *bytes_max == usize::MAX && page.next.is_some() {
            world.trace.count("pages of rows known to be full");
            if count < *rows_max {
                return Err(format!("it ends after {count} of {rows_max} rows, and nothing has failed"));
            }
        }
        let has_row = |row: &ClusteringKey| {
            let is_from = |bound: &Bound<ClusteringKey>| is_from(bound, row, *is_reverse);
            slices.iter().any(|slice| slice.contains(row))
                && from.as_ref().is_none_or(is_from)
                && !page.next.as_ref().is_some_and(is_from)
        };
        // A later page whose slices are over asks no owner.
        let has_statics = *has_statics && (from.is_none() || page.partition.statics.is_some() || count > 0);
        let covered = Covered { has_row: &has_row, has_statics, columns: None, now: page.visible_at };
        let judge = |covered: &Covered<'_>| {
            self.judge_partition(world, going, &going.expectations[0], &page.partition, covered)
        };
        if judge(&covered).is_err() {
            judge(&Covered { columns: going.options.columns.as_ref(), ..covered })?;
            world.trace.count("pages with narrowed rows");
        }
        Ok(())
    }

    fn judge_partition<S>(
        &self,
        world: &World,
        going: &OperationState<S>,
        expectation: &Expectation,
        answer: &Partition,
        covered: &Covered<'_>,
    ) -> Result<(), String> {
        if let Some(row) = answer.rows.keys().find(|row| !(covered.has_row)(row)) {
            return Err(format!("it shows the row {row:?}, which is not of this page"));
        }
        if answer.is_narrowed() {
            return Err("it shows the trace of columns that were left out".into());
        }
        if answer.statics.is_some() && !covered.has_statics {
            return Err("it shows static cells, which were not asked for".into());
        }
        let Some(state) = world.oracle.keys.get(&expectation.key) else {
            return if answer.is_empty() { Ok(()) } else { Err("it shows a key that nobody wrote".into()) };
        };
        let none = Partition::default();
        let mut truth = going.known(world, (expectation, state), &none, covered.now);
        // A fallback, and a replica that has lost data, may have a part of any write.
        if going.owners_met > 0 && !expectation.is_void {
            let Covered { has_row, has_statics, columns, .. } = *covered;
            let (split, denied) = (&state.split, &self.writes.denied);
            truth.demand_whole_writes(Page { answer, has_row, has_statics, columns, split, denied });
        }
        let rows: BTreeSet<&ClusteringKey> = state.sent.rows.keys().chain(answer.rows.keys()).collect();
        let rows = rows.into_iter().filter(|row| (covered.has_row)(row)).map(At::Row);
        for at in rows.chain(covered.has_statics.then_some(At::Statics)) {
            // All columns decide whether a row exists, and whether a partition without rows does.
            let exists = match at {
                At::Row(row) => answer.rows.contains(row),
                At::Statics => answer.statics.is_some() || !answer.rows.is_empty(),
            };
            let shown = truth.judge(answer, at, covered.columns.filter(|_| exists))?;
            if let Some(denied) = shown.iter().find(|shown| self.writes.denied.contains(shown)) {
                return Err(format!("it shows operation {denied}, which was answered as not applied"));
            }
        }
        Ok(())
    }

    pub(super) fn scan(&mut self, world: &mut World, request: Request, client: usize, random: &mut Random) {
        let next = self.reads.next_scans.remove(&client).filter(|_| random.percent(85));
        let selection = next.unwrap_or_else(|| ScanSelection {
            from: ScanPosition::From(token_or(Token::MIN, random)),
            through: token_or(Token::MAX, random),
            rows_max: rows_max(random),
            rows_of_partition_max: if random.percent(25) { 1 + random.below(4) } else { usize::MAX },
            bytes_max: bytes_max(random),
            has_statics: random.percent(60),
        });
        let (Request { number, machine, level: consistency, .. }, table) = (request, table(world, EVENTS));
        world
            .trace
            .line(world.now, || format!("op {number}: scan at n{}, {consistency:?}: {selection:?}", machine + 1));
        let keys = world.oracle.keys.keys().filter(|(of, _)| *of == table.id).cloned().collect();
        self.reads.scans.insert(number, OperationState::new(world, request, Some(client), selection.clone(), keys));
        let reply = self.page_reply(number, CoordinatorAnswer::Scan);
        let ScanSelection { from, through, rows_max, rows_of_partition_max, bytes_max, has_statics } = selection;
        request.hand_over(world, None, |submitted, deadline| {
            let mut scan = RowsScan::new(table, from, through, consistency, deadline, reply);
            (scan.rows_max, scan.rows_of_partition_max) = (rows_max, rows_of_partition_max);
            (scan.bytes_max, scan.has_statics) = (bytes_max, has_statics);
            Event::ScanRows { scan, submitted }
        });
    }

    pub(super) fn scanned(&mut self, world: &mut World, number: usize, answer: CoordinatorResult<ScanRowsAnswer>) {
        let Some(going) = self.reads.scans.remove(&number) else { return };
        let page = match answer {
            Ok(page) => page,
            Err(error) => return failed(world, number, "scans of rows failed", error.as_ref()),
        };
        world.trace.count("scans of rows");
        if let Some(ScanPosition::Within { .. }) = page.next {
            world.trace.count("scans that end within a partition");
        }
        let entries = || Vec::from_iter(page.entries.iter().map(|entry| (&entry.key, entry.partition.rows.len())));
        world.trace.line(world.now, || format!("op {number}: {:?}, and on from {:?}", entries(), page.next));
        if let Err(why) = self.judge_scan(world, &going, &page) {
            world.oracle.violated(format!("scan {number}: {why}"));
        }
        if let (Some(client), Some(from)) = (going.client, page.next) {
            self.reads.next_scans.insert(client, ScanSelection { from, ..going.selection });
        }
    }

    fn judge_scan(
        &self,
        world: &World,
        going: &OperationState<ScanSelection>,
        page: &ScanRowsAnswer,
    ) -> Result<(), String> {
        let selection = &going.selection;
        if !page.entries.is_sorted_by(|one, other| decorated(&one.key) < decorated(&other.key)) {
            return Err("it is out of order".into());
        }
        let counts = || page.entries.iter().map(|entry| entry.partition.rows.len().max(1));
        if counts().sum::<usize>() > selection.rows_max || counts().any(|count| count > selection.rows_of_partition_max)
        {
            return Err("it has more rows than were wanted".into());
        }
        let none = Partition::default();
        // A key that was first written during the scan need not be shown, but must show only what was written.
        let is_new = |key: &&PartitionKey| going.expectations.iter().all(|it| it.key.1 != **key);
        let new = Vec::from_iter(page.entries.iter().map(|entry| &entry.key).filter(is_new).map(|key| Expectation {
            promised: Partition::default(),
            is_void: true,
            ..world.oracle.expect(world.now, 0, (table(world, EVENTS).id, key.clone()), &[])
        }));
        for expectation in going.expectations.iter().chain(&new) {
            let key = &expectation.key.1;
            let answer = page.entries.iter().find(|entry| entry.key == *key).map_or(&none, |entry| &entry.partition);
            let from = rows_from(&selection.from, key).filter(|_| decorated(key).token <= selection.through);
            let next = page.next.as_ref().and_then(|next| rows_from(next, key));
            let last = answer.rows.keys().next_back().filter(|_| answer.rows.len() == selection.rows_of_partition_max);
            let has_row = |row: &ClusteringKey| {
                let is_from = |bound: &Option<Bound<_>>| bound.as_ref().is_some_and(|bound| is_from(bound, row, false));
                is_from(&from) && !is_from(&next) && last.is_none_or(|last| row <= last)
            };
            let is_begun = matches!(&page.next, Some(ScanPosition::Within { key: within, .. }) if within == key);
            let has_statics = selection.has_statics && from.is_some() && (next.is_none() || is_begun);
            let covered = Covered { has_row: &has_row, has_statics, columns: None, now: page.visible_at };
            self.judge_partition(world, going, expectation, answer, &covered)
                .and_then(|()| judge_repair(world, going, expectation, answer, page.visible_at))
                .map_err(|why| format!("{key:?}: {why}"))?;
        }
        Ok(())
    }
}

/// Checks that a scan at `ALL` has left each owner with the rows that it shows of a partition.
fn judge_repair(
    world: &World,
    going: &OperationState<ScanSelection>,
    expectation: &Expectation,
    answer: &Partition,
    now: Timestamp,
) -> Result<(), String> {
    let repairs =
        going.request.level == Consistency::All && going.is_repair_blocking && going.request.is_repair_blocking(world);
    let Some(state) = world.oracle.keys.get(&expectation.key).filter(|_| repairs) else { return Ok(()) };
    let none = Partition::default();
    if going.known(world, (expectation, state), &none, now).need < expectation.ledgers.len() {
        return Ok(());
    }
    let lacks = |owner: &usize| !state.includes_unexpired(state.ever.get(owner).unwrap_or(&none), answer);
    let behind = expectation.ledgers.iter().map(|(owner, _)| *owner).find(lacks);
    behind.map_or(Ok(()), |owner| Err(format!("n{} was not repaired with {answer:?}", owner + 1)))
}

/// Whether a read that begins at `bound` comes to a row.
fn is_from(bound: &Bound<ClusteringKey>, row: &ClusteringKey, is_reverse: bool) -> bool {
    match bound {
        Bound::Unbounded => true,
        Bound::Included(first) if first == row => true,
        Bound::Included(first) | Bound::Excluded(first) => first != row && (first < row) != is_reverse,
    }
}

/// The first row of a partition that a scan from `position` reads; None if the scan begins after the partition.
fn rows_from(position: &ScanPosition, key: &PartitionKey) -> Option<Bound<ClusteringKey>> {
    match position {
        ScanPosition::From(token) => (decorated(key).token >= *token).then_some(Bound::Unbounded),
        ScanPosition::Within { key: within, from } if within == key => Some(from.clone()),
        ScanPosition::After(other) | ScanPosition::Within { key: other, .. } => {
            (decorated(key) > decorated(other)).then_some(Bound::Unbounded)
        }
    }
}

pub(super) fn decorated(key: &PartitionKey) -> DecoratedKey {
    DecoratedKey::new(Partitioner::Murmur3.token(key), key.clone())
}

/// Mostly `end`; else the token of one of the partitions.
pub(super) fn token_or(end: Token, random: &mut Random) -> Token {
    if random.percent(80) { end } else { decorated(&Target::any(random).key).token }
}

pub(super) fn rows_max(random: &mut Random) -> usize {
    let most = if random.percent(25) { 60 } else { 8 };
    1 + random.below(most)
}

fn bytes_max(random: &mut Random) -> usize {
    if random.percent(20) { 100 << random.below(7) } else { usize::MAX }
}
