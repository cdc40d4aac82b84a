//! The events of the form `rows`: rows as a read found them.

use super::{Line, Object, Renderer, expiries::of_elements, unfit};
use crate::machine::{Part, Span};
use kula_kv::{
    Found, PresentError, Value, present,
    row::{Filled, Member, values},
    scales::clustering_in,
};
use kula_lattice::{Lww, Partition, Row, RowView, Tally};
use kula_schema::{ColumnKind, TableKind};
use kula_types::{ClusteringKey, PartitionKey, Timestamp};
use kula_values::{Type, to_json};

/// An event; None for a row that does not exist.
type Rendered = Result<Option<Object>, PresentError>;

fn line(event: Result<Object, impl ToString>) -> Line {
    event.map(Object::into_line).map_err(|error| error.to_string())
}

impl Renderer {
    /// An `upsert` for each row that exists.
    pub fn upserts(&self, key: &PartitionKey, found: &Partition, now: Timestamp) -> Vec<(Part, Line)> {
        let only = match self.table.kind {
            TableKind::Lww => {
                let upsert = |(row, view): (ClusteringKey, RowView)| {
                    let event = self.upsert(key, &row, &view, found).transpose()?;
                    Some((Part::Row(row), line(event)))
                };
                return found.view(now, self.table.floor()).rows.into_iter().filter_map(upsert).collect();
            }
            TableKind::Causal => self.siblings(key, found, now).transpose().map(line),
            TableKind::Counter | TableKind::Set | TableKind::Flag | TableKind::Map | TableKind::Cart => {
                let value = kula_crdt::value(&self.table, found).map_err(|error| error.to_string());
                value.transpose().map(|value| line(self.typed(key, found, value?)))
            }
        };
        Vec::from_iter(only.map(|line| (Part::Row(ClusteringKey::default()), line)))
    }

    /// Whether a value would keep a row or the static columns alive for longer than a marker does.
    pub fn has_unmarked_rows(&self, found: &Partition, now: Timestamp) -> bool {
        let end = |value: Option<&Lww>| value.and_then(|value| value.exp).unwrap_or(Timestamp::MAX);
        let outlives = |row: &RowView, marker: Option<&Lww>| {
            let mut cells = row.cells.iter().filter(|(id, _)| !self.table.has_dropped(id.column));
            cells.any(|(_, cell)| marker.is_none() || end(cell.lww.as_ref()) > end(marker))
        };
        let view = found.view(now, self.table.floor());
        outlives(&view.statics, None) || view.rows.iter().any(|(_, row)| outlives(row, row.marker.as_ref()))
    }

    fn upsert(&self, key: &PartitionKey, row: &ClusteringKey, view: &RowView, found: &Partition) -> Rendered {
        let stored = self.table.has_entries().then(|| found.rows.get(row)).flatten();
        let (event, has_values) = self.with_row(self.about("upsert", key, Some(row))?, key, Some(row), view, stored)?;
        let expires = view.marker.as_ref().and_then(|marker| marker.exp).map(Timestamp::to_rfc3339);
        let event = event.with("marker", view.marker.is_some()).with_some("marker_expires", expires);
        // The cells of a dropped column keep no row alive, nor does a deleted counter.
        Ok((has_values || view.marker.is_some()).then_some(event))
    }

    pub fn delete(&self, key: &PartitionKey, row: &ClusteringKey) -> Line {
        line(self.about("delete", key, Some(row)))
    }

    /// The static columns of a partition. With `unless_null`, only if one of them has a value.
    pub fn statics(&self, key: &PartitionKey, found: &Partition, now: Timestamp, unless_null: bool) -> Option<Line> {
        // A marker keeps no static columns alive, so it must not count for `expires`.
        let view = RowView { marker: None, ..found.view(now, self.table.floor()).statics };
        let event = self.about("static", key, None);
        let event = event.and_then(|event| self.with_row(event, key, None, &view, found.statics.as_deref()));
        event.map(|(event, has_values)| (has_values || !unless_null).then_some(event)).transpose().map(line)
    }

    pub fn replace(&self, key: &PartitionKey, span: &Span) -> Line {
        line(self.about("replace", key, None).and_then(|event| self.with_span(event, span)))
    }

    /// Adds a row or the static columns with their times. Returns whether a column outside the key has a value.
    fn with_row(
        &self,
        event: Object,
        key: &PartitionKey,
        row: Option<&ClusteringKey>,
        view: &RowView,
        stored: Option<&Row>,
    ) -> Result<(Object, bool), PresentError> {
        let kind = if row.is_some() { ColumnKind::Regular } else { ColumnKind::Static };
        let columns =
            self.columns.iter().filter(|(_, column)| column.kind == kind).map(|(name, column)| (name, column));
        let filled = values(view, stored, columns)?;
        let (mut timestamps, mut expiries, mut elements) = (Object::new(), Object::new(), Object::new());
        let mut newest = view.marker.as_ref().map(|marker| marker.key.ts());
        // A value without a TTL counts as the latest expiry.
        let mut last_expiry = view.marker.as_ref().map(|marker| marker.exp.unwrap_or(Timestamp::MAX));
        for column @ Filled { name, id, .. } in &filled {
            let first = view.cells.partition_point(|(cell, _)| cell.column < *id);
            let own = &view.cells[first..view.cells.partition_point(|(cell, _)| cell.column <= *id)];
            let cells = || own.iter().map(|(_, cell)| cell);
            let registers = || cells().filter_map(|cell| cell.lww.as_ref());
            let additions = cells().flat_map(|cell| &cell.siblings).map(|sibling| sibling.hlc);
            let written = registers().map(|lww| lww.key.ts()).chain(additions).max();
            let expiry = |lww: &Lww| lww.exp.unwrap_or(Timestamp::MAX);
            newest = newest.max(written);
            last_expiry = last_expiry.max(registers().map(expiry).max().or(Some(Timestamp::MAX)));
            timestamps = timestamps.with_some(name.as_str(), written.map(Timestamp::micros));
            expiries = expiries
                .with_some(name.as_str(), registers().filter_map(|lww| lww.exp).min().map(Timestamp::to_rfc3339));
            elements = elements.with_some(name.as_str(), of_elements(column.member(), own)?);
        }
        let of_row = row.map_or(Ok(Vec::new()), |row| clustering_in(view, &self.clustering, row)).map_err(unfit)?;
        let mut event = event.with_json("row", &self.columns_of(key, &of_row, filled.iter().map(Filled::member))?);
        event = with_times(event, newest, last_expiry.filter(|expiry| *expiry != Timestamp::MAX));
        for (name, by_column) in [("timestamps", timestamps), ("expiries", expiries), ("element_expiries", elements)] {
            if !by_column.is_empty() {
                event = event.with_json(name, &by_column.into_json());
            }
        }
        Ok((event, !filled.is_empty()))
    }

    /// A key of a bucket. Its row has the newest value, and the event lists all of them if there are several.
    fn siblings(&self, key: &PartitionKey, found: &Partition, now: Timestamp) -> Rendered {
        let (values, more): (Vec<Value>, u64) = match present(found, &self.table, now, false)?.found {
            Found::Nothing => return Ok(None),
            Found::One(value) => (vec![value], 0),
            Found::Siblings { siblings, more } => (siblings.into_iter().map(|sibling| sibling.value).collect(), more),
        };
        let newest = values.iter().max_by_key(|value| value.written).ok_or(PresentError::Row)?;
        let content_type = newest.content_type.as_ref().map(|text| Member {
            name: "content_type",
            ty: &Type::TEXT,
            value: text.as_bytes(),
        });
        let members = [Member { name: "value", ty: &Type::BLOB, value: &newest.value }].into_iter().chain(content_type);
        let event = self.about("upsert", key, None)?.with_json("row", &self.columns_of(key, &[], members)?);
        let last_expiry = values.iter().try_fold(Timestamp::MIN, |last, value| Some(last.max(value.expires?)));
        let mut event = with_times(event, Some(newest.written), last_expiry.filter(|_| more == 0));
        if values.len() > 1 || more > 0 {
            let sibling = |value: &Value| {
                let sibling = Object::new().with("value", to_json(&Type::BLOB, &value.value).map_err(unfit)?);
                Ok(with_times(
                    sibling.with_some("content_type", value.content_type.as_ref()),
                    Some(value.written),
                    value.expires,
                )
                .into_json())
            };
            let siblings = values.iter().map(sibling).collect::<Result<Vec<_>, PresentError>>()?;
            event = event.with_json("siblings", &super::list(&siblings)).with("more", more);
        }
        Ok(Some(event))
    }

    /// A counter, a set, a flag, a map or a cart, as `/crdt` shows it.
    fn typed(&self, key: &PartitionKey, found: &Partition, value: serde_json::Value) -> Result<Object, PresentError> {
        let cells = found.rows.values().flat_map(|row| row.cells.values());
        let written = cells.filter_map(|cell| Tally::of(cell.dots.as_deref()?).ok()?.written).max();
        let row = Object::new().with("key", to_json(&Type::BLOB, key.as_bytes()).map_err(unfit)?).with("value", value);
        Ok(with_times(self.about("upsert", key, None)?.with_json("row", &row.into_json()), written, None))
    }
}

fn with_times(event: Object, timestamp: Option<Timestamp>, expires: Option<Timestamp>) -> Object {
    event
        .with_some("timestamp", timestamp.map(Timestamp::micros))
        .with_some("expires", expires.map(Timestamp::to_rfc3339))
}
