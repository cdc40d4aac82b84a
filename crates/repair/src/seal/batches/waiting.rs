//! The leader's memory of the rounds whose tombstones wait for lists of the batch log. Pure.
//!
//! In a large cluster some range of the log nearly always lacks its quorum, but seldom the same one for long. A list says
//! something of every fence before it, so the ranges are collected over several rounds. Forgetting a round only delays purges.

use crate::limits;
use kula_types::TokenSet;
use kula_wire::verbs::round::Scope;
use std::cmp::Reverse;

#[derive(Default)]
pub struct WaitingRounds {
    /// The waiting rounds, oldest first; at most `limits::WAITING_ROUNDS_MAX`.
    rounds: Vec<Waiting>,
    last_number: u64,
}

struct Waiting {
    /// Number of the first listing that began after the round's fence.
    number: u64,
    epoch: u32,
    /// The fenced tokens that no list has named.
    scope: Scope,
    /// The tokens of the log that were not listed since.
    unlisted: TokenSet,
}

impl WaitingRounds {
    /// The number of a listing that begins now. Listings overlap, and may end in any order.
    pub(super) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Adds the round of a listing, and counts the listing for it and for all earlier ones.
    pub(super) fn add(&mut self, number: u64, epoch: u32, scope: &Scope, named: &Scope, unlisted: &TokenSet) {
        let scope = scope.without(named);
        for round in self.rounds.iter_mut().filter(|round| round.number < number && !round.unlisted.is_empty()) {
            (round.scope, round.unlisted) = (round.scope.without(named), round.unlisted.intersection(unlisted));
        }
        // A round that waits for the same ranges as the new one would be ready no sooner.
        for round in self.rounds.iter_mut().filter(|round| round.epoch <= epoch && round.unlisted == *unlisted) {
            round.scope = round.scope.without(&scope);
        }
        self.rounds.push(Waiting { number, epoch, scope, unlisted: unlisted.clone() });
        self.rounds.retain(|round| !round.scope.is_empty());
        if self.rounds.len() > limits::WAITING_ROUNDS_MAX {
            // The oldest round that still waits is the nearest to its end.
            let ready = self.rounds.iter().position(|round| round.unlisted.is_empty());
            self.rounds.remove(ready.unwrap_or(limits::WAITING_ROUNDS_MAX / 2));
        }
    }

    /// Divides the scope by the latest round that waits for no list.
    pub(super) fn remembered(&self, scope: &Scope) -> Vec<(Scope, Option<u32>)> {
        let mut ready = Vec::from_iter(self.rounds.iter().filter(|round| round.unlisted.is_empty()));
        ready.sort_by_key(|round| Reverse(round.epoch));
        let (mut parts, mut rest) = (Vec::new(), scope.clone());
        for round in ready {
            parts.push((rest.intersection(&round.scope), Some(round.epoch)));
            rest = rest.without(&round.scope);
        }
        parts.push((rest, None));
        parts.retain(|(part, _)| !part.is_empty());
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_types::{TableId, Token, TokenSpan};
    use proptest::{collection::vec, prelude::*};

    /// The tokens 0 to 7 whose bits are set.
    fn tokens(bits: u8) -> TokenSet {
        (0..8).filter(|bit| bits >> bit & 1 == 1).map(|bit| TokenSpan { first: Token(bit), last: Token(bit) }).collect()
    }

    fn scope(bits: u8) -> Scope {
        Scope::new(vec![TableId([1; 16])], tokens(bits))
    }

    #[test]
    fn a_listing_that_began_before_a_fence_does_not_count_for_it() {
        let mut waiting = WaitingRounds::default();
        let (slow, quick) = (waiting.next_number(), waiting.next_number());
        waiting.add(quick, 2, &scope(2), &scope(0), &tokens(1));
        waiting.add(slow, 1, &scope(1), &scope(0), &tokens(0));
        assert_eq!(waiting.remembered(&scope(3)), [(scope(1), Some(1)), (scope(2), None)]);
    }

    #[test]
    fn rounds_ripen_in_bounded_memory_although_the_log_is_never_whole() {
        let mut waiting = WaitingRounds::default();
        for epoch in 0..5_000 {
            waiting.add(epoch.into(), epoch, &scope(1), &scope(0), &tokens(1 << (epoch / 100 % 8)));
            assert_eq!(waiting.remembered(&scope(1)), [(scope(1), (epoch / 100 * 100).checked_sub(1))]);
            assert!(waiting.rounds.len() <= limits::WAITING_ROUNDS_MAX);
        }
    }

    proptest! {
        /// Each listing has its scope, whether it names token 0, and the tokens of the log that it misses.
        #[test]
        fn a_token_remembers_the_latest_fence_since_which_the_whole_log_was_listed_without_naming_it(
            listings in vec((0u8..4, prop::bool::weighted(0.2), 0u8..8), 1..12),
        ) {
            let mut waiting = WaitingRounds::default();
            for (epoch, &(fenced, is_named, unlisted)) in (0..).zip(&listings) {
                waiting.add(u64::from(epoch), epoch, &scope(fenced), &scope(is_named.into()), &tokens(unlisted));
            }
            let is_ready = |first: &usize| {
                let clean = listings[*first..].iter().take_while(|(_, is_named, _)| !is_named);
                listings[*first].0 & 1 == 1 && clean.fold(7, |left, (.., unlisted)| left & unlisted) == 0
            };
            let expected = (0..listings.len()).rfind(is_ready).map(|epoch| u32::try_from(epoch).unwrap());
            prop_assert_eq!(waiting.remembered(&scope(1)), [(scope(1), expected)]);
        }
    }
}
