//! A small row as a memtable keeps it: one buffer with its clustering key and the bytes that an SSTable would have.
//!
//! The structs of a decoded row and its cells take several times the memory of a small value.

use crate::limits::ENCODED_ROW_HEAP_BYTES_MAX;
use bytes::Bytes;
use kula_lattice::{
    Row,
    codec::{Input, decode_row, encode_row, put_bytes},
};
use kula_types::ClusteringKey;

/// Memory of the reference count that a buffer gets at its first read, and the allocator's rounding.
const BUFFER_OVERHEAD_BYTES: usize = 40;

pub(super) struct EncodedRow(Bytes);

impl EncodedRow {
    /// The encoded form of a row; None if the row and its clustering key take more than `ENCODED_ROW_HEAP_BYTES_MAX`.
    pub fn of(position: &ClusteringKey, row: &Row) -> Option<EncodedRow> {
        if position.as_bytes().len() + row.heap_bytes() > ENCODED_ROW_HEAP_BYTES_MAX {
            return None;
        }
        let mut bytes = Vec::with_capacity(ENCODED_ROW_HEAP_BYTES_MAX);
        put_bytes(position.as_bytes(), &mut bytes);
        encode_row(row, &mut bytes);
        // The copy has no spare capacity.
        Some(EncodedRow(Bytes::copy_from_slice(&bytes)))
    }

    /// The row as an entry of a partition's rows. Its key, paths and bodies are slices of the buffer.
    pub fn decode(&self) -> (ClusteringKey, Row) {
        let mut input = Input::new(&self.0);
        let position = input.bytes("clustering key", ENCODED_ROW_HEAP_BYTES_MAX);
        let entry = position.and_then(|position| Ok((ClusteringKey(position), decode_row(&mut input)?)));
        entry.unwrap_or_else(|error| unreachable!("a join of valid rows is valid: {error}"))
    }

    pub fn heap_bytes(&self) -> usize {
        self.0.len() + BUFFER_OVERHEAD_BYTES
    }
}
