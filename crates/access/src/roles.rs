//! All roles with their memberships and grants, as a value that merges in any order. Pure.
//!
//! Where two nodes change the same thing at the same time, the result gives fewer rights: a revocation beats a grant,
//! and a drop beats every other change of the role. The later of two passwords or limits stays. The later of two roles
//! that were created under one name stays, without anything that was granted to the other.

use crate::{Limit, PasswordHash, Permission, Resource, RoleName, forget::Stamp};
use kula_lattice::Join;
use kula_schema::{Audit, Schema};
use kula_types::{NodeId, Timestamp};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roles {
    pub(crate) by_name: BTreeMap<RoleName, Entry>,
    /// Invariant: no stamp is or was above this one.
    pub(crate) latest: Stamp,
    /// Whatever was added up to here and is not in `by_name` is forgotten. Invariant: horizon <= latest.
    pub(crate) horizon: Stamp,
}

/// The latest role of a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    /// Tells the role from earlier ones of its name.
    pub created: Timestamp,
    pub added: Stamp,
    /// `None` once the role is dropped.
    pub role: Option<Box<Role>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Role {
    pub login: Flag,
    pub superuser: Flag,
    pub password: Register<Option<PasswordHash>>,
    /// By `Limit`; 0 is no limit.
    pub limits: [Register<u64>; Limit::ALL.len()],
    pub grants: BTreeMap<Grant, Flag>,
    pub audit: Register<Audit>,
}

/// A permission or a membership that can be granted to a role.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Grant {
    pub resource: Resource,
    /// The id of the keyspace, table or role, so that a later object of the same name does not inherit the grant.
    pub id: u128,
    /// `None` for the membership in the role that `resource` names.
    pub permission: Option<Permission>,
}

/// A disable-wins flag: set once it was granted, while every revocation has been seen by a later grant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Flag {
    /// Only the flag of a `Grant` has a stamp.
    pub added: Stamp,
    pub was_granted: bool,
    /// The latest revocation of each node.
    pub revocations: BTreeMap<NodeId, Revocation>,
}

/// Ordered by time first, so that the join is the maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Revocation {
    pub at: Timestamp,
    pub is_lifted: bool,
}

/// A last-writer-wins register. Ordered by time first, so that the join is the maximum.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Register<T> {
    pub at: Timestamp,
    pub value: T,
}

impl Roles {
    pub(crate) fn get_mut(&mut self, name: &str) -> Option<&mut Role> {
        self.by_name.get_mut(name)?.role.as_deref_mut()
    }

    /// The roles that are not dropped.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&RoleName, Timestamp, &Role)> {
        self.by_name.iter().filter_map(|(name, entry)| Some((name, entry.created, entry.role.as_deref()?)))
    }

    /// The id of the object that has this name now; `None` if there is none.
    pub(crate) fn id_of(&self, resource: &Resource, schema: &Schema) -> Option<u128> {
        match resource {
            Resource::Everything | Resource::AllKeyspaces | Resource::AllRoles => Some(0),
            Resource::Keyspace(keyspace) | Resource::AllTables(keyspace) => {
                let found = schema.keyspace(keyspace).map(|found| u128::from_be_bytes(found.id.0));
                found.or(is_created_on_use(resource).then_some(0))
            }
            Resource::Table { keyspace, table } => {
                let found = schema.resolve(keyspace, table).ok().map(|found| u128::from_be_bytes(found.id.0));
                found.or(is_created_on_use(resource).then_some(0))
            }
            Resource::Role(role) => {
                let entry = self.by_name.get(role.as_str()).filter(|entry| entry.role.is_some())?;
                Some(entry.created.micros().cast_unsigned().into())
            }
        }
    }
}

/// Whether a node creates this at its first use, as the first traced request does. Such a resource takes grants before it has an id.
pub(crate) fn is_created_on_use(resource: &Resource) -> bool {
    matches!(
        resource.borrowed(),
        Resource::Keyspace("system_traces" | "system_distributed")
            | Resource::AllTables("system_traces" | "system_distributed")
            | Resource::Table { keyspace: "system_traces", table: "sessions" | "events" }
            | Resource::Table { keyspace: "system_distributed", table: "batches" | "type_fields" }
    )
}

impl Role {
    /// Whether a grant is in force. `id` is that of its object now.
    ///
    /// `TRUNCATE` gives a table a new id. What was granted or revoked under the present one decides. Otherwise the grant
    /// must be set under all earlier ids that know it, so that a revocation is never forgotten.
    pub(crate) fn holds(&self, grant: &Grant, id: u128, schema: &Schema) -> bool {
        if grant.id == id {
            return self.grants.get(grant).is_some_and(Flag::is_set);
        }
        let present = Grant { id, ..grant.clone() };
        let (first, last) = (Grant { id: 0, permission: None, ..grant.clone() }, &grant.resource);
        let of_resource = self.grants.range(first..).take_while(|(other, _)| other.resource == *last);
        let mut earlier = of_resource.filter(|(other, _)| other.precedes(&present, schema));
        grant.precedes(&present, schema)
            && !self.grants.contains_key(&present)
            && earlier.all(|(_, flag)| flag.is_set())
    }
}

impl Grant {
    /// Whether this is the same grant as `present`, from before a `TRUNCATE` of its table or before its creation.
    pub(crate) fn precedes(&self, present: &Grant, schema: &Schema) -> bool {
        let id_now =
            || schema.current(kula_types::TableId(self.id.to_be_bytes())).map(|table| u128::from_be_bytes(table.id.0));
        (&self.resource, self.permission) == (&present.resource, present.permission)
            && self.id != present.id
            && ((self.id == 0 && is_created_on_use(&self.resource))
                || (matches!(self.resource, Resource::Table { .. }) && id_now() == Some(present.id)))
    }
}

impl Flag {
    pub fn is_set(&self) -> bool {
        self.was_granted && self.revocations.values().all(|revocation| revocation.is_lifted)
    }

    pub fn grant(&mut self) {
        self.was_granted = true;
        self.revocations.values_mut().for_each(|revocation| revocation.is_lifted = true);
    }

    /// Records a revocation even if the flag is not set, because another node may be granting it right now.
    pub fn revoke(&mut self, me: NodeId, now: Timestamp) {
        let at = self.revocations.get(&me).map_or(now, |earlier| now.max(earlier.at.next()));
        self.revocations.insert(me, Revocation { at, is_lifted: false });
    }
}

impl<T> Register<T> {
    /// Replaces the value, also if the clock of its writer was ahead.
    pub fn set(&mut self, value: T, now: Timestamp) {
        *self = Register { at: now.max(self.at.next()), value };
    }
}

impl<T: Default> Default for Register<T> {
    fn default() -> Self {
        Register { at: Timestamp::MIN, value: T::default() }
    }
}

impl Join for Roles {
    fn join(&mut self, mut other: Roles) {
        self.forget_as(&other);
        other.forget_as(self);
        (self.latest, self.horizon) = (self.latest.max(other.latest), self.horizon.max(other.horizon));
        join_maps(&mut self.by_name, other.by_name);
    }
}

impl Join for Entry {
    fn join(&mut self, other: Entry) {
        if other.created > self.created {
            *self = other;
        } else if other.created == self.created {
            self.added = self.added.max(other.added);
            match (&mut self.role, other.role) {
                (Some(mine), Some(theirs)) => Role::join(mine, *theirs),
                (None, _) | (_, None) => self.role = None,
            }
        }
    }
}

impl Join for Role {
    fn join(&mut self, other: Role) {
        self.login.join(other.login);
        self.superuser.join(other.superuser);
        self.password.join(other.password);
        self.audit.join(other.audit);
        self.limits.iter_mut().zip(other.limits).for_each(|(mine, theirs)| mine.join(theirs));
        join_maps(&mut self.grants, other.grants);
    }
}

impl Join for Flag {
    fn join(&mut self, other: Flag) {
        self.added = self.added.max(other.added);
        self.was_granted |= other.was_granted;
        join_maps(&mut self.revocations, other.revocations);
    }
}

impl Join for Revocation {
    fn join(&mut self, other: Revocation) {
        *self = other.max(*self);
    }
}

impl<T: Ord> Join for Register<T> {
    fn join(&mut self, other: Register<T>) {
        if other > *self {
            *self = other;
        }
    }
}

pub(crate) fn join_maps<K: Ord, V: Join>(mine: &mut BTreeMap<K, V>, theirs: BTreeMap<K, V>) {
    for (key, value) in theirs {
        match mine.get_mut(&key) {
            Some(known) => known.join(value),
            None => drop(mine.insert(key, value)),
        }
    }
}
