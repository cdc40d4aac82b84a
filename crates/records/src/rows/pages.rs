//! Reads all rows of a table page by page. If a node fails, the next page is read through another, because a paging
//! state is valid on every node.

use super::{Columns, Link, link::level, stamps};
use crate::{
    Record, RequestError, Sibling, TransferError,
    limits::PAGE_ENTRIES,
    pages::{Entry, Scan},
};
use kula_cql_protocol::{
    client::{ClientError, Options, QueryAnswer},
    protocol::Rows,
};
use kula_migrate::rows::{Reader, wall_micros};

pub struct RowPages<'a> {
    link: Link<'a>,
    columns: &'a Columns,
    table: String,
    /// The reader of cells, which the first page prepares.
    reader: Option<Reader>,
    has_stamps: bool,
    /// The request for the next page; None after the last one.
    next: Option<Options>,
    /// Number of rows so far with a cell that expires.
    pub expiring: u64,
}

impl<'a> RowPages<'a> {
    pub fn new(scan: Scan<'_>, columns: &'a Columns, link: Link<'a>) -> Result<Self, TransferError> {
        let consistency = level(scan.consistency).ok_or(TransferError::Level(scan.consistency))?;
        let options = Options { consistency, page_rows: u32::try_from(PAGE_ENTRIES).ok(), ..Options::default() };
        let (table, has_stamps) = (scan.table.name.quoted(), scan.has_stamps);
        Ok(RowPages { link, columns, table, reader: None, has_stamps, next: Some(options), expiring: 0 })
    }

    /// One attempt at the next page; None after the last one.
    pub fn page(&mut self) -> Result<Option<Vec<Entry>>, RequestError> {
        let Some(options) = &mut self.next else { return Ok(None) };
        let reader = match &mut self.reader {
            Some(reader) => reader,
            absent => {
                let shape = self.columns.shape(self.table.clone(), 0);
                absent.insert(self.link.ask(|cql| cql.run(async |client| Reader::prepare(client, shape).await))?)
            }
        };
        let (select, asked) = (format!("SELECT {} FROM {}", reader.selectors(), self.table), wall_micros());
        let (entries, paging_state) = self.link.ask(|cql| {
            let answer = cql.run(async |client| client.query(&select, options).await)?;
            Ok((entries(self.columns, reader, &answer, asked, self.has_stamps)?, answer.paging_state()))
        })?;
        match paging_state {
            Some(state) => options.paging_state = Some(state),
            None => self.next = None,
        }
        self.expiring += entries.iter().filter(|(_, expires)| *expires).count() as u64;
        Ok(Some(entries.into_iter().map(|(entry, _)| entry).collect()))
    }
}

/// The records of a page, each with whether one of its cells expires.
fn entries(
    columns: &Columns,
    reader: &Reader,
    page: &QueryAnswer,
    asked: i64,
    has_stamps: bool,
) -> Result<Vec<(Entry, bool)>, ClientError> {
    let entry = |row: Vec<Option<&[u8]>>| {
        let record = columns
            .record(0, &reader.without_times(&row))
            .map_err(|error| ClientError::Protocol { why: error.to_string() });
        let (Record { key, mut value, content_type, expires, .. }, cells) = (record?, reader.cells(&row, asked)?);
        if has_stamps {
            stamps::append(&mut value, &stamps::of_cells(&reader.shape, &cells));
        }
        let has_expiry = cells.iter().flatten().any(|cell| cell.stamp.is_some_and(|stamp| stamp.expires.is_some()));
        Ok((Entry { key, value: Sibling { value, content_type, expires }, siblings: Vec::new(), more: 0 }, has_expiry))
    };
    page.rows().into_iter().flat_map(Rows::iter).map(entry).collect()
}
