//! Messages with which a node copies another's SSTables (`docs/mechanism/moving-sstables.md`).

use super::streaming::{Fetch, Fetched, PartStart};
use crate::{
    blob::Blob,
    verb::{Lane, Verb},
};
use kula_types::{Horizon, Seal, TableId, Timestamp, Token, TokenSpan};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The tokens from `first` to `last`, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    pub first: Token,
    pub last: Token,
}

/// Asks which tables have much data in some ranges of their keyspaces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskSizes {
    #[serde(deserialize_with = "crate::list::grown")]
    pub ranges: Vec<(String, Span)>,
    /// A table is left out if its SSTables have fewer bytes in all ranges together.
    pub bytes_min: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sizes {
    #[serde(deserialize_with = "crate::list::grown")]
    pub tables: Vec<TableSizes>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableSizes {
    pub table: TableId,
    /// The index of each range of the table's keyspace, and an estimate of the SSTables' bytes in it.
    #[serde(deserialize_with = "crate::list::grown")]
    pub ranges: Vec<(u32, u64)>,
}

/// Asks the receiver to keep a table's SSTables of this moment readable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSstables {
    /// The ring by which the sender has chosen the receiver.
    pub ring_version: u64,
    pub flush: FlushSince,
    pub table: TableId,
    /// Ascending and disjoint.
    #[serde(deserialize_with = "crate::list::grown")]
    pub spans: Vec<Span>,
}

/// The earliest moment at which the receiver's last flush may have begun. Otherwise it flushes again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FlushSince {
    /// When it had learned the ring of this version.
    Ring(u64),
    MillisAgo(u64),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Opened {
    Offer(Offer),
    /// The receiver has another ring, or is busy.
    NotYet,
    /// These tokens cannot be offered as SSTables.
    Unavailable(kula_types::TokenSet),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    pub id: u64,
    /// The receiver's map from tokens to shards.
    pub shards: u16,
    pub shard_bits: u8,
    /// The table's seals in the spans, as the receiver knew them after it had taken the SSTables.
    #[serde(deserialize_with = "crate::list::grown")]
    pub seals: Vec<(Span, Seal)>,
    #[serde(deserialize_with = "crate::list::grown")]
    pub sstables: Vec<OfferedSstable>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferedSstable {
    /// The entry in the receiver's manifest (`docs/format/sstable.md`).
    pub entry: Blob,
    /// Whether the SSTable lies within one span, and all its components can be read.
    pub can_be_copied: bool,
    pub highest_timestamp: Option<Timestamp>,
    /// An upper bound for the timestamps of tombstones and of values that expire.
    pub highest_tombstone: Option<Timestamp>,
    /// As in `docs/format/sstable-statistics.md`.
    pub ceiling: Option<Horizon>,
    /// The bytes of `Data.db` for each span that overlaps the SSTable's tokens, in order.
    #[serde(deserialize_with = "crate::list::grown")]
    pub extents: Vec<Range<u64>>,
}

/// Asks for bytes of an offered SSTable as they are stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadSstable {
    pub offer: u64,
    pub file: [u8; 16],
    /// The position of the component in `TOC.txt`, from 0.
    pub component: u8,
    pub extent: Range<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SstableBytes {
    Bytes(Blob),
    /// The receiver is busy.
    NotYet,
    /// The offer has ended.
    Gone,
    Unreadable,
}

/// Keeps an offer from ending while the sender reads other nodes' SSTables, or ends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SteerOffer {
    Keep {
        offer: u64,
    },
    End {
        offer: u64,
        /// The file whose bytes have failed the sender's checks.
        damaged: Option<[u8; 16]>,
    },
}

/// As `Fetch`, `FetchWithin` or `FetchFromPart`, without the tables that the sender has copied as SSTables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchRest {
    pub fetch: Fetch,
    pub from_row: Option<Blob>,
    pub from_part: Option<Box<PartStart>>,
    #[serde(deserialize_with = "crate::list::grown")]
    pub copied: Vec<TableId>,
}

impl From<TokenSpan> for Span {
    fn from(TokenSpan { first, last }: TokenSpan) -> Span {
        Span { first, last }
    }
}

impl From<Span> for TokenSpan {
    fn from(Span { first, last }: Span) -> TokenSpan {
        TokenSpan { first, last }
    }
}

impl Verb for AskSizes {
    const CODE: u16 = 0x0807;
    const NAME: &'static str = "ask_sizes";
    const LANE: Lane = Lane::Bulk;
    type Answer = Sizes;
}

impl Verb for OpenSstables {
    const CODE: u16 = 0x0808;
    const NAME: &'static str = "open_sstables";
    const LANE: Lane = Lane::Bulk;
    type Answer = Opened;
}

impl Verb for ReadSstable {
    const CODE: u16 = 0x0809;
    const NAME: &'static str = "read_sstable";
    const LANE: Lane = Lane::Bulk;
    type Answer = SstableBytes;
}

impl Verb for SteerOffer {
    const CODE: u16 = 0x080a;
    const NAME: &'static str = "steer_offer";
    const LANE: Lane = Lane::Bulk;
    type Answer = ();
}

impl Verb for FetchRest {
    const CODE: u16 = 0x080b;
    const NAME: &'static str = "fetch_rest";
    const LANE: Lane = Lane::Bulk;
    type Answer = Fetched;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::laws::golden;

    #[test]
    fn the_bytes_with_which_sstables_move() {
        let (table, span, mut out) = (TableId([7; 16]), Span { first: Token(-9), last: Token(9) }, String::new());
        let (date, blob) = (Timestamp::from_micros(5).unwrap(), Blob(b"b"[..].into()));
        let horizon = Some(Horizon { epoch: 4, date });
        golden(&mut out, "ask_sizes", &AskSizes { ranges: vec![("kv".into(), span)], bytes_min: 3 });
        golden(&mut out, "sizes", &Sizes { tables: vec![TableSizes { table, ranges: vec![(1, 2)] }] });
        golden(
            &mut out,
            "open",
            &OpenSstables { ring_version: 3, flush: FlushSince::Ring(2), table, spans: vec![span] },
        );
        let sstable = OfferedSstable {
            entry: blob.clone(),
            can_be_copied: true,
            highest_timestamp: Some(date),
            highest_tombstone: None,
            ceiling: horizon,
            extents: vec![48..99, 100..101],
        };
        let seals = vec![(span, Seal { opened: horizon, ..Seal::default() })];
        let offer = Offer { id: 1, shards: 2, shard_bits: 0x88, seals, sstables: vec![sstable] };
        for opened in [Opened::Offer(offer), Opened::NotYet, Opened::Unavailable(TokenSpan::from(span).into())] {
            golden(&mut out, "opened", &opened);
        }
        golden(&mut out, "read", &ReadSstable { offer: 1, file: [8; 16], component: 2, extent: 3..4 });
        let others = [SstableBytes::NotYet, SstableBytes::Gone, SstableBytes::Unreadable];
        [SstableBytes::Bytes(blob.clone())].iter().chain(&others).for_each(|bytes| golden(&mut out, "bytes", bytes));
        golden(&mut out, "steer", &SteerOffer::Keep { offer: 1 });
        golden(&mut out, "steer", &SteerOffer::End { offer: 1, damaged: Some([8; 16]) });
        let fetch = Fetch { since: 3, keyspace: "kv".into(), first: span.first, last: span.last, after: None };
        golden(&mut out, "rest", &FetchRest { fetch, from_row: Some(blob), from_part: None, copied: vec![table] });
        insta::with_settings!({ snapshot_path => "../../testdata", prepend_module_to_snapshot => false, omit_expression => true }, {
            insta::assert_snapshot!("protocol_1_sstables", out);
        });
    }
}
