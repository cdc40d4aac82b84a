//! Cassandra's rules for a `SELECT` of a table with indexes: what it refuses, and when it needs `ALLOW FILTERING`.
//!
//! The rules choose no path. The spelling of an index decides only which conditions it *frees* from `ALLOW FILTERING`, so
//! that a statement needs it where Cassandra requires it.

use super::{
    access::serving,
    relations::{Restriction, Test},
    restrictions::Restrictions,
};
use crate::{
    definitions::{ColumnLocation, Table, TableIndex},
    refusal::{Reason, Refusal},
    syntax::Select,
};
use kula_index::Form;
use kula_values::{Native, Order, Type};

/// Refuses what does not go with an index. Returns whether indexes free all conditions from `ALLOW FILTERING`.
pub(super) fn check(
    select: &Select,
    table: &Table,
    all: &[Restriction],
    by_key: &Restrictions,
) -> Result<bool, Refusal> {
    let conditions = beyond_keys(table, all, by_key);
    let is_freed = |of: &Restriction, by_sai: bool| {
        serving(table, of).iter().any(|it| (it.is_sai || !by_sai) && frees(table, it, &of.test))
    };
    let is_ranked = select.order_by.iter().any(|ordering| ordering.nearest_to.is_some());
    for condition in &conditions {
        check_indexed(table, condition, is_ranked)?;
    }
    // Beside a condition outside the primary key, Cassandra also counts the indexes of conditions that the key serves.
    let has_cells = all.iter().any(|of| !table.columns[of.columns.start].location.is_key());
    if !is_ranked && !conditions.iter().copied().chain(all.iter().filter(|_| has_cells)).any(|of| is_freed(of, false)) {
        return Ok(false);
    }
    let lists_keys = |of: &Restriction| {
        matches!(table.columns[of.columns.start].location, ColumnLocation::PartitionKey(_))
            && matches!(&of.test, Test::OneOf(values) if !values.is_single())
    };
    if by_key.has_key_list() || (!by_key.bounds_tokens() && all.iter().any(lists_keys)) {
        return Err(Reason::rule("IN on the partition key", "does not go with an index").into());
    }
    if let Some(first) = select.order_by.first().filter(|_| !is_ranked) {
        return Err(Refusal::at(
            first.column.at,
            Reason::rule("ORDER BY", "does not go with an index, except with ANN OF"),
        ));
    }
    // The conditions on the elements of one collection are freed together.
    let is_freed_with_others = |of: &&Restriction| {
        let is_alike = |other: &&&Restriction| other.columns == of.columns && matches!(other.test, Test::Has { .. });
        is_freed(of, conditions.len() > 1 || is_ranked)
            || conditions.iter().filter(is_alike).any(|other| is_freed(other, true))
    };
    Ok(conditions.iter().all(is_freed_with_others))
}

fn frees(table: &Table, of: &TableIndex, test: &Test) -> bool {
    use Native::{Ascii, Blob, Boolean, Text, Uuid};
    match test {
        Test::OneOf(condition) => condition.is_single(),
        Test::From(_) | Test::To(_) => {
            let is_descending = matches!(
                table.columns[of.column].location,
                ColumnLocation::Clustering(at) if table.clustering[at].order == Order::Descending
            );
            let has_ranges = |it| ![Ascii, Blob, Boolean, Text].contains(&it) && (it != Uuid || is_descending);
            of.is_sai && matches!(of.index.ty, Type::Native(it) if has_ranges(it))
        }
        Test::Has { .. } | Test::Like { .. } => true,
        Test::NoneOf(_) | Test::Lacks { .. } => false,
    }
}

/// The conditions that the order of keys does not serve, as Cassandra counts them.
pub(super) fn beyond_keys<'r>(table: &Table, all: &'r [Restriction], by_key: &Restrictions) -> Vec<&'r Restriction> {
    let location = |of: &Restriction| table.columns[of.columns.start].location;
    // Within bounds of the token, slices count only beside a part of the partition key, or if an index serves one of them.
    let makes_slices_count = |of: &Restriction| match location(of) {
        ColumnLocation::PartitionKey(_) => true,
        ColumnLocation::Clustering(_) => serving(table, of).iter().any(|it| frees(table, it, &of.test)),
        ColumnLocation::Static(_) | ColumnLocation::Regular(_) | ColumnLocation::ContentType => false,
    };
    let slices_count = by_key.is_scan() && (!by_key.bounds_tokens() || all.iter().any(makes_slices_count));
    let is_beyond = |of: &&Restriction| match location(of) {
        ColumnLocation::PartitionKey(_) => by_key.is_scan(),
        ColumnLocation::Clustering(_) => slices_count || by_key.filters_clustering,
        ColumnLocation::Static(_) | ColumnLocation::Regular(_) | ColumnLocation::ContentType => true,
    };
    all.iter().filter(is_beyond).collect()
}

/// Refuses a condition that needs an index and has none, or whose column has an index of vectors.
fn check_indexed(table: &Table, condition: &Restriction, is_ranked: bool) -> Result<(), Refusal> {
    let mut indexes = table.indexes.iter().filter(|of| condition.columns.contains(&of.column)).peekable();
    let rule = match indexes.peek().is_some() {
        false if is_ranked => "needs an index, as each column that is restricted beside ANN OF",
        true if indexes.all(|of| matches!(of.index.form, Form::Vectors(_))) => {
            "has an index of vectors, which serves only ANN OF"
        }
        false | true => return Ok(()),
    };
    Err(Refusal::at(condition.at, Reason::rule(&*table.columns[condition.columns.start].name, rule)))
}
