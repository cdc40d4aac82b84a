//! The things that stop a copy before it begins. `copy` fails at the first of them, and `check` lists them all. Pure.

use super::{Keyspace, Table};
use crate::StatedTtl;
use std::collections::{BTreeMap, BTreeSet};

/// The options of a copy that decide whether it can begin.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Choice {
    /// The tables to take; empty for all.
    pub tables: Vec<String>,
    /// Whether the user has said that the source's role reads masked columns in the clear.
    #[serde(rename = "unmasked")]
    pub is_unmasked: bool,
    pub row_ttls: Vec<StatedTtl>,
    pub collection_ttls: Vec<StatedTtl>,
}

pub(super) struct Obstacle {
    pub why: String,
    pub way_round: WayRound,
}

#[derive(PartialEq, Eq)]
pub(super) enum WayRound {
    Without(String),
    Unmasked,
    /// This option for this table.
    Ttl(&'static str, String),
    CreateKeyspace,
    None,
}

impl Obstacle {
    pub fn of_table(table: &str, why: &str) -> Obstacle {
        Obstacle { why: format!("table {table} cannot be copied: {why}"), way_round: WayRound::Without(table.into()) }
    }
}

impl Keyspace {
    /// Keeps only the chosen tables, and returns the obstacles that lie in the source.
    pub(super) fn choose(&mut self, choice: &Choice) -> Vec<Obstacle> {
        let is_chosen = |name: &String| choice.tables.is_empty() || choice.tables.contains(name);
        let names = Vec::from_iter(self.tables.iter().map(|it| &it.name).chain(self.refused.iter().map(|it| &it.0)));
        let unnamed = self.name.parse::<kula_types::Name>().err().map(|error| Obstacle {
            why: format!("keyspace {} cannot be copied: {error}", self.name),
            way_round: WayRound::None,
        });
        let refused = self.refused.iter().filter(|(name, _)| is_chosen(name));
        let unknown = choice.tables.iter().filter(|name| !names.contains(name)).map(|name| Obstacle {
            why: format!("keyspace {} has no table {name} in the source", self.name),
            way_round: WayRound::Without(name.clone()),
        });
        let masked = BTreeSet::from_iter(self.masked.iter().filter(|name| is_chosen(name) && !choice.is_unmasked));
        let masked = masked.into_iter().map(|name| Obstacle {
            why: format!(
                "table {name} has masked columns, and a role without UNMASK reads the masks as values; grant that, and pass --unmasked"
            ),
            way_round: WayRound::Unmasked,
        });
        let refused = refused.map(|(name, why)| Obstacle::of_table(name, why));
        let stated = choice.row_ttls.iter().chain(&choice.collection_ttls).filter_map(|ttl| ttl.table.as_ref());
        let misspelt = stated.filter(|name| !names.contains(name)).map(|name| Obstacle {
            why: format!("a TTL is given for table {name}, which keyspace {} lacks", self.name),
            way_round: WayRound::None,
        });
        let obstacles = unnamed.into_iter().chain(refused).chain(unknown).chain(masked).chain(misspelt).collect();
        self.passed_over = names.into_iter().filter(|name| !is_chosen(name)).cloned().collect();
        self.tables.retain(|table| is_chosen(&table.name));
        self.tables.iter_mut().for_each(|table| table.state_ttls(choice));
        obstacles
    }

    /// The obstacles in a target with these data centres, whose keyspace of this name is `there`.
    pub(super) fn conflicts(
        &self,
        there: Option<&Keyspace>,
        datacentres: &BTreeSet<String>,
        mapped: &BTreeMap<String, String>,
    ) -> Vec<Obstacle> {
        let Some(there) = there else {
            let why = self.replication_in(datacentres, mapped).err();
            return Vec::from_iter(why.map(|why| Obstacle { why, way_round: WayRound::CreateKeyspace }));
        };
        let conflict = |table: &Table| {
            if there
                .tables
                .iter()
                .map(|it| &it.name)
                .chain(there.refused.iter().map(|it| &it.0))
                .any(|it| *it == table.name)
            {
                return table.counterpart(Some(there)).err().map(|error| error.to_string());
            }
            let mut used = table.shape.key.iter().chain(&table.shape.columns).flat_map(|column| column.ty.user_types());
            let other = used.find(|ty| there.types.iter().any(|it| it.name == ty.name && it != *ty));
            other.map(|ty| format!("its type {} has other fields in the target", ty.name))
        };
        self.tables.iter().filter_map(|table| Some(Obstacle::of_table(&table.name, &conflict(table)?))).collect()
    }
}
