//! The rows of a table with columns as JSON objects: what HTTP, `kula export` and `kula sstable dump` show of them.
//!
//! An object has the columns in the order of `SELECT *`, and leaves out those that are null. So it stays the same when
//! a column is added, and digests of a file and of its table compare.

use crate::{KvError, PresentError, Value, cells, scales};
use bytes::Bytes;
use kula_lattice::{Lww, Partition, Row, RowView};
use kula_schema::{Column, ColumnKind, KeyColumn, Table};
use kula_types::{ClusteringKey, PartitionKey, Timestamp};
use kula_values::{
    Identifier, Native, Type, ValueError, from_text,
    key::{partition_key, partition_key_values},
    normal, to_json, to_text,
};

/// The content type of a row.
const JSON: &str = "application/json";

/// A column with its value, in the bytes of CQL's protocol.
#[derive(Clone, Copy, Debug)]
pub struct Member<'a> {
    pub name: &'a str,
    pub ty: &'a Type,
    pub value: &'a [u8],
}

/// A JSON object on one line, with the members in this order and their values as [`to_json`] has them.
pub fn object<'a>(members: impl IntoIterator<Item = Member<'a>>) -> Result<Vec<u8>, ValueError> {
    let mut object = vec![b'{'];
    for Member { name, ty, value } in members {
        if object.len() > 1 {
            object.push(b',');
        }
        // Names and values always have a JSON form, and a vector takes it.
        let name_written = serde_json::to_writer(&mut object, name);
        object.push(b':');
        let value_written = serde_json::to_writer(&mut object, &to_json(ty, value)?);
        debug_assert!(name_written.is_ok() && value_written.is_ok());
    }
    object.push(b'}');
    Ok(object)
}

/// Whether key, value and content type are not all that the table holds, so that files have its rows.
pub fn holds_rows(table: &Table) -> bool {
    let is_added =
        |column: &Column| column.id != table.value_column() && Some(column.id) != table.content_type_column();
    !table.kind.is_typed() && (!table.is_simple() || table.columns.iter().any(is_added))
}

/// Whether a stored partition has no other cells than a simple table of this id would have.
pub fn is_one_value(partition: &Partition, table: &Table) -> bool {
    let is_of_value = |column| column == table.value_column() || Some(column) == table.content_type_column();
    let mut rows = partition.rows.iter();
    partition.statics.iter().all(|statics| statics.cells.is_empty())
        && rows.all(|(key, row)| {
            *key == ClusteringKey::default() && row.cells.iter().all(|(id, _)| is_of_value(id.column))
        })
}

/// The rows of a partition that exist at `now`. A partition with static columns and no rows is one row without
/// clustering columns. A row was written when its newest cell was, and expires with its last one.
pub fn rows(
    key: &PartitionKey,
    partition: &Partition,
    table: &Table,
    now: Timestamp,
) -> Result<Vec<Value>, PresentError> {
    let view = partition.view(now, table.floor());
    let counters = if table.has_entries() { partition.clone().normal(table.floor()) } else { Partition::default() };
    let (shown, clustering_columns) = (table.shown_columns(), table.clustering_columns());
    let of_kind =
        |kind| shown.iter().filter(move |(_, column)| column.kind == kind).map(|(name, column)| (name, *column));
    let key_values = partition_key_values(table.partition_key.len(), key).map_err(|_| PresentError::Row)?;
    let statics = values(&view.statics, counters.statics.as_deref(), of_kind(ColumnKind::Static))?;
    let row = |clustering: Option<&ClusteringKey>, row: &RowView| {
        let regular = values(row, clustering.and_then(|key| counters.rows.get(key)), of_kind(ColumnKind::Regular))?;
        let clustering = clustering.map(|key| scales::clustering_in(row, &clustering_columns, key)).transpose();
        let clustering = clustering.map_err(|_| PresentError::Row)?;
        let members = key_members(&table.partition_key, &key_values)
            .chain(key_members(&table.clustering, clustering.as_deref().unwrap_or_default()))
            .chain(statics.iter().chain(&regular).map(Filled::member));
        let registers = || registers(&view.statics).chain(registers(row));
        let additions = row.cells.iter().flat_map(|(_, cell)| &cell.siblings).map(|sibling| sibling.hlc);
        Ok(Value {
            value: object(members).map_err(|_| PresentError::Row)?.into(),
            content_type: Some(JSON.into()),
            written: registers().map(|lww| lww.key.ts()).chain(additions).max().unwrap_or(Timestamp::MIN),
            expires: registers()
                .try_fold(Timestamp::MIN, |last, lww| Some(last.max(lww.exp?)))
                .filter(|_| !table.has_entries()),
        })
    };
    // The cells of a dropped column keep no row alive.
    let is_live = |row: &RowView| {
        let mut shown = row.cells.iter().filter(|(_, cell)| cell.is_shown());
        row.marker.is_some() || shown.any(|(id, _)| table.columns.iter().any(|column| column.id == id.column))
    };
    let live = view.rows.iter().filter(|(_, view)| is_live(view));
    let mut rows: Vec<_> = live.map(|(clustering, view)| row(Some(clustering), view)).collect();
    if rows.is_empty() && !statics.is_empty() {
        rows.push(row(None, &RowView::default()));
    }
    rows.into_iter().collect()
}

/// A column that is not null.
pub struct Filled<'a> {
    pub name: &'a Identifier,
    pub id: kula_types::ColumnId,
    ty: &'a Type,
    value: Bytes,
}

impl Filled<'_> {
    pub fn member(&self) -> Member<'_> {
        Member { name: self.name.as_str(), ty: self.ty, value: &self.value }
    }
}

/// The first columns of a key with their values.
pub fn key_members<'a>(columns: &'a [KeyColumn], values: &'a [impl AsRef<[u8]>]) -> impl Iterator<Item = Member<'a>> {
    let columns = columns.iter().zip(values);
    columns.map(|(column, value)| Member { name: column.name.as_str(), ty: &column.ty, value: value.as_ref() })
}

/// The columns that are not null in a row. `stored` is the row in normal form, which only counters need.
pub fn values<'a>(
    row: &RowView,
    stored: Option<&Row>,
    columns: impl Iterator<Item = (&'a Identifier, &'a Column)>,
) -> Result<Vec<Filled<'a>>, PresentError> {
    let mut filled = Vec::new();
    for (name, Column { id, ty, .. }) in columns {
        let first = row.cells.partition_point(|(cell, _)| cell.column < *id);
        let own = row.cells[first..].iter().take_while(|(cell, _)| cell.column == *id);
        if ty.is_counter() {
            let sum = stored
                .and_then(|row| cells::counter(row, *id).transpose())
                .transpose()
                .map_err(|_| PresentError::Row)?;
            filled.extend(sum.map(|sum| Filled {
                name,
                id: *id,
                ty,
                value: Bytes::copy_from_slice(&sum.to_be_bytes()),
            }));
            continue;
        }
        let mut own = own.filter_map(|(cell, view)| Some((&cell.path, view.lww.as_ref()?.body.bytes()?)));
        let value = match ty.is_multi_cell() {
            true => cells::value(ty, own)
                .map_err(|_| PresentError::Row)?
                .map(|value| scales::collection_in(row, *id, ty, value).into()),
            false => own.next().map(|(_, value)| value.clone()),
        };
        filled.extend(value.map(|value| Filled { name, id: *id, ty, value }));
    }
    Ok(filled)
}

fn registers(row: &RowView) -> impl Iterator<Item = &Lww> {
    row.marker.iter().chain(row.cells.iter().filter_map(|(_, cell)| cell.lww.as_ref()))
}

/// The stored key for the key of a request. In a table with columns the request names the text of its one key column,
/// or the bytes of a blob.
pub fn stored_key(table: &Table, named: PartitionKey) -> Result<PartitionKey, KvError> {
    let Some(ty) = key_type(table)? else { return Ok(named) };
    let text = str::from_utf8(named.as_bytes()).map_err(|_| KvError::KeyNotText { ty: ty.to_string() })?;
    let value = from_text(ty, text).and_then(|value| partition_key(&[normal(ty, &value)?]));
    value.map_err(KvError::KeyValue)
}

/// The reverse of [`stored_key`].
pub(crate) fn named_key(table: &Table, stored: PartitionKey) -> Result<PartitionKey, PresentError> {
    let Ok(Some(ty)) = key_type(table) else { return Ok(stored) };
    Ok(PartitionKey(to_text(ty, stored.as_bytes()).map_err(|_| PresentError::Row)?.into()))
}

/// The type of the table's one key column; None if a request names its bytes. Refuses a key of several columns.
pub(crate) fn key_type(table: &Table) -> Result<Option<&Type>, KvError> {
    match (&table.partition_key[..], &table.clustering[..]) {
        ([KeyColumn { ty: Type::Native(Native::Blob | Native::Text), .. }], []) => Ok(None),
        ([KeyColumn { ty, .. }], []) => Ok(Some(ty)),
        _ => Err(KvError::needs_cql(table, "has a key of several columns")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_lattice::{Cell, CellId, Join};
    use kula_schema::{NewColumn, NewColumns, Schema, TableDefinition, TableKind, TableOptions};
    use kula_types::{Actor, Dot, Key};
    use kula_values::{Order, key::clustering_key};

    fn at(micros: i64) -> Timestamp {
        Timestamp::from_micros(micros).unwrap()
    }

    fn table(clustering: &[&str], statics: &[&str]) -> Table {
        let column = |name: &str, ty| NewColumn { name: name.parse().unwrap(), ty };
        let columns = NewColumns {
            partition_key: vec![column("id", Native::Int.into())],
            clustering: clustering.iter().map(|name| (column(name, Type::TEXT), Order::Descending)).collect(),
            statics: statics.iter().map(|name| column(name, Type::TEXT)).collect(),
            regular: vec![column("tags", Type::set(Type::TEXT).unwrap()), column("note", Type::TEXT)],
        };
        let (name, options) = ("t".parse().unwrap(), TableOptions::default());
        let definition = TableDefinition { name, kind: TableKind::Lww, columns: Some(columns), options };
        let mut schema = Schema::first();
        schema.join(schema.create_table(&"kv".parse().unwrap(), &definition, at(1)).unwrap().0);
        (*schema.resolve("kv", "t").unwrap()).clone()
    }

    #[test]
    fn rows_show_their_keys_statics_and_collections_while_they_live() {
        let table = table(&["item"], &["owner"]);
        let cell = |item: &str, name: &str, path: Bytes, value: &'static str, expires: Option<i64>| {
            let column = table.columns.iter().find(|column| column.name.as_str() == name).unwrap().id;
            let put = Cell::put(Key::of(at(5), Dot::new(Actor(1), 0, 1).unwrap()), expires.map(at), value.into());
            Partition::of_cell(
                clustering_key(&table.clustering_columns(), &[item]).unwrap(),
                CellId { column, path },
                put,
            )
        };
        let owner =
            cell("", "owner", Bytes::new(), "ann", None).rows.iter().next().map(|(_, row)| Box::new(row.clone()));
        let mut partition = Partition { statics: owner, ..Partition::default() };
        partition.join(cell("a", "note", Bytes::new(), "\"hi\"", Some(10)));
        for tag in ["y", "x"] {
            partition.join(cell("b", "tags", cells::key_path(&Type::TEXT, tag.as_bytes()).unwrap(), "", Some(20)));
        }
        let shown = |table: &Table, now| {
            let rows = rows(&PartitionKey::copy_from(&7i32.to_be_bytes()), &partition, table, at(now)).unwrap();
            rows.iter().map(|row| String::from_utf8_lossy(&row.value).into_owned()).collect::<Vec<_>>()
        };
        let both = [
            r#"{"id":7,"item":"b","owner":"ann","tags":["x","y"]}"#,
            r#"{"id":7,"item":"a","owner":"ann","note":"\"hi\""}"#,
        ];
        assert_eq!(shown(&table, 9), both);
        assert_eq!(shown(&table, 11), both[..1]);
        assert_eq!(shown(&table, 21), [r#"{"id":7,"owner":"ann"}"#]);
        let mut truncated = table.clone();
        truncated.truncated = Some(at(6));
        assert_eq!(shown(&truncated, 9), [""; 0]);
    }

    #[test]
    fn a_request_names_a_key_by_its_text() {
        let (flat, key) = (table(&[], &[]), |text: &str| PartitionKey::copy_from(text.as_bytes()));
        let stored = stored_key(&flat, key("-2")).unwrap();
        assert_eq!(stored.as_bytes(), (-2i32).to_be_bytes());
        assert_eq!(named_key(&flat, stored), Ok(key("-2")));
        assert!(matches!(stored_key(&flat, key("two")), Err(KvError::KeyValue(_))));
        assert!(matches!(stored_key(&table(&["item"], &[]), key("2")), Err(KvError::NeedsCql { .. })));
    }
}
