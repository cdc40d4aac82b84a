//! The ids of restored mutations, which are the same on all replicas (`docs/format/change-log.md`).
//!
//! A group of mutations is named by a hash of all their bytes, so equal ids mean equal contents. A reader of several change
//! logs then needs about one bit for each mutation to know its copies, however far the replicas' restores are apart.

use crate::{Mutation, Partition, codec::read_varint};
use bytes::Bytes;
use kula_types::{Actor, DecoratedKey, Dot, TableId};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Bytes of an encoded mutation before the length of its key.
const ADDRESS_BYTES: usize = 25;
const FIRST_SEQ: u64 = Dot::SEQ_MAX + 1 - RestoredGroup::MUTATIONS_MAX as u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoredId {
    pub group: u64,
    /// Invariant: below `RestoredGroup::MUTATIONS_MAX`.
    pub index: u8,
}

/// Encoded mutations that wait for the name of their group.
#[derive(Default)]
pub struct RestoredGroup {
    mutations: Vec<Bytes>,
    bytes: usize,
}

impl RestoredId {
    /// The epoch in the id of a mutation that has only a part of a restored one.
    pub const EPOCH_OF_PART: u32 = 1;

    /// The id of the restored mutation that this one is, or is a part of.
    pub fn of(mutation: &Mutation) -> Option<RestoredId> {
        RestoredId::of_parts(mutation.mid.actor().0, mutation.mid.seq()).filter(|_| mutation.previous == 0)
    }

    /// As `of`, without decoding the rest, but None for a part.
    pub fn of_encoded(mutation: &[u8]) -> Option<RestoredId> {
        let (actor, mut rest) = mutation.get(actor_at(mutation)?..)?.split_first_chunk()?;
        let (epoch, seq, back) = (take_varint(&mut rest)?, take_varint(&mut rest)?, take_varint(&mut rest)?);
        RestoredId::of_parts(u64::from_le_bytes(*actor), seq)
            .filter(|_| epoch == 0 && back == seq && seq <= Dot::SEQ_MAX)
    }

    fn of_parts(group: u64, seq: u64) -> Option<RestoredId> {
        Some(RestoredId { group, index: u8::try_from(seq.checked_sub(FIRST_SEQ)?).ok()? })
    }
}

impl RestoredGroup {
    pub const MUTATIONS_MAX: usize = 128;

    /// Adds a mutation to a group that is not full, and returns its bytes.
    pub fn add(&mut self, table: TableId, DecoratedKey { token, key }: DecoratedKey, delta: Partition) -> usize {
        let Ok(mid) = Dot::new(Actor(0), 0, FIRST_SEQ + self.mutations.len() as u64) else {
            unreachable!("a full group is finished first")
        };
        let mutation = Mutation { table, token, key, mid, previous: 0, delta }.encode();
        let bytes = mutation.len();
        self.mutations.push(mutation);
        self.bytes += bytes;
        bytes
    }

    pub fn is_full(&self, bytes_max: usize) -> bool {
        self.mutations.len() >= Self::MUTATIONS_MAX || self.bytes >= bytes_max
    }

    /// The mutations with their ids. `attempt` tells this restore from an earlier one of the same rows.
    pub fn finish(self, attempt: u64) -> impl Iterator<Item = Bytes> {
        let name = self.mutations.iter().fold(attempt, |hash, mutation| xxh3_64_with_seed(mutation, hash));
        self.mutations.into_iter().map(move |mutation| {
            let Some(at) = actor_at(&mutation) else { unreachable!("`add` has encoded the mutation") };
            let mut named = Vec::from(mutation);
            named[at..at + size_of::<u64>()].copy_from_slice(&name.to_le_bytes());
            Bytes::from(named)
        })
    }
}

fn actor_at(mutation: &[u8]) -> Option<usize> {
    let mut rest = mutation.get(ADDRESS_BYTES..)?;
    let key_bytes = usize::try_from(take_varint(&mut rest)?).ok()?;
    (mutation.len() - rest.len()).checked_add(key_bytes)
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    read_varint(|| bytes.split_off_first().copied().ok_or(()), ()).ok()
}
