//! The rows that a stream has sent lately. A consumer that is behind meets many writes of a row whose last state it has.

use super::{Part, Span};
use kula_types::{ClusteringKey, Map, PartitionKey};
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128, xxh3_128_with_seed};

/// Rows by a hash of their keys, in two generations as in `Seen`.
#[derive(Default)]
pub struct SentRows {
    newer: Map<u128, Sent>,
    older: Map<u128, Sent>,
    replacements: u64,
    /// The partition and the end of the last replacement, unless a row was sent since.
    replaced_to: Option<(u128, ClusteringKey)>,
}

#[derive(Clone, Copy)]
struct Sent {
    /// A hash of the row's last event. The entry of a partition has the number of its last replacement, which seeds that
    /// hash, because a replacement removes rows without naming them.
    event: u64,
    /// The number of the page whose node took part in the read; 0 for none.
    page: u64,
}

pub fn partition_hash(key: &PartitionKey) -> u128 {
    xxh3_128(key.as_bytes())
}

fn row_hash(partition: u128, part: &Part) -> u128 {
    partition
        ^ match part {
            Part::Row(row) => xxh3_128_with_seed(row.as_bytes(), 1),
            Part::Statics => 1,
            Part::Range(_) => 2,
        }
}

impl SentRows {
    fn get(&self, hash: u128) -> Option<&Sent> {
        self.newer.get(&hash).or_else(|| self.older.get(&hash))
    }

    /// The number of the page for which a row or the static columns were last read.
    pub fn page_of(&self, partition: u128, part: &Part) -> Option<u64> {
        self.get(row_hash(partition, part)).map(|sent| sent.page)
    }

    /// Notes the event of a row or of the static columns. Returns whether it differs from their last one.
    pub fn note(&mut self, partition: u128, part: &Part, event: &[u8], page: Option<u64>) -> bool {
        let event = xxh3_64_with_seed(event, self.get(partition).map_or(0, |replaced| replaced.event));
        let hash = row_hash(partition, part);
        let before = self.newer.insert(hash, Sent { event, page: page.unwrap_or(0) });
        self.replaced_to = None;
        before.as_ref().or_else(|| self.older.get(&hash)).is_none_or(|before| before.event != event)
    }

    /// Notes a replacement with the events of its rows. Adjacent ones count as one.
    pub fn note_replacement(&mut self, partition: u128, span: &Span, rows: &[(Part, Vec<u8>)]) {
        let adjoins = self.replaced_to.take().is_some_and(|(of, to)| of == partition && to == span.from);
        self.replacements += u64::from(!adjoins);
        self.newer.insert(partition, Sent { event: self.replacements, page: 0 });
        rows.iter().for_each(|(part, event)| _ = self.note(partition, part, event, None));
        self.replaced_to = span.to.clone().map(|to| (partition, to));
    }

    /// Makes generations of `count` rows.
    pub fn keep_to(&mut self, count: usize) {
        if self.newer.len() >= count {
            self.older = std::mem::take(&mut self.newer);
        }
        if self.older.len() > 4 * count {
            self.older = Map::default();
        }
    }

    pub fn heap_bytes(&self) -> usize {
        (self.newer.capacity() + self.older.capacity()) * (size_of::<(u128, Sent)>() + 1) * 8 / 7
    }
}
