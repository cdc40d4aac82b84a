//! The bounds of counters and quantities, which an owner checks before it takes a client's addition.

use super::Shard;
use crate::engine::Siblings;
use kula_lattice::{Cell, CellId, Dots, Join, Mutation, Partition, Row, Slice};
use kula_types::{ClusteringKey, DecoratedKey};

impl Shard {
    /// The entries of the first cell that the write would take past its bounds (`Dots::refuses_addition`). `waiting` are
    /// writes to the same partition that were accepted and are not joined yet.
    pub(super) fn full_entry_cell<'a>(
        &self,
        write: &Mutation,
        waiting: impl Iterator<Item = &'a Mutation> + Clone,
    ) -> Option<Siblings> {
        let key = DecoratedKey::new(write.token, write.key.clone());
        let statics = write.delta.statics.as_deref().map(|row| (None, row));
        let rows = write.delta.rows.iter().map(|(clustering, row)| (Some(clustering), row));
        statics.into_iter().chain(rows).find_map(|(clustering, row): (Option<&ClusteringKey>, &Row)| {
            let slice = clustering.cloned().map_or_else(Slice::void, Slice::row);
            // The bounds protect readers, not data: a write is accepted if a damaged block may hold the cell.
            let mut held = self.read(write.table, &key, &slice).ok()?;
            waiting.clone().for_each(|write| held.join(write.delta.clone().clip(&slice)));
            held.compact(None, self.settings.floor(write.table));
            row.cells.iter().find_map(|(id, cell)| refusal(&held, clustering, id, cell))
        })
    }
}

fn refusal(held: &Partition, clustering: Option<&ClusteringKey>, id: &CellId, written: &Cell) -> Option<Siblings> {
    let before = held.dots(clustering, id).cloned().unwrap_or_default();
    let mut joined: Dots = before.clone();
    joined.join(written.dots.as_deref()?.clone());
    let bytes = before.live.values().map(|live| live.body.len()).sum();
    before.refuses_addition(&joined).then_some(Siblings { count: before.live.len(), bytes })
}
