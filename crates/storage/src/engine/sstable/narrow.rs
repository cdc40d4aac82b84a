//! Stores bytes of a small alphabet in four to six bits each. LZ4 finds only repetitions, so it leaves hexadecimal, decimal
//! and base64 texts as long as they are.
#![doc = include_str!("../../../../../docs/format/sstable-narrow.md")]

use super::{
    limits::{NARROW_BLOCKS_PER_SAMPLE, NARROW_BYTES, NARROW_GAIN_SHARE, NARROW_SAMPLE_BYTES},
    varint::ReadVarint,
};
use kula_lattice::codec::put_varint;
use kula_types::Cursor;
use std::{array, cmp::Reverse};

const GROUP_BYTES: usize = 8;
/// A line has one group for each bit of its mask.
const LINE_BYTES: usize = 8 * GROUP_BYTES;
/// The code of a byte that is not in the alphabet. No letter's code has this bit.
const FOREIGN: u8 = 0x80;

/// Packs the blocks of one file. Neighbouring blocks are alike, so they share the cost of finding an alphabet.
#[derive(Default)]
pub(super) struct Narrower {
    /// The alphabet that shrank the last sample most; None if none shrank it.
    alphabet: Option<Alphabet>,
    blocks: usize,
    packed: Vec<u8>,
}

impl Narrower {
    /// The narrow form of `bytes`, if it saves enough.
    pub fn pack(&mut self, bytes: &[u8]) -> Option<&[u8]> {
        if !NARROW_BYTES.contains(&bytes.len()) {
            return None;
        }
        if self.blocks.is_multiple_of(NARROW_BLOCKS_PER_SAMPLE) {
            self.alphabet = Alphabet::best_for(&bytes[..bytes.len().min(NARROW_SAMPLE_BYTES)], &mut self.packed);
        }
        self.blocks += 1;
        self.alphabet.as_ref()?.pack(bytes, &mut self.packed)
    }
}

struct Alphabet {
    bits: u8,
    letters: Vec<u8>,
    /// For each byte its position in `letters`, or `FOREIGN`.
    codes: [u8; 256],
}

impl Alphabet {
    fn best_for(sample: &[u8], scratch: &mut Vec<u8>) -> Option<Alphabet> {
        let mut counts = [0_u32; 256];
        sample.iter().for_each(|byte| counts[usize::from(*byte)] += 1);
        let mut ranked = Vec::from_iter(0..=u8::MAX);
        ranked.sort_by_key(|byte| Reverse(counts[usize::from(*byte)]));
        let alphabets = (4..=6_u8).map(|bits| {
            let (letters, mut codes) = (ranked[..1 << bits].to_vec(), [FOREIGN; 256]);
            letters.iter().zip(0..).for_each(|(letter, code)| codes[usize::from(*letter)] = code);
            Alphabet { bits, letters, codes }
        });
        let tried = alphabets.filter_map(|alphabet| Some((alphabet.pack(sample, scratch)?.len(), alphabet)));
        tried.min_by_key(|(bytes, _)| *bytes).map(|(_, alphabet)| alphabet)
    }

    /// As `Narrower::pack`.
    fn pack<'a>(&self, bytes: &[u8], out: &'a mut Vec<u8>) -> Option<&'a [u8]> {
        let (lines, rest) = bytes.as_chunks::<LINE_BYTES>();
        out.clear();
        put_varint(lines.len() as u64, out);
        out.push(self.bits);
        out.extend_from_slice(&self.letters);
        match self.bits {
            4 => self.pack_lines::<4>(lines, out),
            5 => self.pack_lines::<5>(lines, out),
            _ => self.pack_lines::<6>(lines, out),
        }
        out.extend_from_slice(rest);
        (out.len() + bytes.len() / NARROW_GAIN_SHARE < bytes.len()).then_some(out.as_slice())
    }

    fn pack_lines<const BITS: usize>(&self, lines: &[[u8; LINE_BYTES]], out: &mut Vec<u8>) {
        for line in lines {
            let (mask_at, mut mask) = (out.len(), 0);
            out.push(0);
            for (number, group) in line.as_chunks::<GROUP_BYTES>().0.iter().enumerate() {
                let codes = group.iter().rev().map(|byte| self.codes[usize::from(*byte)]);
                let (word, seen) =
                    codes.fold((0_u64, 0), |(word, seen), code| ((word << BITS) | u64::from(code), seen | code));
                if seen & FOREIGN == 0 {
                    out.extend_from_slice(&word.to_le_bytes()[..BITS]);
                } else {
                    mask |= 1 << number;
                    out.extend_from_slice(group);
                }
            }
            out[mask_at] = mask;
        }
    }
}

/// The bytes that were packed, which are fewer than twice those of `body`. None if it is invalid.
pub(super) fn unpack(body: &[u8]) -> Option<Vec<u8>> {
    let mut fields = Cursor::new(body);
    let (lines, bits) = (fields.length().ok()?, fields.u8().ok()?);
    let rest = &body[fields.position()..];
    match bits {
        4 => unpack_lines::<4>(lines, rest),
        5 => unpack_lines::<5>(lines, rest),
        6 => unpack_lines::<6>(lines, rest),
        _ => None,
    }
}

fn unpack_lines<const BITS: usize>(lines: usize, body: &[u8]) -> Option<Vec<u8>> {
    let (letters, mut rest) = body.split_at_checked(1 << BITS)?;
    let mut bytes = (lines <= rest.len() / (1 + 8 * BITS)).then(|| Vec::with_capacity((lines + 1) * LINE_BYTES))?;
    for _ in 0..lines {
        let mask = *rest.split_off_first()?;
        for number in 0..u8::BITS {
            if mask & (1 << number) == 0 {
                let mut word = [0; 8];
                word[..BITS].copy_from_slice(rest.split_off(..BITS)?);
                let code = |at: usize| (u64::from_le_bytes(word) >> (at * BITS)).to_le_bytes()[0] % (1 << BITS);
                bytes.extend_from_slice(&array::from_fn::<u8, GROUP_BYTES, _>(|at| letters[usize::from(code(at))]));
            } else {
                bytes.extend_from_slice(rest.split_off(..GROUP_BYTES)?);
            }
        }
    }
    bytes.extend_from_slice(rest);
    (rest.len() < LINE_BYTES).then_some(bytes)
}
