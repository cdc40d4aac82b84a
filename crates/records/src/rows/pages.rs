//! Reads all rows of a table page by page. If a node fails, the next page is read through another, because a paging
//! state is valid on every node.

use super::{Columns, Link, instants::MILLIS_END, link::level, stamps};
use crate::{
    Record, RequestError, Sibling, TransferError,
    limits::PAGE_ENTRIES,
    pages::{Entry, Scan},
};
use kula_cql_protocol::{
    client::{ClientError, Options, QueryAnswer},
    protocol::Rows,
};
use kula_migrate::rows::{Cell, Marker, Reader, wall_micros};
use kula_values::{Native, Type};

pub struct RowPages<'a> {
    link: Link<'a>,
    columns: &'a Columns,
    table: String,
    /// The reader of cells, which the first page prepares.
    reader: Option<Reader>,
    has_timestamps: bool,
    /// The request for the next page; None after the last one.
    next: Option<Options>,
    /// Number of rows so far whose stamps matter, in a table that has a column of their name.
    pub unstamped: u64,
}

impl<'a> RowPages<'a> {
    pub fn new(scan: Scan<'_>, columns: &'a Columns, link: Link<'a>) -> Result<Self, TransferError> {
        let consistency = level(scan.consistency).ok_or(TransferError::Level(scan.consistency))?;
        let options = Options { consistency, page_rows: u32::try_from(PAGE_ENTRIES).ok(), ..Options::default() };
        let (table, has_timestamps) = (scan.table.name.quoted(), scan.has_stamps);
        Ok(RowPages { link, columns, table, reader: None, has_timestamps, next: Some(options), unstamped: 0 })
    }

    /// One attempt at the next page; None after the last one.
    pub fn page(&mut self) -> Result<Option<Vec<Entry>>, RequestError> {
        let Some(options) = &mut self.next else { return Ok(None) };
        let reader = match &mut self.reader {
            Some(reader) => reader,
            absent => {
                let shape = self.columns.shape(self.table.clone());
                absent.insert(self.link.ask(|cql| cql.run(async |client| Reader::prepare(client, shape).await))?)
            }
        };
        let (select, asked) = (format!("SELECT {} FROM {}", reader.selectors(), self.table), wall_micros());
        let (entries, paging_state) = self.link.ask(|cql| {
            let answer = cql.run(async |client| client.query(&select, options).await)?;
            Ok((entries(self.columns, reader, &answer, asked, self.has_timestamps)?, answer.paging_state()))
        })?;
        match paging_state {
            Some(state) => options.paging_state = Some(state),
            None => self.next = None,
        }
        self.unstamped += entries.iter().filter(|(_, is_unstamped)| *is_unstamped).count() as u64;
        Ok(Some(entries.into_iter().map(|(entry, _)| entry).collect()))
    }
}

/// The records of a page, each with whether it lacks stamps that it needs.
fn entries(
    columns: &Columns,
    reader: &Reader,
    page: &QueryAnswer,
    asked: i64,
    has_timestamps: bool,
) -> Result<Vec<(Entry, bool)>, ClientError> {
    let entry = |row: Vec<Option<&[u8]>>| {
        let values = reader.without_times(&row);
        let record = columns.record(0, &values).map_err(|error| ClientError::Protocol { why: error.to_string() });
        let (Record { key, mut value, content_type, expires, .. }, cells) = (record?, reader.cells(&row, asked)?);
        let marker = reader.marker(&row, asked);
        let own = if let Marker::At(stamp) = marker { Some(stamp) } else { None };
        let is_lasting = |cell: &Cell| cell.stamp.is_some_and(|stamp| stamp.expires.is_none());
        let mut regular = reader.shape.columns.iter().zip(&cells).filter(|(column, _)| !column.is_static);
        let hides_life = marker == Marker::Hidden
            && !(reader.shape.lacks_markers || reader.shape.has_counters())
            && !regular.any(|(_, cells)| cells.iter().any(is_lasting));
        let needs_stamps = has_timestamps
            || columns.default_ttl > 0
            || cells.iter().flatten().filter_map(|cell| cell.stamp).chain(own).any(|stamp| stamp.expires.is_some())
            || columns.all.iter().zip(&values).any(|(column, value)| value.is_some_and(|it| is_odd(&column.ty, it)));
        if needs_stamps && columns.takes_stamps() {
            stamps::append(&mut value, &stamps::of_cells(&reader.shape, &cells, marker, has_timestamps));
        }
        let entry = Entry { key, value: Sibling { value, content_type, expires }, siblings: Vec::new(), more: 0 };
        Ok((entry, hides_life || (needs_stamps && !columns.takes_stamps())))
    };
    page.rows().into_iter().flat_map(Rows::iter).map(entry).collect()
}

/// Whether an import would read the value as null or refuse it, unless stamps show that an export has written it.
fn is_odd(ty: &Type, value: &[u8]) -> bool {
    let millis = match (ty, value.try_into(), value.try_into()) {
        (Type::Native(Native::Ascii | Native::Blob | Native::Text), ..) => 0,
        (Type::Native(Native::Timestamp), Ok(bytes), _) => i64::from_be_bytes(bytes),
        (Type::Native(Native::Date), _, Ok(bytes)) => (i64::from(u32::from_be_bytes(bytes)) - (1 << 31)) * 86_400_000,
        _ => return value.is_empty(),
    };
    // The year 1 began so long before 1970.
    millis < -62_135_596_800_000 || millis.unsigned_abs() >= MILLIS_END
}
