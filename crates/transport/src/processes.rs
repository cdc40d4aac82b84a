//! The process of each node that is connected now. A second process with the same node id runs on a copy of the data
//! directory, or on the same one, and is refused. Pure.
//!
//! A restarted node has a new boot id. It is accepted once the connections of its last process are gone: the kernel
//! closes them when a process dies, and `limits::SILENCE_MAX` ends them when a machine dies.

use crate::acceptance::Acceptance;
use kula_fault::{Mutant, planted};
use kula_types::{Map, NodeId};

#[derive(Default)]
pub struct Processes {
    processes: Map<NodeId, Process>,
    pub acceptance: Acceptance,
}

struct Process {
    boot: u64,
    address: String,
    protocol: u8,
    /// Number of its connections, in both directions.
    connections: usize,
}

/// Another process with this node id is connected. Peers reach it at `address`.
#[derive(Debug, PartialEq, Eq)]
pub struct SecondProcess {
    pub address: String,
}

impl Processes {
    /// Refuses a second process of a node.
    pub fn check(&self, node: NodeId, boot: u64) -> Result<(), SecondProcess> {
        if planted(Mutant::CopyWelcomed) {
            return Ok(());
        }
        match self.processes.get(&node) {
            Some(process) if process.boot != boot => Err(SecondProcess { address: process.address.clone() }),
            Some(_) | None => Ok(()),
        }
    }

    /// Registers a connection of a process that passed `check`.
    pub fn add(&mut self, node: NodeId, boot: u64, address: &str, protocol: u8) {
        let process = self.processes.entry(node).or_insert_with(|| Process {
            boot,
            address: address.to_owned(),
            protocol,
            connections: 0,
        });
        process.connections += 1;
    }

    /// Boot id of the node's connected process.
    pub fn boot_of(&self, node: NodeId) -> Option<u64> {
        self.processes.get(&node).map(|process| process.boot)
    }

    pub fn protocol_of(&self, node: NodeId) -> Option<u8> {
        self.processes.get(&node).map(|process| process.protocol)
    }

    /// Removes a connection that was registered.
    pub fn remove(&mut self, node: NodeId) {
        let Some(process) = self.processes.get_mut(&node) else { return };
        process.connections -= 1;
        if process.connections == 0 {
            self.processes.remove(&node);
        }
    }
}
