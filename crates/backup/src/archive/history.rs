//! The changes of one partition in the archive, so that an operator finds the time before a mistake.

use super::{
    ArchivePart,
    chunk::{Decoded, fields},
    index::Archive,
    name::{ChunkName, VolumeId},
};
use crate::{BackupError, Repository};
use bytes::Bytes;
use kula_lattice::Mutation;
use kula_schema::Table;
use kula_types::{DecoratedKey, Name, PartitionKey, Timestamp};
use serde_json::Value;
use std::{collections::BTreeSet, ops::RangeInclusive, sync::Arc};

pub struct KeyQuery<'a> {
    pub keyspace: &'a Name,
    pub table: &'a Name,
    /// The stored key in a definition of the table, or why the user's text is none.
    pub key: &'a dyn Fn(&Table) -> Result<PartitionKey, String>,
    pub times: RangeInclusive<Timestamp>,
}

#[non_exhaustive]
pub struct KeyChange {
    /// The first time of the last mark without the change. Its second could name a later mark of another follower.
    pub before: Option<Timestamp>,
    /// The second time of the first mark with the change.
    pub by: Timestamp,
    /// `write`, `truncate` or `drop`.
    pub op: &'static str,
    /// The changes of a write as the change feed lists them; null for counters, typed values and siblings.
    pub changes: Value,
}

/// The extent of a search.
#[derive(Default)]
#[non_exhaustive]
pub struct KeyHistory {
    /// The times of the first and the last mark at which the table was archived.
    pub searched: Option<(Timestamp, Timestamp)>,
    /// Whether the table existed at some of the times without being archived.
    pub was_left_out: bool,
    /// The objects that could not be read, and whose changes are not listed.
    pub findings: Vec<BackupError>,
    /// The reason why the key did not fit a table of that name.
    pub unfit: Option<String>,
}

/// The table of the name, and the key in it, under one catalog.
#[derive(Clone)]
struct Wanted {
    table: Arc<Table>,
    key: DecoratedKey,
}

/// The state of a search along one chain.
#[derive(Default)]
struct Walk {
    part: ArchivePart,
    catalog: Option<(VolumeId, u32)>,
    wanted: Option<Wanted>,
    before: Option<Timestamp>,
    /// The hashes of the writes that were listed, since a hint may bring one again much later.
    listed: BTreeSet<[u8; 32]>,
}

impl Repository {
    /// Tells `found` each change, oldest first within a chain, and `advance` the stored bytes of each chunk.
    pub fn key_history(
        &self,
        archive: &Archive,
        query: &KeyQuery<'_>,
        mut advance: impl FnMut(u64),
        mut found: impl FnMut(KeyChange),
    ) -> Result<KeyHistory, BackupError> {
        let mut history = KeyHistory::default();
        for path in paths(archive, &query.times, &mut history.findings) {
            let mut walk =
                Walk { part: path.first().map(|it| archive.part_of(*it)).unwrap_or_default(), ..Walk::default() };
            for (name, chunk) in self.chunks(archive, path) {
                let searched = chunk.and_then(|chunk| {
                    let mut start = 0;
                    chunk.head.marks.iter().try_for_each(|mark| {
                        let writes = &chunk.writes[std::mem::replace(&mut start, mark.bytes)..mark.bytes];
                        let (before, by) = (walk.before, mark.times_of_writes().nothing_after);
                        let is_asked = |by: Timestamp| by >= *query.times.start() && before <= Some(*query.times.end());
                        let mut tell = |by, op, changes| {
                            if is_asked(by) {
                                found(KeyChange { before, by, op, changes });
                            }
                        };
                        walk.follow_catalog(self, (name.volume, mark.catalog), query, &mut history)?
                            .into_iter()
                            .for_each(|op| tell(mark.nothing_after, op, Value::Null));
                        fields(writes)
                            .filter_map(|write| walk.changes_of(write))
                            .for_each(|changes| tell(by, "write", changes));
                        if is_asked(by) && walk.wanted.is_some() {
                            history.searched =
                                Some(history.searched.map_or((by, by), |(first, last)| (first.min(by), last.max(by))));
                        }
                        walk.before = Some(mark.times_of_writes().complete_until).filter(|time| time.micros() > 0);
                        Ok(())
                    })
                });
                match searched {
                    Err(damage) if damage.is_damage() => history.findings.push(damage),
                    searched => searched?,
                }
                advance(archive.stored_bytes(name));
            }
        }
        history.findings.dedup();
        Ok(history)
    }
}

/// For each chain, oldest first, the chunks on the way to its newest one that have marks of these times.
fn paths(archive: &Archive, times: &RangeInclusive<Timestamp>, findings: &mut Vec<BackupError>) -> Vec<Vec<ChunkName>> {
    let (mut paths, mut chains) = (Vec::new(), BTreeSet::new());
    for tip in archive.tips(|_| true) {
        let Some(chain) = archive.volume(tip.volume).map(|volume| volume.chain).filter(|chain| chains.insert(*chain))
        else {
            continue;
        };
        let (mut path, mut next) = (Vec::new(), Some(tip));
        while let Some(chunk) = next {
            next = archive.before(chunk).unwrap_or_else(|missing| {
                // A prune has deleted the start of the chain, unless there are earlier chunks.
                let is_earlier = |it: &ChunkName| {
                    it.number < chunk.number && archive.volume(it.volume).is_some_and(|it| it.chain == chain)
                };
                let earlier = archive.chunks().filter(is_earlier).max_by_key(|it| it.number);
                findings.extend(earlier.map(|_| missing));
                earlier
            });
            path.extend(next.is_none_or(|before| before.complete_until <= *times.end()).then_some(chunk));
            next.take_if(|_| chunk.nothing_after < *times.start());
        }
        path.reverse();
        paths.push(path);
    }
    paths.reverse();
    paths
}

impl Walk {
    /// Takes the catalog of a mark. Returns the end of the table's data, if the catalog shows one.
    fn follow_catalog(
        &mut self,
        repository: &Repository,
        catalog: (VolumeId, u32),
        query: &KeyQuery<'_>,
        history: &mut KeyHistory,
    ) -> Result<Option<&'static str>, BackupError> {
        if self.catalog == Some(catalog) {
            return Ok(None);
        }
        let Decoded { ring, schema, .. } = repository.catalog(catalog.0, catalog.1)?;
        let table = schema.resolve(query.keyspace.as_str(), query.table.as_str()).ok();
        history.was_left_out |= table.as_ref().is_some_and(|table| !schema.archives(table));
        let wanted = table.filter(|table| schema.archives(table)).and_then(|table| {
            let key = (query.key)(&table).map_err(|why| history.unfit = Some(why)).ok()?;
            Some(Wanted { key: DecoratedKey::new(ring.token(&key), key), table })
        });
        let wanted = wanted.filter(|it| self.part.tokens().contains(&it.key.token));
        self.catalog = Some(catalog);
        let ended = std::mem::replace(&mut self.wanted, wanted).filter(|it| schema.is_dropped(it.table.id));
        Ok(ended.map(|it| if schema.current(it.table.id).is_some() { "truncate" } else { "drop" }))
    }

    /// The changes of a write, if it is a new one to the partition.
    fn changes_of(&mut self, write: &[u8]) -> Option<Value> {
        let Wanted { table, key } = self.wanted.as_ref()?;
        Mutation::address_of(write).filter(|address| *address == (table.id, key.token))?;
        let mutation = Mutation::decode(&Bytes::copy_from_slice(write)).ok().filter(|it| it.key == key.key)?;
        let is_new = self.listed.insert(*blake3::hash(write).as_bytes());
        is_new.then(|| kula_feed::write_event(table.clone(), &key.key, &mutation.delta)["changes"].take())
    }
}
