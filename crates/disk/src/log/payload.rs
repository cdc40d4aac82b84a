//! A record's payload, with a checksum that any thread can compute before the record has its place in the log.
//!
//! A stored checksum starts from the seed of that place. A CRC is linear: a seed adds itself times x^(8 × length) to the
//! result, modulo the CRC's polynomial. So the log's thread multiplies once, whatever the payload's length.

/// CRC-32C's polynomial without x^32. The highest bit stands for x^0, here and in all products.
const POLYNOMIAL: u32 = 0x82F6_3B78;
const ONE: u32 = 1 << 31;

/// x^(8 × digit × 256^place), by place and digit.
static POWERS: [[u32; 256]; 4] = {
    let (mut powers, mut base, mut place) = ([[ONE; 256]; 4], ONE >> 8, 0);
    while place < 4 {
        let mut digit = 1;
        while digit < 256 {
            powers[place][digit] = product(powers[place][digit - 1], base);
            digit += 1;
        }
        (base, place) = (product(powers[place][255], base), place + 1);
    }
    powers
};

const fn product(one: u32, mut other: u32) -> u32 {
    let (mut sum, mut bit) = (0, u32::BITS);
    while bit > 0 {
        bit -= 1;
        sum ^= other & ((one >> bit) & 1).wrapping_neg();
        other = (other >> 1) ^ (POLYNOMIAL & (other & 1).wrapping_neg());
    }
    sum
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checksum {
    unseeded: u32,
    /// x^(8 × length).
    seed_factor: u32,
}

impl Checksum {
    pub(super) fn seeded(self, seed: u32) -> u32 {
        self.unseeded ^ product(seed, self.seed_factor)
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Payload<'a> {
    /// Two pieces, such as a header and a body, so that the caller need not copy them together.
    pub pieces: [&'a [u8]; 2],
    /// Invariant: `Payload::new` gave it for equal bytes.
    pub checksum: Checksum,
}

impl<'a> Payload<'a> {
    pub fn new(head: &'a [u8], body: &'a [u8]) -> Self {
        let digits = (head.len() + body.len()).to_le_bytes().into_iter().zip(&POWERS);
        let factors = digits.filter(|(digit, _)| *digit > 0).map(|(digit, powers)| powers[usize::from(digit)]);
        let (unseeded, seed_factor) =
            (crc32c::crc32c_append(crc32c::crc32c(head), body), factors.reduce(product).unwrap_or(ONE));
        Payload { pieces: [head, body], checksum: Checksum { unseeded, seed_factor } }
    }

    pub fn bytes(&self) -> usize {
        self.pieces[0].len() + self.pieces[1].len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_that_comes_last_gives_the_checksum_of_one_that_came_first() {
        let bytes = Vec::from_iter(0..251_u8).repeat(68_000);
        for length in (0..1_100).chain([65_535, 65_536, 0x03_0405, 1 << 24, 0x0101_ff03]) {
            let (head, body) = bytes[..length].split_at(length % 5);
            let checksum = Payload::new(head, body).checksum;
            for seed in [u32::MAX, crc32c::crc32c(&length.to_le_bytes())] {
                assert_eq!(checksum.seeded(seed), crc32c::crc32c_append(seed, &bytes[..length]), "{length}");
            }
        }
    }
}
