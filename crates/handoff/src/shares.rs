//! Divides a node's `hints.rate` among the nodes that deliver hints to it. Pure.

use crate::limits;
use kula_types::{Mono, NodeId};
use std::collections::BTreeMap;

/// The nodes that have asked for their share lately, each with the time of its last question.
#[derive(Default)]
pub struct Senders(BTreeMap<NodeId, Mono>);

/// The rate of a sender that knows no better, which is safe if all other members send too. Cassandra always uses it.
pub fn least_share(rate: u64, members: usize) -> u64 {
    (rate / members.saturating_sub(1).max(1) as u64).max(1)
}

impl Senders {
    /// Counts a sender, and returns its bytes a second. A new one waits until the others have heard of their smaller shares.
    pub fn share_of(&mut self, now: Mono, sender: NodeId, rate: u64, members: usize) -> u64 {
        self.0.retain(|_, asked| now.since(*asked) < limits::SHARE_KEPT_FOR);
        let is_new = self.0.insert(sender, now).is_none();
        if is_new { least_share(rate, members) } else { (rate / self.0.len() as u64).max(1) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn senders_share_the_rate_and_the_last_one_gets_all_of_it() {
        let (mut senders, mut now) = (Senders::default(), Mono::default());
        let mut ask = |nodes: &[u8]| {
            now = now.after(limits::COUNTS_EVERY);
            let id = |number: u8| NodeId(uuid::Uuid::from_bytes([number; 16]));
            Vec::from_iter(nodes.iter().map(|node| senders.share_of(now, id(*node), 900, 10)))
        };
        assert_eq!(ask(&[1, 2, 3]), [100; 3]);
        assert_eq!(ask(&[1, 2, 3]), [300; 3]);
        assert_eq!((0..4).map(|_| ask(&[1])[0]).collect::<Vec<_>>(), [300, 300, 300, 900]);
    }
}
