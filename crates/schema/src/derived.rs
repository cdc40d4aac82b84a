//! The look-up tables and totals that follow from a schema's facts. A change updates them from the facts that differ,
//! so its cost does not depend on the number of tombstones.

use crate::{
    Audit, Keyspace, KeyspaceId, Table,
    canonical::Canonical,
    fact_map::{FactId, FactMap},
    facts::{Fact, Facts},
    form,
    schema::TableFact,
    type_changes::AlteredTypes,
    user_types::{TypeDefinition, TypeFact},
};
use kula_types::{TableId, Timestamp};
use kula_values::UserType;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::{Arc, OnceLock},
};

#[derive(Clone, Default)]
pub(crate) struct Derived {
    pub names: BTreeMap<Arc<str>, Arc<Tables>>,
    /// The tables that are not dropped, alone or with their keyspace, in a plain map because every request asks.
    pub alive: BTreeMap<TableId, Arc<Table>>,
    /// The ids of the facts that are no tombstones.
    pub defined: FactMap<FactId, ()>,
    /// The highest generation of each name, by `facts::name_key`.
    pub generations: FactMap<FactId, u64>,
    /// The sum of the facts' hashes. It and the next two fields are kept from cluster format 6 on.
    pub hash: u128,
    /// The sum of `form::bytes_of`.
    pub bytes: usize,
    /// `Table::tombstones` of the tables that have any.
    pub table_tombstones: FactMap<FactId, usize>,
    /// The result of `Schema::highest_audit`, which many requests ask for.
    pub highest_audit: OnceLock<Audit>,
}

/// A keyspace, with its tables and user types by the names under which they are shown.
#[derive(Clone)]
pub(crate) struct Tables {
    pub keyspace: Keyspace,
    pub tables: BTreeMap<Arc<str>, Arc<Table>>,
    /// Each definition with the present form of its type.
    pub types: BTreeMap<Arc<str>, (TypeDefinition, Arc<UserType>)>,
}

impl Derived {
    /// Follows a change of the facts, in which the ids `changed` differ.
    pub fn update(&mut self, before: &Facts, after: &Facts, changed: &BTreeSet<FactId>) {
        self.highest_audit.take();
        for id in changed {
            let (old, new) = (before.get(*id), after.get(*id));
            if new.is_some_and(Fact::is_alive) {
                self.defined.insert(*id, ())
            } else {
                self.defined.remove(id)
            }
            // A generation of a closed era lies below every new one, so it need not be remembered.
            if let Some((key, old)) = old.and_then(Fact::name_key).zip(old)
                && self.generations.get(&key) == Some(&old.generation())
                && matches!(new, None | Some(Fact::Retired))
            {
                self.generations.remove(&key);
            }
            if let Some((key, new)) = new.and_then(Fact::name_key).zip(new) {
                self.generations.join(key, &new.generation(), |own, theirs| *own = theirs.max(*own));
            }
            if after.eras.is_some() {
                self.count(*id, old, new);
            }
        }
        if before.keyspaces == after.keyspaces && before.types == after.types {
            changed.iter().for_each(|id| self.replace_table(before.get(*id), after.get(*id)));
        } else {
            self.name_all(after);
        }
    }

    fn count(&mut self, id: FactId, old: Option<Fact>, new: Option<Fact>) {
        let hash = |fact: Option<Fact>| fact.map_or(0, |fact| fact.hashed(id, Canonical::of("kula.fact")).hash_128());
        self.hash = self.hash.wrapping_sub(hash(old)).wrapping_add(hash(new));
        if crate::patch::differ_in_seals_only(old, new) {
            return;
        }
        let bytes = |fact: Option<Fact>| fact.map_or(0, |fact| form::bytes_of(id, fact));
        self.bytes = self.bytes - bytes(old) + bytes(new);
        match live_table(new).map_or(0, |table| table.tombstones()) {
            0 => self.table_tombstones.remove(&id),
            count => self.table_tombstones.insert(id, count),
        }
    }

    /// Names one table anew, together with the tables that compete for its name.
    fn replace_table(&mut self, old: Option<Fact>, new: Option<Fact>) {
        let (old, new) = (live_table(old), live_table(new));
        let Some(table) = old.or(new) else { return };
        let (keyspace, name) = (table.keyspace_id(), table.name.as_str());
        let mut homes = self.names.range_mut::<str, _>((Bound::Included(table.keyspace.as_str()), Bound::Unbounded));
        let Some((_, home)) = homes.find(|(_, home)| home.keyspace.id == keyspace) else { return };
        let home = Arc::make_mut(home);
        let prefix = format!("{name}@");
        let later = home.tables.range::<str, _>((Bound::Included(&*prefix), Bound::Unbounded));
        let mut shown = Vec::from_iter(later.map(|(shown, _)| shown.clone()).take_while(|it| it.starts_with(&prefix)));
        shown.push(name.into());
        let mut rivals = Vec::from_iter(shown.iter().filter_map(|shown| home.tables.remove(shown)));
        rivals.retain(|rival| rival.identity() != table.identity());
        self.alive.remove(&table.id);
        if let Some(new) = new {
            let present = AlteredTypes::among(home.types.values().map(|(it, _)| it)).table(new.clone());
            self.alive.insert(present.id, present.clone());
            rivals.push(present);
        }
        home.tables.extend(named(rivals, rank_of_table));
    }

    fn name_all(&mut self, facts: &Facts) {
        let mut keyspaces = Vec::new();
        let mut tables: BTreeMap<KeyspaceId, Vec<&Arc<Table>>> = BTreeMap::new();
        let mut types: BTreeMap<KeyspaceId, Vec<&TypeDefinition>> = BTreeMap::new();
        for fact in self.defined.keys().filter_map(|id| facts.get(*id)) {
            match fact {
                Fact::Keyspace(fact) => keyspaces.push(&fact.keyspace),
                Fact::Table(TableFact::Alive(table)) => tables.entry(table.keyspace_id()).or_default().push(table),
                Fact::Type(TypeFact::Alive(it)) => types.entry(it.keyspace_id()).or_default().push(it),
                Fact::Table(TableFact::Dropped(_)) | Fact::Type(TypeFact::Dropped(_)) | Fact::Retired => {}
            }
        }
        self.alive.clear();
        let homes = keyspaces.into_iter().map(|keyspace| {
            let types = types.remove(&keyspace.id).unwrap_or_default();
            let altered = AlteredTypes::among(types.iter().copied());
            let declared = tables.remove(&keyspace.id).into_iter().flatten();
            let tables = Vec::from_iter(declared.map(|table| altered.table(table.clone())));
            self.alive.extend(tables.iter().map(|table| (table.id, table.clone())));
            let types = types.iter().map(|it| ((*it).clone(), Arc::new(altered.user_type(&it.ty)))).collect();
            Arc::new(Tables {
                keyspace: keyspace.clone(),
                tables: named(tables, rank_of_table),
                types: named(types, |(it, _)| (it.ty.name.as_str(), it.created, it.id.0)),
            })
        });
        self.names = named(homes.collect(), |it| (it.keyspace.name.as_str(), it.keyspace.created, it.keyspace.id.0));
    }
}

pub(crate) fn live_table(fact: Option<Fact<'_>>) -> Option<&Arc<Table>> {
    if let Some(Fact::Table(TableFact::Alive(table))) = fact { Some(table) } else { None }
}

fn rank_of_table(table: &Arc<Table>) -> (&str, Timestamp, FactId) {
    (table.name.as_str(), table.created, table.identity().0)
}

/// Assigns the names under which definitions are shown. The plain name goes to the one created last (of two created at
/// the same time, to the one with the higher id), `name@id` to the others.
fn named<T>(mut definitions: Vec<T>, of: impl Fn(&T) -> (&str, Timestamp, [u8; 16])) -> BTreeMap<Arc<str>, T> {
    definitions.sort_by(|a, b| of(b).cmp(&of(a)));
    let mut shown: BTreeMap<Arc<str>, T> = BTreeMap::new();
    for definition in definitions {
        let (name, _, id) = of(&definition);
        let plain = name.to_string();
        let name = if shown.contains_key(&*plain) { format!("{plain}@{}", TableId(id)) } else { plain };
        shown.insert(name.into(), definition);
    }
    shown
}
