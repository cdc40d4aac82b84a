//! The software version of each node. Gossip carries it, so it is also known of a node that is down.

use crate::limits;
use kula_gossip::{FactKey, Gossip, Membership};
use kula_types::NodeId;
use std::collections::BTreeMap;

pub(crate) fn announce(gossip: &Gossip) {
    gossip.announce(FactKey::VERSION, env!("CARGO_PKG_VERSION").into());
}

/// The versions of the nodes that announce a valid one.
pub(crate) fn of_nodes(membership: &Membership) -> BTreeMap<NodeId, String> {
    let version = |id: &NodeId| Some((*id, parse(membership.fact(*id, FactKey::VERSION)?)?.to_string()));
    membership.nodes.keys().filter_map(version).collect()
}

/// A peer chose these bytes and a terminal will show them, so only printable ASCII is valid.
fn parse(fact: &[u8]) -> Option<&str> {
    let is_valid = (1..=limits::VERSION_BYTES_MAX).contains(&fact.len()) && fact.iter().all(u8::is_ascii_graphic);
    str::from_utf8(fact).ok().filter(|_| is_valid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_short_and_printable() {
        assert_eq!(parse(b"1.2.0-rc.1+9f31c2d"), Some("1.2.0-rc.1+9f31c2d"));
        for invalid in [&b""[..], b"1\x1b[2J", b"1\n", b"\xff", &[b'1'; 65]] {
            assert_eq!(parse(invalid), None);
        }
    }
}
