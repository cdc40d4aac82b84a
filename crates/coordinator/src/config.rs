//! The `[coordinator]` section of the configuration. Every key has a default; an unknown key is an error.

use crate::limits;
use kula_types::{limits::DEADLINE_MS_DEFAULT, span};
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CoordinatorConfig {
    /// Deadline of a write whose client gives none.
    #[serde(with = "span")]
    pub write_timeout: Duration,
    /// Deadline of a read, or of a page of a scan, whose client gives none.
    #[serde(with = "span")]
    pub read_timeout: Duration,
    /// Share of reads that may ask one more owner because an answer takes long. Writes need no budget, because they go
    /// to all owners at once.
    pub retry_budget: RetryBudget,
    /// Bytes that the open requests of all coordinators may hold; None for the most that each can use.
    #[serde(deserialize_with = "kula_types::size::deserialize_some")]
    pub memory: Option<u64>,
}

/// A share of all reads, written `"10%"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct RetryBudget {
    pub percent: u8,
}

impl Default for CoordinatorConfig {
    fn default() -> Self {
        let timeout = Duration::from_millis(DEADLINE_MS_DEFAULT);
        CoordinatorConfig {
            write_timeout: timeout,
            read_timeout: timeout,
            retry_budget: RetryBudget::default(),
            memory: None,
        }
    }
}

impl Default for RetryBudget {
    fn default() -> Self {
        RetryBudget { percent: limits::RETRY_BUDGET_PERCENT_DEFAULT }
    }
}

impl From<RetryBudget> for String {
    fn from(budget: RetryBudget) -> Self {
        format!("{}%", budget.percent)
    }
}

impl TryFrom<String> for RetryBudget {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let percent = text.strip_suffix('%').and_then(|percent| percent.trim().parse().ok());
        percent.map(|percent| RetryBudget { percent }).ok_or("a budget is a share such as \"10%\"")
    }
}

/// A value is outside its range. Nothing was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("coordinator.{key} is 1ms to 60s, not {timeout:?}")]
    Timeout { key: &'static str, timeout: Duration },
    #[error("coordinator.retry_budget is at most 100%, not {percent}%")]
    RetryBudget { percent: u8 },
}

impl CoordinatorConfig {
    /// Whether every value lies in its range.
    pub fn check(&self) -> Result<(), ConfigError> {
        for (key, timeout) in [("write_timeout", self.write_timeout), ("read_timeout", self.read_timeout)] {
            if !(Duration::from_millis(1)..=limits::DEADLINE_MAX).contains(&timeout) {
                return Err(ConfigError::Timeout { key, timeout });
            }
        }
        match self.retry_budget.percent {
            0..=100 => Ok(()),
            percent => Err(ConfigError::RetryBudget { percent }),
        }
    }
}
