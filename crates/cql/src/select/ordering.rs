//! Checks `ORDER BY`.

use super::{inputs::RowInputs, plan::Ranking, relations::Restriction, sink::SortColumn};
use crate::{
    definitions::{ColumnLocation, Table},
    refusal::{Reason, Refusal},
    syntax::{self, Select},
    term::{Label, Preparer},
};
use kula_index::Form;
use kula_values::{Order, Type};

/// The ranking of a statement with `ANN OF`; None for any other.
pub(super) fn ranking(
    select: &Select,
    is_grouped: bool,
    preparer: &mut Preparer,
    inputs: &mut RowInputs,
) -> Result<Option<Box<Ranking>>, Refusal> {
    let Some((ordering, vector)) = select.order_by.iter().find_map(|it| Some((it, it.nearest_to.as_ref()?))) else {
        return Ok(None);
    };
    let (table, fault) = (preparer.table, |rule| Err(Refusal::at(ordering.column.at, Reason::rule("ANN OF", rule))));
    let column = table.find(&ordering.column)?;
    let mut of_vectors = table.indexes.iter().filter(|of| of.column == column).filter_map(|of| match of.index.form {
        Form::Vectors(similarity) => Some((of.clone(), similarity)),
        Form::Terms(_) => None,
    });
    let Some((of, similarity)) = of_vectors.next() else {
        if matches!(table.source, crate::definitions::Source::View(_)) {
            return fault("needs an index, which no materialized view has; query the view's table");
        }
        return fault("needs a vector of floats with an index: CREATE INDEX .. USING 'sai'");
    };
    if select.order_by.len() > 1 || ordering.descending {
        return fault("is the only order, with the nearest row first");
    }
    if select.limit.is_none() {
        return fault("needs a LIMIT");
    }
    if is_grouped || select.distinct || select.per_partition_limit.is_some() {
        return fault("goes with no aggregate, GROUP BY, DISTINCT or PER PARTITION LIMIT");
    }
    let vector = preparer.term(vector, &Label::Column(&table.columns[column].name), &table.columns[column].ty)?;
    let score = SortColumn { position: inputs.reserve(), ty: Type::BLOB, is_descending: true, is_reverse: false };
    Ok(Some(Box::new(Ranking { of, similarity, vector, input: inputs.value(table, column), score })))
}

/// Whether `ORDER BY` asks for the rows of a partition from last to first. Columns that have one value may be left out.
pub(super) fn is_reverse(
    table: &Table,
    order_by: &[syntax::Ordering],
    restrictions: &[Restriction],
) -> Result<bool, Refusal> {
    let has_one_value =
        |clustering: usize| restrictions.iter().any(|of| of.fixes(table.partition_key().len() + clustering));
    let (mut next, mut is_reverse) = (0, None);
    for syntax::Ordering { column, descending, .. } in order_by {
        let fault = |rule| Err(Refusal::at(column.at, Reason::rule(column.to_string(), rule)));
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

pub(super) fn sort_columns(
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

/// As in Cassandra, a column that is named twice keeps its first place and its last direction.
pub(super) fn without_repeats<'a>(order_by: &[syntax::Ordering<'a>]) -> Vec<syntax::Ordering<'a>> {
    let (mut all, mut places) = (Vec::<syntax::Ordering>::new(), kula_types::Map::default());
    for ordering in order_by {
        let place = *places.entry(&ordering.column.text).or_insert(all.len());
        match all.get_mut(place) {
            Some(first) => first.descending = ordering.descending,
            None => all.push(ordering.clone()),
        }
    }
    all
}
