//! The member `_cells` of a row's record: the timestamp and expiry of each cell (`docs/reference/file-formats.md`). Pure.
//!
//! The member comes last, and digests leave it out: two reads of one TTL give expiries that are a second apart.

use super::{
    Columns,
    columns::{Fields, Kind, Row},
};
use crate::Record;
use kula_migrate::rows::{self, Cell, Marker, Shape, Stamp, cells_of, value_of};
use std::collections::BTreeMap;

pub(super) const MEMBER: &str = "_cells";
const START: &[u8] = b",\"_cells\":{";
const MICROS: i64 = 1_000_000;

/// The cells of each column in the order of its value, each as `[timestamp]` or `[timestamp, expiry in seconds]`. The empty
/// name has the row's marker, unless that is like its oldest cell. A null stands for the timestamp of the import.
pub(super) type Stamps = BTreeMap<String, Vec<Vec<Option<i64>>>>;

impl Columns {
    /// Whether `MEMBER` has its meaning: a column of that name takes precedence.
    pub(crate) fn takes_stamps(&self) -> bool {
        self.position(MEMBER).is_none()
    }

    pub fn has_counters(&self) -> bool {
        self.all.iter().any(|column| column.ty.is_counter())
    }

    pub(super) fn shape(&self, table: String) -> Shape {
        let of = |is_key| {
            let columns = self.all.iter().filter(move |column| column.is_key() == is_key);
            columns
                .map(|it| rows::Column { name: it.name.clone(), ty: it.ty.clone(), is_static: it.kind == Kind::Static })
                .collect()
        };
        let partition_columns = self.all.iter().filter(|column| column.kind == Kind::PartitionKey).count();
        let (default_ttl, lacks_markers) = (self.default_ttl, self.needs_value);
        Shape {
            table,
            key: of(true),
            partition_columns,
            columns: of(false),
            default_ttl,
            lacks_markers,
            ..Shape::default()
        }
    }

    pub(super) fn split_stamps<'a>(&self, json: &'a [u8]) -> Option<(&'a [u8], Stamps)> {
        // A user type can have a field of this name, but then more than one brace follows its object.
        let start =
            json.ends_with(b"}}").then(|| memchr::memmem::rfind(json, START))?.filter(|_| self.takes_stamps())?;
        Some((&json[..start], serde_json::from_slice(json[start + START.len() - 1..].strip_suffix(b"}")?).ok()?))
    }

    /// A record of `normal` without the cells that have expired by `now`; None if none is left.
    pub(crate) fn unexpired(&self, record: Record, now: i64) -> Option<Record> {
        let is_over =
            |entry: &Vec<_>| stamp(entry, 0).ok().and_then(|it| it.expires).is_some_and(|expires| expires <= now);
        if !self.split_stamps(&record.value).is_some_and(|(_, stamps)| stamps.values().flatten().any(is_over)) {
            return Some(record);
        }
        let Ok(Fields { mut row, stamps: Some(mut stamps), .. }) = self.row(record.line, &record.value, None) else {
            return Some(record);
        };
        let Ok((cells, _)) = self.cells(&row, &stamps, 0) else { return Some(record) };
        let has =
            |row: &Row, kind| self.all.iter().zip(row).any(|(column, value)| column.kind == kind && value.is_some());
        let had_cells = has(&row, Kind::Regular);
        for ((column, value), mut cells) in
            self.all.iter().zip(&mut row).filter(|(column, _)| !column.is_key()).zip(cells)
        {
            cells.retain(|cell| cell.stamp.and_then(|stamp| stamp.expires).is_none_or(|expires| expires > now));
            *value = value_of(&column.ty, &cells);
        }
        let has_marker = stamps.get("").map_or(!had_cells && has(&row, Kind::Clustering), |it| !it.iter().all(is_over));
        if !has(&row, Kind::Regular) && !has_marker {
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
    pub(super) fn cells(&self, row: &Row, stamps: &Stamps, import: i64) -> Result<(Vec<Vec<Cell>>, Marker), String> {
        let columns = self.all.iter().zip(row).filter(|(column, _)| !column.is_key());
        let of_column = columns.map(|(column, value)| {
            let cells = value.as_ref().map(|value| cells_of(&column.ty, value)).transpose();
            let mut cells = cells.map_err(|error| error.to_string())?.unwrap_or_default();
            let given = stamps.get(&column.name).map_or(&[][..], Vec::as_slice);
            if !column.ty.is_counter() && given.len() != cells.len() {
                let (given, name, count) = (given.len(), &column.name, cells.len());
                return Err(format!("{MEMBER} has {given} entries for {name}, which has {count}"));
            }
            for (cell, given) in cells.iter_mut().zip(given) {
                cell.stamp = Some(stamp(given, import)?);
            }
            Ok(cells)
        });
        let marker = stamps.get("").map(|given| given.first().map(|it| stamp(it, import)).transpose()).transpose()?;
        Ok((of_column.collect::<Result<_, _>>()?, marker.map_or(Marker::Hidden, Marker::of)))
    }
}

fn stamp(entry: &[Option<i64>], import: i64) -> Result<Stamp, String> {
    let ([timestamp] | [timestamp, Some(_)]) = entry else {
        return Err(format!("an entry of {MEMBER} is [timestamp] or [timestamp, expiry]"));
    };
    let expires = entry.get(1).copied().flatten().map(|seconds| seconds.saturating_mul(MICROS));
    Ok(Stamp { timestamp: timestamp.unwrap_or(import), expires })
}

pub(super) fn has_timestamps(stamps: &Stamps) -> bool {
    stamps.values().flatten().any(|entry| entry.first().is_some_and(Option::is_some))
}

pub(super) fn of_cells(shape: &Shape, cells: &[Vec<Cell>], marker: Marker, has_timestamps: bool) -> Stamps {
    let entry = |Stamp { timestamp, expires }| {
        let seconds = expires.map(|it| Some((it + MICROS / 2) / MICROS));
        Vec::from_iter([has_timestamps.then_some(timestamp)].into_iter().chain(seconds))
    };
    let entries = cells.iter().map(|cells| Vec::from_iter(cells.iter().filter_map(|cell| cell.stamp).map(entry)));
    let mut stamps =
        Stamps::from_iter(shape.columns.iter().map(|it| it.name.clone()).zip(entries).filter(|it| !it.1.is_empty()));
    let regular = shape.columns.iter().filter(|it| !it.is_static).filter_map(|it| stamps.get(&it.name));
    match marker {
        Marker::At(own) if regular.flatten().min() != Some(&entry(own)) => {
            stamps.insert(String::new(), vec![entry(own)])
        }
        Marker::Absent => stamps.insert(String::new(), Vec::new()),
        Marker::At(_) | Marker::Hidden => None,
    };
    stamps
}

/// Adds the member to the end of a record's object, which has at least its key.
pub(super) fn append(json: &mut Vec<u8>, stamps: &Stamps) {
    json.pop();
    json.extend_from_slice(&START[..START.len() - 1]);
    json.extend(serde_json::to_vec(stamps).unwrap_or_default());
    json.push(b'}');
}
