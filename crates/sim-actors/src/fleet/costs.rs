//! The traffic between the nodes of a nearly empty cluster: while it is idle, and for some jobs (`docs/internals/scale.md`).

use super::{
    Checked,
    nodes::{Death, Fleet, KEYSPACE, RACKS, name, query},
    simulate, text,
    traffic::Traffic,
};
use crate::story::Story;
use kula_operator::PlanChange;
use kula_placement::Ring;
use kula_wire::Service;
use std::{fmt, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// The longest period of an idle node's messages, that of the batch log. Repair has a longer one, and a row of its own.
const IDLE: Duration = Duration::from_secs(30);
/// The span for the other rates, which have shorter periods.
const SHORT: Duration = Duration::from_secs(10);
/// Time in which gossip spreads the end of a job.
const ECHO: Duration = Duration::from_secs(2);
const ROWS: usize = 20;

/// The counts of one cluster. Those of jobs are for all nodes together, without what idle nodes send meanwhile.
pub struct Costs {
    nodes: usize,
    partitions: u32,
    /// The traffic of one idle node in one second, with logins and without repair.
    pub idle: Traffic,
    /// The traffic of one live, idle node in one second while a rack is down.
    pub rack_down: Traffic,
    /// One node's traffic for the first repair of all pairs of replicas.
    repair: Traffic,
    pub index_query: Traffic,
    /// The traffic of an idle change feed in one second.
    feed: Traffic,
    create_table: Traffic,
    join: Traffic,
    /// Copies of ring partitions that got another node in the join.
    moved: usize,
    ring_versions: u64,
}

/// Counts the traffic of a cluster of this size.
///
/// # Errors
/// If a job fails or has a wrong result.
pub fn costs(nodes: usize) -> Result<Costs, String> {
    simulate(async || measure(&Fleet::new(nodes, 1, Story::new(false)), nodes).await)
}

async fn measure(fleet: &Fleet, nodes: usize) -> Checked<Costs> {
    fleet.form().await?;
    let client = fleet.client(0).await?;
    for key in 0..ROWS {
        query(&client, &format!("INSERT INTO a.t (k, w) VALUES ({key}, {key})")).await?;
    }
    sleep(ECHO).await;
    let early = fleet.network.take_traffic();
    sleep(IDLE).await;
    let idle = fleet.network.take_traffic();
    let repair = rest_of_repair(fleet).await.plus(1.0, &early).plus(1.0, &idle).only(|it| it == Service::Repair);
    let idle = idle.only(|it| it != Service::Repair).per(IDLE.as_secs_f64());

    let index_query = async {
        let found = query(&client, "SELECT k FROM a.t WHERE w = 7").await?;
        if found == [["7"]] { Ok(()) } else { Err(format!("the index finds {found:?}")) }
    };
    let index_query = beyond(fleet, &Traffic::default(), index_query).await?.only(|it| it == Service::Replica);
    let feed = idle_feed(fleet, &idle).await?;
    let create_table = beyond(fleet, &idle, async {
        query(&client, "CREATE TABLE a.u (k int PRIMARY KEY, w int)").await?;
        sleep(ECHO).await;
        Ok(())
    });
    let create_table = create_table.await?;

    let before = fleet.ring(0)?;
    let join = beyond(fleet, &idle, async {
        fleet.start(nodes);
        fleet.commit(0, PlanChange::Join { node: name(nodes) }).await?;
        fleet.await_transfer(0).await?;
        sleep(ECHO).await;
        Ok(())
    });
    let (join, after) = (join.await?, fleet.ring(0)?);
    Ok(Costs {
        nodes,
        partitions: before.partitions,
        idle: idle.per(nodes as f64),
        rack_down: rack_down(fleet).await,
        repair: repair.per(nodes as f64),
        index_query,
        feed,
        create_table,
        join,
        moved: moved(&before, &after)?,
        ring_versions: after.version - before.version,
    })
}

/// The traffic until repair falls silent.
async fn rest_of_repair(fleet: &Fleet) -> Traffic {
    let mut all = Traffic::default();
    loop {
        sleep(ECHO).await;
        let more = fleet.network.take_traffic().only(|it| it == Service::Repair);
        if more.total().messages < 1.0 {
            return all;
        }
        all = all.plus(1.0, &more);
    }
}

/// The traffic during a job, less the idle rate. No job touches the roles, whose comparisons come in bursts.
async fn beyond(fleet: &Fleet, idle: &Traffic, job: impl Future<Output = Checked>) -> Checked<Traffic> {
    let (began, _) = (Instant::now(), fleet.network.take_traffic());
    job.await?;
    Ok(fleet.network.take_traffic().plus(-began.elapsed().as_secs_f64(), idle).only(|it| it != Service::Access))
}

async fn idle_feed(fleet: &Fleet, idle: &Traffic) -> Checked<Traffic> {
    let mut feed = fleet.feed(0).await?;
    let read = async {
        while feed.next().await.map_err(text)?.is_some() {}
        Err("the feed has ended".to_owned())
    };
    let mut read = std::pin::pin!(read);
    timeout(ECHO, &mut read).await.unwrap_or(Ok(()))?;
    let traffic = beyond(fleet, idle, async { timeout(SHORT, read).await.unwrap_or(Ok(())) }).await?;
    // A link that waits for an answer is pinged more often.
    Ok(traffic.only(|it| [Service::FEED, Service::Link].contains(&it)).per(SHORT.as_secs_f64()))
}

async fn rack_down(fleet: &Fleet) -> Traffic {
    fleet.running().into_iter().filter(|it| it % RACKS == RACKS - 1).for_each(|it| fleet.end(it, Death::Kill));
    sleep(2 * ECHO).await;
    fleet.network.take_traffic();
    sleep(SHORT).await;
    fleet
        .network
        .take_traffic()
        .only(|it| it != Service::Repair)
        .per(SHORT.as_secs_f64() * fleet.running().len() as f64)
}

fn moved(before: &Ring, after: &Ring) -> Checked<usize> {
    let settings = after.settings(&KEYSPACE.parse().map_err(text)?).ok_or("the ring lacks the keyspace")?;
    let gained = |partition| {
        let [old, new] = [before, after].map(|ring| ring.owners(settings, after.range_in(0, partition).through).owners);
        new.iter().filter(|owner| !old.contains(owner)).count()
    };
    Ok((0..after.partitions).map(gained).sum())
}

/// The table. The alternate form divides each row by verb.
impl fmt::Display for Costs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Costs { nodes, partitions, moved, ring_versions, .. } = self;
        let title = format!("{nodes} nodes, {partitions} ring partitions");
        writeln!(f, "{title:<36}{:>10} {:>10} {:>10}  messages/kB by service", "messages", "requests", "kB")?;
        let rows = [
            ("an idle node, each second", &self.idle.clone().only(|it| it != Service::Access)),
            ("  with logins", &self.idle),
            ("  with logins and a rack down", &self.rack_down),
            ("a node's pass of repair", &self.repair),
            ("an index query for one row", &self.index_query),
            ("an idle feed, each second", &self.feed),
            ("CREATE TABLE", &self.create_table),
            ("a join", &self.join),
        ];
        for (what, traffic) in rows {
            write!(f, "{what:<36}")?;
            fmt::Display::fmt(traffic, f)?;
            writeln!(f)?;
        }
        // Each rack holds one copy of everything, so the newcomer's due is an equal share of its rack's.
        let ideal = f64::from(*partitions) / (nodes / RACKS + 1) as f64;
        writeln!(f, "the join moves {moved} partitions for an ideal of {ideal:.1}, in {ring_versions} ring versions")
    }
}
