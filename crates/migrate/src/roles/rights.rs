//! The rights of each role of a cluster, including those that the role has by membership. Pure.

use super::{text, texts};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Rights<'a>(BTreeMap<&'a str, Role<'a>>);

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

    /// Whether the role has a grant or the status of a superuser here, and not in the other cluster.
    pub fn exceeds(&self, other: &Rights<'a>, role: &str) -> bool {
        !other.is_superuser(role) && (self.is_superuser(role) || !self.grants(role).is_subset(&other.grants(role)))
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
