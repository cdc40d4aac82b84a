//! The prepared statements of one table in one cluster. Each call is one attempt, which the caller may repeat.

use super::{
    Cell, Key, Marker, Row, Shape, Stamp,
    row::stamp_of,
    shape::Form,
    writes::{Mode, Write, plan},
};
use crate::limits;
use futures::lock::Mutex;
use kula_clock::{Clock, SystemClock};
use kula_cql_protocol::{
    client::{Client, ClientError, Options, Statement},
    protocol::{BatchKind, BoundValue, Consistency, ErrorKind, Values},
};
use kula_values::{Quoted, Type, ValueError};
use std::collections::BTreeMap;

const MARKER: &str = "row_writetime(), row_ttl()";

pub struct Reader {
    pub shape: Shape,
    /// For each column, whether the cluster shows the timestamps and TTLs of its cells.
    pub(crate) shows_times: Vec<bool>,
    /// The selectors of the row's marker, or else of the stamp of `Shape::empty_column`; None if the cluster shows neither.
    own_stamp: Option<String>,
    /// The reads of one row, and of the static columns of one partition.
    get: [Statement; 2],
}

pub struct Writer {
    pub(crate) reader: Reader,
    statements: BTreeMap<(Form, bool), Statement>,
    /// The turns to change static lists and counters, which the rows of one partition share, by a hash of its key.
    statics: Vec<Mutex<()>>,
}

/// This machine's time in µs since 1970. Expiries are read and written by the same clock, so its offset does not matter.
pub fn wall_micros() -> i64 {
    SystemClock::new().wall().micros()
}

impl Reader {
    pub async fn prepare(client: &Client, shape: Shape) -> Result<Reader, ClientError> {
        let mut shows_times = Vec::new();
        for column in &shape.columns {
            shows_times.push(match &column.ty {
                Type::Native(_) => !column.ty.is_counter(),
                // Releases before Cassandra 5.0 refuse collections, or show one timestamp for all fields.
                ty => match client
                    .prepare(&format!("SELECT writetime({}) FROM {}", Quoted(&column.name), shape.table))
                    .await
                {
                    Ok(probe) => {
                        probe.columns().iter().all(|it| matches!(it.ty, Type::Native(_)) != ty.is_multi_cell())
                    }
                    Err(error) if error.kind() == Some(&ErrorKind::Invalid) => false,
                    Err(error) => return Err(error),
                },
            });
        }
        let of_marker = (!shape.lacks_markers && !shape.has_counters()).then(|| MARKER.to_owned());
        let of_empty = shape.empty_column.as_deref().map(Quoted).map(|it| format!("writetime({it}), ttl({it})"));
        let mut own_stamp = None;
        for selectors in of_empty.into_iter().chain(of_marker) {
            match client.prepare(&format!("SELECT {selectors} FROM {}", shape.table)).await {
                Err(error) if error.kind() == Some(&ErrorKind::Invalid) => {}
                probe => own_stamp = probe.map(|_| Some(selectors))?,
            }
        }
        // The token stands for the key, which the caller has, so that a row without cells is answered too.
        let get = |is_static| {
            let selectors = [vec![shape.token()], cell_selectors(&shape, &shows_times, own_stamp.as_ref(), is_static)];
            let selectors = selectors.concat().join(", ");
            format!("SELECT {selectors} FROM {} WHERE {} LIMIT 1", shape.table, shape.condition(is_static))
        };
        let get = [client.prepare(&get(false)).await?, client.prepare(&get(true)).await?];
        Ok(Reader { shape, shows_times, own_stamp, get })
    }

    /// The list of a `SELECT` whose rows `cells` reads.
    pub fn selectors(&self) -> String {
        Vec::from_iter([self.shape.selectors(&self.shows_times)].into_iter().chain(self.own_stamp.clone())).join(", ")
    }

    /// The marker at the end of the values of `selectors`, or of those of a row's `cell_selectors`.
    pub fn marker(&self, values: &[Option<&[u8]>], asked: i64) -> Marker {
        let own = values.last_chunk().filter(|_| self.own_stamp.as_deref() == Some(MARKER));
        own.map_or(Marker::Hidden, |[timestamp, ttl]| Marker::of(stamp_of(*timestamp, *ttl, asked)))
    }

    /// The cells of each column in the values of `selectors`. `asked` is the time at which the request was sent.
    pub fn cells(&self, values: &[Option<&[u8]>], asked: i64) -> Result<Vec<Vec<Cell>>, ClientError> {
        self.shape
            .decode(&self.shows_times, |_| true, values.get(self.shape.key.len()..).unwrap_or_default(), asked)
            .map_err(|error| ClientError::Protocol { why: error.to_string() })
    }

    /// The values of the key and of the columns among those of `selectors`.
    pub fn without_times<'a>(&self, values: &[Option<&'a [u8]>]) -> Vec<Option<&'a [u8]>> {
        let of_columns =
            self.shows_times.iter().flat_map(|shows| [true, false, false].into_iter().take(if *shows { 3 } else { 1 }));
        let is_value = self.shape.key.iter().map(|_| true).chain(of_columns);
        values.iter().zip(is_value).filter_map(|(value, is_value)| is_value.then_some(*value)).collect()
    }

    /// The selectors of the static or of the regular columns, whose values `row` reads.
    pub(crate) fn cell_selectors(&self, is_static: bool) -> Vec<String> {
        cell_selectors(&self.shape, &self.shows_times, self.own_stamp.as_ref(), is_static)
    }

    /// The row with this key, or the static columns of the partition with it.
    pub(crate) fn row(&self, key: Key, values: &[Option<&[u8]>], asked: i64) -> Result<Row, ValueError> {
        let is_static = key.len() < self.shape.key.len();
        let cells = self.shape.decode(&self.shows_times, |column| column.is_static == is_static, values, asked)?;
        let shown_marker = if is_static { Marker::Hidden } else { self.marker(values, asked) };
        let own =
            values.last_chunk().filter(|_| self.own_stamp.is_some() && !is_static && shown_marker == Marker::Hidden);
        let own_stamp = own.and_then(|[timestamp, ttl]| stamp_of(*timestamp, *ttl, asked));
        Ok(Row { key, cells, own_stamp, shown_marker })
    }

    /// Whether a row has cells whose stamps this cluster does not show.
    pub(crate) fn hides_stamps_of(&self, row: &Row) -> bool {
        let mut columns = self.shows_times.iter().zip(&row.cells);
        !self.shape.has_counters() && columns.any(|(shows_times, cells)| !shows_times && !cells.is_empty())
    }

    pub(crate) async fn get(
        &self,
        client: &Client,
        key: &[Vec<u8>],
        options: &Options,
    ) -> Result<Option<Row>, ClientError> {
        let (is_static, asked) = (key.len() < self.shape.key.len(), wall_micros());
        let values = Values::of(key.iter().map(|value| BoundValue::Bytes(value)));
        let answer = client.execute(&self.get[usize::from(is_static)], values, options).await?;
        let Some(values) = answer.rows().and_then(|rows| rows.iter().next()) else { return Ok(None) };
        let row = self.row(key.to_vec(), values.get(1..).unwrap_or_default(), asked);
        let row = row.map_err(|error| ClientError::Protocol { why: error.to_string() })?;
        Ok((!is_static || row.cells.iter().any(|cells| !cells.is_empty())).then_some(row))
    }
}

fn cell_selectors(shape: &Shape, shows_times: &[bool], own_stamp: Option<&String>, is_static: bool) -> Vec<String> {
    let cells = shape.columns_of(is_static).map(|(at, column)| column.selectors(shows_times[at]));
    cells.chain(own_stamp.filter(|_| !is_static).cloned()).collect()
}

impl Writer {
    pub async fn prepare(client: &Client, shape: Shape) -> Result<Writer, ClientError> {
        let mut statements = BTreeMap::new();
        for form in [Form::Insert, Form::Set, Form::Add, Form::Delete] {
            for is_static in [false, true] {
                if let Some(text) = shape.statement(form, is_static) {
                    statements.insert((form, is_static), client.prepare(&text).await?);
                }
            }
        }
        Ok(Writer {
            reader: Reader::prepare(client, shape).await?,
            statements,
            statics: (0..limits::STATIC_LOCKS).map(|_| Mutex::new(())).collect(),
        })
    }

    pub fn shape(&self) -> &Shape {
        &self.reader.shape
    }

    /// Writes the cells of a row with their stamps, and sets its counters. A repetition changes nothing.
    pub async fn write(&self, client: &Client, row: &Row, options: &Options) -> Result<(), ClientError> {
        self.write_as(client, row, Mode::Add, options).await
    }

    /// As `write`, but a counter that `row` lacks keeps its value.
    pub async fn update(&self, client: &Client, row: &Row, options: &Options) -> Result<(), ClientError> {
        self.write_as(client, row, Mode::Update, options).await
    }

    /// Sets these of `Shape::columns` to null. `key` has nulls for a partition without rows.
    pub async fn clear(
        &self,
        client: &Client,
        key: &[Option<&[u8]>],
        columns: &[usize],
        timestamp: i64,
        options: &Options,
    ) -> Result<(), ClientError> {
        let (shape, key) = (self.shape(), Vec::from_iter(key.iter().map_while(|value| value.map(<[u8]>::to_vec))));
        for (is_static, key_columns) in [(true, shape.partition_columns), (false, shape.key.len())] {
            let cleared = columns.iter().filter(|at| shape.columns[**at].is_static == is_static);
            let values = BTreeMap::from_iter(cleared.map(|at| ((*at, 0), None)));
            if let Some(key) = key.get(..key_columns).filter(|_| !values.is_empty()) {
                let stamp = Stamp { timestamp, expires: None };
                self.send(client, key, &[Write { form: Form::Set, stamp, values }], options).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn write_as(
        &self,
        client: &Client,
        row: &Row,
        mode: Mode,
        options: &Options,
    ) -> Result<(), ClientError> {
        let shape = self.shape();
        let needs_read =
            shape.columns.iter().zip(&row.cells).any(|(column, cells)| column.needs_read() && !cells.is_empty());
        if !needs_read {
            return self.send(client, &row.key, &plan(shape, row, None, mode, wall_micros()), options).await;
        }
        let stripe =
            row.key.iter().flatten().fold(0, |hash, byte| (hash * 31 + usize::from(*byte)) % self.statics.len());
        let _turn = if row.is_static(shape) { Some(self.statics[stripe].lock().await) } else { None };
        // A stale replica would make a repetition add again.
        let is_weak = matches!(options.consistency, Consistency::Any | Consistency::One | Consistency::LocalOne);
        let options = &Options {
            consistency: if is_weak { Consistency::LocalQuorum } else { options.consistency },
            ..options.clone()
        };
        let held = self.reader.get(client, &row.key, options).await?;
        let sent = self.send(client, &row.key, &plan(shape, row, held.as_ref(), mode, wall_micros()), options).await;
        if sent.as_ref().is_err_and(is_unknown) {
            tokio::time::sleep(limits::UNKNOWN_SETTLES).await;
        }
        sent
    }

    /// Deletes the target's row, and writes `row` above the delete, whatever timestamps either has.
    pub(crate) async fn overwrite(
        &self,
        client: &Client,
        key: &[Vec<u8>],
        row: Option<&Row>,
        options: &Options,
    ) -> Result<(), ClientError> {
        if let Some(row) = row.filter(|_| self.shape().has_counters()) {
            return self.write(client, row, options).await;
        }
        let (held, now) = (self.reader.get(client, key, options).await?, wall_micros());
        let timestamp = held.iter().flat_map(Row::stamps).map(|stamp| stamp.timestamp).fold(now, i64::max);
        let delete = Write { form: Form::Delete, stamp: Stamp { timestamp, expires: None }, values: BTreeMap::new() };
        let mut writes = row.map(|row| plan(self.shape(), row, None, Mode::Add, now)).unwrap_or_default();
        // A write that only clears a collection has nothing left to clear, and raised it would hide the new elements.
        writes.retain(|write| !write.values.values().any(Option::is_none));
        writes
            .iter_mut()
            .for_each(|write| write.stamp.timestamp = write.stamp.timestamp.max(timestamp.saturating_add(1)));
        writes.insert(0, delete);
        self.send(client, key, &writes, options).await
    }

    /// The statements of one request are one mutation, because they have one partition.
    async fn send(
        &self,
        client: &Client,
        key: &[Vec<u8>],
        writes: &[Write<'_>],
        options: &Options,
    ) -> Result<(), ClientError> {
        let (shape, mut writes) = (self.shape(), writes.iter().peekable());

        while writes.peek().is_some() {
            let (mut request, mut bytes, now) = (Vec::new(), 0, wall_micros());
            // Two additions to one counter in a batch could overflow together.
            let statements_max = if shape.has_counters() { 1 } else { limits::REQUEST_STATEMENTS_MAX };
            while let Some(write) = writes.next_if(|_| bytes < limits::REQUEST_BYTES && request.len() < statements_max)
            {
                let values = write.bind(shape, key, now);
                bytes += values.bytes();
                request.push((&self.statements[&(write.form, key.len() < shape.key.len())], values));
            }
            match &request[..] {
                [(statement, values)] => client.execute(statement, values.clone(), options).await?,
                batch => client.batch(BatchKind::Unlogged, batch, options).await?,
            };
        }
        Ok(())
    }
}

/// Whether a write may have taken effect, or may still do so.
fn is_unknown(error: &ClientError) -> bool {
    matches!(error, ClientError::Lost { .. } | ClientError::Timeout { .. })
        || matches!(
            error.kind(),
            Some(ErrorKind::WriteTimeout { .. } | ErrorKind::WriteFailure { .. } | ErrorKind::Server)
        )
}
