//! The data that a scheduled pass compares in ranges that have a seal (`docs/mechanism/repair.md`). Pure.
//!
//! That is the recent data, and all data of a slice of the ring. The wall clock moves the slice, so a restart loses no place.

use crate::{RepairConfig, limits};
use kula_types::{Horizon, Timestamp, Token, TokenSet, TokenSpan, span::micros};
use std::time::Duration;

/// The reach of the earlier passes with one peer.
#[derive(Clone, Copy, Debug, Default)]
pub struct Covered {
    /// The beginning of the last complete pass, unless a link has changed since.
    pub compared: Option<Timestamp>,
    /// The time whose place in the ring the sweep has reached.
    pub swept: Option<Timestamp>,
    /// The time that the last pass took.
    pub took: Duration,
}

/// The reach of one pass.
#[derive(Clone, Debug)]
pub struct Coverage {
    pub began: Timestamp,
    /// The timestamp before which the writes of a held range are left out, and the date of a seal from which a range is held.
    since: Option<(Timestamp, Timestamp)>,
    pub sweep: TokenSet,
    pub swept: Timestamp,
}

impl Coverage {
    pub fn new(now: Timestamp, before: Covered, config: &RepairConfig, interval: Duration) -> Coverage {
        let round = config.seal_every.unwrap_or(limits::SEAL_EVERY_DEFAULT);
        let since = before.compared.map(|compared| {
            let since = compared.min(now).saturating_sub((round * limits::RECENT_ROUNDS).max(limits::SOON));
            // Pairs mostly name the same rounded time, and then share their hashes.
            let since =
                since.saturating_sub(Duration::from_micros(since.micros().rem_euclid(length(round)).unsigned_abs()));
            (since, since.saturating_sub(round))
        });
        let Some(period) = config.sweep_every else {
            return Coverage { began: now, since, sweep: TokenSet::default(), swept: now };
        };
        let from = before.swept.filter(|swept| *swept <= now).unwrap_or(now.saturating_sub(interval));
        let from = from.max(now.saturating_sub(period));
        let swept = now.min(from.saturating_add(interval.max(before.took) * limits::SWEEP_INTERVALS_MAX));
        Coverage { began: now, since, sweep: slice(from, swept, period), swept }
    }

    /// The timestamp from which the tokens under this seal are compared; None for all that is not sealed. While rounds go on
    /// that is little enough. In a held range it would grow with the outage, although earlier passes have compared it.
    pub fn since(&self, sealed: Horizon) -> Option<Timestamp> {
        self.since.filter(|(_, held_before)| sealed.date < *held_before).map(|(since, _)| since)
    }
}

fn length(span: Duration) -> i64 {
    i64::try_from(i128::from(micros(span))).unwrap_or(i64::MAX).max(1)
}

/// The tokens that the sweep passes after one time and through another.
fn slice(from: Timestamp, through: Timestamp, period: Duration) -> TokenSet {
    let period = length(period);
    let place = |time: Timestamp| {
        let place = (u128::from(time.micros().rem_euclid(period).unsigned_abs()) << u64::BITS)
            / u128::from(period.unsigned_abs());
        Token::from_unsigned(u64::try_from(place).unwrap_or(u64::MAX))
    };
    let (first, last) = (place(from), place(through));
    match through.micros().saturating_sub(from.micros()) {
        ..=0 => TokenSet::default(),
        passed if passed >= period => TokenSet::all(),
        _ if first <= last => TokenSpan { first, last }.into(),
        _ => [TokenSpan { first: Token::MIN, last }, TokenSpan { first, last: Token::MAX }].into_iter().collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn at(minutes: u32) -> Timestamp {
        Timestamp::from_micros(1_800_000_000_000_000).unwrap().saturating_add(minutes * MINUTE)
    }

    #[test]
    fn the_passes_of_one_period_sweep_the_whole_ring_also_after_an_outage() {
        let config = RepairConfig { sweep_every: Some(1_000 * MINUTE), ..RepairConfig::default() };
        let (mut covered, mut all) = (Covered::default(), TokenSet::default());
        for minutes in (0..=1_000).step_by(10).filter(|minutes| !(300..500).contains(minutes)) {
            let coverage = Coverage::new(at(minutes), covered, &config, 10 * MINUTE);
            let tokens: u128 = coverage.sweep.spans().iter().map(|it| u128::from(it.last.0.abs_diff(it.first.0))).sum();
            assert!(tokens <= u128::from(u64::MAX) / 49, "a pass sweeps at most two intervals' worth");
            (all, covered.swept) = (all.union(&coverage.sweep), Some(coverage.swept));
        }
        assert!(all.is_all(), "{all:?}");
    }

    #[test]
    fn passes_that_outlast_their_interval_still_sweep_the_ring_in_one_period() {
        let config = RepairConfig { sweep_every: Some(1_000 * MINUTE), ..RepairConfig::default() };
        let before = Covered { swept: Some(at(0)), took: 60 * MINUTE, compared: None };
        assert_eq!(Coverage::new(at(60), before, &config, 10 * MINUTE).swept, at(60));
    }

    #[test]
    fn only_a_held_range_that_was_compared_leaves_old_writes_out() {
        let (config, seal) = (RepairConfig::default(), |minutes| Horizon { epoch: 1, date: at(minutes) });
        let coverage =
            |compared| Coverage::new(at(1_000), Covered { compared, ..Covered::default() }, &config, 10 * MINUTE);
        assert_eq!(coverage(None).since(seal(0)), None);
        assert_eq!(coverage(Some(at(990))).since(seal(870)), None);
        assert_eq!(coverage(Some(at(990))).since(seal(0)), Some(at(840)));
        assert_eq!(coverage(Some(at(500))).since(seal(0)), Some(at(360)));
    }
}
