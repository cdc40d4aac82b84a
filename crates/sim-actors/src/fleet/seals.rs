//! Rounds of the seal in a fleet that is never all up, while one node joins and another leaves.
//!
//! A range whose owners stay up and unchanged for three intervals must be sealed past the start of that time, at all its owners.

use super::{
    Checked, insist,
    nodes::{Death, KEYSPACE, RACKS, STEP_WITHIN, name, query},
    rolling::Run,
    text,
};
use futures::future::{FutureExt, select_all};
use kula_cql_protocol::client::Client;
use kula_operator::PlanChange;
use kula_schema::Table;
use kula_sim::seals::settled_owners;
use kula_types::{NodeId, Token};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep};

pub const SEAL_EVERY: Duration = Duration::from_secs(10);
/// The counts of ranges by the intervals that their seal took. A further interval is a violation.
const SEALED_WITHIN: [&str; 3] =
    ["ranges sealed within one interval", "ranges sealed within two intervals", "ranges sealed within three intervals"];
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// A table with default options, and one whose tombstones are purged during the run.
const TABLES: [&str; 2] = ["t", "queue"];

/// A time during which a range's owners have been up and unchanged.
struct Stretch {
    began: Instant,
    owners: Vec<NodeId>,
    /// The epoch of the range's writes at the beginning.
    epoch: u32,
}

/// By key: whether the row must show. A key whose last request has failed is left out.
type Expected = RefCell<BTreeMap<usize, bool>>;

impl Run {
    pub(super) async fn seal_while_never_all_up(&self) -> Checked {
        let fleet = &self.fleet;
        let (client, expected) = (fleet.client(0).await?, Expected::default());
        let create = "CREATE TABLE IF NOT EXISTS a.queue (k int PRIMARY KEY) WITH gc_grace_seconds = 1";
        insist(STEP_WITHIN, "a statement", async || query(&client, create).await).await?;
        // The seeds stay members, and the first one serves the client.
        let leaver = self.draw(&mut fleet.running().split_off(RACKS));
        let failing = Vec::from_iter(fleet.running().into_iter().filter(|machine| ![0, leaver].contains(machine)));
        // The member that would lead goes first, and stays away for longer than any range may wait.
        let ring = fleet.ring(0)?;
        let id = |machine: &usize| ring.nodes.iter().find(|node| node.name == name(*machine)).map(|node| node.id);
        let down = Cell::new(failing.iter().copied().min_by_key(id).ok_or("no node can fail")?);
        fleet.end(down.get(), Death::PowerLoss);
        let work = async {
            sleep(SEAL_EVERY).await;
            self.join(0).await?;
            fleet.await_transfer(0).await?;
            fleet.commit(0, PlanChange::Leave { node: name(leaver) }).await?;
            fleet.await_transfer(0).await?;
            sleep(6 * SEAL_EVERY).await;
            Ok(())
        };
        let (watch, load, roll) = (self.watch_seals(), self.use_queue(&client, &expected), self.relay(&failing, &down));
        select_all([work.boxed_local(), watch.boxed_local(), load.boxed_local(), roll.boxed_local()]).await.0?;

        self.restart(vec![down.get()]).await?;
        let rows = insist(STEP_WITHIN, "a scan", async || query(&client, "SELECT k FROM a.queue").await).await?;
        match expected.take().into_iter().find(|(key, shows)| rows.contains(&vec![key.to_string()]) != *shows) {
            Some((key, true)) => Err(format!("the write of {key} is lost")),
            Some((key, false)) => Err(format!("the deleted row {key} is back")),
            None => Ok(()),
        }
    }

    /// Lets a machine return only once the next one has failed, for ever.
    async fn relay(&self, machines: &[usize], down: &Cell<usize>) -> Checked {
        sleep(3 * SEAL_EVERY).await;
        loop {
            sleep(SEAL_EVERY / 2).await;
            self.pause(15_000).await;
            let next = self.draw(&mut machines.iter().copied().filter(|machine| *machine != down.get()).collect());
            self.fail(next);
            self.fleet.start(down.replace(next));
        }
    }

    /// Inserts rows and deletes every second one, some under a condition. A request may fail while two owners take turns.
    async fn use_queue(&self, client: &Client, expected: &Expected) -> Checked {
        for key in 8.. {
            sleep(LOOK_EVERY).await;
            let condition = if key % 3 == 0 { " IF NOT EXISTS" } else { "" };
            if query(client, &format!("INSERT INTO a.queue (k) VALUES ({key}){condition}")).await.is_ok() {
                expected.borrow_mut().insert(key, true);
            }
            let is_due = key % 2 == 0 && expected.borrow_mut().remove(&(key - 8)).is_some();
            if is_due && query(client, &format!("DELETE FROM a.queue WHERE k = {}", key - 8)).await.is_ok() {
                expected.borrow_mut().insert(key - 8, false);
                self.count("deletes acknowledged");
            }
        }
        Ok(())
    }

    /// Watches one token of each partition, until a seal is overdue.
    async fn watch_seals(&self) -> Checked {
        let (keyspace, mut stretches) = (KEYSPACE.parse().map_err(text)?, BTreeMap::new());
        loop {
            sleep(LOOK_EVERY).await;
            let ring = self.fleet.ring(0)?;
            for table in TABLES {
                let known = self.known_at_serving_nodes(table)?;
                for token in (0..ring.partitions).map(|partition| ring.range_in(0, partition).through) {
                    let earlier = stretches.remove(&(table, token));
                    let owners = settled_owners(&ring, &keyspace, token);
                    if let Some(owners) = owners.filter(|owners| owners.iter().all(|it| known.contains_key(it))) {
                        stretches.insert((table, token), self.judge(earlier, owners, &known, token)?);
                    }
                }
            }
        }
    }

    /// Returns the stretch that goes on, or a new one.
    fn judge(
        &self,
        earlier: Option<Stretch>,
        owners: Vec<NodeId>,
        known: &BTreeMap<NodeId, Arc<Table>>,
        token: Token,
    ) -> Checked<Stretch> {
        let seals = Vec::from_iter(owners.iter().map(|owner| known[owner].seal_at(token)));
        if let Some(stretch) = earlier.filter(|stretch| stretch.owners == owners) {
            let took = stretch.began.elapsed();
            let within = (1..).zip(SEALED_WITHIN).find(|(intervals, _)| took <= SEAL_EVERY * *intervals);
            let overdue = || format!("{token:?} is not sealed past epoch {} after {took:?}: {seals:?}", stretch.epoch);
            let (_, event) = within.ok_or_else(overdue)?;
            if !seals.iter().all(|seal| seal.sealed.is_some_and(|sealed| sealed.epoch > stretch.epoch)) {
                return Ok(stretch);
            }
            self.count(event);
        }
        Ok(Stretch { began: Instant::now(), owners, epoch: seals.iter().map(|seal| seal.epoch()).max().unwrap_or(0) })
    }

    fn known_at_serving_nodes(&self, table: &str) -> Checked<BTreeMap<NodeId, Arc<Table>>> {
        let ring = self.fleet.ring(0)?;
        let known = |machine: usize| {
            let handles = self.fleet.handles(machine).ok().filter(|handles| handles.operator.is_serving())?;
            let member = ring.nodes.iter().find(|node| node.name == name(machine))?;
            Some((member.id, handles.schema.load().resolve(KEYSPACE, table).ok()?))
        };
        Ok(self.fleet.running().into_iter().filter_map(known).collect())
    }
}
