//! File descriptors: the process raises its limit to the maximum, and reserves half of them for the disk.
//!
//! Clients that open many connections must never take the file descriptors that the commit log needs. So the front
//! end's share is fixed before its port opens.

use crate::{StartError, config::Config};
use kula_cql::connection::limits as cql_limits;
use kula_http::limits;
use kula_storage::Pools;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use slog::Logger;

/// Descriptors of an empty node, with room for some tables and connections, plus those of each request thread.
/// With fewer the runtime panics when it cannot open one.
const NEEDED: u64 = 192;
const NEEDED_PER_THREAD: u64 = 16;
/// Descriptors of each thread of storage's pools, beyond those of a node with two cores.
const NEEDED_PER_WORKER: u64 = 4;
const WORKERS_INCLUDED: usize = 10;

/// Most connections of each front end.
#[derive(Clone, Copy, Debug)]
pub struct Connections {
    pub http: usize,
    pub cql: usize,
}

/// Raises the soft limit to the hard limit and logs the result. Memory allows `http_max` connections by default.
pub fn raise(config: &Config, http_max: usize, log: &Logger) -> Result<Connections, StartError> {
    let before = getrlimit(Resource::Nofile);
    if before.current != before.maximum {
        let wanted = Rlimit { current: before.maximum, maximum: before.maximum };
        if let Err(error) = setrlimit(Resource::Nofile, wanted) {
            slog::warn!(log, "the limit of open files cannot be raised: {}", error; "event" => "descriptors");
        }
    }
    let limit = getrlimit(Resource::Nofile).current;
    let needed = needed(config).max(needed_for_clients(config));
    if let Some(limit) = limit.filter(|limit| *limit < needed) {
        return Err(StartError::Descriptors { limit, needed });
    }
    // A front end without a setting gets no more than the other leaves of their half.
    let left = limit.map_or(u64::MAX, |limit| (limit - needed_for_clients(config)) / 2);
    let left = usize::try_from(left).unwrap_or(usize::MAX).max(1);
    let connections = config.listen.http_connections.unwrap_or(connections(limit).min(left).min(http_max));
    let shown = limit.map_or("unlimited".to_string(), |limit| limit.to_string());
    if config.listen.http_connections.is_none() && connections < limits::CONNECTIONS_MAX.min(http_max) {
        slog::warn!(log, "few files may be open at once: the node takes fewer connections, see ulimit -n or LimitNOFILE";
            "event" => "descriptors", "limit" => shown, "connections" => connections);
    } else {
        slog::info!(log, "open files"; "event" => "descriptors", "limit" => shown, "connections" => connections);
    }
    Ok(Connections {
        http: connections,
        cql: config.listen.cql_connections.unwrap_or(cql_connections(limit).min(left)),
    })
}

/// Twice the connections that the settings state, with their reserves.
fn needed_for_clients(Config { listen, .. }: &Config) -> u64 {
    let http = listen.http_connections.map_or(0, |count| count + limits::CONNECTIONS_RESERVE);
    2 * (http + listen.cql_connections.map_or(0, |count| count + cql_limits::REFUSING_MAX)) as u64
}

/// Gives storage its smallest pools, unless they are set, if the default ones need more descriptors than there are.
pub fn fit_pools(config: &mut Config) {
    if getrlimit(Resource::Nofile).maximum.is_some_and(|limit| limit < needed(config)) {
        config.storage.flush_threads.get_or_insert(1);
        config.storage.compaction_threads.get_or_insert(1);
        config.storage.read_threads.get_or_insert(kula_storage::limits::READERS);
    }
}

fn needed(Config { storage, node, .. }: &Config) -> u64 {
    let Pools { flush, compaction, read } =
        storage.pools(node.threads, storage.shards.map_or(node.threads, usize::from));
    let workers = (flush + compaction + read).saturating_sub(WORKERS_INCLUDED);
    NEEDED + NEEDED_PER_THREAD * node.threads as u64 + NEEDED_PER_WORKER * workers as u64
}

/// Most connections: with the front end's reserve at most half of the descriptors. The other half is for logs, tables
/// and the runtime.
fn connections(limit: Option<u64>) -> usize {
    let half = limit.map_or(usize::MAX, |limit| usize::try_from(limit / 2).unwrap_or(usize::MAX));
    half.saturating_sub(limits::CONNECTIONS_RESERVE).clamp(1, limits::CONNECTIONS_MAX)
}

/// Most CQL connections: what HTTP leaves of its half, and at least a sixteenth of the descriptors.
fn cql_connections(limit: Option<u64>) -> usize {
    let all = limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    let left = (all / 2).saturating_sub(connections(limit) + limits::CONNECTIONS_RESERVE + cql_limits::REFUSING_MAX);
    left.max(all / 16).clamp(1, cql_limits::CONNECTIONS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sockets_leave_half_of_the_descriptors_to_the_disk() {
        assert_eq!([Some(256), Some(1_024), Some(524_288), None].map(connections), [64, 448, 1_024, 1_024]);
        assert_eq!([Some(0), Some(u64::MAX)].map(connections), [1, 1_024]);
        assert_eq!([Some(256), Some(4_096), Some(524_288), None].map(cql_connections), [16, 896, 8_192, 8_192]);
    }

    #[test]
    fn the_soft_limit_is_raised_to_the_hard_one() {
        raise(&Config::default(), usize::MAX, &Logger::root(slog::Discard, slog::o!())).unwrap();
        let limit = getrlimit(Resource::Nofile);
        assert_eq!(limit.current, limit.maximum);
    }
}
