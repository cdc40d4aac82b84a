//! The parts of a shard with which SSTables leave for other nodes, and arrive from them.

use super::Shard;
use crate::engine::{
    EditJob, Edited, OfferRead, StagingTerms, TokenSet,
    compaction::Piece,
    layout,
    sstable::{Sstable, SstableMeta, TokenSpan, WriteOptions},
};
use kula_types::TableId;
use std::sync::Arc;

impl Shard {
    /// Takes the table's SSTables of this moment in these ascending spans. The memtables are not part of an offer.
    pub fn begin_offer(&self, table: TableId, spans: Arc<[TokenSpan]>) -> OfferRead {
        let tokens = TokenSet::from_iter(spans.iter().copied());
        let is_within = |it: &&Arc<Sstable>| tokens.overlaps(it.meta().tokens()) && !self.is_truncated(it);
        let sstables = self.sstables(table).iter().filter(is_within).cloned().collect();
        let damaged = self.manifest.damaged.iter().filter(|range| range.table == table).map(|range| range.tokens);
        let unavailable = TokenSet::from_iter(damaged).union(&self.incomplete.of(table)).intersection(&tokens);
        OfferRead { shard: self.index, spans, sstables, unavailable }
    }

    /// `piece_bytes` and `keep_free_bytes` are as for a merge.
    pub fn staging_terms(&self, table: TableId, piece_bytes: u64, keep_free_bytes: u64) -> StagingTerms {
        let options = WriteOptions::new(table, self.settings.compression(table));
        StagingTerms {
            window: self.settings.of(table).window,
            overlap: self.overlap(),
            directory: layout::shard_dir(self.index),
            generation: self.next_generation(),
            options,
            table_floor: self.settings.floor(table),
            dropped_columns: self.settings.dropped_columns(table),
            indexes: self.settings.indexes(table).to_vec(),
            piece_bytes,
            keep_free_bytes,
        }
    }

    /// Starts the manifest change that makes staged SSTables live. None while another job holds the manifest.
    pub fn adopt(&mut self, sstables: &[SstableMeta]) -> Option<EditJob> {
        self.edit(&Piece { also_added: sstables.to_vec(), ..Piece::of_nothing(self.index) }).map(EditJob::adopting)
    }

    /// As `install_edit`, for the last `adopt`.
    pub fn install_adopted(&mut self, edited: Edited) {
        for meta in &edited.edit.put {
            // The new rows may have index entries that searches have found stale.
            self.indexes.forget_stale(meta.table);
            self.trees.mark_where(meta.table, |leaf| leaf.overlaps(meta.tokens()));
        }
        self.install_edit(edited);
    }
}
