//! Warns of nodes and clients whose certificates expire soon. Pure.

use kula_gossip::{FactKey, Membership, PeerView};
use kula_tls::{date, limits::EXPIRES_SOON};
use std::time::{Duration, SystemTime};

/// One sentence for each node whose certificate has expired or expires soon, and for the most urgent client of each.
pub(crate) fn warnings(membership: &Membership, now: SystemTime) -> Vec<String> {
    let warning = |view: &PeerView| {
        let expires = expires(view)?;
        let (name, verb) = (view.introduction.name.escape_debug(), if expires < now { "expired" } else { "expires" });
        time(view, FactKey::RENEWAL_DUE).map_or(expires <= now + EXPIRES_SOON, |due| due <= now).then(|| {
            format!("the certificate of {name} {verb} at {}; kula cert rotate renews it (K0625)", date(expires))
        })
    };
    let of_client = |view: &PeerView| {
        let name = String::from_utf8_lossy(view.facts.get(&FactKey::EXPIRING_CLIENT)?.get(8..)?);
        let expires = date(time(view, FactKey::EXPIRING_CLIENT).filter(|expires| now <= *expires)?);
        Some(format!(
            "the certificate of the client {} expires at {expires}; kula cert rotate renews it (K0625)",
            name.escape_debug()
        ))
    };
    let views = membership.nodes.values().filter(|view| !view.left);
    let mut warnings: Vec<String> = views.flat_map(|view| [warning(view), of_client(view)]).flatten().collect();
    warnings.sort();
    warnings.dedup();
    warnings
}

/// Whether a node's certificate has expired. Its links end then.
pub(crate) fn has_expired(membership: &Membership, now: SystemTime) -> bool {
    membership.nodes.values().filter(|view| !view.left).filter_map(expires).any(|expires| expires < now)
}

fn expires(view: &PeerView) -> Option<SystemTime> {
    time(view, FactKey::CERTIFICATE)
}

fn time(view: &PeerView, fact: FactKey) -> Option<SystemTime> {
    let seconds = u64::from_le_bytes(*view.facts.get(&fact)?.first_chunk()?);
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
}
