//! The shell of `access`: changes, peers and a timer → the stored roles and the machine → peers and the published `Rights`.
//!
//! Roles are synced inside the handler, so the actor runs on a thread where nothing urgent waits. A panic fences the node.

mod forgetting;
pub(crate) mod passwords;

use crate::{
    Access, AccessError, Change, ChangeContext, PasswordHash, Principal, Rights, Roles, form,
    handle::{Audit, HasSchemaOfMajority, Published, Report},
    limits,
    machine::{FOR_EVER, Finished, Machine, Member, MemberAnswer, Members, Question},
};
use actix::prelude::{Actor, AsyncContext, Handler};
use bytes::Bytes;
use kula_actor::{
    ActorRef, ActorThread, ChildSpec, KulaContext, Lost, MailboxConfig, Message, OnPanic, Registry, Reply, Snapshot,
    Subscriber, child, supervised,
};
use kula_catalog::{CatalogActor, SchemaChanged, SchemaHandle};
use kula_clock::{Clock, Entropy, EntropyError};
use kula_disk::Disk;
use kula_gossip::Gossip;
use kula_lattice::Join;
use kula_ring::RingHandle;
use kula_transport::{Inbound, InboundBatch, LinkEvent, Peers, TransportError};
use kula_types::{Mono, Overload};
use kula_wire::{
    Blob, Service,
    verbs::access::{CompareRoles, ComparedRoles, WouldForget},
};
use std::sync::Arc;

/// The settings of a node with roles.
pub struct AccessConfig {
    /// Whether a node that cannot know of revocations serves by the roles that it has.
    pub serves_when_cut_off: bool,
    /// The thread of `access/passwords`.
    pub thread: ActorThread,
}

/// The parts of a node that `access` needs.
pub struct Spawn {
    /// `None` if clients of this node do not log in.
    pub config: Option<AccessConfig>,
    /// The roles that `form::load` returned.
    pub roles: Roles,
    pub disk: Arc<dyn Disk>,
    /// Whether the node has begun a restore and not finished it.
    pub is_restoring: fn(&dyn Disk) -> bool,
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    pub ring: RingHandle,
    pub schema: SchemaHandle,
    pub catalog: ActorRef<CatalogActor>,
    pub gossip: Gossip,
    pub peers: Peers,
    pub report: Report,
    pub has_schema_of_majority: HasSchemaOfMajority,
    pub thread: ActorThread,
    pub log: slog::Logger,
}

/// The handles of the actor.
pub struct AccessHandles {
    /// `None` if clients of this node do not log in.
    pub access: Option<Access>,
    pub store: RoleStore,
}

/// The stored roles, which a node has also if its clients do not log in.
#[derive(Clone)]
pub struct RoleStore(ActorRef<AccessActor>);

#[derive(Message)]
#[rtype(result = "()")]
struct JoinRoles {
    restored: Roles,
    reply: Reply<bool>,
}

#[derive(Message)]
#[rtype(result = "()")]
struct GetRoles {
    reply: Reply<Bytes>,
}

impl RoleStore {
    /// The roles in force, in their stored form.
    pub async fn encoded(&self) -> Result<Bytes, kula_actor::Lost> {
        let (reply, roles) = Reply::pair();
        drop(self.0.tell(GetRoles { reply }));
        roles.await
    }

    /// Joins the roles of a backup into this node's. Returns whether the result is durable.
    pub async fn join(&self, roles: &Roles) -> bool {
        let (reply, is_stored) = Reply::pair();
        drop(self.0.tell_forced(JoinRoles { restored: roles.clone(), reply }));
        is_stored.await == Ok(true)
    }
}

type ChangeReply = Reply<Result<(), AccessError>>;

pub(crate) struct AccessActor {
    parts: Parts,
    machine: Machine<ChangeReply>,
    state: State,
    /// False while the disk refuses roles that came from a peer. They are in force, and confirmed to nobody.
    is_stored: bool,
    pruned: forgetting::Pruned,
}

/// The roles in force.
#[derive(Clone)]
struct State {
    roles: Roles,
    encoded: Bytes,
    digest: u128,
}

#[derive(Clone)]
struct Parts {
    /// Whether this node's clients log in. Otherwise the actor only answers other nodes, so that roles can be turned on
    /// node by node.
    is_on: bool,
    serves_when_cut_off: bool,
    disk: Arc<dyn Disk>,
    is_restoring: fn(&dyn Disk) -> bool,
    clock: Arc<dyn Clock>,
    ring: RingHandle,
    schema: SchemaHandle,
    gossip: Gossip,
    peers: Peers,
    published: Published,
    audit: Arc<Audit>,
    log: slog::Logger,
}

/// Makes a change, and answers when the other nodes have it.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct MakeChange {
    pub by: Arc<Principal>,
    pub change: Change,
    pub hash: Option<PasswordHash>,
    pub deadline: Mono,
    pub reply: ChangeReply,
}

#[derive(Debug, Message)]
#[rtype(result = "()")]
struct Compared {
    question: Question,
    /// The digest that the question had.
    digest: u128,
    answer: Option<ComparedRoles>,
}

/// Creates the actors, and the handle for front ends if their clients log in. Call it before the actors run.
pub fn spawn(spawn: Spawn, registry: &Registry) -> Result<(AccessHandles, Vec<ChildSpec>), EntropyError> {
    let Spawn {
        config,
        roles,
        disk,
        is_restoring,
        clock,
        entropy,
        ring,
        schema,
        catalog,
        gossip,
        peers,
        report,
        has_schema_of_majority,
        thread,
        log,
    } = spawn;
    let serves_when_cut_off = config.as_ref().is_some_and(|config| config.serves_when_cut_off);
    let published = Published {
        rights: Snapshot::new(Arc::new(Rights::new(&roles, &schema.load(), None))),
        lease: Snapshot::new(Arc::default()),
    };
    let (is_on, audit) = (config.is_some(), Arc::new(Audit::new(report, registry)));
    let parts = Parts {
        is_on,
        serves_when_cut_off,
        disk,
        is_restoring,
        clock,
        ring,
        schema,
        gossip,
        peers,
        published,
        audit,
        log,
    };
    let (own, state) = (parts.clone(), State::of(roles));
    let factory = move || AccessActor {
        parts: own.clone(),
        machine: Machine::new(),
        state: state.clone(),
        is_stored: true,
        pruned: Default::default(),
    };
    let (actor, spec) =
        child(registry, "access", MailboxConfig { cap: limits::MAILBOX }, OnPanic::Fence, thread, factory);
    parts.peers.register(Service::Access, Subscriber::from(&actor));
    let store = RoleStore(actor.clone());
    let Some(config) = config else { return Ok((AccessHandles { access: None, store }, vec![spec])) };
    parts.peers.listen(Subscriber::from(&actor));
    let subscribed = catalog.tell(kula_catalog::Subscribe(Subscriber::from(&actor)));
    assert!(subscribed.is_ok(), "a catalog that does not run yet takes a message");
    let (passwords, passwords_spec) = passwords::spawn(entropy, config.thread, registry)?;
    let access =
        Access::new(parts.published, parts.audit, parts.clock, actor, passwords, parts.schema, has_schema_of_majority);
    Ok((AccessHandles { access: Some(access), store }, vec![spec, passwords_spec]))
}

impl State {
    fn of(roles: Roles) -> State {
        let encoded = Bytes::from(form::encode(&roles));
        State { roles, digest: form::digest(&encoded), encoded }
    }

    /// The size that the limits count. Stamps are left out, so that an upgrade takes no room away.
    fn bytes(&self) -> usize {
        self.encoded.len() - form::stamp_bytes(&self.roles)
    }
}

impl AccessActor {
    /// Stores a change of this node, and then puts it in force.
    fn change(&mut self, by: &Principal, change: &Change, hash: Option<PasswordHash>) -> Result<(), AccessError> {
        let waiting = self.machine.waiting_count();
        if waiting >= limits::CHANGES_WAITING_MAX {
            return Err(AccessError::Overloaded(Overload::count(
                &"access".into(),
                waiting,
                limits::CHANGES_WAITING_MAX,
            )));
        }
        let (rights, schema) = (self.parts.published.rights.load(), self.parts.schema.load());
        let by = rights.current(by)?;
        change.check(by, &rights)?;
        let mut roles = self.state.roles.clone();
        let (me, now) = (self.parts.peers.me().node, self.parts.clock.wall());
        let is_sha_crypt =
            hash.as_ref().is_some_and(|hash| matches!(hash.function, crate::password::Function::ShaCrypt { .. }));
        if is_sha_crypt && !self.parts.ring.load().reads_sha_crypt() {
            return Err(AccessError::invalid(
                "a $6$ hash needs a newer cluster format; run `kula upgrade finalize` first",
            ));
        }
        change.apply(&mut roles, ChangeContext { me, now, schema: &schema, by, hash })?;
        let next = self.stamped(roles);
        let entries = |roles: &Roles| roles.iter().map(|(_, _, role)| role.grants.len()).sum::<usize>();
        let granted =
            |roles: &Roles| roles.iter().flat_map(|(_, _, role)| role.grants.values()).filter(|it| it.is_set()).count();
        let (before, after) = (&self.state.roles, &next.roles);
        let bytes_max = match change {
            // Revocations of what was never granted must leave room for those that take something away.
            Change::Revoke { .. } if entries(after) > entries(before) && granted(after) == granted(before) => {
                limits::ADDED_BYTES_MAX
            }
            Change::Create { .. } | Change::Grant { .. } | Change::Created { .. } => limits::ADDED_BYTES_MAX,
            Change::Alter { .. } | Change::Revoke { .. } | Change::Drop { .. } => 2 * limits::ADDED_BYTES_MAX,
        };
        if next.bytes() > bytes_max.max(self.state.bytes()) {
            return Err(AccessError::invalid("roles and grants take all the room there is for them; drop some roles"));
        }
        form::store(&*self.parts.disk, &next.encoded).map_err(|error| AccessError::Disk { why: error.to_string() })?;
        self.is_stored = true;
        let percent =
            (100 * next.bytes() / limits::ADDED_BYTES_MAX).max(100 * next.roles.iter().count() / limits::ROLES_MAX);
        if percent >= limits::WARNED_PERCENT && next.bytes() > self.state.bytes() {
            slog::warn!(self.parts.log, "roles and grants have reached {percent} % of their limit"; "event" => "roles_nearly_full");
        }
        self.put_in_force(next);
        Ok(())
    }

    /// The state after this node has changed its roles to `roles`.
    fn stamped(&self, mut roles: Roles) -> State {
        roles.stamp_added(&self.state.roles, self.parts.clock.wall());
        State::of(roles)
    }

    /// Joins a peer's roles. They are in force even if the disk refuses them, because they may revoke something. `None` if
    /// they cannot be read.
    fn join(&mut self, Blob(encoded): &Blob) -> Option<()> {
        let mut roles = form::decode(encoded)?;
        roles.join(self.state.roles.clone());
        self.adopt(State::of(roles))
    }

    /// `None` if the roles are too large to be sent.
    fn adopt(&mut self, next: State) -> Option<()> {
        if next.encoded.len() > kula_wire::limits::BODY_BYTES_MAX {
            return None;
        }
        if next.digest != self.state.digest {
            self.put_in_force(next);
            self.store();
        }
        Some(())
    }

    fn store(&mut self) {
        let stored = form::store(&*self.parts.disk, &self.state.encoded);
        if let (Err(error), true) = (&stored, self.is_stored) {
            slog::warn!(self.parts.log, "the roles cannot be stored: {error}"; "event" => "roles_not_stored");
        }
        self.is_stored = stored.is_ok();
    }

    fn put_in_force(&mut self, next: State) {
        self.state = next;
        self.machine.changed();
        self.publish();
    }

    fn publish(&self) {
        let rights = &self.parts.published.rights;
        rights.store(Arc::new(Rights::new(&self.state.roles, &self.parts.schema.load(), Some(&rights.load()))));
    }

    /// Answers a peer's question. The dropped reply tells a peer whose roles are not stored here.
    fn compare(&mut self, inbound: Inbound) {
        if let Ok(theirs) = inbound.read::<WouldForget>() {
            return inbound.reply_of::<WouldForget>().send(self.would_forget().is_some_and(|(own, _)| own == theirs));
        }
        let Ok(CompareRoles { digest, roles }) = inbound.read() else { return };
        if !self.is_stored {
            self.store();
        }
        if roles.is_none_or(|roles| self.join(&roles).is_some()) && self.is_stored {
            let roles = (self.state.digest != digest).then(|| Blob(self.state.encoded.clone()));
            inbound.reply_of::<CompareRoles>().send(ComparedRoles { digest: self.state.digest, roles });
        }
    }

    fn members(&self) -> Members {
        let (ring, membership) = (self.parts.ring.load(), self.parts.gossip.membership().load());
        let (live, me) = (kula_catalog::live(&ring, &membership), self.parts.peers.me().node);
        let others = ring.nodes.iter().filter(|node| node.id != me);
        let others =
            others.map(|node| Member { id: node.id, name: node.name.clone(), is_live: live.contains_key(&node.id) });
        Members { has_me: ring.version > 0 && ring.node(me).is_some(), others: others.collect() }
    }

    /// Begins the comparisons that are due, publishes the lease, and answers the changes whose wait is over.
    fn advance(&mut self, ctx: &mut KulaContext<Self>) {
        let (now, members) = (self.parts.clock.mono(), self.members());
        self.machine.questions(now, &members).into_iter().for_each(|question| self.ask(question, now, ctx));
        let lease = if self.parts.serves_when_cut_off { FOR_EVER } else { self.machine.lease(&members) };
        self.parts.published.lease.store(Arc::new(lease));
        for Finished { waiter, lacking } in self.machine.finished(now, &members) {
            waiter.send(if lacking.is_empty() { Ok(()) } else { Err(AccessError::NotEverywhere { lacking }) });
        }
    }

    fn ask(&self, question: Question, now: Mono, ctx: &KulaContext<Self>) {
        let (me, digest) = (ctx.actor_ref().clone(), self.state.digest);
        let reply = Reply::new(move |answer: Result<Result<ComparedRoles, TransportError>, Lost>| {
            // Forced, because the machine awaits one answer of each member. Fails only while the node stops.
            drop(me.tell_forced(Compared { question, digest, answer: answer.ok().and_then(Result::ok) }));
        });
        let roles = question.has_roles.then(|| Blob(self.state.encoded.clone()));
        self.parts.peers.ask(question.to, &CompareRoles { digest, roles }, now.after(limits::COMPARE_TIMEOUT), reply);
    }

    fn tick(&mut self, ctx: &mut KulaContext<Self>) {
        ctx.run_later(self.parts.clock.mono().until_tick(limits::TICK), Self::tick);
        self.advance(ctx);
        self.parts.audit.summarise(self.parts.clock.mono());
    }
}

impl Actor for AccessActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if self.parts.is_on {
            self.tick(ctx);
            self.forget(ctx);
        }
    }
}

supervised!(AccessActor);

impl Handler<MakeChange> for AccessActor {
    type Result = ();

    fn handle(&mut self, MakeChange { by, change, hash, deadline, reply }: MakeChange, ctx: &mut Self::Context) {
        match self.change(&by, &change, hash) {
            Ok(()) => self.machine.wait(reply, deadline),
            Err(error) => reply.send(Err(error)),
        }
        self.advance(ctx);
    }
}

impl Handler<JoinRoles> for AccessActor {
    type Result = ();

    fn handle(&mut self, JoinRoles { restored, reply }: JoinRoles, _: &mut Self::Context) {
        if !self.is_stored {
            self.store();
        }
        let mut roles = self.state.roles.clone();
        roles.add_restored(restored);
        reply.send(self.adopt(self.stamped(roles)).is_some() && self.is_stored);
    }
}

impl Handler<GetRoles> for AccessActor {
    type Result = ();

    fn handle(&mut self, GetRoles { reply }: GetRoles, _: &mut Self::Context) {
        reply.send(self.state.encoded.clone());
    }
}

impl Handler<Compared> for AccessActor {
    type Result = ();

    fn handle(&mut self, Compared { question, digest, answer }: Compared, ctx: &mut Self::Context) {
        let joined = answer.filter(|answer| match &answer.roles {
            Some(roles) => self.join(roles).is_some(),
            None => answer.digest == digest,
        });
        let answer = joined.map(|theirs| MemberAnswer {
            is_as_asked: theirs.digest == digest,
            is_same: theirs.digest == self.state.digest,
        });
        self.machine.answered(self.parts.clock.mono(), question, answer);
        // Each advance looks at all members, so an answer that changes nothing waits for the next tick.
        let has_lease = self.parts.clock.mono().after(limits::COMPARE_TIMEOUT) < **self.parts.published.lease.peek();
        if answer.is_some_and(|answer| !answer.is_same || !has_lease || self.machine.waiting_count() > 0) {
            self.advance(ctx);
        }
    }
}

impl Handler<InboundBatch> for AccessActor {
    type Result = ();

    fn handle(&mut self, InboundBatch { frames }: InboundBatch, _: &mut Self::Context) {
        frames.into_iter().for_each(|inbound| self.compare(inbound));
    }
}

impl Handler<LinkEvent> for AccessActor {
    type Result = ();

    fn handle(&mut self, event: LinkEvent, ctx: &mut Self::Context) {
        self.machine.linked(event.node());
        self.advance(ctx);
    }
}

impl Handler<SchemaChanged> for AccessActor {
    type Result = ();

    /// Grants end with their keyspace or table, and may arrive before it.
    fn handle(&mut self, _: SchemaChanged, _: &mut Self::Context) {
        self.publish();
    }
}
