//! Valid statements that ask for what every role has already, or for permissions on a view, a function or an MBean. They are checked like a change, and change nothing.

use crate::{
    definitions::{Definitions, Source},
    refusal::{Reason, Refusal},
    system::{AUTH, TRACES, VIEWS, system_tables},
};
use kula_access::{AccessError, Change, Permission, Principal, Privilege, Resource, Rights, RoleName, RoleOptions};
use kula_schema::BATCH_LOG_KEYSPACE;

/// The superuser that every Cassandra begins with.
const DEFAULT_SUPERUSER: &str = "cassandra";

#[derive(Clone, Debug)]
pub struct Idle {
    /// The text for the audit.
    pub command: String,
    role: RoleName,
    /// The permission that the statement needs on `resource`.
    permission: Permission,
    resource: Resource,
    is_conditional: bool,
    warning: String,
    /// For a revocation on a view, the same permissions on its table.
    revoked: Option<Privilege>,
}

impl Idle {
    /// Returns None if the change has an effect. `has_options` says whether an `ALTER` names any option.
    pub(super) fn of(change: &Change, is_conditional: bool, has_options: bool) -> Result<Option<Idle>, Refusal> {
        let (role, permission, resource, warning) = match change {
            Change::Alter { role, options } if has_options && *options == RoleOptions::default() => {
                let warning = "this statement has no effect: every role has access from everywhere, and a limit is removed by giving it as 0";
                (role, Permission::Alter, Resource::Role(role.to_string()), warning.into())
            }
            Change::Grant { privilege: Privilege::Permissions { on, .. }, role }
            | Change::Revoke { privilege: Privilege::Permissions { on, .. }, role } => {
                let refused = |rule| Err(Reason::rule(on.to_string(), rule).into());
                match system_keyspace(on) {
                    None => return Ok(None),
                    // The permissions that open these two keyspaces give more than the statement asks for.
                    Some(AUTH) => return refused("takes no grants; a role reads it with DESCRIBE on ALL ROLES"),
                    Some(VIEWS) => return refused("takes no grants; a role reads it with the permission MONITOR"),
                    Some(_) => {}
                }
                let warning = format!("this statement has no effect: every role may read {on}, and none may change it");
                (role, Permission::Authorize, on.clone(), warning)
            }
            _ => return Ok(None),
        };
        Ok(Some(Idle {
            command: change.to_string(),
            role: role.clone(),
            permission,
            resource,
            is_conditional,
            warning,
            revoked: None,
        }))
    }

    /// A grant or revocation on a materialized view, whose table decides who reads it. None for any other change.
    pub(crate) fn on_view(change: &Change, definitions: &Definitions) -> Option<Idle> {
        let (Change::Grant { privilege: Privilege::Permissions { permissions, on }, role }
        | Change::Revoke { privilege: Privilege::Permissions { permissions, on }, role }) = change
        else {
            return None;
        };
        let Resource::Table { keyspace, table } = on else { return None };
        let Source::View(view) = &definitions.keyspace(keyspace)?.tables.get(table)?.source else { return None };
        let resource = Resource::Table { keyspace: keyspace.clone(), table: view.table.name.to_string() };
        Some(Idle {
            command: change.to_string(),
            role: role.clone(),
            permission: Permission::Authorize,
            warning: format!("this statement has no effect: the view {table} has the permissions of {resource}"),
            revoked: matches!(change, Change::Revoke { .. })
                .then(|| Privilege::Permissions { permissions: *permissions, on: resource.clone() }),
            resource,
            is_conditional: false,
        })
    }

    /// A grant or revocation on functions or MBeans.
    pub(super) fn on_functions(role: RoleName) -> Idle {
        let why = "Kula has no user-defined functions and no MBeans, and every role may call the built-in functions";
        Idle {
            command: format!("GRANT or REVOKE ON functions or MBeans for {}", role.quoted()),
            role,
            permission: Permission::Authorize,
            resource: Resource::Everything,
            is_conditional: false,
            warning: format!("this statement has no effect: {why}"),
            revoked: None,
        }
    }

    /// A statement that locks or drops Cassandra's default superuser, unless somebody has created such a role.
    pub fn on_default_superuser(change: &Change, rights: &Rights) -> Option<Idle> {
        let (role, permission) = match change {
            Change::Alter { role, options } if ![options.login, options.superuser].contains(&Some(true)) => {
                (role, Permission::Alter)
            }
            Change::Drop { role } => (role, Permission::Drop),
            _ => return None,
        };
        (role.as_str() == DEFAULT_SUPERUSER && rights.get(DEFAULT_SUPERUSER).is_none()).then(|| Idle {
            command: change.to_string(),
            role: role.clone(),
            permission,
            resource: Resource::Role(role.to_string()),
            is_conditional: true,
            revoked: None,
            warning: format!(
                "this statement has no effect: Kula has no default superuser, and this node knows no role {role}"
            ),
        })
    }

    /// Returns the warning for the client, or the refusal that a change would have met.
    pub fn check(&self, by: &Principal, rights: &Rights) -> Result<String, AccessError> {
        by.decide(self.permission, self.resource.borrowed())?;
        match rights.get(self.role.as_str()) {
            None if !self.is_conditional => {
                Err(AccessError::Unknown { resource: Resource::Role(self.role.to_string()) })
            }
            Some(holder) if let Some(revoked) = &self.revoked => {
                revoked.refuse_if_held(holder).map(|()| self.warning.clone())
            }
            _ => Ok(self.warning.clone()),
        }
    }
}

/// The keyspace of a resource whose rows are computed. Traces are stored, and take grants as other tables do.
fn system_keyspace(resource: &Resource) -> Option<&'static str> {
    let is_named = |table: &&crate::system::SystemTable| match resource.borrowed() {
        Resource::Keyspace(keyspace) | Resource::AllTables(keyspace) => table.keyspace == keyspace,
        Resource::Table { keyspace, table: name } => table.keyspace == keyspace && table.name == name,
        _ => false,
    };
    if resource.borrowed() == (Resource::Table { keyspace: BATCH_LOG_KEYSPACE, table: "view_build_status" }) {
        return Some(BATCH_LOG_KEYSPACE);
    }
    system_tables().iter().find(is_named).map(|table| table.keyspace).filter(|keyspace| *keyspace != TRACES)
}
