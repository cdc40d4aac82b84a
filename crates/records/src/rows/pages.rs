//! Reads all rows of a table page by page. If a node fails, the next page is read through another, because a paging
//! state is valid on every node.

use super::{Columns, Link, columns::Column, link::level};
use crate::{
    Record, RequestError, Sibling, TransferError,
    limits::PAGE_ENTRIES,
    pages::{Entry, Scan},
};
use kula_cql_protocol::{
    client::{ClientError, Options, QueryAnswer},
    protocol::Rows,
};

pub struct RowPages<'a> {
    link: Link<'a>,
    columns: &'a Columns,
    select: String,
    /// The request for the next page; None after the last one.
    next: Option<Options>,
}

impl<'a> RowPages<'a> {
    pub fn new(scan: Scan<'_>, columns: &'a Columns, link: Link<'a>) -> Result<Self, TransferError> {
        let names: Vec<String> = columns.all.iter().map(Column::quoted).collect();
        let select = format!("SELECT {} FROM {}", names.join(", "), scan.table.name.quoted());
        let consistency = level(scan.consistency).ok_or(TransferError::Level(scan.consistency))?;
        let options = Options { consistency, page_rows: u32::try_from(PAGE_ENTRIES).ok(), ..Options::default() };
        Ok(RowPages { link, columns, select, next: Some(options) })
    }

    /// One attempt at the next page; None after the last one.
    pub fn page(&mut self) -> Result<Option<Vec<Entry>>, RequestError> {
        let Some(options) = &mut self.next else { return Ok(None) };
        let (entries, paging_state) = self.link.ask(|cql| {
            let answer = cql.run(async |client| client.query(&self.select, options).await)?;
            Ok((entries(self.columns, &answer)?, answer.paging_state()))
        })?;
        match paging_state {
            Some(state) => options.paging_state = Some(state),
            None => self.next = None,
        }
        Ok(Some(entries))
    }
}

fn entries(columns: &Columns, page: &QueryAnswer) -> Result<Vec<Entry>, ClientError> {
    let entry = |row: Vec<Option<&[u8]>>| {
        let record = columns.record(0, &row).map_err(|error| ClientError::Protocol { why: error.to_string() });
        let Record { key, value, content_type, expires, .. } = record?;
        Ok(Entry { key, value: Sibling { value, content_type, expires }, siblings: Vec::new(), more: 0 })
    };
    page.rows().into_iter().flat_map(Rows::iter).map(entry).collect()
}
