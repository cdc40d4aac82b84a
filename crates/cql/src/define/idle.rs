//! Statements of setup scripts that are taken although they change nothing: `IF NOT EXISTS` with a definition that Kula
//! refuses, where the name is taken, and the usual statements about system keyspaces. Their permissions still apply. Pure.

use super::{Action, Plan, prepare::keyspace_of, replication::KeyspaceOptions};
use crate::{
    definitions::Source,
    protocol::ErrorKind,
    refusal::{Reason, Refusal},
    scope::Scope,
    syntax::{QualifiedName, Statement},
    system::{AUTH, TRACES, system_table},
};
use kula_access::{Permission, Resource};
use kula_schema::Schema;
use kula_types::Name;

const DISTRIBUTED: &str = "system_distributed";
const BY_DEFAULT: &str = "keeps up to 3 replicas of it in each data centre";
/// The system keyspaces whose replication Cassandra lets a user change, each with what Kula does.
const REPLICATED: [(&str, &str); 3] =
    [(AUTH, "keeps all roles on every node"), (DISTRIBUTED, BY_DEFAULT), (TRACES, BY_DEFAULT)];
/// System tables that operators of Cassandra empty to free space, and of which Kula stores nothing.
const NEVER_STORED: [(&str, &str); 4] = [
    ("system", "size_estimates"),
    ("system", "table_estimates"),
    (DISTRIBUTED, "parent_repair_history"),
    (DISTRIBUTED, "repair_history"),
];

#[derive(Clone, Debug)]
pub(super) struct Idle {
    pub permission: Permission,
    pub resource: Resource,
    /// As `Plan::summary`.
    pub summary: String,
    /// Whether the statement creates its keyspace, and so fails once the schema has that one.
    needs_free_name: bool,
}

impl Plan {
    fn idle(keyspace: Name, permission: Permission, resource: Resource, summary: String) -> Plan {
        Plan::plain(keyspace, Action::Idle(Idle { permission, resource, summary, needs_free_name: false }))
    }

    pub(super) fn check_idle(&self, idle: &Idle, schema: &Schema) -> Result<(), Reason> {
        let is_taken = idle.needs_free_name && schema.keyspace(self.keyspace.as_str()).is_some();
        if is_taken { Err(self.exists("")) } else { Ok(()) }
    }
}

/// The plan of a statement about a system keyspace; None if Kula refuses it, or if it is about something else.
pub(super) fn of_system(statement: &Statement, scope: Scope) -> Option<Result<Plan, Refusal>> {
    let replication = |name: &str, options, idle: Idle| {
        let (name, instead) = REPLICATED.into_iter().find(|(known, _)| *known == name)?;
        let option_warnings = vec![format!("the options of keyspace {name} have no effect: Kula {instead}")];
        let plan = Plan { option_warnings, ..Plan::plain(name.parse().ok()?, Action::Idle(idle)) };
        Some(KeyspaceOptions::of(options).map(|_| plan))
    };
    match statement {
        // Tools create a keyspace that `system_schema` does not list, as it does not these until something is stored.
        Statement::CreateKeyspace(create) => {
            let (name, needs_free_name) = (&*create.name.text, !create.if_not_exists);
            let (resource, summary) = (Resource::AllKeyspaces, format!("CREATE KEYSPACE {name:.64}"));
            replication(
                name,
                &create.options,
                Idle { permission: Permission::Create, resource, summary, needs_free_name },
            )
        }
        Statement::AlterKeyspace(alter) => {
            let name = &*alter.name.text;
            let (resource, summary) = (Resource::Keyspace(name.into()), format!("ALTER KEYSPACE {name:.64}"));
            let idle = Idle { permission: Permission::Alter, resource, summary, needs_free_name: false };
            replication(name, &alter.options, idle)
        }
        Statement::Truncate(table, timeout) => Some(truncation(table, scope)?.within(timeout.as_ref())),
        _ => None,
    }
}

fn truncation(name: &QualifiedName, scope: Scope) -> Option<Plan> {
    let (keyspace, table) = (name.keyspace.as_ref().map(|it| &*it.text).or(scope.keyspace)?, &*name.name.text);
    if keyspace == TRACES && system_table(TRACES, table).is_some() {
        // The schema lacks the table until the first trace.
        let plan = Plan::plain(keyspace.parse().ok()?, Action::Truncate(table.parse().ok()?));
        return Some(Plan { is_conditional: true, ..plan });
    }
    NEVER_STORED.contains(&(keyspace, table)).then_some(())?;
    let resource = Resource::Table { keyspace: keyspace.into(), table: table.into() };
    let summary = format!("TRUNCATE TABLE {keyspace}.{table}");
    let option_warnings = vec![format!("TRUNCATE has no effect: Kula stores no rows of {keyspace}.{table}")];
    Some(Plan { option_warnings, ..Plan::idle(keyspace.parse().ok()?, Permission::Modify, resource, summary) })
}

/// The plan of a refused `CREATE .. IF NOT EXISTS` whose name is taken. Each change of the schema renews the plan, so the
/// refusal returns when the name is free.
pub(super) fn of_existing(statement: &Statement, scope: Scope, refusal: &Refusal) -> Option<Plan> {
    let find = |name: &QualifiedName| {
        let keyspace = keyspace_of(name, scope).ok()?;
        Some((scope.definitions.keyspace(keyspace.as_str())?, keyspace))
    };
    let in_keyspace = |keyspace: Name, kind: &str, name: &QualifiedName| {
        let (resource, name) = (Resource::Keyspace(keyspace.to_string()), &name.name.text);
        let summary = format!("CREATE {kind} {keyspace}.{name:.222}");
        Plan::idle(keyspace, Permission::Create, resource, summary)
    };
    let on_table = |keyspace: Name, table: &QualifiedName, summary: String| {
        let resource = Resource::Table { keyspace: keyspace.to_string(), table: table.name.text.to_string() };
        Plan::idle(keyspace, Permission::Alter, resource, summary)
    };
    let table = |name: &QualifiedName| {
        let (found, keyspace) = find(name)?;
        found.tables.contains_key(&*name.name.text).then(|| in_keyspace(keyspace, "TABLE", name))
    };
    match statement {
        // Cassandra checks the names and forms of a keyspace's options before it looks for the keyspace.
        Statement::CreateKeyspace(create) if create.if_not_exists && refusal.kind() != ErrorKind::Syntax => {
            let name = QualifiedName { keyspace: Some(create.name.clone()), name: create.name.clone() };
            let (_, keyspace) = find(&name)?;
            let summary = format!("CREATE KEYSPACE {keyspace}");
            Some(Plan::idle(keyspace, Permission::Create, Resource::AllKeyspaces, summary))
        }
        Statement::CreateTable(create) if create.if_not_exists && !create.partition_key.is_empty() => {
            table(&create.name)
        }
        Statement::CopyTable(copy) if copy.if_not_exists => table(&copy.name),
        Statement::CreateType(create) if create.if_not_exists => {
            let (found, keyspace) = find(&create.name)?;
            found.types.contains_key(&*create.name.name.text).then(|| in_keyspace(keyspace, "TYPE", &create.name))
        }
        Statement::CreateIndex(create) if create.if_not_exists => {
            let (found, keyspace) = find(&create.table)?;
            let on = found.tables.get(&*create.table.name.text)?;
            super::indexes::table_of(scope, keyspace.as_str(), &create.name.as_ref()?.text)?;
            let summary = format!("CREATE INDEX ON {keyspace}.{}", on.name);
            Some(on_table(keyspace, &create.table, summary))
        }
        Statement::CreateView(create) if create.view.if_not_exists && !create.view.compact_storage => {
            let (found, keyspace) = find(&create.view.name)?;
            let view = found.tables.get(&*create.view.name.name.text)?;
            let is_beside = create.table.keyspace.as_ref().is_none_or(|stated| stated.text == keyspace.as_str());
            let has_table = is_beside && found.tables.contains_key(&*create.table.name.text);
            let summary = format!("CREATE MATERIALIZED VIEW {keyspace}.{}", view.name);
            (has_table && matches!(view.source, Source::View(_))).then(|| on_table(keyspace, &create.table, summary))
        }
        _ => None,
    }
}
