//! Narrow blocks: their size for texts of few letters, their bytes, and damage that a checksum does not catch.

use super::{
    dense::{bytes_on_disk, key_of},
    *,
};
use crate::engine::sstable::{
    codec::Codec,
    limits::NARROW_BLOCKS_PER_SAMPLE,
    narrow::{Narrower, unpack},
};
use kula_testkit::Random;

const LETTERS: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ+/";

fn text(seed: u64, length: usize, letters: usize) -> Vec<u8> {
    noise(seed, length).into_iter().map(|byte| LETTERS[usize::from(byte) % letters]).collect()
}

#[test]
fn texts_of_few_letters_take_less_than_a_byte_for_each() {
    let cases = [(1_000, 16, 60), (200, 16, 66), (64 << 10, 16, 60), (1_000, 10, 72), (1_000, 26, 72), (2_000, 64, 85)];
    let percents = cases.map(|(length, letters, percent_max)| {
        let row = |number| (key_of(number), one_row(b"", number, text(number, length, letters)));
        let model: Model = (0..150_000 / length as u64).map(row).collect();
        (100 * bytes_on_disk(&model) / (model.len() * length) as u64, percent_max)
    });
    println!("{percents:?}");
    assert!(percents.iter().all(|(percent, max)| percent <= max), "{percents:?}");
}

#[test]
fn the_alphabet_follows_the_data() {
    let mut narrower = Narrower::default();
    for (bytes, is_narrow) in [(noise(1, 2_000), false), (text(2, 2_000, 16), true), (text(3, 2_000, 64), true)] {
        for _ in 0..NARROW_BLOCKS_PER_SAMPLE {
            assert_eq!(narrower.pack(&bytes).and_then(unpack).as_ref(), is_narrow.then_some(&bytes));
        }
    }
}

#[test]
fn golden_narrow_bytes_stay_readable() {
    let groups: [&[u8]; 3] =
        [&[0x10, 0x32, 0x54, 0x76], &[0x20, 0x88, 0x41, 0x8a, 0x39], &[0x40, 0x20, 0x0c, 0x44, 0x61, 0x1c]];
    for (bits, group) in (4_u8..).zip(groups) {
        // The first group begins with LZ4's token for 65 literals.
        let body = [&[1, bits][..], &LETTERS[..1 << bits], b"\x01\xf0\x32begin:", &group.repeat(7), b"end"].concat();
        let plain = Codec::of_number(5).unwrap().unpack(body.into(), 65).unwrap();
        assert_eq!(plain, format!("begin:{}end", "01234567".repeat(7)));
    }
}

#[test]
fn narrow_bytes_come_back_and_damaged_ones_stay_bounded() {
    let mut random = Random::new(5);
    for seed in 0..200 {
        let mut bytes = text(seed, 2_000 + random.below(200), 1 + random.below(64));
        for foreign in noise(seed, random.below(20)) {
            let at = random.below(bytes.len());
            bytes[at] = foreign;
        }
        let mut body = Narrower::default().pack(&bytes).unwrap().to_vec();
        assert_eq!(unpack(&body), Some(bytes));
        for within in [body.len(), 70, 3] {
            body[random.below(within)] = *random.pick(&[0, 4, 6, 0x7f, 0xff]);
            for damaged in [&body[..], &body[..random.below(within)]] {
                assert!(unpack(damaged).is_none_or(|bytes| bytes.len() < 2 * damaged.len()));
            }
        }
    }
}
