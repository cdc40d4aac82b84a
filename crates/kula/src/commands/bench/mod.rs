//! `kula bench`: the figures of `docs/reference/performance.md` come from here and from nowhere else.
//!
//! Latency is taken from when a request *should* have been sent (open loop) or was sent (closed loop), into HDR
//! histograms; CPU is the process's own accounting, so that noise of the machine shows as time, not as work.

mod backup;
mod binary;
mod client;
mod cluster;
mod cql;
mod faults;
mod generator;
mod grow;
mod http;
mod login;
mod meter;
mod moves;
mod no_net;
mod overload;
mod own_node;
mod owners;
mod process;
mod repair;
mod replay;
mod report;
mod security;
mod start;
mod statements;
mod types;

pub use process::{Handles, beside_node};

use crate::{
    cli::{Bench, BenchKind, Global},
    client::Failure,
    exit::Verdict,
};

pub fn run(bench: &Bench, global: &Global) -> Result<Verdict, Failure> {
    match &bench.what {
        BenchKind::Http(wanted) => http::run(wanted, global),
        BenchKind::Binary(wanted) => binary::run(wanted, global),
        BenchKind::Client(wanted) => client::run(wanted, global),
        BenchKind::Cluster(wanted) => cluster::run(wanted, global),
        BenchKind::Cql(wanted) => cql::run(wanted),
        BenchKind::Faults(wanted) => faults::run(wanted, global),
        BenchKind::Grow(wanted) => grow::run(wanted, global),
        BenchKind::Load(wanted) => generator::run(wanted, global),
        BenchKind::Overload(wanted) => overload::run(wanted, global),
        BenchKind::Owners(wanted) => owners::run(wanted),
        BenchKind::Process(wanted) => process::run(wanted),
        BenchKind::Repair(wanted) => repair::run(wanted, global),
        BenchKind::Backup(wanted) => backup::run(wanted, global),
        BenchKind::Replay(wanted) => replay::run(wanted),
        BenchKind::Types(wanted) => types::run(wanted, global),
        BenchKind::Security(wanted) => security::run(wanted, global),
        BenchKind::Start(wanted) => start::run(wanted),
    }
    .map_err(Failure::Local)?;
    Ok(Verdict::Ok)
}
