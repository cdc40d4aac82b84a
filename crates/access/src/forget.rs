//! The removal of dropped roles, and of grants on what was dropped (ADR 0049). Pure.
//!
//! Roles and grants form an observed-remove set without tombstones. Each is stamped when it is added, above all stamps
//! that its node knows. Once every member was seen with the same roles, nothing else can get one of their stamps, and the
//! highest becomes the *horizon*. Whatever a value lacks up to its horizon was therefore removed, and the join keeps it out.

use crate::{
    Resource, Roles,
    roles::{Entry, Grant, Role, join_maps},
};
use kula_schema::Schema;
use kula_types::{TableId, Timestamp};

/// The time at which a role or a grant was added; `None` before cluster format 6.
pub(crate) type Stamp = Option<Timestamp>;

impl Roles {
    /// The first time from `now` on that is above every stamp.
    pub(crate) fn next_time(&self, now: Timestamp) -> Timestamp {
        self.latest.map_or(now, |latest| now.max(latest.next()))
    }

    /// Stamps the roles and grants that `before` lacks.
    pub(crate) fn stamp_added(&mut self, before: &Roles, now: Timestamp) {
        let stamp = Some(self.next_time(now));
        for (name, entry) in &mut self.by_name {
            let known = before.same_as(name.as_str(), entry);
            if known.is_none() {
                (entry.added, self.latest) = (stamp, stamp);
            }
            for (grant, flag) in entry.role.iter_mut().flat_map(|role| &mut role.grants) {
                if !has_grant(known, grant) {
                    (flag.added, self.latest) = (stamp, stamp);
                }
            }
        }
    }

    /// Adds the roles of a backup, which are then to be stamped like those of a change.
    pub(crate) fn add_restored(&mut self, restored: Roles) {
        join_maps(&mut self.by_name, restored.without_stamps().by_name);
    }

    /// These roles for another cluster, in which their stamps and their horizon mean nothing.
    pub(crate) fn without_stamps(mut self) -> Roles {
        for entry in self.by_name.values_mut() {
            entry.added = None;
            entry.role.iter_mut().flat_map(|role| role.grants.values_mut()).for_each(|flag| flag.added = None);
        }
        Roles { by_name: self.by_name, latest: None, horizon: None }
    }

    /// Removes what `other` has forgotten.
    pub(crate) fn forget_as(&mut self, other: &Roles) {
        if other.horizon.is_none() {
            return;
        }
        self.by_name.retain(|name, entry| {
            let known = other.same_as(name.as_str(), entry);
            if let Some(role) = &mut entry.role {
                role.grants.retain(|grant, flag| flag.added > other.horizon || has_grant(known, grant));
            }
            entry.added > other.horizon || known.is_some()
        });
    }

    /// These roles without what is of no more use; `None` if there is no such thing.
    ///
    /// The result counts only if every member has derived it from the same roles. A grant can arrive before its table, but
    /// the member that made the grant knows the table, and so derives another result.
    pub(crate) fn pruned(&self, schema: &Schema) -> Option<Roles> {
        let kept = self.by_name.iter().filter_map(|(name, entry)| {
            let whole = entry.role.as_ref()?;
            let mut role = whole.clone();
            role.grants.retain(|grant, _| self.is_of_use(grant, whole, schema));
            Some((name.clone(), Entry { role: Some(role), ..*entry }))
        });
        let horizon = self.latest.or(Some(Timestamp::MIN.next()));
        // A role's time of creation is its id, so a later role must not get that of a forgotten one.
        let latest = horizon.max(self.by_name.values().map(|entry| entry.created).max());
        Some(Roles { by_name: kept.collect(), latest, horizon }).filter(|it| it.by_name != self.by_name)
    }

    /// Whether the grant's object exists. It is looked up by its id, because one that has lost its name can regain it.
    fn is_of_use(&self, grant: &Grant, role: &Role, schema: &Schema) -> bool {
        let id = grant.id.to_be_bytes();
        self.id_of(&grant.resource, schema) == Some(grant.id)
            || (grant.id == 0 && crate::roles::is_created_on_use(&grant.resource))
            || match grant.resource {
                Resource::Keyspace(_) | Resource::AllTables(_) => {
                    schema.keyspaces().any(|(_, keyspace)| keyspace.id.0 == id)
                }
                // A grant from before a truncate decides until there is one from after it.
                Resource::Table { .. } => schema.current(TableId(id)).is_some_and(|table| {
                    let present = Grant { id: u128::from_be_bytes(table.id.0), ..grant.clone() };
                    present == *grant || !role.grants.contains_key(&present)
                }),
                Resource::Everything | Resource::AllKeyspaces | Resource::AllRoles | Resource::Role(_) => false,
            }
    }

    fn same_as(&self, name: &str, entry: &Entry) -> Option<&Entry> {
        self.by_name.get(name).filter(|own| own.created == entry.created)
    }
}

fn has_grant(entry: Option<&Entry>, grant: &Grant) -> bool {
    entry.and_then(|entry| entry.role.as_ref()).is_some_and(|role| role.grants.contains_key(grant))
}
