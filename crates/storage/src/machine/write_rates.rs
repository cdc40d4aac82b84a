//! Which tables write little while a shard is behind, so that its back pressure falls on those that caused it. Pure.

use kula_types::{Map, Mono, TableId};
use std::{mem::take, time::Duration};

const SECOND: Duration = Duration::from_secs(1);

/// The default is that of a shard that is not behind, which counts nothing.
#[derive(Default)]
pub(super) struct WriteRates {
    /// Start of the current second.
    since: Mono,
    /// The bytes that each table was asked to write in the current second, and in the one before.
    seconds: [Map<TableId, usize>; 2],
    /// The last two tables that wrote much. A backlog outlasts the writes that made it.
    heavy: [Option<TableId>; 2],
}

impl WriteRates {
    /// Counts a write, even one that is then refused. Returns whether its table writes at most `light_max` bytes a second, and
    /// another one has written more.
    pub fn is_light(&mut self, table: TableId, bytes: usize, light_max: usize, now: Mono) -> bool {
        let age = now.since(self.since);
        if age >= SECOND {
            let ended = take(&mut self.seconds[0]);
            (self.seconds[1], self.since) = (if age < 2 * SECOND { ended } else { Map::default() }, now);
        }
        let [current, earlier] = &mut self.seconds;
        let sum = current.entry(table).or_default();
        *sum += bytes;
        let is_heavy = (*sum).max(earlier.get(&table).copied().unwrap_or(0)) > light_max;
        if is_heavy && self.heavy[0] != Some(table) {
            self.heavy = [Some(table), self.heavy[0]];
        }
        !is_heavy && self.heavy.iter().flatten().any(|other| *other != table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_light_beside_a_heavier_one_also_after_that_has_stopped() {
        let mut rates = WriteRates::default();
        let mut is_light =
            |table, bytes, millis| rates.is_light(TableId([table; 16]), bytes, 100, Mono::from_millis(millis));
        assert!(!is_light(1, 10, 0), "nobody else has caused the backlog");
        assert!(!is_light(2, 200, 1) && is_light(1, 10, 2));
        assert!(!is_light(2, 1, 1_500), "the second before counts");
        assert!(is_light(1, 90, 60_000) && !is_light(2, 1, 60_000) && !is_light(1, 20, 60_001));
    }
}
