//! A set of tokens for each of many tables. Tables with the same tokens share them, so work grows with the distinct sets.

use kula_types::{TableId, TableRanges, TokenSet};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Scope {
    /// Invariant: the groups ascend by their tokens, which differ and are not empty. A table is in one group at most.
    groups: Vec<Group>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Group {
    /// Invariant: the list is ascending, and not empty.
    #[serde(deserialize_with = "crate::list::grown")]
    tables: Vec<TableId>,
    tokens: TokenSet,
}

impl Scope {
    pub fn new(tables: Vec<TableId>, tokens: TokenSet) -> Scope {
        Scope::of_disjoint([(tables, tokens)])
    }

    /// The scope of groups that have no table in common.
    fn of_disjoint(groups: impl IntoIterator<Item = (Vec<TableId>, TokenSet)>) -> Scope {
        let mut by_tokens = BTreeMap::<TokenSet, Vec<TableId>>::new();
        for (tables, tokens) in groups.into_iter().filter(|(tables, tokens)| !tables.is_empty() && !tokens.is_empty()) {
            by_tokens.entry(tokens).or_default().extend(tables);
        }
        let group = |(tokens, mut tables): (TokenSet, Vec<TableId>)| {
            tables.sort_unstable();
            tables.dedup();
            Group { tables, tokens }
        };
        Scope { groups: by_tokens.into_iter().map(group).collect() }
    }

    fn union_of<'a>(groups: impl Iterator<Item = (&'a [TableId], &'a TokenSet)>) -> Scope {
        let (mut sets, mut places) = (Vec::new(), BTreeMap::<TableId, Vec<usize>>::new());
        for (tables, tokens) in groups {
            tables.iter().for_each(|table| places.entry(*table).or_default().push(sets.len()));
            sets.push(tokens);
        }
        let mut alike = BTreeMap::<Vec<usize>, Vec<TableId>>::new();
        places.into_iter().for_each(|(table, places)| alike.entry(places).or_default().push(table));
        let tokens_at = |places: Vec<usize>| places.iter().flat_map(|at| sets[*at].spans()).copied().collect();
        Scope::of_disjoint(alike.into_iter().map(|(places, tables)| (tables, tokens_at(places))))
    }

    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    pub fn groups(&self) -> impl Iterator<Item = (&[TableId], &TokenSet)> {
        self.groups.iter().map(|group| (&group.tables[..], &group.tokens))
    }

    pub fn iter(&self) -> impl Iterator<Item = (TableId, &TokenSet)> {
        self.groups().flat_map(|(tables, tokens)| tables.iter().map(move |table| (*table, tokens)))
    }

    pub fn of(&self, table: TableId) -> Option<&TokenSet> {
        self.place_of(table).map(|at| &self.groups[at].tokens)
    }

    fn place_of(&self, table: TableId) -> Option<usize> {
        self.groups.iter().position(|group| group.tables.binary_search(&table).is_ok())
    }

    pub fn to_ranges(&self) -> Vec<TableRanges> {
        self.groups().map(|(tables, tokens)| TableRanges { tables: tables.to_vec(), tokens: tokens.clone() }).collect()
    }

    /// Replaces the tokens of each table. `change` runs once for all tables that have the same tokens and the same `kind`.
    #[must_use]
    pub fn map_by<K: PartialEq>(
        &self,
        mut kind: impl FnMut(TableId) -> K,
        mut change: impl FnMut(K, &TokenSet) -> TokenSet,
    ) -> Scope {
        let mut changed = Vec::new();
        for (tables, tokens) in self.groups() {
            let mut kinds: Vec<(K, Vec<TableId>)> = Vec::new();
            for table in tables {
                let kind = kind(*table);
                match kinds.iter_mut().find(|(known, _)| *known == kind) {
                    Some((_, alike)) => alike.push(*table),
                    None => kinds.push((kind, vec![*table])),
                }
            }
            changed.extend(kinds.into_iter().map(|(kind, alike)| (alike, change(kind, tokens))));
        }
        Scope::of_disjoint(changed)
    }

    #[must_use]
    pub fn tables_where(&self, is_kept: impl FnMut(TableId) -> bool) -> Scope {
        self.map_by(is_kept, |is_kept, tokens| if is_kept { tokens.clone() } else { TokenSet::default() })
    }

    #[must_use]
    pub fn union(&self, other: &Scope) -> Scope {
        [self, other].into_iter().collect()
    }

    #[must_use]
    pub fn intersection(&self, other: &Scope) -> Scope {
        self.zip(other, TokenSet::intersection)
    }

    #[must_use]
    pub fn without(&self, other: &Scope) -> Scope {
        if other.is_empty() { self.clone() } else { self.zip(other, TokenSet::without) }
    }

    fn zip(&self, other: &Scope, combine: fn(&TokenSet, &TokenSet) -> TokenSet) -> Scope {
        let none = TokenSet::default();
        let tokens_at = |place: Option<usize>| place.map_or(&none, |at| &other.groups[at].tokens);
        self.map_by(|table| other.place_of(table), |place, tokens| combine(tokens, tokens_at(place)))
    }
}

/// The union of the scopes.
impl<'a> FromIterator<&'a Scope> for Scope {
    fn from_iter<I: IntoIterator<Item = &'a Scope>>(scopes: I) -> Scope {
        Scope::union_of(scopes.into_iter().flat_map(Scope::groups))
    }
}

impl FromIterator<TableRanges> for Scope {
    fn from_iter<I: IntoIterator<Item = TableRanges>>(groups: I) -> Scope {
        Scope::union_of(Vec::from_iter(groups).iter().map(|group| (&group.tables[..], &group.tokens)))
    }
}

impl FromIterator<(TableId, TokenSet)> for Scope {
    fn from_iter<I: IntoIterator<Item = (TableId, TokenSet)>>(tables: I) -> Scope {
        let mut by_tokens = BTreeMap::<TokenSet, Vec<TableId>>::new();
        tables.into_iter().for_each(|(table, tokens)| by_tokens.entry(tokens).or_default().push(table));
        Scope::union_of(by_tokens.iter().map(|(tokens, tables)| (&tables[..], tokens)))
    }
}

impl<'de> Deserialize<'de> for Scope {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Scope, D::Error> {
        let groups: Vec<Group> = crate::list::grown(deserializer)?;
        let mut tables: Vec<&TableId> = groups.iter().flat_map(|group| &group.tables).collect();
        tables.sort_unstable();
        if !tables.is_sorted_by(|one, next| one < next) {
            return Err(serde::de::Error::custom("a scope names a table twice"));
        }
        Ok(Scope::of_disjoint(groups.into_iter().map(|group| (group.tables, group.tokens))))
    }
}
