//! Rings on their way to a peer, compressed against a ring that the peer has (`docs/format/ring.md`). Pure.
//!
//! A step of a transfer changes a few hundred bytes of a ring that has tens of thousands. The receiver gets back the very
//! bytes that were packed, under a checksum, so votes and files know nothing of patches.

use crate::{limits, state};
use bytes::{Buf, BufMut, Bytes};
use kula_placement::Ring;
use std::collections::BTreeMap;
use zstd::zstd_safe::{self, CCtx, CParameter, DCtx};

/// First byte of a patch. The stored form of a ring begins with `{`.
const TAG: u8 = 1;
/// The base of a patch that needs no ring.
const NO_BASE: u64 = 0;

/// The reason why a patch gives no ring.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unfit {
    /// This node lacks the ring of this version.
    NoBase(u64),
    /// The patch is damaged, or the sender's base has other bytes than this node's.
    Mismatch,
}

#[derive(Default)]
pub(crate) struct Patches {
    /// The stored forms of the latest rings in force, by decree.
    bases: BTreeMap<u64, Bytes>,
    /// The last patch that was made, because all members get the same one.
    last: Option<Packed>,
}

struct Packed {
    ring: Bytes,
    base: u64,
    patch: Bytes,
}

impl Patches {
    pub fn remember(&mut self, ring: &Ring) {
        if !ring.is_none() {
            self.bases.extend(state::to_bytes(ring).map(|bytes| (ring.decree(), bytes)));
        }
        if self.bases.len() > limits::PATCH_BASES_MAX {
            self.bases.pop_first();
        }
    }

    /// A ring's stored form as it is sent to a peer that has the version `have`. A peer without a ring may be of any release.
    pub fn pack(&mut self, ring: Bytes, have: u64) -> Bytes {
        if self.bases.is_empty() || have == 0 {
            return ring;
        }
        let (base, prefix) = self.bases.get(&have).map_or((NO_BASE, &[][..]), |bytes| (have, &bytes[..]));
        if let Some(last) = self.last.as_ref().filter(|last| last.base == base && last.ring == ring) {
            return last.patch.clone();
        }
        let Some(frame) = compress(&ring, prefix) else { return ring };
        let mut patch = vec![TAG];
        patch.put_u64_le(base);
        patch.extend(frame);
        self.last.insert(Packed { ring, base, patch: patch.into() }).patch.clone()
    }

    /// The stored form of a ring that a peer has sent, as a patch or whole.
    pub fn unpack(&self, sent: &Bytes) -> Result<Bytes, Unfit> {
        let Some(mut rest) = sent.strip_prefix(&[TAG]) else { return Ok(sent.clone()) };
        let prefix = match rest.try_get_u64_le().map_err(|_| Unfit::Mismatch)? {
            NO_BASE => &[][..],
            base => self.bases.get(&base).ok_or(Unfit::NoBase(base))?,
        };
        decompress(rest, prefix).map(Bytes::from).ok_or(Unfit::Mismatch)
    }
}

fn compress(ring: &[u8], prefix: &[u8]) -> Option<Vec<u8>> {
    let (mut context, mut frame) = (CCtx::try_create()?, Vec::with_capacity(zstd_safe::compress_bound(ring.len())));
    context.set_parameter(CParameter::CompressionLevel(limits::PATCH_LEVEL)).ok()?;
    context.set_parameter(CParameter::ChecksumFlag(true)).ok()?;
    // The lists of a ring repeat so much that the ordinary search rarely finds the same place in the base.
    context.set_parameter(CParameter::EnableLongDistanceMatching(true)).ok()?;
    context.ref_prefix(prefix).ok()?;
    context.compress2(&mut frame, ring).ok()?;
    Some(frame)
}

fn decompress(frame: &[u8], prefix: &[u8]) -> Option<Vec<u8>> {
    let length = usize::try_from(zstd_safe::get_frame_content_size(frame).ok()??).ok();
    let mut ring = Vec::with_capacity(length.filter(|length| *length <= limits::RING_BYTES_MAX)?);
    let mut context = DCtx::try_create()?;
    context.ref_prefix(prefix).ok()?;
    context.decompress(&mut ring, frame).ok()?;
    Some(ring)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        RingChange,
        scripts::{drawn, node, none, ring_of},
    };
    use kula_placement::{Partitions, Phase, PhaseStep, RingNode, StagedChange};

    fn knowing(ring: &Ring) -> Patches {
        let mut patches = Patches::default();
        patches.remember(ring);
        patches
    }

    /// The next change of a transfer that moves 48 partitions at a time.
    fn next_change(ring: &Ring) -> Option<RingChange> {
        let Some(transfer) = &ring.transfer else {
            let begin = RingChange::BeginTransfer { version: ring.version, accepts_loss: false };
            return (!ring.staged.is_empty()).then_some(begin);
        };
        let left = (0u32..).zip(&transfer.phases).filter(|(_, phase)| **phase != Phase::New).take(48);
        let steps = Vec::from_iter(left.map(|(partition, from)| PhaseStep { partition, from: *from, is_back: false }));
        let end = RingChange::EndTransfer { begun: transfer.begun };
        Some(if steps.is_empty() { end } else { RingChange::StepTransfer { steps } })
    }

    #[test]
    fn the_rings_of_a_join_into_36_nodes_take_a_megabyte() {
        let racked = |number| RingNode { rack: format!("r{}", number % 3), ..node(number) };
        let (partitions, nodes) = (Partitions::for_nodes(36).count(), (1..=36).map(racked).collect());
        let first = state::first(&none(), drawn(), nodes, partitions, 6).unwrap();
        let mut ring = first.with_staged(StagedChange::Join { node: racked(37) }).unwrap();
        let (mut patches, mut sizes) = (knowing(&ring), Vec::new());
        while let Some(change) = next_change(&ring) {
            ring = change.apply(&ring).unwrap().unwrap();
            let bytes = state::to_bytes(&ring).unwrap();
            let patch = patches.pack(bytes.clone(), ring.version - 1);
            sizes.push(patch.len());
            assert_eq!(patches.unpack(&patch), Ok(bytes));
            patches.remember(&ring);
        }
        // Each member gets each ring to vote on, and again once it is decided.
        assert!(sizes.len() > 10 && 2 * 36 * sizes.iter().sum::<usize>() < 1_000_000, "{sizes:?}");
        assert_eq!(patches.bases.len(), limits::PATCH_BASES_MAX);
        println!("patches of {sizes:?} bytes");
    }

    #[test]
    fn a_patch_gives_its_ring_or_nothing() {
        let (base, bytes) = (ring_of(3), state::to_bytes(&ring_of(3).without_staged().unwrap()).unwrap());
        let mut patches = knowing(&base);
        let patch = patches.pack(bytes.clone(), 1);
        assert_eq!(patch[..13], [1, 1, 0, 0, 0, 0, 0, 0, 0, 0x28, 0xb5, 0x2f, 0xfd]);
        assert_eq!(Patches::default().unpack(&patch), Err(Unfit::NoBase(1)));
        assert_eq!(knowing(&ring_of(4)).unpack(&patch), Err(Unfit::Mismatch));
        assert_eq!(Patches::default().unpack(&patches.pack(bytes.clone(), 7)), Ok(bytes.clone()));
        for at in 1..patch.len() {
            let mut damaged = patch.to_vec();
            damaged[at] ^= 0x41;
            assert!(patches.unpack(&damaged.into()).ok().is_none_or(|ring| ring == bytes));
            assert!(patches.unpack(&patch.slice(..at)).is_err());
        }
    }

    #[test]
    fn a_peer_without_a_ring_gets_the_whole_ring() {
        let (ring, bytes) = (ring_of(3), state::to_bytes(&ring_of(4)).unwrap());
        assert_eq!(knowing(&ring).pack(bytes.clone(), 0), bytes);
    }
}
