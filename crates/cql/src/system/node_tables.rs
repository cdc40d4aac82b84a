//! `system.local`, `system.peers` and `system.peers_v2`: the nodes, as drivers find them.
//!
//! Drivers forget a node, or worse, if a part of its row is missing. So a node appears complete or not at all.

use super::{
    row::{RowBuilder, SystemRow},
    view::{ClusterView, NodeAddress, NotReady},
};
use kula_placement::{Partitioner, RingNode};
use kula_types::Token;
use std::net::IpAddr;
use uuid::Uuid;

/// The release of Cassandra whose system tables and queries these are. Drivers choose their queries by it, and `cqlsh` warns of any other.
pub const RELEASE_VERSION: &str = "5.0.0";
/// The version of the language.
pub const CQL_VERSION: &str = "3.4.7";
/// The latest version of the protocol.
const PROTOCOL_VERSION: &str = "5";

/// A member of which everything is known that drivers need.
struct CompleteNode<'a> {
    node: &'a RingNode,
    address: NodeAddress,
    schema_version: Uuid,
    tokens: Vec<String>,
}

/// The inclusive ends of a node's ranges.
pub(crate) fn tokens_of(ring: &kula_placement::Ring, node: kula_types::NodeId) -> Vec<Token> {
    let Some(index) = ring.nodes.iter().position(|other| other.id == node) else { return Vec::new() };
    let Some(ordinal) = ring.datacentres.iter().position(|dc| dc.name == ring.nodes[index].dc) else {
        return Vec::new();
    };
    let owners = ring.datacentres[ordinal].owners.iter().zip(0u32..);
    let own = owners.filter(|(owner, _)| usize::from(**owner) == index);
    own.map(|(_, partition)| ring.range_in(ordinal, partition).through).collect()
}

impl ClusterView<'_> {
    /// The row of `system.local`.
    pub(super) fn local(&self) -> Result<SystemRow, NotReady> {
        let me = self.ring.node(self.me).and_then(|node| self.addressed(node)).ok_or(NotReady::Addresses)?;
        let CompleteNode { node, address, schema_version, tokens } = me;
        // A member of weight 0 never gets tokens, like a node of Cassandra with `join_ring=false`.
        if tokens.is_empty() && node.weight > 0 {
            return Err(NotReady::Joining);
        }
        let NodeAddress { peer, client } = address;
        let partitioner = match self.ring.partitioner {
            Partitioner::Murmur3 => "org.apache.cassandra.dht.Murmur3Partitioner",
            // No driver knows this one, so none computes wrong owners: they ask any node.
            Partitioner::Md5 => "kula.Md5Partitioner",
        };
        let row = RowBuilder::new("system", "local")
            .text("key", "local")
            .text("bootstrapped", "COMPLETED")
            .inet("broadcast_address", peer.ip())
            .int("broadcast_port", peer.port().into())
            .text("cluster_name", &self.ring.name)
            .text("cql_version", CQL_VERSION)
            .text("data_center", &node.dc)
            .uuid("host_id", node.id.0)
            .inet("listen_address", peer.ip())
            .int("listen_port", peer.port().into())
            .text("native_protocol_version", PROTOCOL_VERSION)
            .text("partitioner", partitioner)
            .text("rack", &node.rack)
            .text("release_version", RELEASE_VERSION)
            .inet("rpc_address", client.ip())
            .int("rpc_port", client.port().into())
            .uuid("schema_version", schema_version)
            .texts("tokens", tokens);
        Ok(row.finish())
    }

    /// The rows of `system.peers`: all members but the node that is asked.
    pub(super) fn peers(&self) -> Result<Vec<SystemRow>, NotReady> {
        let row = |peer: CompleteNode| {
            let NodeAddress { peer: peer_address, client } = peer.address;
            let row =
                RowBuilder::new("system", "peers").inet("peer", peer_address.ip()).inet("rpc_address", client.ip());
            common(row, &peer).finish()
        };
        Ok(self.others()?.into_iter().map(row).collect())
    }

    /// The rows of `system.peers_v2`, which has ports.
    pub(super) fn peers_v2(&self) -> Result<Vec<SystemRow>, NotReady> {
        let row = |peer: CompleteNode| {
            let NodeAddress { peer: peer_address, client } = peer.address;
            let row = RowBuilder::new("system", "peers_v2")
                .inet("peer", peer_address.ip())
                .int("peer_port", peer_address.port().into())
                .inet("native_address", client.ip())
                .int("native_port", client.port().into());
            common(row, &peer).finish()
        };
        Ok(self.others()?.into_iter().map(row).collect())
    }

    /// The other members that can be shown. If there are others and none can, that is no answer: drivers would forget
    /// them all.
    fn others(&self) -> Result<Vec<CompleteNode<'_>>, NotReady> {
        let others = || self.ring.nodes.iter().filter(|node| node.id != self.me);
        let complete: Vec<_> = others().filter_map(|node| self.complete(node)).collect();
        // A member that is drained has weight 0 at once, but keeps its tokens until the transfer ends.
        let has_data = |node: &RingNode| node.weight > 0 || !tokens_of(self.ring, node.id).is_empty();
        if complete.is_empty() && others().any(has_data) { Err(NotReady::Addresses) } else { Ok(complete) }
    }

    fn complete<'a>(&'a self, node: &'a RingNode) -> Option<CompleteNode<'a>> {
        self.addressed(node).filter(|node| !node.tokens.is_empty())
    }

    /// As `complete`, also for a member without tokens.
    fn addressed<'a>(&'a self, node: &'a RingNode) -> Option<CompleteNode<'a>> {
        let address = *self.addresses.get(&node.id)?;
        let is_specified = |address: IpAddr| !address.is_unspecified();
        let schema_version = *self.schema_versions.get(&node.id)?;
        let tokens = self.tokens(node);
        let is_complete = is_specified(address.peer.ip()) && is_specified(address.client.ip());
        is_complete.then_some(CompleteNode { node, address, schema_version, tokens })
    }

    /// The inclusive ends of the node's ranges as decimal texts, sorted as a set of texts is.
    fn tokens(&self, node: &RingNode) -> Vec<String> {
        let mut tokens: Vec<String> = tokens_of(self.ring, node.id).iter().map(Token::to_string).collect();
        tokens.sort_unstable();
        tokens
    }
}

fn common(row: RowBuilder, peer: &CompleteNode) -> RowBuilder {
    row.text("data_center", &peer.node.dc)
        .uuid("host_id", peer.node.id.0)
        .text("rack", &peer.node.rack)
        .text("release_version", RELEASE_VERSION)
        .uuid("schema_version", peer.schema_version)
        .texts("tokens", &peer.tokens)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::{
        fixture::{Cluster, cluster, id, node, shown},
        system_table,
    };
    use kula_placement::{KeyspaceSettings, Ring, RingContextKey, Secret};
    use kula_types::NodeId;
    use kula_values::parts;
    use proptest::prelude::*;

    #[test]
    fn drivers_find_all_that_they_need_of_each_node() {
        let cluster = cluster(vec![node(1, 1), node(2, 1)], 4);
        let view = cluster.view();
        let of = |name, row| shown(system_table("system", name).unwrap(), row);
        let rows = [
            of("local", &view.local().unwrap()),
            of("peers", &view.peers().unwrap()[0]),
            of("peers_v2", &view.peers_v2().unwrap()[0]),
        ];
        insta::assert_snapshot!(rows.join("\n"));
    }

    #[test]
    fn with_md5_tokens_drivers_are_told_a_partitioner_that_none_knows() {
        let mut cluster = cluster(vec![node(1, 1)], 8);
        let key = RingContextKey { id: 1, secret: Secret::new([7; 32]), retired: None };
        cluster.ring =
            Ring::first(cluster.ring.cluster, "md5".into(), Partitioner::Md5, 8, vec![node(1, 1)], key).unwrap();
        let local = shown(system_table("system", "local").unwrap(), &cluster.view().local().unwrap());
        assert!(local.contains("kula.Md5Partitioner") && !local.contains("org.apache"), "{local}");
    }

    #[test]
    fn a_node_is_shown_complete_or_not_at_all() {
        let mut cluster = cluster(vec![node(1, 1), node(2, 1), node(3, 1), node(4, 0)], 8);
        let peers = |cluster: &Cluster| cluster.view().peers().map(|peers| peers.len());
        assert_eq!(peers(&cluster), Ok(2), "one without data has no tokens");
        cluster.schema_versions.remove(&id(2));
        assert_eq!(peers(&cluster), Ok(1));
        let everywhere = ([0, 0, 0, 0], 9042).into();
        cluster.addresses.get_mut(&id(3)).unwrap().client = everywhere;
        assert_eq!(peers(&cluster), Err(NotReady::Addresses), "an empty answer would make drivers forget both");
        assert!(cluster.view().local().is_ok());
        cluster.addresses.clear();
        assert_eq!(cluster.view().local(), Err(NotReady::Addresses));
    }

    #[test]
    fn a_member_that_is_drained_is_a_peer_until_it_has_no_tokens() {
        let peers = |cluster: &Cluster| cluster.view().peers().map(|peers| peers.len());
        assert_eq!(peers(&cluster(vec![node(1, 1), node(2, 0)], 8)), Ok(0));
        let mut cluster = cluster(vec![node(1, 1), node(2, 1)], 8);
        let mut facts = cluster.ring.facts().clone();
        facts.keyspaces.insert("kv".parse().unwrap(), KeyspaceSettings::default());
        let drain = kula_placement::StagedChange::Weight { node: id(2), weight: 0 };
        cluster.ring = Ring::new(facts).unwrap().with_staged(drain).unwrap().begin_transfer(false).unwrap();
        assert_eq!(peers(&cluster), Ok(1));
        cluster.schema_versions.remove(&id(2));
        assert_eq!(peers(&cluster), Err(NotReady::Addresses), "an empty answer would make drivers forget a replica");
    }

    /// The tokens in a row, with the node that has them.
    fn tokens(table: &str, row: &SystemRow) -> Vec<(i64, Uuid)> {
        let table = system_table("system", table).unwrap();
        let at = |name| table.columns.iter().position(|column| column.name == name).unwrap();
        let host = Uuid::from_slice(row.0[at("host_id")].as_ref().unwrap()).unwrap();
        let tokens = row.0[at("tokens")].as_ref().unwrap();
        let token = |part: Result<kula_values::Part, _>| {
            std::str::from_utf8(part.unwrap().value.unwrap()).unwrap().parse().unwrap()
        };
        parts(&table.columns[at("tokens")].ty, tokens).unwrap().map(|part| (token(part), host)).collect()
    }

    proptest! {
        /// A driver asks the node with the first token that is not below the key's.
        #[test]
        fn drivers_find_the_owner_of_a_key(count in 1..6u8, token: i64) {
            let cluster = cluster((1..=count).map(|number| node(number, 1)).collect(), 32);
            let view = cluster.view();
            let mut published = tokens("local", &view.local().unwrap());
            published.extend(view.peers_v2().unwrap().iter().flat_map(|row| tokens("peers_v2", row)));
            published.sort_unstable();
            let found = published.iter().find(|(published, _)| *published >= token).unwrap_or(&published[0]).1;
            let alone = KeyspaceSettings { rf: 1, ..KeyspaceSettings::default() };
            prop_assert_eq!(cluster.ring.preference_list(&alone, Token(token)).owners, [NodeId(found)]);
        }
    }
}
