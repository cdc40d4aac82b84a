//! The statistics of a table: bounds, counts, and the lengths and checksums of its files.
#![doc = include_str!("../../../../../docs/format/sstable-statistics.md")]

use super::{
    super::siblings::Siblings,
    error::{DamageKind, TokenSpan},
    frame::FILE_HEADER_BYTES,
    name::FileId,
    slots,
    varint::ReadVarint,
};
use bytes::Bytes;
use kula_disk::log::Position;
use kula_lattice::{
    Body, Cell, Dots, Lww, PartValue, Partition, RangeFloors, Row, RowPart, Slot,
    codec::{put_bytes, put_varint},
};
use kula_types::{
    ClusteringKey, Cursor, DecoratedKey, Horizon, Key, PartitionKey, TableId, Timestamp, Token, limits::KEY_BYTES_MAX,
};

/// Tokens of 64 bits, whichever partitioner made them (ADR 3).
const TOKENS_OF_64_BITS: u8 = 1;
const FLAG_CAUSAL: u8 = 1;
const FLAG_COUNTERS: u8 = 2;
const FLAG_LOG: u8 = 4;
const FLAG_SIBLINGS: u8 = 8;
const FLAG_SLOTS: u8 = 16;
const FLAG_CEILING: u8 = 32;
/// Stands for "no timestamp". No valid timestamp is i64::MIN.
const NO_TIMESTAMP: i64 = i64::MIN;
/// Reserved space for the epoch of seals (`docs/mechanism/cell.md`, "Garbage collection").
const RESERVED: [u8; 4] = [0; 4];
const BELOW_ALL: Horizon = Horizon { epoch: 0, date: Timestamp::MIN };
/// Powers of two that a size of 64 bits can have.
const SIZES_MAX: usize = 64;

/// The lowest and the highest timestamp, both inclusive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TimestampSpan {
    pub lowest: Timestamp,
    pub highest: Timestamp,
}

/// Positions of the first and the last commit log record in a table. Records between them may belong to other shards or
/// tables.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogSpan {
    pub first: Position,
    pub last: Position,
}

/// Length and checksum of a component's whole file: CRC-32C, and since format 2 for `Data.db` CRC-32.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ComponentDigest {
    pub bytes: u64,
    pub crc: u32,
}

/// The contents of `Statistics.db`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Statistics {
    pub table: TableId,
    pub partitions: u64,
    pub rows: u64,
    pub cells: u64,
    /// Number of data blocks.
    pub blocks: u64,
    /// Data bytes before compression.
    pub plain_bytes: u64,
    /// Timestamps of registers, markers and siblings; None if there are none.
    pub values: Option<TimestampSpan>,
    /// Timestamps of floors of all levels; None if there are none.
    pub floors: Option<TimestampSpan>,
    /// Whether a cell has dots. Then no read may skip the table because of its timestamps (`docs/mechanism/cell.md`).
    pub has_causal: bool,
    /// Whether a cell is a counter. None is written yet.
    pub has_counters: bool,
    pub log: Option<LogSpan>,
    pub first: DecoratedKey,
    pub last: DecoratedKey,
    pub data: ComponentDigest,
    pub index: ComponentDigest,
    pub filter: ComponentDigest,
    pub format: Format,
}

/// The statistics that differ between the formats.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Format {
    /// The last block of `Index.db`, at this offset, stands for the `Summary.db` of format 2.
    V1 {
        index_top: u64,
    },
    V2 {
        summary: ComponentDigest,
        compression_info: ComponentDigest,
        contents: Box<Contents>,
    },
}

/// The statistics of the entries, which exist since format 2.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Contents {
    /// The earliest and the latest expiry of a body; None if no body expires.
    pub expiries: Option<TimestampSpan>,
    /// Number of bodies that never expire.
    pub lasting_bodies: u64,
    /// Clustering keys of the rows; None if there are no rows. Range deletes may reach further.
    pub clustering: Option<ClusteringSpan>,
    /// Number of floors on all levels.
    pub floor_count: u64,
    /// Number of bodies that were dropped after they expired.
    pub stubs: u64,
    /// Number of cells that remember dots of replaced siblings.
    pub dead_dots: u64,
    /// Upper bound for the siblings of each cell. None if no cell has dots, and for tables from before they were
    /// counted.
    pub siblings_max: Option<Siblings>,
    pub partition_sizes: PartitionSizes,
    /// The slots in use, in order; None before format 3.
    pub slots: Option<Vec<Slot>>,
    /// The lowest epoch and the earliest date of a horizon that has all data below it; None before format 3.
    pub ceiling: Option<Horizon>,
}

/// The lowest and the highest clustering key, both inclusive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusteringSpan {
    pub lowest: ClusteringKey,
    pub highest: ClusteringKey,
}

/// Number of partitions by size in `Data.db` before compression: the entry at index n counts sizes from 2^n bytes to
/// below 2^(n+1). The last entry is not 0.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PartitionSizes(Vec<u64>);

/// The entry of a table in a manifest, by which stale or swapped files are recognized: it has the checksum of the
/// statistics, which in turn have the lengths and checksums of the other components.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SstableMeta {
    pub file: FileId,
    pub generation: u64,
    pub table: TableId,
    pub data_bytes: u64,
    pub index_bytes: u64,
    pub filter_bytes: u64,
    pub statistics_bytes: u64,
    /// CRC-32C of the whole `Statistics.db`.
    pub statistics_crc: u32,
    pub first: Token,
    pub last: Token,
}

impl Statistics {
    /// The highest timestamp of the values and floors in the table; None if it has neither.
    pub fn highest_timestamp(&self) -> Option<Timestamp> {
        let highest = |span: &Option<TimestampSpan>| span.map(|span| span.highest);
        highest(&self.values).max(highest(&self.floors))
    }

    /// Upper bound for the siblings that a cell has in this table. Tables from before they were counted have none, until
    /// they are merged: otherwise each overwrite would read them.
    pub fn siblings_max(&self) -> Siblings {
        self.contents().and_then(|contents| contents.siblings_max).unwrap_or_default()
    }

    /// Returns None for a table of format 1.
    pub fn contents(&self) -> Option<&Contents> {
        match &self.format {
            Format::V1 { .. } => None,
            Format::V2 { contents, .. } => Some(contents),
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(256);
        out.extend_from_slice(&self.table.0);
        let flag = |set: bool, flag: u8| if set { flag } else { 0 };
        let flags = flag(self.has_causal, FLAG_CAUSAL)
            | flag(self.has_counters, FLAG_COUNTERS)
            | flag(self.log.is_some(), FLAG_LOG)
            | flag(self.contents().is_some_and(|contents| contents.siblings_max.is_some()), FLAG_SIBLINGS)
            | flag(self.contents().is_some_and(|contents| contents.slots.is_some()), FLAG_SLOTS)
            | flag(self.contents().is_some_and(|contents| contents.ceiling.is_some()), FLAG_CEILING);
        out.extend_from_slice(&[TOKENS_OF_64_BITS, flags]);
        for count in [self.partitions, self.rows, self.cells, self.blocks, self.plain_bytes] {
            out.extend_from_slice(&count.to_le_bytes());
        }
        put_timestamp_span(self.values, &mut out);
        put_timestamp_span(self.floors, &mut out);
        for position in self.log.iter().flat_map(|log| [log.first, log.last]) {
            out.extend_from_slice(&position.segment.to_le_bytes());
            out.extend_from_slice(&position.offset.to_le_bytes());
        }
        for DecoratedKey { token, key } in [&self.first, &self.last] {
            out.extend_from_slice(&token.to_ordered_bytes());
            put_bytes(key.as_bytes(), &mut out);
        }
        if let Format::V2 { contents, .. } = &self.format {
            out.extend_from_slice(&RESERVED);
            contents.encode(&mut out);
        }
        let put_digest = |digest: &ComponentDigest, out: &mut Vec<u8>| {
            out.extend_from_slice(&digest.bytes.to_le_bytes());
            out.extend_from_slice(&digest.crc.to_le_bytes());
        };
        [&self.data, &self.index, &self.filter].into_iter().for_each(|digest| put_digest(digest, &mut out));
        match &self.format {
            Format::V1 { index_top } => out.extend_from_slice(&index_top.to_le_bytes()),
            Format::V2 { summary, compression_info, .. } => {
                [summary, compression_info].into_iter().for_each(|digest| put_digest(digest, &mut out));
            }
        }
        out
    }

    /// Reads the statistics of a table of this format version.
    pub(super) fn decode(version: u16, bytes: &[u8]) -> Result<Self, DamageKind> {
        let mut fields = Cursor::new(bytes);
        let table = TableId(fields.array()?);
        let (partitioner, flags) = (fields.u8()?, fields.u8()?);
        let known_flags = FLAG_CAUSAL
            | FLAG_COUNTERS
            | FLAG_LOG
            | match version {
                1 => 0,
                2 => FLAG_SIBLINGS,
                _ => FLAG_SIBLINGS | FLAG_SLOTS | FLAG_CEILING,
            };
        if partitioner != TOKENS_OF_64_BITS || flags & !known_flags != 0 {
            return Err(DamageKind::Unsupported);
        }
        let (partitions, rows) = (fields.u64()?, fields.u64()?);
        let (cells, blocks, plain_bytes) = (fields.u64()?, fields.u64()?, fields.u64()?);
        let (values, floors) = (timestamp_span(&mut fields)?, timestamp_span(&mut fields)?);
        let log = if flags & FLAG_LOG != 0 { Some(log_span(&mut fields)?) } else { None };
        let (first, last) = (partition_bound(&mut fields)?, partition_bound(&mut fields)?);
        let contents = match version {
            1 => None,
            _ if fields.array()? != RESERVED => return Err(DamageKind::Unsupported),
            _ => Some(Box::new(Contents::decode(partitions, rows, flags, &mut fields)?)),
        };
        let [data, index, filter] =
            [component_digest(&mut fields)?, component_digest(&mut fields)?, component_digest(&mut fields)?];
        let format = match contents {
            None => Format::V1 { index_top: fields.u64()? },
            Some(contents) => Format::V2 {
                summary: component_digest(&mut fields)?,
                compression_info: component_digest(&mut fields)?,
                contents,
            },
        };
        if !fields.is_at_end() {
            return Err(DamageKind::LeftOver);
        }
        let header = FILE_HEADER_BYTES as u64;
        let has_top = match format {
            Format::V1 { index_top } => header < index_top && index_top < index.bytes,
            Format::V2 { .. } => true,
        };
        let bounds = first <= last && (partitions == 1) == (first == last);
        let counts = partitions > 0 && blocks > 0 && data.bytes > header;
        if !has_top || !bounds || !counts {
            return Err(DamageKind::Contradiction);
        }
        let (has_causal, has_counters) = (flags & FLAG_CAUSAL != 0, flags & FLAG_COUNTERS != 0);
        Ok(Statistics {
            table,
            partitions,
            rows,
            cells,
            blocks,
            plain_bytes,
            values,
            floors,
            has_causal,
            has_counters,
            log,
            first,
            last,
            data,
            index,
            filter,
            format,
        })
    }
}

impl Contents {
    fn encode(&self, out: &mut Vec<u8>) {
        put_timestamp_span(self.expiries, out);
        for count in [self.lasting_bodies, self.floor_count, self.stubs, self.dead_dots] {
            out.extend_from_slice(&count.to_le_bytes());
        }
        if let Some(Siblings { count, bytes }) = self.siblings_max {
            put_varint(count as u64, out);
            put_varint(bytes as u64, out);
        }
        for key in self.clustering.iter().flat_map(|span| [&span.lowest, &span.highest]) {
            put_bytes(key.as_bytes(), out);
        }
        self.partition_sizes.encode(out);
        self.slots.iter().for_each(|used| slots::encode(used, out));
        if let Some(Horizon { epoch, date }) = self.ceiling {
            out.extend_from_slice(&epoch.to_le_bytes());
            out.extend_from_slice(&date.micros().to_le_bytes());
        }
    }

    fn decode(partitions: u64, rows: u64, flags: u8, fields: &mut Cursor) -> Result<Self, DamageKind> {
        let expiries = timestamp_span(fields)?;
        let [lasting_bodies, floor_count, stubs, dead_dots] =
            [fields.u64()?, fields.u64()?, fields.u64()?, fields.u64()?];
        let siblings_max = if flags & FLAG_SIBLINGS != 0 {
            Some(Siblings { count: fields.length()?, bytes: fields.length()? })
        } else {
            None
        };
        let clustering = if rows == 0 { None } else { Some(clustering_span(fields)?) };
        let partition_sizes = PartitionSizes::decode(fields)?;
        if partition_sizes.partitions() != Some(partitions) {
            return Err(DamageKind::Contradiction);
        }
        Ok(Contents {
            expiries,
            lasting_bodies,
            clustering,
            floor_count,
            stubs,
            dead_dots,
            siblings_max,
            partition_sizes,
            slots: (flags & FLAG_SLOTS != 0).then(|| slots::decode(fields)).transpose()?,
            ceiling: (flags & FLAG_CEILING != 0).then(|| horizon(fields)).transpose()?,
        })
    }
}

impl PartitionSizes {
    pub fn iter(&self) -> impl Iterator<Item = u64> {
        self.0.iter().copied()
    }

    pub(super) fn add(&mut self, bytes: u64) {
        let power = usize::try_from(bytes.max(1).ilog2()).unwrap_or(0);
        if self.0.len() <= power {
            self.0.resize(power + 1, 0);
        }
        self.0[power] += 1;
    }

    /// The number of partitions; None if it is none that a table can have.
    fn partitions(&self) -> Option<u64> {
        self.0.iter().try_fold(0u64, |sum, count| sum.checked_add(*count))
    }

    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(self.0.len() as u64, out);
        self.0.iter().for_each(|count| put_varint(*count, out));
    }

    fn decode(fields: &mut Cursor) -> Result<Self, DamageKind> {
        let count = fields.length()?;
        if count > SIZES_MAX {
            return Err(DamageKind::Truncated);
        }
        let sizes = (0..count).map(|_| fields.varint()).collect::<Result<Vec<_>, _>>()?;
        if sizes.last() == Some(&0) { Err(DamageKind::Contradiction) } else { Ok(PartitionSizes(sizes)) }
    }
}

fn put_timestamp_span(span: Option<TimestampSpan>, out: &mut Vec<u8>) {
    let (lowest, highest) =
        span.map_or((NO_TIMESTAMP, NO_TIMESTAMP), |span| (span.lowest.micros(), span.highest.micros()));
    out.extend_from_slice(&lowest.to_le_bytes());
    out.extend_from_slice(&highest.to_le_bytes());
}

fn clustering_span(fields: &mut Cursor) -> Result<ClusteringSpan, DamageKind> {
    let mut key = || {
        let length = fields.length()?;
        if length > KEY_BYTES_MAX {
            Err(DamageKind::Truncated)
        } else {
            Ok(ClusteringKey::copy_from(fields.take(length)?))
        }
    };
    let (lowest, highest) = (key()?, key()?);
    if lowest <= highest { Ok(ClusteringSpan { lowest, highest }) } else { Err(DamageKind::Contradiction) }
}

fn timestamp_span(fields: &mut Cursor) -> Result<Option<TimestampSpan>, DamageKind> {
    let (lowest, highest) = (fields.i64()?, fields.i64()?);
    match (Timestamp::from_micros(lowest), Timestamp::from_micros(highest)) {
        (Err(_), Err(_)) => Ok(None),
        (Ok(lowest), Ok(highest)) if lowest <= highest => Ok(Some(TimestampSpan { lowest, highest })),
        (Ok(_) | Err(_), Ok(_) | Err(_)) => Err(DamageKind::Contradiction),
    }
}

fn horizon(fields: &mut Cursor) -> Result<Horizon, DamageKind> {
    let (epoch, micros) = (fields.u32()?, fields.i64()?);
    Ok(Horizon { epoch, date: Timestamp::from_micros(micros).map_err(|_| DamageKind::Contradiction)? })
}

fn log_span(fields: &mut Cursor) -> Result<LogSpan, DamageKind> {
    let first = Position { segment: fields.u64()?, offset: fields.u32()? };
    let last = Position { segment: fields.u64()?, offset: fields.u32()? };
    if first <= last { Ok(LogSpan { first, last }) } else { Err(DamageKind::Contradiction) }
}

fn partition_bound(fields: &mut Cursor) -> Result<DecoratedKey, DamageKind> {
    let token = Token::from_ordered_bytes(fields.array()?);
    let length = fields.length()?;
    if length > KEY_BYTES_MAX {
        return Err(DamageKind::Truncated);
    }
    Ok(DecoratedKey::new(token, PartitionKey::copy_from(fields.take(length)?)))
}

fn component_digest(fields: &mut Cursor) -> Result<ComponentDigest, DamageKind> {
    Ok(ComponentDigest { bytes: fields.u64()?, crc: fields.u32()? })
}

impl SstableMeta {
    pub const ENCODED_BYTES: usize = 92;

    pub fn tokens(&self) -> TokenSpan {
        TokenSpan { first: self.first, last: self.last }
    }

    /// The files of these SSTables, for many lookups: a shard with a thousand tables has several thousand.
    pub(crate) fn files(metas: &[SstableMeta]) -> kula_types::Set<FileId> {
        metas.iter().map(|meta| meta.file).collect()
    }

    /// Encodes the entry for a manifest: little-endian fields in the order of the struct, and tokens in their
    /// order-preserving form.
    pub fn to_bytes(&self) -> [u8; Self::ENCODED_BYTES] {
        let mut out = [0; Self::ENCODED_BYTES];
        out[..16].copy_from_slice(&self.file.0);
        out[16..24].copy_from_slice(&self.generation.to_le_bytes());
        out[24..40].copy_from_slice(&self.table.0);
        let lengths = [self.data_bytes, self.index_bytes, self.filter_bytes, self.statistics_bytes];
        for (field, length) in out[40..72].chunks_exact_mut(8).zip(lengths) {
            field.copy_from_slice(&length.to_le_bytes());
        }
        out[72..76].copy_from_slice(&self.statistics_crc.to_le_bytes());
        out[76..84].copy_from_slice(&self.first.to_ordered_bytes());
        out[84..].copy_from_slice(&self.last.to_ordered_bytes());
        out
    }

    /// Decodes the bytes of `to_bytes`. Returns None if they are invalid.
    pub fn from_bytes(bytes: &[u8; Self::ENCODED_BYTES]) -> Option<Self> {
        let mut fields = Cursor::new(bytes);
        let mut read = || -> Result<Self, DamageKind> {
            Ok(SstableMeta {
                file: FileId(fields.array()?),
                generation: fields.u64()?,
                table: TableId(fields.array()?),
                data_bytes: fields.u64()?,
                index_bytes: fields.u64()?,
                filter_bytes: fields.u64()?,
                statistics_bytes: fields.u64()?,
                statistics_crc: fields.u32()?,
                first: Token::from_ordered_bytes(fields.array()?),
                last: Token::from_ordered_bytes(fields.array()?),
            })
        };
        read().ok().filter(|meta| meta.first <= meta.last)
    }

    /// Bytes on disk, without the small files of format 2, which take less than a thousandth.
    pub fn bytes(&self) -> u64 {
        [self.data_bytes, self.index_bytes, self.filter_bytes, self.statistics_bytes]
            .into_iter()
            .fold(0, u64::saturating_add)
    }
}

/// Collects the statistics while a table is written.
#[derive(Default, Clone, PartialEq, Eq, Debug)]
pub(super) struct Tally {
    pub partitions: u64,
    pub rows: u64,
    pub cells: u64,
    pub values: Option<TimestampSpan>,
    pub floors: Option<TimestampSpan>,
    pub has_causal: bool,
    pub contents: Contents,
    /// The last range of the last piece of a partition. The next piece may go on with it.
    pub last_range: Option<RangeEnd>,
}

/// The floor of a range of rows, and where the range ends.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct RangeEnd {
    floor: Key,
    end: Bytes,
}

impl Tally {
    /// Counts a partition, or a piece of one. `begins` marks the first piece.
    pub fn observe(&mut self, partition: &Partition, begins: bool) {
        self.partitions += u64::from(begins);
        self.floor(partition.floor);
        self.ranges(&partition.ranges, begins);
        if let Some(statics) = &partition.statics {
            self.row(statics);
        }
        let has_statics = partition.statics.as_ref().is_some_and(|row| !row.is_bottom());
        if partition.floor.is_some() || has_statics || !partition.ranges.is_empty() {
            self.slot(Slot::Head);
        }
        let mut span = None;
        for (clustering, row) in partition.rows.unless_encoded().iter().filter(|(_, row)| !row.is_bottom()) {
            self.rows += 1;
            self.row(row);
            self.slots_of(row);
            span = Some((span.map_or(clustering.as_bytes(), |(lowest, _)| lowest), clustering.as_bytes()));
        }
        if let Some(rows) = partition.rows.encoded() {
            self.rows += rows.rows().len() as u64;
            rows.for_each_new_part(|part, further_cells| self.part(part, further_cells as u64));
            span = rows.rows().next().zip(rows.rows().next_back()).map(|(first, last)| (first.0, last.0));
            if self.has_causal {
                self.contents.siblings_max.get_or_insert_default();
            }
        }
        if let Some((lowest, highest)) = span {
            widen_clustering(&mut self.contents.clustering, lowest, highest);
        }
    }

    fn slot(&mut self, slot: Slot) {
        slots::add(self.contents.slots.get_or_insert_default(), slot);
    }

    fn slots_of(&mut self, row: &Row) {
        row.floor.iter().for_each(|_| self.slot(Slot::RowFloor));
        row.marker.iter().for_each(|_| self.slot(Slot::Marker));
        row.collections.keys().for_each(|column| self.slot(Slot::Collection(*column)));
        for (id, cell) in row.cells.iter() {
            let (value, floor) = Slot::of_cell(id.column, &id.path);
            cell.lww.iter().for_each(|_| self.slot(value));
            cell.floor.iter().for_each(|_| self.slot(floor));
        }
    }

    /// The `further_cells` have values like this one, in slots that are counted already.
    #[inline]
    fn part(&mut self, RowPart { slot, key, value, begins_cell }: RowPart, further_cells: u64) {
        self.cells += u64::from(begins_cell) + further_cells;
        self.slot(slot);
        match value {
            Some(PartValue { exp, is_stub }) => {
                widen(&mut self.values, key.ts());
                self.expiry(is_stub, exp);
                self.contents.lasting_bodies += if exp.is_none() { further_cells } else { 0 };
                self.raise_ceiling(key);
            }
            None => self.floor(Some(key)),
        }
    }

    /// Counts a range once that lies in several pieces.
    fn ranges(&mut self, ranges: &RangeFloors, begins: bool) {
        let (mut before, mut open) = (self.last_range.take().filter(|_| !begins), None);
        for (start, floor) in ranges.iter() {
            let goes_on = before.take().is_some_and(|range| range.end == start && Some(range.floor) == floor);
            if !goes_on {
                self.floor(floor);
            }
            self.last_range = open.filter(|_| floor.is_none()).map(|floor| RangeEnd { floor, end: start.clone() });
            open = floor;
        }
    }

    fn row(&mut self, row: &Row) {
        self.floor(row.floor);
        row.collections.values().for_each(|floor| self.floor(Some(*floor)));
        self.register(&row.marker);
        for cell in row.cells.values().filter(|cell| !cell.is_bottom()) {
            self.cells += 1;
            self.cell(cell);
        }
        if self.has_causal {
            let siblings_max = self.contents.siblings_max.get_or_insert_default();
            *siblings_max = siblings_max.max(Siblings::most_in_row(row));
        }
    }

    fn cell(&mut self, cell: &Cell) {
        self.floor(cell.floor);
        self.register(&cell.lww);
        if let Some(dots) = &cell.dots {
            self.has_causal = true;
            let ceiling = self.contents.ceiling.get_or_insert(BELOW_ALL);
            ceiling.epoch = dots.seen.iter().map(|run| run.epoch + 1).fold(ceiling.epoch, u32::max);
            self.contents.dead_dots += u64::from(has_dead(dots));
            for live in dots.live.values() {
                widen(&mut self.values, live.hlc);
                self.body(&live.body, live.exp);
            }
        }
    }

    fn body(&mut self, body: &Body, expiry: Option<Timestamp>) {
        self.expiry(*body == Body::STUB, expiry);
    }

    fn expiry(&mut self, is_stub: bool, expiry: Option<Timestamp>) {
        match expiry {
            _ if is_stub => self.contents.stubs += 1,
            Some(expiry) => widen(&mut self.contents.expiries, expiry),
            None => self.contents.lasting_bodies += 1,
        }
    }

    fn register(&mut self, register: &Option<Lww>) {
        if let Some(register) = register {
            widen(&mut self.values, register.key.ts());
            self.raise_ceiling(register.key);
            self.body(&register.body, register.exp);
        }
    }

    fn floor(&mut self, floor: Option<Key>) {
        if let Some(floor) = floor {
            widen(&mut self.floors, floor.ts());
            self.contents.floor_count += 1;
            self.raise_ceiling(floor);
        }
    }

    /// The inverse of `Key::is_below`.
    fn raise_ceiling(&mut self, key: Key) {
        let ceiling = self.contents.ceiling.get_or_insert(BELOW_ALL);
        match key.epoch() {
            0 => ceiling.date = ceiling.date.max(key.ts()),
            epoch => ceiling.epoch = ceiling.epoch.max(epoch + 1),
        }
    }
}

/// Whether a sibling was replaced. Each live dot stands for an interval of `seen`, and so did each replaced one.
fn has_dead(dots: &Dots) -> bool {
    let seen: u64 = dots.seen.iter().map(|run| run.seq - run.prev).fold(0, u64::saturating_add);
    let live: u64 =
        dots.live.iter().map(|(dot, live)| dot.seq().saturating_sub(live.prev)).fold(0, u64::saturating_add);
    seen > live
}

/// Copies keys that it keeps, because they are slices of whole blocks.
fn widen_clustering(span: &mut Option<ClusteringSpan>, lowest: &[u8], highest: &[u8]) {
    let copy = ClusteringKey::copy_from;
    match span {
        None => *span = Some(ClusteringSpan { lowest: copy(lowest), highest: copy(highest) }),
        Some(span) => {
            if !span.lowest.as_bytes().is_empty() && lowest < span.lowest.as_bytes() {
                span.lowest = copy(lowest);
            }
            if !highest.is_empty() && highest > span.highest.as_bytes() {
                span.highest = copy(highest);
            }
        }
    }
}

fn widen(span: &mut Option<TimestampSpan>, with: Timestamp) {
    let span = span.get_or_insert(TimestampSpan { lowest: with, highest: with });
    span.lowest = span.lowest.min(with);
    span.highest = span.highest.max(with);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, option, prelude::*};

    fn span() -> impl Strategy<Value = Option<TimestampSpan>> {
        option::of((any::<i64>(), any::<i64>()).prop_filter_map("no timestamp", |(a, b)| {
            let (lowest, highest) = (Timestamp::from_micros(a.min(b)).ok()?, Timestamp::from_micros(a.max(b)).ok()?);
            Some(TimestampSpan { lowest, highest })
        }))
    }

    fn digest() -> impl Strategy<Value = ComponentDigest> {
        (100u64.., any::<u32>()).prop_map(|(bytes, crc)| ComponentDigest { bytes, crc })
    }

    fn key() -> impl Strategy<Value = DecoratedKey> {
        (any::<i64>(), vec(any::<u8>(), 0..20))
            .prop_map(|(token, key)| DecoratedKey::new(Token(token), PartitionKey(key.into())))
    }

    /// Sizes of partitions, and clustering keys if there are rows.
    fn contents() -> impl Strategy<Value = Contents> {
        let clustering = option::of((vec(any::<u8>(), 0..5), vec(any::<u8>(), 0..5)).prop_map(|(a, b)| {
            let [a, b] = [a, b].map(|key| ClusteringKey(key.into()));
            if a < b { ClusteringSpan { lowest: a, highest: b } } else { ClusteringSpan { lowest: b, highest: a } }
        }));
        let siblings =
            option::of((any::<usize>(), any::<usize>()).prop_map(|(count, bytes)| Siblings { count, bytes }));
        (span(), any::<[u64; 4]>(), siblings, clustering, vec(any::<u64>(), 2..20)).prop_map(
            |(expiries, counts, siblings_max, clustering, sizes)| {
                let [lasting_bodies, floor_count, stubs, dead_dots] = counts;
                let mut partition_sizes = PartitionSizes::default();
                sizes.into_iter().for_each(|bytes| partition_sizes.add(bytes));
                Contents {
                    expiries,
                    lasting_bodies,
                    clustering,
                    floor_count,
                    stubs,
                    dead_dots,
                    siblings_max,
                    partition_sizes,
                    slots: None,
                    ceiling: None,
                }
            },
        )
    }

    fn format() -> impl Strategy<Value = Format> {
        prop_oneof![
            1 => (50u64..90).prop_map(|index_top| Format::V1 { index_top }),
            4 => (digest(), digest(), contents()).prop_map(|(summary, compression_info, contents)| {
                Format::V2 { summary, compression_info, contents: Box::new(contents) }
            }),
        ]
    }

    fn statistics() -> impl Strategy<Value = Statistics> {
        let counts = (2u64.., 1u64.., any::<u64>(), 1u64.., any::<u64>());
        let position = || (any::<u64>(), any::<u32>()).prop_map(|(segment, offset)| Position { segment, offset });
        let log = option::of((position(), position()).prop_map(|(a, b)| LogSpan { first: a.min(b), last: a.max(b) }));
        let files = (digest(), digest(), digest(), format());
        let flags = (any::<[u8; 16]>(), any::<bool>(), any::<bool>());
        (counts, span(), span(), log, (key(), key()), files, flags).prop_map(
            |(
                counts,
                values,
                floors,
                log,
                (a, mut b),
                (data, index, filter, format),
                (table, has_causal, has_counters),
            )| {
                if a == b {
                    b.token.0 ^= 1;
                }
                let (first, last) = if a < b { (a, b) } else { (b, a) };
                let (mut partitions, mut rows, cells, blocks, plain_bytes) = counts;
                if let Format::V2 { contents, .. } = &format {
                    partitions = contents.partition_sizes.partitions().unwrap();
                    rows *= u64::from(contents.clustering.is_some());
                }
                Statistics {
                    table: TableId(table),
                    partitions,
                    rows,
                    cells,
                    blocks,
                    plain_bytes,
                    values,
                    floors,
                    has_causal,
                    has_counters,
                    log,
                    first,
                    last,
                    data,
                    index,
                    filter,
                    format,
                }
            },
        )
    }

    fn version(statistics: &Statistics) -> u16 {
        if statistics.contents().is_some() { 2 } else { 1 }
    }

    proptest! {
        #[test]
        fn statistics_read_back(statistics in statistics()) {
            prop_assert_eq!(Statistics::decode(version(&statistics), &statistics.encode()), Ok(statistics));
        }

        /// Tables from before siblings were counted stay readable.
        #[test]
        fn the_number_of_siblings_is_an_addition(mut statistics in statistics(), count in 0usize..128, bytes in 0usize..128) {
            let Format::V2 { contents, .. } = &mut statistics.format else { return Ok(()) };
            contents.siblings_max = None;
            let old = statistics.encode();
            let Format::V2 { contents, .. } = &mut statistics.format else { return Ok(()) };
            contents.siblings_max = Some(Siblings { count, bytes });
            let mut new = statistics.encode();
            new[17] ^= FLAG_SIBLINGS;
            let counted = [u8::try_from(count).unwrap(), u8::try_from(bytes).unwrap()];
            let is_added = |at: usize| new[at..].starts_with(&counted) && [&new[..at], &new[at + 2..]].concat() == old;
            prop_assert!((0..new.len()).any(is_added));
        }

        #[test]
        fn statistics_have_one_form(statistics in statistics(), at: usize, bits in 1u8.., cut: usize) {
            let encoded = statistics.encode();
            let mut flipped = encoded.clone();
            flipped[at % encoded.len()] ^= bits;
            let version = version(&statistics);
            if let Ok(other) = Statistics::decode(version, &flipped) {
                prop_assert_eq!(other.encode(), flipped);
            }
            prop_assert!(Statistics::decode(version, &encoded[..cut % encoded.len()]).is_err());
        }

        #[test]
        fn any_bytes_do_not_panic(bytes in vec(any::<u8>(), 0..300), version in 1u16..3) {
            prop_assert!(Statistics::decode(version, &bytes).map_or(true, |found| found.encode() == bytes));
        }

        #[test]
        fn a_meta_reads_back(bytes: [u8; 32], numbers: [u64; 5], crc: u32, tokens: [i64; 2]) {
            let (file, table) = bytes.split_at(16);
            let [generation, data_bytes, index_bytes, filter_bytes, statistics_bytes] = numbers;
            let meta = SstableMeta {
                file: FileId(file.try_into().unwrap()), table: TableId(table.try_into().unwrap()), generation, data_bytes, index_bytes, filter_bytes,
                statistics_bytes, statistics_crc: crc, first: Token(tokens[0].min(tokens[1])), last: Token(tokens[0].max(tokens[1])),
            };
            prop_assert_eq!(SstableMeta::from_bytes(&meta.to_bytes()), Some(meta));
        }
    }
}
