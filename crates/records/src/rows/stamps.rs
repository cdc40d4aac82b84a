//! The member `_cells` of a row's record: the timestamp and expiry of each cell (`docs/reference/file-formats.md`). Pure.
//!
//! The member comes last, and digests leave it out: two reads of one TTL give expiries that are a second apart.

use super::{
    Columns,
    columns::{Fields, Kind, Row},
};
use crate::Record;
use kula_migrate::rows::{self, Cell, Shape, Stamp, cells_of, value_of};
use std::collections::BTreeMap;

pub(super) const MEMBER: &str = "_cells";
const START: &[u8] = b",\"_cells\":{";
const MICROS: i64 = 1_000_000;

/// The cells of each column in the order of its value, each as `[timestamp]` or `[timestamp, expiry in seconds]`.
pub(super) type Stamps = BTreeMap<String, Vec<Vec<i64>>>;

impl Columns {
    /// Whether `MEMBER` has its meaning: a column of that name takes precedence.
    pub(crate) fn takes_stamps(&self) -> bool {
        self.position(MEMBER).is_none()
    }

    pub fn has_counters(&self) -> bool {
        self.all.iter().any(|column| column.ty.is_counter())
    }

    pub(super) fn shape(&self, table: String, default_ttl: u32) -> Shape {
        let of = |is_key| {
            let columns = self.all.iter().filter(move |column| column.is_key() == is_key);
            columns
                .map(|it| rows::Column { name: it.name.clone(), ty: it.ty.clone(), is_static: it.kind == Kind::Static })
                .collect()
        };
        let partition_columns = self.all.iter().filter(|column| column.kind == Kind::PartitionKey).count();
        Shape { table, key: of(true), partition_columns, columns: of(false), default_ttl, ..Shape::default() }
    }

    /// The record of `normal` without its stamps.
    pub(crate) fn without_stamps(&self, json: &[u8]) -> Option<Vec<u8>> {
        self.split_stamps(json).map(|(values, _)| [values, b"}"].concat())
    }

    fn split_stamps<'a>(&self, json: &'a [u8]) -> Option<(&'a [u8], Stamps)> {
        // A user type can have a field of this name, but then more than one brace follows its object.
        let start = json.windows(START.len()).rposition(|window| window == START).filter(|_| self.takes_stamps())?;
        Some((&json[..start], serde_json::from_slice(json[start + START.len() - 1..].strip_suffix(b"}")?).ok()?))
    }

    /// A record of `normal` without the cells that have expired by `now`; None if none is left.
    pub(crate) fn unexpired(&self, record: Record, now: i64) -> Option<Record> {
        let is_over = |entry: &Vec<i64>| entry.get(1).is_some_and(|seconds| seconds.saturating_mul(MICROS) <= now);
        if !self.split_stamps(&record.value).is_some_and(|(_, stamps)| stamps.values().flatten().any(is_over)) {
            return Some(record);
        }
        let Ok(Fields { mut row, stamps: Some(mut stamps), .. }) = self.row(record.line, &record.value, None) else {
            return Some(record);
        };
        let Ok(cells) = self.cells(&row, &stamps) else { return Some(record) };
        let has =
            |row: &Row, kind| self.all.iter().zip(row).any(|(column, value)| column.kind == kind && value.is_some());
        let had_cells = has(&row, Kind::Regular);
        for ((column, value), mut cells) in
            self.all.iter().zip(&mut row).filter(|(column, _)| !column.is_key()).zip(cells)
        {
            cells.retain(|cell| cell.stamp.and_then(|stamp| stamp.expires).is_none_or(|expires| expires > now));
            *value = value_of(&column.ty, &cells);
        }
        if !has(&row, Kind::Regular) && (had_cells || !has(&row, Kind::Clustering)) {
            if !has(&row, Kind::Static) {
                return None;
            }
            self.all
                .iter()
                .zip(&mut row)
                .filter(|(column, _)| column.kind == Kind::Clustering)
                .for_each(|(_, value)| *value = None);
        }
        stamps.values_mut().for_each(|entries| entries.retain(|entry| !is_over(entry)));
        let Ok(mut rest) = self.record(record.line, &Vec::from_iter(row.iter().map(Option::as_deref))) else {
            return Some(record);
        };
        append(&mut rest.value, &stamps);
        Some(rest)
    }

    /// The cells of each column outside of the key. Fails unless `stamps` has one for each, or the cell is a counter.
    pub(super) fn cells(&self, row: &Row, stamps: &Stamps) -> Result<Vec<Vec<Cell>>, String> {
        let columns = self.all.iter().zip(row).filter(|(column, _)| !column.is_key());
        let of_column = columns.map(|(column, value)| {
            let cells = value.as_ref().map(|value| cells_of(&column.ty, value)).transpose();
            let mut cells = cells.map_err(|error| error.to_string())?.unwrap_or_default();
            let given = stamps.get(&column.name).map_or(&[][..], Vec::as_slice);
            if !column.ty.is_counter() && given.len() != cells.len() {
                return Err(format!(
                    "{MEMBER} has {} entries for {}, which has {}",
                    given.len(),
                    column.name,
                    cells.len()
                ));
            }
            for (cell, given) in cells.iter_mut().zip(given) {
                cell.stamp = Some(match given[..] {
                    [timestamp] => Stamp { timestamp, expires: None },
                    [timestamp, seconds] => Stamp { timestamp, expires: Some(seconds.saturating_mul(MICROS)) },
                    _ => return Err(format!("an entry of {MEMBER} is [timestamp] or [timestamp, expiry]")),
                });
            }
            Ok(cells)
        });
        of_column.collect()
    }
}

pub(super) fn of_cells(shape: &Shape, cells: &[Vec<Cell>]) -> Stamps {
    let entry = |stamp: Stamp| {
        Vec::from_iter([stamp.timestamp].into_iter().chain(stamp.expires.map(|it| (it + MICROS / 2) / MICROS)))
    };
    let entries = cells.iter().map(|cells| Vec::from_iter(cells.iter().filter_map(|cell| cell.stamp).map(entry)));
    shape
        .columns
        .iter()
        .map(|column| column.name.clone())
        .zip(entries)
        .filter(|(_, entries)| !entries.is_empty())
        .collect()
}

/// Adds the member to the end of a record's object, which has at least its key.
pub(super) fn append(json: &mut Vec<u8>, stamps: &Stamps) {
    json.pop();
    json.extend_from_slice(&START[..START.len() - 1]);
    json.extend(serde_json::to_vec(stamps).unwrap_or_default());
    json.push(b'}');
}
