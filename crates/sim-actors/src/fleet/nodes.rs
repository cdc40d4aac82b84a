//! The machines of a fleet, and what an operator or a client does with them. The nodes have default settings, roles and one thread.

use super::{
    Checked, insist,
    net::{Interface, Network},
    text,
};
use crate::{
    clock::{HostClock, Wall},
    cluster::PEER_PORT,
    host::Handles,
    security,
    story::Story,
};
use kula_access::{Change, Password, RoleOptions};
use kula_clock::{Random, SeededEntropy};
use kula_cql_protocol::client::{self, Client, Options};
use kula_disk::{SimDisk, Survivors};
use kula_extension::{Feed, FeedOptions};
use kula_net::Net;
use kula_node::{
    StartError, StartOptions, Threads, World, assemble,
    config::{Config, Loaded},
};
use kula_operator::{CommitPlan, PlanChange};
use kula_placement::Ring;
use kula_tls::Login;
use std::{cell::RefCell, collections::BTreeMap, net::Ipv4Addr, rc::Rc, sync::Arc, time::Duration};
use tokio::{
    task::{JoinHandle, LocalSet, spawn_local},
    time::{Instant, sleep},
};

/// Machine `i` stands in rack `i % RACKS`. The first machine of each rack is a seed.
pub const RACKS: usize = 3;
pub const KEYSPACE: &str = "a";
/// The name and the password of the clients' role.
const ROLE: &str = "simulated";
const CQL_PORT: u16 = 9042;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest time for a start or a command, with all its attempts.
pub const STEP_WITHIN: Duration = Duration::from_secs(30);
const TRANSFER_WITHIN: Duration = Duration::from_secs(120);

pub struct Fleet {
    founders: usize,
    /// The interval of the seal's rounds; None for the default.
    pub seal_every: Option<Duration>,
    pub network: Network,
    pub random: RefCell<Random>,
    pub began: Instant,
    story: Story,
    disks: RefCell<BTreeMap<usize, SimDisk>>,
    processes: RefCell<BTreeMap<usize, Process>>,
    /// The first error with which a node ended by itself.
    failure: Rc<RefCell<Option<String>>>,
}

struct Process {
    /// The task that owns all tasks of the node.
    task: JoinHandle<()>,
    handles: Rc<RefCell<Option<Handles>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Death {
    Kill,
    /// The connections stay open, and what was not synced is gone.
    PowerLoss,
    /// The machine loses power, and its next start finds an empty disk.
    LostDisk,
}

pub fn name(machine: usize) -> String {
    format!("n{}", machine + 1)
}

impl Fleet {
    pub fn new(founders: usize, seed: u64, story: Story) -> Fleet {
        Fleet {
            founders,
            seal_every: None,
            network: Network::default(),
            random: RefCell::new(Random::new(seed)),
            began: Instant::now(),
            story,
            disks: RefCell::default(),
            processes: RefCell::default(),
            failure: Rc::default(),
        }
    }

    /// Starts the founders, and creates the table `a.t` with three copies, an index and a change feed.
    pub async fn form(&self) -> Checked {
        for machine in 0..self.founders {
            self.start(machine);
            let pause = self.random.borrow_mut().next() % 10;
            sleep(Duration::from_millis(pause)).await;
        }
        self.await_service().await?;
        let password = Some(Some(Password::new(ROLE.as_bytes()).map_err(text)?));
        let options = RoleOptions { login: Some(true), superuser: Some(true), password, ..RoleOptions::default() };
        let role = ROLE.parse().map_err(text)?;
        // The lease of the roles begins a tick after the ring.
        sleep(Duration::from_secs(1)).await;
        security::change(&self.handles(0)?, Change::Create { role, options }).await.map_err(text)?;
        let client = self.client(0).await?;
        query(&client, "CREATE KEYSPACE a WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3}").await?;
        query(&client, "CREATE TABLE a.t (k int PRIMARY KEY, w int) WITH cdc = true").await?;
        query(&client, "CREATE INDEX ON a.t (w)").await.map(drop)
    }

    pub fn say(&self, line: String) {
        self.story.line(self.began.elapsed(), || format!("nemesis: {line}"));
    }

    fn interface(&self, machine: usize) -> Interface {
        let host = u32::try_from(machine).unwrap_or_default() + 1;
        Interface { network: self.network.clone(), address: Ipv4Addr::from_bits(10 << 24 | host).into() }
    }

    fn config(&self, machine: usize) -> Config {
        let mut config = Config { cluster: "simulated".into(), ..Config::default() };
        (config.node.name, config.node.dc) = (name(machine), "dc1".into());
        config.node.rack = format!("r{}", machine % RACKS + 1);
        (config.node.threads, config.storage.shards, config.actors.coordinator.instances) = (1, Some(1), Some(1));
        config.listen.address = self.interface(machine).address;
        (config.listen.peer, config.listen.cql) = (PEER_PORT, CQL_PORT);
        config.join.expect = u32::try_from(self.founders).ok();
        config.join.seeds = (0..RACKS).map(|seed| format!("{}:{PEER_PORT}", self.interface(seed).address)).collect();
        config.repair.seal_every = self.seal_every.or(config.repair.seal_every);
        config.auth.roles = true;
        config
    }

    /// Starts a node, unless it runs.
    pub fn start(&self, machine: usize) {
        if self.processes.borrow().contains_key(&machine) {
            return;
        }
        self.say(format!("{} is started", name(machine)));
        let (seed, began) = (self.random.borrow_mut().next(), self.began);
        self.interface(machine).set_silent(false);
        let world = World {
            disk: Arc::new(self.disks.borrow_mut().entry(machine).or_insert_with(|| SimDisk::new(seed)).clone()),
            net: Arc::new(self.interface(machine)),
            clock: Arc::new(HostClock::at(began.elapsed(), Wall::default())),
            entropy: Arc::new(SeededEntropy::new(seed)),
            threads: Threads::shared(),
        };
        let (config, log) = (self.config(machine), self.story.logger_with(&name(machine), move || began.elapsed()));
        let handles: Rc<RefCell<Option<Handles>>> = Rc::default();
        let (shown, failure) = (handles.clone(), self.failure.clone());
        let task = spawn_local(async move {
            let tasks = LocalSet::new();
            let life = tasks.spawn_local(Box::pin(live(config, world, log, shown)));
            if let Err(why) = tasks.run_until(life).await.map_err(text).and_then(|ended| ended.map_err(text)) {
                failure.borrow_mut().get_or_insert(format!("{} has ended: {why}", name(machine)));
            }
        });
        self.processes.borrow_mut().insert(machine, Process { task, handles });
    }

    /// Ends a node at once. Its tasks are gone before time passes.
    pub fn end(&self, machine: usize, death: Death) {
        self.say(format!("{death:?} of {}", name(machine)));
        self.interface(machine).set_silent(death != Death::Kill);
        if let Some(process) = self.processes.borrow_mut().remove(&machine) {
            process.task.abort();
        }
        let mut disks = self.disks.borrow_mut();
        let left = disks.remove(&machine).and_then(|disk| match death {
            Death::Kill => Some(disk.crash(Survivors::All)),
            Death::PowerLoss => Some(disk.crash(Survivors::None)),
            Death::LostDisk => None,
        });
        disks.extend(left.map(|disk| (machine, disk)));
    }

    pub fn running(&self) -> Vec<usize> {
        let processes = self.processes.borrow();
        processes.iter().filter(|(_, process)| !process.task.is_finished()).map(|(machine, _)| *machine).collect()
    }

    /// The handles of a running node. Once any node has failed, its error comes instead and ends the scenario.
    pub fn handles(&self, machine: usize) -> Checked<Handles> {
        self.failure.borrow().clone().map_or(Ok(()), Err)?;
        let handles = self.processes.borrow().get(&machine).and_then(|process| process.handles.borrow().clone());
        handles.ok_or_else(|| format!("{} does not run", name(machine)))
    }

    pub fn ring(&self, machine: usize) -> Checked<Arc<Ring>> {
        Ok(self.handles(machine)?.ring.load())
    }

    /// Waits until all running nodes serve, with one ring and one schema.
    pub async fn await_service(&self) -> Checked {
        let versions = |handles: Handles| (handles.ring.load().version, handles.schema.load().digest());
        let check = |machine: usize| match self.handles(machine)? {
            handles if handles.operator.is_serving() && versions(handles.clone()) == versions(self.handles(0)?) => {
                Ok(())
            }
            _ => Err(format!("{} does not serve with the ring and the schema of n1", name(machine))),
        };
        insist(STEP_WITHIN, "the start", async || self.running().into_iter().try_for_each(check)).await
    }

    pub async fn client(&self, machine: usize) -> Checked<Client> {
        let (interface, login) = (self.interface(machine), Login { user: ROLE.into(), password: ROLE.into() });
        let socket = interface.connect(&format!("{}:{CQL_PORT}", interface.address)).await.map_err(text)?;
        Client::start_as(socket, client::Config::default(), Some(&login)).await.map_err(text)
    }

    /// A new change feed of `a.t`.
    pub async fn feed(&self, machine: usize) -> Checked<Feed> {
        self.handles(machine)?.feeds.open(KEYSPACE, "t", FeedOptions::default()).await.map_err(text)
    }

    /// Plans a change of members at a node and commits it, without accepting a loss.
    pub async fn commit(&self, at: usize, change: PlanChange) -> Checked {
        self.say(format!("{change:?} at {}", name(at)));
        let operator = self.handles(at)?.operator;
        let plan = async || operator.plan_change(change.clone(), COMMAND_TIMEOUT).await.map_err(text);
        insist(STEP_WITHIN, &format!("the plan of {change:?}"), plan).await?;
        let commit = async || {
            let plan = CommitPlan { version: self.ring(at)?.version, accept_loss: false };
            operator.commit_plan(plan, COMMAND_TIMEOUT).await.map(drop).map_err(text)
        };
        insist(STEP_WITHIN, &format!("the commit of {change:?}"), commit).await
    }

    pub async fn await_transfer(&self, at: usize) -> Checked {
        let check = async || {
            let ring = self.ring(at)?;
            ring.transfer
                .as_ref()
                .map_or(Ok(()), |it| Err(format!("begun at ring {}, now at {}", it.begun, ring.version)))
        };
        insist(TRANSFER_WITHIN, "the transfer", check).await
    }
}

/// One life of a node, until it is no member any more.
async fn live(
    config: Config,
    world: World,
    log: slog::Logger,
    handles: Rc<RefCell<Option<Handles>>>,
) -> Result<(), StartError> {
    let options = StartOptions { cql_connections: 16, ..StartOptions::default() };
    let assembled = assemble(&Loaded { config, origins: BTreeMap::new() }, &options, world, &log).await?;
    handles.replace(Some(Handles::of(&assembled)));
    let membership = assembled.join.clone();
    assembled
        .supervise(|| (), async move {
            kula_node::removed(&membership).await;
        })
        .await
}

/// The rows of a statement at `QUORUM`.
pub async fn query(client: &Client, statement: &str) -> Checked<Vec<Vec<String>>> {
    let answer = client.query(statement, &Options::default()).await.map_err(|error| format!("{statement}: {error}"))?;
    answer.rows().map_or(Ok(Vec::new()), |_| answer.texts().map_err(text))
}
