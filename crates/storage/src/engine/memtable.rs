//! The memtable: the joined data of records that are in the log and in no table yet, in the order of tables.
//!
//! Invariants: the records of a shard are joined in the order of the log (asserted), so every record before `until` is
//! here or in tables. `heap_bytes` is the memory of values and tree nodes; it is accurate because keys are copied, and
//! a body keeps at most `PINNED_RATIO_MAX` times its own length alive.

use super::{
    arrivals::Arrivals,
    decoded_row::DecodedRow,
    encoded_row::{NewRow, StoredRow},
    page_parts::{PageParts, side},
    range_leaves::RangeLeaves,
    siblings::Siblings,
    sizes::{Item, Scope, Sizes},
    sstable::BlockTerms,
    token_map::TokenMap,
    wide_rows::WideRows,
};
use crate::limits::{FEW_ROWS_MAX, PINNED_RATIO_MAX, SIZE_NOTED_FROM, SLICE_ROWS_MAX, cells_are_wide, steps_of_page};
use bytes::Bytes;
use kula_disk::log::Position;
use kula_fault::{Mutant, planted};
use kula_lattice::{
    Body, CellId, Columns, Join, Mutation, Partition, RangeFloors, Row, RowsBuilder, Slice, SliceLimit, SlicePage,
    Slices, SortedMap,
};
use kula_types::{ClusteringKey, DecoratedKey, Key, Mono, PartitionKey, TableId, Timestamp};
use std::{collections::BTreeMap, mem, ops::Bound};

type Partitions = TokenMap<Entry>;

#[derive(Default)]
pub struct Memtable {
    tables: BTreeMap<TableId, Partitions>,
    heap_bytes: usize,
    /// Upper bound for the siblings of each cell.
    siblings_max: Siblings,
    /// The highest timestamp that has arrived in any partition.
    highest: Option<Timestamp>,
    until: Option<Position>,
    large_rows: Sizes,
}

/// A partition whose rows can be joined one by one.
#[derive(Default)]
pub(super) struct Entry {
    head: Option<Box<Head>>,
    rows: Rows,
    arrivals: Arrivals,
}

/// The parts of a partition beside its rows, which most partitions lack.
#[derive(Clone, Default)]
struct Head {
    floor: Option<Key>,
    statics: Option<Box<DecodedRow>>,
    ranges: RangeLeaves,
}

/// Effect of a join: the heap bytes of the changed parts before and after, and the most siblings that one of their
/// cells has now.
struct Joined {
    before: usize,
    after: usize,
    siblings: Siblings,
}

/// Most partitions have one row, which needs no tree.
#[derive(Default)]
enum Rows {
    #[default]
    None,
    One(StoredRow),
    Many(Box<WideRows>),
}

impl Memtable {
    /// Joins a record of the log, after which all records of the shard before `until` are joined. `encoded_bytes` is
    /// the length of the buffer that its keys and bodies are slices of, and `now` the time when it became durable.
    pub fn join(&mut self, until: Position, mutation: Mutation, encoded_bytes: usize, now: Mono) {
        assert!(self.until.is_none_or(|last| last <= until), "the records of a shard enter in log order");
        self.until = Some(until);
        let Mutation { table, token, key, delta, .. } = mutation;
        let mut new_bytes = 0;
        let entry = self.tables.entry(table).or_default().get_or_insert_with(token, key.as_bytes(), || {
            new_bytes = Partitions::entry_bytes(key.as_bytes());
            Entry::default()
        });
        let Joined { before, after, siblings } = entry.join(delta, (encoded_bytes, now), |clustering, row| {
            let key = DecoratedKey::new(token, PartitionKey::copy_from(key.as_bytes()));
            let scope = Scope::Row(clustering.map(|clustering| ClusteringKey::copy_from(clustering.as_bytes())));
            self.large_rows.insert(Item { table, key, scope }, row.value_bytes() as u64);
        });
        self.highest = self.highest.max(entry.arrivals.highest());
        self.heap_bytes = self.heap_bytes + new_bytes + after - before;
        self.siblings_max = self.siblings_max.max(siblings);
    }

    /// A page of a slice of a partition; None if the partition is unknown here.
    pub fn page(&self, table: TableId, key: &DecoratedKey, slice: &Slice, limit: SliceLimit) -> Option<SlicePage> {
        self.page_on(table, key, slice, limit, &BlockTerms::default())
    }

    /// As `page`, for the slices of the terms. Large rows may be narrowed to their columns already.
    #[inline]
    pub(super) fn page_on(
        &self,
        table: TableId,
        key: &DecoratedKey,
        slice: &Slice,
        limit: SliceLimit,
        terms: &BlockTerms,
    ) -> Option<SlicePage> {
        Some(self.entry(table, key)?.page_on(slice, limit, terms))
    }

    #[inline]
    pub(super) fn entry(&self, table: TableId, key: &DecoratedKey) -> Option<&Entry> {
        self.tables.get(&table)?.get(key)
    }

    pub(super) fn contains(&self, table: TableId, key: &DecoratedKey) -> bool {
        self.tables.get(&table).is_some_and(|partitions| partitions.get(key).is_some())
    }

    /// The highest timestamp that had arrived in this partition by `then`.
    pub fn highest_by(&self, table: TableId, key: &DecoratedKey, then: Mono) -> Option<Timestamp> {
        self.tables.get(&table)?.get(key)?.arrivals.highest_by(then)
    }

    /// The highest timestamp that has arrived in any table; None if none has.
    pub fn highest_timestamp(&self) -> Option<Timestamp> {
        self.highest
    }

    /// The highest timestamp that has arrived in a table.
    pub fn newest(&self, table: TableId) -> Option<Timestamp> {
        self.tables.get(&table)?.values().filter_map(|entry| entry.arrivals.highest()).max()
    }

    /// The partitions of a table in token order, beginning at `from`.
    pub fn scan(&self, table: TableId, from: Bound<DecoratedKey>) -> impl Iterator<Item = (DecoratedKey, Partition)> {
        self.entries(table, from).map(|(key, entry)| (key, entry.partition(&Slice::all(), None)))
    }

    /// As `scan`, but a partition of many rows, cells or range deletes that take more than `wide_bytes` is not copied, and is None.
    pub fn scan_narrow(
        &self,
        table: TableId,
        from: Bound<DecoratedKey>,
        through: kula_types::Token,
        wide_bytes: usize,
    ) -> impl Iterator<Item = (DecoratedKey, Option<Partition>)> {
        let limit = SliceLimit { bytes: wide_bytes, ..SliceLimit::NONE };
        self.entries(table, from).take_while(move |(key, _)| key.token <= through).map(move |(key, entry)| {
            let is_narrow = !entry.is_wide(wide_bytes) && entry.covered(&Slice::all(), limit).is_all();
            (key, is_narrow.then(|| entry.partition(&Slice::all(), None)))
        })
    }

    fn entries(&self, table: TableId, from: Bound<DecoratedKey>) -> impl Iterator<Item = (DecoratedKey, &Entry)> {
        let partitions = self.tables.get(&table).into_iter();
        partitions.flat_map(move |partitions| partitions.iter_from(from.clone()))
    }

    pub fn tables(&self) -> impl Iterator<Item = TableId> {
        self.tables.keys().copied()
    }

    /// Each table with its number of partitions, and its bytes as the first few of them suggest.
    pub(super) fn sizes(&self) -> impl Iterator<Item = (TableId, u64, u64)> {
        const SAMPLES: usize = 32;
        self.tables.iter().map(|(table, partitions)| {
            let sampled: usize = partitions.values().take(SAMPLES).map(|entry| entry.rows.heap_bytes()).sum();
            (*table, partitions.len() as u64, (sampled * partitions.len() / partitions.len().clamp(1, SAMPLES)) as u64)
        })
    }

    /// The token of each partition, with its table.
    pub fn tokens(&self) -> impl Iterator<Item = (TableId, kula_types::Token)> {
        self.tables.iter().flat_map(|(table, partitions)| partitions.tokens().map(|token| (*table, token)))
    }

    pub fn is_empty(&self) -> bool {
        self.until.is_none()
    }

    pub fn heap_bytes(&self) -> usize {
        self.heap_bytes
    }

    /// Frees the partitions one by one, and calls `pause` after each.
    pub(super) fn free(self, mut pause: impl FnMut()) {
        self.tables.into_values().for_each(|partitions| partitions.free(&mut pause));
    }

    /// The rows that have taken `SIZE_NOTED_FROM` bytes of memory.
    pub fn large_rows(&self) -> &Sizes {
        &self.large_rows
    }

    /// Upper bound for the siblings that a cell has here.
    pub fn siblings_max(&self) -> Siblings {
        self.siblings_max
    }

    /// All records of the shard before this position were joined, here or into earlier memtables.
    pub fn until(&self) -> Option<Position> {
        self.until
    }
}

impl Entry {
    #[inline]
    pub(super) fn page_on(&self, slice: &Slice, limit: SliceLimit, terms: &BlockTerms) -> SlicePage {
        let columns = terms.columns.as_ref();
        if let Some(slices) = &terms.slices {
            return self.page_of_slices(slice, slices, limit, columns);
        }
        let covers = self.covered(slice, limit);
        let mut partition = self.partition(&covers, columns);
        if planted(Mutant::SliceWithoutRanges) && !covers.is_all() {
            partition.ranges = RangeFloors::new();
        }
        SlicePage { partition, covers }
    }

    /// A copy for reads of a slice, which later writes do not change.
    pub(super) fn share(&self, slice: &Slice) -> Entry {
        let rows = match &self.rows {
            Rows::One(row) => Rows::One(row.clone()),
            Rows::Many(rows) if !slice.is_void() => Rows::Many(Box::new(rows.share(slice))),
            Rows::None | Rows::Many(_) => Rows::None,
        };
        Entry { head: self.head.clone(), rows, arrivals: Arrivals::default() }
    }

    /// The memory of a copy, without the leaves that it shares.
    pub(super) fn own_bytes(&self) -> usize {
        let of_head = |head: &Head| head.ranges.heap_bytes() + head.statics.as_ref().map_or(0, |row| row.heap_bytes());
        size_of::<Entry>() + self.head.as_deref().map_or(0, of_head) + self.rows.heap_bytes()
    }

    /// As `Leaves::shared_bytes`.
    pub(super) fn shared_bytes(&self) -> usize {
        if let Rows::Many(rows) = &self.rows { rows.shared_bytes() } else { 0 }
    }

    /// `note_large` gets each changed row that is or was large. `encoded_bytes` is the length of the delta's buffer.
    fn join(
        &mut self,
        delta: Partition,
        (encoded_bytes, now): (usize, Mono),
        mut note_large: impl FnMut(Option<&ClusteringKey>, &DecodedRow),
    ) -> Joined {
        let mut total = Joined { before: self.arrivals.heap_bytes(), after: 0, siblings: Siblings::default() };
        if let Some(date) = delta.highest_timestamp() {
            self.arrivals.note(now, date);
        }
        total.after += self.arrivals.heap_bytes();
        let Partition { floor, statics, ranges, rows } = delta;
        total.before += self.rows.heap_bytes();
        self.rows.drop_deleted(floor, &ranges);
        if floor.is_some() || statics.is_some() || !ranges.is_empty() {
            total.after += if self.head.is_none() { mem::size_of::<Head>() } else { 0 };
            let head = self.head.get_or_insert_default();
            head.floor.join(floor);
            if let Some(mut theirs) = statics {
                detach_row(&mut theirs, encoded_bytes);
                let row = head.statics.get_or_insert_default();
                let before = row.heap_bytes();
                row.join(*theirs);
                let after = row.heap_bytes();
                if before.max(after) as u64 >= SIZE_NOTED_FROM {
                    note_large(None, row);
                }
                (total.before, total.after) = (total.before + before, total.after + after);
            }
            total.before += head.ranges.heap_bytes();
            head.ranges.join(ranges);
            total.after += head.ranges.heap_bytes();
        }
        let joined = |held: Option<StoredRow>, new: NewRow<'_>| {
            let before = held.as_ref().map_or(0, StoredRow::heap_bytes);
            let (row, siblings) = StoredRow::joined(held, new);
            total.siblings = total.siblings.max(siblings);
            if let Some((at, row)) = row.decoded().filter(|_| before.max(row.heap_bytes()) as u64 >= SIZE_NOTED_FROM) {
                note_large(Some(at), row);
            }
            row
        };
        let detached = |(clustering, mut row)| {
            detach_row(&mut row, encoded_bytes);
            NewRow::Decoded(clustering, row)
        };
        match rows.encoded() {
            Some(rows) => self.rows.join(rows.plain_rows().map(NewRow::Plain), joined),
            None => self.rows.join(rows.into_iter().map(detached), joined),
        }
        total.after += self.rows.heap_bytes();
        total
    }

    /// Whether the sizes that are kept with the partition show it to be wide.
    fn is_wide(&self, wide_bytes: usize) -> bool {
        let has_many_cells = |row: &DecodedRow| cells_are_wide(row.cell_count(), wide_bytes);
        let is_head_wide =
            |head: &Head| head.ranges.heap_bytes() > wide_bytes || head.statics.as_deref().is_some_and(has_many_cells);
        self.head.as_deref().is_some_and(is_head_wide)
            || match &self.rows {
                Rows::None => false,
                Rows::One(row) => row.decoded().is_some_and(|(_, row)| has_many_cells(row)),
                Rows::Many(rows) => rows.count() > 1 && rows.heap_bytes() > wide_bytes,
            }
    }

    /// The part of the slice that a page covers. Range deletes have a bound of their own: there may be no row among them.
    fn covered(&self, slice: &Slice, limit: SliceLimit) -> Slice {
        if limit == SliceLimit::NONE {
            return slice.clone();
        }
        let of_rows = self.rows.covered(slice, limit);
        match self.head.as_ref().filter(|head| !head.ranges.is_empty()) {
            Some(head) => head.ranges.covered(&of_rows, steps_of_page(limit).min(SLICE_ROWS_MAX), limit.is_reverse),
            None => of_rows,
        }
    }

    fn partition(&self, slice: &Slice, columns: Option<&Columns>) -> Partition {
        let mut partition = Partition { rows: sorted(self.rows.range(slice, columns)), ..Partition::default() };
        if let Some(Head { floor, statics, ranges }) = self.head.as_deref() {
            partition.statics = statics.as_ref().map(|row| Box::new(row.copy(columns)));
            (partition.floor, partition.ranges) = (*floor, ranges.within(slice));
        }
        partition.clip(slice)
    }

    /// A page of the slices within `outer`.
    fn page_of_slices(
        &self,
        outer: &Slice,
        slices: &Slices,
        limit: SliceLimit,
        columns: Option<&Columns>,
    ) -> SlicePage {
        let (mut named, mut parts, mut covers) = (slices.within(outer), PageParts::new(limit), outer.clone());
        while let Some(slice) = if limit.is_reverse { named.next_back() } else { named.next() } {
            let covered = self.covered(&slice, parts.room());
            let is_outside = matches!(&self.rows, Rows::One(row) if side(&covered, row.clustering()).is_ne());
            let rows = if is_outside { RowsBuilder::default() } else { self.rows.range(&covered, columns) };
            parts.push(rows, self.head.as_ref().map_or_else(RangeFloors::new, |head| head.ranges.within(&covered)));
            if covered != slice || parts.is_full() {
                covers = outer.through(&covered, limit.is_reverse);
                break;
            }
        }
        let (rows, ranges) = parts.finish();
        SlicePage {
            partition: Partition { rows: sorted(rows), ranges, ..self.partition(&Slice::void(), columns) },
            covers,
        }
    }
}

fn sorted(rows: RowsBuilder) -> SortedMap<ClusteringKey, Row> {
    rows.finish().unwrap_or_else(|| unreachable!("the rows are sorted"))
}

impl Rows {
    /// As `WideRows::join`.
    fn join<'a>(
        &mut self,
        mut rows: impl ExactSizeIterator<Item = NewRow<'a>>,
        mut joined: impl FnMut(Option<StoredRow>, NewRow<'a>) -> StoredRow,
    ) {
        while let Some(new) = rows.next() {
            let mut wide = match mem::take(self) {
                Rows::None => {
                    *self = Rows::One(joined(None, new));
                    continue;
                }
                Rows::One(held) if held.clustering() == new.clustering() => {
                    *self = Rows::One(joined(Some(held), new));
                    continue;
                }
                Rows::One(other) => Box::new(WideRows::of(other, 1 + rows.len())),
                Rows::Many(wide) => wide,
            };
            wide.join(std::iter::once(new).chain(rows), joined);
            *self = Rows::Many(wide);
            return;
        }
    }

    fn heap_bytes(&self) -> usize {
        match self {
            Rows::None => 0,
            Rows::One(row) => row.heap_bytes(),
            Rows::Many(rows) => rows.heap_bytes(),
        }
    }

    /// The rows, if there are more than a page always takes.
    fn many(&self) -> Option<&WideRows> {
        if let Rows::Many(rows) = self { Some(&**rows).filter(|rows| rows.count() > FEW_ROWS_MAX) } else { None }
    }

    /// Drops what new tombstones hide in a wide partition, so that reads need not pass over it.
    fn drop_deleted(&mut self, floor: Option<Key>, ranges: &RangeFloors) {
        // Rows of counters keep their dots, so every tombstone would visit them again.
        if (floor.is_none() && ranges.is_empty()) || self.many().is_none_or(WideRows::begins_with_dots) {
            return;
        }
        let Rows::Many(rows) = self else { return };
        let ends = ranges.iter().skip(1).map(|(next, _)| Bound::Excluded(&next[..]));
        let ranges = ranges.iter().zip(ends.chain([Bound::Unbounded]));
        let ranges = ranges.map(|((start, floor), end)| ((Bound::Included(&start[..]), end), floor));
        for (range, floor) in ranges.chain([((Bound::Unbounded, Bound::Unbounded), floor)]).filter(|it| it.1.is_some())
        {
            rows.drop_below(range, floor);
        }
    }

    /// The part of the slice that a page covers.
    fn covered(&self, slice: &Slice, limit: SliceLimit) -> Slice {
        match self.many().filter(|_| !slice.is_void() && !slice.is_row()) {
            Some(rows) => rows.covered(slice, limit),
            None => slice.clone(),
        }
    }

    /// The rows of a slice, and perhaps an only row outside it that is encoded.
    fn range(&self, slice: &Slice, columns: Option<&Columns>) -> RowsBuilder {
        let mut found = RowsBuilder::default();
        match self {
            Rows::One(row) if row.decoded().is_none_or(|(at, _)| slice.contains(at)) => {
                row.copy_to(&mut found, columns)
            }
            Rows::Many(rows) if !slice.is_void() => found = rows.range(slice, columns),
            Rows::None | Rows::One(_) | Rows::Many(_) => {}
        }
        found
    }
}

/// Copies parts that are small compared to their buffer, so that they do not keep all of it alive.
pub(super) fn detach_row(row: &mut Row, encoded_bytes: usize) {
    let pins = |bytes: &Bytes| !bytes.is_empty() && bytes.len().saturating_mul(PINNED_RATIO_MAX) < encoded_bytes;
    let detach_body = |body: &mut Body| match body {
        Body::Full(bytes) if pins(bytes) => *bytes = kula_lattice::entry::copy_of(bytes),
        Body::Full(_) | Body::Absent(_) => {}
    };
    if let Some(marker) = &mut row.marker {
        detach_body(&mut marker.body);
    }
    if row.cells.keys().any(|id| pins(&id.path)) {
        let copied = mem::take(&mut row.cells)
            .into_iter()
            .map(|(id, cell)| (CellId { column: id.column, path: Bytes::copy_from_slice(&id.path) }, cell));
        row.cells = copied.collect();
    }
    for (_, cell) in row.cells.iter_mut() {
        if let Some(lww) = &mut cell.lww {
            detach_body(&mut lww.body);
        }
        for (_, live) in cell.dots.iter_mut().flat_map(|dots| dots.live.iter_mut()) {
            detach_body(&mut live.body);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_lattice::Cell;
    use kula_testkit::lattice;
    use kula_types::{Actor, ColumnId, Dot, Timestamp, Token};
    use proptest::prelude::*;

    const TABLE: TableId = TableId([1; 16]);

    fn key(bytes: &[u8]) -> DecoratedKey {
        DecoratedKey::new(Token(1), PartitionKey::copy_from(bytes))
    }

    fn read(memtable: &Memtable, key: &DecoratedKey, slice: &Slice) -> Option<Partition> {
        memtable.page(TABLE, key, slice, SliceLimit::NONE).map(|page| page.partition)
    }

    fn join(memtable: &mut Memtable, sequence: u64, delta: Partition) {
        let mid = Dot::new(Actor(1), 0, sequence).unwrap();
        let mutation =
            Mutation { table: TABLE, token: Token(1), key: key(b"k").key, mid, previous: sequence - 1, delta };
        let encoded = mutation.encode();
        let decode = if sequence.is_multiple_of(3) { Mutation::decode } else { Mutation::decode_lazily };
        let position = Position { segment: 1, offset: u32::try_from(sequence).unwrap() };
        memtable.join(position, decode(&encoded).unwrap(), encoded.len(), Mono::from_millis(sequence));
    }

    fn put(row: u32, sequence: u64, body: Vec<u8>) -> Partition {
        let at = Key::of(Timestamp::from_micros(1).unwrap(), Dot::new(Actor(1), 0, sequence).unwrap());
        let cell = Cell::put(at, None, Bytes::from(body));
        let clustering = ClusteringKey::copy_from(&row.to_be_bytes());
        Partition::of_cell(clustering, CellId::simple(ColumnId(1)), cell)
    }

    /// The bytes of a memtable with this one partition.
    fn measured(entry: &Entry) -> usize {
        let head = entry.head.as_ref().map_or(0, |_| size_of::<Head>());
        Partitions::entry_bytes(b"k") + entry.arrivals.heap_bytes() + head + entry.own_bytes() - size_of::<Entry>()
    }

    proptest! {
        #![proptest_config(kula_testkit::property())]

        /// However few or many its rows, in whatever form they are kept.
        #[test]
        fn a_slice_is_the_clip_of_the_join(
            history in lattice::history(12),
            slice in lattice::slice(),
            rows in prop_oneof![Just(0u32), Just(100)],
        ) {
            let mut memtable = Memtable::default();
            let mut whole = Partition::default();
            let wide = (0..rows).map(|row| put(row, u64::from(row) + 1, vec![7]));
            for (sequence, delta) in (1..).zip(wide.chain(history.deltas().cloned())) {
                whole.join(delta.clone());
                let _reader = memtable.entry(TABLE, &key(b"k")).map(|entry| entry.share(&slice));
                join(&mut memtable, sequence, delta);
                prop_assert_eq!(memtable.heap_bytes(), measured(memtable.entry(TABLE, &key(b"k")).unwrap()));
            }
            let found = read(&memtable, &key(b"k"), &slice).unwrap_or_default();
            let digest = |partition: Partition| partition.pruned().digest(None);
            prop_assert_eq!(digest(found), digest(whole.clip(&slice)));
            prop_assert!(read(&memtable, &key(b"other"), &slice).is_none());
        }

        /// Bodies are compared too, which a digest leaves out.
        #[test]
        fn an_only_row_is_the_join_of_its_writes(history in lattice::history(12)) {
            let mut by_position: BTreeMap<ClusteringKey, (Memtable, Partition)> = BTreeMap::new();
            let rows = history.deltas().flat_map(|delta| delta.clone().pruned().rows);
            for (sequence, (position, row)) in (1..).zip(rows) {
                let (memtable, whole) = by_position.entry(position.clone()).or_default();
                let delta = Partition::of_row(position, row);
                whole.join(delta.clone());
                join(memtable, sequence, delta);
                prop_assert_eq!(read(memtable, &key(b"k"), &Slice::all()).unwrap().normal(None), whole.clone().normal(None));
            }
        }
    }

    #[test]
    fn overwriting_does_not_grow_what_is_counted_and_rows_do() {
        let mut memtable = Memtable::default();
        join(&mut memtable, 1, put(0, 1, vec![0; 1_000]));
        let one = memtable.heap_bytes();
        assert!((1_000..3_000).contains(&one), "{one}");
        for sequence in 2..100 {
            join(&mut memtable, sequence, put(0, sequence, vec![0; 1_000]));
        }
        assert_eq!(memtable.heap_bytes(), one);
        for sequence in 100..200 {
            join(&mut memtable, sequence, put(u32::try_from(sequence).unwrap(), sequence, vec![0; 1_000]));
        }
        assert!(memtable.heap_bytes() > 100 * 1_000 + one && memtable.heap_bytes() < 100 * 3_000 + one);
    }

    #[test]
    fn a_row_that_was_encoded_is_counted_like_one_that_never_was() {
        let counted = |deltas: &[&Partition]| {
            let mut memtable = Memtable::default();
            (1..).zip(deltas).for_each(|(sequence, delta)| join(&mut memtable, sequence, Partition::clone(delta)));
            memtable.heap_bytes()
        };
        let (small, large, other) = (put(0, 1, vec![0; 10]), put(0, 2, vec![0; 5_000]), put(1, 3, vec![0; 5_000]));
        assert_eq!(counted(&[&small, &small]), counted(&[&small]));
        assert_eq!(counted(&[&small, &large]), counted(&[&large]));
        assert_eq!(counted(&[&small, &other]), counted(&[&other, &small]));
    }

    #[test]
    fn a_small_value_does_not_keep_a_large_neighbour_alive() {
        let mut both = put(1, 1, vec![1; 10]);
        both.join(put(2, 1, vec![2; 100_000]));
        let mutation = Mutation {
            table: TABLE,
            token: Token(1),
            key: key(b"k").key,
            mid: Dot::new(Actor(1), 0, 1).unwrap(),
            previous: 0,
            delta: both,
        };
        let encoded = mutation.encode();
        let decoded = Mutation::decode(&encoded).unwrap();
        let mut memtable = Memtable::default();
        memtable.join(Position { segment: 1, offset: 1 }, decoded, encoded.len(), Mono::default());
        let body_of = |memtable: &Memtable, row: u32| {
            let slice = Slice::row(ClusteringKey::copy_from(&row.to_be_bytes()));
            let partition = read(memtable, &key(b"k"), &slice).unwrap();
            let row = partition.rows.values().next().unwrap();
            let lww = row.cells.values().next().unwrap().lww.clone().unwrap();
            lww.body.bytes().unwrap().clone()
        };
        let range = encoded.as_ptr_range();
        assert!(!range.contains(&body_of(&memtable, 1).as_ptr()));
        assert!(range.contains(&body_of(&memtable, 2).as_ptr()), "what is most of its mutation is not copied");
    }

    #[test]
    #[should_panic(expected = "log order")]
    fn records_out_of_order_are_our_own_mistake() {
        let mut memtable = Memtable::default();
        join(&mut memtable, 2, put(0, 2, vec![1]));
        join(&mut memtable, 1, put(0, 1, vec![1]));
    }
}
