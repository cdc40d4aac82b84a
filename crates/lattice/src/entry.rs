#![doc = include_str!("../../../docs/format/entry.md")]

use crate::{
    CellId,
    codec::{Input, decode_epoch, put_varint},
    dots::OpId,
};
use bytes::Bytes;
use kula_types::{Actor, ColumnId, Dot, Timestamp};

/// The kind of a cell whose siblings are entries. The cell's path names it, so storage needs no schema to know it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum EntryCell {
    /// Additions, which are folded into a total from time to time.
    Counter,
    /// Additions, which stay single so that a removal takes exactly those that its writer saw.
    Quantity,
    /// An element of a set, a flag that is set, or a register.
    Element,
}

/// The value of a sibling in an [`EntryCell`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Entry {
    /// The effect of an operation that knows of no other try.
    Sole(Effect),
    /// The effect of an operation that was tried more than once. It counts unless another try does.
    Retry { op_id: OpId, rivals: Vec<Dot>, effect: Effect },
    /// The first step of a fold, begun at this time.
    Proposal { at: Timestamp },
    /// The result of a fold: all additions that it replaced.
    Folded(Total),
    /// A removal of a counter: the additions that its writer saw.
    Reset(Total),
    /// Private additions of one process, which that process has summed up without a quorum.
    Subtotal(Total),
    /// The word of a fold that all private dots below this epoch are sealed, and so belong to every later fold.
    Released { epoch: u32 },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    Add(i64),
    /// The value of a register; empty for an element of a set and for a flag.
    Put(Bytes),
}

/// The number and the sum of additions. No sum of fewer than 2^64 additions overflows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Total {
    pub count: u64,
    pub sum: i128,
}

const ADD: u8 = 1;
const PUT: u8 = 2;
const RETRY: u8 = 3;
const PROPOSAL: u8 = 4;
const FOLDED: u8 = 5;
const RESET: u8 = 6;
const SUBTOTAL: u8 = 7;
const RELEASED: u8 = 8;
/// Least bytes of a dot: actor, epoch and sequence.
const DOT_BYTES_MIN: usize = 10;

/// The entries of sole additions from -8,192 to 8,191, by their zigzag number. Each takes the first two or all three of its bytes.
static SMALL_ADDITIONS: [[[u8; 3]; 128]; 128] = {
    let (mut all, mut low, mut high) = ([[[0; 3]; 128]; 128], 0_u8, 0_u8);
    while high < 128 {
        all[high as usize][low as usize] = [ADD, if high == 0 { low } else { low | 0x80 }, high];
        (low, high) = if low == 127 { (0, high + 1) } else { (low + 1, high) };
    }
    all
};

fn small_addition(zigzag: u64) -> Option<Bytes> {
    let index = usize::try_from(zigzag).ok()?;
    Some(Bytes::from_static(&SMALL_ADDITIONS.get(index / 128)?[index % 128][..if index < 128 { 2 } else { 3 }]))
}

/// The zigzag number of an entry of `SMALL_ADDITIONS`.
#[inline]
fn small_amount(body: &[u8]) -> Option<u64> {
    match *body {
        [ADD, low @ 0..0x80] => Some(low.into()),
        [ADD, low @ 0x80..=0xff, high @ 1..0x80] => Some(u64::from(high) << 7 | u64::from(low & 0x7f)),
        _ => None,
    }
}

/// Whether a body adds at most 2^41, or is malformed: its number has at most six bytes of seven bits.
pub(crate) fn is_short_addition(body: &[u8]) -> bool {
    body.len() <= 7 && body.first() == Some(&ADD)
}

const _: () = assert!(1 << 41 < crate::limits::AMOUNT_LARGE);

/// A copy of any body. A counter has dozens of small additions, whose copies need neither memory nor a reference count.
pub fn copy_of(body: &[u8]) -> Bytes {
    small_amount(body).and_then(small_addition).unwrap_or_else(|| Bytes::copy_from_slice(body))
}

impl EntryCell {
    const fn path(self) -> &'static [u8] {
        match self {
            EntryCell::Counter => b"\xffn",
            EntryCell::Quantity => b"\xffq",
            EntryCell::Element => b"\xffe",
        }
    }

    /// The cell of this kind in a column.
    pub const fn id(self, column: ColumnId) -> CellId {
        CellId::element(column, Bytes::from_static(self.path()))
    }

    /// The kind of a cell with dots; None for a bucket's cell.
    pub fn of(id: &CellId) -> Option<EntryCell> {
        [EntryCell::Counter, EntryCell::Quantity, EntryCell::Element].into_iter().find(|kind| kind.path() == id.path)
    }
}

impl Entry {
    pub fn encode(&self) -> Bytes {
        if let Entry::Sole(Effect::Add(amount)) = self
            && let Some(small) = small_addition(zigzag(*amount))
        {
            return small;
        }
        let mut out = Vec::with_capacity(4);
        match self {
            Entry::Sole(effect) => effect.encode(&mut out),
            Entry::Retry { op_id, rivals, effect } => {
                out.push(RETRY);
                out.extend_from_slice(&op_id.0);
                put_varint(rivals.len() as u64, &mut out);
                rivals.iter().for_each(|rival| put_dot(*rival, &mut out));
                effect.encode(&mut out);
            }
            Entry::Proposal { at } => {
                out.push(PROPOSAL);
                out.extend_from_slice(&at.micros().to_le_bytes());
            }
            Entry::Subtotal(total) => {
                out.push(SUBTOTAL);
                total.encode(&mut out);
            }
            Entry::Released { epoch } => {
                out.push(RELEASED);
                put_varint((*epoch).into(), &mut out);
            }
            Entry::Folded(total) | Entry::Reset(total) => {
                out.push(if matches!(self, Entry::Folded(_)) { FOLDED } else { RESET });
                total.encode(&mut out);
            }
        }
        out.into()
    }

    /// The entry in these bytes; None if they are malformed.
    #[inline]
    pub fn decode(body: &Bytes) -> Option<Entry> {
        match small_amount(body) {
            Some(zigzag) => Some(Entry::Sole(Effect::Add(signed(zigzag)))),
            None => Entry::decode_any(body),
        }
    }

    fn decode_any(body: &Bytes) -> Option<Entry> {
        let mut input = Input::new(body);
        let entry = match input.byte().ok()? {
            RETRY => {
                let op_id = OpId(input.array().ok()?);
                let rivals =
                    (0..input.count(DOT_BYTES_MIN).ok()?).map(|_| read_dot(&mut input)).collect::<Option<_>>()?;
                Entry::Retry { op_id, rivals, effect: Effect::decode(input.byte().ok()?, &mut input)? }
            }
            PROPOSAL => Entry::Proposal { at: input.timestamp().ok()? },
            FOLDED => Entry::Folded(Total::decode(&mut input)?),
            SUBTOTAL => Entry::Subtotal(Total::decode(&mut input)?),
            RELEASED => Entry::Released { epoch: decode_epoch(&mut input).ok()? },
            RESET => Entry::Reset(Total::decode(&mut input)?),
            tag => Entry::Sole(Effect::decode(tag, &mut input)?),
        };
        input.finish().ok().map(|()| entry)
    }

    /// The other tries that the entry's writer knew of.
    pub fn rivals(&self) -> &[Dot] {
        if let Entry::Retry { rivals, .. } = self { rivals } else { &[] }
    }
}

impl Effect {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Effect::Add(amount) => {
                out.push(ADD);
                put_signed(*amount, out);
            }
            Effect::Put(value) => {
                out.push(PUT);
                out.extend_from_slice(value);
            }
        }
    }

    fn decode(tag: u8, input: &mut Input<'_>) -> Option<Effect> {
        match tag {
            ADD => read_signed(input).map(Effect::Add),
            PUT => input.slice(input.remaining()).ok().map(Effect::Put),
            _ => None,
        }
    }
}

impl Total {
    /// The total with one more addition. Only forged bytes can make it wrap.
    #[must_use]
    pub fn plus(self, amount: i64) -> Total {
        self.and(Total { count: 1, sum: amount.into() })
    }

    /// The total of two disjoint sets of additions.
    #[must_use]
    pub fn and(self, other: Total) -> Total {
        Total { count: self.count.wrapping_add(other.count), sum: self.sum.wrapping_add(other.sum) }
    }

    #[allow(clippy::cast_possible_truncation, reason = "the sum is written as two halves")]
    pub fn encode(self, out: &mut Vec<u8>) {
        let low = self.sum as i64;
        put_varint(self.count, out);
        put_signed(low, out);
        put_signed((self.sum.wrapping_sub(low.into()) >> 64) as i64, out);
    }

    pub fn decode(input: &mut Input<'_>) -> Option<Total> {
        let (count, low, high) = (input.varint().ok()?, read_signed(input)?, read_signed(input)?);
        Some(Total { count, sum: (i128::from(high) << 64).wrapping_add(low.into()) })
    }
}

fn put_dot(dot: Dot, out: &mut Vec<u8>) {
    out.extend_from_slice(&dot.actor().0.to_le_bytes());
    put_varint(dot.epoch().into(), out);
    put_varint(dot.seq(), out);
}

fn read_dot(input: &mut Input<'_>) -> Option<Dot> {
    let actor = Actor(u64::from_le_bytes(input.array().ok()?));
    Dot::new(actor, decode_epoch(input).ok()?, input.varint().ok()?).ok()
}

/// Zigzag, as in Protocol Buffers: numbers near zero are short.
fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)).cast_unsigned()
}

fn signed(zigzag: u64) -> i64 {
    (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed()
}

fn put_signed(number: i64, out: &mut Vec<u8>) {
    put_varint(zigzag(number), out);
}

fn read_signed(input: &mut Input<'_>) -> Option<i64> {
    input.varint().ok().map(signed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    fn entry() -> impl Strategy<Value = Entry> {
        let effect = || {
            let put = vec(any::<u8>(), 0..8).prop_map(|value| Effect::Put(value.into()));
            prop_oneof![any::<i64>().prop_map(Effect::Add), put]
        };
        let total = || any::<(u64, i128)>().prop_map(|(count, sum)| Total { count, sum });
        let dot = (any::<u64>(), 0..9u32, 1..999u64).prop_map(|(actor, epoch, seq)| Dot::new(Actor(actor), epoch, seq));
        let retry = (any::<[u8; 16]>(), vec(dot.prop_map(Result::unwrap), 0..3), effect());
        prop_oneof![
            effect().prop_map(Entry::Sole),
            retry.prop_map(|(id, rivals, effect)| Entry::Retry { op_id: OpId(id), rivals, effect }),
            (0..i64::MAX).prop_map(|at| Entry::Proposal { at: Timestamp::from_micros(at).unwrap() }),
            total().prop_map(Entry::Folded),
            total().prop_map(Entry::Reset),
        ]
    }

    proptest! {
        #[test]
        fn an_entry_reads_back(entry in entry()) {
            prop_assert_eq!(Entry::decode(&entry.encode()), Some(entry));
        }

        #[test]
        fn any_bytes_are_an_entry_or_none(tag in 0..8u8, rest in vec(any::<u8>(), 0..40)) {
            if let Some(entry) = Entry::decode(&[vec![tag], rest].concat().into()) {
                prop_assert_eq!(Entry::decode(&entry.encode()), Some(entry));
            }
        }
    }

    #[test]
    fn small_additions_have_the_bytes_of_any_other_and_share_them() {
        for amount in -8_200..8_200 {
            let (entry, mut plain) = (Entry::Sole(Effect::Add(amount)).encode(), Vec::new());
            Effect::Add(amount).encode(&mut plain);
            assert_eq!(entry, plain);
            assert_eq!(copy_of(&plain).as_ptr() == entry.as_ptr(), (-8_192..8_192).contains(&amount), "{amount}");
        }
        for [low, high] in (0..=u16::MAX).map(u16::to_le_bytes) {
            for body in [vec![ADD, low], vec![ADD, low, high]].map(Bytes::from) {
                assert_eq!((Entry::decode(&body), copy_of(&body)), (Entry::decode_any(&body), body));
            }
        }
    }

    #[test]
    fn the_sample_of_the_format_page() {
        assert_eq!(Entry::Sole(Effect::Add(-3)).encode()[..], [1, 5]);
        assert_eq!(Entry::Folded(Total { count: 300, sum: 7 }).encode()[..], [5, 0xac, 2, 14, 0]);
    }
}
