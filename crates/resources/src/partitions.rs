//! The partitions that an operator has blocked or holds to a rate (`docs/operate/hot-partitions.md`).

use crate::{RateLimiter, limits::PARTITION_BURST};
use kula_types::{Mono, Token};
use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

/// A partition is named by its token, so that settings and logs hold no key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionLimit {
    pub keyspace: String,
    pub table: String,
    pub token: Token,
    /// Requests a second at this node; 0 blocks the partition.
    pub per_second: u64,
}

#[derive(Default)]
pub struct PartitionLimits {
    /// Spares requests the lock while no limit is set.
    has_any: AtomicBool,
    /// Invariant: the lowest rate of a token comes first.
    by_token: Mutex<BTreeMap<Token, Vec<(PartitionLimit, RateLimiter)>>>,
}

impl PartitionLimits {
    pub fn set(&self, mut limits: Vec<PartitionLimit>) {
        let mut by_token = self.by_token.lock().unwrap_or_else(PoisonError::into_inner);
        self.has_any.store(!limits.is_empty(), Relaxed);
        by_token.clear();
        limits.sort_by_key(|limit| limit.per_second);
        limits
            .into_iter()
            .for_each(|limit| by_token.entry(limit.token).or_default().push((limit, RateLimiter::default())));
    }

    #[inline]
    pub fn has_any(&self) -> bool {
        self.has_any.load(Relaxed)
    }

    /// Counts a request, or returns the limit that refuses it.
    pub fn admit(&self, keyspace: &str, table: &str, token: Token, now: Mono) -> Result<(), PartitionLimit> {
        let mut by_token = self.by_token.lock().unwrap_or_else(PoisonError::into_inner);
        let mut of_token = by_token.get_mut(&token).into_iter().flatten();
        let Some((limit, used)) = of_token.find(|(it, _)| it.keyspace == keyspace && it.table == table) else {
            return Ok(());
        };
        if limit.per_second == 0 || used.debt(now) >= PARTITION_BURST {
            return Err(limit.clone());
        }
        used.charge(now, 1, limit.per_second);
        Ok(())
    }
}

impl PartitionLimit {
    pub fn blocks(&self) -> bool {
        self.per_second == 0
    }

    /// The setting, without `guardrails.`.
    pub fn setting(&self) -> &'static str {
        if self.blocks() { "partition_denylist" } else { "partition_rate_limits" }
    }
}

/// The text of a refusal.
impl fmt::Display for PartitionLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PartitionLimit { keyspace, table, token: Token(token), per_second } = self;
        write!(f, "guardrails.{} refuses ", self.setting())?;
        if !self.blocks() {
            write!(f, "more than {per_second} requests a second for ")?;
        }
        write!(f, "the partition of {keyspace}.{table} with the token {token}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_holds_for_its_own_table_and_token_and_a_block_goes_before_a_rate() {
        let limits = PartitionLimits::default();
        let limit = |table: &str, per_second| PartitionLimit {
            keyspace: "a".into(),
            table: table.into(),
            token: Token(7),
            per_second,
        };
        limits.set(vec![limit("slow", 10), limit("blocked", 10), limit("blocked", 0)]);
        let admitted = |table, token| {
            (0..10_000)
                .filter(|millis| limits.admit("a", table, Token(token), Mono::from_millis(*millis)).is_ok())
                .count()
        };
        let counts = [admitted("slow", 7), admitted("blocked", 7), admitted("blocked", 8), admitted("other", 7)];
        assert_eq!(counts, [110, 0, 10_000, 10_000]);
    }
}
