//! From a plan to the command that it stands for under the schema of the moment. Pure.

use super::{Action, Alteration, Catalog, Declared, NewTable, Plan, compact, impossible};
use crate::refusal::Reason;
use kula_catalog::Command;
use kula_schema::{ColumnKind, NewColumn, NewColumns, Schema, Table, TableChange, TableDefinition, TableKind};
use kula_types::{Name, Timestamp};
use kula_values::{Field, Identifier, Native, Type, TypeError};

/// A command that the schema takes, unless it changes meanwhile.
#[derive(Debug)]
pub struct Resolved {
    pub command: Command,
    pub warnings: Vec<String>,
}

impl From<Command> for Resolved {
    fn from(command: Command) -> Resolved {
        Resolved { command, warnings: Vec::new() }
    }
}

/// The time of a change that is only tried.
pub(super) const ANY_TIME: Timestamp = Timestamp::MIN;

impl Plan {
    /// The operator's command for this plan; None if a condition of the statement leaves nothing to do.
    pub(super) fn resolve(&self, catalog: &Catalog) -> Result<Option<Resolved>, Reason> {
        self.resolve_at(catalog, ANY_TIME)
    }

    /// As `resolve`, for a command that is carried out: the arguments of masks may depend on the time.
    pub(super) fn resolve_at(&self, catalog: &Catalog, now: Timestamp) -> Result<Option<Resolved>, Reason> {
        self.with_masks(catalog, self.without_masks(catalog)?, now)
    }

    fn without_masks(&self, catalog @ Catalog { schema, ring }: &Catalog) -> Result<Option<Resolved>, Reason> {
        self.check_no_view(schema)?;
        let keyspace = self.keyspace.clone();
        let has_keyspace = schema.keyspace(keyspace.as_str()).is_some();
        let no_keyspace = || Reason::unknown("keyspace", keyspace.as_str(), schema.keyspaces().map(|(name, _)| name));
        match &self.action {
            Action::Idle(idle) => self.check_idle(idle, schema).map(|()| None),
            Action::CreateKeyspace(options) if has_keyspace && options.has_replication() => {
                self.unless_conditional(self.exists(""))
            }
            Action::CreateKeyspace(options) => {
                let settings = options.settings(None, ring)?;
                let warnings = options.warnings(&settings, ring);
                Ok(Some(Resolved { command: Command::CreateKeyspace { name: keyspace, settings }, warnings }))
            }
            Action::CreateTable(..) | Action::CreateType(..) | Action::CreateIndex(..) | Action::CreateView(_)
                if !has_keyspace =>
            {
                Err(no_keyspace())
            }
            _ if !has_keyspace => self.unless_conditional(no_keyspace()),
            Action::AlterKeyspace(options) => {
                let settings = options.settings(ring.settings(&keyspace), ring)?;
                let warnings = options.warnings(&settings, ring);
                Ok(Some(Resolved { command: Command::AlterKeyspace { name: keyspace, settings }, warnings }))
            }
            Action::DropKeyspace => Ok(Some(Command::DropKeyspace { name: keyspace }.into())),
            Action::CreateTable(name, table) => self.create_table(schema, name, table),
            Action::AlterTable(name, alteration) => {
                self.alter_table(schema, name, |table| self.table_change(schema, table, alteration))
            }
            Action::Truncate(name) => self.alter_table(schema, name, |table| match table.kind {
                TableKind::Lww => Ok(Some(TableChange::Truncate { newest: None })),
                TableKind::Causal => Err(impossible(format!("{name} is a bucket, which CQL only reads"))),
                kind => Err(impossible(format!("{name} is a table of type {kind}; drop it, and create it again"))),
            }),
            Action::DropTable(name) if schema.resolve(keyspace.as_str(), name.as_str()).is_err() => {
                self.unless_conditional(self.no_table(schema, name.as_str()))
            }
            Action::DropTable(name) => Ok(Some(Command::DropTable { keyspace, name: name.clone() }.into())),
            Action::CreateType(name, fields) => self.create_type(schema, name, fields),
            Action::AlterType(name, alteration) => self.alter_type(catalog, name, alteration),
            Action::DropType(name) => self.drop_type(schema, name),
            Action::CreateIndex(table, index) => self.create_index(schema, table, index),
            Action::DropIndex(name, table) => self.drop_index(schema, name, table.as_ref()),
            Action::CreateView(new) => self.create_view(catalog, new),
            Action::AlterView(name, table, options) => self.change_view(schema, (name, table.as_ref()), Some(options)),
            Action::DropView(name, table) => self.change_view(schema, (name, table.as_ref()), None),
        }
    }

    pub(super) fn unless_conditional(&self, reason: Reason) -> Result<Option<Resolved>, Reason> {
        if self.is_conditional { Ok(None) } else { Err(reason) }
    }

    pub(super) fn exists(&self, table: &str) -> Reason {
        Reason::Exists { keyspace: self.keyspace.to_string(), table: table.into() }
    }

    pub(super) fn no_table(&self, schema: &Schema, name: &str) -> Reason {
        Reason::unknown("table", name, schema.tables_of(self.keyspace.as_str()).map(|(name, _)| name))
    }

    pub(super) fn column(&self, schema: &Schema, Declared { name, ty }: &Declared) -> Result<NewColumn, Reason> {
        let find = |keyspace: Option<&str>, name: &str| {
            schema.user_type(keyspace.unwrap_or(self.keyspace.as_str()), name).cloned()
        };
        match Type::parse(ty, &find) {
            Ok(ty) => Ok(NewColumn { name: name.clone(), ty }),
            Err(TypeError::Unknown { name }) => {
                let of_users = schema.types_of(self.keyspace.as_str()).map(|ty| ty.name.as_str());
                Err(Reason::unknown("type", &name, of_users.chain(Native::ALL.map(Native::name))))
            }
            Err(error) => Err(error.into()),
        }
    }

    fn create_table(&self, schema: &Schema, name: &Name, table: &NewTable) -> Result<Option<Resolved>, Reason> {
        let is_view = || self.is_conditional && schema.views_of(self.keyspace.as_str()).contains_key(name);
        if schema.resolve(self.keyspace.as_str(), name.as_str()).is_ok() || is_view() {
            return self.unless_conditional(self.exists(name.as_str()));
        }
        let mut columns = NewColumns::default();
        for column in &table.partition_key {
            columns.partition_key.push(self.column(schema, column)?);
        }
        for (column, order) in &table.clustering {
            columns.clustering.push((self.column(schema, column)?, *order));
        }
        for (column, kind) in &table.others {
            match kind {
                ColumnKind::Static => columns.statics.push(self.column(schema, column)?),
                ColumnKind::Regular => columns.regular.push(self.column(schema, column)?),
            }
        }
        if table.is_compact {
            compact::check_columns(&columns)?;
        }
        let (keyspace, name, options) =
            (self.keyspace.clone(), name.clone(), table.options.clone().with_default_grace());
        let definition = TableDefinition { name, kind: TableKind::Lww, columns: Some(columns), options };
        let (_, made) = schema.create_table(&keyspace, &definition, ANY_TIME).map_err(impossible)?;
        check_default_ttl(&made, &definition.options)?;
        let other_id = table.id.filter(|id| *id.as_bytes() != made.id.0);
        let warning = other_id.map(|_| "the option id has no effect: a table's id follows from its definition".into());
        let command = Command::CreateTable { keyspace, definition, masks: Vec::new() };
        Ok(Some(Resolved { command, warnings: warning.into_iter().collect() }))
    }

    pub(super) fn alter_table(
        &self,
        schema: &Schema,
        name: &Name,
        change: impl FnOnce(&Table) -> Result<Option<TableChange>, Reason>,
    ) -> Result<Option<Resolved>, Reason> {
        let Ok(table) = schema.resolve(self.keyspace.as_str(), name.as_str()) else {
            return self.unless_conditional(self.no_table(schema, name.as_str()));
        };
        let Some(change) = change(&table)? else { return Ok(None) };
        compact::check_change(&table, &change)?;
        if let TableChange::Options(options) = &change {
            check_default_ttl(&table, options)?;
        }
        schema.alter_table(&self.keyspace, name, &change, ANY_TIME).map_err(impossible)?;
        Ok(Some(
            Command::AlterTable { keyspace: self.keyspace.clone(), name: name.clone(), change, masks: Vec::new() }
                .into(),
        ))
    }

    /// The change without the columns that its condition excludes; None if none is left.
    fn table_change(
        &self,
        schema: &Schema,
        table: &Table,
        alteration: &Alteration,
    ) -> Result<Option<TableChange>, Reason> {
        let others = table.shown_columns();
        let key = table.partition_key.iter().chain(&table.clustering).map(|column| &column.name);
        let known: Vec<&Identifier> = key.chain(others.keys()).collect();
        let has = |name: &Identifier| known.contains(&name);
        let is_present = |name: &Identifier, if_exists: bool| match has(name) {
            false if !if_exists => Err(Reason::unknown("column", name.as_str(), known.iter().map(|it| it.as_str()))),
            is_present => Ok(is_present),
        };
        Ok(match alteration {
            Alteration::Mask { if_exists, column } => is_present(column, *if_exists).map(|_| None)?,
            Alteration::Options(options, Some(extensions)) if compact::is_compact(table) => {
                Some(TableChange::Options(compact::marked(options, extensions)?))
            }
            Alteration::Options(options, _) => Some(TableChange::Options(options.clone())),
            Alteration::Add { if_not_exists, columns } => {
                let mut named = std::collections::BTreeSet::new();
                let new = columns
                    .iter()
                    .filter(|(column, _)| !*if_not_exists || (!has(&column.name) && named.insert(&column.name)));
                let new = new.map(|(column, kind)| Ok((self.column(schema, column)?, *kind)));
                unless_empty(new.collect::<Result<_, Reason>>()?).map(TableChange::AddColumns)
            }
            Alteration::Drop { if_exists, columns, at } => {
                let (mut names, mut named) =
                    (try_filter(columns, |name| is_present(name, *if_exists))?, std::collections::BTreeSet::new());
                names.retain(|name| named.insert(name.clone()));
                unless_empty(names).map(|names| match at {
                    Some(at) => TableChange::DropColumnsAt(names, *at),
                    None => TableChange::DropColumns(names),
                })
            }
            Alteration::Rename { if_exists, columns } => {
                let present = try_filter(columns, |(from, _)| is_present(from, *if_exists))?;
                unless_empty(present).map(TableChange::RenameColumns)
            }
        })
    }

    fn create_type(&self, schema: &Schema, name: &Identifier, fields: &[Declared]) -> Result<Option<Resolved>, Reason> {
        if self.is_conditional && schema.user_type(self.keyspace.as_str(), name.as_str()).is_some() {
            return Ok(None);
        }
        let field = |field| self.column(schema, field).map(|NewColumn { name, ty }| Field::new(name, ty));
        let fields = fields.iter().map(field).collect::<Result<Vec<_>, _>>()?;
        schema.create_type(&self.keyspace, name, fields.clone(), ANY_TIME).map_err(impossible)?;
        Ok(Some(Command::CreateType { keyspace: self.keyspace.clone(), name: name.clone(), fields }.into()))
    }

    pub(super) fn no_type(&self, schema: &Schema, name: &Identifier) -> Reason {
        Reason::unknown("type", name.as_str(), schema.types_of(self.keyspace.as_str()).map(|ty| ty.name.as_str()))
    }

    fn drop_type(&self, schema: &Schema, name: &Identifier) -> Result<Option<Resolved>, Reason> {
        if schema.user_type(self.keyspace.as_str(), name.as_str()).is_none() {
            return self.unless_conditional(self.no_type(schema, name));
        }
        schema.drop_type(&self.keyspace, name).map_err(impossible)?;
        Ok(Some(Command::DropType { keyspace: self.keyspace.clone(), name: name.clone() }.into()))
    }
}

fn check_default_ttl(table: &Table, options: &kula_schema::TableOptions) -> Result<(), Reason> {
    match options.default_time_to_live {
        Some(1..) if table.has_entries() => {
            Err(impossible("counters and other values that merge never expire, so default_time_to_live must be 0"))
        }
        _ => Ok(()),
    }
}

fn try_filter<T: Clone>(items: &[T], keeps: impl Fn(&T) -> Result<bool, Reason>) -> Result<Vec<T>, Reason> {
    items.iter().filter_map(|item| keeps(item).map(|keeps| keeps.then(|| item.clone())).transpose()).collect()
}

fn unless_empty<T>(items: Vec<T>) -> Option<Vec<T>> {
    (!items.is_empty()).then_some(items)
}
