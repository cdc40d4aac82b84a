//! Makes mutations for a caller that orders writes by itself, and has read the state that they replace.

use super::{bucket, date::Stamp, delta, rows, ties::Ties};
use crate::{Change, CoordinatorError, mint::Minter, siblings::context_of_all};
use kula_lattice::{Mutation, Partition};
use kula_placement::Ring;
use kula_schema::{Table, TableKind};
use kula_types::{Actor, DecoratedKey, Timestamp};
use std::time::Duration;

pub struct Stamper {
    minter: Minter,
}

/// The place and time of a mutation. The ring must have epochs.
#[derive(Clone, Copy)]
pub struct Stamping<'a> {
    pub ring: &'a Ring,
    pub table: &'a Table,
    pub key: &'a DecoratedKey,
    /// The join of a quorum, read under the key's seal. A write to a bucket replaces all its siblings.
    pub stored: &'a Partition,
    pub timestamp: Timestamp,
    /// The cluster's time, from which a TTL counts.
    pub wall: Timestamp,
}

impl Stamper {
    /// `actor` must never have minted a dot.
    pub fn new(actor: Actor) -> Stamper {
        Stamper { minter: Minter::new(actor) }
    }

    /// Whether the stamper must be replaced, because its sequence numbers run out.
    pub fn is_spent(&self) -> bool {
        self.minter.is_spent()
    }

    pub fn mutation(
        &mut self,
        at: Stamping<'_>,
        change: Change,
        ttl: Option<Duration>,
    ) -> Result<Mutation, CoordinatorError> {
        let Stamping { ring, table, key: DecoratedKey { token, key }, stored, timestamp, wall } = at;
        if let Change::Rows(changes) = &change {
            rows::check(changes)?;
        }
        let (is_bucket, seal) = (table.kind == TableKind::Causal, table.seal_at(*token));
        let mut context = is_bucket.then(|| context_of_all(stored, table, wall));
        if let (Some(context), Some(sealed)) = (&mut context, seal.agreed()) {
            bucket::shorten_if_long(context, stored, table, sealed);
        }
        let epoch = seal.epoch().max(u32::from(!is_bucket));
        let minted = self.minter.mint(table, epoch, *token, ring.partition(*token), ring.partitions);
        let stamp = Stamp { timestamp, expires: ttl.map(|ttl| wall.saturating_add(ttl)), minted, ties: Ties::ById };
        let delta = delta::of(table, change, context.as_ref(), None, stamp, wall);
        Ok(Mutation {
            table: table.id,
            token: *token,
            key: key.clone(),
            mid: minted.mid,
            previous: minted.previous,
            delta,
        })
    }
}
