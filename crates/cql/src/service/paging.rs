//! Seals the position of a page into a paging state, and opens it again at any node of the cluster. Pure.
//!
//! The bytes: `docs/format/paging-state.md`.

use super::statement::Statement;
use crate::markers::Datum;
use bytes::{Buf, BufMut, Bytes};
use kula_placement::Ring;
use kula_types::TableId;

/// The version of a state that only its own statement and values open.
const OF_QUERY: u8 = 1;
/// The version of a state that any `SELECT` of its table opens, as in Cassandra. Temporal changes the statement between pages.
const OF_TABLE: u8 = 2;
const MAC_BYTES: usize = 16;

/// The query that a paging state belongs to.
pub struct Query<'a> {
    pub statement: &'a Statement,
    pub bound: &'a [Datum],
    /// The table's id; None for a virtual table. A table that was dropped and created again has another id.
    pub table: Option<TableId>,
}

/// The paging state was not made by this cluster for this query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the paging state is not from a page of this query; begin again with the first page")]
pub struct ForeignState;

impl Query<'_> {
    pub fn seal(&self, position: &[u8], ring: &Ring) -> Bytes {
        let key = ring.context_key();
        let mut state = vec![if self.table.is_some() && ring.has_epochs() { OF_TABLE } else { OF_QUERY }];
        state.put_u32(key.id);
        state.put_slice(position);
        let mac = self.mac(key.secret.expose(), &state);
        state.put_slice(&mac);
        state.into()
    }

    /// The position within a paging state.
    pub fn open<'s>(&self, state: &'s [u8], ring: &Ring) -> Result<&'s [u8], ForeignState> {
        let (sealed, mac) = state.split_last_chunk::<MAC_BYTES>().ok_or(ForeignState)?;
        let mut position = sealed;
        let (Ok(OF_QUERY | OF_TABLE), Ok(id)) = (position.try_get_u8(), position.try_get_u32()) else {
            return Err(ForeignState);
        };
        let key = ring.context_keys.iter().find(|key| key.id == id).ok_or(ForeignState)?;
        let is_ours = constant_time_eq::constant_time_eq_n(mac, &self.mac(key.secret.expose(), sealed));
        if is_ours { Ok(position) } else { Err(ForeignState) }
    }

    fn mac(&self, secret: &[u8; 32], sealed: &[u8]) -> [u8; MAC_BYTES] {
        // A key of its own, so that no context of HTTP is ever a paging state.
        let mut hasher = blake3::Hasher::new_keyed(&blake3::derive_key("kula paging state 1", secret));
        let (statement, bound) =
            if sealed.first() == Some(&OF_TABLE) { ([0; 16], &[][..]) } else { (self.statement.id(), self.bound) };
        hasher.update(&statement).update(&self.table.map_or([0; 16], |table| table.0));
        for datum in bound {
            match datum {
                Datum::Unset => hasher.update(&(-2i64).to_be_bytes()),
                Datum::Null => hasher.update(&(-1i64).to_be_bytes()),
                Datum::Value(value) => hasher.update(&(value.len() as u64).to_be_bytes()).update(value),
            };
        }
        let mut mac = [0; MAC_BYTES];
        hasher.update(sealed).finalize_xof().fill(&mut mac);
        mac
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        service::names::Names,
        system::fixture::{cluster, node},
    };
    use kula_schema::Schema;
    use std::sync::Arc;

    #[test]
    fn a_paging_state_opens_for_its_own_query_alone() {
        let names = Names::new(Arc::new(Schema::first()), 1);
        let statement = |text: &str| Statement::new(text.into(), None, &names).unwrap();
        let [tables, types] = ["tables", "types"]
            .map(|name| statement(&format!("SELECT * FROM system_schema.{name} WHERE keyspace_name = ?")));
        let [a, b] = [b"a", b"b"].map(|value| [Datum::Value(Bytes::from_static(value))]);
        let cluster = cluster(vec![node(1, 1)], 4);
        let ring = cluster.view().ring;
        let query = Query { statement: &tables, bound: &a, table: None };
        let state = query.seal(b"position", ring);
        assert_eq!(query.open(&state, ring), Ok(&b"position"[..]));

        let others = [
            Query { statement: &types, ..query },
            Query { bound: &b, ..query },
            Query { table: Some(TableId([1; 16])), ..query },
        ];
        assert!(others.iter().all(|other| other.open(&state, ring).is_err()));

        // A stored table's state opens for its other queries, once every node knows that form.
        let ring_of = |format| Ring::new(kula_placement::RingFacts { format, ..ring.facts().clone() }).unwrap();
        let [own, other] = [1, 2].map(|id| Query { table: Some(TableId([id; 16])), ..query });
        let changed = Query { statement: &types, bound: &b, ..own };
        let (before, after) = (own.seal(b"position", &ring_of(3)), own.seal(b"position", &ring_of(4)));
        assert!(own.open(&before, &ring_of(4)).is_ok() && changed.open(&before, &ring_of(4)).is_err());
        assert!(
            changed.open(&after, ring).is_ok()
                && other.open(&after, ring).is_err()
                && query.open(&after, ring).is_err()
        );
        for at in 0..state.len() {
            let mut forged = state.to_vec();
            forged[at] ^= 1;
            assert_eq!(
                (query.open(&forged, ring), query.open(&state[..at], ring)),
                (Err(ForeignState), Err(ForeignState))
            );
        }
    }
}
