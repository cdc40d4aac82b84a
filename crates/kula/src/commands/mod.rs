//! The commands, one file a family.

mod admin;
mod audit;
mod autoscale;
mod backup;
mod bench;
mod cert;
mod changes;
mod cluster;
mod config;
pub mod cql;
mod decrypting;
pub mod demo;
mod dev;
mod doctor;
mod encrypt;
mod explain;
mod health;
mod issuer;
mod kv;
mod log;
mod members;
mod migrate;
mod node;
mod ok_to_stop;
mod plan;
mod queries;
mod rate;
mod roles;
mod rollout;
mod settings;
mod sim;
mod sstable;
mod staleness;
mod table_stats;
mod tasks;
pub mod top;
pub mod transfer;
mod upgrade;
mod views;

pub use sim::next as next_of_scenario;

use crate::{
    cli::{Arguments, Command},
    client::Failure,
    exit::Verdict,
    streams,
};
use anyhow::Context;

/// Runs one command.
pub fn run(arguments: &Arguments) -> Result<Verdict, Failure> {
    let global = &arguments.global;
    match &arguments.command {
        Command::Node(node) => node::run(node, global),
        Command::Demo(demo) => demo::run(demo, global),
        Command::Doctor(doctor) => doctor::run(doctor, global),
        Command::Dev(dev) => dev::run(dev, global),
        Command::Health(health) => health::run(health, global),
        Command::Changes(changes) => changes::run(changes, global),
        Command::Top(top) => top::run(top, global),
        Command::Cert(cert) => cert::run(cert, global),
        Command::Cluster(cluster) => cluster::run(cluster, global),
        Command::Get(get) => kv::get(get, global),
        Command::Put(put) => kv::put(put, global),
        Command::Del(del) => kv::del(del, global),
        Command::Update(update) => kv::update(update, global),
        Command::History(history) => kv::history(history, global),
        Command::Resolve(resolve) => kv::resolve(resolve, global),
        Command::Lost(lost) => kv::lost(lost, global),
        Command::Cql(cql) => cql::run(cql, global),
        Command::Import(import) => transfer::import(import, global),
        Command::Export(export) => transfer::export(export, global),
        Command::Migrate(migrate) => migrate::run(migrate, global),
        Command::Status(watch) => views::status(watch, global),
        Command::Ring(watch) => views::ring(watch, global),
        Command::Hints(hints) => views::hints(hints, global),
        Command::Actors(actors) => views::actors(actors, global),
        Command::Queries(queries) => queries::run(queries, global),
        Command::Audit(audit) => audit::run(audit, global),
        Command::Log(log) => log::run(log, global),
        Command::Rate { settings } => rate::run(settings, global),
        Command::Keyspace(keyspace) => admin::keyspace(keyspace, global),
        Command::Table(table) => admin::table(table, global),
        Command::Role(role) => roles::role(role, global),
        Command::Grant(grant) => roles::grant(grant, global),
        Command::Revoke(grant) => roles::revoke(grant, global),
        Command::Compact(on) => tasks::start("compact", on, global),
        Command::Flush(on) => tasks::start("flush", on, global),
        Command::Snapshot(snapshot) => tasks::snapshot(snapshot, global),
        Command::Scrub(scrub) => tasks::scrub(scrub, global),
        Command::Repair(on) => tasks::start("repair", on, global),
        Command::Plan(plan) => plan::run(plan, global),
        Command::Upgrade(upgrade) => upgrade::run(upgrade, global),
        Command::OkToStop(wanted) => ok_to_stop::run(wanted, global),
        Command::Rollout(wanted) => rollout::run(wanted, global),
        Command::Autoscale(autoscale) => autoscale::run(autoscale, global),
        Command::Task(task) => tasks::run(task, global),
        Command::Backup(backup) => backup::run(backup, global),
        Command::Sstable(sstable) => sstable::run(sstable, global),
        Command::Encrypt(encrypt) => encrypt::run(encrypt, global),
        Command::Config(config) => config::run(config, global),
        Command::Explain { code, key: None, .. } => explain::run(code),
        Command::Explain { code, key: Some(key), table } if code == "tombstone" => kv::tombstone(table, key, global),
        Command::Explain { .. } => Err(Failure::Usage("only `kula explain tombstone` takes a key".into())),
        Command::Bench(bench) => bench::run(bench, global),
        Command::Sim(sim) => sim::run(sim, global),
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(*shell, &mut crate::command(), "kula", &mut script);
            streams::bytes(&script);
            Ok(Verdict::Ok)
        }
        Command::Manual { directory } => {
            let written = clap_mangen::generate_to(crate::command(), directory);
            written.with_context(|| format!("cannot write the manual pages into {}", directory.display()))?;
            Ok(Verdict::Ok)
        }
    }
}
