//! The operator's handle, which owns no state but its samples and series. It reads what this node's actors publish, asks shards
//! and other nodes with a deadline, and passes commands to the catalog.

use crate::{
    CommandDone, OperatorError, Readiness,
    commands::{AlterKeyspace, AlterTable, CreateKeyspace, CreateTable, check_may_be_dropped, check_not_reserved},
    limits,
    samples::SampleLog,
    schema_changes::submitting,
    stored::shown_cell,
    survey::{Survey, ViewAnswer},
    tasks::{self, TasksActor, TasksParts},
    view::health,
    views::{
        Actors, ColumnView, DatacentreView, Hints, HintsView, KeyColumnView, KeyspaceView, Keyspaces, RingNodeView,
        RingView, Status, TableView,
    },
};
use futures::TryFutureExt;
use futures::future::{join, join_all, join3};
use kula_actor::{ActorRef, ActorThread, ChildSpec, Latencies, MailboxError, Registry, Reply, Subscriber};
use kula_catalog::{CatalogActor, CatalogError, Changed, Command, SchemaHandle};
use kula_clock::{Clock, ClusterClock, Hlc};
use kula_disk::Disk;
use kula_gossip::{Gossip, Membership, PeerView};
use kula_handoff::Handoff;
use kula_kv::{Found, Target, row};
use kula_lattice::{Join, Partition, Slice};
use kula_placement::{Datacentre, KeyspaceSettings, Replication, Ring, StagedChange};
use kula_repair::Repair;
use kula_replica::{Fence, ReplicaOp, ReplicaRead, ReplicaRequest, Replicas, Response, Wanted};
use kula_ring::{JoinHandle, RingActor, RingHandle};
use kula_schema::{ColumnKind, KeyColumn, Schema, Table, TableChange};
use kula_storage::StorageHandles;
use kula_streaming::TransferHandle;
use kula_transport::{Peers, TransportError};
use kula_types::{Mono, Name, NodeId, PartitionKey, Token, span::millis};
use kula_values::Order;
use kula_wire::verbs::status::{AskIncomplete, AskView, Health, IncompleteRanges, NodeView};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

type Catalog = ActorRef<CatalogActor>;

/// The parts of the node that the operator reads and asks.
pub struct OperatorParts {
    pub me: NodeId,
    /// This node's name, also for `/v1/actors` while no ring is known.
    pub name: Arc<str>,
    pub registry: Registry,
    /// The latencies of this node's clients.
    pub latencies: Latencies,
    pub ring: RingHandle,
    pub ring_actor: ActorRef<RingActor>,
    /// Progress of the transfer under way.
    pub transfer: TransferHandle,
    pub repair: Repair,
    /// Says what the node waits for while it has no ring.
    pub join: JoinHandle,
    pub schema: SchemaHandle,
    pub catalog: ActorRef<CatalogActor>,
    pub replicas: Replicas,
    pub storage: StorageHandles,
    pub gossip: Gossip,
    pub peers: Peers,
    pub handoff: Handoff,
    pub disk: Arc<dyn Disk>,
    pub clock: Arc<ClusterClock>,
    pub hlc: Arc<Hlc>,
    pub readiness: Readiness,
    /// Whether this node takes new ones into a ring without user data (`join.auto_commit`).
    pub auto_commit: bool,
    /// The effective configuration with the origin of each value, without secrets.
    pub config: Value,
    /// The thread of the actor `tasks`, which reads and deletes files.
    pub thread: ActorThread,
}

/// The handle. All clones share the same parts.
#[derive(Clone)]
pub struct Operator {
    parts: Arc<OperatorParts>,
    tasks: ActorRef<TasksActor>,
    /// Actors that receive every command.
    subscribers: Arc<Mutex<Vec<Subscriber<CommandDone>>>>,
    pub(crate) sample_log: Arc<Mutex<SampleLog>>,
    pub(crate) series_log: Arc<Mutex<crate::series::SeriesLog>>,
    pub(crate) sources: Arc<crate::sources::Sources>,
    pub(crate) is_restoring: Arc<std::sync::OnceLock<crate::findings::IsRestoring>>,
    pub(crate) footprints: Arc<Mutex<crate::usage::KnownFootprints>>,
    pub(crate) probed: Arc<crate::stopping::Probed>,
    pub(crate) load: Arc<crate::load::LoadWatch>,
    expects_roles: Arc<AtomicBool>,
    pub(crate) started: Mono,
    build: crate::Build,
}

/// This node's own copy of a key.
#[derive(Debug)]
pub struct ReplicaCell {
    pub found: Found,
    pub context: Option<String>,
    /// The digest of the normal form, in hexadecimal.
    pub digest: String,
}

impl Operator {
    /// Creates the handle and its actors. Must be called before the supervisor tree runs.
    pub fn new(parts: OperatorParts) -> (Self, [ChildSpec; 2]) {
        let started = parts.clock.mono();
        crate::version::announce(&parts.gossip);
        let of_tasks = TasksParts {
            storage: parts.storage.clone(),
            repair: parts.repair.actor.clone(),
            disk: parts.disk.clone(),
            clock: parts.clock.clone(),
        };
        let (tasks, tasks_child) = tasks::spawn(&parts.registry, of_tasks, parts.thread.clone());
        let operator = Operator {
            parts: Arc::new(parts),
            tasks,
            subscribers: Arc::default(),
            sample_log: Arc::default(),
            series_log: Arc::default(),
            sources: Arc::default(),
            is_restoring: Arc::default(),
            footprints: Arc::default(),
            probed: Arc::default(),
            load: Arc::default(),
            expects_roles: Arc::default(),
            started,
            build: crate::Build::default(),
        };
        let child = operator.child();
        (operator, [tasks_child, child])
    }

    /// A handle whose status reports `build`.
    pub fn with_build(&self, build: crate::Build) -> Self {
        Operator { build, ..self.clone() }
    }

    /// The parts of the node, for added actors. Kula's own crates get their handles from the node's wiring.
    pub fn parts(&self) -> &OperatorParts {
        &self.parts
    }

    pub(crate) fn tasks_actor(&self) -> &ActorRef<TasksActor> {
        &self.tasks
    }

    /// Sends every later command to this actor.
    pub fn subscribe(&self, subscriber: Subscriber<CommandDone>) {
        self.subscribers.lock().unwrap_or_else(PoisonError::into_inner).push(subscriber);
    }

    /// Reports a command that a front end has answered.
    pub fn report(&self, done: &CommandDone) {
        for subscriber in &*self.subscribers.lock().unwrap_or_else(PoisonError::into_inner) {
            // Forced past the mailbox's bound, because an audit must not miss a command, and commands are few.
            drop(subscriber.publish_forced(done.clone()));
        }
    }

    /// Reports a change that this node has decided by itself.
    pub fn report_own(&self, command: String) {
        self.report(&CommandDone { command, status: 200, ..CommandDone::default() });
    }

    pub fn readiness(&self) -> &Readiness {
        &self.parts.readiness
    }

    /// This node's clock, by which all deadlines are measured.
    pub fn clock(&self) -> &Arc<ClusterClock> {
        &self.parts.clock
    }

    /// The status of the cluster: this node asks all others for their views and compares them.
    /// Keys are shown where `may_read` allows it.
    pub async fn status_for(&self, may_read: impl Fn(&str, &str) -> bool) -> crate::seals::StatusWithSeal {
        let ((mut status, moves), seals, followers) =
            join3(self.status_of_members(may_read), self.seals(None, None), self.followers()).await;
        status.warnings.extend(seals.warnings());
        status.warnings.extend(followers.warning());
        let membership = self.parts.gossip.membership().load();
        status.warnings.extend(crate::at_rest::audit_warning(&membership, &status));
        let (master_keys, unencrypted) =
            (crate::at_rest::master_keys(&membership, &status), self.unencrypted_members());
        status.warnings.extend(crate::at_rest::unencrypted_warning(&unencrypted, &status));
        status.warnings.extend(self.keyless_warning().into_iter().chain(self.force_warnings()));
        crate::seals::StatusWithSeal { status, seal: seals.view(), followers, master_keys, moves }
    }

    async fn status_of_members(&self, may_read: impl Fn(&str, &str) -> bool) -> (Status, Vec<tasks::TaskView>) {
        let parts = &self.parts;
        let ring = parts.ring.load();
        let membership = parts.gossip.membership().load();
        let views = join(parts.view(limits::PART_TIMEOUT), self.ask_all(&ring, &membership));
        let (
            (mine, others),
            tasks::Unfinished { tasks, incomplete, moves },
            ((findings, many_sstables), (overdue, of_load)),
        ) = join3(
            views,
            self.unfinished(),
            join(join(self.findings(), self.sstable_warnings()), join(self.overdue_warning(), self.load_warnings())),
        )
        .await;
        let schema = parts.schema.load();
        let twins = schema.twins().map(|(keyspace, table)| {
            format!("table {keyspace}.{table} lost its name to one made later; it keeps its data under this name")
        });
        let location = |(id, view): (&NodeId, &PeerView)| (*id, (view.about.dc.clone(), view.about.rack.clone()));
        let survey = Survey {
            ring: &ring,
            mine,
            running_ms: millis(parts.clock.mono().since(self.started)),
            refused_by: self.refused_by(),
            waits_for: self.waits_for(),
            others,
            sources: membership.nodes.iter().map(|(id, view)| (*id, view.seen_by.clone())).collect(),
            locations: membership.nodes.iter().map(location).collect(),
            versions: crate::version::of_nodes(&membership),
            twins: twins.collect(),
            tasks,
            incomplete,
        };
        let now = kula_tls::now();
        let mut status = Status {
            warnings: [
                Vec::from_iter(survey.stalled_transfer()),
                crate::certificates::warnings(&membership, now),
                crate::client_clocks::warnings(&membership, parts.clock.wall()),
                Vec::from_iter(overdue),
                schema.warnings(kula_catalog::limits::DEFINED_BYTES_MAX),
            ]
            .concat(),
            auto_snapshot_bytes: crate::findings::auto_snapshot_bytes(&ring, &membership),
            build: Some(self.build),
            format: (ring.version > 0).then_some(ring.format),
            ..survey.status()
        };
        self.add_findings(&mut status, findings, may_read);
        status.warnings.extend(many_sstables.into_iter().chain(of_load));
        if status.verdict == crate::Level::Ok && crate::certificates::has_expired(&membership, now) {
            let sentence = "a node's certificate has expired: it is cut off once its links break".into();
            let code = Some(crate::codes::CERTIFICATE_EXPIRED.code);
            status = Status { verdict: crate::Level::Degraded, sentence, code, ..status };
        }
        (status, moves)
    }

    /// The nodes that have incomplete ranges, of those that answer within the time of a status.
    pub(crate) async fn incomplete_ranges(&self) -> BTreeMap<NodeId, IncompleteRanges> {
        let others = self.ask_members(&AskIncomplete, limits::VIEW_TIMEOUT).await;
        let others = others.into_iter().filter_map(|(node, answer)| Some((node, answer.ok()?)));
        let own = IncompleteRanges::clone(&self.parts.repair.incomplete.load());
        others
            .chain([(self.parts.me, own)])
            .filter(|(_, answer)| answer.is_sound() && !answer.partitions.is_empty())
            .collect()
    }

    /// Whether this node takes requests now.
    pub fn is_serving(&self) -> bool {
        self.parts.readiness.is_ready() && self.refused_by().is_none()
    }

    /// The member that refuses this node because of its data directory or its lack of roles, and the reason, as a sentence.
    /// A refused node serves no requests.
    pub fn refused_by(&self) -> Option<String> {
        let of_directory = self.parts.peers.refused_by().map(|by| format!("{} refuses this node: {}", by.peer, by.why));
        of_directory.or_else(|| self.lacks_roles())
    }

    /// Makes a node without `auth.roles` serve nobody until it has heard that another member has none either. Its stored
    /// roles show that the cluster once had logins.
    pub fn expect_roles(&self) {
        self.expects_roles.store(true, Ordering::Relaxed);
    }

    fn lacks_roles(&self) -> Option<String> {
        let membership = self.parts.gossip.membership().peek();
        if let Some(member) = membership.lacks_roles_of {
            return Some(format!(
                "{} asks clients to log in, and this node lacks auth.roles",
                membership.name_of(member)
            ));
        }
        let is_alone = || {
            let ring = self.parts.ring.peek();
            let mut others = ring.nodes.iter().filter(|node| node.id != self.parts.me).peekable();
            others.peek().is_some()
                && others.all(|node| membership.get(node.id).is_none_or(|it| it.format_newest().is_none()))
        };
        (self.expects_roles.load(Ordering::Relaxed) && is_alone()).then(|| {
            "this node has stored roles, lacks auth.roles, and has not heard whether the others have it".into()
        })
    }

    /// The reason why this node has no ring yet, as a sentence.
    pub fn waits_for(&self) -> Option<String> {
        let has_none = self.parts.ring.peek().version == 0;
        has_none.then(|| self.parts.join.load().sentence.clone()).map(|sentence| match sentence.is_empty() {
            true => "waiting for a ring".into(),
            false => sentence,
        })
    }

    /// This node's own view, without those of other nodes.
    pub(crate) async fn own_view(&self, timeout: Duration) -> NodeView {
        self.parts.view(timeout).await
    }

    /// The views of the other members of the ring, or before there is a ring, of all known nodes.
    async fn ask_all(&self, ring: &Ring, membership: &Membership) -> BTreeMap<NodeId, ViewAnswer> {
        let members: BTreeSet<NodeId> = match ring.version {
            0 => membership.nodes.keys().copied().collect(),
            _ => ring.nodes.iter().map(|node| node.id).collect(),
        };
        let others = members.into_iter().filter(|&id| id != self.parts.me);
        join_all(others.map(|id| async move { (id, self.ask(id).await) })).await.into_iter().collect()
    }

    /// The views of the other members that answer.
    pub(crate) async fn views_of(&self, ring: &Ring, membership: &Membership) -> Vec<NodeView> {
        let answers = self.ask_all(ring, membership).await.into_values();
        let view = |answer| if let ViewAnswer::View { view, .. } = answer { Some(view) } else { None };
        answers.filter_map(view).collect()
    }

    /// The views of those given nodes that answer. The nodes need not be members.
    pub(crate) async fn views_at(&self, nodes: &[NodeId]) -> Vec<NodeView> {
        let view = |answer| if let ViewAnswer::View { view, .. } = answer { Some(view) } else { None };
        join_all(nodes.iter().map(|id| self.ask(*id))).await.into_iter().filter_map(view).collect()
    }

    async fn ask(&self, id: NodeId) -> ViewAnswer {
        let clock = &self.parts.clock;
        let asked = clock.wall();
        let (reply, answer) = Reply::pair();
        self.parts.peers.ask(id, &AskView, clock.mono().after(limits::VIEW_TIMEOUT), reply);
        match tokio::time::timeout(limits::VIEW_TIMEOUT, answer).await {
            Ok(Ok(Ok(view))) if view.is_sound() && view.node == id => {
                ViewAnswer::View { view, asked, came: clock.wall() }
            }
            Ok(Ok(Err(TransportError::NotConnected))) => ViewAnswer::NotAsked,
            _ => ViewAnswer::Silent,
        }
    }

    pub(crate) fn peers(&self) -> &Peers {
        &self.parts.peers
    }

    /// The hints that this node keeps for others.
    pub fn hints(&self) -> Hints {
        let parts = &self.parts;
        let (ring, membership) = (parts.ring.load(), parts.gossip.membership().load());
        let now = parts.clock.wall();
        let name = |id| ring.node(id).map_or_else(|| membership.name_of(id), |node| node.name.clone());
        let counts = parts.handoff.counts().load();
        let hints = counts.targets.iter().map(|target| HintsView {
            target: name(target.target),
            count: target.count,
            bytes: target.bytes,
            oldest_ms: match target.count {
                0 => 0,
                _ => u64::try_from(now.micros().saturating_sub(target.oldest.micros()) / 1_000).unwrap_or(0),
            },
            not_kept: target.not_kept,
            has_guests: target.has_guests,
        });
        Hints { hints: hints.collect(), total: counts.total() }
    }

    /// Clears the count of hints that could not be kept for the node of this name, because an operator has repaired it.
    /// Also succeeds if the count is zero.
    pub async fn healed(&self, target: &str, timeout: Duration) -> Result<(), OperatorError> {
        let (ring, membership) = (self.parts.ring.load(), self.parts.gossip.membership().load());
        let counts = self.parts.handoff.counts().load();
        let name = |id| ring.node(id).map_or_else(|| membership.name_of(id), |node| node.name.clone());
        let mut lacking = counts.targets.iter().filter(|hints| hints.not_kept > 0).map(|hints| hints.target);
        let Some(id) = lacking.find(|&id| name(id) == target) else {
            let mut known = ring.nodes.iter().map(|node| node.id).chain(membership.nodes.keys().copied());
            if target == &*self.parts.name || known.any(|id| name(id) == target) {
                return Ok(());
            }
            return Err(OperatorError::UnknownNode { node: target.into() });
        };
        let (reply, done) = Reply::pair();
        self.parts.handoff.healed(id, reply);
        match tokio::time::timeout(timeout, done).await {
            Ok(done) => done.map_err(|_| OperatorError::Lost),
            Err(_) => Err(OperatorError::TimedOut),
        }
    }

    /// The current ring; with a keyspace, also the owners of its keys.
    pub fn ring(&self, keyspace: Option<&str>) -> Result<RingView, OperatorError> {
        let ring = self.parts.ring.load();
        let settings = keyspace.map(|keyspace| {
            let settings = keyspace.parse().ok().and_then(|name| ring.settings(&name));
            settings.ok_or_else(|| OperatorError::UnknownKeyspace { keyspace: keyspace.into() })
        });
        let settings = settings.transpose()?;
        let membership = self.parts.gossip.membership().load();
        let owned = |index: usize| {
            let owners = ring.datacentres.iter().flat_map(|dc| &dc.owners);
            owners.filter(|&&owner| usize::from(owner) == index).count()
        };
        let state = |id| match membership.get(id) {
            _ if id == self.parts.me => Health::Up,
            Some(view) => health(view),
            None => Health::Suspect,
        };
        let nodes = ring.nodes.iter().enumerate().map(|(index, node)| RingNodeView {
            name: node.name.clone(),
            id: node.id,
            address: node.address.clone(),
            dc: node.dc.clone(),
            rack: node.rack.clone(),
            weight: node.weight,
            owns: ring.load(node.id),
            partitions: owned(index),
            state: state(node.id).name(),
        });
        let datacentre = |(ordinal, dc): (usize, &Datacentre)| DatacentreView {
            name: dc.name.clone(),
            owners: dc.owners.clone(),
            replicas: settings.map(|settings| ring.owners_in(ordinal, settings)),
        };
        Ok(RingView {
            version: ring.version,
            cluster: ring.name.clone(),
            cluster_id: ring.cluster,
            partitioner: ring.partitioner.to_string(),
            partitions: ring.partitions,
            rf_balanced: ring.rf_balanced,
            nodes: nodes.collect(),
            datacentres: ring.datacentres.iter().enumerate().map(datacentre).collect(),
        })
    }

    pub fn actors(&self) -> Actors {
        Actors { node: self.parts.name.clone(), actors: self.parts.registry.snapshot() }
    }

    /// The meter of the actor with exactly this path, unless the actor has ended.
    pub fn actor(&self, path: &str) -> Option<Arc<kula_actor::Stats>> {
        self.parts.registry.actor(path).filter(|stats| !stats.closed())
    }

    pub fn node_name(&self) -> &str {
        &self.parts.name
    }

    /// All metrics of the node in the OpenMetrics text format.
    pub fn metrics(&self) -> String {
        self.parts.registry.render_metrics()
    }

    pub fn keyspaces(&self) -> Keyspaces {
        let ring = self.parts.ring.load();
        let schema = self.parts.schema.load();
        let views = schema.keyspaces().filter_map(|(shown, _)| keyspace_view(shown, &ring, &schema));
        Keyspaces { keyspaces: views.collect() }
    }

    /// The effective configuration, with the origin of each value.
    pub fn config(&self) -> &Value {
        &self.parts.config
    }

    pub fn keyspace(&self, keyspace: &str) -> Result<KeyspaceView, OperatorError> {
        let view = keyspace_view(keyspace, &self.parts.ring.load(), &self.parts.schema.load());
        view.ok_or_else(|| OperatorError::UnknownKeyspace { keyspace: keyspace.into() })
    }

    pub fn table(&self, keyspace: &str, table: &str) -> Result<TableView, OperatorError> {
        let found = self.parts.schema.load().resolve(keyspace, table)?;
        Ok(table_view(table, &found))
    }

    /// Creates a keyspace. Answers when the change is durable here and every live node has it.
    pub async fn create_keyspace(
        &self,
        command: CreateKeyspace,
        timeout: Duration,
    ) -> Result<KeyspaceView, OperatorError> {
        let (name, settings) = command.checked()?;
        self.check_datacentres(&settings, &[])?;
        let command = submitting(Command::CreateKeyspace { name: name.clone(), settings });
        self.change(command, |schema| schema.keyspace(name.as_str()).is_some(), timeout).await?;
        self.keyspace(name.as_str())
    }

    /// Replaces settings of a keyspace. Answers as `create_keyspace`.
    pub async fn alter_keyspace(
        &self,
        keyspace: &str,
        command: AlterKeyspace,
        timeout: Duration,
    ) -> Result<KeyspaceView, OperatorError> {
        let name = self.keyspace_name(keyspace)?;
        let ring = self.parts.ring.load();
        let before = ring.settings(&name).cloned().unwrap_or_default();
        let replaces_plan = command.rf.is_some() && planned_replication(&ring, &name).is_some();
        let mut settings = command.applied_to(before.clone())?;
        self.check_datacentres(&settings, &ring.staged)?;
        // A data centre that exists only in the plan must leave the settings again if the plan is cleared.
        let names_planned = settings.rf_by_dc.keys().any(|name| ring.datacentres.iter().all(|dc| dc.name != *name));
        if names_planned || replaces_plan || kula_ring::moves_data(&ring, &before, &settings) {
            // Data must move first, so this part of the command is planned, and the rest is done now.
            let replication = settings.replication();
            self.plan_replication(name.clone(), replication, timeout).await?;
            settings = settings.with_replication(before.replication());
            if settings == before {
                return self.keyspace(name.as_str());
            }
        }
        // The ring stores the settings, so the schema does not show whether they changed.
        self.change(submitting(Command::AlterKeyspace { name: name.clone(), settings }), |_| false, timeout).await?;
        self.keyspace(name.as_str())
    }

    /// Refuses copies in a data centre that has no nodes and gets none by `planned`: most likely its name is misspelt.
    pub(crate) fn check_datacentres(
        &self,
        settings: &KeyspaceSettings,
        planned: &[kula_placement::StagedChange],
    ) -> Result<(), OperatorError> {
        let ring = self.parts.ring.load();
        let mut known: Vec<&str> = ring.datacentres.iter().map(|dc| dc.name.as_str()).collect();
        known.extend(planned.iter().filter_map(|change| change.datacentre()));
        known.sort_unstable();
        known.dedup();
        let is_unknown = |dc: &&String| ring.version > 0 && !known.contains(&dc.as_str());
        settings.rf_by_dc.keys().find(is_unknown).map_or(Ok(()), |dc| {
            let or_planned = if planned.is_empty() { "" } else { " or are planned" };
            let accepts =
                format!("rf names data centres that have nodes{or_planned}: {}; not {dc:?}", known.join(", "));
            Err(OperatorError::Setting { name: "rf", accepts })
        })
    }

    /// Drops a keyspace with its tables. Answers as `create_keyspace`, with a warning if it was forced beside absent members.
    pub async fn remove_keyspace(&self, keyspace: &str, timeout: Duration) -> Result<Option<String>, OperatorError> {
        let name = self.keyspace_name(keyspace)?;
        check_may_be_dropped(&name)?;
        let command = submitting(Command::DropKeyspace { name: name.clone() });
        let change = self.change(command, |schema| schema.keyspace(name.as_str()).is_none(), timeout);
        self.remove_from(&name, timeout, change.map_ok(drop)).await
    }

    /// Creates a table. Answers when the change is durable here and every live node has it.
    pub async fn create_table(
        &self,
        keyspace: &str,
        command: CreateTable,
        timeout: Duration,
    ) -> Result<TableView, OperatorError> {
        let definition = command.checked()?;
        let keyspace = self.keyspace_name(keyspace)?;
        check_not_reserved(&keyspace)?;
        let command = submitting(Command::CreateTable {
            keyspace: keyspace.clone(),
            definition: definition.clone(),
            masks: Vec::new(),
        });
        let is_there = |schema: &Schema| schema.resolve(keyspace.as_str(), definition.name.as_str()).is_ok();
        let Changed::Table(table) = self.change(command, is_there, timeout).await? else {
            unreachable!("the catalog answers with the table")
        };
        Ok(table_view(table.name.as_str(), &table))
    }

    /// Changes options of a table. Answers as `create_table`.
    pub async fn alter_table(
        &self,
        keyspace: &str,
        table: &str,
        command: AlterTable,
        timeout: Duration,
    ) -> Result<TableView, OperatorError> {
        let options = command.checked()?;
        let (keyspace, name) = self.table_name::<Name>(keyspace, table)?;
        check_not_reserved(&keyspace)?;
        let (change, masks) = (TableChange::Options(options.clone()), Vec::new());
        let command = Command::AlterTable { keyspace: keyspace.clone(), name: name.clone(), change, masks };
        let ends_feed = command.emptied_keyspace(&self.parts.schema.load(), self.parts.clock.wall()).is_some();
        let is_done = |schema: &Schema| {
            let found = schema.resolve(keyspace.as_str(), name.as_str());
            found.is_ok_and(|table| options.hold_in(&table.options))
        };
        let change = self.change(submitting(command), is_done, timeout).map_ok(drop);
        if ends_feed {
            self.remove_from(&keyspace, timeout, change).await?;
        } else {
            change.await?;
        }
        self.table(keyspace.as_str(), table)
    }

    /// Drops a table. Answers as `remove_keyspace`.
    pub async fn remove_table(
        &self,
        keyspace: &str,
        table: &str,
        timeout: Duration,
    ) -> Result<Option<String>, OperatorError> {
        let (keyspace, name) = self.table_name::<kula_schema::ShownName>(keyspace, table)?;
        check_may_be_dropped(&keyspace)?;
        let command = submitting(Command::DropTable { keyspace: keyspace.clone(), name: name.clone() });
        let change = self.change(command, |schema| schema.resolve(keyspace.as_str(), name.as_str()).is_err(), timeout);
        self.remove_from(&keyspace, timeout, change.map_ok(drop)).await
    }

    /// The name of a keyspace. An invalid name gets the error of a missing keyspace.
    fn keyspace_name(&self, keyspace: &str) -> Result<Name, OperatorError> {
        keyspace.parse().map_err(|_| OperatorError::UnknownKeyspace { keyspace: keyspace.into() })
    }

    fn table_name<T: std::str::FromStr>(&self, keyspace: &str, table: &str) -> Result<(Name, T), OperatorError> {
        let unknown = |_| OperatorError::UnknownTable { keyspace: keyspace.into(), table: table.into() };
        Ok((self.keyspace_name(keyspace)?, table.parse().map_err(unknown)?))
    }

    /// Asks the catalog for a change of the schema and waits for its answer. If the client's timeout is shorter than
    /// the catalog's, the client still learns whether the change is made here, and which live nodes have another
    /// schema.
    pub(crate) async fn change<T: Send + 'static>(
        &self,
        tell: impl FnOnce(&Catalog, Reply<Result<T, CatalogError>>) -> Result<(), MailboxError>,
        is_done: impl Fn(&Schema) -> bool,
        timeout: Duration,
    ) -> Result<T, OperatorError> {
        // The creator of an object gets permissions on it, so an earlier change must not pass for this one.
        let was_done = is_done(&self.parts.schema.load());
        let (reply, answer) = Reply::pair();
        tell(&self.parts.catalog, reply)?;
        if let Ok(made) = tokio::time::timeout(timeout, answer).await {
            return Ok(made.map_err(|_| OperatorError::Lost)??);
        }
        let schema = self.parts.schema.load();
        match self.lacking(&schema) {
            lacking if !was_done && is_done(&schema) && !lacking.is_empty() => {
                Err(OperatorError::NotEverywhere { lacking })
            }
            _ => Err(OperatorError::TimedOut),
        }
    }

    /// Names of live members whose schema differs from this node's.
    fn lacking(&self, schema: &Schema) -> Vec<String> {
        let (ring, membership) = (self.parts.ring.load(), self.parts.gossip.membership().load());
        let digest = schema.digest().0;
        let up = membership.up().filter(|(id, _)| *id != self.parts.me && ring.node(*id).is_some());
        up.filter(|(_, view)| !view.has_schema(digest)).map(|(id, _)| membership.name_of(id)).collect()
    }

    /// This node's own copy of a key, without its other replicas, and without repair.
    pub async fn replica_cell(
        &self,
        Target { keyspace, table, key }: Target,
        resolve_lww: bool,
        deadline: Mono,
    ) -> Result<ReplicaCell, OperatorError> {
        let parts = &self.parts;
        let table = parts.schema.load().resolve(&keyspace, &table).map_err(OperatorError::from)?;
        let key = row::stored_key(&table, key).map_err(|error| OperatorError::Key(Box::new(error)))?;
        let ring = parts.ring.load();
        self.check_owner(&ring, &table, &key)?;
        let now = parts.clock.wall();
        let fence = Fence::of(ring.version);
        let read = |wanted| ReplicaOp::Read(ReplicaRead::new(table.id, key.clone(), Slice::all(), wanted, now));
        let token = ring.token(&key);
        let mut partition = self.read_own(token, fence, read(Wanted::Data), deadline).await?;
        let shown = loop {
            let shown = shown_cell(&key, &partition, &table, now, resolve_lww).ok_or(OperatorError::Damaged)?;
            if shown.lacking.is_empty() {
                break shown;
            }
            let part = self.read_own(token, fence, read(Wanted::Part(shown.lacking.clone())), deadline).await?;
            if part.is_empty() {
                // The missing siblings were replaced meanwhile, so only the others are shown.
                break shown;
            }
            partition.join(part);
        };
        Ok(ReplicaCell {
            context: shown.seal(&ring, table.identity(), &key),
            digest: format!("{:032x}", partition.digest(None).0),
            found: shown.found,
        })
    }

    /// Reads from this node's own replica.
    pub(crate) async fn read_own(
        &self,
        token: Token,
        fence: Fence,
        op: ReplicaOp,
        deadline: Mono,
    ) -> Result<Partition, OperatorError> {
        let parts = &self.parts;
        let (reply, answer) = Reply::pair();
        let request = ReplicaRequest::new(fence, deadline, op, reply);
        let index = parts.replicas.index_of(token);
        parts.replicas.submit(index, vec![request]);
        let timeout = deadline.since(parts.clock.mono());
        let outcome = tokio::time::timeout(timeout, answer).await.map_err(|_| OperatorError::TimedOut)?;
        match outcome.map_err(|_| OperatorError::Lost)?? {
            Response::Data(partition) => Ok(partition),
            Response::Applied
            | Response::Page(_)
            | Response::Digest { .. }
            | Response::Range(_)
            | Response::Candidates(_)
            | Response::Aged(..)
            | Response::Sealed(_)
            | Response::OtherSeals(_) => {
                Err(OperatorError::Internal { what: "a read was not answered with data".into() })
            }
        }
    }

    /// Refuses a key that this node does not own.
    pub(crate) fn check_owner(&self, ring: &Ring, table: &Table, key: &PartitionKey) -> Result<(), OperatorError> {
        if let Some(sentence) = self.waits_for() {
            return Err(OperatorError::WaitingForRing { sentence });
        }
        let settings = ring.settings(&table.keyspace).cloned().unwrap_or_default();
        let owners = ring.preference_list(&settings, ring.token(key)).owners;
        if owners.contains(&self.parts.me) {
            return Ok(());
        }
        let names = owners.iter().filter_map(|&owner| ring.node(owner)).map(|node| node.name.clone());
        Err(OperatorError::NotAnOwner { node: self.parts.name.to_string(), owners: names.collect() })
    }
}

fn keyspace_view(shown: &str, ring: &Ring, schema: &Schema) -> Option<KeyspaceView> {
    let name = &schema.keyspace(shown)?.name;
    let settings = ring.settings(name).cloned().unwrap_or_default();
    Some(KeyspaceView {
        name: shown.to_string(),
        rf: replication_json(&settings.replication()),
        rf_planned: planned_replication(ring, name).map(replication_json),
        strategy: settings.strategy.class(),
        strategy_planned: planned_replication(ring, name).map(|planned| planned.strategy.class()),
        rf_effective: ring.rf_effective(&settings),
        mode: settings.mode.to_string(),
        read_repair: settings.read_repair.to_string(),
        hinted_handoff: settings.hinted_handoff,
        anti_entropy: settings.anti_entropy,
        tables: schema.tables_of(shown).map(|(shown, table)| table_view(shown, table)).collect(),
    })
}

fn replication_json(replication: &Replication) -> Value {
    if replication.rf_by_dc.is_empty() { replication.rf.into() } else { serde_json::json!(replication.rf_by_dc) }
}

/// The number of copies that a keyspace is to get, if that is planned or under way.
fn planned_replication<'a>(ring: &'a Ring, keyspace: &Name) -> Option<&'a Replication> {
    let staged = ring.staged.iter().find_map(|change| match change {
        StagedChange::Replicate { keyspace: of, replication } if of == keyspace => Some(replication),
        _ => None,
    });
    let next = ring.settings(keyspace).and_then(|settings| settings.next.as_ref());
    staged.or(next)
}

fn table_view(shown: &str, table: &Table) -> TableView {
    let columns = table.shown_columns().into_iter().map(|(name, column)| ColumnView {
        name: name.into(),
        ty: column.ty.to_string(),
        kind: match column.kind {
            ColumnKind::Regular => "regular",
            ColumnKind::Static => "static",
        },
    });
    let key = |column: &KeyColumn, order| KeyColumnView {
        name: column.name.as_str().into(),
        ty: column.ty.to_string(),
        order,
    };
    let order = |column: &KeyColumn| if column.order == Order::Ascending { "asc" } else { "desc" };
    let cdc = ("cdc", table.options.cdc_since().is_some().to_string());
    let audit = Some(table.options.audit()).filter(|level| *level != kula_schema::Audit::None);
    TableView {
        name: shown.to_string(),
        keyspace: table.keyspace.to_string(),
        id: table.id.to_string(),
        kind: table.kind.as_str(),
        options: table
            .settings()
            .words()
            .into_iter()
            .chain([cdc])
            .chain(audit.map(|it| ("audit", it.to_string())))
            .collect(),
        holds: if row::holds_rows(table) { "rows" } else { "values" },
        partition_key: table.partition_key.iter().map(|column| key(column, None)).collect(),
        clustering: table.clustering.iter().map(|column| key(column, Some(order(column)))).collect(),
        columns: columns.collect(),
    }
}
