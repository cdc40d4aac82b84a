//! One computed row: its values in the bytes of their types.

use super::definitions::{SystemTable, system_table};
use bytes::Bytes;
use kula_values::assemble;
use std::net::IpAddr;
use uuid::Uuid;

/// A value for each column of its table, in their order; `None` is null.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SystemRow(pub Vec<Option<Bytes>>);

/// Sets the values of a row by the names of their columns. The others are null.
pub struct RowBuilder {
    table: &'static SystemTable,
    row: SystemRow,
}

impl RowBuilder {
    pub fn new(keyspace: &str, table: &str) -> Self {
        let Some(table) = system_table(keyspace, table) else { unreachable!("{keyspace}.{table} is defined") };
        RowBuilder { table, row: SystemRow(vec![None; table.columns.len()]) }
    }

    pub fn finish(self) -> SystemRow {
        self.row
    }

    #[must_use]
    pub fn text(self, column: &str, value: &str) -> Self {
        self.bytes(column, value.as_bytes())
    }

    #[must_use]
    pub fn optional_text(self, column: &str, value: Option<impl AsRef<str>>) -> Self {
        match value {
            Some(value) => self.text(column, value.as_ref()),
            None => self,
        }
    }

    /// A `bigint` that is never negative.
    #[must_use]
    pub fn count(self, column: &str, value: u64) -> Self {
        self.bytes(column, &i64::try_from(value).unwrap_or(i64::MAX).to_be_bytes())
    }

    #[must_use]
    pub fn double(self, column: &str, value: f64) -> Self {
        self.bytes(column, &value.to_be_bytes())
    }

    #[must_use]
    pub fn boolean(self, column: &str, value: bool) -> Self {
        self.bytes(column, &[value.into()])
    }

    #[must_use]
    pub fn int(self, column: &str, value: i32) -> Self {
        self.bytes(column, &value.to_be_bytes())
    }

    #[must_use]
    pub fn uuid(self, column: &str, value: Uuid) -> Self {
        self.bytes(column, value.as_bytes())
    }

    #[must_use]
    pub fn inet(self, column: &str, value: IpAddr) -> Self {
        match value {
            IpAddr::V4(address) => self.bytes(column, &address.octets()),
            IpAddr::V6(address) => self.bytes(column, &address.octets()),
        }
    }

    /// The elements of a list or set of texts, or keys and values of a map, in turn. A set and a map must be sorted.
    #[must_use]
    pub fn texts<V: AsRef<str>>(self, column: &str, parts: impl IntoIterator<Item = V>) -> Self {
        let at = self.position(column);
        let parts = parts.into_iter().map(|part| Some(part.as_ref().as_bytes().to_vec()));
        match assemble(&self.table.columns[at].ty, parts) {
            Ok(value) => self.bytes(column, &value),
            Err(error) => unreachable!("{column} takes texts: {error}"),
        }
    }

    #[must_use]
    pub fn bytes(mut self, column: &str, value: &[u8]) -> Self {
        let at = self.position(column);
        self.row.0[at] = Some(Bytes::copy_from_slice(value));
        self
    }

    fn position(&self, column: &str) -> usize {
        match self.table.columns.iter().position(|known| known.name == column) {
            Some(at) => at,
            None => unreachable!("{} has no column {column}", self.table.name),
        }
    }
}
