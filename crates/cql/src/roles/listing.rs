//! `LIST ROLES`, `LIST USERS` and `LIST .. PERMISSIONS`, with Cassandra's columns.

use crate::protocol::{Column, Rows, RowsMetadata, RowsWriter};
use bytes::BufMut;
use kula_access::{AccessError, GrantView, Permission, Permissions, Principal, Resource, Rights, RoleName, RoleView};
use kula_values::Type;

#[derive(Clone, Debug)]
pub enum Listing {
    /// `is_recursive` is about the roles of a role's roles.
    Roles {
        of: Option<RoleName>,
        is_recursive: bool,
    },
    Users,
    /// `is_recursive` is about the resources above `on`.
    Permissions {
        permissions: Permissions,
        on: Option<Resource>,
        of: Option<RoleName>,
        is_recursive: bool,
    },
}

/// Kula has no roles for some data centres only.
const DATACENTRES: &[u8] = b"ALL";

impl Listing {
    pub fn columns(&self) -> RowsMetadata {
        let (table, columns) = match self {
            Listing::Roles { .. } => {
                ("roles", "role text; super boolean; login boolean; options map<text, text>; datacenters text")
            }
            Listing::Users => ("users", "name text; super boolean; datacenters text"),
            Listing::Permissions { .. } => ("permissions", "role text; username text; resource text; permission text"),
        };
        let column = |definition: &str| {
            let parsed = definition.split_once(' ').and_then(|(name, ty)| Some((name, Type::parse_plain(ty).ok()?)));
            let Some((name, ty)) = parsed else { unreachable!("{definition} is a name and a type") };
            Column { keyspace: "system_auth".into(), table: table.into(), name: name.into(), ty }
        };
        RowsMetadata::new(columns.split("; ").map(column).collect())
    }

    /// The rows that `by` may see. `metadata` is that of `columns`, as the client is to get it.
    pub fn rows(&self, rights: &Rights, by: &Principal, metadata: RowsMetadata) -> Result<Rows, AccessError> {
        let mut rows = RowsWriter::new(metadata);
        let mut push = |row: &[&[u8]]| row.iter().for_each(|value| rows.push(Some(value)));
        match self {
            Listing::Roles { of, is_recursive } => {
                for role in roles(rights, by, of.as_ref(), *is_recursive)? {
                    let name = role.name.as_str().as_bytes();
                    push(&[name, &[role.superuser.into()], &[role.login.into()], &limits(&role), DATACENTRES]);
                }
            }
            Listing::Users => {
                for role in roles(rights, by, None, true)?.iter().filter(|role| role.login) {
                    push(&[role.name.as_str().as_bytes(), &[role.superuser.into()], DATACENTRES]);
                }
            }
            Listing::Permissions { permissions, on, of, is_recursive } => {
                let roles = of.as_ref().map_or_else(|| rights.list(by), |of| rights.roles_of(by, of.as_str()))?;
                let depth = if *is_recursive { usize::MAX } else { 1 };
                let is_on = |granted: &Resource| {
                    on.as_ref().is_none_or(|on| {
                        on.borrowed().and_parents().take(depth).any(|above| above == granted.borrowed())
                    })
                };
                let all = roles.iter().flat_map(|role| &role.permissions);
                for GrantView { role, permission, on } in
                    all.filter(|grant| permissions.contains(grant.permission) && is_on(&grant.on))
                {
                    let role = role.as_str().as_bytes();
                    push(&[role, role, format!("<{on}>").as_bytes(), permission.name().as_bytes()]);
                }
            }
        }
        Ok(rows.finish(None))
    }
}

/// Without `of`, a role that may not see all roles gets its own.
fn roles(
    rights: &Rights,
    by: &Principal,
    of: Option<&RoleName>,
    is_recursive: bool,
) -> Result<Vec<RoleView>, AccessError> {
    if of.is_none() && by.holds(Permission::Describe, Resource::AllRoles) {
        return rights.list(by);
    }
    let of = of.unwrap_or(by.name());
    let mut roles = rights.roles_of(by, of.as_str())?;
    let direct = roles.first().map(|own| own.member_of.clone()).unwrap_or_default();
    roles.retain(|role| is_recursive || role.name == *of || direct.iter().any(|name| name == role.name.as_str()));
    roles.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(roles)
}

/// The limits and the audit of a role as a value of `map<text, text>`: the number of entries, and each text after its length.
fn limits(role: &RoleView) -> Vec<u8> {
    let length = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);
    let mut value = length(role.limits.len() + usize::from(role.audit.is_some())).to_be_bytes().to_vec();
    let audit = role.audit.into_iter().flat_map(|level| ["audit", level].map(str::to_owned));
    for text in audit.chain(role.limits.iter().flat_map(|(name, max)| [name.to_string(), max.to_string()])) {
        value.put_i32(length(text.len()));
        value.put_slice(text.as_bytes());
    }
    value
}
