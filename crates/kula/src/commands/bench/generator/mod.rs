//! The generator of the loads that benchmarks measure over sockets, and `kula bench load`, which offers it to `cargo xtask bench peers` (`bench/README.md`).
//!
//! Keys, values, timing and accounts are decided here, on one thread and alike for all protocols; a `Connection` only
//! carries a request. A benchmark with requests of its own gives them to a [`Driver`].

mod connection;
mod driver;
mod http;
mod load;
mod pipeline;
mod requests;
mod schedule;
mod shapes;
mod zipf;

pub use driver::{Driver, EVENT_MAX, REFILL_AFTER, REFILL_FOR, Turn, WARM_UP};
pub use http::make_table;
pub use load::{Load, Mix, Shape};
pub use requests::{VALUE_BYTES_MAX, value};

use super::{
    meter::{Usage, accounts},
    report::{Phase, count},
};
use crate::cli::{BenchLoad, Global, LoadOperation, LoadProtocol, LoadShape};
use anyhow::ensure;
use connection::Target;
use futures::FutureExt;
use kula_clock::stopwatch::now;
use requests::Requests;
use std::{cell::Cell, time::Duration};
use zipf::Zipf;

/// Servers are idle once they use at most `IDLE_CPU`, one tick of the kernel's accounts, within `IDLE_WINDOW`.
const IDLE_WINDOW: Duration = Duration::from_millis(100);
const IDLE_CPU: Duration = Duration::from_millis(10);

/// Prints one line of JSON: [`Phase::json`], and `write_amplification` where puts were acknowledged and writes counted.
pub fn run(wanted: &BenchLoad, global: &Global) -> anyhow::Result<()> {
    let load = load_of(wanted)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let phase = runtime.block_on(measure(&load, wanted, global))?;
    let mut figures = phase.json();
    let written_bytes =
        phase.node.map_or(0, |(before, after)| after.written_bytes.saturating_sub(before.written_bytes));
    let has_blobs = wanted.shape.is_none_or(|shape| matches!(shape, LoadShape::Blob | LoadShape::Text));
    let stored_bytes = load.writes.get() * wanted.value_bytes as u64;
    if has_blobs && written_bytes > 0 && stored_bytes > 0 {
        figures["write_amplification"] = (count(written_bytes) / count(stored_bytes)).into();
    }
    outln!("{figures}");
    Ok(())
}

fn load_of(wanted: &BenchLoad) -> anyhow::Result<Load> {
    let BenchLoad { protocol, operation, shape, pipeline, rate, .. } = *wanted;
    let connections = load::check_in_flight(wanted.connections, pipeline)?;
    ensure!(now().checked_add(wanted.span).is_some(), "--span is too long");
    ensure!(rate.is_none_or(|rate| rate >= 1.0), "--rate is at least 1");
    ensure!(protocol != LoadProtocol::Http || pipeline == 1, "http has no --pipeline");
    let is_shaped = protocol == LoadProtocol::Cql
        && !matches!(operation, LoadOperation::Scan | LoadOperation::Conditional | LoadOperation::Serial);
    ensure!(wanted.shape.is_none() || is_shaped, "--shape needs cql, with create, load, put, get or mixed");
    let mut requests = Requests::new(wanted.keys, wanted.value_bytes)?;
    (requests.first_key, requests.zipf) = (wanted.first_key, wanted.zipf.then(|| Zipf::new(wanted.keys)));
    if shape == Some(LoadShape::Text) {
        requests.use_letters();
    }
    Ok(Load {
        target: Target { shape, ..Target::new(protocol) },
        hosts: wanted.nodes.iter().cycle().take(connections).cloned().collect(),
        pipeline,
        requests,
        rate,
        // With another connection the load would be another one.
        redial_after: None,
        seed: Cell::new(wanted.seed),
        writes: Cell::new(0),
    })
}

async fn measure(load: &Load, wanted: &BenchLoad, global: &Global) -> anyhow::Result<Phase> {
    let BenchLoad { protocol, operation, shape, span, .. } = *wanted;
    let (name, driver) = (format!("{operation:?}").to_lowercase(), load.driver(&wanted.pids));
    let phase = match operation {
        LoadOperation::Create => {
            driver.watch(&name, connection::create_table(protocol, shape, &wanted.nodes, global)).await?
        }
        LoadOperation::Idle => driver.watch(&name, tokio::time::sleep(span).map(Ok)).await?,
        LoadOperation::Load => driver.fill(&name, wanted.keys, span, load.connect(operation).await?).await?,
        LoadOperation::Put
        | LoadOperation::Get
        | LoadOperation::Mixed
        | LoadOperation::Scan
        | LoadOperation::Conditional
        | LoadOperation::Serial => {
            let phase = driver.measure(&name, span, load.connect(operation).await?).await?;
            ensure!(phase.operations > 0, "no request succeeded within --span; errors: {:?}", phase.errors);
            phase
        }
    };
    Ok(Phase { node: phase.node.map(|(before, _)| before).zip(settle(&wanted.pids, wanted.settle)?), ..phase })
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

#[cfg(test)]
mod tests {
    use super::{connection::Request, *};
    use clap::{Args, Command, FromArgMatches};

    fn requests(flags: &str) -> anyhow::Result<Vec<Request>> {
        let line = format!("load {flags} --nodes a:1 --keys 1000");
        let matches = BenchLoad::augment_args(Command::new("load")).try_get_matches_from(line.split(' '))?;
        let wanted = BenchLoad::from_arg_matches(&matches)?;
        let requests = load_of(&wanted)?.requests;
        Ok((0..1_000).map(|number| requests.request(wanted.operation, wanted.seed, number)).collect())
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
