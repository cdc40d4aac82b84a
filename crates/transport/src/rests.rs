//! The turns in which a node of a large cluster pings its idle links (ADR 0055). Pure.
//!
//! The turns are spread evenly, so in each second some members learn the age of this node's directory and read its clock.

use crate::{admission::Admission, limits};
use kula_types::{Mono, NodeId};
use std::time::Duration;

/// The next turn of the link to `peer`; `now` if that link is pinged every second.
pub(crate) fn next_turn(admission: &Admission, peer: NodeId, now: Mono) -> Mono {
    let count = |nodes: usize| u32::try_from(nodes).unwrap_or(u32::MAX);
    let members = count(admission.members.len());
    if members <= limits::IDLE_PINGS_MAX || !admission.members.contains_key(&peer) {
        return now;
    }
    let rank = count(admission.members.keys().filter(|member| **member < peer).count());
    let turn = limits::HEARTBEAT_EVERY / limits::IDLE_PINGS_MAX;
    let round = turn * members;
    now.after(round - Duration::from_nanos_u128((now.0 + turn * rank).as_nanos() % round.as_nanos()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Member;

    #[test]
    fn every_second_has_about_as_many_pings_in_a_cluster_of_any_size() {
        let id = |number| NodeId(uuid::Uuid::from_u128(number));
        let member = Member { name: String::new(), address: String::new(), life: None };
        for size in [12, 13, 30, 100, 256] {
            let members = (0..size).map(|number| (id(number), member.clone())).collect();
            let admission = Admission { members, ..Admission::default() };
            let start = Mono::from_millis(7_777);
            assert_eq!(next_turn(&admission, id(999), start), start, "a non-member may be of an older release");
            let mut turns = Vec::from_iter((1..size).map(|peer| (id(peer), next_turn(&admission, id(peer), start))));
            for now in (1..60).map(|second| start.after(limits::HEARTBEAT_EVERY * second)) {
                let mut pings = 0;
                for (peer, turn) in turns.iter_mut().filter(|(_, turn)| *turn <= now) {
                    (*turn, pings) = (next_turn(&admission, *peer, now), pings + 1);
                    assert!(turn.since(now) <= limits::REST_MAX);
                }
                assert!((11..=13).contains(&pings), "{pings} of {size} at {now:?}");
            }
        }
    }
}
