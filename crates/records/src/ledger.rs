//! A ledger of imported or read keys, each with a hash of its record: exact, and bounded in memory.
//!
//! An entry has a hash of the key, a hash of the record, and the record's line. Entries are divided into parts by the key's hash, and
//! a full part is written to a temporary file. At the end the parts are read one after the other; the last entry of a
//! key counts.

use crate::{
    Digest,
    limits::{LEDGER_PART_ENTRIES, LEDGER_PARTS},
};
use kula_types::Map;
use std::{fs::File, io, os::unix::fs::FileExt};

/// Two hashes of 16 bytes, and a line.
const ENTRY_BYTES: usize = 40;

pub struct Ledger {
    parts: Vec<Part>,
    spilled: Option<File>,
    /// Number of chunks in the file. Each holds one full part.
    chunks: u64,
}

#[derive(Default)]
struct Part {
    /// Encoded entries.
    waiting: Vec<u8>,
    /// Numbers of this part's chunks in the file, oldest first.
    chunks: Vec<u64>,
}

/// The difference between the imported records and those that a node showed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// Digest of the imported keys, computed from the values that were read.
    pub digest: Digest,
    pub missing: u64,
    pub different: u64,
    /// Number of keys in the table that the import did not bring.
    pub others: u64,
}

impl Ledger {
    pub fn new() -> Self {
        Ledger { parts: (0..LEDGER_PARTS).map(|_| Part::default()).collect(), spilled: None, chunks: 0 }
    }

    pub fn add(&mut self, key_hash: u128, record_hash: u128, line: u64) -> io::Result<()> {
        let part = &mut self.parts[part_of(key_hash)];
        part.waiting.extend_from_slice(&key_hash.to_le_bytes());
        part.waiting.extend_from_slice(&record_hash.to_le_bytes());
        part.waiting.extend_from_slice(&line.to_le_bytes());
        if part.waiting.len() < LEDGER_PART_ENTRIES * ENTRY_BYTES {
            return Ok(());
        }
        let file = match &mut self.spilled {
            Some(file) => file,
            none => none.insert(tempfile::tempfile()?),
        };
        file.write_all_at(&part.waiting, offset_of(self.chunks))?;
        part.chunks.push(self.chunks);
        part.waiting.clear();
        self.chunks += 1;
        Ok(())
    }

    /// Digest of the last record of each key.
    pub fn digest(&self) -> io::Result<Digest> {
        let mut digest = Digest::default();
        for part in 0..LEDGER_PARTS {
            self.last_of_each(part)?.values().for_each(|&record_hash| digest.add(record_hash));
        }
        Ok(digest)
    }

    /// Compares the imported records with those that were read.
    pub fn compare(&self, read: &Ledger) -> io::Result<Comparison> {
        let mut comparison = Comparison::default();
        for part in 0..LEDGER_PARTS {
            let (expected, mut found) = (self.last_of_each(part)?, read.last_of_each(part)?);
            for (key_hash, record_hash) in expected {
                match found.remove(&key_hash) {
                    // The hash 0 is a null, which a table does not show.
                    None if record_hash == 0 => {}
                    None => comparison.missing += 1,
                    Some(read) => {
                        comparison.digest.add(read);
                        comparison.different += u64::from(read != record_hash);
                    }
                }
            }
            comparison.others += u64::try_from(found.len()).unwrap_or(u64::MAX);
        }
        Ok(comparison)
    }

    /// The line of the first entry whose key an earlier one has with another record, and the line of that one.
    pub fn first_repeat(&self) -> io::Result<Option<[u64; 2]>> {
        let mut first = None;
        for part in 0..LEDGER_PARTS {
            let mut last = Map::default();
            self.each_entry(part, |(key_hash, record_hash, line)| {
                let before = last.insert(key_hash, (record_hash, line)).filter(|it| it.0 != record_hash);
                first = first.into_iter().chain(before.map(|(_, before)| [line, before])).min();
            })?;
        }
        Ok(first)
    }

    fn last_of_each(&self, part: usize) -> io::Result<Map<u128, u128>> {
        let mut last = Map::default();
        self.each_entry(part, |(key_hash, record_hash, _)| last.extend([(key_hash, record_hash)])).map(|()| last)
    }

    fn each_entry(&self, part: usize, mut take: impl FnMut((u128, u128, u64))) -> io::Result<()> {
        let part = &self.parts[part];
        let mut chunk = vec![0; if part.chunks.is_empty() { 0 } else { LEDGER_PART_ENTRIES * ENTRY_BYTES }];
        for &chunk_number in &part.chunks {
            if let Some(file) = &self.spilled {
                file.read_exact_at(&mut chunk, offset_of(chunk_number))?;
            }
            entries(&chunk).for_each(&mut take);
        }
        entries(&part.waiting).for_each(take);
        Ok(())
    }
}

fn part_of(key_hash: u128) -> usize {
    usize::from(key_hash.to_le_bytes()[0]) % LEDGER_PARTS
}

fn offset_of(chunk: u64) -> u64 {
    chunk * u64::try_from(LEDGER_PART_ENTRIES * ENTRY_BYTES).unwrap_or(u64::MAX)
}

fn entries(bytes: &[u8]) -> impl Iterator<Item = (u128, u128, u64)> + '_ {
    let hash = |half: &[u8]| half.try_into().map_or(0, u128::from_le_bytes);
    let line = |bytes: &[u8]| bytes.try_into().map_or(0, u64::from_le_bytes);
    bytes.chunks_exact(ENTRY_BYTES).map(move |entry| (hash(&entry[..16]), hash(&entry[16..32]), line(&entry[32..])))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::digest::{key_hash, record_hash};

    fn ledger(records: impl Iterator<Item = (u64, u64)>) -> Ledger {
        let mut ledger = Ledger::new();
        for (line, (key, value)) in (1..).zip(records) {
            let (key, value) = (key.to_le_bytes(), value.to_le_bytes());
            ledger.add(key_hash(&key), record_hash(&key, "t", &value), line).unwrap();
        }
        ledger
    }

    /// More than fits in memory, so that parts go through the file.
    const MANY: u64 = 400_000;

    #[test]
    fn the_last_record_of_each_key_counts() {
        let twice = ledger((0..MANY).map(|key| (key, 1)).chain((0..MANY / 2).map(|key| (key, 2))));
        assert!(twice.chunks > 0);
        assert_eq!(twice.first_repeat().unwrap(), Some([MANY + 1, 1]));
        let once = ledger((0..MANY).rev().map(|key| (key, if key < MANY / 2 { 2 } else { 1 })));
        assert_eq!(twice.digest().unwrap(), once.digest().unwrap());
        assert_eq!(twice.digest().unwrap().records, MANY);
        let same = twice.compare(&once).unwrap();
        assert_eq!(same, Comparison { digest: once.digest().unwrap(), ..Comparison::default() });
    }

    #[test]
    fn what_is_missing_different_or_somebody_elses_is_counted() {
        let imported = ledger((0..10).map(|key| (key, 1)));
        let read = ledger((2..15).map(|key| (key, if key == 5 { 7 } else { 1 })));
        let compared = imported.compare(&read).unwrap();
        assert_eq!((compared.missing, compared.different, compared.others), (2, 1, 5));
        assert_eq!(compared.digest.records, 8);
        assert_ne!(compared.digest, imported.digest().unwrap());
    }
}
