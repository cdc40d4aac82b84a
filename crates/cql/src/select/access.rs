//! Chooses the access path of a `SELECT`. One implementation serves all indexes and any comparison.

use super::{
    filter::Filter,
    index_rules::beyond_keys,
    inputs::RowInputs,
    plan::{Access, Lookup},
    relations::{Restriction, Test},
    restrictions::Restrictions,
};
use crate::definitions::{Table, TableIndex};
use kula_index::{Analyzer, Form, Part};

/// The indexes that can find the rows of a condition. One with an analyzer comes first, because it defines equality.
pub(super) fn serving<'t>(table: &'t Table, restriction: &Restriction) -> Vec<&'t TableIndex> {
    let serves = |of: &&TableIndex| {
        let (Form::Terms(analyzer), part) = (of.index.form, of.index.part) else { return false };
        restriction.columns == (of.column..of.column + 1)
            && match &restriction.test {
                Test::OneOf(_) | Test::Like { .. } => part == Part::Whole,
                // An index of one replica cannot tell what the merged row lacks.
                Test::NoneOf(_) | Test::Lacks { .. } => false,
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

/// The access path for these conditions. `is_ordered`: rows are asked for in an order of their clustering columns.
pub(super) fn choose(
    table: &Table,
    all: &[Restriction],
    by_key: &Restrictions,
    is_ordered: bool,
    inputs: &mut RowInputs,
) -> Access {
    if by_key.has_key_list() || is_ordered || by_key.names_rows(table) {
        return without_index(by_key);
    }
    let mut lookups: Vec<Lookup> = Vec::new();
    let is_searched = |of: &&Restriction| !matches!(&of.test, Test::Like { pattern, .. } if pattern.given(&[]).is_some_and(|text| text.starts_with(b"%")));
    for condition in beyond_keys(table, all, by_key).into_iter().filter(is_searched) {
        let found = serving(table, condition).into_iter().find(|of| by_key.is_scan() || !of.index.is_of_partitions());
        let Some(of) = found else { continue };
        let filter = Filter::new(table, condition.clone(), inputs);
        match lookups.last_mut().filter(|last| last.of.column == of.column) {
            Some(last) if matches!(condition.test, Test::From(_) | Test::To(_)) => last.conditions.push(filter),
            _ => lookups.push(Lookup { of: of.clone(), conditions: vec![filter] }),
        }
    }
    lookups.truncate(crate::limits::LOOKUPS_MAX);
    if lookups.is_empty() { without_index(by_key) } else { Access::Index(lookups) }
}

pub(super) fn without_index(by_key: &Restrictions) -> Access {
    if by_key.is_scan() { Access::Scan } else { Access::Keys }
}
