//! Writes to counters and to typed tables, as operations of `kula_crdt`.
//!
//! Plans make the same changes of cells for every table. Here a value that is put into a counter becomes an addition, and
//! the elements of a typed set become additions and removals.

use super::PartitionWrite;
use crate::refusal::{Reason, Refusal};
use bytes::Bytes;
use kula_coordinator::{CellChange, RowAction, RowChange};
use kula_crdt::{CellAt, CrdtError, Operation};
use kula_lattice::entry::EntryCell;
use kula_schema::{Table, TableKind, scales::OF_CLUSTERING};
use kula_types::ClusteringKey;
use kula_values::{Type, key::element_value};
use serde_json::json;

/// The changes of one partition whose cells hold entries.
#[derive(Debug, Default)]
pub struct MergingWrite {
    /// The changes of a table with counter columns that are as in any other table: deletes, and the scales of a row's key.
    /// These changes are written before `operation`.
    pub deletes: Vec<RowChange>,
    pub operation: Operation,
}

impl MergingWrite {
    pub fn of(PartitionWrite { table, key: _, changes }: &PartitionWrite) -> Result<MergingWrite, Refusal> {
        let mut write = MergingWrite::default();
        for change in changes {
            if change.ttl.is_some() || change.timestamp.is_some() {
                return Err(undated(&table.name.to_string()).into());
            }
            let (row, cells) = match &change.action {
                RowAction::Insert { clustering, cells } | RowAction::Update { clustering, cells } => {
                    (Some(clustering), cells)
                }
                RowAction::UpdateStatics { cells } => (None, cells),
                RowAction::DeleteRow { .. } | RowAction::DeleteRange { .. } | RowAction::DeletePartition => {
                    write.delete(table, change.action.clone()).map_err(refused)?;
                    continue;
                }
            };
            cells.iter().try_for_each(|cell| write.change(table, row, cell)).map_err(refused)?;
        }
        Ok(write)
    }

    fn delete(&mut self, table: &Table, action: RowAction) -> Result<(), CrdtError> {
        if table.kind.is_typed() {
            return self.operation.extend(Operation::clear());
        }
        self.deletes.push(RowChange::new(action));
        Ok(())
    }

    fn change(&mut self, table: &Table, row: Option<&ClusteringKey>, change: &CellChange) -> Result<(), CrdtError> {
        let element = |path: &Bytes| {
            let text = element_value(&Type::TEXT, path).unwrap_or_default();
            String::from_utf8_lossy(&text).into_owned()
        };
        let operation = match (table.kind, change) {
            (TableKind::Lww, CellChange::Put { id, .. }) if let (OF_CLUSTERING, Some(row)) = (id.column, row) => {
                let action = RowAction::Update { clustering: row.clone(), cells: vec![change.clone()] };
                self.deletes.push(RowChange::new(action));
                return Ok(());
            }
            (TableKind::Lww | TableKind::Counter, CellChange::Put { id, value }) => {
                let amount = value[..].try_into().map_or(0, i64::from_be_bytes);
                return self.operation.add(CellAt { row: row.cloned(), id: EntryCell::Counter.id(id.column) }, amount);
            }
            (TableKind::Set, CellChange::Put { id, .. }) => json!({"add": [element(&id.path)]}),
            (TableKind::Set, CellChange::Delete { id }) => json!({"remove": [element(&id.path)]}),
            (_, CellChange::Put { value, .. }) => json!({"set": value.iter().any(|byte| *byte != 0)}),
            (_, CellChange::Delete { id }) => return self.delete(table, delete_column(row, id.column)),
            (_, CellChange::DeleteElements { column } | CellChange::ReplaceElements { column }) => {
                return self.delete(table, delete_column(row, *column));
            }
        };
        self.operation.extend(Operation::parse(table, &operation)?)
    }
}

/// The floor of a collection hides the dots of its cells, which that of a single cell does not.
fn delete_column(row: Option<&ClusteringKey>, column: kula_types::ColumnId) -> RowAction {
    let cells = vec![CellChange::DeleteElements { column }];
    match row {
        Some(row) => RowAction::Update { clustering: row.clone(), cells },
        None => RowAction::UpdateStatics { cells },
    }
}

fn refused(error: CrdtError) -> Refusal {
    Reason::Typed { problem: error.to_string(), code: kula_operator::codes::of_crdt(&error) }.into()
}

/// The refusal of `USING TTL` and `USING TIMESTAMP`.
pub(super) fn undated(table: &str) -> Reason {
    Reason::rule(table, "holds values that merge, which take no timestamp and do not expire")
}
