//! The ids of the hidden cells that keep the scales of decimals in keys (`docs/format/scales.md`).

use crate::{Column, Table};
use kula_types::ColumnId;
use kula_values::{Type, scale::has_scales};

/// The hidden column for a row's clustering key. It lies in no era, so it is never forgotten.
pub const OF_CLUSTERING: ColumnId = ColumnId(2);

/// The hidden column for the elements of a set or the keys of a map; None if they have no decimals. It lies in the era of
/// its column, so storage forgets both together.
pub fn of_collection(column: ColumnId, ty: &Type) -> Option<ColumnId> {
    matches!(ty, Type::Set(key) | Type::Map(key, _) if has_scales(key)).then_some(beside(column))
}

pub(crate) const fn beside(column: ColumnId) -> ColumnId {
    ColumnId(column.0 ^ 1)
}

impl Table {
    /// Whether the id is that of a hidden column of the present definition.
    pub fn keeps_scales_in(&self, id: ColumnId) -> bool {
        id == OF_CLUSTERING || self.scale_columns().any(|known| known == id)
    }

    /// The hidden columns of the present collections, in ascending order.
    pub(crate) fn scale_columns(&self) -> impl Iterator<Item = ColumnId> {
        self.columns.iter().filter_map(|Column { id, ty, .. }| of_collection(*id, ty))
    }

    /// The hidden columns of the dropped collections that the table still lists.
    pub(crate) fn dropped_scale_columns(&self) -> impl Iterator<Item = ColumnId> {
        let dropped = self.dropped_columns.iter();
        let with_decimals = dropped.filter(|(_, it)| it.record.as_ref().is_some_and(|it| it.ty.contains("decimal")));
        with_decimals.map(|(id, _)| beside(*id)).filter(|id| !self.knows(*id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NewColumn, NewColumns, Schema, TableDefinition, TableKind, eras::with_era, table_eras::Forgotten};
    use kula_types::Timestamp;

    #[test]
    fn the_scales_of_a_collection_are_forgotten_with_it_and_not_before() {
        let (keyspace, name) = ("kv".parse().unwrap(), "shop".parse().unwrap());
        let prices = NewColumn { name: "prices".parse().unwrap(), ty: Type::parse_plain("set<decimal>").unwrap() };
        let key = NewColumn { name: "k".parse().unwrap(), ty: Type::TEXT };
        let columns = NewColumns { partition_key: vec![key], regular: vec![prices.clone()], ..NewColumns::default() };
        let definition =
            TableDefinition { name, kind: TableKind::Lww, columns: Some(columns), options: Default::default() };
        let mut schema = Schema::first();
        let (delta, table) = schema.create_table(&keyspace, &definition, Timestamp::MIN).unwrap();
        kula_lattice::Join::join(&mut schema, delta);
        let is_dropped = |table: &Table, id| [table.has_dropped(id), table.dropped_ids().contains(id)];

        let hidden = table.scale_columns().next().unwrap();
        let (_, dropped) = schema.drop_columns(&keyspace, &definition.name, vec![prices.name], Timestamp::MIN).unwrap();
        assert_eq!([is_dropped(&table, hidden), is_dropped(&dropped, hidden)], [[false; 2], [true; 2]]);

        // In a closed era, every id that the table does not know counts as dropped.
        let mut aged = Table { forgotten: Forgotten { era: 3, columns: 1 }, ..Table::clone(&table) };
        aged.columns.iter_mut().for_each(|column| column.id = ColumnId(with_era(column.id.0, 1)));
        aged.columns.sort_by_key(|column| column.id);
        let hidden = aged.scale_columns().next().unwrap();
        assert_eq!([is_dropped(&aged, hidden), is_dropped(&aged, OF_CLUSTERING)], [[false; 2]; 2]);
        aged.columns.retain(|column| column.ty != prices.ty);
        assert_eq!(is_dropped(&aged, hidden), [true; 2]);
    }
}
