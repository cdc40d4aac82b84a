//! Contexts as clients hold them: text, sealed with the cluster's key and valid for one table and key
//! (docs/format/context.md).

use crate::limits::CONTEXT_KEY_RETIRED_FOR;
use kula_lattice::{Context, ContextError, ContextKey};
use kula_placement::{Ring, RingContextKey};
use kula_types::{PartitionKey, TableId, Timestamp};

/// The sealed text of a context; None if the context is empty.
pub fn seal(context: &Context, with: &ContextKey, table: TableId, key: &PartitionKey) -> Option<String> {
    (!context.is_empty()).then(|| context.seal(table, key, with))
}

/// The key that seals new contexts.
pub fn key_in_force(ring: &Ring) -> ContextKey {
    key_of(ring.context_key())
}

pub fn open(
    text: &str,
    ring: &Ring,
    now: Timestamp,
    table: TableId,
    key: &PartitionKey,
) -> Result<Context, ContextError> {
    Context::open(text, table, key, &good_keys(ring, now))
}

/// The keys under which contexts are still taken at `now`.
pub fn good_keys(ring: &Ring, now: Timestamp) -> Vec<ContextKey> {
    let good_until = |key: &RingContextKey| key.retired.map(|at| at.saturating_add(CONTEXT_KEY_RETIRED_FOR));
    let is_good = |key: &&RingContextKey| good_until(key).is_none_or(|until| until > now);
    ring.context_keys.iter().filter(is_good).map(key_of).collect()
}

fn key_of(key: &RingContextKey) -> ContextKey {
    ContextKey { id: key.id, secret: *key.secret.expose() }
}
