//! State that all connections of a node share. Locks are held briefly, and never across an await.

use super::{
    clients::Clients,
    failure, limits,
    log_slots::LogSlots,
    metrics::Metrics,
    names::Names,
    prepared::{PreparedStatement, PreparedStatements},
    statement::{Statement, StatementId},
    topology,
};
use crate::limits::{RESULT_BYTES_MAX, RESULT_MEMORY_SHARE};
use crate::{
    protocol::ErrorMessage,
    system::{ClusterView, NodeAddress},
};
use kula_access::Access;
use kula_actor::{Registry, Snapshot};
use kula_clock::{Entropy, EntropyError};
use kula_coordinator::Coordinators;
use kula_gossip::Gossip;
use kula_net::Net;
use kula_operator::{Operator, Stage, codes};
use kula_types::NodeId;
use slog::Logger;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError, RwLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

/// The parts of a node that its CQL service needs.
pub struct Parts {
    pub me: NodeId,
    /// The coordinators, which also give the ring, the schema and the time.
    pub coordinators: Coordinators,
    pub crdts: kula_crdt::Crdts,
    pub paxos: kula_paxos::Paxos,
    /// The operator changes the schema, takes the reports for the audit, and knows whether the node serves.
    pub operator: Operator,
    pub usage: Arc<kula_usage::Usage>,
    pub guardrails: Snapshot<crate::guardrails::Guardrails>,
    /// `None` if clients do not log in.
    pub access: Option<Access>,
    pub access_log: kula_access_log::AccessLog,
    /// Creates the tables of traces and logged batches.
    pub gossip: Gossip,
    /// Looks up host names, because drivers are told addresses.
    pub net: Arc<dyn Net>,
    pub entropy: Arc<dyn Entropy>,
    pub log: Logger,
}

pub struct Shared {
    pub parts: Parts,
    pub metrics: Metrics,
    pub clients: Arc<Clients>,
    pub paged: super::queries::PagedReads,
    /// Addresses of the members, as far as they are known. Published by `ClusterActor`.
    pub addresses: Snapshot<BTreeMap<NodeId, NodeAddress>>,
    /// The memory of all pages that `SELECT`s are still reading rows for.
    pub pages: kula_resources::Account,
    pub page_bytes_max: usize,
    pub slots: LogSlots,
    /// The bound on lines about slow statements, which come in floods.
    pub slow_lines: Mutex<kula_actor::LineBudget>,
    pub guardrail_lines: Mutex<kula_actor::LineBudget>,
    /// The earliest time of the next line about evicted prepared statements.
    eviction_line_at: Mutex<kula_types::Mono>,
    /// The fact about wrong clocks that this node announced last.
    pub client_clocks: Mutex<Vec<u8>>,
    /// Held while system tables are created, so that concurrent requests ask the catalog once.
    pub creating: tokio::sync::Mutex<()>,
    registry: Registry,
    names: Snapshot<Names>,
    /// Held while `names` is replaced, so that generations rise.
    renaming: Mutex<()>,
    prepared: RwLock<PreparedStatements>,
    /// Key and counter of `random`.
    seed: [u8; 32],
    drawn: AtomicU64,
}

impl Shared {
    pub fn new(parts: Parts, registry: &Registry) -> Result<Shared, EntropyError> {
        let (mut process, mut seed) = ([0; 16], [0; 32]);
        parts.entropy.fill(&mut process)?;
        parts.entropy.fill(&mut seed)?;
        let clients = Arc::new(Clients::new(parts.access.is_some(), seed));
        Ok(Shared {
            metrics: Metrics::new(registry),
            clients,
            paged: Default::default(),
            addresses: Snapshot::new(Arc::default()),
            pages: registry.memory().cql_pages.clone(),
            page_bytes_max: RESULT_BYTES_MAX.min(registry.memory().total() / RESULT_MEMORY_SHARE),
            slots: LogSlots::new(u128::from_le_bytes(process)),
            client_clocks: Mutex::default(),
            slow_lines: Mutex::default(),
            guardrail_lines: Mutex::default(),
            eviction_line_at: Mutex::default(),
            creating: tokio::sync::Mutex::new(()),
            names: Snapshot::new(Arc::new(Names::new(parts.coordinators.schema().load(), 1))),
            registry: registry.clone(),
            renaming: Mutex::new(()),
            prepared: RwLock::new(PreparedStatements::new(limits::PREPARED_BYTES_MAX)),
            seed,
            drawn: AtomicU64::new(0),
            parts,
        })
    }

    /// 128 bits that cannot be guessed, without a system call for each request.
    pub fn random(&self) -> u128 {
        self.randoms()[0]
    }

    /// As `random`: the four numbers that one round of the hash gives.
    pub fn randoms(&self) -> [u128; 4] {
        let (mut hasher, mut bytes) = (blake3::Hasher::new_keyed(&self.seed), [[0; 16]; 4]);
        hasher.update(&self.drawn.fetch_add(1, Relaxed).to_le_bytes());
        hasher.finalize_xof().fill(bytes.as_flattened_mut());
        bytes.map(u128::from_le_bytes)
    }

    /// The setting `cql.short_pages`.
    pub fn has_short_pages(&self) -> bool {
        self.registry.tunables().short_pages.get() == Some(true)
    }

    /// The guardrails; None while all have their defaults, which only warn of tombstones.
    #[inline]
    pub fn guardrails(&self) -> Option<&Snapshot<crate::guardrails::Guardrails>> {
        (self.registry.tunables().has_guardrails.get() != Some(false)).then_some(&self.parts.guardrails)
    }

    /// The setting `cql.statement_timeout`.
    pub fn statement_timeout(&self) -> Option<std::time::Duration> {
        self.registry.tunables().statement_timeout.get().flatten()
    }

    /// Refuses a request that this node cannot serve now.
    pub fn check_serving(&self) -> Result<(), ErrorMessage> {
        let operator = &self.parts.operator;
        if operator.is_serving() {
            return Ok(());
        }
        if let Some(sentence) = operator.refused_by() {
            return Err(failure::not_serving(sentence, &codes::REFUSED_BY_CLUSTER));
        }
        if let Some(sentence) = operator.waits_for() {
            return Err(failure::not_serving(sentence, &codes::WAITING_FOR_RING));
        }
        Err(match operator.readiness().stage() {
            Stage::Stopping => failure::not_serving("this node is stopping; ask another one", &codes::SHUTTING_DOWN),
            _ => {
                failure::not_serving("this node is starting; ask another one, or again in a moment", &codes::NOT_READY)
            }
        })
    }

    /// The names of the schema in force.
    pub fn names(&self) -> Arc<Names> {
        let schema = self.parts.coordinators.schema();
        let known = self.names.load();
        if Arc::ptr_eq(&known.schema, &schema.peek()) {
            return known;
        }
        let _renaming = self.renaming.lock().unwrap_or_else(PoisonError::into_inner);
        let (known, schema) = (self.names.load(), schema.load());
        if !Arc::ptr_eq(&known.schema, &schema) {
            self.names.store(Arc::new(known.renewed(schema)));
        }
        self.names.load()
    }

    pub fn prepare(&self, statement: Statement) -> Arc<PreparedStatement> {
        let names = self.names();
        let mut all = self.prepared.write().unwrap_or_else(PoisonError::into_inner);
        all.drop_some_outdated(&names);
        let evicted = all.evicted();
        let prepared = all.insert(statement);
        if all.evicted() > evicted {
            self.note_evictions(all.evicted() - evicted, all.evicted());
        }
        self.metrics.prepared_statements.set(i64::try_from(all.len()).unwrap_or(i64::MAX));
        prepared
    }

    fn note_evictions(&self, count: u64, so_far: u64) {
        self.metrics.prepared_evicted.inc_by(count);
        let now = self.parts.coordinators.clock().mono();
        let mut line_at = self.eviction_line_at.lock().unwrap_or_else(PoisonError::into_inner);
        if now >= *line_at {
            *line_at = now.after(limits::EVICTIONS_LOGGED_EVERY);
            slog::warn!(self.parts.log, "the cache of prepared statements is full, and has dropped {so_far} since the start; \
                a client may be preparing statements with their values in the text"; "event" => "prepared_evicted");
        }
    }

    /// The statement with a plan for the schema in force. None if this node does not hold it, or if its markers have other
    /// types now; an error if it no longer fits the schema.
    pub fn prepared(&self, id: &StatementId) -> Result<Option<Arc<PreparedStatement>>, ErrorMessage> {
        let known = self.prepared.read().unwrap_or_else(PoisonError::into_inner).get(id);
        // `names` would change a reference count that all threads share.
        let names = self.names.peek();
        let is_current = known.as_ref().is_none_or(|known| known.statement.generation >= names.generation);
        if is_current && Arc::ptr_eq(&names.schema, &self.parts.coordinators.schema().peek()) {
            return Ok(known);
        }
        let names = self.names();
        match known {
            Some(known) if known.statement.generation < names.generation => {
                Ok(known.statement.planned_again(&names)?.map(|statement| self.prepare(statement)))
            }
            known => Ok(known),
        }
    }

    /// Calls `read` with what this node knows of its cluster.
    pub fn with_view<T>(&self, read: impl FnOnce(&ClusterView) -> T) -> T {
        let Parts { me, coordinators, gossip, .. } = &self.parts;
        let (ring, names, addresses) = (coordinators.ring().load(), self.names(), self.addresses.load());
        let schema_versions = topology::schema_versions(&ring, &gossip.membership().load(), names.digest);
        read(&ClusterView {
            me: *me,
            ring: &ring,
            schema: &names.schema,
            addresses: &addresses,
            schema_versions: &schema_versions,
        })
    }
}
