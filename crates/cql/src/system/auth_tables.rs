//! `system_auth`: roles and their grants. The views from which it is made have no password hash.

use super::{
    definitions::{AUTH, SystemTable},
    row::{RowBuilder, SystemRow},
};
use kula_access::{Resource, RoleView};
use std::collections::{BTreeMap, BTreeSet};

/// `roles` have their own permissions only.
pub fn of_roles(table: &SystemTable, roles: &[RoleView]) -> Vec<SystemRow> {
    let (mut rows, new) = (Vec::new(), || RowBuilder::new(AUTH, table.name));
    for role in roles {
        let (name, member_of) = (role.name.as_str(), BTreeSet::from_iter(&role.member_of));
        let mut grants: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
        for grant in &role.permissions {
            grants.entry(resource_name(&grant.on)).or_default().insert(grant.permission.name());
        }
        match table.name {
            "roles" => {
                let row =
                    new().text("role", name).boolean("can_login", role.login).boolean("is_superuser", role.superuser);
                rows.push(if member_of.is_empty() { row } else { row.texts("member_of", member_of) });
            }
            "role_members" => rows.extend(member_of.iter().map(|of| new().text("role", of).text("member", name))),
            "role_permissions" => rows.extend(
                grants
                    .iter()
                    .map(|(on, held)| new().text("role", name).text("resource", on).texts("permissions", held)),
            ),
            _ => rows.extend(grants.keys().map(|on| new().text("resource", on).text("role", name))),
        }
    }
    rows.into_iter().map(RowBuilder::finish).collect()
}

/// Cassandra's name of a resource. It has none for `everything`.
fn resource_name(resource: &Resource) -> String {
    match resource {
        Resource::Everything => "everything".into(),
        Resource::AllKeyspaces => "data".into(),
        Resource::Keyspace(keyspace) => format!("data/{keyspace}"),
        Resource::Table { keyspace, table } => format!("data/{keyspace}/{table}"),
        Resource::AllTables(keyspace) => format!("data/{keyspace}/*"),
        Resource::AllRoles => "roles".into(),
        Resource::Role(role) => format!("roles/{role}"),
    }
}
