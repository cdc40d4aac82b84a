//! The `[repair]` section of the configuration. Every key has a default; an unknown key is an error.

use crate::limits;
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RepairConfig {
    /// Time from the beginning of one comparison with a peer to that of the next: a second to 30 days.
    #[serde(with = "kula_types::span")]
    pub interval: Duration,
    /// Bytes a second that all comparisons together read on this node, as they are on disk. At least 1 MiB.
    #[serde(deserialize_with = "kula_types::size::deserialize")]
    pub budget: u64,
    /// Time from one round of the seal to the next, and the age of its horizon: a second to 30 days. None: this node neither leads
    /// rounds nor takes part in them.
    #[serde(with = "kula_types::span::or_off", alias = "seal_interval")]
    pub seal_every: Option<Duration>,
    /// Time in which the scheduled comparisons read all sealed data once: a second to 365 days. None: they never do.
    #[serde(with = "kula_types::span::or_off")]
    pub sweep_every: Option<Duration>,
}

impl Default for RepairConfig {
    fn default() -> Self {
        RepairConfig {
            interval: limits::INTERVAL_DEFAULT,
            budget: limits::BUDGET_DEFAULT,
            seal_every: Some(limits::SEAL_EVERY_DEFAULT),
            sweep_every: Some(limits::SWEEP_EVERY_DEFAULT),
        }
    }
}

/// A value is outside its range. Nothing was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("repair.interval is 1s to 720h, not {}", kula_types::span::text(*interval))]
    Interval { interval: Duration },
    #[error("repair.seal_every is off, or 1s to 720h, not {}", kula_types::span::text(*interval))]
    SealEvery { interval: Duration },
    #[error("repair.sweep_every is off, or 1s to 8760h, not {} s", interval.as_secs_f64())]
    SweepEvery { interval: Duration },
    #[error("repair.budget is at least {min} bytes a second, not {budget}", min = limits::BUDGET_MIN)]
    Budget { budget: u64 },
}

impl RepairConfig {
    /// Whether every value lies in its range.
    pub fn check(&self) -> Result<(), ConfigError> {
        let RepairConfig { interval, budget, seal_every, sweep_every } = *self;
        let intervals = Duration::from_secs(1)..=Duration::from_secs(720 * 3_600);
        if !intervals.contains(&interval) {
            return Err(ConfigError::Interval { interval });
        }
        if let Some(interval) = seal_every.filter(|interval| !intervals.contains(interval)) {
            return Err(ConfigError::SealEvery { interval });
        }
        let sweeps = Duration::from_secs(1)..=Duration::from_secs(8_760 * 3_600);
        if let Some(interval) = sweep_every.filter(|interval| !sweeps.contains(interval)) {
            return Err(ConfigError::SweepEvery { interval });
        }
        if budget < limits::BUDGET_MIN { Err(ConfigError::Budget { budget }) } else { Ok(()) }
    }
}
