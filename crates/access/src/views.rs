//! Roles as users see them, and who may see which. No view has a password's hash. Pure.

use crate::{AccessError, Limit, Permission, Principal, Resource, Rights, RoleName};
use kula_schema::Audit;
use serde::{Serialize, Serializer};
use std::{collections::BTreeMap, fmt::Display};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RoleView {
    pub name: RoleName,
    pub login: bool,
    /// The role's own setting. A role that has a superuser's role is a superuser too.
    pub superuser: bool,
    pub has_password: bool,
    /// The limits that are set, by name.
    pub limits: BTreeMap<&'static str, u64>,
    /// The role's own level of the audit, unless that is `none`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit: Option<&'static str>,
    /// The level that holds through a granted role, if it is higher than the role's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inherited_audit: Option<&'static str>,
    /// The roles that were granted to this one directly.
    pub member_of: Vec<String>,
    /// The role's own permissions, then those of its roles.
    pub permissions: Vec<GrantView>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GrantView {
    /// The role to which the permission was granted.
    pub role: RoleName,
    #[serde(serialize_with = "as_text")]
    pub permission: Permission,
    #[serde(serialize_with = "as_text")]
    pub on: Resource,
}

fn as_text<S: Serializer>(value: &impl Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

impl Rights {
    /// All roles by name, each with its own permissions only.
    pub fn list(&self, by: &Principal) -> Result<Vec<RoleView>, AccessError> {
        by.decide(Permission::Describe, Resource::AllRoles)?;
        let mut views: Vec<RoleView> = self.principals.values().map(|principal| principal.view(1)).collect();
        views.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(views)
    }

    /// One role with the permissions of its roles. A role needs no permission to see itself and its roles.
    pub fn show(&self, by: &Principal, name: &str) -> Result<RoleView, AccessError> {
        self.visible(by, name).map(|principal| principal.view(usize::MAX))
    }

    /// A role, and then all roles that it has, each with its own permissions only.
    pub fn roles_of(&self, by: &Principal, name: &str) -> Result<Vec<RoleView>, AccessError> {
        let roles = self.visible(by, name)?.grants.iter().filter_map(|grants| self.get(grants.role.as_str()));
        Ok(roles.map(|principal| principal.view(1)).collect())
    }

    fn visible(&self, by: &Principal, name: &str) -> Result<&Principal, AccessError> {
        if !by.has_role(name) {
            by.decide(Permission::Describe, Resource::Role(name))?;
        }
        Ok(self.find(name)?)
    }
}

impl Principal {
    /// `roles_max` is the number of roles whose permissions are shown, beginning with this one.
    fn view(&self, roles_max: usize) -> RoleView {
        let mut permissions = Vec::new();
        for grants in self.grants.iter().take(roles_max) {
            for (on, held) in &grants.permissions {
                let view = |permission| GrantView { role: grants.role.clone(), permission, on: on.clone() };
                permissions.extend(held.iter().map(view));
            }
        }
        let limits = Limit::ALL.map(Limit::name).into_iter().zip(self.limits);
        RoleView {
            name: self.name().clone(),
            login: self.can_login,
            superuser: self.grants[0].is_superuser,
            has_password: self.password.is_some(),
            limits: limits.filter(|(_, max)| *max > 0).collect(),
            audit: Some(self.grants[0].audit).filter(|level| *level != Audit::None).map(Audit::as_str),
            inherited_audit: Some(self.audit()).filter(|level| *level > self.grants[0].audit).map(Audit::as_str),
            member_of: self.grants[0].member_of.clone(),
            permissions,
        }
    }
}
