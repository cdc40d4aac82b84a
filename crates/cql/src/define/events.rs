//! The difference between two catalogs, as the events after which drivers read the changed parts anew.

use super::{Catalog, shown_replication};
use crate::protocol::{SchemaChange, SchemaChangeKind, SchemaTarget};
use kula_placement::KeyspaceSettings;
use kula_schema::{KeyspaceId, Table};
use kula_values::{Type, UserType};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A keyspace that drivers can see, with its contents.
struct Shown<'a> {
    id: KeyspaceId,
    settings: &'a KeyspaceSettings,
    /// Each type comes after those that it is made of.
    types: Vec<&'a Arc<UserType>>,
    tables: BTreeMap<&'a str, &'a Arc<Table>>,
    /// The views as tables of their shapes, since drivers are told of both alike.
    views: BTreeMap<&'a str, Arc<Table>>,
}

/// The events that lead from `before` to `after`. In each keyspace the drops come first, users before what they use;
/// then the creations in the opposite order. A name that stands for another definition now is dropped and created.
pub fn changes(before: &Catalog, after: &Catalog) -> Vec<SchemaChange> {
    use SchemaChangeKind::{Created, Dropped, Updated};
    let names = before.schema.keyspaces().chain(after.schema.keyspaces()).map(|(name, _)| name);
    let mut changes = Vec::new();
    for name in names.collect::<BTreeSet<_>>() {
        let mut tell = |kind, target| changes.push(SchemaChange { kind, keyspace: name.into(), target });
        match (shown(before, name), shown(after, name)) {
            (Some(old), Some(new)) if old.id == new.id => {
                if shown_replication(old.settings, &before.ring) != shown_replication(new.settings, &after.ring)
                    || old.settings.waives_durability != new.settings.waives_durability
                {
                    tell(Updated, SchemaTarget::Keyspace);
                }
                old.beyond(Some(&new)).into_iter().rev().for_each(|target| tell(Dropped, target));
                new.beyond(Some(&old)).into_iter().for_each(|target| tell(Created, target));
                for ty in new.types.iter().filter(|ty| old.types.iter().any(|old| old != *ty && is_same_type(old, ty)))
                {
                    tell(Updated, SchemaTarget::Type(ty.name.as_str().into()));
                }
                for (name, table) in new.tables_and_views() {
                    if old.named(name).is_some_and(|old| is_altered(old, table)) {
                        tell(Updated, SchemaTarget::Table(name.to_string()));
                    }
                }
            }
            (old, new) => {
                old.iter().flat_map(|old| old.beyond(None)).rev().for_each(|target| tell(Dropped, target));
                new.iter().flat_map(|new| new.beyond(None)).for_each(|target| tell(Created, target));
            }
        }
    }
    changes
}

/// The keyspace; None also if its replication has not arrived yet: `system_schema.keyspaces` has no row for it.
fn shown<'a>(catalog: &'a Catalog, name: &'a str) -> Option<Shown<'a>> {
    let keyspace = catalog.schema.keyspace(name)?;
    let views = catalog.schema.views_of(name).into_iter();
    Some(Shown {
        id: keyspace.id,
        settings: catalog.ring.settings(&keyspace.name)?,
        types: in_order_of_use(catalog.schema.types_of(name)),
        tables: catalog.schema.tables_of(name).collect(),
        views: views.map(|(name, (table, view))| (name.as_str(), Arc::new(table.shape_of_view(name, view)))).collect(),
    })
}

/// The types, each after those that it is made of.
pub fn in_order_of_use<'a>(types: impl Iterator<Item = &'a Arc<UserType>>) -> Vec<&'a Arc<UserType>> {
    let mut types: Vec<_> = types.collect();
    // A type contains all the types within its parts, and so more than each of them.
    types.sort_by_cached_key(|ty| Type::User(Arc::clone(ty)).user_types().len());
    types
}

impl Shown<'_> {
    fn tables_and_views(&self) -> impl Iterator<Item = (&str, &Arc<Table>)> {
        self.tables
            .iter()
            .map(|(name, table)| (*name, *table))
            .chain(self.views.iter().map(|(name, view)| (*name, view)))
    }

    fn named(&self, name: &str) -> Option<&Arc<Table>> {
        self.tables.get(name).copied().or(self.views.get(name))
    }

    /// The definitions that the other version of the keyspace lacks, each after those that it needs.
    fn beyond(&self, other: Option<&Shown>) -> Vec<SchemaTarget> {
        let their_types: BTreeMap<_, _> =
            other.iter().flat_map(|other| &other.types).map(|ty| (&ty.name, ty)).collect();
        let types =
            self.types.iter().filter(|ty| !their_types.get(&ty.name).is_some_and(|theirs| is_same_type(theirs, ty)));
        let their_id = |name: &str| Some(other?.named(name)?.identity());
        let tables = self.tables_and_views().filter(|(name, table)| their_id(name) != Some(table.identity()));
        let mut targets = Vec::from_iter(other.is_none().then_some(SchemaTarget::Keyspace));
        targets.extend(types.map(|ty| SchemaTarget::Type(ty.name.as_str().into())));
        targets.extend(tables.map(|(name, _)| SchemaTarget::Table(name.to_string())));
        targets
    }
}

/// Whether two types differ at most by `ALTER TYPE`.
fn is_same_type(a: &UserType, b: &UserType) -> bool {
    a.name == b.name && a.as_declared() == b.as_declared()
}

/// Whether the same table has other columns, options, indexes or masks. A truncation changes nothing that drivers keep.
fn is_altered(old: &Arc<Table>, new: &Arc<Table>) -> bool {
    !Arc::ptr_eq(old, new)
        && old.identity() == new.identity()
        && ((&old.partition_key, &old.clustering, &old.columns, &old.options)
            != (&new.partition_key, &new.clustering, &new.columns, &new.options)
            || !old.indexes().eq(new.indexes())
            || !old.masks().eq(new.masks()))
}
