//! The options of a keyspace: Cassandra's replication strategies as settings in the ring, and back.

use super::{
    excerpt,
    options::{Entries, each_option},
};
use crate::{
    refusal::{Reason, Refusal},
    syntax::TableOption,
};
use kula_placement::{KeyspaceSettings, Replication, Ring, Strategy, limits::RF_MAX};
use std::collections::BTreeMap;

const PACKAGE: &str = "org.apache.cassandra.locator.";
const SIMPLE: &str = "SimpleStrategy";
const NETWORK_TOPOLOGY: &str = "NetworkTopologyStrategy";
const FACTOR: &str = "replication_factor";
const CASSANDRA_DEFAULT_RF: u32 = 1;

/// The options that a statement gives.
#[derive(Clone, Debug, Default)]
pub struct KeyspaceOptions {
    class: Option<Class>,
    durable_writes: Option<bool>,
}

/// The option `replication`.
#[derive(Clone, Debug)]
enum Class {
    Simple {
        rf: Option<u32>,
    },
    /// `rf` holds in the data centres that `by_dc` does not name. A data centre with 0 has no replicas.
    NetworkTopology {
        rf: Option<u32>,
        by_dc: BTreeMap<String, u32>,
    },
}

fn wrong(problem: impl ToString) -> Reason {
    Reason::OptionValue { option: "replication", problem: problem.to_string() }
}

impl KeyspaceOptions {
    pub fn of(given: &[TableOption]) -> Result<KeyspaceOptions, Refusal> {
        let mut options = KeyspaceOptions::default();
        each_option(given, &["replication", "durable_writes", "tablets"], |option| {
            match option.name {
                "replication" => options.class = Some(Class::of(option.entries()?)?),
                "tablets" => drop(option.entries()?),
                _ => options.durable_writes = Some(option.boolean()?),
            }
            Ok(())
        })?;
        Ok(options)
    }

    pub fn has_replication(&self) -> bool {
        self.class.is_some()
    }

    /// The settings after the statement. `before` is None for a new keyspace.
    pub fn settings(&self, before: Option<&KeyspaceSettings>, ring: &Ring) -> Result<KeyspaceSettings, Reason> {
        let replication = match (&self.class, before) {
            (Some(class), Some(before)) if class.has_no_replica() => wanted(before),
            (Some(class), None) if class.has_no_replica() => Class::Simple { rf: None }.replication(None, ring)?,
            (Some(class), _) => class.replication(before, ring)?,
            (None, Some(before)) => wanted(before),
            (None, None) => {
                return Err(wrong(format!(
                    "a keyspace needs one, such as {{'class': '{NETWORK_TOPOLOGY}', '{FACTOR}': 3}}"
                )));
            }
        };
        let settings = before.cloned().unwrap_or_default().with_replication(replication);
        let waives_durability = self.durable_writes.map_or(settings.waives_durability, |is_durable| !is_durable);
        Ok(KeyspaceSettings { waives_durability, ..settings })
    }

    /// The ways in which the cluster does something else than the statement says.
    pub fn warnings(&self, settings: &KeyspaceSettings, ring: &Ring) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.durable_writes == Some(false) {
            warnings.push("durable_writes = false has no effect: every write goes to the commit log".into());
        }
        let Some(class) = &self.class else { return warnings };
        if matches!(class, Class::Simple { rf: None }) {
            warnings.push(format!("{SIMPLE} names no '{FACTOR}', so the factor is {}", wanted(settings).rf));
        }
        if class.has_no_replica() {
            warnings.push(format!("a keyspace needs a replica, so the factor is {}, and not 0", wanted(settings).rf));
        }
        let mut datacentres = datacentres(ring);
        datacentres.retain(|dc| owners_in(ring, dc) > 0 || settings.rf_by_dc.contains_key(*dc));
        if matches!(class, Class::Simple { .. }) && datacentres.len() > 1 {
            warnings.push(format!("{SIMPLE} keeps {} replicas in each data centre", settings.rf));
        }
        for dc in datacentres {
            let (rf, nodes) = (settings.rf_in(dc), owners_in(ring, dc));
            if rf as usize > nodes {
                warnings.push(format!("data centre {dc} has fewer nodes ({nodes}) than the replication factor {rf}"));
            }
        }
        warnings
    }
}

impl Class {
    fn of(mut entries: Entries) -> Result<Class, Reason> {
        let class = entries.remove("class").ok_or_else(|| wrong("'class' is missing"))?;
        let number = |(key, value): (String, String)| match value.parse() {
            Ok(rf) if rf <= RF_MAX => Ok((key, rf)),
            _ => Err(wrong(format!("{:?} is a number up to {RF_MAX}, not {:?}", excerpt(&key), excerpt(&value)))),
        };
        let mut by_dc = entries.into_iter().map(number).collect::<Result<BTreeMap<_, _>, _>>()?;
        match (class.strip_prefix(PACKAGE).unwrap_or(&class), by_dc.remove(FACTOR)) {
            (SIMPLE, rf) if by_dc.is_empty() => Ok(Class::Simple { rf }),
            (SIMPLE, _) => Err(wrong(format!("{SIMPLE} takes '{FACTOR}' and nothing else"))),
            (NETWORK_TOPOLOGY, rf) => Ok(Class::NetworkTopology { rf, by_dc }),
            (other, _) => Err(wrong(format!("'class' is {SIMPLE} or {NETWORK_TOPOLOGY}, not {:?}", excerpt(other)))),
        }
    }

    /// Whether every factor is 0. Cassandra then keeps a keyspace that can be neither read nor written.
    fn has_no_replica(&self) -> bool {
        match self {
            Class::Simple { rf } => *rf == Some(0),
            Class::NetworkTopology { rf, by_dc } => rf.iter().chain(by_dc.values()).max() == Some(&0),
        }
    }

    fn replication(&self, before: Option<&KeyspaceSettings>, ring: &Ring) -> Result<Replication, Reason> {
        let everywhere = |rf| Replication { rf, rf_by_dc: BTreeMap::new(), strategy: Strategy::NetworkTopology };
        let replication = match self {
            // Without a factor a keyspace keeps the one that it has, so that no statement lowers it by omission.
            Class::Simple { rf } => {
                let rf = rf.or(before.map(|before| wanted(before).rf)).unwrap_or(CASSANDRA_DEFAULT_RF);
                Replication { strategy: Strategy::Simple, ..everywhere(rf) }
            }
            Class::NetworkTopology { rf, by_dc } if by_dc.is_empty() => {
                everywhere(rf.unwrap_or(KeyspaceSettings::default().rf))
            }
            Class::NetworkTopology { rf, by_dc } => {
                let known = datacentres(ring);
                if let Some((dc, _)) = by_dc.iter().find(|(dc, rf)| **rf > 0 && !known.contains(&dc.as_str())) {
                    let is_planned = ring.staged.iter().any(|change| change.datacentre() == Some(dc.as_str()));
                    let hint = if is_planned { "; only kula keyspace alter --rf can name a planned one" } else { "" };
                    let (dc, known) = (excerpt(dc), known.join(", "));
                    return Err(wrong(format!("there is no data centre {dc:?}; the cluster has {known}{hint}")));
                }
                let unnamed = |dc: &str| rf.filter(|_| owners_in(ring, dc) > 0);
                let of =
                    |dc: &&str| Some((dc.to_string(), by_dc.get(*dc).copied().or(unnamed(dc)).filter(|rf| *rf > 0)?));
                let rf_by_dc: BTreeMap<_, _> = known.iter().filter_map(of).collect();
                Replication { rf_by_dc: rf_by_dc.clone(), ..everywhere(rf_by_dc.into_values().max().unwrap_or(0)) }
            }
        };
        replication.check().map_err(wrong)?;
        Ok(replication)
    }
}

/// The number of a data centre's nodes that can hold replicas.
fn owners_in(ring: &Ring, dc: &str) -> usize {
    ring.nodes.iter().filter(|node| node.dc == dc && node.weight > 0).count()
}

/// The data centres that have nodes.
fn datacentres(ring: &Ring) -> Vec<&str> {
    let names = ring.datacentres.iter().map(|dc| dc.name.as_str());
    names.filter(|name| ring.nodes.iter().any(|node| node.dc == *name)).collect()
}

/// The replication that was last asked for, although its data may still be on the way.
fn wanted(settings: &KeyspaceSettings) -> Replication {
    settings.next.clone().unwrap_or_else(|| settings.replication())
}

/// The option `replication` of a keyspace, as `system_schema` shows it.
pub fn shown_replication(settings: &KeyspaceSettings, ring: &Ring) -> Entries {
    let mut entries = described_replication(settings, ring);
    entries.entry("class".into()).and_modify(|class| class.insert_str(0, PACKAGE));
    entries
}

/// The same as `DESCRIBE` shows it, where the class has no package.
pub fn described_replication(settings: &KeyspaceSettings, ring: &Ring) -> Entries {
    let Replication { rf, rf_by_dc, strategy } = wanted(settings);
    if strategy == Strategy::Simple {
        return Entries::from([("class".into(), SIMPLE.into()), (FACTOR.into(), rf.to_string())]);
    }
    let mut entries: Entries = match rf_by_dc.is_empty() {
        true => datacentres(ring)
            .into_iter()
            .filter(|dc| owners_in(ring, dc) > 0)
            .map(|dc| (dc.to_owned(), rf.to_string()))
            .collect(),
        false => rf_by_dc.into_iter().map(|(dc, rf)| (dc, rf.to_string())).collect(),
    };
    entries.insert("class".into(), NETWORK_TOPOLOGY.into());
    entries
}
