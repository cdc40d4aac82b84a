//! The records that reach the archive after a mark, although a part of their batch lies before it.
//!
//! The logs are not read at one instant, so a part can overtake its record. A part is known by its token and its timestamp. No
//! clock decides, and a batch that began after the mark stays out. The serving node moves such records before the mark if they
//! come with its next writes, because the archive may end there. A restore looks further, and across the parts of a divided archive.

use super::{
    Cut,
    chunk::{Chunk, fields},
};
use crate::{Backup, BackupError, Repository, backup::if_readable, batches::record_of, limits};
use bytes::Bytes;
use kula_lattice::Mutation;
use kula_placement::Ring;
use kula_schema::Table;
use kula_types::{Map, Timestamp, Token};
use std::collections::BTreeSet;

/// The records among some writes, and those of them whose batch had begun before.
#[derive(Default)]
pub(crate) struct LateRecords {
    /// By the token of each part: its highest timestamp, and the position of its record among the writes.
    parts: Map<Token, Vec<(Option<Timestamp>, usize)>>,
    pub begun: BTreeSet<usize>,
}

impl LateRecords {
    pub fn among(later: &[Bytes], log: &Table, ring: &Ring) -> LateRecords {
        let mut records = LateRecords::default();
        for (at, record) in later.iter().enumerate().filter_map(|(at, write)| Some((at, record_of(log, write)?))) {
            for write in &record.writes {
                let highest = write.changes.iter().map(|change| change.timestamp).max().flatten();
                records.parts.entry(ring.token(&write.key)).or_default().push((highest, at));
            }
        }
        records
    }

    /// Notes a write from before the mark.
    pub fn note(&mut self, write: &[u8]) {
        let Some(parts) = Mutation::address_of(write).and_then(|(_, token)| self.parts.get(&token)) else { return };
        let highest = Mutation::decode(&write.to_vec().into()).ok().and_then(|it| it.delta.highest_timestamp());
        self.begun.extend(parts.iter().filter(|(of_part, _)| *of_part == highest).map(|(_, at)| *at));
    }
}

impl Backup {
    /// The encoded writes of the late records at the replay's marks. Blocks.
    pub(crate) fn late_records(&self, repository: &Repository) -> Result<Vec<Bytes>, BackupError> {
        let log = self.schema.batch_log().filter(|_| self.latest_ring().archives_batches());
        let Some((replay, log)) = self.replay.as_ref().zip(log) else { return Ok(Vec::new()) };
        let (archive, times, mut later) = (&replay.archive, replay.cut, Vec::new());
        let cuts = || replay.other_cuts.iter().chain([&replay.cut]);
        let end_of =
            |cut: &Cut, chunk: &Chunk| chunk.head.marks.get(cut.mark).map_or(chunk.writes.len(), |it| it.bytes);
        for cut in cuts() {
            let own = archive.chunk_at((cut.volume, cut.chunk))?;
            let mut next = vec![own];
            for _ in 0..=limits::LATER_CHUNKS_MAX {
                // Any follower's chunk will do. Without one, the serving node's own search must.
                let read = |name| if_readable(repository.chunk(name)).transpose().map(|it| it.map(|it| (name, it)));
                let Some((name, chunk)) = next.into_iter().find_map(read).transpose()? else { break };
                let start = if name == own { end_of(cut, &chunk) } else { 0 };
                // The first time of this mark proves that each record of a part before the cut has come.
                let proof =
                    chunk.head.marks.iter().find(|it| it.times_of_writes().complete_until >= times.nothing_after);
                let end = proof.map_or(chunk.writes.len(), |mark| mark.bytes).max(start);
                let is_record = |write: &&[u8]| Mutation::address_of(write).is_some_and(|(table, _)| table == log.id);
                later.extend(fields(&chunk.writes[start..end]).filter(is_record).map(Bytes::copy_from_slice));
                if proof.is_some() {
                    break;
                }
                next = archive.chunks().filter(|it| archive.place_before(*it) == Some(name.place())).collect();
            }
        }
        let mut records = LateRecords::among(&later, &log, &self.ring);
        for cut in cuts().filter(|_| !later.is_empty()) {
            let own = archive.chunk_at((cut.volume, cut.chunk))?;
            let mut next = Some(own);
            // A part that was read by the first time has its record before the mark.
            while let Some(name) =
                next.filter(|it| it.nothing_after > times.complete_until && replay.chunks.contains(it))
            {
                let chunk = repository.chunk(name)?;
                let end = if name == own { end_of(cut, &chunk) } else { chunk.writes.len() };
                let proven = chunk.head.marks.iter().rfind(|it| it.nothing_after <= times.complete_until);
                let start = proven.map_or(0, |mark| mark.bytes).min(end);
                fields(&chunk.writes[start..end]).for_each(|write| records.note(write));
                next = archive.before(name).ok().flatten();
            }
        }
        Ok(records.begun.into_iter().map(|at| later[at].clone()).collect())
    }
}
