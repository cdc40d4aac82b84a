//! One node: its configuration, its logs, the order in which its parts start and stop, and who receives whose events.
//!
//! This crate decides nothing about data. `wiring` has the whole supervisor tree, `directory` opens the data directory,
//! and `start` has the reasons why a start is refused, each with its code and the next step.

mod advertise;
mod alerts;
mod certificates;
pub mod config;
mod descriptors;
mod directory;
pub mod doctor;
pub mod encryption;
mod extensions;
#[cfg(test)]
mod fixture;
mod hosts;
pub mod layers;
mod log_filter;
mod logging;
mod membership;
mod pacing;
mod port;
mod signals;
mod start;
mod vitals;
mod wiring;
mod world;
mod writable;

/// The policy of an added actor, which the command line simulates without a node.
pub use kula_autoscale as autoscale;
pub use kula_upgrade::Outcome as Converted;
pub use port::Port;
pub use start::StartError;
pub use wiring::{Assembled, StartOptions, assemble};
pub use world::{Threads, World};

use config::{Layers as ConfigLayers, Loaded, load};
use descriptors::Connections;
use kula_clock::Clock;
use kula_http::{HttpConfig, NodeHandles};
pub use kula_resources::freed::collect_with as collect_freed_with;
use kula_ring::{JoinHandle, Removed};
use kula_types::span::millis;
use signals::Stop;
use std::{net::SocketAddr, sync::Arc, time::Duration};
pub use vitals::watch_memory;
use vitals::{ServiceManager, Vitals};

/// Interval at which a node looks whether it still belongs to the ring.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Runs a node until SIGTERM, SIGINT or a fatal error.
pub fn run(layers: &ConfigLayers, options: &StartOptions) -> Result<(), StartError> {
    let (loaded, machine_bytes) = (load(layers)?, config::memory_bytes());
    loaded.check_machine(machine_bytes)?;
    let loaded = loaded.fitted(machine_bytes);
    certificates::check_exposure(&loaded.config, options.insecure)?;
    let options = &StartOptions { tls: certificates::load(&loaded.config)?, ..options.clone() };
    let log = &loaded.config.log;
    let logging = logging::start(log.format, log.level, loaded.config.node.name.as_str());
    let build = options.build;
    slog::info!(actor_log(&logging.log, "node"), "kula {}", build; "event" => "starting",
        "version" => build.version, "commit" => build.commit, "format_newest" => build.format_newest);
    for renamed in layers.former_names() {
        slog::warn!(actor_log(&logging.log, "node"), "{}", renamed; "event" => "setting_renamed");
    }
    // The runtime opens files too.
    let connections =
        descriptors::raise(&loaded.config, loaded.http_connections_max(), &actor_log(&logging.log, "node"))?;
    let system = actix_rt::System::new();
    let stop = signals::watch(actor_log(&logging.log, "node"), logging.last_words()).map_err(StartError::Signals)?;
    system.block_on(until_stopped(&loaded, options, connections, &stop, &logging))
}

/// Converts the data directory of a stopped node, as `kula_upgrade::convert` does.
pub fn convert(config: &config::Config) -> Result<kula_upgrade::Outcome, StartError> {
    // Opening the directory would create it.
    if !config.node.data.is_dir() {
        return Ok(kula_upgrade::Outcome::NoNode);
    }
    writable::check_as_owner(&config.node.data)?;
    let plain = kula_disk::OsDisk::open_or_create(&config.node.data).map_err(StartError::Directory)?;
    // A key that is meant for `kula encrypt` afterwards is no obstacle.
    let disk = encryption::examine(Arc::new(plain), &encryption::MasterKeys::load(&config.encryption)?, true)?;
    Ok(kula_upgrade::convert(&*disk)?)
}

/// The errors with which `run` would refuse valid settings on this machine, before it opens a port or the directory.
pub fn obstacles(loaded: &Loaded, insecure: bool) -> Vec<StartError> {
    let memory = loaded.check_machine(config::memory_bytes()).map_err(StartError::from);
    let certificate = certificates::load(&loaded.config).map(drop).map_err(StartError::from);
    [
        memory,
        certificates::check_exposure(&loaded.config, insecure),
        certificate,
        writable::check(&loaded.config.node.data),
        encryption::MasterKeys::load(&loaded.config.encryption).map(drop).map_err(StartError::from),
    ]
    .into_iter()
    .filter_map(Result::err)
    .collect()
}

async fn until_stopped(
    loaded: &Loaded,
    options: &StartOptions,
    connections: Connections,
    asked_to_stop: &Stop,
    logging: &logging::Logging,
) -> Result<(), StartError> {
    let (config, log) = (&loaded.config, &logging.log);
    writable::check(&config.node.data)?;
    let world = World::without_keys(config)?;
    // A locked directory is reported at once, before a long log is replayed.
    if kula_storage::has_lock_file(&*world.disk)? {
        kula_storage::check_unlocked(&*world.disk)?;
    }
    Port::Peer.check(config, &*world.net).await?;
    let http = HttpConfig {
        address: SocketAddr::new(config.listen.address, config.listen.http),
        threads: world.threads.for_requests().to_vec(),
        connections: connections.http,
        connections_per_client: loaded.http_connections_per_client(),
        has_logins: config.auth.roles,
        answer_gap: kula_http::limits::ANSWER_GAP_MAX,
        serving_level: config.listen.serving_level.0,
        hosts: hosts::names(config),
        tls: options.tls.clone(),
    };
    let memory = loaded.memory();
    let server = kula_http::open_within(&http, &memory, world.clock.clone(), actor_log(log, "http"))?;
    Port::Cql.check(config, &*world.net).await?;
    let world = world.with_keys(config, &wait_for_keys(&config.encryption, &actor_log(log, "node"))?)?;
    let disk = world.disk.clone();
    if !config.encryption.key.expose().is_empty() && disk.master_key_id().is_none() {
        slog::warn!(actor_log(log, "node"), "the data directory is not encrypted, which encryption.allow_plain permits"; "event" => "not_encrypted");
    }
    let options = StartOptions {
        cql_connections: connections.cql,
        replay: server.replay_progress(),
        memory: Some(memory),
        log: Some(logging.live.clone()),
        audit: Some(world::audit_place(config)?),
        ..options.clone()
    };
    let assembled = assemble(loaded, &options, world, log).await?;
    kula_operator::watch_log(&assembled.operator, logging.live.clone());
    kula_operator::note_build(&assembled.operator, options.build);
    let common = server.admit(NodeHandles {
        me: assembled.me,
        rates: assembled.registry.rates().clone(),
        admin: kula_http_admin::serve,
        keys: assembled.keys.clone(),
        crdts: assembled.crdts.clone(),
        backups: assembled.backups.clone(),
        feeds: assembled.feeds.clone(),
        operator: assembled.operator.with_build(options.build),
        log: logging.live.clone(),
        routes: assembled.routes.clone(),
        access: assembled.access.clone(),
        access_log: assembled.access_log.clone(),
        cql_port: assembled.cql_port,
    });
    let rpc = kula_rpc::open(kula_rpc::RpcConfig {
        http: common,
        peers: assembled.peers.clone(),
        threads: http.threads,
        tls: http.tls,
        registry: assembled.registry.clone(),
        log: actor_log(log, "rpc"),
    });
    asked_to_stop.is_started();
    let (address, cql_port) = (server.address, assembled.cql_port);
    let (readiness, clock, ring) = (assembled.readiness.clone(), assembled.clock.clone(), assembled.ring.load());
    let scheme = if options.tls.is_some() { "https" } else { "http" };
    let master_key = disk.master_key_id();
    let started = || {
        let state = match clock.settles_in() {
            _ if ring.version == 0 => "waiting for a ring".to_string(),
            Duration::ZERO => "ready".to_string(),
            _ if clock.awaits_clocks() => "waiting for the clocks of the other members, 2 s at most".to_string(),
            rest => format!("ready in {} ms, when the time is past what it dated before", millis(rest)),
        };
        slog::info!(actor_log(log, "node"), "{state}: {scheme}://{address}"; "event" => "started", "address" => address.to_string(),
            "data" => config.node.data.display().to_string(), "cluster" => &ring.name, "ring" => ring.version,
            "master_key" => master_key.map(|id| id.to_string()), "cql_port" => cql_port, "took_ms" => millis(clock.mono().0));
    };
    let membership = assembled.join.clone();
    let (registry, operator, events) = (assembled.registry.clone(), assembled.operator.clone(), logging.events.clone());
    kula_operator::watch_process(&operator, vitals::process_use);
    let vitals = Vitals { registry, disk: disk.clone(), operator, events, manager: ServiceManager::of_environment() };
    let stop = async {
        tokio::select! {
            never = vitals.report() => match never {},
            never = vitals.operator.take_samples() => match never {},
            () = asked_to_stop.asked() => {}
            removed = removed(&membership) => slog::info!(actor_log(log, "node"), "{}", removal(removed); "event" => "removed"),
        }
        slog::info!(actor_log(log, "node"), "stopping: requests under way are finished"; "event" => "stopping");
        readiness.set_stopping();
        vitals.manager.notify("STOPPING=1");
        tokio::join!(server.stop(), rpc.stop());
    };
    let ended = assembled.supervise(started, stop).await;
    let ended = match membership.load().removed {
        // Everything of this node's is with others, so this is how it should end.
        Some(Removed { has_left: false, version }) => ended.and(Err(StartError::Removed { version })),
        Some(Removed { has_left: true, .. }) | None => ended,
    };
    match &ended {
        Ok(()) => slog::info!(actor_log(log, "node"), "stopped"; "event" => "stopped"),
        Err(error) => {
            slog::crit!(actor_log(log, "node"), "the node ends: {}", error; "event" => "failed", "code" => error.code())
        }
    }
    ended
}

/// The master keys. The log and `systemctl status` say for which command the node waits.
fn wait_for_keys(
    section: &config::EncryptionSection,
    log: &slog::Logger,
) -> Result<encryption::MasterKeys, StartError> {
    let manager = ServiceManager::of_environment();
    let keys = encryption::MasterKeys::wait_for(section, |source, failure| {
        let waits = format!("waits for the master key of {source}");
        manager.notify(&format!("STATUS={waits}"));
        match failure {
            None => slog::info!(log, "{waits}"; "event" => "key_awaited"),
            Some((why, pause)) => {
                slog::warn!(log, "{waits}: {why}, and runs again in {} s", pause.as_secs(); "event" => "key_awaited");
            }
        }
    });
    if [&section.key, &section.previous_key].iter().any(|setting| setting.expose().starts_with("command:")) {
        manager.notify("STATUS=");
    }
    Ok(keys?)
}

/// Ends once the members have removed this node from the ring.
pub async fn removed(membership: &JoinHandle) -> Removed {
    loop {
        if let Some(removed) = membership.load().removed {
            return removed;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

fn removal(Removed { version, has_left }: Removed) -> String {
    match has_left {
        true => format!("this node has left the cluster: ring {version} is without it, and its data is with others"),
        false => format!("the members have given this node up, as of ring {version}"),
    }
}

fn actor_log(log: &slog::Logger, actor: &'static str) -> slog::Logger {
    log.new(slog::o!("actor" => actor))
}
