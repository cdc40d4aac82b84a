//! The metrics of old and held ranges. A keyspace or a member has a series only while it is held or holds.

use super::age::{SealAge, is_routine};
use kula_actor::Registry;
use kula_placement::Ring;
use kula_wire::verbs::round::Held;
use std::collections::BTreeMap;

/// `holders` is empty at all nodes but the leader.
pub fn publish(registry: &Registry, ring: &Ring, age: &SealAge, holders: &[Held]) {
    let help = "Age of the oldest range's seal. Younger tombstones are kept there.";
    registry.gauge("kula_repair_seal_age_seconds", help, &[]).set(age.oldest.as_secs().cast_signed());

    let held = age.held.iter().map(|(keyspace, share)| (keyspace.to_string(), *share));
    let help = "Share of the tokens whose seal has fallen behind.";
    set_shares(registry, "kula_repair_seal_held_percent", help, "keyspace", held);

    let holders = holders.iter().filter(|held| age.is_overdue || !is_routine(held.cause));
    let holders = holders.map(|held| (ring.name_of(held.member), f64::from(held.millionths) / 1e6));
    let help = "Share of the tokens that a member keeps from being sealed, at the leader of the rounds.";
    set_shares(registry, "kula_repair_seal_holder_percent", help, "member", holders);
}

/// A share as a whole percentage, which is 0 only for nothing and 100 only for everything.
pub fn percent(share: f64) -> u8 {
    (1..=100).rev().find(|percent| share * 100.0 + 1e-6 >= f64::from(*percent)).unwrap_or(u8::from(share > 0.0))
}

fn set_shares(
    registry: &Registry,
    name: &'static str,
    help: &'static str,
    label: &'static str,
    shares: impl Iterator<Item = (String, f64)>,
) {
    let mut largest = BTreeMap::<String, u8>::new();
    for (value, share) in shares {
        let known = largest.entry(value).or_default();
        *known = percent(share).max(*known);
    }
    registry.retain_series(name, label, |value| largest.contains_key(value));
    largest
        .iter()
        .for_each(|(value, percent)| _ = registry.gauge(name, help, &[(label, value)]).set((*percent).into()));
}
