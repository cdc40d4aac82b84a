//! Warns of nodes whose certificates expire soon. Pure.

use kula_gossip::{FactKey, Membership, PeerView};
use kula_tls::{date, limits::EXPIRES_SOON};
use std::time::{Duration, SystemTime};

/// One sentence for each node whose certificate has expired or expires soon.
pub(crate) fn warnings(membership: &Membership, now: SystemTime) -> Vec<String> {
    let warning = |view: &PeerView| {
        let seconds = u64::from_le_bytes(view.facts.get(&FactKey::CERTIFICATE)?[..].try_into().ok()?);
        let expires = SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds))?;
        let (name, verb) = (view.introduction.name.escape_debug(), if expires < now { "expired" } else { "expires" });
        (expires <= now + EXPIRES_SOON).then(|| {
            format!("the certificate of {name} {verb} at {}; kula cert rotate renews it (K0625)", date(expires))
        })
    };
    let mut warnings: Vec<String> = membership.nodes.values().filter(|view| !view.left).filter_map(warning).collect();
    warnings.sort();
    warnings
}
