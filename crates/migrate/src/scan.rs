//! The pages of one token range of a table, of about `PAGE_BYTES` each.

use crate::{
    Cluster, MigrateError, limits,
    ranges::{Partitioner, Range},
    rows::{Reader, Row, wall_micros},
};
use bytes::Bytes;
use kula_cql_protocol::{
    client::{Client, ClientError, Options, Statement},
    protocol::{BoundValue, Rows, Values},
};
use std::cell::Cell;

/// A table in one cluster, ready to be scanned.
pub(crate) struct Source<'a> {
    pub cluster: &'a Cluster,
    pub reader: &'a Reader,
    statement: Statement,
    /// Rows of the next page, which all ranges share.
    page_rows: Cell<u32>,
    page_rows_max: u32,
}

pub(crate) struct Scan<'a> {
    source: &'a Source<'a>,
    /// The range's tokens; None once the range has ended.
    bounds: Option<Values>,
    paging_state: Option<Bytes>,
    /// The partition whose static columns were returned last. CQL repeats them in every row.
    statics_of: Vec<Vec<u8>>,
    /// The share of the ring before the last row that was read.
    pub position: f64,
}

pub(crate) struct Page {
    /// Each row with the share of the ring before it.
    pub rows: Vec<(f64, Row)>,
    /// The start of the next page; None after the last one.
    pub next: Option<Bytes>,
}

impl<'a> Source<'a> {
    pub async fn prepare(
        cluster: &'a Cluster,
        reader: &'a Reader,
        page_rows_max: u32,
    ) -> Result<Source<'a>, MigrateError> {
        let (token, table) = (reader.shape.token(), &reader.shape.table);
        let mut text = format!("SELECT {}, {token} FROM {table}", reader.selectors());
        if cluster.partitioner != Partitioner::Ordered {
            text += &format!(" WHERE {token} > ? AND {token} <= ?");
        }
        let statement = cluster.run(async |client| client.prepare(&text).await).await?;
        Ok(Source {
            cluster,
            reader,
            statement,
            page_rows: Cell::new(limits::PAGE_ROWS_FIRST.min(page_rows_max)),
            page_rows_max,
        })
    }

    pub fn text(&self) -> &str {
        self.statement.text()
    }

    /// The scan of a range from a page on. Without numeric tokens the first range is the whole table.
    pub fn scan(&'a self, range: Range, paging_state: Option<Bytes>) -> Scan<'a> {
        let bounds = match self.cluster.partitioner.bounds(range) {
            Some(tokens) => Some(Values::of(tokens.iter().map(|token| BoundValue::Bytes(token)))),
            None => (range.index == 0).then(Values::default),
        };
        Scan { source: self, bounds, paging_state, statics_of: Vec::new(), position: 0.0 }
    }

    /// One page with the time of its request. A failure makes the next pages smaller, which also helps against the source's
    /// timeouts and its limit of tombstones.
    async fn page(
        &self,
        client: &Client,
        bounds: &Values,
        from: Option<Bytes>,
        is_single: &Cell<bool>,
    ) -> Result<(Option<Rows>, i64), ClientError> {
        loop {
            let (page_rows, asked) = (if is_single.get() { 1 } else { self.page_rows.get() }, wall_micros());
            let options = Options { page_rows: Some(page_rows), paging_state: from.clone(), ..self.cluster.options() };
            let answer = client.execute(&self.statement, bounds.clone(), &options).await;
            let rows = answer.as_ref().ok().and_then(|answer| answer.rows());
            if let Some(rows) = rows.filter(|rows| !rows.is_empty()) {
                let fitting = u32::try_from(limits::PAGE_BYTES * rows.len() / rows.bytes().max(1)).unwrap_or(u32::MAX);
                self.page_rows.set(fitting.clamp(1, self.page_rows_max.min(2 * page_rows)));
            } else if answer.is_err() {
                self.page_rows.set(page_rows.div_ceil(8));
            }
            if !answer.as_ref().is_err_and(|error| error.is_too_large() && page_rows > 1) {
                // The next attempt has a connection without a bound, and other ranges may raise `page_rows` meanwhile.
                is_single.set(is_single.get() || answer.as_ref().is_err_and(ClientError::is_too_large));
                let rows = rows.cloned();
                return answer.map(|_| (rows, asked));
            }
        }
    }
}

impl Scan<'_> {
    pub fn is_over(&self) -> bool {
        self.bounds.is_none()
    }

    /// The next page; None after the last one.
    pub async fn next(&mut self) -> Result<Option<Page>, MigrateError> {
        let (Source { cluster, reader, .. }, Some(bounds)) = (self.source, &self.bounds) else { return Ok(None) };
        let is_single = Cell::new(false);
        let (page, asked) = cluster
            .run(async |client| self.source.page(client, bounds, self.paging_state.clone(), &is_single).await)
            .await?;
        let mut rows = Vec::new();
        for values in page.iter().flat_map(Rows::iter) {
            let unreadable =
                |error: ClientError| MigrateError::Refused { cluster: cluster.name(), why: error.to_string() };
            let [statics, row] = reader.rows(&values, asked).map_err(unreadable)?;
            let statics = statics.filter(|statics| statics.key != self.statics_of);
            statics.iter().for_each(|statics| self.statics_of.clone_from(&statics.key));
            self.position = values.last().and_then(|token| cluster.partitioner.share((*token)?)).unwrap_or(0.0);
            rows.extend(statics.into_iter().chain(row).map(|row| (self.position, row)));
        }
        self.paging_state = page.and_then(|page| page.metadata.paging_state);
        self.bounds.take_if(|_| self.paging_state.is_none());
        Ok(Some(Page { rows, next: self.paging_state.clone() }))
    }
}
