//! Chooses the access path of a `SELECT`, and applies Cassandra's rules for indexes.
//!
//! One implementation serves all indexes and any comparison. The spelling of an index decides only which conditions it
//! *frees* from `ALLOW FILTERING`, so that a statement needs it where Cassandra requires it.

use super::{
    filter::Filter,
    inputs::RowInputs,
    plan::{Access, Lookup},
    relations::{Restriction, Test},
    restrictions::Restrictions,
};
use crate::{
    definitions::{ColumnLocation, Table, TableIndex},
    refusal::{Reason, Refusal},
    syntax::Select,
};
use kula_index::{Analyzer, Form, Part};
use kula_values::{Native, Type};

/// The indexes that can find the rows of a condition. One with an analyzer comes first, because it defines equality.
fn serving<'t>(table: &'t Table, restriction: &Restriction) -> Vec<&'t TableIndex> {
    let serves = |of: &&TableIndex| {
        let (Form::Terms(analyzer), part) = (of.index.form, of.index.part) else { return false };
        restriction.columns == (of.column..of.column + 1)
            && match &restriction.test {
                Test::OneOf(_) | Test::Like(_) => part == Part::Whole,
                Test::From(_) | Test::To(_) => part == Part::Whole && analyzer.is_identity(),
                Test::Has { key: Some(_), value: Some(_) } => part == Part::Entries,
                Test::Has { key: Some(_), value: None } => part == Part::Keys,
                Test::Has { key: None, .. } => part == Part::Values,
            }
    };
    let mut found: Vec<&TableIndex> = table.indexes.iter().filter(serves).collect();
    found.sort_by_key(|of| of.index.analyzer().is_identity());
    found
}

/// The analyzer under which a condition compares texts. As in Cassandra, `IN` with several values compares them as they are.
pub(super) fn analyzer(table: &Table, restriction: &Restriction) -> Analyzer {
    match &restriction.test {
        _ if table.indexes.is_empty() => Analyzer::default(),
        Test::OneOf(condition) if !condition.is_single() => Analyzer::default(),
        _ => serving(table, restriction).first().map_or_else(Analyzer::default, |of| of.index.analyzer()),
    }
}

fn frees(of: &TableIndex, test: &Test) -> bool {
    use Native::{Ascii, Blob, Boolean, Text, Uuid};
    match test {
        Test::OneOf(condition) => condition.is_single(),
        Test::From(_) | Test::To(_) => {
            of.is_sai && matches!(of.index.ty, Type::Native(it) if ![Ascii, Blob, Boolean, Text, Uuid].contains(&it))
        }
        Test::Has { .. } | Test::Like(_) => true,
    }
}

/// The conditions that the order of keys does not serve, as Cassandra counts them.
fn beyond_keys<'r>(table: &Table, all: &'r [Restriction], by_key: &Restrictions) -> Vec<&'r Restriction> {
    let location = |of: &Restriction| table.columns[of.columns.start].location;
    // Within bounds of the token, slices count only beside a part of the partition key, or if an index serves one of them.
    let makes_slices_count = |of: &Restriction| match location(of) {
        ColumnLocation::PartitionKey(_) => true,
        ColumnLocation::Clustering(_) => serving(table, of).iter().any(|it| frees(it, &of.test)),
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

/// The access path for these conditions. Clears `Restrictions::filtering` if indexes free them all.
pub(super) fn choose(
    select: &Select,
    table: &Table,
    all: &[Restriction],
    by_key: &mut Restrictions,
    inputs: &mut RowInputs,
) -> Result<Access, Refusal> {
    let conditions = beyond_keys(table, all, by_key);
    let is_freed = |of: &Restriction, by_sai: bool| {
        serving(table, of).iter().any(|it| (it.is_sai || !by_sai) && frees(it, &of.test))
    };
    let is_ranked = select.order_by.iter().any(|ordering| ordering.nearest_to.is_some());
    for condition in &conditions {
        check_indexed(table, condition, is_ranked)?;
    }
    // Beside a condition outside the primary key, Cassandra also counts the indexes of conditions that the key serves.
    let has_cells = all.iter().any(|of| !table.columns[of.columns.start].location.is_key());
    if is_ranked || conditions.iter().copied().chain(all.iter().filter(|_| has_cells)).any(|of| is_freed(of, false)) {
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
            let is_alike =
                |other: &&&Restriction| other.columns == of.columns && matches!(other.test, Test::Has { .. });
            is_freed(of, conditions.len() > 1 || is_ranked)
                || conditions.iter().filter(is_alike).any(|other| is_freed(other, true))
        };
        if conditions.iter().all(is_freed_with_others) {
            by_key.filtering = None;
        }
    }
    let is_plain = by_key.has_key_list() || (!is_ranked && !select.order_by.is_empty()) || by_key.names_rows(table);
    let mut lookups: Vec<Lookup> = Vec::new();
    for condition in conditions.into_iter().filter(|_| !is_plain) {
        let found = serving(table, condition).into_iter().find(|of| by_key.is_scan() || !of.index.is_of_partitions());
        let Some(of) = found else { continue };
        let filter = Filter::new(table, condition.clone(), inputs);
        match lookups.last_mut().filter(|last| last.of.column == of.column) {
            Some(last) if matches!(condition.test, Test::From(_) | Test::To(_)) => last.conditions.push(filter),
            _ => lookups.push(Lookup { of: of.clone(), conditions: vec![filter] }),
        }
    }
    lookups.truncate(crate::limits::LOOKUPS_MAX);
    Ok(if lookups.is_empty() { without_index(by_key) } else { Access::Index(lookups) })
}

pub(super) fn without_index(by_key: &Restrictions) -> Access {
    if by_key.is_scan() { Access::Scan } else { Access::Keys }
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
