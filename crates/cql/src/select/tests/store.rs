//! Tables in memory: written by statements, and read as a coordinator reads them.

use crate::{
    definitions::{self, Column, ColumnLocation, Definitions, Keyspace, Source},
    fixture,
    markers::Datum,
    modify::{self, Lists},
    moment::Moment,
    protocol::RowsMetadata,
    refusal::Refusal,
    scope::Scope,
    select::{PageRequest, Plan, Reader, RowScan, RowSearch, SelectError, prepare},
    syntax::{Statement, parse},
    system::SystemRow,
    term::Context,
};
use bytes::Bytes;
use kula_coordinator::{
    Counted, Isolation, ReadAnswer, RowSelection, RowsAnswer, ScanAnswer, ScanEntry, ScanPosition, ScanRowsAnswer,
    SearchAnswer, Snapshot, Timing, shown_siblings,
};
use kula_index::{Entry, Form, Nearest, Probe, RowList, Sought, fingerprint, put_place};
use kula_lattice::{Cell, CellId, Context as Seen, EncodedRow, Join, NewSibling, Partition, RowsBuilder, Slice};
use kula_placement::Partitioner;
use kula_schema::Table;
use kula_types::{
    Actor, ClusteringKey, ColumnId, DecoratedKey, Dot, Key, Mono, NodeId, PartitionKey, TableId, Timestamp,
};
use std::{
    borrow::Cow,
    cell::{Cell as Counter, RefCell},
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    ops::Bound,
    sync::Arc,
    time::Duration,
};

pub(super) type Row = Vec<Option<Vec<u8>>>;

#[derive(Debug)]
pub(super) struct Page {
    pub rows: Vec<Row>,
    pub next: Option<Vec<u8>>,
}

type Tables = BTreeMap<TableId, BTreeMap<DecoratedKey, Partition>>;

pub(super) struct Store {
    definitions: Definitions,
    tables: Tables,
    /// The states through which a writer takes the tables in a circle while they are read. Empty without a writer.
    moments: Vec<Tables>,
    /// For each read in turn: whether that writer goes on before it.
    pub pace: Vec<bool>,
    moment: Counter<usize>,
    last_writes: RefCell<BTreeMap<PartitionKey, Mono>>,
    /// Every write, of which some replica may still have the terms.
    versions: Vec<(TableId, DecoratedKey, Partition)>,
    computed: Vec<SystemRow>,
    pub now: Timestamp,
    writes: u64,
    /// For each read in turn, the rows that it looks at before its deadline comes, deleted ones included. Empty if no
    /// deadline ever comes.
    pub row_budget: Vec<usize>,
    pub takes_short_pages: bool,
    /// The length of a list of fingerprints; 0 if a replica has none yet.
    pub fingerprints_max: usize,
    turn: Counter<usize>,
    /// The reads so far.
    pub reads: RefCell<Vec<Read>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Read {
    Rows(RowSelection),
    Scan(RowScan),
    Bucket,
    Search,
}

pub(super) fn decorated(key: PartitionKey) -> DecoratedKey {
    DecoratedKey::new(Partitioner::Murmur3.token(&key), key)
}

impl Store {
    /// With the tables of `fixture::schema`.
    pub fn new(statements: &[&str]) -> Store {
        Store {
            definitions: Definitions::of(&fixture::schema(statements)),
            tables: BTreeMap::new(),
            moments: Vec::new(),
            pace: Vec::new(),
            moment: Counter::new(0),
            last_writes: RefCell::default(),
            versions: Vec::new(),
            computed: Vec::new(),
            now: Timestamp::from_micros(fixture::NOW).unwrap(),
            writes: 0,
            row_budget: Vec::new(),
            takes_short_pages: true,
            fingerprints_max: usize::MAX,
            turn: Counter::new(0),
            reads: RefCell::default(),
        }
    }

    /// Replaces the schema, and keeps the rows.
    pub fn redefine(&mut self, statements: &[&str]) {
        self.definitions = Definitions::of(&fixture::schema(statements));
    }

    fn scope(&self) -> Scope<'_> {
        fixture::scope(&self.definitions)
    }

    fn table(&self, name: &str) -> &Arc<definitions::Table> {
        &self.definitions.keyspace("shop").unwrap().tables[name]
    }

    fn moment(&self) -> Moment {
        Moment::new(self.now, self.writes.into(), Partitioner::Murmur3)
    }

    /// The dot of the next write, which happens a millisecond after the last.
    fn tick(&mut self) -> Dot {
        (self.writes, self.now) = (self.writes + 1, self.now.saturating_add(Duration::from_millis(1)));
        Dot::new(Actor(1), 0, self.writes).unwrap()
    }

    pub fn write(&mut self, text: &str) {
        let dot = self.tick();
        let Statement::Modification(statement) = parse(text).unwrap().statement else { panic!("{text}") };
        let plan = modify::prepare(&statement, self.scope()).unwrap_or_else(|refusal| panic!("{text}: {refusal}"));
        let context = Context { bound: &[], inputs: &[], moment: &self.moment() };
        for write in plan.writes(context, &Lists::default()).unwrap() {
            let key = decorated(write.key);
            let partition = self.tables.entry(write.table.id).or_default().entry(key.clone()).or_default();
            for change in write.changes {
                let expires = change.ttl.map(|ttl| self.now.saturating_add(ttl));
                let own = Key::of(change.timestamp.unwrap_or(self.now), dot);
                let mut delta = fixture::delta(change, own);
                for row in delta.rows.iter_mut().map(|(_, row)| row).chain(delta.statics.as_deref_mut()) {
                    let registers = row.cells.iter_mut().filter_map(|(_, cell)| cell.lww.as_mut());
                    registers.chain(&mut row.marker).for_each(|register| register.exp = expires);
                }
                self.versions.push((write.table.id, key.clone(), delta.clone()));
                partition.join(delta);
            }
        }
    }

    /// Makes the present state one of those of the writer.
    pub fn keep_moment(&mut self) {
        self.moments.push(self.tables.clone());
    }

    /// As if the write had failed, and reached only a replica that the reads ask and the searches do not.
    pub fn forget_terms_of_last_write(&mut self) {
        self.versions.pop();
    }

    /// Deals the writes in turn to these replicas. Each names only its own newest versions, except that number 3 names all.
    pub fn diverge(&mut self, reached: &[usize]) {
        let mut joined = BTreeMap::<_, Partition>::new();
        for ((table, key, delta), replica) in std::mem::take(&mut self.versions).into_iter().zip(reached.iter().cycle())
        {
            match replica {
                3 => self.versions.push((table, key, delta)),
                _ => joined.entry((table, key, replica)).or_default().join(delta),
            }
        }
        self.versions.extend(joined.into_iter().map(|((table, key, _), own)| (table, key, own.normal(None))));
    }

    /// Takes a column from a table's definition. The cells stay, as they do in storage.
    pub fn drop_column(&mut self, name: &str, column: &str) {
        let mut shop = self.definitions.keyspace("shop").unwrap().clone();
        let definitions::Table { source, mut columns, clustering, .. } = (*shop.tables[name]).clone();
        columns.retain(|other| &*other.name != column);
        let table = definitions::Table::new(("shop", name), source, columns, clustering, None);
        shop.tables.insert(name.into(), Arc::new(table));
        self.definitions.add_keyspace("shop", shop);
    }

    /// Adds a sibling to a key of the bucket.
    pub fn put(&mut self, key: &str, content_type: &str, value: &str) {
        let dot = self.tick();
        let Source::Bucket(table) = self.table("bucket").source.clone() else { panic!() };
        let body = kula_kv::envelope::seal(content_type, value.as_bytes());
        let cell = Cell::causal_put(
            &Seen::default(),
            dot,
            dot.seq() - 1,
            NewSibling { hlc: self.now, op_id: None, exp: None, body },
        );
        let delta = Partition::of_cell(ClusteringKey::default(), CellId::simple(table.value_column()), cell);
        let key = decorated(PartitionKey::copy_from(key.as_bytes()));
        self.tables.entry(table.id).or_default().entry(key).or_default().join(delta);
    }

    /// Makes the virtual table `computed.<name>` with the columns and the present rows of a table without static columns.
    pub fn compute(&mut self, name: &str) {
        let table = self.table(name).clone();
        let rows = self.select(&format!("SELECT * FROM {name}")).into_iter().rev();
        self.computed =
            rows.map(|row| SystemRow(row.into_iter().map(|value| value.map(Bytes::from)).collect())).collect();
        let column = |column: &Column| Column {
            location: if column.location.is_key() { column.location } else { ColumnLocation::Regular(ColumnId(1)) },
            ..column.clone()
        };
        let columns = table.columns.iter().map(column).collect();
        let table =
            definitions::Table::new(("computed", name), Source::Virtual, columns, table.clustering.clone(), None);
        let tables = [(name.to_string(), Arc::new(table))].into_iter().collect();
        self.definitions.add_keyspace("computed", Keyspace { tables, ..Keyspace::default() });
    }

    pub fn plan(&self, text: &str) -> Result<Plan, Refusal> {
        let parsed = parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        let Statement::Select(select) = &parsed.statement else { panic!("{text}") };
        prepare(select, self.scope())
    }

    pub fn page(
        &self,
        plan: &Plan,
        bound: &[Datum],
        size: Option<u32>,
        position: Option<&[u8]>,
    ) -> Result<Page, Refusal> {
        let (moment, metadata) = (&self.moment(), RowsMetadata::new(plan.columns.clone()));
        let page = plan.page(self, PageRequest { bound, moment, page_size: size, position, metadata });
        match futures::FutureExt::now_or_never(page).expect("no read waits") {
            Ok(page) => {
                let owned = |row: Vec<Option<&[u8]>>| row.into_iter().map(|value| value.map(<[u8]>::to_vec)).collect();
                Ok(Page { rows: page.rows.finish(None).iter().map(owned).collect(), next: page.next })
            }
            Err(SelectError::Refused(refusal)) => Err(refusal),
            Err(SelectError::Changed) => panic!("the page has not begun again"),
        }
    }

    /// The rows of all pages. Each page is asked of a plan of its own, as of another node.
    pub fn pages(&self, text: &str, size: Option<u32>) -> Result<Vec<Vec<Row>>, Refusal> {
        let (mut pages, mut position) = (Vec::new(), None);
        loop {
            let Page { rows, next } = self.page(&self.plan(text)?, &[], size, position.as_deref())?;
            // As in Cassandra, the nearest rows are always one page.
            assert!(
                size.is_none_or(|size| rows.len() <= size as usize) || text.contains(" ANN OF "),
                "{text}: {} rows",
                rows.len()
            );
            assert!(next.is_none() || (size.is_some() && next != position), "{text}: the pages do not end");
            pages.push(rows);
            position = next;
            if position.is_none() {
                return Ok(pages);
            }
        }
    }

    pub fn select(&self, text: &str) -> Vec<Row> {
        self.pages(text, None).unwrap_or_else(|refusal| panic!("{text}: {refusal}")).concat()
    }

    fn tables(&self, snapshot: Option<&Snapshot>) -> &Tables {
        let moment = snapshot.map_or(self.moment.get(), |it| usize::try_from(it.replicas[0].1).unwrap());
        self.moments.get(moment).filter(|_| !self.pace.is_empty()).unwrap_or(&self.tables)
    }

    fn partitions(&self, table: &Table) -> impl Iterator<Item = (&DecoratedKey, &Partition)> {
        self.tables(None).get(&table.id).into_iter().flatten()
    }

    fn partition(&self, table: &Table, key: PartitionKey, snapshot: Option<&Snapshot>) -> Partition {
        self.tables(snapshot).get(&table.id).and_then(|table| table.get(&decorated(key))).cloned().unwrap_or_default()
    }

    /// The snapshot of an answer, which a coordinator gives only where it must.
    fn snapshot(&self, before: Option<Arc<Snapshot>>, is_needed: bool) -> Option<Arc<Snapshot>> {
        let replicas = vec![(NodeId(Default::default()), self.moment.get() as u64)];
        before.or(is_needed.then(|| Arc::new(Snapshot { replicas, seal: Default::default(), visible_at: self.now })))
    }

    /// The writes whose terms the indexes have. Beside a writer, they have no stale ones.
    fn versions(&self) -> Cow<'_, [(TableId, DecoratedKey, Partition)]> {
        if self.pace.is_empty() {
            return Cow::Borrowed(&self.versions);
        }
        let all = self.tables(None).iter().flat_map(|(table, all)| all.iter().map(move |it| (table, it)));
        all.map(|(table, (key, partition))| (*table, key.clone(), partition.clone().normal(None))).collect()
    }

    /// Notes a read, and returns how many rows it may look at.
    fn begin(&self, read: Read) -> usize {
        self.reads.borrow_mut().push(read);
        let turn = self.turn.replace(self.turn.get() + 1);
        if turn.checked_rem(self.pace.len()).is_some_and(|at| self.pace[at]) {
            let before = self.tables(None);
            self.moment.set((self.moment.get() + 1) % self.moments.len());
            for (one, other) in [(before, self.tables(None)), (self.tables(None), before)] {
                let changed = one.iter().flat_map(|(table, all)| {
                    all.iter().filter(|(key, it)| other.get(table).and_then(|all| all.get(key)) != Some(it))
                });
                let now = Mono::from_millis(turn as u64 + 1);
                self.last_writes.borrow_mut().extend(changed.map(|(id, _)| (id.key.clone(), now)));
            }
        }
        turn.checked_rem(self.row_budget.len()).map_or(usize::MAX, |at| self.row_budget[at])
    }

    /// The rows of a selection, and where the next ones begin. `row_budget` is at least 1.
    fn gather(
        &self,
        stored: &Partition,
        selection: &RowSelection,
        row_budget: &mut usize,
    ) -> (Partition, Option<Bound<ClusteringKey>>) {
        let (mut found, next) = self.gather_decoded(stored, selection, row_budget);
        // A coordinator answers in either form.
        if !self.turn.get().is_multiple_of(3) {
            let mut rows = RowsBuilder::default();
            found.rows.iter().for_each(|(key, row)| EncodedRow::of(key.as_bytes(), row).copy_to(&mut rows));
            found.rows = rows.finish().unwrap();
        }
        (found, next)
    }

    fn gather_decoded(
        &self,
        stored: &Partition,
        selection: &RowSelection,
        row_budget: &mut usize,
    ) -> (Partition, Option<Bound<ClusteringKey>>) {
        let from = selection.from.clone().unwrap_or(Bound::Unbounded);
        let rest = match selection.is_reverse {
            true => Slice { from: Bound::Unbounded, to: from },
            false => Slice { from, to: Bound::Unbounded },
        };
        let is_wanted = |key: &&_| rest.contains(key) && selection.slices.iter().any(|slice| slice.contains(key));
        let mut keys: Vec<&ClusteringKey> = stored.rows.keys().filter(is_wanted).collect();
        if selection.is_reverse {
            keys.reverse();
        }
        let visible = stored.clone().visible(self.now);
        let mut found =
            Partition { statics: visible.statics.filter(|_| selection.has_statics), ..Partition::default() };
        let mut bytes = 0;
        for (at, key) in keys.iter().enumerate() {
            if let Some(row) = visible.rows.get(key) {
                bytes +=
                    row.cells.values().filter_map(|cell| cell.lww.as_ref()).map(|lww| lww.body.len()).sum::<usize>();
                found.rows.insert((*key).clone(), row.clone());
            }
            *row_budget -= 1;
            // A table without clustering columns has one row in a partition, after which no read goes on.
            let is_over = *row_budget == 0 || found.rows.len() >= selection.rows_max || bytes >= selection.bytes_max;
            if is_over && !key.as_bytes().is_empty() {
                // A coordinator names the place in either way.
                let following = keys.get(at + 1).filter(|_| self.turn.get().is_multiple_of(2));
                return (
                    found,
                    Some(following.map_or(Bound::Excluded((*key).clone()), |key| Bound::Included((*key).clone()))),
                );
            }
        }
        (found, None)
    }
}

impl Reader for Store {
    type Error = Infallible;

    fn page_bytes_max(&self) -> usize {
        64 << 20
    }

    fn takes_short_pages(&self) -> bool {
        self.takes_short_pages
    }

    fn isolation_clock(&self) -> Option<Mono> {
        (!self.pace.is_empty()).then(|| Mono::from_millis(self.turn.get() as u64 + 1))
    }

    /// Drops the other columns of every row, so that all tests of `SELECT` fail if a plan names too few.
    async fn read_rows(
        &self,
        table: &Arc<Table>,
        key: PartitionKey,
        selection: RowSelection,
        columns: Option<&kula_lattice::Columns>,
        isolation: Isolation,
    ) -> Result<Counted<RowsAnswer>, Infallible> {
        assert!(selection.rows_max > 0 && selection.slices.windows(2).all(|pair| pair[0].common(&pair[1]).is_void()));
        let mut row_budget = self.begin(Read::Rows(selection.clone()));
        let last_write =
            isolation.wants_last_write.then(|| self.last_writes.borrow().get(&key).copied().unwrap_or_default());
        let stored = self.partition(table, key, isolation.snapshot.as_deref());
        let (mut partition, next) = self.gather(&stored, &selection, &mut row_budget);
        let is_continued = next.is_some() && partition.rows.len() < isolation.rows_wanted;
        if let Some(columns) = columns.filter(|_| !table.has_entries()) {
            narrow(&mut partition, columns, self.now);
        }
        let timing = Timing::default();
        let page = RowsAnswer {
            partition,
            visible_at: self.now,
            next,
            acked: 1,
            rf: 1,
            has_guests: false,
            replicas: Vec::new(),
            timing,
        };
        let mut answer = Counted::new(page, 0);
        answer.snapshot = self.snapshot(isolation.snapshot, is_continued || isolation.reads_again);
        answer.last_write = last_write;
        Ok(answer)
    }

    async fn scan_rows(
        &self,
        table: &Arc<Table>,
        scan: RowScan,
        columns: Option<&kula_lattice::Columns>,
        Isolation { mut snapshot, rows_wanted, .. }: Isolation,
    ) -> Result<Counted<ScanRowsAnswer>, Infallible> {
        let mut row_budget = self.begin(Read::Scan(scan.clone()));
        let (mut entries, mut next, mut rows_left) = (Vec::new(), None, scan.rows_max);
        for (id, _) in self.partitions(table).filter(|(id, _)| id.token <= scan.through) {
            let from = match &scan.from {
                ScanPosition::From(token) if id.token >= *token => None,
                ScanPosition::Within { key, from } if *key == id.key => Some(from.clone()),
                ScanPosition::After(key) | ScanPosition::Within { key, .. } if *id > decorated(key.clone()) => None,
                _ => continue,
            };
            let selection = RowSelection {
                slices: vec![Slice::all()],
                is_reverse: false,
                from,
                rows_max: rows_left.min(scan.rows_of_partition_max),
                bytes_max: scan.bytes_max,
                has_statics: scan.has_statics,
            };
            let stored = self.partition(table, id.key.clone(), snapshot.as_deref());
            let (partition, rest) = self.gather(&stored, &selection, &mut row_budget);
            let rest = rest.filter(|_| partition.rows.len() < scan.rows_of_partition_max);
            let is_continued = scan.rows_max - rows_left + partition.rows.len() < rows_wanted;
            snapshot = self.snapshot(snapshot, is_continued).filter(|_| rest.is_some());
            if !partition.is_empty() {
                rows_left -= partition.rows.len().max(1);
                entries.push(ScanEntry { key: id.key.clone(), token: id.token, partition });
            }
            next = match rest {
                Some(from) => Some(ScanPosition::Within { key: id.key.clone(), from }),
                None => (rows_left == 0 || row_budget == 0).then(|| ScanPosition::After(id.key.clone())),
            };
            if next.is_some() {
                break;
            }
        }
        // Decoded partitions stand for the wide ones, which alone are narrowed.
        let wide = entries.iter_mut().filter(|entry| entry.partition.rows.encoded().is_none());
        for (entry, columns) in wide.zip(columns.iter().cycle()) {
            narrow(&mut entry.partition, columns, self.now);
        }
        let mut answer =
            Counted::new(ScanRowsAnswer { entries, visible_at: self.now, next, timing: Timing::default() }, 0);
        answer.snapshot = snapshot;
        Ok(answer)
    }

    async fn search_rows(
        &self,
        table: &Arc<Table>,
        RowSearch { search, after, through, count_max }: RowSearch,
    ) -> Result<Option<SearchAnswer>, Infallible> {
        let (budget, versions) = (self.begin(Read::Search), self.versions());
        if let Sought::View { ref ranges, order } = search.sought {
            let (_, view) = table.views().find(|(_, it)| it.definition.index_id() == search.index).unwrap();
            let (key, mut leading) =
                (table.view_key(view, Partitioner::function_of), kula_index::Leading::new(count_max, order));
            let is_wanted = |term: &[u8]| ranges.iter().any(|it| *it.start <= *term && *term < *it.end);
            let own =
                versions.iter().filter(|(of, id, _)| *of == table.id && (after.token..=through).contains(&id.token));
            for entry in own.flat_map(|(_, id, delta)| Entry::all_of(id.key.as_bytes(), delta)) {
                key.extract(entry, &mut Vec::new(), |term| {
                    if is_wanted(term) {
                        leading.add(term)
                    }
                });
            }
            return Ok(Some(SearchAnswer { candidates: leading.into_keys(), next: None, timing: Timing::default() }));
        }
        let index = table.indexes().map(|(_, it)| table.index(it).unwrap()).find(|it| it.id == search.index).unwrap();
        let (mut first, mut nearest) = (BTreeSet::new(), Nearest::new(count_max));
        let mut list = RowList::new(self.fingerprints_max);
        for (_, id, delta) in versions.iter().filter(|(of, id, _)| *of == table.id && id.token <= through) {
            for entry in Entry::all_of(id.key.as_bytes(), delta) {
                let mut place = Vec::new();
                put_place(entry.key, entry.row, &mut place);
                let place = DecoratedKey::new(id.token, PartitionKey(place.into()));
                let print = fingerprint(id.token, entry.row);
                index.extract(entry, &mut Vec::new(), |bytes| match (&search.sought, index.form) {
                    _ if place <= after || search.among.as_ref().is_some_and(|among| !among.contains(print)) => {}
                    (Sought::Fingerprints(_), _) if self.fingerprints_max == 0 => list.give_up(),
                    (Sought::Fingerprints(ranges), form) => {
                        let term = if matches!(form, Form::Terms(_)) { bytes } else { place.key.as_bytes() };
                        if ranges.iter().any(|range| range.contains(&term.to_vec())) {
                            list.add(print);
                        }
                    }
                    (Sought::Terms(ranges), _) => {
                        first.extend(ranges.iter().any(|range| range.contains(&bytes.to_vec())).then(|| place.clone()))
                    }
                    (Sought::Nearest(vector), Form::Vectors(similarity)) => {
                        nearest.add(Probe::new(similarity, vector).unwrap().score(bytes), place.clone())
                    }
                    (Sought::View { .. }, _) => unreachable!(),
                    (Sought::Nearest(_), Form::Terms(_)) => panic!("{index:?} has no vectors"),
                });
            }
        }
        if matches!(search.sought, Sought::Fingerprints(_)) {
            return Ok(Some(SearchAnswer {
                candidates: vec![list.into_key(through)],
                next: None,
                timing: Timing::default(),
            }));
        }
        let count = count_max.min(budget);
        let first: Vec<DecoratedKey> = first.into_iter().take(count).collect();
        let next = first.last().filter(|_| first.len() == count).cloned();
        Ok(Some(SearchAnswer { candidates: [first, nearest.into_keys()].concat(), next, timing: Timing::default() }))
    }

    async fn read_bucket(&self, table: &Arc<Table>, key: PartitionKey) -> Result<ReadAnswer, Infallible> {
        self.begin(Read::Bucket);
        let (partition, timing) = (self.partition(table, key, None), Timing::default());
        Ok(ReadAnswer { partition, visible_at: self.now, acked: 1, guests: 0, rf: 1, replicas: Vec::new(), timing })
    }

    async fn scan_bucket(
        &self,
        table: &Arc<Table>,
        after: Option<PartitionKey>,
        limit: u32,
    ) -> Result<ScanAnswer, Infallible> {
        let limit = self.begin(Read::Bucket).min(limit as usize);
        let after = after.map(decorated);
        let read: Vec<_> = self.partitions(table).filter(|(id, _)| Some(*id) > after.as_ref()).take(limit).collect();
        let next = read.last().filter(|_| read.len() == limit).map(|(id, _)| id.key.clone());
        let exists = |partition: &Partition| shown_siblings(partition, table, self.now, true).unwrap().total > 0;
        let entry = |(id, partition): (&DecoratedKey, &Partition)| {
            exists(partition).then(|| ScanEntry { key: id.key.clone(), token: id.token, partition: partition.clone() })
        };
        let entries = read.into_iter().filter_map(entry).collect();
        Ok(ScanAnswer { entries, visible_at: self.now, next, timing: Timing::default() })
    }

    async fn virtual_rows(
        &self,
        _: &definitions::Table,
        named: &crate::system::Named,
    ) -> Result<Vec<SystemRow>, Infallible> {
        let is_wanted =
            |row: &&SystemRow| named.partitions.as_ref().is_none_or(|it| it.contains(row.0[0].as_ref().unwrap()));
        Ok(self.computed.iter().filter(is_wanted).cloned().collect())
    }
}

/// Narrows rows of any size, unless the coordinator would read them again.
fn narrow(partition: &mut Partition, columns: &kula_lattice::Columns, now: Timestamp) {
    let mut narrowed = partition.clone();
    narrowed.narrow(&kula_lattice::NamedCells { whole_bytes_max: 0, ..columns.named().clone() }.into());
    narrowed.without_traces(now, true).into_iter().for_each(|narrowed| *partition = narrowed);
}
