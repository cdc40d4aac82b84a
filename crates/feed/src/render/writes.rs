//! The events of the form `writes`: the changes of one mutation, each with its own timestamp.

use super::{Object, Renderer, list, unfit};
use crate::machine::spans;
use kula_kv::{
    PresentError,
    row::{key_members, object},
};
use kula_lattice::{Partition, Row};
use kula_types::{ClusteringKey, ColumnId, Key, PartitionKey, Timestamp};
use kula_values::{
    Native, Type,
    key::{clustering_values, element_value},
    to_json,
};
use serde_json::Value;

/// The timestamp of a deletion in CQL's terms. That of a replaced collection spares the elements of its own write.
fn deleted_at(floor: Key) -> i64 {
    floor.ts().micros() - i64::from(floor < Key::delete_at(floor.ts()))
}

fn change(action: &str, timestamp: i64) -> Object {
    Object::new().with("do", action).with("timestamp", timestamp)
}

/// The element of a collection or the field that a cell holds, and the type of its value. A set's elements have none.
fn element<'a>(ty: &'a Type, path: &[u8]) -> Result<(Option<Value>, Option<&'a Type>), PresentError> {
    let named = |ty: &Type| element_value(ty, path).and_then(|value| to_json(ty, &value)).map(Some).map_err(unfit);
    Ok(match ty {
        Type::Set(element) => (named(element)?, None),
        Type::Map(key, value) => (named(key)?, Some(value)),
        Type::List(element) => (named(&Native::Timeuuid.into())?, Some(element)),
        Type::User(user) => {
            let position = u16::from_be_bytes(path.try_into().map_err(unfit)?);
            let field = user.fields.get(usize::from(position)).ok_or(PresentError::Row)?;
            (Some(field.name.as_str().into()), Some(&field.ty))
        }
        Type::Native(_) | Type::Tuple(_) | Type::Vector(..) | Type::Frozen(_) => (None, Some(ty)),
    })
}

/// The `write` event of a delta; null if it has none, as an addition to a counter or a bucket's sibling.
pub fn write_event(table: std::sync::Arc<kula_schema::Table>, key: &PartitionKey, delta: &Partition) -> Value {
    let lines = Renderer::new(table).write(key, delta, usize::MAX);
    lines.ok().and_then(|lines| serde_json::from_slice(lines.first()?).ok()).unwrap_or_default()
}

impl Renderer {
    /// The `write` events of a delta, each of about `bytes_max` at most. Changes of dropped columns are left out.
    pub fn write(&self, key: &PartitionKey, delta: &Partition, bytes_max: usize) -> Result<Vec<Vec<u8>>, PresentError> {
        let mut changes = Vec::from_iter(delta.floor.map(|floor| change("delete_partition", deleted_at(floor))));
        for (span, floor) in spans(&delta.ranges) {
            changes.push(self.with_span(change("delete_range", deleted_at(floor)), &span)?);
        }
        let statics = delta.statics.as_deref().map(|row| (None, row));
        for (clustering, row) in
            statics.into_iter().chain(delta.rows.iter().map(|(clustering, row)| (Some(clustering), row)))
        {
            self.add_changes(clustering, row, &mut changes)?;
        }
        let (mut changes, mut lines) = (changes.into_iter().map(Object::into_json).peekable(), Vec::new());
        while changes.peek().is_some() {
            let (mut some, mut bytes) = (Vec::new(), 0);
            while let Some(change) = changes.next_if(|_| bytes < bytes_max) {
                bytes += change.len();
                some.push(change);
            }
            lines.push(self.about("write", key, None)?.with_json("changes", &list(&some)).into_line());
        }
        Ok(lines)
    }

    /// Adds the changes of a row, or with `clustering` None those of the static columns.
    fn add_changes(
        &self,
        clustering: Option<&ClusteringKey>,
        row: &Row,
        changes: &mut Vec<Object>,
    ) -> Result<(), PresentError> {
        let values = clustering.map(|row| clustering_values(&self.clustering, row)).transpose().map_err(unfit)?;
        let named =
            values.map(|values| object(key_members(&self.table.clustering, &values))).transpose().map_err(unfit)?;
        let of_row = |action: &str, timestamp: i64| match &named {
            Some(named) => change(action, timestamp).with_json("clustering", named),
            None => change(action, timestamp),
        };
        let column = |id: ColumnId| self.columns.iter().find(|(_, column)| column.id == id);
        if clustering.is_some() {
            changes.extend(row.floor.map(|floor| of_row("delete_row", deleted_at(floor))));
            let markers =
                row.marker.iter().map(|marker| (marker.key.ts().micros(), marker.exp.map(Timestamp::to_rfc3339)));
            changes
                .extend(markers.map(|(timestamp, expires)| of_row("insert", timestamp).with_some("expires", expires)));
        }
        for (id, floor) in row.collections.iter() {
            changes.extend(
                column(*id).map(|(name, _)| of_row("delete", deleted_at(*floor)).with("column", name.as_str())),
            );
        }
        for (id, cell) in row.cells.iter() {
            let Some((name, column)) = column(id.column) else { continue };
            let (element, ty) = element(&column.ty, &id.path)?;
            let of_cell = |action, timestamp| {
                of_row(action, timestamp).with("column", name.as_str()).with_some("element", element.as_ref())
            };
            changes.extend(cell.floor.map(|floor| of_cell("delete", deleted_at(floor))));
            let Some(lww) = &cell.lww else { continue };
            changes.push(match lww.body.bytes() {
                Some(bytes) => {
                    let value = ty.map(|ty| to_json(ty, bytes)).transpose().map_err(unfit)?;
                    of_cell("set", lww.key.ts().micros())
                        .with_some("value", value)
                        .with_some("expires", lww.exp.map(Timestamp::to_rfc3339))
                }
                // An expired value has lost its bytes, and still hides older ones.
                None => of_cell("delete", lww.key.ts().micros()),
            });
        }
        Ok(())
    }
}
