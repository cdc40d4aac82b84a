//! Tells the client and the operator of a request timestamp that is off, because it is stored as given all the same.

use super::cluster::Cluster;
use crate::modify::PartitionWrite;
use kula_gossip::FactKey;
use kula_operator::client_clocks::{WARN_EVERY, WrongClock};
use kula_types::Timestamp;
use std::{net::IpAddr, sync::PoisonError};

/// Counts a write whose request timestamp is used and wrong. Returns the warning for the client, if one is due.
/// `wall` is the cluster's time when the request began.
pub fn watch(cluster: Cluster<'_>, client: IpAddr, wall: Timestamp, writes: &[PartitionWrite]) -> Option<String> {
    let (connection, clock) = (cluster.connection, cluster.coordinators().clock());
    let Some(wrong) = WrongClock::find(client, cluster.date?, wall) else {
        connection.lags.borrow_mut().punctual(wall);
        return None;
    };
    let uses_it = |write: &PartitionWrite| {
        cluster.date_for(&write.table).is_some() && write.changes.iter().any(|change| change.timestamp.is_none())
    };
    if !writes.iter().any(uses_it) {
        return None;
    }
    connection.shared.metrics.timestamps_off.inc();
    let wrong = connection.lags.borrow_mut().off(wrong)?;
    if clock.mono() < connection.clock_warning_at.get() {
        return None;
    }
    connection.clock_warning_at.set(clock.mono().after(WARN_EVERY));
    let mut fact = connection.shared.client_clocks.lock().unwrap_or_else(PoisonError::into_inner);
    *fact = wrong.added_to(&fact);
    connection.shared.parts.gossip.announce(FactKey::CLIENT_CLOCKS, fact.clone().into());
    Some(wrong.to_string())
}
