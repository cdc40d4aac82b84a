//! Numbers of variable length in the blocks of an SSTable.

use super::error::DamageKind;
use kula_lattice::codec::read_varint;
use kula_types::Cursor;

pub(super) trait ReadVarint {
    /// Reads a LEB128 number of at most ten bytes. Only the shortest form is valid, so equal numbers have equal bytes.
    fn varint(&mut self) -> Result<u64, DamageKind>;

    /// Reads a varint that is the length of something in the remaining bytes.
    #[inline(always)]
    fn length(&mut self) -> Result<usize, DamageKind> {
        usize::try_from(self.varint()?).map_err(|_| DamageKind::Truncated)
    }
}

impl ReadVarint for Cursor<'_> {
    #[inline(always)]
    fn varint(&mut self) -> Result<u64, DamageKind> {
        if let [0..0x80, ..] = self.rest() {
            return Ok(self.u8()?.into());
        }
        read_varint(|| self.u8().map_err(DamageKind::from), DamageKind::Varint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_lattice::codec::put_varint;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_varint_reads_back_and_has_one_form(shift in 0u32..64, raw: u64) {
            let value = raw >> shift;
            let mut out = Vec::new();
            put_varint(value, &mut out);
            prop_assert_eq!(Cursor::new(&out).varint(), Ok(value));
            // The same number with a padding byte is refused.
            if let Some(last) = out.last_mut() {
                *last |= 0x80;
            }
            out.push(0);
            prop_assert_eq!(Cursor::new(&out).varint(), Err(DamageKind::Varint));
        }
    }
}
