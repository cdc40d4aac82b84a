//! Jobs that must finish while some node is always down (`docs/reference/availability.md`).
//!
//! Each job has an outage in one rack, so every range keeps its quorum. One node of that rack is down from before the job until
//! after it, and the others fail and return in turn, or are all down. Meanwhile a client writes and reads at `QUORUM`, and a new
//! change feed must keep its marks fresh and bring each write before the mark that covers it.

use super::{
    Checked, insist,
    nodes::{Death, Fleet, RACKS, STEP_WITHIN, name, query},
    simulate, text,
};
use crate::{Report, story::Story};
use futures::future::{FutureExt, select_all};
use kula_clock::Clock;
use kula_cql_protocol::client::Client;
use kula_extension::Feed;
use kula_operator::PlanChange;
use kula_sim::time::micros;
use kula_types::Timestamp;
use serde_json::Value;
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{sleep, timeout};

/// Longest time for a request with its repetitions, and the greatest age of a feed's mark.
const FRESH_WITHIN: Duration = Duration::from_secs(10);
const REQUEST_EVERY: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    Schema,
    Join,
    Leave,
    /// A second node of the failing rack loses its disk.
    Replace,
    /// A second node of the failing rack loses its disk just after a join was committed.
    ReplaceDuringJoin,
    /// Rounds of the seal, beside a join and a leave. Nodes of all racks fail in turn.
    Seals,
}

impl Job {
    pub const ALL: [Job; 6] = [Job::Schema, Job::Join, Job::Leave, Job::Replace, Job::ReplaceDuringJoin, Job::Seals];

    /// The name under which finished jobs are counted.
    pub fn name(self) -> &'static str {
        match self {
            Job::Schema => "schema changes",
            Job::Join => "joins",
            Job::Leave => "leaves",
            Job::Replace => "replacements",
            Job::ReplaceDuringJoin => "replacements during a join",
            Job::Seals => "series of rounds",
        }
    }
}

pub(super) struct Run {
    pub fleet: Fleet,
    /// The first machine that has never run.
    unused: Cell<usize>,
    /// The time at which each key's write was acknowledged, indexed by key.
    acknowledged: RefCell<Vec<Timestamp>>,
    /// The number of keys that the marks of the present feed cover.
    marked: Cell<usize>,
    counts: RefCell<BTreeMap<&'static str, u64>>,
}

/// Does the jobs, in an order that the seed gives, in a cluster of at least nine nodes.
pub fn rolling(nodes: usize, seed: u64, jobs: &[Job], keeps_lines: bool) -> Report {
    let (story, mut counts, mut hash, mut virtual_time) = (Story::new(keeps_lines), BTreeMap::new(), 0, 0);
    let ran = simulate(async || {
        let mut fleet = Fleet::new(nodes, seed, story.clone());
        fleet.seal_every = Some(super::seals::SEAL_EVERY);
        let run = Run {
            fleet,
            unused: nodes.into(),
            acknowledged: RefCell::default(),
            marked: 0.into(),
            counts: RefCell::default(),
        };
        let ran = run.all(jobs.to_vec()).await;
        (counts, hash, virtual_time) = (run.counts.take(), story.hash(), micros(run.fleet.began.elapsed()));
        ran
    });
    let violations = ran.err().into_iter().collect();
    Report { seed, violations, hash, loaded: virtual_time, virtual_time, counts, fired: BTreeMap::new(), story }
}

impl Run {
    async fn all(&self, mut jobs: Vec<Job>) -> Checked {
        self.fleet.form().await?;
        while !jobs.is_empty() {
            let job = self.draw(&mut jobs);
            let done =
                if job == Job::Seals { self.seal_while_never_all_up().await } else { self.under_outage(job).await };
            done.map_err(|why| format!("{job:?}: {why}"))?;
            self.count(job.name());
        }
        let client = self.fleet.client(0).await?;
        let rows = insist(FRESH_WITHIN, "a scan", async || query(&client, "SELECT k, w FROM a.t").await).await?;
        let is_lost = |key: &usize| !rows.contains(&vec![key.to_string(); 2]);
        (0..self.keys()).find(is_lost).map_or(Ok(()), |key| Err(format!("the write of {key} is lost")))
    }

    async fn under_outage(&self, job: Job) -> Checked {
        let (fleet, rack) = (&self.fleet, self.below(RACKS));
        let at = (rack + 1) % RACKS;
        let (failing, mut healthy): (Vec<_>, Vec<_>) = fleet.running().into_iter().partition(|it| it % RACKS == rack);
        let mut rolled = failing.clone();
        fleet.say(format!("{job:?} while r{} fails", rack + 1));
        self.fail(self.draw(&mut rolled));
        // The seeds stay members, because they serve the clients.
        healthy.retain(|machine| *machine >= RACKS);
        let subject =
            self.draw(if matches!(job, Job::Replace | Job::ReplaceDuringJoin) { &mut rolled } else { &mut healthy });
        if self.below(3) == 0 {
            self.count("racks down");
            std::mem::take(&mut rolled).into_iter().for_each(|machine| self.fail(machine));
        }

        let client = fleet.client(at).await?;
        let feed = insist(STEP_WITHIN, "the beginning of a feed", async || fleet.feed(at).await).await?;
        let work = async {
            self.pause(3_000).await;
            self.work(job, at, subject, &client).await?;
            let keys = self.keys();
            let is_marked = async || (self.marked.get() > keys).then_some(()).ok_or(format!("none covers key {keys}"));
            insist(2 * FRESH_WITHIN, "the wait for a mark", is_marked).await
        };
        let (follow, load, roll) = (self.follow(at, feed), self.load(at, &client), self.roll(rolled));
        select_all([work.boxed_local(), follow.boxed_local(), load.boxed_local(), roll.boxed_local()]).await.0?;

        self.restart(failing).await
    }

    pub(super) async fn restart(&self, machines: Vec<usize>) -> Checked {
        sleep(REQUEST_EVERY).await;
        machines.into_iter().for_each(|machine| self.fleet.start(machine));
        // The peers refuse a node until the connections from before its power loss have ended.
        sleep(FRESH_WITHIN).await;
        self.fleet.await_service().await
    }

    /// `subject` is the node that leaves or is replaced.
    async fn work(&self, job: Job, at: usize, subject: usize, client: &Client) -> Checked {
        let fleet = &self.fleet;
        match job {
            Job::Schema => return change_schema(client).await,
            Job::Seals => unreachable!("that job has an outage of its own"),
            Job::Join => self.join(at).await?,
            Job::Leave => fleet.commit(at, PlanChange::Leave { node: name(subject) }).await?,
            Job::Replace => self.replace(at, subject).await?,
            Job::ReplaceDuringJoin => {
                self.join(at).await?;
                self.pause(500).await;
                self.replace(at, subject).await?;
            }
        }
        fleet.await_transfer(at).await?;
        let is_member = fleet.ring(at)?.nodes.iter().any(|node| node.name == name(subject));
        if is_member == (job == Job::Leave) {
            Err(format!("the ring is wrong about {}", name(subject)))
        } else {
            Ok(())
        }
    }

    /// Adds a node to the rack of `at`. One in the failing rack would wait for the ranges of the node that is down.
    pub(super) async fn join(&self, at: usize) -> Checked {
        let machine = self.unused.get().next_multiple_of(RACKS) + at;
        self.unused.set(machine + 1);
        self.fleet.start(machine);
        self.fleet.commit(at, PlanChange::Join { node: name(machine) }).await
    }

    async fn replace(&self, at: usize, machine: usize) -> Checked {
        self.fleet.end(machine, Death::LostDisk);
        self.pause(3_000).await;
        self.fleet.start(machine);
        self.fleet.commit(at, PlanChange::Replace { node: name(machine), with: None }).await
    }

    /// Lets these machines fail and return, for ever.
    async fn roll(&self, machines: Vec<usize>) -> Checked {
        while !machines.is_empty() {
            self.pause(2_000).await;
            let machine = machines[self.below(machines.len())];
            self.fail(machine);
            self.pause(8_000).await;
            self.fleet.start(machine);
        }
        std::future::pending().await
    }

    /// Writes new keys and reads earlier ones, until a request fails for too long or has a wrong result.
    async fn load(&self, at: usize, client: &Client) -> Checked {
        loop {
            sleep(REQUEST_EVERY).await;
            let key = self.keys();
            let insert = format!("INSERT INTO a.t (k, w) VALUES ({key}, {key})");
            insist(FRESH_WITHIN, "a write", async || query(client, &insert).await).await?;
            self.acknowledged.borrow_mut().push(self.wall(at)?);
            self.count("writes acknowledged");
            let (key, column) = (self.below(key + 1), if self.below(10) == 0 { "w" } else { "k" });
            let select = format!("SELECT w FROM a.t WHERE {column} = {key}");
            let rows = insist(FRESH_WITHIN, "a read", async || query(client, &select).await).await?;
            if rows != [[key.to_string()]] {
                return Err(format!("{select} gives {rows:?}"));
            }
        }
    }

    /// Reads a feed until a mark is too old, or covers a write that has not come.
    async fn follow(&self, at: usize, mut feed: Feed) -> Checked {
        let mut seen = BTreeSet::new();
        self.marked.set(self.keys());
        let mut complete_until = self.wall(at)?.to_rfc3339();
        while complete_until >= self.wall(at)?.saturating_sub(FRESH_WITHIN).to_rfc3339() {
            let lines = timeout(FRESH_WITHIN, feed.next()).await.map_err(|_| "the feed is silent")?;
            let lines = lines.map_err(text)?.ok_or("the feed has ended")?;
            for event in serde_json::Deserializer::from_slice(&lines).into_iter::<Value>() {
                let event = event.map_err(text)?;
                seen.extend(event["row"]["w"].as_u64());
                let Some(time) = event["complete_until"].as_str() else { continue };
                self.fleet.say(format!("a mark until {time}: {} {}", event["covers"], event["reason"]));
                complete_until = complete_until.max(time.to_owned());
                let covered = self.acknowledged.borrow().partition_point(|at| at.to_rfc3339() < complete_until);
                if let Some(key) = (self.marked.get()..covered).find(|key| !seen.contains(&(*key as u64))) {
                    return Err(format!("a mark until {time} comes before the write of {key}"));
                }
                self.marked.set(covered.max(self.marked.get()));
                self.count("marks");
            }
        }
        Err(format!("the feed's mark stands at {complete_until} for over {FRESH_WITHIN:?}"))
    }

    pub(super) fn fail(&self, machine: usize) {
        let (death, counted) = [(Death::Kill, "kill"), (Death::PowerLoss, "power loss")][self.below(2)];
        self.count(counted);
        self.fleet.end(machine, death);
    }

    fn wall(&self, at: usize) -> Checked<Timestamp> {
        Ok(self.fleet.handles(at)?.operator.clock().wall())
    }

    fn keys(&self) -> usize {
        self.acknowledged.borrow().len()
    }

    pub(super) fn count(&self, what: &'static str) {
        *self.counts.borrow_mut().entry(what).or_default() += 1;
    }

    fn below(&self, end: usize) -> usize {
        self.fleet.random.borrow_mut().below(end)
    }

    pub(super) fn draw<T>(&self, items: &mut Vec<T>) -> T {
        items.swap_remove(self.below(items.len()))
    }

    pub(super) async fn pause(&self, millis_max: usize) {
        sleep(Duration::from_millis(1 + self.below(millis_max) as u64)).await;
    }
}

async fn change_schema(client: &Client) -> Checked {
    for statement in [
        "CREATE KEYSPACE IF NOT EXISTS b WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3}",
        "CREATE TABLE IF NOT EXISTS b.t (k int PRIMARY KEY)",
        "INSERT INTO b.t (k) VALUES (1) IF NOT EXISTS",
        "TRUNCATE b.t",
        "DROP TABLE IF EXISTS b.t",
    ] {
        insist(STEP_WITHIN, "a statement", async || query(client, statement).await).await?;
    }
    Ok(())
}
