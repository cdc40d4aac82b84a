//! From the tree of a schema statement to its plan: all checks that need no schema.

use super::{
    Action, Alteration, Declared, NewTable, Plan, compact, idle, impossible,
    old_options::respelt,
    options::{stored_extensions, table_options},
    replication::KeyspaceOptions,
};
use crate::{
    markers::Markers,
    refusal::{Reason, Refusal},
    scope::{Scope, without_frozen_vectors},
    syntax::{self, ColumnDefinition, CreateTable, QualifiedName, Statement, TableChange, TypeName},
    timeout::{self, Timeout},
};
use kula_operator::SYSTEM_KEYSPACES;
use kula_schema::{ColumnKind, limits::COLUMNS_MAX};
use kula_types::Name;
use kula_values::{Identifier, Order};
use std::str::FromStr;

/// The plan of a schema statement; None for any other statement. `scope` gives the keyspace in use, and the table of
/// an index, on which a role needs its permission.
pub fn prepare(statement: &Statement, scope: Scope) -> Option<Result<Plan, Refusal>> {
    let plan = idle::of_system(statement, scope).or_else(|| as_written(statement, scope))?;
    Some(plan.or_else(|refusal| idle::of_existing(statement, scope, &refusal).ok_or(refusal)))
}

fn as_written(statement: &Statement, scope: Scope) -> Option<Result<Plan, Refusal>> {
    let plan = |keyspace, is_conditional, action: &dyn Fn() -> Result<Action, Refusal>| {
        let plain = Plan::plain(keyspace, action()?);
        let (option_warnings, can_unmask) = (option_warnings(statement, scope), can_unmask(statement, scope));
        Ok(Plan { is_conditional, option_warnings, masks: masks(statement)?, can_unmask, ..plain })
    };
    let within = |name: &QualifiedName, is_conditional, action: &dyn Fn() -> Result<Action, Refusal>| {
        plan(keyspace_of(name, scope)?, is_conditional, action)
    };
    let of_keyspace = |name: &syntax::Name, is_conditional, action: &dyn Fn() -> Result<Action, Refusal>| {
        plan(user_keyspace(name)?, is_conditional, action)
    };
    Some(match statement {
        Statement::CreateKeyspace(create) => of_keyspace(&create.name, create.if_not_exists, &|| {
            KeyspaceOptions::of(&create.options).map(Action::CreateKeyspace)
        }),
        Statement::AlterKeyspace(alter) => of_keyspace(&alter.name, alter.if_exists, &|| {
            KeyspaceOptions::of(&alter.options).map(Action::AlterKeyspace)
        }),
        Statement::DropKeyspace(drop) => of_keyspace(&drop.name.name, drop.if_exists, &|| Ok(Action::DropKeyspace)),
        Statement::CreateTable(create) => within(&create.name, create.if_not_exists, &|| {
            Ok(Action::CreateTable(parsed(&create.name.name)?, new_table(create)?))
        }),
        Statement::CopyTable(copy) => super::copy::prepare(copy, scope),
        Statement::AlterTable(alter) => within(&alter.name, alter.if_exists, &|| {
            let name = &alter.name.name;
            Ok(Action::AlterTable(parsed(name)?, alteration(&alter.change, name)?))
        }),
        Statement::DropTable(drop) => {
            within(&drop.name, drop.if_exists, &|| parsed(&drop.name.name).map(Action::DropTable))
        }
        Statement::Truncate(table, timeout) => within(table, false, &|| parsed(&table.name).map(Action::Truncate))
            .and_then(|plan| plan.within(timeout.as_ref())),
        Statement::CreateType(create) => within(&create.name, create.if_not_exists, &|| {
            let fields = create.fields.iter().map(|field| declared(&field.name, &field.ty));
            Ok(Action::CreateType(parsed(&create.name.name)?, fields.collect::<Result<_, _>>()?))
        }),
        Statement::AlterType(alter) => within(&alter.name, alter.if_exists, &|| {
            Ok(Action::AlterType(parsed(&alter.name.name)?, super::user_types::Alteration::of(&alter.change)?))
        }),
        Statement::CreateIndex(create) => within(&create.table, create.if_not_exists, &|| {
            Ok(Action::CreateIndex(parsed(&create.table.name)?, super::indexes::NewIndex::of(create)?))
        }),
        Statement::DropIndex(drop) => within(&drop.name, drop.if_exists, &|| {
            let table = super::indexes::table_of(scope, keyspace_of(&drop.name, scope)?.as_str(), &drop.name.name.text);
            Ok(Action::DropIndex(parsed(&drop.name.name)?, table))
        }),
        Statement::CreateView(create) => within(&create.view.name, create.view.if_not_exists, &|| {
            super::views::NewView::of(create, &keyspace_of(&create.view.name, scope)?).map(Action::CreateView)
        }),
        Statement::AlterView(alter) => within(&alter.name, alter.if_exists, &|| {
            let table = super::views::table_of(scope, keyspace_of(&alter.name, scope)?.as_str(), &alter.name.name.text);
            Ok(Action::AlterView(parsed(&alter.name.name)?, table, super::views::options(&alter.options)?))
        }),
        Statement::DropView(drop) => within(&drop.name, drop.if_exists, &|| {
            let table = super::views::table_of(scope, keyspace_of(&drop.name, scope)?.as_str(), &drop.name.name.text);
            Ok(Action::DropView(parsed(&drop.name.name)?, table))
        }),
        Statement::DropType(drop) => {
            within(&drop.name, drop.if_exists, &|| parsed(&drop.name.name).map(Action::DropType))
        }
        Statement::Select(_)
        | Statement::Modification(_)
        | Statement::Batch(_)
        | Statement::Use(_)
        | Statement::Describe(_)
        | Statement::Role(_)
        | Statement::Unsupported(_) => return None,
    })
}

/// Whether a statement with `IF EXISTS` has a name that nothing can have, so that there is nothing to do.
pub(crate) fn names_nothing(statement: &Statement, scope: Scope) -> bool {
    let is_no_table = |name: &QualifiedName| name.name.text.parse::<Name>().is_err() && scope.table(name).is_err();
    let is_no_identifier = |name: &QualifiedName| name.name.text.parse::<Identifier>().is_err();
    let (if_exists, name, is_impossible): (_, _, &dyn Fn(&QualifiedName) -> bool) = match statement {
        Statement::DropTable(drop) | Statement::DropView(drop) => (drop.if_exists, &drop.name, &is_no_table),
        Statement::AlterTable(alter) => (alter.if_exists, &alter.name, &is_no_table),
        Statement::AlterView(alter) => (alter.if_exists, &alter.name, &is_no_table),
        Statement::DropType(drop) | Statement::DropIndex(drop) => (drop.if_exists, &drop.name, &is_no_identifier),
        Statement::AlterType(alter) => (alter.if_exists, &alter.name, &is_no_identifier),
        _ => return false,
    };
    if_exists && is_impossible(name) && keyspace_of(name, scope).is_ok()
}

impl Plan {
    /// The plan with the wait that `USING TIMEOUT` asks for.
    pub(super) fn within(mut self, clause: Option<&syntax::Term>) -> Result<Plan, Refusal> {
        let mut markers = Markers::default();
        let clause = timeout::prepare(clause, &mut markers)?;
        if !markers.is_empty() {
            return Err(Reason::rule("the timeout of TRUNCATE", "is a constant").into());
        }
        if let Some(timeout) = Timeout::shortest(clause.as_slice(), &[])? {
            self.timeout = timeout.granted();
            self.option_warnings.extend(timeout.warning());
        }
        Ok(self)
    }
}

fn masks(statement: &Statement) -> Result<super::masks::NewMasks, Refusal> {
    let columns = match statement {
        Statement::CreateTable(create) => &create.columns[..],
        Statement::AlterTable(alter) => match &alter.change {
            TableChange::Add { columns, .. } => &columns[..],
            TableChange::Mask { column, mask, .. } => {
                return Ok(vec![(parsed(column)?, mask.as_ref().map(ToString::to_string))]);
            }
            _ => &[],
        },
        _ => &[],
    };
    let masked = columns.iter().filter_map(|column| Some((&column.name, column.mask.as_ref()?)));
    masked.map(|(name, mask)| Ok((parsed(name)?, Some(mask.to_string())))).collect()
}

/// Another mask may hide less, and a view's filter or order tells about the values.
fn can_unmask(statement: &Statement, scope: Scope) -> bool {
    let (keyspace, table) = match statement {
        Statement::AlterTable(alter) if matches!(alter.change, TableChange::Mask { .. }) => {
            (&alter.name.keyspace, &alter.name.name)
        }
        Statement::CreateView(create) => (&create.view.name.keyspace, &create.table.name),
        _ => return false,
    };
    scope
        .table(&QualifiedName { keyspace: keyspace.clone(), name: table.clone() })
        .is_ok_and(|table| !table.masks.is_empty())
}

fn option_warnings(statement: &Statement, scope: Scope) -> Vec<String> {
    let (options, has_counters): (&[_], _) = match statement {
        Statement::CreateTable(create) => {
            (&create.options, create.columns.iter().any(|column| column.ty.to_string() == "counter"))
        }
        Statement::AlterTable(alter) if let TableChange::Options(options) = &alter.change => {
            (options, scope.table(&alter.name).is_ok_and(|table| table.columns.iter().any(|it| it.ty.is_counter())))
        }
        Statement::CreateKeyspace(create) => (&create.options, false),
        Statement::AlterKeyspace(alter) => (&alter.options, false),
        Statement::CreateIndex(create) => (&create.options, false),
        Statement::CreateView(create) => return respelt(&create.view.options).1,
        Statement::AlterView(alter) => return respelt(&alter.options).1,
        _ => (&[], false),
    };
    warnings_of(options, has_counters)
}

pub(super) fn warnings_of(options: &[syntax::TableOption], has_counters: bool) -> Vec<String> {
    let (options, of_spellings) = respelt(options);
    [of_spellings, super::option_warnings::warnings(&options), super::idle_options::warnings(&options, has_counters)]
        .concat()
}

pub(super) fn not_there(name: &syntax::Name, feature: &'static str) -> Refusal {
    Refusal::at(name.at, Reason::NotThere { feature })
}

pub(super) fn parsed<T: FromStr<Err: ToString>>(name: &syntax::Name) -> Result<T, Refusal> {
    name.text.parse().map_err(|error| Refusal::at(name.at, impossible(error)))
}

/// The keyspace that a name states, or the one in use.
pub(super) fn keyspace_of(name: &QualifiedName, scope: Scope) -> Result<Name, Refusal> {
    match (&name.keyspace, scope.keyspace) {
        (Some(keyspace), _) => user_keyspace(keyspace),
        (None, Some(in_use)) => user_keyspace(&syntax::Name { text: in_use.into(), at: name.name.at }),
        (None, None) => Err(Refusal::at(name.name.at, Reason::NoKeyspace { name: name.name.text.to_string() })),
    }
}

fn user_keyspace(name: &syntax::Name) -> Result<Name, Refusal> {
    if SYSTEM_KEYSPACES.iter().any(|reserved| reserved.eq_ignore_ascii_case(&name.text)) {
        return Err(Refusal::at(name.at, Reason::SystemKeyspace { keyspace: name.text.to_string() }));
    }
    parsed::<Name>(name)?.of_keyspace().map_err(|error| Refusal::at(name.at, impossible(error)))
}

pub(super) fn declared(name: &syntax::Name, ty: &syntax::Type) -> Result<Declared, Refusal> {
    match &ty.name {
        TypeName::Class(..) => Err(not_there(name, "types that are named by a Java class")),
        TypeName::Name(_) => Ok(Declared { name: parsed(name)?, ty: without_frozen_vectors(ty).to_string() }),
    }
}

fn column(column: &ColumnDefinition) -> Result<(Declared, ColumnKind), Refusal> {
    let declared = declared(&column.name, &column.ty)?;
    Ok((declared, if column.is_static { ColumnKind::Static } else { ColumnKind::Regular }))
}

fn new_table(create: &CreateTable) -> Result<NewTable, Refusal> {
    let table = &create.name.name;
    if create.partition_key.is_empty() {
        return Err(Refusal::at(table.at, impossible("a table needs a PRIMARY KEY")));
    }
    // The search for the columns of the key costs the square of this number.
    if create.columns.len() > COLUMNS_MAX {
        let found = create.columns.len();
        return Err(Refusal::at(table.at, Reason::TooMany { what: "the columns", max: COLUMNS_MAX, found }));
    }
    let mut others = create.columns.iter().map(column).collect::<Result<Vec<_>, _>>()?;
    let mut take = |name: &syntax::Name| {
        let refused = |problem| Refusal::at(name.at, impossible(format!("column {name} of the primary key {problem}")));
        match others.iter().position(|(column, _)| column.name.as_str() == name.text).map(|at| others.remove(at)) {
            Some((column, ColumnKind::Regular)) => Ok(column),
            Some((_, ColumnKind::Static)) => Err(refused("cannot be static")),
            None if create.columns.iter().any(|column| column.name == *name) => Err(refused("stands there twice")),
            None => {
                let defined = create.columns.iter().map(|column| &*column.name.text);
                Err(Refusal::at(name.at, Reason::unknown("column", &name.text, defined)))
            }
        }
    };
    let partition_key = create.partition_key.iter().map(&mut take).collect::<Result<_, _>>()?;
    let clustering: Vec<Declared> = create.clustering.iter().map(&mut take).collect::<Result<_, _>>()?;
    let clustering = clustering.into_iter().zip(orders(create)?).collect();
    let (mut options, id) = table_options(&create.options)?;
    if create.compact_storage {
        options = compact::marked(&options, &stored_extensions(&create.options).unwrap_or_default())?;
    }
    Ok(NewTable { partition_key, clustering, others, options, id, is_compact: create.compact_storage })
}

/// The order of each clustering column. `CLUSTERING ORDER BY` names the first of them; the others are ascending.
fn orders(create: &CreateTable) -> Result<Vec<Order>, Refusal> {
    let mut orders = vec![Order::Ascending; create.clustering.len()];
    for (position, order) in create.clustering_order.iter().enumerate() {
        if create.clustering.get(position) != Some(&order.column) {
            let problem =
                "CLUSTERING ORDER BY names clustering columns in the order of the primary key, from the first";
            return Err(Refusal::at(order.column.at, impossible(problem)));
        }
        if order.descending {
            orders[position] = Order::Descending;
        }
    }
    Ok(orders)
}

fn alteration(change: &TableChange, table: &syntax::Name) -> Result<Alteration, Refusal> {
    Ok(match change {
        TableChange::Add { if_not_exists, columns } => Alteration::Add {
            if_not_exists: *if_not_exists,
            columns: columns.iter().map(column).collect::<Result<_, _>>()?,
        },
        TableChange::Drop { if_exists, columns, timestamp } => {
            let at = timestamp.as_ref().map(|given| {
                let at = given.text.parse().ok().and_then(|micros| kula_types::Timestamp::from_micros(micros).ok());
                at.ok_or_else(|| Reason::rule("the timestamp of a drop", "is a number of microseconds within 64 bits"))
            });
            let columns = columns.iter().map(parsed).collect::<Result<_, _>>()?;
            Alteration::Drop { if_exists: *if_exists, columns, at: at.transpose()? }
        }
        TableChange::Rename { if_exists, columns } => {
            let pair = |rename: &syntax::Rename| -> Result<(Identifier, Identifier), Refusal> {
                Ok((parsed(&rename.from)?, parsed(&rename.to)?))
            };
            Alteration::Rename { if_exists: *if_exists, columns: columns.iter().map(pair).collect::<Result<_, _>>()? }
        }
        TableChange::Options(given) => match table_options(given)? {
            (options, None) => Alteration::Options(options, stored_extensions(given)),
            (_, Some(_)) => {
                let problem = "a table keeps its id".into();
                return Err(Refusal::at(table.at, Reason::OptionValue { option: "id", problem }));
            }
        },
        TableChange::Type { column, .. } => {
            return Err(Refusal::at(column.at, impossible("the type of a column never changes; add another column")));
        }
        TableChange::Mask { if_exists, column, .. } => {
            Alteration::Mask { if_exists: *if_exists, column: parsed(column)? }
        }
        TableChange::DropCompactStorage => return Err(not_there(table, "changes by DROP COMPACT STORAGE")),
    })
}
