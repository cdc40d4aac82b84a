//! The events of the form `rows`: rows as a read found them.

use super::{Object, Renderer, unfit};
use crate::machine::Span;
use kula_kv::{
    Found, PresentError, Value, present,
    row::{Filled, Member, values},
};
use kula_lattice::{Lww, Partition, Row, RowView, Tally};
use kula_schema::{ColumnKind, TableKind};
use kula_types::{ClusteringKey, PartitionKey, Timestamp};
use kula_values::{Type, to_json};

type Rendered = Result<(), PresentError>;

impl Renderer {
    /// Writes an `upsert` for each row that exists. Returns whether there was one.
    pub fn upserts(
        &self,
        key: &PartitionKey,
        found: &Partition,
        now: Timestamp,
        out: &mut Vec<u8>,
    ) -> Result<bool, PresentError> {
        let before = out.len();
        match self.table.kind {
            TableKind::Lww => {
                for (clustering, view) in found.view(now, self.table.floor()).rows {
                    let stored = self.table.has_entries().then(|| found.rows.get(&clustering)).flatten();
                    let event = self.about("upsert", key, Some(&clustering))?;
                    // The cells of a dropped column keep no row alive, nor does a deleted counter.
                    let (event, has_values) = self.with_row(event, key, Some(&clustering), &view, stored)?;
                    if has_values || view.marker.is_some() {
                        event.end_line(out);
                    }
                }
            }
            TableKind::Causal => self.siblings(key, found, now, out)?,
            TableKind::Counter | TableKind::Set | TableKind::Flag | TableKind::Map | TableKind::Cart => {
                self.typed(key, found, out)?
            }
        }
        Ok(out.len() > before)
    }

    pub fn delete(&self, key: &PartitionKey, row: &ClusteringKey, out: &mut Vec<u8>) -> Rendered {
        self.about("delete", key, Some(row)).map(|event| event.end_line(out))
    }

    /// Writes the static columns of a partition. With `unless_null`, only if one of them has a value.
    pub fn statics(
        &self,
        key: &PartitionKey,
        found: &Partition,
        now: Timestamp,
        unless_null: bool,
        out: &mut Vec<u8>,
    ) -> Rendered {
        let view = found.view(now, self.table.floor()).statics;
        let (event, has_values) =
            self.with_row(self.about("static", key, None)?, key, None, &view, found.statics.as_deref())?;
        if has_values || !unless_null {
            event.end_line(out);
        }
        Ok(())
    }

    pub fn replace(&self, key: &PartitionKey, span: &Span, out: &mut Vec<u8>) -> Rendered {
        self.with_span(self.about("replace", key, None)?, span).map(|event| event.end_line(out))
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
        let (mut timestamps, mut expiries) = (Object::new(), Object::new());
        let mut newest = view.marker.as_ref().map(|marker| marker.key.ts());
        // A value without a TTL counts as the latest expiry.
        let mut last_expiry = view.marker.as_ref().map(|marker| marker.exp.unwrap_or(Timestamp::MAX));
        for Filled { name, id, .. } in &filled {
            let first = view.cells.partition_point(|(cell, _)| cell.column < *id);
            let cells = || view.cells[first..].iter().take_while(|(cell, _)| cell.column == *id).map(|(_, cell)| cell);
            let registers = || cells().filter_map(|cell| cell.lww.as_ref());
            let additions = cells().flat_map(|cell| &cell.siblings).map(|sibling| sibling.hlc);
            let written = registers().map(|lww| lww.key.ts()).chain(additions).max();
            let expiry = |lww: &Lww| lww.exp.unwrap_or(Timestamp::MAX);
            newest = newest.max(written);
            last_expiry = last_expiry.max(registers().map(expiry).max().or(Some(Timestamp::MAX)));
            timestamps = timestamps.with_some(name.as_str(), written.map(Timestamp::micros));
            expiries = expiries
                .with_some(name.as_str(), registers().filter_map(|lww| lww.exp).min().map(Timestamp::to_rfc3339));
        }
        let mut event = event.with_json("row", &self.keyed(key, row, filled.iter().map(Filled::member))?);
        event = with_times(event, newest, last_expiry.filter(|expiry| *expiry != Timestamp::MAX));
        for (name, by_column) in [("timestamps", timestamps), ("expiries", expiries)] {
            if !by_column.is_empty() {
                event = event.with_json(name, &by_column.into_json());
            }
        }
        Ok((event, !filled.is_empty()))
    }

    /// A key of a bucket. Its row has the newest value, and the event lists all of them if there are several.
    fn siblings(&self, key: &PartitionKey, found: &Partition, now: Timestamp, out: &mut Vec<u8>) -> Rendered {
        let (values, more): (Vec<Value>, u64) = match present(found, &self.table, now, false)?.found {
            Found::Nothing => return Ok(()),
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
        let event = self.about("upsert", key, None)?.with_json("row", &self.keyed(key, None, members)?);
        let mut event = with_times(event, Some(newest.written), newest.expires);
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
        event.end_line(out);
        Ok(())
    }

    /// A counter, a set, a flag, a map or a cart, as `/crdt` shows it.
    fn typed(&self, key: &PartitionKey, found: &Partition, out: &mut Vec<u8>) -> Rendered {
        let Some(value) = kula_crdt::value(&self.table, found).map_err(unfit)? else { return Ok(()) };
        let cells = found.rows.values().flat_map(|row| row.cells.values());
        let written = cells.filter_map(|cell| Tally::of(cell.dots.as_deref()?).ok()?.written).max();
        let row = Object::new().with("key", to_json(&Type::BLOB, key.as_bytes()).map_err(unfit)?).with("value", value);
        with_times(self.about("upsert", key, None)?.with_json("row", &row.into_json()), written, None).end_line(out);
        Ok(())
    }
}

fn with_times(event: Object, timestamp: Option<Timestamp>, expires: Option<Timestamp>) -> Object {
    event
        .with_some("timestamp", timestamp.map(Timestamp::micros))
        .with_some("expires", expires.map(Timestamp::to_rfc3339))
}
