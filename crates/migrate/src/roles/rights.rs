//! The rights of each role of a cluster, including those that the role has by membership. Pure.

use super::{text, texts};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Rights<'a>(BTreeMap<&'a str, Role<'a>>);

pub(super) enum Excess<'a> {
    Superuser,
    Membership(&'a str),
    /// A resource and a permission.
    Grant(&'a str, &'a str),
}

struct Role<'a> {
    is_superuser: bool,
    member_of: Vec<&'a str>,
    /// Pairs of a resource and a permission.
    grants: Vec<(&'a str, &'a str)>,
}

impl<'a> Rights<'a> {
    /// Takes the rows of `system_auth.roles` and `system_auth.role_permissions`.
    pub fn new(roles: &'a [Value], permissions: &'a [Value]) -> Rights<'a> {
        let role = |row: &'a Value| {
            let (is_superuser, member_of) = (row["is_superuser"] == true, texts(row, "member_of"));
            (text(row, "role"), Role { is_superuser, member_of, grants: Vec::new() })
        };
        let mut roles = BTreeMap::from_iter(roles.iter().map(role));
        for row in permissions {
            if let Some(role) = roles.get_mut(text(row, "role")) {
                role.grants.extend(texts(row, "permissions").into_iter().map(|it| (text(row, "resource"), it)));
            }
        }
        Rights(roles)
    }

    pub fn has(&self, role: &str) -> bool {
        self.0.contains_key(role)
    }

    pub fn is_superuser(&self, role: &str) -> bool {
        self.granted(role).iter().any(|role| role.is_superuser)
    }

    /// The rights that the role itself has here, and not in the other cluster. `is_open` says that
    /// roles need no grants there.
    pub fn excess(&self, other: &Rights<'a>, role: &str, is_open: bool) -> Vec<Excess<'a>> {
        let Some(own) = self.0.get(role).filter(|_| !other.is_superuser(role)) else { return Vec::new() };
        let (held, parents) = (other.grants(role), other.0.get(role).map(|it| &it.member_of[..]).unwrap_or_default());
        let grants =
            own.grants.iter().filter(|grant| !(held.contains(*grant) || (is_open && grant.0.starts_with("data"))));
        let memberships =
            own.member_of.iter().filter(|parent| !parents.contains(parent)).map(|it| Excess::Membership(it));
        let status = own.is_superuser.then_some(Excess::Superuser);
        status
            .into_iter()
            .chain(memberships)
            .chain(grants.map(|(on, permission)| Excess::Grant(on, permission)))
            .collect()
    }

    /// The direct members of the role.
    pub fn members(&self, role: &str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(_, it)| it.member_of.contains(&role)).map(|(name, _)| *name)
    }

    pub fn has_access_to_data(&self, role: &str) -> bool {
        self.is_superuser(role) || self.grants(role).iter().any(|(on, _)| on.starts_with("data"))
    }

    fn grants(&self, role: &str) -> BTreeSet<(&'a str, &'a str)> {
        self.granted(role).iter().flat_map(|role| role.grants.iter().copied()).collect()
    }

    /// The role and all roles that it is a member of, directly or not.
    fn granted(&self, role: &str) -> Vec<&Role<'a>> {
        let (mut waiting, mut found) = (vec![role], BTreeMap::new());
        while let Some(name) = waiting.pop() {
            if let Some(role) = self.0.get(name).filter(|role| found.insert(name, *role).is_none()) {
                waiting.extend(&role.member_of);
            }
        }
        found.into_values().collect()
    }
}
