//! Checks statements that write against their table.

use super::{
    assignment::Assignment,
    comparison::Comparison,
    keys::{Extent, Keys},
    merging,
    plan::{Action, Guard, Plan, Step},
    transaction::one_row,
};
use crate::{
    condition::Condition,
    definitions::{ColumnLocation, Table},
    function::json::Document,
    markers::{Datum, Markers},
    refusal::{Reason, Refusal},
    scope::Scope,
    syntax::{self, Batch, Delete, Insert, InsertValues, Modification, Name, Target, Update, Using},
    term::{Label, NoInputs, Preparer, Term},
    timeout,
};
use kula_schema::TableKind;
use kula_values::Native;
use std::sync::Arc;

/// Makes the plan of an `INSERT`, `UPDATE` or `DELETE`.
pub fn prepare(modification: &Modification, scope: Scope) -> Result<Plan, Refusal> {
    let (mut markers, mut timeouts) = (Markers::default(), Vec::new());
    let step = step(modification, scope, &mut markers, &mut timeouts, false)?;
    Ok(Plan { markers, batch: None, timestamp: None, steps: vec![step], timeouts })
}

/// Makes the plan of a `BATCH`.
pub fn prepare_batch(batch: &Batch, scope: Scope) -> Result<Plan, Refusal> {
    if let Some(ttl) = &batch.using.ttl {
        return Err(Refusal::at(ttl.at, Reason::rule("a TTL", "stands in the statements of a batch, not before them")));
    }
    let mut markers = Markers::default();
    // The table is needed for `token(..)` alone, which no date has.
    let timestamp = match (&batch.using.timestamp, batch.statements.first()) {
        (Some(timestamp), Some(first)) => {
            let table = scope.table(first.table())?;
            let mut preparer = Preparer { scope, table, markers: &mut markers, inputs: &mut NoInputs };
            Some(date(&mut preparer, timestamp)?)
        }
        _ => None,
    };
    let mut timeouts = Vec::from_iter(timeout::prepare(batch.using.timeout.as_ref(), &mut markers)?);
    let is_dated = timestamp.is_some();
    let steps = batch.statements.iter().map(|statement| step(statement, scope, &mut markers, &mut timeouts, is_dated));
    let steps = steps.collect::<Result<_, _>>()?;
    Ok(Plan { markers, batch: Some(batch.kind), timestamp, steps, timeouts })
}

/// The clauses that all writing statements have.
struct Clauses<'t> {
    using: &'t Using<'t>,
    keys: Keys,
    action: Action,
    guard: Option<Guard<Comparison>>,
}

fn step(
    modification: &Modification,
    scope: Scope,
    markers: &mut Markers,
    timeouts: &mut Vec<Term>,
    is_dated_by_batch: bool,
) -> Result<Step, Refusal> {
    let name = modification.table();
    let table = scope.table(name)?;
    let stored = Step::stored(table).map_err(|reason| Refusal::at(name.name.at, reason))?;
    check_merging(&stored, modification).map_err(|reason| Refusal::at(name.name.at, reason))?;
    let mut preparer = Preparer { scope, table, markers, inputs: &mut NoInputs };
    let clauses = match modification {
        Modification::Insert(insert) => self::insert(&mut preparer, insert),
        Modification::Update(update) => self::update(&mut preparer, update),
        Modification::Delete(delete) => self::delete(&mut preparer, delete),
    };
    let Clauses { using, keys, action, guard } = clauses.map_err(|refusal| refusal.or_at(name.name.at))?;
    let action = without_marker(table, &stored, action).map_err(|reason| Refusal::at(name.name.at, reason))?;
    if stored.has_entries() && (is_dated_by_batch || using.timestamp.is_some() || using.ttl.is_some()) {
        return Err(Refusal::at(name.name.at, merging::undated(&table.name)));
    }
    if guard.is_some() {
        let is_dated = is_dated_by_batch || using.timestamp.is_some();
        check_conditional(&stored, &keys, is_dated).map_err(|refusal| refusal.or_at(name.name.at))?;
    }
    let timestamp = match &using.timestamp {
        Some(timestamp) if is_dated_by_batch => {
            let reason = Reason::rule("a timestamp", "stands before a batch or in its statements, not in both");
            return Err(Refusal::at(timestamp.at, reason));
        }
        Some(timestamp) => Some(date(&mut preparer, timestamp)?),
        None => None,
    };
    let ttl = using.ttl.as_ref().map(|ttl| preparer.boxed(ttl, "[ttl]", Native::Int)).transpose()?;
    timeouts.extend(timeout::prepare(using.timeout.as_ref(), markers)?);
    if markers.table.is_none() {
        markers.table = Some(Arc::clone(table));
        markers.partition_key = keys.markers();
    }
    let statics = action.assignments().iter().filter(|assignment| assignment.is_static).count();
    let reads_lists = action.assignments().iter().any(Assignment::needs_list);
    Ok(Step { table: Arc::clone(table), stored, keys, timestamp, ttl, action, guard, statics, reads_lists })
}

/// A row of a compact table exists only through its values, so an `INSERT` is an `UPDATE`. A table of keys alone needs the marker.
fn without_marker(table: &Table, stored: &kula_schema::Table, action: Action) -> Result<Action, Reason> {
    let value = table.columns.last().filter(|column| !column.location.is_key());
    match (action, value) {
        (Action::Insert(assignments), Some(value)) if crate::define::is_compact(stored) => match assignments.is_empty()
        {
            true => {
                Err(Reason::rule(&*value.name, "needs a value: a table with COMPACT STORAGE has no rows without one"))
            }
            false => Ok(Action::Update(assignments)),
        },
        (action, _) => Ok(action),
    }
}

/// Refuses statements that have no meaning for values that merge.
fn check_merging(table: &kula_schema::Table, modification: &Modification) -> Result<(), Reason> {
    let rule = |rule| Err(Reason::rule(table.name.as_str(), rule));
    let has_counters = table.columns.iter().any(|column| column.ty.is_counter());
    match (modification, table.kind) {
        (Modification::Insert(_), _) if has_counters => rule("has counters, which UPDATE changes and INSERT does not"),
        (Modification::Insert(_) | Modification::Update(_), TableKind::Map | TableKind::Cart) => {
            rule("holds values that CQL reads as JSON and deletes; they are changed over HTTP")
        }
        _ => Ok(()),
    }
}

fn date(preparer: &mut Preparer, timestamp: &syntax::Term) -> Result<Box<Term>, Refusal> {
    preparer.boxed(timestamp, "[timestamp]", Native::Bigint)
}

fn check_conditional(table: &kula_schema::Table, keys: &Keys, is_dated: bool) -> Result<(), Refusal> {
    if table.has_entries() {
        return Err(Reason::rule(
            table.name.as_str(),
            "holds counters or other values that merge, which take no condition",
        )
        .into());
    }
    if is_dated {
        return Err(
            Reason::rule("USING TIMESTAMP", "does not go with conditions, whose decision gives the timestamp").into()
        );
    }
    if keys.has_in() { Err(one_row()) } else { Ok(()) }
}

/// Comparisons of regular columns come first, as in the answer.
fn guard(preparer: &mut Preparer, condition: Option<&syntax::Condition>) -> Result<Option<Guard<Comparison>>, Refusal> {
    let Some(syntax::Condition::All(relations)) = condition else { return Ok(condition.map(|_| Guard::Exists(true))) };
    let (max, found) = (crate::limits::COMPARISONS_MAX, relations.len());
    if found > max {
        return Err(Reason::TooMany { what: "comparisons after IF", max, found }.into());
    }
    let mut comparisons =
        relations.iter().map(|relation| Comparison::new(preparer, relation)).collect::<Result<Vec<_>, _>>()?;
    comparisons.sort_by_key(|comparison| preparer.table.columns[comparison.column].is_static());
    Ok(Some(Guard::All(comparisons)))
}

fn insert<'t>(preparer: &mut Preparer, insert: &'t Insert<'t>) -> Result<Clauses<'t>, Refusal> {
    let table = preparer.table;
    let terms = match &insert.values {
        InsertValues::Columns { columns, values } => {
            named_values(preparer, columns, values).map_err(|refusal| refusal.or_at(insert.table.name.at))?
        }
        InsertValues::Json { document, default_unset } => json_values(preparer, document, *default_unset)?,
    };
    let given =
        || table.columns.iter().zip(&terms).filter(|(_, term)| term.is_some()).map(|(column, _)| column.location);
    let has_statics = given().any(|location| matches!(location, ColumnLocation::Static(_)));
    let has_rows =
        given().any(|location| !matches!(location, ColumnLocation::PartitionKey(_) | ColumnLocation::Static(_)));
    let mut assignments = Vec::with_capacity(given().filter(|location| !location.is_key()).count());
    let mut partition = Vec::with_capacity(table.partition_key().len());
    let mut clustering = Vec::with_capacity(table.clustering.len());

    for (column, term) in table.columns.iter().zip(terms) {
        match (column.location, term) {
            (ColumnLocation::PartitionKey(_), Some(term)) => partition.push(Condition::equal(column, term)),
            (ColumnLocation::Clustering(_), Some(term)) => clustering.push(Condition::equal(column, term)),
            (ColumnLocation::Clustering(_), None) if has_statics && !has_rows => {}
            (ColumnLocation::PartitionKey(_) | ColumnLocation::Clustering(_), None) => {
                let reason = Reason::rule(&*column.name, "is a part of the key and needs a value");
                return Err(Refusal::at(insert.table.name.at, reason));
            }
            (_, Some(term)) => assignments.push(Assignment::set(column, term)?),
            (_, None) => {}
        }
    }
    let keys = Keys::of_values(partition, clustering);
    Ok(Clauses {
        using: &insert.using,
        keys,
        action: Action::Insert(assignments),
        guard: insert.if_not_exists.then_some(Guard::Exists(false)),
    })
}

/// The term of each column of the table that an `INSERT` names.
fn named_values(
    preparer: &mut Preparer,
    columns: &[Name],
    values: &[syntax::Term],
) -> Result<Vec<Option<Term>>, Refusal> {
    let table = preparer.table;
    if columns.len() != values.len() {
        let what = format!("{} columns and {} values", columns.len(), values.len());
        return Err(Reason::rule(what, "are not equally many").into());
    }
    let mut terms: Vec<Option<Term>> = table.columns.iter().map(|_| None).collect();
    for (name, value) in columns.iter().zip(values) {
        let position = table.find(name)?;
        let column = &table.columns[position];
        let term = preparer.term(value, &Label::Column(&column.name), &column.ty)?;
        if terms[position].replace(term).is_some() {
            return Err(twice(name));
        }
    }
    Ok(terms)
}

/// A term for every column of the table, from the text of an `INSERT JSON`.
fn json_values(
    preparer: &mut Preparer,
    text: &syntax::Term,
    is_unset_by_default: bool,
) -> Result<Vec<Option<Term>>, Refusal> {
    let (columns, at) = (&preparer.table.columns, text.at);
    let document = Document {
        columns: columns.iter().map(|column| (column.name.clone(), column.ty.clone())).collect(),
        default: if is_unset_by_default { Datum::Unset } else { Datum::Null },
    };
    let (text, types) = (preparer.boxed(text, "[json]", Native::Text)?, columns.iter().map(|column| column.ty.clone()));
    if let Some(marker) = text.marker_number() {
        let first = preparer.markers.define_document(marker, document);
        return Ok((first..).zip(types).map(|(from_end, ty)| Some(Term::of_document(from_end, ty))).collect());
    }
    let values = document
        .read(text.constant_value().unwrap_or(&Datum::Null), &mut crate::function::json::Room::default())
        .map_err(|reason| Refusal::at(at, reason))?;
    Ok(types.zip(values).map(|(ty, value)| Some(Term::constant(ty, value))).collect())
}

fn twice(name: &Name) -> Refusal {
    Refusal::at(name.at, Reason::rule(name.to_string(), "stands twice"))
}

fn update<'t>(preparer: &mut Preparer, update: &'t Update<'t>) -> Result<Clauses<'t>, Refusal> {
    let guard = guard(preparer, update.condition.as_ref())?;
    let table = preparer.table;
    let mut assignments = Vec::with_capacity(update.assignments.len());
    for syntax::Assignment { column, change } in &update.assignments {
        let definition = &table.columns[table.find(column)?];
        let others = || update.assignments.iter().filter(|other| other.column.text == column.text);
        if matches!(change, syntax::Change::Set(_)) && others().count() > 1 {
            return Err(Refusal::at(column.at, Reason::SetTwice { column: column.to_string() }));
        }
        let resizes = |change: &syntax::Change| !matches!(change, syntax::Change::SetElement { .. });
        if matches!(definition.ty, kula_values::Type::List(_)) && resizes(change) {
            let (max, found) =
                (crate::limits::LIST_CHANGES_MAX, others().filter(|other| resizes(&other.change)).count());
            if found > max {
                return Err(Refusal::at(column.at, Reason::TooMany { what: "the + and - on one list", max, found }));
            }
        }
        let assignment = Assignment::of_change(preparer, definition, change, guard.is_some());
        assignments.push(assignment.map_err(|refusal| refusal.or_at(column.at))?);
    }
    let keys = Keys::of_relations(preparer, &update.relations)?;
    check_extent(table, &keys, &assignments, guard.as_ref())?;
    Ok(Clauses { using: &update.using, keys, action: Action::Update(assignments), guard })
}

fn delete<'t>(preparer: &mut Preparer, delete: &'t Delete<'t>) -> Result<Clauses<'t>, Refusal> {
    let guard = guard(preparer, delete.condition.as_ref())?;
    let table = preparer.table;
    let mut assignments = Vec::with_capacity(delete.targets.len());
    for target in &delete.targets {
        let (Target::Column(name) | Target::Element(name, _) | Target::Field(name, _)) = target;
        let assignment = Assignment::of_target(preparer, &table.columns[table.find(name)?], target);
        assignments.push(assignment.map_err(|refusal| refusal.or_at(name.at))?);
    }
    let keys = Keys::of_relations(preparer, &delete.relations)?;
    let action = match assignments.is_empty() {
        true if guard.is_some() && keys.extent(table) != Extent::Rows => {
            return Err(Reason::rule("a DELETE of rows with a condition", "needs = on each column of the key").into());
        }
        true => Action::Delete,
        false => {
            check_extent(table, &keys, &assignments, guard.as_ref())?;
            Action::Update(assignments)
        }
    };
    Ok(Clauses { using: &delete.using, keys, action, guard })
}

/// Cells of rows need the whole key, static ones the partition key alone.
fn check_extent(
    table: &Table,
    keys: &Keys,
    assignments: &[Assignment],
    guard: Option<&Guard<Comparison>>,
) -> Result<(), Refusal> {
    let compares_regular =
        matches!(guard, Some(Guard::All(all)) if all.iter().any(|it| !table.columns[it.column].is_static()));
    let has_regular = compares_regular || assignments.iter().any(|assignment| !assignment.is_static);
    let rule = |name: &str, rule| Err(Reason::rule(name, rule).into());
    match (keys.extent(table), table.clustering_key().last()) {
        (Extent::Rows, Some(last)) if !has_regular => {
            rule(&last.name, "cannot be restricted: only static columns change, which belong to the whole partition")
        }
        (Extent::Partition, _) if !has_regular => Ok(()),
        (Extent::Partition | Extent::Range, Some(last)) => {
            rule(&last.name, "needs = or IN, as each column of the key: cells belong to single rows")
        }
        (Extent::Rows | Extent::Partition | Extent::Range, _) => Ok(()),
    }
}
