//! Seals the position of a page into a paging state, and opens it again at any node of the cluster. Pure.
//!
//! The bytes: `docs/format/paging-state.md`.

use super::statement::{Plan, Statement};
use crate::markers::Datum;
use bytes::{Buf, BufMut, Bytes};
use kula_placement::Ring;
use kula_types::TableId;
use std::borrow::Cow;

/// The version of a state that only its own statement and values open.
const OF_QUERY: u8 = 1;
/// The version of a state that any `SELECT` of its table opens, as in Cassandra. Temporal changes the statement between pages.
const OF_TABLE: u8 = 2;
/// As `OF_TABLE`, with the position encrypted, because it has the values of masked key columns.
const HIDDEN: u8 = 3;
/// A hidden position is padded to a multiple of this, so that its length tells little about the key.
const HIDDEN_UNIT: usize = 128;
const HEAD_BYTES: usize = 5;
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
        let is_hidden = matches!(&self.statement.plan, Plan::Select(plan) if plan.table.has_masked_key());
        let shown = if self.table.is_some() { OF_TABLE } else { OF_QUERY };
        let mut state = vec![if is_hidden { HIDDEN } else { shown }];
        state.put_u32(key.id);
        state.put_slice(position);
        if is_hidden {
            state.push(1);
            state.resize(HEAD_BYTES + (position.len() + 1).next_multiple_of(HIDDEN_UNIT), 0);
        }
        let mac = self.mac(key.secret.expose(), &state);
        if is_hidden {
            apply_keystream(key.secret.expose(), &mac, &mut state[HEAD_BYTES..]);
        }
        state.put_slice(&mac);
        state.into()
    }

    /// The position within a paging state.
    pub fn open<'s>(&self, state: &'s [u8], ring: &Ring) -> Result<Cow<'s, [u8]>, ForeignState> {
        let (sealed, mac) = state.split_last_chunk::<MAC_BYTES>().ok_or(ForeignState)?;
        let mut position = sealed;
        let (Ok(version @ (OF_QUERY | OF_TABLE | HIDDEN)), Ok(id)) = (position.try_get_u8(), position.try_get_u32())
        else {
            return Err(ForeignState);
        };
        let secret = ring.context_keys.iter().find(|key| key.id == id).ok_or(ForeignState)?.secret.expose();
        let is_ours = |plain: &[u8]| constant_time_eq::constant_time_eq_n(mac, &self.mac(secret, plain));
        if version != HIDDEN {
            return is_ours(sealed).then_some(position.into()).ok_or(ForeignState);
        }
        let mut plain = sealed.to_vec();
        apply_keystream(secret, mac, &mut plain[HEAD_BYTES..]);
        let end = plain.iter().rposition(|byte| *byte != 0).filter(|_| is_ours(&plain));
        Ok(end.and_then(|end| plain.get(HEAD_BYTES..end)).ok_or(ForeignState)?.to_vec().into())
    }

    fn mac(&self, secret: &[u8; 32], sealed: &[u8]) -> [u8; MAC_BYTES] {
        // A key of its own, so that no context of HTTP is ever a paging state.
        let mut hasher = blake3::Hasher::new_keyed(&blake3::derive_key("kula paging state 1", secret));
        let (statement, bound) =
            if sealed.first() != Some(&OF_QUERY) { ([0; 16], &[][..]) } else { (self.statement.id(), self.bound) };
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

/// Encrypts or decrypts. The MAC of the plain bytes is the nonce, as in SIV (RFC 5297).
fn apply_keystream(secret: &[u8; 32], mac: &[u8; MAC_BYTES], bytes: &mut [u8]) {
    let (key, mut stream) = (blake3::derive_key("kula paging state 3", secret), vec![0; bytes.len()]);
    blake3::Hasher::new_keyed(&key).update(mac).finalize_xof().fill(&mut stream);
    bytes.iter_mut().zip(stream).for_each(|(byte, other)| *byte ^= other);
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
    fn the_state_of_a_table_with_a_masked_key_shows_neither_the_key_nor_its_length() {
        use crate::define::tests::{Model, SHOP};
        let schema = Model::after(&[SHOP, "CREATE TABLE t (k text MASKED WITH DEFAULT PRIMARY KEY)"]).cluster.schema;
        let statement = Statement::new("SELECT * FROM shop.t".into(), None, &Names::new(Arc::new(schema), 1)).unwrap();
        let (query, cluster) =
            (Query { statement: &statement, bound: &[], table: Some(TableId([1; 16])) }, cluster(vec![node(1, 1)], 4));
        let ring = cluster.view().ring;
        let state = query.seal(b"secret\0", ring);
        assert!(!state.windows(3).any(|part| part == b"sec") && state.len() == query.seal(b"a", ring).len());
        assert_eq!(query.open(&state, ring), Ok(b"secret\0"[..].into()));
        for at in 0..state.len() {
            let mut forged = state.to_vec();
            forged[at] ^= 1;
            assert!(query.open(&forged, ring).is_err() && query.open(&state[..at], ring).is_err());
        }
    }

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
        assert_eq!(query.open(&state, ring), Ok(b"position"[..].into()));

        let others = [
            Query { statement: &types, ..query },
            Query { bound: &b, ..query },
            Query { table: Some(TableId([1; 16])), ..query },
        ];
        assert!(others.iter().all(|other| other.open(&state, ring).is_err()));

        // A stored table's state opens for its other queries.
        let [own, other] = [1, 2].map(|id| Query { table: Some(TableId([id; 16])), ..query });
        let changed = Query { statement: &types, bound: &b, ..own };
        let after = own.seal(b"position", ring);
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
