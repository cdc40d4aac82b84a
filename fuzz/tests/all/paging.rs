//! The position within a paging state of CQL. A MAC stands in front of it, so only a node's own bytes should arrive here.
//!
//! Promise: P19

use crate::{input::Input, meter::Meter, target};
use bytes::Bytes;
use kula_cql::select::Position;

/// Each key is copied once.
const FACTOR: usize = 1;

/// Each kind of `docs/format/paging-state.md`.
fn positions() -> Vec<Bytes> {
    let key = |key: &[u8]| [&(key.len() as u32).to_be_bytes()[..], key].concat();
    let places = [
        (0, (-7_i64).to_be_bytes().to_vec()),
        (1, key(b"ada")),
        (2, key(&[7; 300])),
        (3, [key(b"ada"), key(b"")].concat()),
        (4, [key(b"ada"), key(b"row")].concat()),
    ];
    let position =
        |(kind, place): (u8, Vec<u8>)| [&[1, 0, 0, 0x13, 0x88, 0, 0, 0, 7, kind][..], &place].concat().into();
    places.into_iter().map(position).collect()
}

fn position(input: &Input, meter: &Meter) -> bool {
    let Ok(position) = meter.bounded(input.bytes.len(), FACTOR, || Position::decode(&input.bytes)) else {
        return false;
    };
    assert_eq!(position.encode(), input.bytes, "a position has one form");
    true
}

target!(a_position_of_a_page_of_any_bytes, 1, positions(), position);
