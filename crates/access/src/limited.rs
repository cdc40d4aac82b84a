//! The roles of a backup, without what they have lost since (ADR 0092). Pure.

use crate::{
    RoleName, Roles,
    roles::{Entry, Grant, Role},
};
use kula_lattice::Join;
use kula_schema::Schema;

impl Roles {
    /// These roles with no more access than the `later` states of their cluster give them, which come oldest first.
    ///
    /// The last state decides on a role. A grant is decided by the last state that has its object, so that a table which was
    /// dropped by mistake comes back with its grants.
    pub fn limited_by<'a>(&self, later: impl Iterator<Item = (&'a Roles, &'a Schema)>) -> Roles {
        // The join makes up for a node that was behind when it wrote a state.
        let joined = |known: &mut Roles, (roles, schema): (&Roles, &'a Schema)| {
            known.join(roles.clone());
            Some((known.clone(), schema))
        };
        let (states, mut limited) = (Vec::from_iter(later.scan(self.clone(), joined)), self.clone());
        let Some((last, _)) = states.last() else { return limited };
        for (name, entry) in &self.by_name {
            let Some(role) = limited.get_mut(name.as_str()) else { continue };
            let Some(now) = last.same_role(name, entry) else {
                limited.by_name.remove(name);
                continue;
            };
            for (flag, now) in [(&mut role.login, &now.login), (&mut role.superuser, &now.superuser)] {
                if flag.is_set() && !now.is_set() {
                    *flag = now.clone();
                }
            }
            role.password = now.password.clone();
            if now.audit.value > role.audit.value {
                role.audit = now.audit.clone();
            }
            role.grants.retain(|grant, flag| {
                let decide = |(roles, schema): &(Roles, &Schema)| {
                    let id = roles.id_of(&grant.resource, schema)?;
                    Some(roles.same_role(name, entry).is_some_and(|role| role.has_like(grant, id, schema)))
                };
                !flag.is_set() || states.iter().rev().find_map(decide).unwrap_or(true)
            });
        }
        limited
    }

    /// The roles that `other` lacks, or has in another state.
    pub fn differing_from<'a>(&'a self, other: &'a Roles) -> impl Iterator<Item = &'a RoleName> {
        self.by_name.iter().filter(|(name, entry)| other.by_name.get(*name) != Some(entry)).map(|(name, _)| name)
    }

    fn same_role(&self, name: &RoleName, entry: &Entry) -> Option<&Role> {
        self.by_name.get(name).filter(|own| own.created == entry.created)?.role.as_deref()
    }
}

impl Role {
    /// Whether it has what `grant` gives, on the object that has this `id` now.
    fn has_like(&self, grant: &Grant, id: u128, schema: &Schema) -> bool {
        let (first, resource) = (Grant { id: 0, permission: None, ..grant.clone() }, &grant.resource);
        let mut of_resource =
            self.grants.range(first..).map(|(own, _)| own).take_while(|own| own.resource == *resource);
        of_resource.any(|own| own.permission == grant.permission && self.holds(own, id, schema))
    }
}
