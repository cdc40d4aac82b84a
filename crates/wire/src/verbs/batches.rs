//! The message by which a round of the seal learns of unfinished batches (`docs/mechanism/batch.md`).

use crate::verb::{Lane, Verb};
use kula_types::{TableId, Token, TokenSet};
use serde::{Deserialize, Serialize};

/// Has a member look through its copy of the batch log, and spread what it knows of finished batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListBatches {
    pub ring_version: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedBatches {
    pub ring_version: u64,
    /// Whether the member's schema has the log.
    pub has_log: bool,
    /// The partitions that unfinished batches change.
    #[serde(deserialize_with = "crate::list::grown")]
    pub unfinished: Vec<(TableId, Token)>,
    /// The tokens of the log for which this answer does not count.
    pub unlisted: TokenSet,
}

impl Verb for ListBatches {
    const CODE: u16 = 0x0928;
    const NAME: &'static str = "list_batches";
    const LANE: Lane = Lane::Bulk;
    type Answer = Result<ListedBatches, super::seal::Blocker>;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{decode, encode};

    #[test]
    fn the_bytes_stay_as_they_are() {
        assert_eq!(encode(&ListBatches { ring_version: 7 }).unwrap()[..], [7]);
        let unfinished = vec![(TableId([2; 16]), Token(-3))];
        let listed = ListedBatches { ring_version: 8, has_log: true, unfinished, unlisted: TokenSet::all() };
        let bytes = encode(&listed).unwrap();
        assert_eq!(bytes[..], [&[8, 1, 1][..], &[2; 16], &[5], &encode(&TokenSet::all()).unwrap()].concat());
        assert_eq!(decode::<ListedBatches>(&bytes).unwrap(), listed);
    }
}
