//! The replication settings of a keyspace. They are in the ring and not in gossip, because all nodes must agree on
//! quorums.

use crate::limits::RF_MAX;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, str::FromStr};

/// Replication of one keyspace. `Default` is what users get without settings (`docs/reference/http.md`).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyspaceSettings {
    /// Replicas in each data centre, 1 to `limits::RF_MAX`. A data centre with fewer nodes has one on each node. With
    /// `rf_by_dc` the highest of its numbers.
    pub rf: u32,
    /// Replicas by data centre. Others have none. Empty if all have `rf`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub rf_by_dc: BTreeMap<String, u32>,
    #[serde(skip_serializing_if = "Strategy::is_default", default)]
    pub strategy: Strategy,
    /// The replication after the transfer under way, if it changes.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub next: Option<Replication>,
    pub mode: Mode,
    pub read_repair: ReadRepair,
    /// Whether hints are stored for replicas that are down.
    pub hinted_handoff: bool,
    pub anti_entropy: bool,
    /// `durable_writes = false` of CQL, which is kept only to be shown again: every write goes to the commit log.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub waives_durability: bool,
}

/// The number of replicas of a keyspace, and the rule that chooses them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Replication {
    /// As `KeyspaceSettings::rf`.
    pub rf: u32,
    /// As `KeyspaceSettings::rf_by_dc`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub rf_by_dc: BTreeMap<String, u32>,
    #[serde(skip_serializing_if = "Strategy::is_default", default)]
    pub strategy: Strategy,
}

/// The order in which the nodes of a data centre become replicas of a key, as in Cassandra's classes of these names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Strategy {
    /// Clockwise, with one node of each rack before a second one of any.
    #[default]
    NetworkTopology,
    /// Clockwise, whatever the racks are.
    Simple,
}

impl Strategy {
    /// The name of Cassandra's class, without its package.
    pub const fn class(self) -> &'static str {
        match self {
            Strategy::NetworkTopology => "NetworkTopologyStrategy",
            Strategy::Simple => "SimpleStrategy",
        }
    }

    fn is_default(&self) -> bool {
        *self == Strategy::default()
    }
}

/// The nodes whose acknowledgements count for a quorum.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Only those of owners (Cassandra). With R + W > N a client reads its own writes.
    #[default]
    Strict,
    /// Also those of fallbacks (Dynamo §4.6, sloppy quorum).
    Sloppy,
}

/// The moment at which a read repairs replicas that differ.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReadRepair {
    /// Before the answer.
    #[default]
    Blocking,
    /// After the answer.
    Background,
    Off,
    /// As `Blocking`, and after each answer the owners that were not asked are compared and repaired too.
    All,
}

impl ReadRepair {
    /// Whether a read must return only data that is stored on as many owners as it asked.
    pub fn is_blocking(self) -> bool {
        matches!(self, ReadRepair::Blocking | ReadRepair::All)
    }
}

/// Errors in replication settings.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    #[error("a replication factor is 1 to {RF_MAX}, not {rf}")]
    ReplicationFactor { rf: u32 },
    #[error("a replication factor is a number from 1 to {RF_MAX}, not {word:?}")]
    NotANumber { word: String },
    /// Fallbacks deliver the writes that they keep for owners by hinted hand-off.
    #[error("the mode sloppy needs hinted hand-off")]
    SloppyWithoutHints,
    #[error("replicas by data centre are given as dc1=3,dc2=2; {word:?} is not")]
    NotByDatacentre { word: String },
}

/// The word is not a valid setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{word:?} is not one of {known}")]
pub struct SettingsWordError {
    pub word: String,
    pub known: &'static str,
}

impl Default for KeyspaceSettings {
    fn default() -> Self {
        KeyspaceSettings {
            rf: 3,
            rf_by_dc: BTreeMap::new(),
            strategy: Strategy::NetworkTopology,
            next: None,
            mode: Mode::Strict,
            read_repair: ReadRepair::Blocking,
            hinted_handoff: true,
            anti_entropy: true,
            waives_durability: false,
        }
    }
}

impl KeyspaceSettings {
    pub fn check(&self) -> Result<(), SettingsError> {
        if self.mode == Mode::Sloppy && !self.hinted_handoff {
            return Err(SettingsError::SloppyWithoutHints);
        }
        self.replication().check()?;
        self.next.as_ref().map_or(Ok(()), Replication::check)
    }

    pub fn replication(&self) -> Replication {
        Replication { rf: self.rf, rf_by_dc: self.rf_by_dc.clone(), strategy: self.strategy }
    }

    /// The same settings with another replication.
    #[must_use]
    pub fn with_replication(self, Replication { rf, rf_by_dc, strategy }: Replication) -> Self {
        KeyspaceSettings { rf, rf_by_dc, strategy, ..self }
    }

    /// Replicas in a data centre, before the transfer under way.
    pub fn rf_in(&self, dc: &str) -> u32 {
        rf_in(self.rf, &self.rf_by_dc, dc)
    }

    /// Replicas in a data centre after the transfer under way.
    pub fn rf_after_in(&self, dc: &str) -> u32 {
        self.next.as_ref().map_or_else(|| self.rf_in(dc), |next| rf_in(next.rf, &next.rf_by_dc, dc))
    }
}

pub(crate) fn rf_in(rf: u32, by_dc: &BTreeMap<String, u32>, dc: &str) -> u32 {
    if by_dc.is_empty() { rf } else { by_dc.get(dc).copied().unwrap_or(0) }
}

impl Replication {
    pub fn check(&self) -> Result<(), SettingsError> {
        let factors = self.rf_by_dc.values().copied().chain([self.rf]);
        match factors.into_iter().find(|rf| !(1..=RF_MAX).contains(rf)) {
            None => Ok(()),
            Some(rf) => Err(SettingsError::ReplicationFactor { rf }),
        }
    }

    /// Parses a user's text: a number for all data centres, or `dc1=3,dc2=2`.
    pub fn parse(word: &str) -> Result<Replication, SettingsError> {
        let short = || word.chars().take(32).collect();
        let number = |text: &str| text.parse::<u32>().map_err(|_| SettingsError::NotANumber { word: short() });
        let mut replication = Replication { rf: 0, rf_by_dc: BTreeMap::new(), strategy: Strategy::default() };
        if word.contains('=') {
            for part in word.split(',') {
                let (dc, rf) = part.split_once('=').ok_or_else(|| SettingsError::NotByDatacentre { word: short() })?;
                replication.rf_by_dc.insert(dc.trim().to_owned(), number(rf.trim())?);
            }
            replication.rf = replication.rf_by_dc.values().copied().max().unwrap_or(0);
        } else {
            replication.rf = number(word)?;
        }
        replication.check().map(|()| replication)
    }
}

impl fmt::Display for Replication {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<String> = self.rf_by_dc.iter().map(|(dc, rf)| format!("{dc}={rf}")).collect();
        let numbers = if parts.is_empty() { self.rf.to_string() } else { parts.join(",") };
        match self.strategy {
            Strategy::NetworkTopology => f.write_str(&numbers),
            Strategy::Simple => write!(f, "{numbers} (SimpleStrategy)"),
        }
    }
}

impl FromStr for Mode {
    type Err = SettingsWordError;

    fn from_str(word: &str) -> Result<Self, SettingsWordError> {
        match word {
            "strict" => Ok(Mode::Strict),
            "sloppy" => Ok(Mode::Sloppy),
            other => Err(refuse(other, "strict, sloppy")),
        }
    }
}

impl FromStr for ReadRepair {
    type Err = SettingsWordError;

    fn from_str(word: &str) -> Result<Self, SettingsWordError> {
        match word {
            "blocking" => Ok(ReadRepair::Blocking),
            "background" => Ok(ReadRepair::Background),
            "off" => Ok(ReadRepair::Off),
            "all" => Ok(ReadRepair::All),
            other => Err(refuse(other, "blocking, background, all, off")),
        }
    }
}

fn refuse(word: &str, known: &'static str) -> SettingsWordError {
    SettingsWordError { word: word.chars().take(32).collect(), known }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Mode::Strict => "strict",
            Mode::Sloppy => "sloppy",
        })
    }
}

impl fmt::Display for ReadRepair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ReadRepair::Blocking => "blocking",
            ReadRepair::Background => "background",
            ReadRepair::Off => "off",
            ReadRepair::All => "all",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_read_as_they_print_and_the_factor_is_bounded() {
        for mode in [Mode::Strict, Mode::Sloppy] {
            assert_eq!(mode.to_string().parse(), Ok(mode));
        }
        for read_repair in [ReadRepair::Blocking, ReadRepair::Background, ReadRepair::Off, ReadRepair::All] {
            assert_eq!(read_repair.to_string().parse(), Ok(read_repair));
        }
        assert!("Strict".parse::<Mode>().is_err() && "on".parse::<ReadRepair>().is_err());
        let with = |rf| KeyspaceSettings { rf, ..KeyspaceSettings::default() }.check();
        assert_eq!(
            [with(0).is_ok(), with(1).is_ok(), with(RF_MAX).is_ok(), with(RF_MAX + 1).is_ok()],
            [false, true, true, false]
        );
        let sloppy = |hinted_handoff| {
            KeyspaceSettings { mode: Mode::Sloppy, hinted_handoff, ..KeyspaceSettings::default() }.check()
        };
        assert_eq!([sloppy(true), sloppy(false)], [Ok(()), Err(SettingsError::SloppyWithoutHints)]);
        let parsed = |word| Replication::parse(word).map(|replication| replication.to_string());
        assert_eq!([parsed("3"), parsed("dc1=3,dc2=2")], [Ok("3".into()), Ok("dc1=3,dc2=2".into())]);
        for wrong in ["", "-1", "0", "3.0", "33", "dc1=", "dc1=0", "dc1=3,2"] {
            assert!(Replication::parse(wrong).is_err(), "{wrong}");
        }
        let by_dc = KeyspaceSettings::default().with_replication(Replication::parse("dc1=3,dc2=2").unwrap());
        assert_eq!([by_dc.rf_in("dc1"), by_dc.rf_in("dc2"), by_dc.rf_in("dc3"), by_dc.rf], [3, 2, 0, 3]);
    }
}
