//! The materialized views of a table: their definitions, their rules, and their join (`docs/mechanism/views.md`).

use crate::{
    ChangeError, ColumnKind, IndexedColumn, KeyColumn, OptionRegisters, Schema, Table, TableKind, TableOptions,
    canonical::Canonical, change::impossible, limits,
};
use kula_index::{
    IndexId, Secondary, ViewKey,
    view::{BaseKey, KeyFilter, KeyPart},
};
use kula_types::{ColumnId, Name, PartitionKey, TableId, Timestamp, Token};
use kula_values::{Identifier, Order, Type};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, ops::Range, sync::Arc};

/// Gives the function of the partitioner with a name.
pub type Partitioners = fn(&str) -> fn(&PartitionKey) -> Token;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ViewDefinition {
    pub partition_key: Vec<IndexedColumn>,
    pub clustering: Vec<(IndexedColumn, Order)>,
    /// The selected columns; None for `*`, which also takes those that are added later.
    pub selected: Option<Vec<IndexedColumn>>,
    pub conditions: Vec<ViewCondition>,
    /// The cluster's, because storage orders a view by its tokens and knows no ring.
    pub partitioner: String,
}

/// One relation of a view's `WHERE`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ViewCondition {
    pub columns: Vec<IndexedColumn>,
    pub is_tuple: bool,
    /// The text after the columns, which may be renamed.
    pub test: String,
    /// As `KeyFilter::passing`; None for `IS NOT NULL`.
    pub passing: Option<Vec<Range<Vec<u8>>>>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct View {
    pub definition: ViewDefinition,
    /// A number that is higher than in every earlier view of its name.
    generation: u64,
    options: OptionRegisters,
}

/// The latest change under the name of a view.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ViewRegister {
    pub(crate) generation: u64,
    /// The number of changes of options in this generation.
    version: u64,
    /// The view of this name; None after a drop.
    pub(crate) view: Option<View>,
}

pub(crate) type Views = BTreeMap<Name, ViewRegister>;

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

impl ViewCondition {
    pub fn new(
        columns: Vec<IndexedColumn>,
        is_tuple: bool,
        test: String,
        passing: Option<Vec<Range<Vec<u8>>>>,
    ) -> Self {
        ViewCondition { columns, is_tuple, test, passing }
    }
}

impl ViewDefinition {
    /// A view of all columns and without conditions.
    pub fn new(
        partition_key: Vec<IndexedColumn>,
        clustering: Vec<(IndexedColumn, Order)>,
        partitioner: String,
    ) -> Self {
        ViewDefinition { partition_key, clustering, selected: None, conditions: Vec::new(), partitioner }
    }

    fn key(&self) -> impl Iterator<Item = IndexedColumn> + Clone {
        self.partition_key.iter().copied().chain(self.clustering.iter().map(|(column, _)| *column))
    }

    fn named(&self) -> impl Iterator<Item = IndexedColumn> {
        let tested = self.conditions.iter().flat_map(|condition| &condition.columns);
        self.key().chain(self.selected.iter().flatten().chain(tested).copied())
    }

    fn named_mut(&mut self) -> impl Iterator<Item = &mut IndexedColumn> {
        let key = self.partition_key.iter_mut().chain(self.clustering.iter_mut().map(|(column, _)| column));
        let tested = self.conditions.iter_mut().flat_map(|condition| &mut condition.columns);
        key.chain(self.selected.iter_mut().flatten()).chain(tested)
    }

    fn shows(&self, column: &crate::Column) -> bool {
        let is_selected = |selected: &Vec<_>| selected.contains(&IndexedColumn::Cell(column.id.0));
        column.kind == ColumnKind::Regular && self.selected.as_ref().is_none_or(is_selected)
    }

    /// The id of the terms. Views that differ only in name, selected columns or options share it.
    pub fn index_id(&self) -> IndexId {
        let filters = self.conditions.iter().filter_map(|it| Some((&it.columns, it.passing.as_ref()?)));
        let terms = (&self.partition_key, &self.clustering, Vec::from_iter(filters), &self.partitioner);
        IndexId(Canonical::of("kula.view").text(&json(&terms)).hash_64())
    }
}

fn part(column: IndexedColumn) -> KeyPart {
    match column {
        IndexedColumn::PartitionKey(position) => KeyPart::PartitionKey(position),
        IndexedColumn::Clustering(position) => KeyPart::Clustering(position),
        IndexedColumn::Cell(id) => KeyPart::Cell(ColumnId(id)),
    }
}

impl Table {
    /// The views by name. One whose column another node has dropped at the same time is left out.
    pub fn views(&self) -> impl Iterator<Item = (&Name, &View)> {
        let defined = self.views.iter().filter_map(|(name, register)| Some((name, register.view.as_ref()?)));
        defined.filter(|(_, view)| view.definition.named().all(|column| self.name_and_type(column).is_some()))
    }

    pub fn name_and_type(&self, column: IndexedColumn) -> Option<(&Identifier, &Type)> {
        self.indexed_column(column).map(|(name, ty, _)| (name, ty))
    }

    fn view_column(&self, column: IndexedColumn, order: Order) -> Option<KeyColumn> {
        self.name_and_type(column).map(|(name, ty)| KeyColumn {
            name: name.clone(),
            renamed: None,
            ty: ty.clone(),
            order,
        })
    }

    /// One of `views` as a table of its shape, for statements and descriptions. No rows are stored under its id.
    pub fn shape_of_view(&self, name: &Name, view: &View) -> Table {
        let definition = &view.definition;
        let id = Canonical::of("kula.view.id").bytes(&self.identity().0).text(name.as_str()).number(view.generation);
        let is_shown = |column: &&crate::Column| {
            definition.shows(column) && definition.key().all(|key| key != IndexedColumn::Cell(column.id.0))
        };
        Table {
            id: TableId(id.hash_128().to_be_bytes()),
            name: name.clone(),
            partition_key: definition
                .partition_key
                .iter()
                .filter_map(|it| self.view_column(*it, Order::Ascending))
                .collect(),
            clustering: definition.clustering.iter().filter_map(|(it, order)| self.view_column(*it, *order)).collect(),
            columns: self.columns.iter().filter(is_shown).cloned().collect(),
            options: view.options.clone(),
            dropped_columns: BTreeMap::new(),
            truncation: None,
            indexes: BTreeMap::new(),
            views: Views::new(),
            forgotten: Default::default(),
            masks: self.masks_at(|column| {
                let in_partition_key = definition.partition_key.iter().position(|it| *it == column);
                let in_clustering = definition.clustering.iter().position(|(it, _)| *it == column);
                in_partition_key
                    .map(IndexedColumn::PartitionKey)
                    .or(in_clustering.map(IndexedColumn::Clustering))
                    .or(Some(column))
            }),
            ..self.clone()
        }
    }

    /// The key of one of `views`.
    pub fn view_key(&self, view: &View, partitioners: Partitioners) -> ViewKey {
        let definition = &view.definition;
        let typed = |column: IndexedColumn| Some((part(column), self.name_and_type(column)?.1.clone()));
        let clustering = definition.clustering.iter().filter_map(|(column, order)| {
            typed(*column).map(|(part, ty)| (part, kula_values::KeyColumn { ty, order: *order }))
        });
        let filters = definition.conditions.iter().filter_map(|ViewCondition { columns, passing, .. }| {
            Some(KeyFilter::new(columns.iter().copied().filter_map(typed).collect(), passing.clone()?))
        });
        let base =
            BaseKey::new(self.partition_key.len(), self.clustering_columns(), partitioners(&definition.partitioner));
        let partition_key = definition.partition_key.iter().copied().map(part).collect();
        ViewKey::new(definition.index_id(), base, partition_key, clustering.collect(), filters.collect())
    }

    /// The text after `WHERE` in a view's definition.
    pub fn where_clause(&self, view: &View) -> String {
        let relation = |ViewCondition { columns, is_tuple, test, .. }: &ViewCondition| {
            let names = columns.iter().filter_map(|column| Some(self.name_and_type(*column)?.0.to_string()));
            let names = Vec::from_iter(names).join(", ");
            if *is_tuple { format!("({names}) {test}") } else { format!("{names} {test}") }
        };
        Vec::from_iter(view.definition.conditions.iter().map(relation)).join(" AND ")
    }

    /// Cassandra's rules. Only the one about columns outside the key is needed here: a term must depend on a single cell.
    fn check_view(&self, definition: &ViewDefinition) -> Result<(), ChangeError> {
        if self.kind != TableKind::Lww || self.has_entries() {
            return impossible("counters, buckets and typed tables have no materialized views");
        }
        if definition.named().any(|column| self.name_and_type(column).is_none()) {
            return impossible("a column of the view is gone");
        }
        let name = |column| self.name_and_type(column).map_or_else(String::new, |(name, _)| name.to_string());
        let is_cell = |column: &IndexedColumn| matches!(column, IndexedColumn::Cell(_));
        let is_selected = |column| definition.selected.as_ref().is_none_or(|selected| selected.contains(&column));
        let is_taken = |it: &&crate::Column| is_selected(IndexedColumn::Cell(it.id.0));
        if let Some(column) = self.columns.iter().filter(is_taken).find(|it| it.kind == ColumnKind::Static) {
            return impossible(format!("a view cannot have the static column {}", column.name));
        }
        for (position, column) in definition.key().enumerate() {
            let problem = match self.name_and_type(column) {
                Some(_) if !is_selected(column) => "must be among the selected columns",
                Some(_) if definition.key().take(position).any(|earlier| earlier == column) => "stands there twice",
                Some((_, ty)) if ty.is_multi_cell() => "must be frozen",
                Some((_, ty)) if !ty.is_ordered() => "has values without an order",
                Some(_) if definition.conditions.iter().all(|it| !it.columns.contains(&column)) => {
                    "needs IS NOT NULL or another condition after WHERE"
                }
                Some(_) | None => continue,
            };
            return impossible(format!("column {} of the view's primary key {problem}", name(column)));
        }
        let own_key = (0..self.partition_key.len()).map(IndexedColumn::PartitionKey);
        let mut own_key = own_key.chain((0..self.clustering.len()).map(IndexedColumn::Clustering));
        if let Some(missing) = own_key.find(|own| definition.key().all(|column| column != *own)) {
            return impossible(format!(
                "the view's primary key lacks {}, which is in that of its table",
                name(missing)
            ));
        }
        if let [first, second, ..] = Vec::from_iter(definition.key().filter(is_cell))[..] {
            let (first, second) = (name(first), name(second));
            return impossible(format!(
                "a view's primary key takes one column from outside its table's, not {first} and {second}"
            ));
        }
        let filtered = definition.conditions.iter().filter(|it| it.passing.is_some()).flat_map(|it| &it.columns);
        if let Some(column) = filtered.copied().find(is_cell) {
            return impossible(format!(
                "column {} is outside the table's primary key, and takes only IS NOT NULL",
                name(column)
            ));
        }
        if json(definition).len() > limits::VIEW_BYTES_MAX {
            return impossible(format!("the definition of a view has at most {} bytes", limits::VIEW_BYTES_MAX));
        }
        Ok(())
    }

    fn add_view(
        &mut self,
        name: &Name,
        definition: ViewDefinition,
        options: OptionRegisters,
        era: u32,
    ) -> Result<(), ChangeError> {
        if self.views().count() >= limits::VIEWS_MAX {
            return impossible(format!("a table has at most {} materialized views", limits::VIEWS_MAX));
        }
        if self.views.len() >= limits::INDEX_FACTS_MAX && !self.views.contains_key(name) {
            return impossible(format!("a table's views have at most {} names; reuse one", limits::INDEX_FACTS_MAX));
        }
        let generation = crate::eras::generation_after(self.views.get(name).map(|known| known.generation), era);
        let view = Some(View { definition, generation, options });
        self.views.insert(name.clone(), ViewRegister { generation, version: 0, view });
        Ok(())
    }

    /// A drop wins over all changes of its generation. Of two other changes at once, the same one wins on every node.
    pub(crate) fn join_views(&mut self, theirs: &Views) {
        let rank = |it: &ViewRegister| (it.generation, it.view.is_none(), it.version, json(&it.view));
        for (name, register) in theirs {
            if self.views.get(name).is_none_or(|own| own != register && rank(own) < rank(register)) {
                self.views.insert(name.clone(), register.clone());
            }
        }
    }

    pub(crate) fn hashed_views(&self, hash: Canonical) -> Canonical {
        self.views.iter().fold(hash, |hash, (name, it)| hash.text("view").text(name.as_str()).text(&json(it)))
    }

    /// Refuses the drop of a column that a view names or shows.
    pub(crate) fn check_not_in_view(&self, name: &Identifier) -> Result<(), ChangeError> {
        let Some(column) = self.shown_columns().get(name).copied() else { return Ok(()) };
        let needs =
            |it: &ViewDefinition| it.shows(column) || it.named().any(|it| it == IndexedColumn::Cell(column.id.0));
        match self.views().find(|(_, view)| needs(&view.definition)) {
            Some((view, _)) => {
                impossible(format!("the materialized view {view} has column {name}; drop the view first"))
            }
            None => Ok(()),
        }
    }
}

impl Schema {
    /// The views of a keyspace with their tables, by name. A name that two nodes gave away at once belongs to a table if one
    /// has it, and else to the view of the first table.
    pub fn views_of(&self, keyspace: &str) -> BTreeMap<&Name, (&Arc<Table>, &View)> {
        let mut views = BTreeMap::new();
        for (_, table) in self.tables_of(keyspace).filter(|(_, table)| !table.views.is_empty()) {
            for (name, view) in table.views().filter(|(name, _)| self.resolve(keyspace, name.as_str()).is_err()) {
                views.entry(name).or_insert((table, view));
            }
        }
        views
    }

    /// A view that has lost its name does not count, because no statement could drop it.
    pub(crate) fn check_no_views(&self, table: &Table) -> Result<(), ChangeError> {
        let own = self.views_of(table.keyspace.as_str()).into_iter().filter(|(_, (of, _))| of.id == table.id);
        match Vec::from_iter(own.map(|(name, _)| name.as_str())).join(", ") {
            names if names.is_empty() => Ok(()),
            names => impossible(format!("table {} has materialized views; drop these first: {names}", table.name)),
        }
    }

    /// Tables and views share their names.
    pub(crate) fn check_no_view_named(&self, keyspace: &Name, name: &Name) -> Result<(), ChangeError> {
        match self.views_of(keyspace.as_str()).contains_key(name) {
            true => impossible(format!("keyspace {keyspace} has a materialized view {name} already")),
            false => Ok(()),
        }
    }

    fn is_free(&self, keyspace: &Name, name: &Name) -> bool {
        self.resolve(keyspace.as_str(), name.as_str()).is_err() && self.check_no_view_named(keyspace, name).is_ok()
    }

    /// The delta that creates a view of a table.
    pub fn create_view(
        &self,
        table: &Table,
        name: &Name,
        definition: ViewDefinition,
        options: &TableOptions,
    ) -> Result<Schema, ChangeError> {
        if !self.is_free(&table.keyspace, name) {
            return impossible(format!("keyspace {} has a table or a view {name} already", table.keyspace));
        }
        table.check_view(&definition)?;
        let mut table = table.clone();
        table.add_view(name, definition, OptionRegisters::default().changed(options, Timestamp::MIN), self.era())?;
        Ok(Schema::of_tables([Arc::new(table)]))
    }

    /// The delta that changes the options of a view of this table, or without options drops it.
    pub fn change_view(&self, table: &Table, name: &Name, options: Option<&TableOptions>) -> Schema {
        self.changing(&[table.id], |table| {
            let Some(register) = table.views.get_mut(name) else { return };
            let changed =
                |(view, options): (View, _)| View { options: view.options.changed(options, Timestamp::MIN), ..view };
            (register.version, register.view) =
                (register.version.saturating_add(1), register.view.take().zip(options).map(changed));
        })
    }

    /// Gives the copy of a table its views. `columns` has the copy's ids. A name that is taken gets the copy's in front.
    pub(crate) fn copy_views(
        &self,
        table: &Table,
        copy: &mut Table,
        columns: &BTreeMap<ColumnId, ColumnId>,
    ) -> Result<(), ChangeError> {
        for (name, View { definition, options, .. }) in table.views() {
            let (mut definition, prefixed) = (definition.clone(), format!("{}_{name}", copy.name));
            for column in definition.named_mut() {
                if let IndexedColumn::Cell(id) = column {
                    *id = columns[&ColumnId(*id)].0;
                }
            }
            let shortened =
                format!("{prefixed:.31}_{:016x}", Canonical::of("kula.view.name").text(&prefixed).hash_64());
            // A new name is never long, because members before format 6 cannot read such a one.
            let others = [prefixed, shortened].into_iter().filter_map(|name| name.parse::<Name>().ok());
            let mut names = [name.clone()].into_iter().chain(others.filter(|name| !name.is_long()));
            let is_free = |name: &Name| {
                *name != copy.name && !copy.views.contains_key(name) && self.is_free(&copy.keyspace, name)
            };
            let Some(free) = names.find(is_free) else {
                return impossible(format!("keyspace {} has a materialized view {name} already", copy.keyspace));
            };
            copy.add_view(&free, definition, options.clone(), self.era())?;
        }
        Ok(())
    }

    /// The indexes and views that storage keeps, for each table that has any: sorted by id, and each id once.
    pub fn secondaries(&self, partitioners: Partitioners) -> BTreeMap<TableId, Arc<[Secondary]>> {
        let of = |table: &Arc<Table>| {
            let views = table.views().map(|(_, view)| Secondary::View(table.view_key(view, partitioners)));
            let by_id = BTreeMap::from_iter(table.index_secondaries().chain(views).map(|it| (it.id(), it)));
            (!by_id.is_empty()).then(|| (table.id, by_id.into_values().collect()))
        };
        self.tables().filter_map(of).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Mask, TableDefinition, form};
    use kula_lattice::Join;

    #[test]
    fn a_drop_wins_over_changes_that_did_not_know_of_it_and_the_stored_form_keeps_views_and_masks() {
        let joined = |schema: &Schema, delta: Schema| {
            let mut schema = schema.clone();
            schema.join(delta);
            assert_eq!(form::decode(&form::encode(&schema).unwrap()).unwrap().digest(), schema.digest());
            schema
        };
        let (name, options): (Name, _) = ("v".parse().unwrap(), TableOptions::default());
        let definition = TableDefinition::simple("t".parse().unwrap(), TableKind::Lww, options.clone());
        let (delta, table) = Schema::first().create_table(&"kv".parse().unwrap(), &definition, Timestamp::MIN).unwrap();
        let (plain, key) = (joined(&Schema::first(), delta), IndexedColumn::PartitionKey(0));
        let mut view = ViewDefinition::new(vec![key], Vec::new(), "murmur3".into());
        view.conditions.push(ViewCondition::new(vec![key], false, "IS NOT NULL".into(), None));
        let created = joined(&plain, plain.create_view(&table, &name, view, &options).unwrap());
        let dropped = joined(&created, created.change_view(&table, &name, None));
        let altered = (0..3).fold(created.clone(), |it, _| joined(&it, it.change_view(&table, &name, Some(&options))));
        let both = joined(&altered, dropped.clone());
        assert!(
            altered.views_of("kv").len() == 1 && both.views_of("kv").is_empty() && both == joined(&dropped, altered)
        );

        let mask = |mask| Schema::mask_columns(&table, vec![("key".parse().unwrap(), mask)]).unwrap();
        let masked = joined(&plain, mask(Some(Mask::new("mask_null".into(), Vec::new()))));
        assert!(masked.digest() != plain.digest() && joined(&masked, mask(None)).table(table.id).unwrap().has_masks());
    }
}
