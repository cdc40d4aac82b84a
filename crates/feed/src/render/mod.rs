//! The events of a feed as lines of JSON (`docs/reference/change-events.md`).

mod expiries;
mod rows;
mod schema;
mod writes;

pub use schema::definition;
pub use writes::write_event;

use crate::machine::{Part, Span};
use kula_kv::{
    PresentError,
    row::{Member, key_members, object},
};
use kula_schema::Table;
use kula_types::{ClusteringKey, PartitionKey};
use kula_values::key::{clustering_values, partition_key_values, position_values};
use serde::Serialize;
use std::sync::Arc;

/// Writes the events of one definition of a table.
pub struct Renderer {
    pub table: Arc<Table>,
    clustering: Vec<kula_values::KeyColumn>,
    /// The columns outside the key, in the order of their names.
    columns: Vec<(kula_values::Identifier, kula_schema::Column)>,
}

/// An event with its line break, or the reason why there can be none.
pub type Line = Result<Vec<u8>, String>;

/// A JSON object that is being written.
pub struct Object(Vec<u8>);

impl Object {
    pub fn new() -> Object {
        Object(vec![b'{'])
    }

    pub fn event(op: &str) -> Object {
        Object::new().with("op", op)
    }

    #[must_use]
    pub fn with(self, name: &str, value: impl Serialize) -> Object {
        let mut object = self.with_json(name, &[]);
        // Texts, numbers and lists of them always have a JSON form, and a vector takes it.
        let written = serde_json::to_writer(&mut object.0, &value);
        debug_assert!(written.is_ok());
        object
    }

    #[must_use]
    pub fn with_some(self, name: &str, value: Option<impl Serialize>) -> Object {
        match value {
            Some(value) => self.with(name, value),
            None => self,
        }
    }

    /// Adds a member whose value is JSON already.
    #[must_use]
    pub fn with_json(mut self, name: &str, json: &[u8]) -> Object {
        if self.0.len() > 1 {
            self.0.push(b',');
        }
        let written = serde_json::to_writer(&mut self.0, name);
        debug_assert!(written.is_ok());
        self.0.push(b':');
        self.0.extend_from_slice(json);
        self
    }

    pub fn is_empty(&self) -> bool {
        self.0.len() == 1
    }

    pub fn into_json(mut self) -> Vec<u8> {
        self.0.push(b'}');
        self.0
    }

    pub fn into_line(mut self) -> Vec<u8> {
        self.0.extend_from_slice(b"}\n");
        self.0
    }

    pub fn end_line(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
        out.extend_from_slice(b"}\n");
    }
}

/// A JSON list of values that are JSON already.
fn list(values: &[Vec<u8>]) -> Vec<u8> {
    [b"[", &values.join(&b',')[..], b"]"].concat()
}

fn unfit<E>(_: E) -> PresentError {
    PresentError::Row
}

/// A position in the order of a partition's rows, as a text that sorts in the same way.
fn position_text(position: &ClusteringKey) -> String {
    hex(position.as_bytes())
}

fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

impl Renderer {
    pub fn new(table: Arc<Table>) -> Renderer {
        let columns = table.shown_columns().into_iter().map(|(name, column)| (name, column.clone())).collect();
        Renderer { clustering: table.clustering_columns(), columns, table }
    }

    /// Whether this definition knows all columns and fields of a write. A replica takes those that it has not heard of yet.
    pub fn knows(&self, delta: &kula_lattice::Partition) -> bool {
        let is_known =
            |id, path: &[u8]| match self.table.columns.iter().find(|column| column.id == id).map(|column| &column.ty) {
                Some(kula_values::Type::User(user)) => {
                    path.try_into().map_or(0, u16::from_be_bytes) < u16::try_from(user.fields.len()).unwrap_or(u16::MAX)
                }
                Some(_) => true,
                None => self.table.has_dropped(id) || id == kula_schema::ROW_MARKER || self.table.keeps_scales_in(id),
            };
        let mut cells =
            delta.statics.as_deref().into_iter().chain(delta.rows.values()).flat_map(|row| row.cells.keys());
        self.table.kind != kula_schema::TableKind::Lww || cells.all(|cell| is_known(cell.column, &cell.path))
    }

    /// The key of a part as events show it. Bytes that do not fit the key's types are shown in hexadecimal.
    fn key_of(&self, key: &PartitionKey, part: &Part) -> Vec<u8> {
        let row = part.start().filter(|_| matches!(part, Part::Row(_)));
        let keyed = self.keyed(key, row).or_else(|_| self.keyed(key, None));
        keyed.unwrap_or_else(|_| format!("\"0x{}\"", hex(key.as_bytes())).into_bytes())
    }

    /// A key for the text of a failure.
    pub fn shown_key(&self, key: &PartitionKey, part: &Part) -> String {
        String::from_utf8_lossy(&self.key_of(key, part)).chars().take(1_000).collect()
    }

    /// The event for a part that cannot be shown.
    pub fn unreadable(&self, key: &PartitionKey, part: &Part, why: &str) -> Vec<u8> {
        let event = || Object::event("unreadable").with_json("key", &self.key_of(key, part));
        let event = match part {
            Part::Row(row) => event().with_some("position", (!self.clustering.is_empty()).then(|| position_text(row))),
            Part::Range(span) => self.with_span(event(), span).unwrap_or_else(|_| event()),
            Part::Statics => event().with("static", true),
        };
        event.with("reason", why).into_line()
    }

    /// The object that identifies a partition or a row. Its decimals have the fewest digits, because a delete knows no others.
    fn keyed(&self, key: &PartitionKey, row: Option<&ClusteringKey>) -> Result<Vec<u8>, PresentError> {
        let of_row = row.map_or(Ok(Vec::new()), |row| clustering_values(&self.clustering, row)).map_err(unfit)?;
        self.columns_of(key, &of_row, [])
    }

    /// An object with the partition key, these values of the clustering columns, and further columns.
    fn columns_of<'a>(
        &self,
        key: &PartitionKey,
        of_row: &[Vec<u8>],
        more: impl IntoIterator<Item = Member<'a>>,
    ) -> Result<Vec<u8>, PresentError> {
        let of_key = partition_key_values(self.table.partition_key.len(), key).map_err(unfit)?;
        let members =
            key_members(&self.table.partition_key, &of_key).chain(key_members(&self.table.clustering, of_row));
        object(members.chain(more.into_iter().map(|Member { name, ty, value }| Member { name, ty, value })))
            .map_err(unfit)
    }

    /// Begins an event about a row, or with `row` None about its partition.
    fn about(&self, op: &str, key: &PartitionKey, row: Option<&ClusteringKey>) -> Result<Object, PresentError> {
        let position = row.filter(|_| !self.clustering.is_empty()).map(position_text);
        Ok(Object::event(op).with_json("key", &self.keyed(key, row)?).with_some("position", position))
    }

    /// Adds the ends of a range of rows, unless they are those of the partition.
    fn with_span(&self, mut event: Object, span: &Span) -> Result<Object, PresentError> {
        let from = Some(&span.from).filter(|from| !from.as_bytes().is_empty());
        for (name, position, is_end) in [("from", from, false), ("to", span.to.as_ref(), true)] {
            let Some(position) = position else { continue };
            let (values, is_after) = position_values(&self.clustering, position.as_bytes()).map_err(unfit)?;
            let columns = object(key_members(&self.table.clustering, &values)).map_err(unfit)?;
            let bound = Object::new().with_json("clustering", &columns).with("inclusive", is_after == is_end);
            event = event.with_json(name, &bound.with("position", position_text(position)).into_json());
        }
        Ok(event)
    }
}
