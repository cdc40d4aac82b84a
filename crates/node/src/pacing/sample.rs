//! The members whose clients a tick of the pacer asks about. Pure.
//!
//! Their number is bounded, so a transfer or a backup costs a node no more messages in a large cluster than in a small one. A few
//! are asked in turn, and those whose clients fare worst are asked again, because all clients may use one node.

use kula_types::NodeId;
use kula_wire::verbs::streaming::Foreground;
use std::{cmp::Reverse, collections::BTreeMap};

const ASKED_IN_TURN: usize = 4;
const ASKED_AGAIN: usize = 4;

#[derive(Default)]
pub(super) struct Sample {
    turn: usize,
    /// The last answer of each member that had clients.
    busy: BTreeMap<NodeId, Foreground>,
}

impl Sample {
    pub fn hear(&mut self, member: NodeId, clients: Foreground) {
        if clients.requests > 0 {
            self.busy.insert(member, clients);
        } else {
            self.busy.remove(&member);
        }
    }

    /// `others` are the members within reach.
    pub fn choose(&mut self, me: NodeId, mut others: Vec<NodeId>) -> Vec<NodeId> {
        // Each node begins after itself, so that all members are asked equally often.
        others.sort_unstable_by_key(|node| (*node < me, *node));
        self.busy.retain(|node, _| others.contains(node));
        let mut asked = Vec::from_iter(self.busy.keys().copied());
        asked.sort_by_key(|node| (Reverse(self.busy[node].slow), *node < me));
        asked.truncate(ASKED_AGAIN);
        asked.extend(others.iter().cycle().skip(self.turn).take(ASKED_IN_TURN));
        self.turn = (self.turn + ASKED_IN_TURN) % others.len().max(1);
        asked.sort_unstable();
        asked.dedup();
        asked
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_tick_asks_few_members_and_keeps_to_the_one_whose_clients_suffer() {
        let id = |number: usize| NodeId(format!("{number:032x}").parse().unwrap());
        for (count, requests) in [(2, 0), (35, 0), (35, 100), (255, 100)] {
            let (mut sample, mut seen, suffering) = (Sample::default(), BTreeSet::new(), id(count / 2));
            for _ in 0..count.div_ceil(ASKED_IN_TURN) {
                let asked = sample.choose(id(0), (1..=count).map(id).collect());
                assert!(asked.len() <= 8 && (asked.contains(&suffering) || !seen.contains(&suffering)), "{asked:?}");
                for node in asked {
                    let slow = if node == suffering { 9 } else { 0 };
                    sample.hear(node, Foreground { requests: requests + slow, slow });
                    seen.insert(node);
                }
            }
            assert_eq!(seen.len(), count);
        }
    }
}
