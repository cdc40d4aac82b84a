//! Appends that bypass the page cache (`O_DIRECT`).
//!
//! A device takes only whole blocks from aligned memory. So an append writes the last block again, with the bytes that it
//! had, and fills it up with zeros. The page cache writes the same blocks at a sync, so a torn write can do no more harm here.

use crate::limits::{DIRECT_ALIGNMENT, DIRECT_WRITE_BYTES_MAX};
use rustix::io::Errno;

/// The device under a file. Offsets, lengths and memory of `write` are multiples of `DIRECT_ALIGNMENT`.
pub(crate) trait Blocks {
    /// Fills `buffer`, which may have any length.
    fn read(&self, buffer: &mut [u8], offset: u64) -> Result<(), Errno>;
    fn write(&self, blocks: &[u8], offset: u64) -> Result<(), Errno>;
}

#[derive(Debug, Default)]
pub(crate) struct DirectAppender {
    memory: Vec<u8>,
    /// End of the last append, if `tail` has the bytes of its last block up to there.
    end: Option<u64>,
    tail: Vec<u8>,
}

impl DirectAppender {
    /// Writes `bytes` at `offset`, and zeros up to the end of their last block.
    pub fn append(&mut self, device: &impl Blocks, mut bytes: &[u8], offset: u64) -> Result<(), Errno> {
        let within = usize::try_from(offset % DIRECT_ALIGNMENT as u64).unwrap_or(0);
        let mut block_at = offset - within as u64;
        if self.end.take() != Some(offset) {
            self.tail.resize(within, 0);
            device.read(&mut self.tail, block_at)?;
        }
        while !bytes.is_empty() {
            let (piece, rest) = bytes.split_at(bytes.len().min(DIRECT_WRITE_BYTES_MAX - self.tail.len()));
            let filled = self.tail.len() + piece.len();
            let blocks = aligned(&mut self.memory, filled.next_multiple_of(DIRECT_ALIGNMENT))?;
            blocks[..self.tail.len()].copy_from_slice(&self.tail);
            blocks[self.tail.len()..filled].copy_from_slice(piece);
            blocks[filled..].fill(0);
            device.write(blocks, block_at)?;
            let whole = filled - filled % DIRECT_ALIGNMENT;
            self.tail.clear();
            self.tail.extend_from_slice(&blocks[whole..filled]);
            (bytes, block_at) = (rest, block_at + whole as u64);
        }
        self.end = Some(block_at + self.tail.len() as u64);
        Ok(())
    }
}

/// So many bytes of `memory` from an aligned address on. The memory grows if it is too short.
pub(crate) fn aligned(memory: &mut Vec<u8>, bytes: usize) -> Result<&mut [u8], Errno> {
    if memory.len() < bytes + DIRECT_ALIGNMENT {
        *memory = vec![0; (bytes + DIRECT_ALIGNMENT).max((2 * memory.len()).min(DIRECT_WRITE_BYTES_MAX))];
    }
    let lead = memory.as_ptr().align_offset(DIRECT_ALIGNMENT);
    memory.get_mut(lead..lead.saturating_add(bytes)).ok_or(Errno::INVAL)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};
    use std::cell::{Cell, RefCell};

    #[derive(Default)]
    struct Device {
        bytes: RefCell<Vec<u8>>,
        reads: Cell<usize>,
        is_failing: Cell<bool>,
    }

    impl Blocks for Device {
        fn read(&self, buffer: &mut [u8], offset: u64) -> Result<(), Errno> {
            self.reads.update(|reads| reads + 1);
            buffer.copy_from_slice(&self.bytes.borrow()[usize::try_from(offset).unwrap()..][..buffer.len()]);
            Ok(())
        }

        fn write(&self, blocks: &[u8], offset: u64) -> Result<(), Errno> {
            let at = usize::try_from(offset).unwrap();
            assert_eq!([at, blocks.len(), blocks.as_ptr().addr()].map(|it| it % DIRECT_ALIGNMENT), [0; 3]);
            assert!(blocks.len() <= DIRECT_WRITE_BYTES_MAX);
            self.bytes.borrow_mut()[at..][..blocks.len()].copy_from_slice(blocks);
            if self.is_failing.get() { Err(Errno::NOSPC) } else { Ok(()) }
        }
    }

    fn lengths() -> impl Strategy<Value = usize> {
        prop_oneof![5 => 0..9_000usize, 2 => Just(DIRECT_ALIGNMENT), 1 => (0..9_000usize).prop_map(|more| DIRECT_WRITE_BYTES_MAX - 4_500 + more)]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn appends_keep_all_earlier_bytes_and_read_only_after_a_failure(
            first in 0..9_000usize,
            appends in vec((lengths(), prop::bool::weighted(0.15)), 1..10),
        ) {
            let size = first + appends.iter().map(|(length, _)| length).sum::<usize>() + DIRECT_ALIGNMENT;
            let device = Device { bytes: vec![0xee; size].into(), ..Device::default() };
            let (mut appender, mut expected, mut failures) = (DirectAppender::default(), vec![0xee; first], 0);
            for (byte, (length, fails)) in (1..).zip(appends) {
                device.is_failing.set(fails);
                let bytes = vec![byte; length];
                match appender.append(&device, &bytes, expected.len() as u64) {
                    Ok(()) => expected.extend_from_slice(&bytes),
                    Err(_) => failures += 1,
                }
                prop_assert!(device.bytes.borrow()[..expected.len()] == expected[..]);
            }
            prop_assert!(device.reads.get() <= 1 + failures);
        }
    }
}
