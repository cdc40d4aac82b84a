//! The proof that an address which was derived from a node's URL leads to that node's cluster.
//!
//! Behind a tunnel or a mapped port, the same host with another port may be another cluster with the same tables.

use crate::http::{NodeClient, RequestError, get_json};
use kula_cql_protocol::client::{Blocking, ClientError};
use serde_json::{Value, json};

/// The default of `listen.cql`.
const CQL_PORT_DEFAULT: u16 = 9042;
/// The code of an address at which something else answers.
const FOREIGN_ANSWER: &str = "K1002";

/// A cluster, as one of its nodes describes it.
#[derive(Default)]
pub struct Identity {
    pub cluster_id: String,
    /// The URL of that node.
    url: String,
    /// The members, and that node even if it is none yet.
    node_ids: Vec<String>,
    cql_port: Option<u16>,
}

impl Identity {
    /// `ring` is the answer of `/v1/ring` at `url`.
    pub fn new(ring: &Value, url: &str) -> Identity {
        let members = ring["nodes"].as_array().into_iter().flatten().map(|node| &node["id"]);
        Identity {
            cluster_id: ring["cluster_id"].as_str().unwrap_or_default().into(),
            url: url.into(),
            node_ids: members.chain([&ring["node_id"]]).filter_map(Value::as_str).map(String::from).collect(),
            cql_port: ring["cql_port"].as_u64().and_then(|port| port.try_into().ok()),
        }
    }

    /// The port at which the node serves CQL.
    pub fn cql_port(&self) -> u16 {
        self.cql_port.unwrap_or(CQL_PORT_DEFAULT)
    }

    pub fn answers_http(&self, node: &dyn NodeClient) -> bool {
        get_json(node, "/v1/ring").is_ok_and(|ring| ring["cluster_id"] == self.cluster_id)
    }

    pub fn answers_cql(&self, connection: &Blocking) -> Result<bool, ClientError> {
        Ok(self.node_ids.contains(&connection.rows("SELECT host_id FROM system.local")?.concat().concat()))
    }

    /// The refusal of a CQL address of another cluster. `option` is the command's way to name the right one.
    pub fn refusal(&self, address: &str, option: &str) -> RequestError {
        RequestError::Problem(json!({
            "status": 409,
            "code": FOREIGN_ANSWER,
            "title": "Another cluster answers at the CQL address",
            "detail": format!("{address} is no node of the cluster at {}, and was not used", self.url),
            "hint": format!("the same command with {option}, the address that leads to that cluster's CQL port"),
        }))
    }
}
