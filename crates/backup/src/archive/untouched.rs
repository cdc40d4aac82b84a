//! The times within a follower's break at which one table can be restored, although the schema or the roles changed in it.
//!
//! No log dates such a change, so the marks of the break have past times only for their writes. A table's definition never
//! returns to an earlier version. So one that is the same before the break and at such a mark was the same in between.

use super::{
    chunk::{Decoded, Times},
    index::Archive,
    name::{ChunkName, Cut},
};
use crate::{BackupError, Repository, backup::if_readable, limits};
use kula_lattice::Join;
use kula_types::{Name, Timestamp};

impl Repository {
    /// The marks that restore a time of a break for this table, by the times of their writes. Blocks.
    pub(super) fn cuts_of_untouched(
        &self,
        archive: &Archive,
        time: Timestamp,
        table: (&Name, &Name),
    ) -> Result<Vec<(ChunkName, Cut)>, BackupError> {
        let before = |chunk: &ChunkName| archive.before(*chunk).ok().flatten();
        let may_hold =
            |it: &ChunkName| it.nothing_after > time && before(it).is_some_and(|it| it.complete_until <= time);
        let (later, mut cuts) = (Vec::from_iter(archive.chunks().filter(may_hold)), Vec::new());
        // Each chunk to read comes with the catalog of the last mark that lies wholly before the time.
        let starts = later.iter().filter_map(before).filter(|it| it.nothing_after <= time);
        let mut open = Vec::from_iter(starts.map(|start| (start, None)));
        while let Some((name, mut known)) = open.pop() {
            let Some(marks) = if_readable(self.chunk(name))?.map(|chunk| chunk.head.marks) else { continue };
            let count = marks.iter().take_while(|it| it.times_of_writes().nothing_after <= time).count();
            known = marks.iter().rfind(|it| it.nothing_after <= time).map(|it| (name.volume, it.catalog)).or(known);
            if count == marks.len() {
                open.extend(later.iter().filter(|it| before(it) == Some(name)).map(|next| (*next, known)));
            }
            if let Some((mark, (volume, number))) = count.checked_sub(1).zip(known)
                && let Some(Times { complete_until, nothing_after }) = marks[mark].of_writes
                && time <= complete_until.saturating_add(limits::PAUSE_MAX)
                && let Some(then) = if_readable(self.catalog(volume, number))?
                && let Some(now) = if_readable(self.catalog(name.volume, marks[mark].catalog))?
                && is_untouched(table, then, &now)
            {
                cuts.push((name, Cut { volume: name.volume, chunk: name.number, mark, complete_until, nothing_after }));
            }
        }
        Ok(cuts)
    }
}

/// Whether a table, its keyspace and that keyspace's earlier types are as they were, apart from seals.
fn is_untouched((keyspace, name): (&Name, &Name), mut then: Decoded, now: &Decoded) -> bool {
    let Ok(table) = now.schema.resolve(keyspace.as_str(), name.as_str()) else { return false };
    then.schema.join(then.schema.copy_seals(&table));
    then.schema.table(table.id) == Some(&table)
        && then.ring.settings(keyspace) == now.ring.settings(keyspace)
        && then.schema.types_of(keyspace.as_str()).all(|old| now.schema.types_of(keyspace.as_str()).any(|it| it == old))
}
