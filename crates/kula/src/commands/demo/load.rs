//! The demo's application: it writes and reads at QUORUM, and checks every read against the ledger.
//!
//! The client is not told of faults. It picks nodes at random, and goes to another one when a request fails.

use super::{
    ledger::{Ledger, Totals},
    limits::{
        ATTEMPTS_MAX, AVOID_FOR, BACKLOG_MAX, BULK_MAX, CHECK_AGAIN_AFTER, IN_FLIGHT_MAX, IN_FLIGHT_MIN, KEYS_AT_START,
        KEYS_MAX, REQUEST_MAX, SEND_EVERY, SLOW_AFTER,
    },
    runtime,
};
use crate::{
    client::{Client, Failure},
    commands::top::terminal::background,
};
use anyhow::Context;
use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use kula_client::{ClientError, Credentials, Put, Read, Table, Write};
use kula_clock::stopwatch::now;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

#[derive(Clone, Default)]
pub struct Load(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    ledger: Ledger,
    nodes: Vec<Target>,
    is_stopped: bool,
}

struct Target {
    table: Table,
    in_flight: usize,
    failed_at: Option<Instant>,
}

fn table_at(url: &str, deadline: Duration) -> anyhow::Result<Table> {
    Ok(kula_client::Client::without_ring([url])?.table("shop.orders")?.within(deadline))
}

fn key_of(write: usize) -> String {
    format!("order:{}", write % KEYS_MAX)
}

fn value_of(write: usize) -> String {
    json!({ "number": write, "item": (["milk", "eggs", "tea", "bread"][write % 4]) }).to_string()
}

fn write_in(read: &Read) -> Option<usize> {
    serde_json::from_slice::<Value>(&read.values.first()?.bytes).ok()?["number"].as_u64()?.try_into().ok()
}

/// The write that each key shows.
async fn read_all(table: &Table) -> Result<BTreeMap<Vec<u8>, Option<usize>>, ClientError> {
    let (mut scan, mut found) = (table.scan(), BTreeMap::new());
    while let Some(page) = scan.next_page().await? {
        found.extend(page.into_iter().map(|entry| (entry.key.to_vec(), write_in(&entry.read))));
    }
    Ok(found)
}

impl Load {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn totals(&self) -> Totals {
        self.lock().ledger.totals
    }

    /// Sets the URLs of all nodes. The list only grows.
    pub fn use_nodes(&self, urls: &[String]) -> Result<(), Failure> {
        let nodes = &mut self.lock().nodes;
        for url in urls.iter().skip(nodes.len()) {
            nodes.push(Target { table: table_at(url, REQUEST_MAX)?, in_flight: 0, failed_at: None });
        }
        Ok(())
    }

    /// Creates and fills the table through the node at `url`, and then sends `per_second` requests in the background.
    pub fn start(&self, url: &str, per_second: u32) -> Result<(), Failure> {
        let (client, runtime) = (Client::with_timeout(url, BULK_MAX, Credentials::default()), runtime()?);
        // Only strict quorums promise that a read sees every acknowledged write.
        client.post_json("/v1/keyspaces", &json!({ "name": "shop", "mode": "strict" }))?;
        client.post_json("/v1/keyspaces/shop/tables", &json!({ "name": "orders", "kind": "lww" }))?;
        let put = |write| Put { key: key_of(write).into(), value: value_of(write).into(), ..Put::default() };
        let puts: Vec<Put> = (0..KEYS_AT_START).map(put).collect();
        for (write, outcome) in runtime.block_on(table_at(url, BULK_MAX)?.put_many(&puts)).into_iter().enumerate() {
            outcome.context("cannot write the first keys")?;
            self.lock().ledger.acknowledge(write);
        }
        let load = self.clone();
        background("load", move || runtime.block_on(load.send(per_second)))
    }

    /// Ends the load. Answers that come later are not counted.
    pub fn stop(&self) {
        self.lock().is_stopped = true;
    }

    /// Reads all keys through the node at `url` and checks them. Returns the number of keys with an acknowledged write.
    pub fn check_all(&self, url: &str, deadline: Duration) -> anyhow::Result<usize> {
        let expected = self.lock().ledger.expected();
        let (table, began) = (table_at(url, deadline)?, now());
        let reading = async {
            loop {
                match read_all(&table).await {
                    // On a busy machine the nodes may suspect each other for a moment after a fault or a join.
                    Err(_) if began.elapsed() + CHECK_AGAIN_AFTER < deadline => {
                        tokio::time::sleep(CHECK_AGAIN_AFTER).await
                    }
                    outcome => return outcome,
                }
            }
        };
        let found = runtime()?.block_on(async { tokio::time::timeout(deadline, reading).await })??;
        let ledger = &mut self.lock().ledger;
        expected.iter().for_each(|&write| ledger.check(write, found.get(key_of(write).as_bytes()).copied().flatten()));
        Ok(expected.len())
    }

    async fn send(&self, per_second: u32) {
        let (began, mut ticks) = (now(), tokio::time::interval(SEND_EVERY));
        let (mut in_flight, mut scheduled, mut sent) = (FuturesUnordered::new(), 0, 0);
        let mut window = IN_FLIGHT_MAX;
        while per_second > 0 && !self.lock().is_stopped {
            tokio::select! {
                Some(took) = in_flight.next() => {
                    window = if took > SLOW_AFTER { window - 1 } else { window + 1 }.clamp(IN_FLIGHT_MIN, IN_FLIGHT_MAX);
                    continue;
                }
                _ = ticks.tick() => {}
            }
            let due = (began.elapsed() * per_second).as_secs();
            for _ in (scheduled..due).take(window.saturating_sub(in_flight.len())) {
                let sent_at = now();
                in_flight.push(self.request(sent).map(move |()| sent_at.elapsed()));
                sent += 1;
            }
            scheduled = due;
        }
    }

    /// Even requests write, odd ones read.
    async fn request(&self, number: usize) {
        let write = KEYS_AT_START + number / 2;
        let to_read = self.lock().ledger.pick(rand::random::<u32>() as usize).filter(|_| number % 2 == 1);
        let mut tried = Vec::new();
        while let Some((node, table)) = self.choose(&tried) {
            tried.push(node);
            let answer = match to_read {
                Some(expected) => table.get(key_of(expected)).await.map(|read| write_in(&read)),
                None => table.put(key_of(write), value_of(write), Write::default()).await.map(|_| None),
            };
            let mut state = self.lock();
            state.nodes[node].in_flight -= 1;
            state.nodes[node].failed_at = answer.is_err().then(now);
            match (answer, to_read) {
                _ if state.is_stopped => return,
                (Ok(found), Some(expected)) => return state.ledger.check(expected, found),
                (Ok(_), None) => return state.ledger.acknowledge(write),
                (Err(_), _) => {}
            }
        }
        self.lock().ledger.totals.failed += 1;
    }

    /// A random node, if possible without a recent failure or a backlog; None once enough nodes were tried.
    fn choose(&self, tried: &[usize]) -> Option<(usize, Table)> {
        let nodes = &mut self.lock().nodes;
        let untried =
            nodes.iter_mut().enumerate().filter(|(node, _)| tried.len() < ATTEMPTS_MAX && !tried.contains(node));
        let (node, target) = untried.min_by_key(|(_, target)| {
            // After the pause a single request finds out whether the node is back.
            let is_avoided = target.failed_at.is_some_and(|at| at.elapsed() < AVOID_FOR || target.in_flight > 0);
            (is_avoided, target.in_flight / BACKLOG_MAX, rand::random::<u32>())
        })?;
        target.in_flight += 1;
        Some((node, target.table.clone()))
    }
}
