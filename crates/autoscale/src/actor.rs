//! The shell of `autoscale`: a timer, the node's counters, other nodes' minutes → the machine → provisioner, ring and peers.

use crate::{
    AutoscaleConfig, Member, Minute, ProvisionerKind, RingView,
    decide::numbered,
    limits,
    machine::{ClusterView, Effect, Event, Machine, Step},
    messages::{AskMinutes, Measured, Pause, Report},
    provisioner::{self, ApiServer, Exec, Kubernetes, NodeTemplate, Process, Program, Provisioner, Systemd},
    signals::Counters,
    size::Size,
};
use actix::{
    fut::wrap_future,
    prelude::{Actor, ActorFutureExt, AsyncContext, Handler},
};
use kula_actor::{KulaContext, Lost, MailboxConfig, Message, OnPanic, Reply, Subscriber, child, supervised};
use kula_extension::{Connected, Extension, Node, RouteError, RouteRequest};
use kula_gossip::{Membership, PeerView, State};
use kula_operator::{CommitPlan, Operator, OperatorError, PlanChange};
use kula_placement::{Ring, StagedChange};
use kula_transport::{InboundBatch, TransportError};
use kula_types::{Mono, NodeId};
use kula_wire::Verb;
use serde_json::{Value, json};
use std::{collections::BTreeMap, rc::Rc, time::Duration};

/// Added to every node by a line in `crates/node/src/extensions.rs`.
pub const EXTENSION: Extension = Extension { name: "autoscale", connect };

pub struct AutoscaleActor {
    node: Node,
    config: AutoscaleConfig,
    machine: Machine,
    /// The provisioner; `None` if the autoscaler is off.
    provisioner: Option<Rc<dyn Provisioner>>,
    /// The time at which this process first saw each member in the ring.
    member_since: BTreeMap<NodeId, Mono>,
    /// The counters at the last full minute.
    counted: Option<(Mono, Counters)>,
    /// The last report that was sent to the other members.
    last_sent: Report,
}

/// Another member's answer to `AskMinutes`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct MinutesArrived {
    node: String,
    measured: Measured,
}

fn connect(node: &Node) -> Connected {
    let parts = node.clone();
    let factory = move || AutoscaleActor::new(parts.clone());
    let mailbox = MailboxConfig::default();
    let (handle, child) = child(&node.registry, "autoscale", mailbox, OnPanic::Restart, node.thread.clone(), factory);
    node.peers.register(AskMinutes::SERVICE, Subscriber::from(&handle));
    Connected { child, route: Some(Subscriber::from(&handle)) }
}

impl AutoscaleActor {
    fn new(node: Node) -> Self {
        let shown = node.operator.config();
        let config = AutoscaleConfig::of_shown(shown).unwrap_or_else(|error| {
            slog::error!(node.log, "the autoscaler is off, its configuration cannot be read: {error}"; "event" => "autoscale_off");
            AutoscaleConfig::default()
        });
        AutoscaleActor {
            machine: Machine::new(node.name.to_string(), config.clone()),
            provisioner: provisioner(&node, &config),
            member_since: BTreeMap::new(),
            node,
            config,
            counted: None,
            last_sent: Report::default(),
        }
    }

    fn tick(&mut self, ctx: &mut KulaContext<Self>) {
        ctx.run_later(limits::LOOK_EVERY, Self::tick);
        self.measure();
        if !self.config.size_file.is_empty() {
            self.step(Event::Sized(Size::read(&self.config.size_file)), ctx);
        }
        let mut seen = self.seen();
        seen.missing_founder = self
            .last_founder()
            .filter(|founder| seen.in_ring.is_empty() && !seen.waiting.values().any(|name| name == founder));
        if seen.acts.as_deref() == Some(&*self.node.name) {
            self.ask_others(ctx);
        }
        self.step(Event::Look(seen), ctx);
        self.report();
    }

    fn step(&mut self, event: Event, ctx: &mut KulaContext<Self>) {
        let (now, at) = (self.node.clock.mono(), self.node.clock.wall());
        if let Some(effect) = self.machine.step(now, at, event) {
            self.carry_out(effect, ctx);
        }
    }

    fn measure(&mut self) {
        let now = self.node.clock.mono();
        let is_early = |(at, _): &(Mono, Counters)| now.since(*at) < limits::MINUTE;
        if self.counted.as_ref().is_some_and(is_early) {
            return;
        }
        let counters = self.counters();
        if let Some((at, earlier)) = &self.counted {
            let minute = counters.minute_since(earlier, now.since(*at), cores(self.node.operator.config()));
            self.machine.step(now, self.node.clock.wall(), Event::Minute(minute));
        }
        self.counted = Some((now, counters));
    }

    fn counters(&self) -> Counters {
        let spent = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
        let seconds = Duration::from_secs(spent.tv_sec.try_into().unwrap_or(0));
        let data = shown_value(self.node.operator.config(), "node.data");
        // A file system that cannot be asked counts as full.
        let free = rustix::fs::statvfs(data).map_or(0, |space| space.f_bavail.saturating_mul(space.f_frsize));
        let mut counters = Counters::of_metrics(&self.node.operator.metrics());
        counters.cpu = seconds + Duration::from_nanos(spent.tv_nsec.try_into().unwrap_or(0));
        counters.free_bytes = free;
        counters
    }

    fn seen(&mut self) -> ClusterView {
        let (ring, membership) = (self.node.ring.load(), self.node.gossip.membership().load());
        let now = self.node.clock.mono();
        let since = |id: NodeId| self.member_since.get(&id).copied().unwrap_or(now);
        self.member_since = ring.nodes.iter().map(|node| (node.id, since(node.id))).collect();
        seen(&ring, &membership, self.node.id, now, &self.member_since)
    }

    /// The last of the pods that found the cluster, if this node is the first. A StatefulSet without `replicas` begins
    /// with that one pod.
    fn last_founder(&self) -> Option<String> {
        let set = self.config.statefulset.rsplit('/').next()?;
        let founders: u32 = shown_number(self.node.operator.config(), "join.expect")?;
        let is_first = self.config.provisioner == ProvisionerKind::Kubernetes && *self.node.name == format!("{set}-0");
        (is_first && founders > 1).then(|| format!("{set}-{}", founders - 1))
    }

    fn other_members(&self) -> Vec<(NodeId, String)> {
        let (ring, membership) = (self.node.ring.load(), self.node.gossip.membership().load());
        let is_up = |id: NodeId| id != self.node.id && membership.get(id).is_some_and(|view| view.state.is_up());
        ring.nodes.iter().filter(|node| is_up(node.id)).map(|node| (node.id, node.name.clone())).collect()
    }

    fn ask_others(&self, ctx: &KulaContext<Self>) {
        let deadline = self.node.clock.mono().after(limits::ASK_TIMEOUT);
        for (id, node) in self.other_members() {
            let handle = ctx.actor_ref().clone();
            let reply = Reply::new(move |answer: Result<Result<Measured, TransportError>, Lost>| {
                if let Ok(Ok(measured)) = answer {
                    // If the mailbox is full, the next look asks again.
                    drop(handle.tell(MinutesArrived { node, measured }));
                }
            });
            self.node.peers.ask(id, &AskMinutes { pause: self.machine.pause() }, deadline, reply);
        }
    }

    /// Sends the report to the other members, if this member acts and the report has changed.
    fn report(&mut self) {
        let report = self.machine.report();
        let is_news = Report { at: None, ..report.clone() } != Report { at: None, ..self.last_sent.clone() };
        if report.node != *self.node.name || !is_news {
            return;
        }
        if report.change != self.last_sent.change || report.problem != self.last_sent.problem {
            let (change, problem) = (report.change.as_deref().unwrap_or("nothing"), report.problem.as_deref());
            slog::info!(self.node.log, "{change}: {}", report.reason; "event" => "autoscale", "problem" => problem);
        }
        self.last_sent = report.clone();
        self.other_members().into_iter().for_each(|(id, _)| self.node.peers.tell(id, &self.last_sent));
    }

    fn carry_out(&self, effect: Effect, ctx: &mut KulaContext<Self>) {
        let (provisioner, operator, done) = (self.provisioner.clone(), self.node.operator.clone(), effect.clone());
        let outcome = async move {
            match (&effect, provisioner) {
                (Effect::Start { node }, Some(provisioner)) => {
                    provisioner::start(&*provisioner, node).await.map_err(|error| error.in_full())
                }
                (Effect::Stop { node, is_orderly: true }, Some(provisioner)) => {
                    provisioner::decommission(&*provisioner, node).await.map_err(|error| error.in_full())
                }
                (Effect::Stop { node, is_orderly: false }, Some(provisioner)) => {
                    provisioner::stop(&*provisioner, node).await.map_err(|error| error.in_full())
                }
                (Effect::Start { .. } | Effect::Stop { .. }, None) => Ok(()),
                (Effect::Commit { steps }, _) => commit(&operator, steps).await.map_err(|error| sentence(&error)),
                (Effect::Clear, _) => {
                    let cleared = operator.plan_change(PlanChange::Clear, limits::PLAN_TIMEOUT).await;
                    cleared.map(drop).map_err(|error| sentence(&error))
                }
            }
        };
        ctx.spawn(wrap_future::<_, Self>(outcome).map(|outcome, actor, ctx| {
            actor.step(Event::Ended { effect: done, outcome }, ctx);
            actor.report();
        }));
    }

    fn shown(&self) -> Value {
        let (report, measured, config) = (self.machine.report(), self.machine.measured(), self.machine.policy());
        let is_on = self.provisioner.is_some();
        let state = match report {
            _ if !is_on => "off",
            _ if measured.pause.is_paused => "paused",
            Report { change: Some(_), .. } => "changing",
            Report { .. } => "watching",
        };
        let off = "autoscale.provisioner is not set: no nodes are added, removed or replaced";
        let events = report.events.iter().rev().map(|event| json!({ "at": event.at.to_rfc3339(), "what": event.what }));
        json!({
            "node": &*self.node.name,
            "state": state,
            "acts": Some(&report.node).filter(|node| !node.is_empty()),
            "at": report.at.map(|at| at.to_rfc3339()),
            "change": report.change,
            "reason": if is_on { report.reason.as_str() } else { off },
            "problem": report.problem,
            "paused": measured.pause.is_paused,
            "events": events.collect::<Vec<_>>(),
            "policy": config,
            "minutes": measured.minutes.iter().map(shown_minute).collect::<Vec<_>>(),
        })
    }
}

/// A minute with the field names of a trace.
fn shown_minute(minute: &Minute) -> Value {
    let Minute { operations, cpu, p99_us, disk } = *minute;
    json!({ "operations": operations.round(), "cpu": rounded(cpu), "p99_us": p99_us.round(), "disk": rounded(disk) })
}

fn rounded(share: f64) -> f64 {
    (share * 1e4).round() / 1e4
}

/// The cores that the node is meant to use. A pod sees all cores of its host, whatever it has requested.
fn cores(config: &Value) -> usize {
    let of_host = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    shown_number(config, "node.threads").map_or(of_host, |threads| of_host.min(threads))
}

/// The ring and the nodes as `me` sees them.
fn seen(
    ring: &Ring,
    membership: &Membership,
    me: NodeId,
    now: Mono,
    member_since: &BTreeMap<NodeId, Mono>,
) -> ClusterView {
    let is_up = |id: NodeId| id == me || membership.get(id).is_some_and(|view| view.state.is_up());
    let down_for = |id: NodeId| match membership.get(id) {
        _ if id == me || ring.is_lost(id) => None,
        Some(PeerView { state: State::Down, since, .. }) => Some(now.since(*since)),
        Some(_) => None,
        // Gossip has not heard of the member, which may be a successor that was admitted a moment ago.
        None => member_since.get(&id).map(|since| now.since(*since)),
    };
    let (leaves, stays): (Vec<_>, Vec<_>) =
        ring.nodes.iter().partition(|node| ring.is_leaving(node.id) || ring.is_lost(node.id) || node.weight == 0);
    let member = |node: &kula_placement::RingNode| Member { name: node.name.clone(), down_for: down_for(node.id) };
    let name = |id: &NodeId| ring.node(*id).map_or_else(|| id.to_string(), |node| node.name.clone());
    let step = |change: &StagedChange| match change {
        StagedChange::Join { node } => Step::Join { node: node.name.clone() },
        StagedChange::Leave { node } => Step::Leave { node: name(node) },
        StagedChange::Replace { old, new } => Step::Replace { node: name(old), by: new.name.clone() },
        StagedChange::Remove { .. }
        | StagedChange::Weight { .. }
        | StagedChange::Move { .. }
        | StagedChange::Replicate { .. }
        | StagedChange::Partitions { .. } => Step::Other,
    };
    let waits = |(id, view): (NodeId, &PeerView)| ring.node(id).is_none().then(|| (id, view.introduction.name.clone()));
    // New nodes may be modelled on the acting member, and must have weight.
    let may_act = |id: NodeId| ring.node(id).is_some_and(|node| node.weight > 0);
    let is_healthy = ring.nodes.iter().all(|node| is_up(node.id) && !ring.is_lost(node.id));
    ClusterView {
        acts: acting(ring.voters().iter().filter(|id| is_up(**id) && may_act(**id)).map(name)),
        ring: RingView {
            members: stays.into_iter().map(member).collect(),
            uncounted: leaves.into_iter().map(member).collect(),
            copies: ring.keyspaces.values().map(|settings| settings.rf).max().unwrap_or(1),
            datacentres: ring.datacentres_in_use(),
            is_moving: ring.transfer.is_some(),
            // A replacement would resume a transfer that an operator has paused.
            replaces_while_moving: ring.transfer.iter().all(|transfer| !transfer.is_paused),
            rested: Duration::ZERO,
        },
        in_ring: ring.nodes.iter().map(|node| (node.id, node.name.clone())).collect::<BTreeMap<_, _>>(),
        handing_over: ring.nodes.iter().map(|node| node.id).filter(|id| is_healthy && ring.is_leaving(*id)).collect(),
        waiting: membership.up().filter_map(waits).collect(),
        planned: ring.staged.iter().map(step).collect(),
        is_behind: membership.up().any(|(_, view)| view.ring_version() > ring.version),
        missing_founder: None,
    }
}

/// The one of the members that are `up` which acts. That with the lowest number is removed last, so it sees all others
/// leave.
fn acting(up: impl Iterator<Item = String>) -> Option<String> {
    up.min_by(|one, other| numbered(one).cmp(&numbered(other)))
}

/// Plans the steps and commits them, unless the ring changes in between: then another member was faster.
async fn commit(operator: &Operator, steps: &[Step]) -> Result<(), OperatorError> {
    let mut version = None;
    for step in steps {
        let change = match step.clone() {
            Step::Join { node } => PlanChange::Join { node },
            Step::Leave { node } => PlanChange::Leave { node },
            Step::Replace { node, by } => PlanChange::Replace { node, with: Some(by) },
            Step::Other => continue,
        };
        version = Some(operator.plan_change(change, limits::PLAN_TIMEOUT).await?.version);
    }
    let Some(version) = version else { return Ok(()) };
    operator.commit_plan(CommitPlan { version, accept_loss: false }, limits::PLAN_TIMEOUT).await?;
    operator.report_own(format!("the autoscaler commits the plan of ring {version}"));
    Ok(())
}

fn sentence(error: &OperatorError) -> String {
    match error {
        OperatorError::PlanConflict { why, next } => format!("{why}; next: {next}"),
        other => format!("the ring does not take the change: {other}; next: kula plan show"),
    }
}

fn provisioner(node: &Node, config: &AutoscaleConfig) -> Option<Rc<dyn Provisioner>> {
    Some(match config.provisioner {
        ProvisionerKind::None => return None,
        ProvisionerKind::Process => Rc::new(process(node)),
        ProvisionerKind::Systemd => {
            Rc::new(Systemd { systemctl: Program::new("systemctl"), unit: config.unit.clone() })
        }
        ProvisionerKind::Kubernetes => {
            Rc::new(Kubernetes { api: ApiServer::in_cluster(), statefulset: config.statefulset.clone() })
        }
        ProvisionerKind::Exec => Rc::new(Exec { program: Program::new(&config.program) }),
    })
}

fn process(node: &Node) -> Process {
    let (shown, ring) = (node.operator.config(), node.ring.clone());
    let model = NodeTemplate {
        program: std::env::current_exe().unwrap_or_else(|_| "kula".into()),
        words: std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect(),
        name: node.name.to_string(),
        address: shown_value(shown, "listen.address").into(),
        data: shown_value(shown, "node.data").into(),
    };
    let seeds = move || ring.load().nodes.iter().map(|node| node.address.clone()).collect();
    Process { model, seeds: Box::new(seeds) }
}

/// A value of the node's configuration, as `/v1/config` shows it.
fn shown_value<'a>(shown: &'a Value, key: &str) -> &'a str {
    let entry = shown.as_array().into_iter().flatten().find(|entry| entry["key"] == key);
    entry.and_then(|entry| entry["value"].as_str()).unwrap_or_default()
}

/// A number of that configuration, which shows some as text.
fn shown_number<T: std::str::FromStr>(shown: &Value, key: &str) -> Option<T> {
    let value = &shown.as_array()?.iter().find(|entry| entry["key"] == key)?["value"];
    value.as_str().map_or_else(|| value.to_string(), str::to_owned).parse().ok()
}

impl Actor for AutoscaleActor {
    type Context = KulaContext<Self>;

    /// Without a provisioner the actor only answers.
    fn started(&mut self, ctx: &mut Self::Context) {
        if self.provisioner.is_some() {
            ctx.run_later(limits::LOOK_EVERY, Self::tick);
        }
    }
}

supervised!(AutoscaleActor);

impl Handler<MinutesArrived> for AutoscaleActor {
    type Result = ();

    fn handle(&mut self, MinutesArrived { node, measured }: MinutesArrived, ctx: &mut Self::Context) {
        self.step(Event::Measured { node, measured }, ctx);
    }
}

impl Handler<InboundBatch> for AutoscaleActor {
    type Result = ();

    fn handle(&mut self, InboundBatch { frames }: InboundBatch, ctx: &mut Self::Context) {
        for inbound in frames {
            if let Ok(AskMinutes { pause }) = inbound.read() {
                self.step(Event::Paused(pause), ctx);
                inbound.reply_of::<AskMinutes>().send(self.machine.measured());
            } else if let Ok(pause) = inbound.read::<Pause>() {
                self.step(Event::Paused(pause), ctx);
            } else if let Ok(report) = inbound.read::<Report>() {
                self.step(Event::Reported(report), ctx);
            }
        }
    }
}

impl Handler<RouteRequest> for AutoscaleActor {
    type Result = ();

    /// `POST ?paused=true` pauses all nodes, `?paused=false` lets them go on.
    fn handle(&mut self, request: RouteRequest, ctx: &mut Self::Context) {
        let RouteRequest { is_command, query, reply, .. } = request;
        let refuse = |accepts: &str| Err(RouteError::Query { accepts: accepts.into() });
        if is_command {
            if self.provisioner.is_none() {
                return reply.send(refuse("the autoscaler is off: autoscale.provisioner turns it on"));
            }
            let Some(Ok(is_paused)) = query.get("paused").map(|paused| paused.parse()) else {
                return reply.send(refuse("a command says paused=true or paused=false"));
            };
            let pause = Pause { since: Some(self.node.clock.wall()), is_paused };
            self.step(Event::Paused(pause), ctx);
            self.other_members().into_iter().for_each(|(id, _)| self.node.peers.tell(id, &pause));
        } else if !query.is_empty() {
            return reply.send(refuse("autoscale takes no parameters"));
        }
        reply.send(Ok(self.shown()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_placement::{KeyspaceSettings, Partitioner, RingContextKey, RingNode, Secret};

    fn id<T: serde::de::DeserializeOwned>(number: u32) -> T {
        serde_json::from_value(json!(format!("{number:08x}-0000-4000-8000-000000000000"))).unwrap()
    }

    /// Five members, of which n1 has weight 0.
    fn ring() -> Ring {
        let node = |number: u32| {
            let (name, address) = (format!("n{number}"), format!("127.0.0.{number}:7000"));
            RingNode { id: id(number), name, address, dc: "dc1".into(), rack: "r1".into(), weight: (number > 1).into() }
        };
        let key = RingContextKey { id: 1, secret: Secret::new([7; 32]), retired: None };
        let first =
            Ring::first(id(9), "test".into(), Partitioner::Murmur3, 16, (1..=5).map(node).collect(), key).unwrap();
        let mut facts = first.facts().clone();
        facts.keyspaces.insert("kv".parse().unwrap(), KeyspaceSettings::default());
        Ring::new(facts).unwrap()
    }

    /// The view of a member that hears no other.
    fn seen_by(number: u32, ring: &Ring) -> ClusterView {
        let membership = Membership { me: id(number), cut_off: false, lacks_roles_of: None, nodes: Default::default() };
        seen(ring, &membership, id(number), Mono::default(), &BTreeMap::new())
    }

    #[test]
    fn a_member_of_weight_0_neither_counts_nor_acts() {
        let view = seen_by(1, &ring());
        assert_eq!((view.ring.members.len(), view.ring.uncounted[0].name.as_str(), view.acts), (4, "n1", None));
        assert_eq!(seen_by(2, &ring()).acts.as_deref(), Some("n2"));
    }

    #[test]
    fn no_member_is_replaced_while_a_transfer_is_paused() {
        let moving = ring().with_staged(StagedChange::Leave { node: id(5) }).unwrap().begin_transfer(false).unwrap();
        let paused = moving.with_pause(true).unwrap().unwrap();
        assert_eq!([moving, paused].map(|ring| seen_by(2, &ring).ring.can_replace()), [true, false]);
    }
}
