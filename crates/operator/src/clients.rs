//! The CQL clients of all members: the answer of `GET /v1/cluster/clients` (`docs/reference/http.md`).

use crate::{
    Operator,
    gather::{Gap, Gathered},
    limits,
};
use kula_wire::verbs::status::AskClients;
use serde::{Deserialize, Serialize};
use std::{cmp::Reverse, collections::BTreeMap};

/// The facts that the connections of one program have in common. The client chooses the names of driver and application.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ClientIdentity {
    pub address: String,
    pub driver: Option<String>,
    pub driver_version: Option<String>,
    pub application: Option<String>,
    /// The role that logged in. None before the login, and on a node without roles.
    pub role: Option<String>,
    pub protocol: u8,
    pub is_encrypted: bool,
}

/// The open connections of one identity to one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ClientGroup {
    #[serde(flatten)]
    pub identity: ClientIdentity,
    pub connections: u64,
    /// Requests since these connections were opened.
    pub requests: u64,
}

impl ClientGroup {
    pub fn of_connection(identity: ClientIdentity, requests: u64) -> ClientGroup {
        ClientGroup { identity, connections: 1, requests }
    }
}

/// One node's answer to `AskClients`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeClients {
    /// The one with the most requests first.
    clients: Vec<ClientGroup>,
    /// Connections of the groups past `limits::CLIENT_GROUPS_MAX`.
    connections_omitted: u64,
}

impl NodeClients {
    fn of(connections: Vec<ClientGroup>) -> NodeClients {
        let mut sums = BTreeMap::<ClientIdentity, ClientGroup>::new();
        for group in connections {
            let sum = sums.entry(group.identity).or_default();
            sum.connections += group.connections;
            sum.requests += group.requests;
        }
        let mut clients = Vec::from_iter(sums.into_iter().map(|(identity, sum)| ClientGroup { identity, ..sum }));
        clients.sort_by_key(|group| Reverse(group.requests));
        let omitted = clients.split_off(clients.len().min(limits::CLIENT_GROUPS_MAX));
        NodeClients { clients, connections_omitted: omitted.iter().map(|group| group.connections).sum() }
    }
}

#[derive(Debug, Serialize)]
pub struct ClusterClients {
    nodes: Vec<MemberClients>,
}

#[derive(Debug, Serialize)]
struct MemberClients {
    name: String,
    /// The reason why the other fields are absent.
    gap: Option<Gap>,
    #[serde(flatten)]
    clients: Option<NodeClients>,
}

impl Operator {
    pub async fn cluster_clients(&self) -> ClusterClients {
        let of_member = |Gathered { name, answer }: Gathered<NodeClients>| MemberClients {
            name,
            gap: answer.as_ref().err().copied(),
            clients: answer.ok(),
        };
        ClusterClients {
            nodes: self.gather(self.own_clients(), &AskClients).await.into_iter().map(of_member).collect(),
        }
    }

    pub(crate) fn own_clients(&self) -> NodeClients {
        NodeClients::of(self.sources.cql_clients())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_of_one_program_are_one_group_and_the_quietest_groups_are_only_counted() {
        let connection = |host: usize, requests| {
            ClientGroup::of_connection(ClientIdentity { address: host.to_string(), ..Default::default() }, requests)
        };
        let quiet = (1..limits::CLIENT_GROUPS_MAX + 3).map(|host| connection(host, 1));
        let found = NodeClients::of(quiet.chain([connection(0, 5), connection(0, 7)]).collect());
        assert_eq!(found.clients[0], ClientGroup { connections: 2, ..connection(0, 12) });
        assert_eq!((found.clients.len(), found.connections_omitted), (limits::CLIENT_GROUPS_MAX, 3));
    }
}
