//! `CREATE`, `ALTER` and `DROP MATERIALIZED VIEW`. Pure.

use super::{
    Action, Catalog, Plan, impossible,
    options::table_options,
    prepare::parsed,
    resolve::{ANY_TIME, Resolved},
};
use crate::{
    condition::{Condition, NamedColumns, shown},
    definitions::{Definitions, Source, Table},
    markers::Markers,
    moment::Moment,
    refusal::{Reason, Refusal},
    scope::Scope,
    syntax::{self, CreateView, Left, Operator, Relation, Statement, TableOption, TermKind},
    term::{Context, NoInputs, Preparer},
};
use bytes::Bytes;
use kula_catalog::Command;
use kula_placement::Partitioner;
use kula_schema::{IndexedColumn, Schema, TableOptions, ViewCondition, ViewDefinition};
use kula_types::Name;
use kula_values::{KeyColumn, Order, key::clustering_slice};
use std::{
    ops::{Bound, Range},
    slice,
    sync::Arc,
};

const ASKS_ALL_RANGES: &str = "this view has another partition key than its table, so each read asks replicas of every token range: \
     one range without a quorum fails it, and its cost grows with the number of nodes (docs/develop/views.md)";

/// Each condition of a view is compared with all others, and tested for each write.
const CONDITIONS_MAX: usize = 1_000;

#[derive(Clone, Debug)]
pub(super) struct NewView {
    pub name: Name,
    pub table: Name,
    /// The statement. Its columns and constants are resolved under the schema of the moment.
    text: String,
    options: TableOptions,
}

impl NewView {
    pub fn of(create: &CreateView, keyspace: &Name) -> Result<NewView, Refusal> {
        let (view, refused) = (&create.view, |problem| Err(Refusal::at(create.view.name.name.at, impossible(problem))));
        if create.table.keyspace.as_ref().is_some_and(|stated| stated.text != keyspace.as_str()) {
            return refused("a materialized view is in the keyspace of its table");
        }
        if view.compact_storage {
            return Err(Reason::form("a materialized view", "takes no COMPACT STORAGE").into());
        }
        if !view.clustering_order.is_empty() && !view.clustering_order.iter().map(|it| &it.column).eq(&view.clustering)
        {
            return refused("CLUSTERING ORDER BY names all clustering columns of a view, in their order");
        }
        let (name, table) = (parsed(&view.name.name)?, parsed(&create.table.name)?);
        Ok(NewView { name, table, text: create.to_string(), options: options(&view.options)?.with_default_grace() })
    }
}

/// The options of a view. They are kept and shown, and have no effect, since a view stores no rows.
pub(super) fn options(given: &[TableOption]) -> Result<TableOptions, Refusal> {
    let (options, _) = table_options(given)?;
    for TableOption { name, value } in given {
        let syntax::OptionValue::Constant(constant, _) = value else { continue };
        let problem = match &*name.text {
            "default_time_to_live" if constant.text.parse() != Ok(0) => {
                "a view's rows expire with its table's, so it takes no TTL"
            }
            "cdc" if constant.text.eq_ignore_ascii_case("true") => "a view has no change feed; follow its table",
            _ => continue,
        };
        return Err(Refusal::at(name.at, impossible(problem)));
    }
    if options.audit().is_some() {
        return Err(impossible("a view has the audit of its table").into());
    }
    Ok(options)
}

/// The table of a view.
pub(super) fn table_of(scope: Scope, keyspace: &str, view: &str) -> Option<Name> {
    let Source::View(view) = &scope.definitions.keyspace(keyspace)?.tables.get(view)?.source else { return None };
    Some(view.stored.name.clone())
}

impl Plan {
    pub(super) fn create_view(
        &self,
        Catalog { schema, ring }: &Catalog,
        new: &NewView,
    ) -> Result<Option<Resolved>, Reason> {
        let keyspace = self.keyspace.as_str();
        let table =
            schema.resolve(keyspace, new.table.as_str()).map_err(|_| self.no_table(schema, new.table.as_str()))?;
        if schema.views_of(keyspace).contains_key(&new.name) {
            return self.unless_conditional(self.exists(new.name.as_str()));
        }
        let definition = define(schema, &table, &new.text, ring.partitioner).map_err(|refusal| *refusal.reason)?;
        let own_key = (0..table.partition_key.len()).map(IndexedColumn::PartitionKey);
        let warning = (!definition.partition_key.iter().copied().eq(own_key)).then(|| ASKS_ALL_RANGES.into());
        let command =
            Command::CreateView { table: table.id, name: new.name.clone(), definition, options: new.options.clone() };
        command.delta(schema, ring, ANY_TIME).map_err(impossible)?;
        Ok(Some(Resolved { command, warnings: warning.into_iter().collect() }))
    }

    /// Sets options of a view, or without any drops it. `table` is the one for which the role's permission was checked.
    pub(super) fn change_view(
        &self,
        schema: &Schema,
        (name, table): (&Name, Option<&Name>),
        options: Option<&TableOptions>,
    ) -> Result<Option<Resolved>, Reason> {
        let views = schema.views_of(self.keyspace.as_str());
        match views.get(name).filter(|(found, _)| Some(&found.name) == table) {
            Some((table, _)) => Ok(Some(Resolved::from(match options.cloned() {
                Some(options) => Command::AlterView { table: table.id, name: name.clone(), options },
                None => Command::DropView { table: table.id, name: name.clone() },
            }))),
            None => self.unless_conditional(Reason::unknown(
                "materialized view",
                name.as_str(),
                views.keys().map(|it| it.as_str()),
            )),
        }
    }

    /// Refuses a statement about a table if the name is a view's.
    pub(super) fn check_no_view(&self, schema: &Schema) -> Result<(), Reason> {
        let name = match &self.action {
            Action::AlterTable(name, _) | Action::Truncate(name) | Action::CreateIndex(name, _) => name.as_str(),
            Action::CreateView(new) => new.table.as_str(),
            Action::DropTable(name) => name.as_str(),
            _ => return Ok(()),
        };
        match schema.views_of(self.keyspace.as_str()).keys().any(|view| view.as_str() == name) {
            true => Err(Reason::rule(
                name,
                "is a materialized view, which takes SELECT, and ALTER or DROP MATERIALIZED VIEW",
            )),
            false => Ok(()),
        }
    }
}

/// The definition that the text of a `CREATE MATERIALIZED VIEW` gives a view of this table.
pub(crate) fn define(
    schema: &Schema,
    stored: &Arc<kula_schema::Table>,
    text: &str,
    partitioner: Partitioner,
) -> Result<ViewDefinition, Refusal> {
    let Ok(Statement::CreateView(create)) = syntax::parse(text).map(|parsed| parsed.statement) else {
        return Err(impossible("the definition of the view is too long").into());
    };
    let (keyspace, definitions) = (stored.keyspace.as_str(), Definitions::of(&schema.excerpt(&[stored])));
    let (scope, table) = (
        Scope { definitions: &definitions, keyspace: Some(keyspace) },
        Table::stored(keyspace, stored.name.as_str(), stored),
    );
    let column = |name: &syntax::Name| {
        table.find(name)?;
        let found = stored.column_to_index(&parsed(name)?).map(|(column, _)| column);
        found.ok_or_else(|| Refusal::from(impossible(format!("a view cannot have column {name}"))))
    };
    let ordered = |(position, name)| {
        let column = column(name)?;
        let order = match (create.view.clustering_order.get(position), column) {
            (Some(syntax::ClusteringOrder { descending: true, .. }), _) => Order::Descending,
            (None, IndexedColumn::Clustering(position)) => stored.clustering[position].order,
            _ => Order::Ascending,
        };
        Ok((column, order))
    };
    let partition_key = create.view.partition_key.iter().map(column).collect::<Result<_, _>>()?;
    let clustering = create.view.clustering.iter().enumerate().map(ordered).collect::<Result<_, Refusal>>()?;
    let mut definition = ViewDefinition::new(partition_key, clustering, partitioner.to_string());
    for selector in &create.selectors {
        let (TermKind::Column(name), None) = (&selector.term.kind, &selector.alias) else {
            return Err(impossible("a view selects plain columns, without functions or aliases").into());
        };
        definition.selected.get_or_insert_default().push(column(name)?);
    }
    if create.relations.len() > CONDITIONS_MAX {
        return Err(Reason::TooMany {
            what: "conditions of a view",
            max: CONDITIONS_MAX,
            found: create.relations.len(),
        }
        .into());
    }
    let relations = Relation::without_between(&create.relations);
    for (position, relation) in relations.iter().enumerate() {
        let names = match &relation.left {
            Left::Column(name) => slice::from_ref(name),
            Left::Columns(names) if NamedColumns::find(&table, names)?.are_clustering_in_order => names,
            _ => {
                return Err(
                    impossible("a view's conditions are on a column, or on clustering columns in their order").into()
                );
            }
        };
        let test = relation.to_string()[relation.left.to_string().len()..].trim_start().to_owned();
        let (columns, is_tuple) =
            (names.iter().map(column).collect::<Result<_, _>>()?, matches!(relation.left, Left::Columns(_)));
        let is_filter = relation.operator != Operator::IsNotNull;
        let is_repeated =
            |other: &Relation| other.left == relation.left && side(other.operator) & side(relation.operator) != 0;
        if relations[..position].iter().any(is_repeated) {
            return Err(Reason::rule(shown(names), "has conditions that exclude or repeat each other").into());
        }
        let passing = is_filter.then(|| passing(scope, &table, names, relation, partitioner)).transpose()?;
        definition.conditions.push(ViewCondition::new(columns, is_tuple, test, passing));
    }
    Ok(definition)
}

/// The bounds that an operator sets, as bits: the lower one and the upper one.
fn side(operator: Operator) -> u8 {
    match operator {
        Operator::IsNotNull | Operator::NotEqual | Operator::NotIn => 0,
        Operator::Greater | Operator::GreaterOrEqual => 1,
        Operator::Less | Operator::LessOrEqual => 2,
        _ => 3,
    }
}

/// The values of these columns that pass a relation, as ranges of their ascending clustering keys.
fn passing(
    scope: Scope,
    table: &Table,
    names: &[syntax::Name],
    relation: &Relation,
    partitioner: Partitioner,
) -> Result<Vec<Range<Vec<u8>>>, Refusal> {
    use {Bound::*, Operator::*};
    let (columns, mut markers) = (&table.columns[table.find(&names[0])?..][..names.len()], Markers::default());
    let refused = |rule| Err(Reason::rule(shown(names), rule).into());
    if !matches!(relation.operator, Equal | NotEqual | In | NotIn | Less | LessOrEqual | Greater | GreaterOrEqual) {
        return refused("takes only =, !=, IN, NOT IN, <, <=, >, >=, BETWEEN and IS NOT NULL in a view");
    }
    let mut preparer = Preparer { scope, table, markers: &mut markers, inputs: &mut NoInputs };
    let condition = Condition::of_relation(&mut preparer, columns, names, relation)?;
    if !markers.is_empty() || !condition.is_repeatable() {
        return refused("is compared with constants in a view");
    }
    let moment = Moment::new(kula_types::Timestamp::MIN, 0, partitioner);
    let key = Vec::from_iter(columns.iter().map(|column| KeyColumn { ty: column.ty.clone(), order: Order::Ascending }));
    let range = |values: &Vec<Bytes>| {
        let (from, to) = match relation.operator {
            Less => (Unbounded, Excluded(&values[..])),
            LessOrEqual => (Unbounded, Included(&values[..])),
            Greater => (Excluded(&values[..]), Unbounded),
            GreaterOrEqual => (Included(&values[..]), Unbounded),
            _ => (Included(&values[..]), Included(&values[..])),
        };
        // A slice between values includes its start and excludes its end, and no key begins with FF.
        let slice = clustering_slice(&key, &[], from, to).map_err(impossible)?;
        let edge = |bound: Bound<kula_types::ClusteringKey>, open: &[u8]| match bound {
            Included(key) | Excluded(key) => key.as_bytes().to_vec(),
            Unbounded => open.to_vec(),
        };
        Ok(edge(slice.from, &[])..edge(slice.to, &[0xff]))
    };
    let values = condition.values(Context { bound: &[], inputs: &[], moment: &moment })?;
    let ranges = values.iter().map(range).collect::<Result<_, Refusal>>()?;
    Ok(if matches!(relation.operator, NotEqual | NotIn) { gaps(ranges) } else { ranges })
}

/// The keys that lie in none of these ranges, each of which has one value.
fn gaps(mut ranges: Vec<Range<Vec<u8>>>) -> Vec<Range<Vec<u8>>> {
    ranges.sort_by(|a, b| a.start.cmp(&b.start));
    let starts = [Vec::new()].into_iter().chain(ranges.iter().map(|range| range.end.clone()));
    let ends = ranges.iter().map(|range| range.start.clone()).chain([vec![0xff]]);
    starts.zip(ends).map(|(start, end)| start..end).filter(|gap| !gap.is_empty()).collect()
}
