//! `kula bench load`: the load generator of `cargo xtask bench peers` (`bench/README.md`).
//!
//! Keys, values, timing and accounts are decided here, on one thread and alike for all protocols; a [`Connection`] only
//! carries a request. A refusal is counted. A connection that breaks ends the run, since the load would be another one.

mod connection;
mod pipeline;
mod shapes;
mod zipf;

use super::{
    load::{accounts, value},
    meter::{Usage, usage},
    report::{Phase, count},
    schedule::{Schedule, Slot},
};
use crate::cli::{BenchLoad, Global, LoadOperation, LoadProtocol, LoadShape};
use anyhow::{Context, ensure};
use bytes::Bytes;
use connection::{Connection, Request};
use kula_clock::{Random, stopwatch::now};
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create, timerfd_settime};
use std::{
    cell::Cell,
    rc::Rc,
    time::{Duration, Instant},
};
use tokio::{io::AsyncReadExt, net::unix::pipe::Receiver, task::LocalSet};
use zipf::Zipf;

/// Values are slices of a text of this length: far more than a block, so that no store compresses one value by another.
const TEXT_BYTES: usize = 1 << 20;
/// Bounds of the generator's memory.
const VALUE_BYTES_MAX: usize = 8 << 20;
const IN_FLIGHT_MAX: usize = 16_384;
/// Attempts at one key of a load, and the pause after each: together they outlast a store that waits for a flush.
const LOAD_ATTEMPTS_MAX: u32 = 100;
const LOAD_RETRY_AFTER: Duration = Duration::from_millis(100);
/// Servers are idle once they use at most `IDLE_CPU`, one tick of the kernel's accounts, within `IDLE_WINDOW`.
const IDLE_WINDOW: Duration = Duration::from_millis(100);
const IDLE_CPU: Duration = Duration::from_millis(10);

/// The state that the tasks of a run share.
struct Generator {
    operation: LoadOperation,
    first_key: u64,
    keys: u64,
    zipf: Option<Zipf>,
    seed: u64,
    text: Bytes,
    value_bytes: usize,
    /// Open loop: the time between two requests.
    every: Option<Duration>,
    schedule: Schedule,
    /// Bytes of the values of acknowledged puts.
    stored_bytes: Cell<u64>,
}

/// Prints one line of JSON: [`Phase::json`], and `write_amplification` where puts were acknowledged and writes counted.
pub fn run(wanted: &BenchLoad, global: &Global) -> anyhow::Result<()> {
    let generator = Rc::new(Generator::new(wanted)?);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let phase = LocalSet::new().block_on(&runtime, measure(&generator, wanted, global))?;
    let mut figures = phase.json();
    let written_bytes =
        phase.node.map_or(0, |(before, after)| after.written_bytes.saturating_sub(before.written_bytes));
    let has_blobs = wanted.shape.is_none_or(|shape| shape == LoadShape::Blob);
    if has_blobs && written_bytes > 0 && generator.stored_bytes.get() > 0 {
        figures["write_amplification"] = (count(written_bytes) / count(generator.stored_bytes.get())).into();
    }
    outln!("{figures}");
    Ok(())
}

async fn measure(generator: &Rc<Generator>, wanted: &BenchLoad, global: &Global) -> anyhow::Result<Phase> {
    let has_requests = !matches!(wanted.operation, LoadOperation::Create | LoadOperation::Idle);
    let mut tasks = Vec::new();
    for node in wanted.nodes.iter().cycle().take(if has_requests { wanted.connections } else { 0 }) {
        let opened = Connection::open(wanted.protocol, wanted.shape, node).await;
        let connection = Rc::new(opened.with_context(|| format!("cannot begin at {node}"))?);
        for _ in 0..wanted.pipeline {
            // Descriptors are opened before the clock runs: the kernel can take milliseconds to grow their table.
            let timer = generator.every.map(|_| Timer::new()).transpose()?;
            tasks.push(generator.clone().drive(connection.clone(), timer));
        }
    }
    let is_load = wanted.operation == LoadOperation::Load;
    let (nodes_before, client_before) = (accounts(&wanted.pids)?, usage(std::process::id())?);
    generator.schedule.reset(wanted.span, if is_load { wanted.keys } else { u64::MAX })?;
    match wanted.operation {
        LoadOperation::Create => connection::create_table(wanted.protocol, wanted.shape, &wanted.nodes, global).await?,
        LoadOperation::Idle => tokio::time::sleep(wanted.span).await,
        LoadOperation::Load
        | LoadOperation::Put
        | LoadOperation::Get
        | LoadOperation::Mixed
        | LoadOperation::Scan
        | LoadOperation::Conditional
        | LoadOperation::Serial => {
            for task in tasks.into_iter().map(tokio::task::spawn_local).collect::<Vec<_>>() {
                task.await??;
            }
        }
    }
    let phase = generator.schedule.last_part()?.phase(&format!("{:?}", wanted.operation).to_lowercase(), now());
    let needed = if is_load { wanted.keys } else { u64::from(has_requests) };
    ensure!(
        phase.operations >= needed,
        "only {} requests succeeded within --span; errors: {:?}",
        phase.operations,
        phase.errors
    );
    let client = Some((client_before, usage(std::process::id())?));
    Ok(Phase { node: nodes_before.zip(settle(&wanted.pids, wanted.settle)?), client, ..phase })
}

/// The accounts of `pids` once they are idle, or after `most`. Flushes and merges belong to the run that caused them.
fn settle(pids: &[u32], most: Duration) -> anyhow::Result<Option<Usage>> {
    let (began, mut last) = (now(), accounts(pids)?);
    while began.elapsed() < most {
        std::thread::sleep(IDLE_WINDOW);
        let before = std::mem::replace(&mut last, accounts(pids)?);
        if before.zip(last).is_none_or(|(before, after)| after.cpu <= before.cpu + IDLE_CPU) {
            break;
        }
    }
    Ok(last)
}

impl Generator {
    fn new(wanted: &BenchLoad) -> anyhow::Result<Self> {
        let BenchLoad { protocol, operation, first_key, keys, value_bytes, .. } = *wanted;
        let in_flight = wanted.connections.saturating_mul(wanted.pipeline);
        ensure!((1..=IN_FLIGHT_MAX).contains(&in_flight), "--connections times --pipeline is 1 to {IN_FLIGHT_MAX}");
        ensure!(keys > 0, "--keys is at least 1");
        ensure!(value_bytes <= VALUE_BYTES_MAX, "--value-bytes is at most {VALUE_BYTES_MAX}");
        ensure!(now().checked_add(wanted.span).is_some(), "--span is too long");
        ensure!(wanted.rate.is_none_or(|rate| rate >= 1.0), "--rate is at least 1");
        ensure!(protocol != LoadProtocol::Http || wanted.pipeline == 1, "http has no --pipeline");
        let is_shaped = protocol == LoadProtocol::Cql
            && !matches!(operation, LoadOperation::Scan | LoadOperation::Conditional | LoadOperation::Serial);
        ensure!(wanted.shape.is_none() || is_shaped, "--shape needs cql, with create, load, put, get or mixed");
        Ok(Generator {
            operation,
            first_key,
            keys,
            zipf: wanted.zipf.then(|| Zipf::new(keys)),
            seed: Random::new(wanted.seed).next(),
            text: value(TEXT_BYTES + value_bytes).into(),
            value_bytes,
            every: wanted.rate.map(|rate| Duration::from_secs_f64(1.0 / rate)),
            schedule: Schedule::new(),
            stored_bytes: Cell::new(0),
        })
    }

    /// The request with this number; it depends on nothing but the flags.
    fn request(&self, number: u64) -> Request {
        let mut random = Random::new(self.seed ^ number);
        let key = self.first_key.wrapping_add(match &self.zipf {
            _ if self.operation == LoadOperation::Load => number,
            Some(zipf) => zipf.pick(&mut random),
            None => random.next() % self.keys,
        });
        if self.operation == LoadOperation::Scan {
            return Request::Scan { token: random.next().cast_signed() };
        }
        if self.operation == LoadOperation::Get || (self.operation == LoadOperation::Mixed && random.percent(50)) {
            return Request::Get { key };
        }
        let start = random.below(TEXT_BYTES);
        let value = self.text.slice(start..start + self.value_bytes);
        match self.operation {
            LoadOperation::Conditional => Request::Conditional { key, value },
            LoadOperation::Serial => Request::Serial { key },
            _ => Request::Put { key, value },
        }
    }

    /// Sends one request after the other until the schedule ends.
    async fn drive(self: Rc<Self>, connection: Rc<Connection>, mut timer: Option<Timer>) -> anyhow::Result<()> {
        while let Some(Slot { number, due }) = self.schedule.take(self.every) {
            if let Some(timer) = &mut timer {
                timer.sleep_until(due).await?;
            }
            let request = self.request(number);
            for attempt in 1.. {
                let outcome = connection.ask(&request).await?;
                if outcome.is_ok() && matches!(request, Request::Put { .. } | Request::Conditional { .. }) {
                    self.stored_bytes.set(self.stored_bytes.get() + self.value_bytes as u64);
                }
                let refusal = outcome.clone().err().filter(|_| self.operation == LoadOperation::Load);
                self.schedule.came(due, outcome.map(|()| due.elapsed()));
                let Some(refusal) = refusal else { break };
                ensure!(attempt < LOAD_ATTEMPTS_MAX, "a key of the load was refused {attempt} times: {refusal}");
                tokio::time::sleep(LOAD_RETRY_AFTER).await;
            }
        }
        Ok(())
    }
}

/// A timer of the kernel. Those of tokio are a millisecond late, which an open loop would count as the server's latency.
struct Timer(Receiver);

impl Timer {
    fn new() -> anyhow::Result<Self> {
        // The end of a pipe is tokio's safe wrapper of any descriptor that is read.
        Ok(Timer(Receiver::from_owned_fd_unchecked(timerfd_create(
            TimerfdClockId::Monotonic,
            TimerfdFlags::NONBLOCK,
        )?)?))
    }

    async fn sleep_until(&mut self, due: Instant) -> anyhow::Result<()> {
        if let Some(left) = due.checked_duration_since(now()).filter(|left| !left.is_zero()) {
            let once = Itimerspec { it_interval: Duration::ZERO.try_into()?, it_value: left.try_into()? };
            timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &once)?;
            self.0.read_u64().await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Args, Command, FromArgMatches};

    fn requests(flags: &str) -> anyhow::Result<Vec<Request>> {
        let line = format!("load {flags} --nodes a:1 --keys 1000");
        let matches = BenchLoad::augment_args(Command::new("load")).try_get_matches_from(line.split(' '))?;
        let generator = Generator::new(&BenchLoad::from_arg_matches(&matches)?)?;
        Ok((0..1_000).map(|number| generator.request(number)).collect())
    }

    #[test]
    fn a_seed_gives_every_protocol_the_same_requests() {
        let mixed = requests("cql mixed").unwrap();
        assert!(mixed == requests("resp mixed").unwrap() && mixed != requests("cql mixed --seed 2").unwrap());
        assert!((450..550).contains(&mixed.iter().filter(|request| matches!(request, Request::Get { .. })).count()));
    }

    #[test]
    fn a_load_writes_each_key_once_and_zipf_prefers_few() {
        for (number, request) in (7..).zip(requests("http load --first-key 7 --zipf").unwrap()) {
            assert!(matches!(request, Request::Put { key, value } if key == number && value.len() == 1024));
        }
        let hot =
            |flags| requests(flags).unwrap().iter().filter(|get| matches!(get, Request::Get { key: ..10 })).count();
        assert!(hot("http get") < 30 && hot("http get --zipf") > 250);
    }

    #[test]
    fn flags_out_of_bounds_are_refused() {
        for flags in ["http get --pipeline 2", "cql get --connections 0", "cql get --rate 0", "cql get --rate NaN"]
            .into_iter()
            .chain(["http get --shape row", "cql scan --shape row"])
        {
            assert!(requests(flags).is_err(), "{flags}");
        }
    }
}
