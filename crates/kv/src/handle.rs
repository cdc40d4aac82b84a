//! The handle through which front ends read and write keys.

use crate::{AskHistory, Change, Read, Scan, SerialRequest, Translator, Write};
use kula_coordinator::{CoordinatorConfig, CoordinatorError, Coordinators, Operation};
use kula_paxos::Paxos;

/// The keys and values of the cluster, through the coordinators of this node.
#[derive(Clone)]
pub struct KeyValues {
    coordinators: Coordinators,
    paxos: Option<Paxos>,
}

impl KeyValues {
    pub fn new(coordinators: Coordinators) -> Self {
        KeyValues { coordinators, paxos: None }
    }

    /// Adds conditional writes and serial reads, which are refused otherwise.
    #[must_use]
    pub fn with_paxos(self, paxos: Paxos) -> Self {
        KeyValues { paxos: Some(paxos), ..self }
    }

    /// The configuration of the node's start. `Coordinators` has the timeouts in force.
    pub fn config(&self) -> &CoordinatorConfig {
        self.coordinators.config()
    }

    /// The coordinators to which requests go.
    pub fn coordinators(&self) -> &Coordinators {
        &self.coordinators
    }

    /// Starts a write. Its reply carries the answer or the refusal.
    pub fn write(&self, write: Write) {
        let operation = if write.change == Change::Delete { Operation::Delete } else { Operation::Put };
        match self.translate(|translator| translator.write(write)) {
            Some(write) => self.coordinators.write_key(write),
            None => self.coordinators.count_refused(operation),
        }
    }

    /// As `write`.
    pub fn read(&self, read: Read) {
        match self.translate(|translator| translator.read(read)) {
            Some(read) => self.coordinators.read_key(read),
            None => self.coordinators.count_refused(Operation::Get),
        }
    }

    /// As `write`.
    pub fn history(&self, ask: AskHistory) {
        match self.translate(|translator| translator.history(ask)) {
            Some(read) => self.coordinators.read_key(read),
            None => self.coordinators.count_refused(Operation::Get),
        }
    }

    /// As `write`.
    pub fn scan(&self, scan: Scan) {
        match self.translate(|translator| translator.scan(scan)) {
            Some(scan) => self.coordinators.list_keys(scan),
            None => self.coordinators.count_refused(Operation::Scan),
        }
    }

    /// As `write`.
    pub fn serial(&self, request: SerialRequest) {
        let Some(paxos) = &self.paxos else { return request.reply.send(Err(CoordinatorError::Stopping.into())) };
        if let Some(decide) = self.translate(|translator| translator.serial(request)) {
            paxos.decide(decide);
        }
    }

    fn translate<T>(&self, with: impl FnOnce(&Translator<'_>) -> T) -> T {
        let (ring, schema) = (self.coordinators.ring().peek(), self.coordinators.schema().peek());
        with(&Translator { ring: &ring, schema: &schema, now: self.coordinators.clock().wall() })
    }
}
