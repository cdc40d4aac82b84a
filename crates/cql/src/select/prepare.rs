//! Checks a `SELECT` against its table.

use super::{
    inputs::RowInputs,
    plan::Plan,
    projection::Projection,
    relations::{Relations, Restriction, Test},
    restrictions::{Filtering, Restrictions},
    selectors::selection,
    sink::SortColumn,
};
use crate::{
    definitions::{ColumnLocation, Source, Table},
    markers::Markers,
    refusal::{Reason, Refusal},
    scope::Scope,
    syntax::{self, Select},
    term::{NoInputs, Preparer},
};
use kula_values::{Native, Order};
use std::sync::Arc;

/// Makes the plan of a `SELECT`.
pub fn prepare(select: &Select, scope: Scope) -> Result<Plan, Refusal> {
    let table = scope.table(&select.table)?;
    plan(select, scope, table).map_err(|refusal| refusal.or_at(select.table.name.at))
}

fn plan(select: &Select, scope: Scope, table: &Arc<Table>) -> Result<Plan, Refusal> {
    if select.json {
        return Err(Reason::NotThere { feature: "rows as JSON" }.into());
    }
    if let Some(first) = select.group_by.first() {
        return Err(Refusal::at(first.at, Reason::NotThere { feature: "groups (GROUP BY)" }));
    }
    let (mut markers, mut inputs) = (Markers::default(), RowInputs::default());
    let (selection, columns) = selection(&select.selectors, scope, table, &mut markers, &mut inputs)?;
    let has_static_column = table.columns.iter().any(|column| matches!(column.location, ColumnLocation::Static(_)));
    // Only the rules for static columns and for `DISTINCT` ask which columns are shown.
    let shown: Vec<usize> = if has_static_column || select.distinct { inputs.columns().collect() } else { Vec::new() };
    let mut preparer = Preparer { scope, table, markers: &mut markers, inputs: &mut NoInputs };
    let relations = Relations::check(&mut preparer, &select.relations)?;
    let mut count = |term: &Option<syntax::Term>, name| {
        term.as_ref().map(|term| preparer.boxed(term, name, Native::Int)).transpose()
    };
    let per_partition_limit = count(&select.per_partition_limit, "[per_partition_limit]")?;
    let limit = count(&select.limit, "[limit]")?;
    let is_aggregate = !selection.aggregates.is_empty();
    if let Some(limit) = select.per_partition_limit.as_ref().filter(|_| select.distinct || is_aggregate) {
        let reason = Reason::rule("PER PARTITION LIMIT", "goes neither with DISTINCT nor with an aggregate");
        return Err(Refusal::at(limit.at, reason));
    }
    check_statics_alone(table, &shown, &relations.restrictions)?;
    let is_reverse = is_reverse(table, &select.order_by, &relations.restrictions)?;
    let restrictions = Restrictions::new(table, relations, &mut inputs);
    check_reach(select, table, &restrictions)?;
    if select.distinct {
        check_distinct(table, &shown, &restrictions)?;
    }
    let sort_by = match restrictions.has_key_list() && !is_aggregate {
        true => sort_columns(table, &select.order_by, is_reverse, &mut inputs)?,
        false => Vec::new(),
    };
    markers.table = Some(Arc::clone(table));
    markers.partition_key = restrictions.markers();
    Ok(Plan {
        markers,
        table: Arc::clone(table),
        columns: columns.into(),
        has_statics: has_static_column && (inputs.has_statics(table) || !restrictions.restricts_rows()),
        projection: Projection::of(table, &selection, &inputs),
        selection,
        inputs,
        restrictions,
        is_distinct: select.distinct,
        is_reverse,
        sort_by,
        per_partition_limit,
        limit,
    })
}

/// Refuses a statement that reads more than it says.
fn check_reach(select: &Select, table: &Table, restrictions: &Restrictions) -> Result<(), Refusal> {
    if let Some(first) = select.order_by.first().filter(|_| restrictions.is_scan()) {
        let reason = Reason::rule("ORDER BY", "needs = or IN on each column of the partition key");
        return Err(Refusal::at(first.column.at, reason));
    }
    // All rows of a virtual table are computed anyway.
    let is_allowed = select.allow_filtering || matches!(table.source, Source::Virtual);
    let Some(Filtering { column, at }) = restrictions.filtering.filter(|_| !is_allowed) else { return Ok(()) };
    let what = format!("the condition on {}", table.columns[column].name);
    let rule = "can be tested only on rows that were read, which may be many more than are shown; to run the statement \
                anyway, add ALLOW FILTERING";
    Err(Refusal::at(at, Reason::rule(what, rule)))
}

/// `shown` has the positions of the columns in the selectors.
fn check_distinct(table: &Table, shown: &[usize], restrictions: &Restrictions) -> Result<(), Refusal> {
    let fault = |what: &str, rule| Err(Reason::rule(what, rule).into());
    let mut columns = shown.iter().map(|column| &table.columns[*column]);
    if let Some(column) = columns.find(|column| !is_of_partition(column.location)) {
        return fault(&column.name, "belongs to single rows; DISTINCT shows only the partition key and static columns");
    }
    if restrictions.restricts_rows() {
        return fault("DISTINCT", "takes conditions only on the partition key and on static columns");
    }
    match (0..table.partition_key().len()).find(|column| restrictions.is_scan() && !shown.contains(column)) {
        Some(missing) => {
            fault(&table.columns[missing].name, "is a part of the partition key, which DISTINCT shows whole")
        }
        None => Ok(()),
    }
}

fn is_of_partition(location: ColumnLocation) -> bool {
    matches!(location, ColumnLocation::PartitionKey(_) | ColumnLocation::Static(_))
}

/// Cassandra refuses to choose rows of which nothing but static columns would be shown.
fn check_statics_alone(table: &Table, shown: &[usize], restrictions: &[Restriction]) -> Result<(), Refusal> {
    let locations = || shown.iter().map(|column| table.columns[*column].location);
    let is_static = locations().all(is_of_partition) && locations().any(|location| !location.is_key());
    let is_on_clustering =
        |of: &&Restriction| matches!(table.columns[of.columns.start].location, ColumnLocation::Clustering(_));
    let Some(first) = restrictions.iter().find(is_on_clustering).filter(|_| is_static) else { return Ok(()) };
    let rule = "cannot be restricted: only static columns are shown, which belong to the whole partition";
    Err(Refusal::at(first.at, Reason::rule(&*table.columns[first.columns.start].name, rule)))
}

/// Whether `ORDER BY` asks for the rows of a partition from last to first. Columns that have one value may be left out.
fn is_reverse(table: &Table, order_by: &[syntax::Ordering], restrictions: &[Restriction]) -> Result<bool, Refusal> {
    let has_one_value = |clustering: usize| {
        let column = table.partition_key().len() + clustering;
        let is_single = |test: &Test| matches!(test, Test::OneOf(condition) if condition.is_single());
        restrictions.iter().any(|of| of.columns.contains(&column) && is_single(&of.test))
    };
    let (mut next, mut is_reverse) = (0, None);
    for syntax::Ordering { column, nearest_to, descending } in order_by {
        let fault = |rule| Err(Refusal::at(column.at, Reason::rule(column.to_string(), rule)));
        if nearest_to.is_some() {
            return Err(Refusal::at(column.at, Reason::NotThere { feature: "indexes, which ANN OF needs," }));
        }
        let ColumnLocation::Clustering(position) = table.columns[table.find(column)?].location else {
            return fault("is no clustering column, and rows are ordered only by these");
        };
        if position < next || !(next..position).all(has_one_value) {
            return fault("is out of place: ORDER BY follows the order of the clustering key");
        }
        let is_against = *descending != (table.clustering[position].order == Order::Descending);
        if *is_reverse.get_or_insert(is_against) != is_against {
            return fault("has the wrong direction: ORDER BY takes the table's order, or its reverse in all columns");
        }
        next = position + 1;
    }
    Ok(is_reverse.unwrap_or(false))
}

fn sort_columns(
    table: &Table,
    order_by: &[syntax::Ordering],
    is_reverse: bool,
    inputs: &mut RowInputs,
) -> Result<Vec<SortColumn>, Refusal> {
    let sort_column = |ordering: &syntax::Ordering| {
        let column = table.find(&ordering.column)?;
        let (position, ty) = (inputs.value(table, column), table.columns[column].ty.clone());
        Ok(SortColumn { position, ty, is_descending: ordering.descending, is_reverse })
    };
    order_by.iter().map(sort_column).collect()
}
