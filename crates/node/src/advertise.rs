//! The address that this node tells others, which may differ from the one on which it listens.

use crate::{StartError, config::Config};
use futures::future::join_all;
use kula_net::Net;
use slog::{Logger, info, warn};
use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

/// Time in which the addresses of a host name must be found at the start.
const LOOKUP_WITHIN: Duration = Duration::from_secs(2);

/// The host that peers and clients are told. If the node listens on every address of the machine, this is the address
/// from which the seeds, or else the internet, are reached.
pub(crate) async fn host(config: &Config, net: &dyn Net, log: &Logger) -> Result<String, StartError> {
    let listen = &config.listen;
    if !listen.advertise.is_empty() {
        warn_if_unknown(&listen.advertise, listen.peer, net, log).await;
        return Ok(listen.advertise.clone());
    }
    if !listen.address.is_unspecified() {
        return Ok(listen.address.to_string());
    }
    let lookups = config.join.seeds.iter().map(|seed| tokio::time::timeout(LOOKUP_WITHIN, net.resolve(seed)));
    let seeds = join_all(lookups).await.into_iter().flatten().flatten().flatten();
    let world = [SocketAddr::from(([192, 0, 2, 1], 9)), SocketAddr::from(([0x2001, 0xdb8, 0, 0, 0, 0, 0, 1], 9))];
    let is_heard = |address: &SocketAddr| listen.address.is_ipv6() || address.is_ipv4();
    let own = seeds.chain(world).filter(is_heard).filter_map(|there| net.source(there).ok());
    let own: Vec<IpAddr> = own.collect();
    let Some(host) = own.iter().find(|address| !address.is_loopback()).or_else(|| own.first()) else {
        return Err(StartError::NoAddress { address: listen.address });
    };
    info!(log, "others are told that this node is at {host}; listen.advertise says otherwise"; "actor" => "node", "event" => "advertised",
        "host" => host.to_string());
    Ok(host.to_string())
}

/// Warns if this machine does not know the host name. Others may know it, so the node starts all the same.
async fn warn_if_unknown(host: &str, port: u16, net: &dyn Net, log: &Logger) {
    let Err(why) = look_up(&with_port(host, port), net).await else { return };
    warn!(log, "others are told that this node is at {host}, which this machine cannot look up: {why}; if they cannot either, correct listen.advertise";
        "actor" => "node", "event" => "advertised", "host" => host);
}

/// Checks that `host:port` has an address. The error is the reason, for people.
pub(crate) async fn look_up(address: &str, net: &dyn Net) -> Result<(), String> {
    match tokio::time::timeout(LOOKUP_WITHIN, net.resolve(address)).await {
        Ok(Ok(addresses)) if !addresses.is_empty() => Ok(()),
        Ok(Ok(_)) => Err("it has no address".to_string()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no answer within {} s", LOOKUP_WITHIN.as_secs())),
    }
}

/// `host:port`, with an IPv6 address in brackets.
pub(crate) fn with_port(host: &str, port: u16) -> String {
    match host.parse::<IpAddr>() {
        Ok(address) => SocketAddr::new(address, port).to_string(),
        Err(_) => format!("{host}:{port}"),
    }
}
