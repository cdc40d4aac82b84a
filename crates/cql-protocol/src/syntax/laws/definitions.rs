//! Generated statements that define and describe.

use super::{AT, constant, name, qualified_name, ty, value};
use crate::syntax::{
    AlterKeyspace, AlterTable, AlterType, Call, ClusteringOrder, ColumnDefinition, Constant, ConstantKind,
    CreateKeyspace, CreateTable, CreateType, Describe, Described, Drop, FieldDefinition, OptionEntry, OptionValue,
    QualifiedName, Rename, Statement, TableChange, TableOption, Term, TermKind, TypeChange,
};
use proptest::{
    collection::vec,
    option,
    prelude::{Just, Strategy, any, prop_oneof},
    strategy::BoxedStrategy,
};
use std::borrow::Cow;

fn options(from: usize) -> BoxedStrategy<Vec<TableOption<'static>>> {
    let entry = (constant(), constant()).prop_map(|(key, value)| OptionEntry { key, value, at: AT });
    let value = prop_oneof![
        constant().prop_map(|constant| OptionValue::Constant(constant, AT)),
        vec(entry, 0..3).prop_map(|entries| OptionValue::Map(entries, AT)),
    ];
    vec((name(), value).prop_map(|(name, value)| TableOption { name, value }), from..3).boxed()
}

fn mask() -> impl Strategy<Value = Term<'static>> {
    (qualified_name(), vec(value(), 0..2))
        .prop_map(|(function, arguments)| Term { at: AT, kind: TermKind::Call(Box::new(Call { function, arguments })) })
}

fn columns() -> BoxedStrategy<Vec<ColumnDefinition<'static>>> {
    let column = (name(), ty(), any::<bool>(), option::of(mask()))
        .prop_map(|(name, ty, is_static, mask)| ColumnDefinition { name, ty, is_static, mask });
    vec(column, 1..4).boxed()
}

fn renames() -> BoxedStrategy<Vec<Rename<'static>>> {
    vec((name(), name()).prop_map(|(from, to)| Rename { from, to }), 1..3).boxed()
}

fn create_table() -> BoxedStrategy<Statement<'static>> {
    let order = (name(), any::<bool>()).prop_map(|(column, descending)| ClusteringOrder { column, descending });
    let key = (vec(name(), 0..3), vec(name(), 0..3));
    (qualified_name(), any::<[bool; 2]>(), columns(), key, vec(order, 0..3), options(0))
        .prop_map(|(name, flags, columns, (partition_key, clustering), clustering_order, options)| {
            // Clustering columns stand in the clause that begins with the partition key.
            let clustering = if partition_key.is_empty() { Vec::new() } else { clustering };
            let [if_not_exists, compact_storage] = flags;
            Statement::CreateTable(CreateTable {
                name,
                if_not_exists,
                columns,
                partition_key,
                clustering,
                clustering_order,
                compact_storage,
                options,
            })
        })
        .boxed()
}

fn table_change() -> BoxedStrategy<TableChange<'static>> {
    let timestamp =
        any::<u64>().prop_map(|number| Constant { kind: ConstantKind::Integer, text: Cow::Owned(number.to_string()) });
    prop_oneof![
        (any::<bool>(), columns()).prop_map(|(if_not_exists, columns)| TableChange::Add { if_not_exists, columns }),
        (any::<bool>(), vec(name(), 1..3), option::of(timestamp))
            .prop_map(|(if_exists, columns, timestamp)| TableChange::Drop { if_exists, columns, timestamp }),
        (any::<bool>(), renames()).prop_map(|(if_exists, columns)| TableChange::Rename { if_exists, columns }),
        options(1).prop_map(TableChange::Options),
        (name(), ty()).prop_map(|(column, ty)| TableChange::Type { column, ty }),
        (any::<bool>(), name(), option::of(mask())).prop_map(|(if_exists, column, mask)| TableChange::Mask {
            if_exists,
            column,
            mask
        }),
        Just(TableChange::DropCompactStorage),
    ]
    .boxed()
}

fn types() -> BoxedStrategy<Statement<'static>> {
    let field = || (name(), ty()).prop_map(|(name, ty)| FieldDefinition { name, ty });
    let change = prop_oneof![
        (any::<bool>(), field()).prop_map(|(if_not_exists, field)| TypeChange::Add { if_not_exists, field }),
        (any::<bool>(), renames()).prop_map(|(if_exists, fields)| TypeChange::Rename { if_exists, fields }),
        field().prop_map(TypeChange::Type),
    ];
    prop_oneof![
        (qualified_name(), any::<bool>(), vec(field(), 1..3)).prop_map(|(name, if_not_exists, fields)| {
            Statement::CreateType(CreateType { name, if_not_exists, fields })
        }),
        (qualified_name(), any::<bool>(), change)
            .prop_map(|(name, if_exists, change)| Statement::AlterType(AlterType { name, if_exists, change })),
    ]
    .boxed()
}

fn describe() -> BoxedStrategy<Statement<'static>> {
    let named = (qualified_name(), 0..7).prop_map(|(name, kind)| match kind {
        0 => Described::Table(name),
        1 => Described::Index(name),
        2 => Described::MaterializedView(name),
        3 => Described::Type(name),
        4 => Described::Function(name),
        5 => Described::Aggregate(name),
        _ => Described::Any(name),
    });
    let what = prop_oneof![
        4 => named,
        1 => (option::of(name()), any::<bool>()).prop_map(|(name, only)| Described::Keyspace { name, only }),
        1 => any::<bool>().prop_map(|full| Described::Schema { full }),
    ];
    (what, any::<bool>())
        .prop_map(|(what, with_internals)| Statement::Describe(Describe { what, with_internals }))
        .boxed()
}

pub(super) fn definition() -> BoxedStrategy<Statement<'static>> {
    let drop = || (qualified_name(), any::<bool>()).prop_map(|(name, if_exists)| Drop { name, if_exists });
    let keyspace = (name(), any::<bool>(), options(1));
    prop_oneof![
        4 => create_table(),
        4 => (qualified_name(), any::<bool>(), table_change())
            .prop_map(|(name, if_exists, change)| Statement::AlterTable(AlterTable { name, if_exists, change })),
        2 => types(),
        2 => describe(),
        1 => keyspace.prop_map(|(name, if_not_exists, options)| {
            Statement::CreateKeyspace(CreateKeyspace { name, if_not_exists, options })
        }),
        1 => (name(), any::<bool>(), options(1)).prop_map(|(name, if_exists, options)| {
            Statement::AlterKeyspace(AlterKeyspace { name, if_exists, options })
        }),
        1 => (name(), any::<bool>()).prop_map(|(name, if_exists)| {
            Statement::DropKeyspace(Drop { name: QualifiedName { keyspace: None, name }, if_exists })
        }),
        1 => drop().prop_map(Statement::DropTable),
        1 => prop_oneof![drop().prop_map(Statement::DropType), drop().prop_map(Statement::DropIndex)],
        1 => (qualified_name(), super::timeout()).prop_map(|(table, timeout)| Statement::Truncate(table, timeout)),
        1 => name().prop_map(Statement::Use),
    ]
    .boxed()
}
