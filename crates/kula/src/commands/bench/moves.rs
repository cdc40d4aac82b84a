//! Transfers in an idle cluster: their speed, how well a plan foretells them, and what a killed newcomer costs.

use super::{
    cluster::{OwnCluster, counter_sum},
    report::count,
};
use crate::{
    client::Client,
    cluster::{Member, operator},
    print,
};
use anyhow::{Context, ensure};
use kula_clock::stopwatch::now;
use kula_types::span::{micros, micros_text};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::{Value, json};
use std::{thread::sleep, time::Duration};

const FETCHED: &str = "kula_streaming_bytes_total";
const KILLS: u64 = 10;
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The longest that one transfer may take.
const TRANSFER_MAX: Duration = Duration::from_secs(600);
/// The longest that the members may take to answer a plan.
const PLAN_MAX: Duration = Duration::from_secs(20);

/// Measures a cluster of three nodes, which has three nodes again afterwards. Prints the figures and returns them.
pub fn measure(own: &mut OwnCluster) -> anyhow::Result<Value> {
    let join = join(own)?;
    let leave = leave(own)?;
    let killed = join_with_kills(own, join["fetched_bytes"].as_u64().unwrap_or(0))?;
    resize(own, 3)?;
    Ok(json!({ "join": join, "leave": leave, "killed": killed }))
}

/// Doubles the partitions. Prints the figures and returns them.
pub fn double_partitions(own: &OwnCluster) -> anyhow::Result<Value> {
    let nodes = clients(own);
    let partitions = get(&nodes[0], "/v1/ring")?["partitions"].as_u64().context("a ring has partitions")?;
    let (before, began) = (counter_sum(&nodes, FETCHED)?, now());
    let plan = nodes[0].post_json("/v1/plan", &json!({ "change": "partitions", "partitions": 2 * partitions }))?;
    commit(&nodes[0], &plan)?;
    let (took, bytes) = (micros(began.elapsed()), counter_sum(&nodes, FETCHED)? - before);
    outln!("{partitions} partitions become {}: {bytes} bytes move, {}", 2 * partitions, micros_text(took));
    Ok(json!({ "took_us": took, "fetched_bytes": bytes }))
}

fn join(own: &mut OwnCluster) -> anyhow::Result<Value> {
    let took = micros(resize(own, 4)?);
    let bytes = counter_sum(&clients(own)[3..], FETCHED)?;
    let bytes_s = u64::try_from(u128::from(bytes) * 1_000_000 / u128::from(took.max(1)))?;
    outln!("a fourth node joins: {} within {}, {}/s", print::bytes(bytes), micros_text(took), print::bytes(bytes_s));
    Ok(json!({ "took_us": took, "fetched_bytes": bytes }))
}

fn leave(own: &mut OwnCluster) -> anyhow::Result<Value> {
    let staying = &clients(own)[..3];
    let plan = staying[0].post_json("/v1/plan", &json!({ "change": "leave", "node": "n4" }))?;
    let planned = |figure: &str| plan["outcome"][figure].as_u64().with_context(|| format!("a plan has {figure}"));
    let (planned_bytes, planned_seconds) = (planned("bytes")?, planned("seconds")?);
    let (before, began) = (counter_sum(staying, FETCHED)?, now());
    commit(&staying[0], &plan)?;
    let (took, bytes) = (began.elapsed(), counter_sum(staying, FETCHED)? - before);
    let (of_bytes, of_time) = (count(bytes) / count(planned_bytes), took.as_secs_f64() / count(planned_seconds));
    outln!(
        "it leaves: {} within {}; {of_bytes:.2} of the plan's bytes, {of_time:.2} of its time",
        print::bytes(bytes),
        micros_text(micros(took))
    );
    resize(own, 3)?;
    Ok(json!({
        "took_us": micros(took), "fetched_bytes": bytes, "planned_bytes": planned_bytes, "planned_s": planned_seconds,
    }))
}

/// A fourth node joins again, and is killed and started anew at random points. Without kills it fetches `needed_bytes`.
fn join_with_kills(own: &mut OwnCluster, needed_bytes: u64) -> anyhow::Result<Value> {
    own.replace(own.of_size(4)?);
    let (cluster, nodes) = (own.cluster()?, clients(own));
    let newcomer = &cluster.members()[3];
    cluster.start(&[newcomer])?;
    let (mut random, began) = (StdRng::seed_from_u64(needed_bytes), now());
    let (mut kills, mut fetched) = (0, 0);
    while kills < KILLS && is_moving(&nodes[0])? {
        let limit = random.random_range(1..=(needed_bytes / KILLS).max(1));
        let mut in_this_life = 0;
        while in_this_life < limit && is_moving(&nodes[0])? {
            ensure!(began.elapsed() < TRANSFER_MAX, "the transfer does not end");
            sleep(LOOK_EVERY);
            in_this_life = counter_sum(&nodes[3..], FETCHED)?;
        }
        // The bytes of the last moment before the kill are not counted; they are a few pages.
        fetched += counter_sum(&nodes[3..], FETCHED)?;
        cluster.kill(newcomer)?;
        cluster.start(&[newcomer])?;
        kills += 1;
    }
    cluster.up()?;
    let resent = (fetched + counter_sum(&nodes[3..], FETCHED)?).saturating_sub(needed_bytes);
    outln!("it joins again and is killed {kills} times: {} are sent again in all", print::bytes(resent));
    Ok(json!({ "kills": kills, "resent_bytes": resent }))
}

/// Gives the cluster so many nodes. Returns the time until the data was where it belongs.
fn resize(own: &mut OwnCluster, nodes: u32) -> anyhow::Result<Duration> {
    let cluster = own.of_size(nodes)?;
    let took = cluster.up()?.took;
    own.replace(cluster);
    Ok(took)
}

/// Commits the plan, and waits for the end of its transfer.
fn commit(node: &Client, plan: &Value) -> anyhow::Result<()> {
    let began = now();
    node.post_json("/v1/plan/commit", &json!({ "version": plan["version"] }))?;
    while is_moving(node)? {
        ensure!(began.elapsed() < TRANSFER_MAX, "the transfer does not end");
        sleep(LOOK_EVERY);
    }
    Ok(())
}

fn is_moving(node: &Client) -> anyhow::Result<bool> {
    Ok(!get(node, "/v1/plan")?["transfer"].is_null())
}

fn get(node: &Client, path: &str) -> anyhow::Result<Value> {
    Ok(node.expect("GET", path, &[], b"")?.json(&node.at)?)
}

fn clients(own: &OwnCluster) -> Vec<Client> {
    let of = |member: &Member| Client::with_timeout(&member.url(), PLAN_MAX, operator(member));
    own.members().iter().map(of).collect()
}
