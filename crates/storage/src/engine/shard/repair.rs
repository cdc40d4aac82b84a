//! The parts of a shard that anti-entropy uses: its hash trees, and the ranges that count for no read.

use super::Shard;
use crate::{
    StorageError,
    engine::{
        compared::Recent,
        hash_tree::{ClaimId, HashTrees, Leaf, TreeRead, TreeStep},
        incomplete::{Incomplete, IncompleteReads},
        layout,
        manifest_log::ManifestEdit,
        sstable::TokenSpan,
    },
    limits,
};
use kula_disk::{Access, Disk, DiskError};
use kula_fault::{Mutant, planted};
use kula_types::{TableId, Token};
use std::sync::Arc;
use xxhash_rust::xxh3::Xxh3;

/// Longest file of hash trees that is read: all leaves, and room for the tables.
const TREE_FILE_BYTES_MAX: u64 = 64 * limits::TREE_LEAVES_MAX as u64;

/// Tokens whose data is unknown here, and the answer to a read of them.
pub(super) struct Unknown {
    pub tokens: TokenSpan,
    pub error: StorageError,
}

impl Shard {
    pub fn set_incomplete(&mut self, incomplete: Arc<Incomplete>) {
        self.incomplete = incomplete;
    }

    /// The lowest damaged or incomplete range that overlaps these tokens.
    pub(super) fn first_unknown(&self, table: TableId, tokens: TokenSpan) -> Option<Unknown> {
        let damaged =
            self.manifest.damaged.iter().filter(|range| range.table == table && range.tokens.overlaps(tokens));
        let damaged = damaged.min_by_key(|range| range.tokens.first);
        let damaged = damaged.map(|range| Unknown { tokens: range.tokens, error: range.error(self.index) });
        if planted(Mutant::IncompleteServed) {
            return damaged;
        }
        let incomplete = self.incomplete.first_within(table, tokens).map(|tokens| {
            let what =
                "writes may be missing after a loss or a restore, and other owners have not sent them yet".into();
            Unknown { tokens, error: StorageError::Damaged { shard: self.index, table, file: None, what } }
        });
        damaged.into_iter().chain(incomplete).min_by_key(|unknown| unknown.tokens.first)
    }

    /// Ends `read` before its first unknown token. Returns the answer if it begins with one.
    pub(super) fn skip_unknown(&self, read: &mut TreeRead) -> Option<TreeStep> {
        let unknown = self.first_unknown(read.table, read.tokens);
        let Unknown { tokens, .. } = unknown.filter(|_| read.incomplete == IncompleteReads::Refused)?;
        if tokens.first <= read.tokens.first {
            return Some(TreeStep::Unknown { last: tokens.last.min(read.tokens.last) });
        }
        read.tokens.last = Token(tokens.first.0 - 1);
        None
    }

    pub fn read_tree(&mut self, read: TreeRead) -> TreeStep {
        self.read_tree_of(read, None)
    }

    /// As `read_tree`, for a part of the data.
    pub(crate) fn read_tree_of(&mut self, mut read: TreeRead, recent: Option<Recent>) -> TreeStep {
        if let Some(unknown) = self.skip_unknown(&mut read) {
            return unknown;
        }
        let purged = self.settings.purged(read.table);
        if read.sealed != *purged.at(read.tokens.first) {
            // Reads are purged under the shard's seal, so their hashes are not valid as leaves under the asker's seal.
            return TreeStep::Marked { last: read.tokens.last, claim: None, leaf_bytes: limits::TREE_LEAF_BYTES_MAX };
        }
        self.trees.step(read, recent, &purged)
    }

    pub(crate) fn forget_leaves(&mut self, tokens: TokenSpan) {
        self.trees.forget(tokens);
    }

    pub fn keep_leaves(&mut self, claim: ClaimId, leaves: &[Leaf]) {
        self.trees.keep(claim, leaves);
    }

    pub fn drop_tree(&mut self, table: TableId) {
        self.trees.remove(table);
        self.unpin(table);
    }

    /// The tables of which this shard has rows, damage or hash trees.
    pub fn held_tables(&self) -> std::collections::BTreeSet<TableId> {
        let on_disk = self.tables.keys().copied().chain(self.manifest.damaged.iter().map(|it| it.table));
        on_disk.chain(self.tables_in_memory()).chain(self.trees.tables()).collect()
    }

    pub fn tables_in_memory(&self) -> impl Iterator<Item = TableId> {
        self.memtables().flat_map(|memtable| memtable.tables())
    }

    pub fn tree_leaves(&self) -> usize {
        self.trees.leaves()
    }

    /// Marks the leaves whose data changes with the next manifest: where blocks are lost, and in ranges that were given up.
    /// `has_lost_parts` is set if blocks were given up or tombstones purged. Reads still show the sealed dead dots of a cell
    /// with later dots, which a merge without these drops.
    pub(super) fn mark_dropped(&mut self, edit: &ManifestEdit, has_lost_parts: bool) {
        let changed = edit.removed.iter().copied().chain(edit.put.iter().map(|meta| meta.file));
        for range in edit.damaged.iter().flatten().filter(|range| !self.manifest.damaged.contains(range)) {
            self.indexes.forget_stale(range.table);
            self.trees.mark_where(range.table, |leaf| leaf.overlaps(range.tokens));
        }
        for meta in changed.filter_map(|file| self.manifest.get(file)) {
            if has_lost_parts {
                self.indexes.forget_stale(meta.table);
                self.trees.mark_where(meta.table, |leaf| leaf.overlaps(meta.tokens()));
            } else if let Some(owned) = self.owned.of(meta).filter(|owned| !owned.covers(meta.tokens())) {
                self.indexes.forget_stale(meta.table);
                self.trees.mark_where(meta.table, |leaf| leaf.overlaps(meta.tokens()) && !owned.covers(leaf));
            }
        }
    }

    /// Loads the trees of the last ordered stop, if the SSTables are still the same. Must precede the replay of the log.
    pub fn open_trees(&mut self, disk: &dyn Disk, leaves_max: usize) {
        let stored = || {
            let file = disk.open(&layout::hash_trees(self.index), Access::Read).ok()?;
            let length = file.len().ok().filter(|length| *length <= TREE_FILE_BYTES_MAX)?;
            let mut bytes = vec![0; usize::try_from(length).ok()?];
            file.read_exact_at(&mut bytes, 0).ok()?;
            HashTrees::decode(&bytes, self.fingerprint(), leaves_max)
        };
        // A shard without SSTables stores no trees.
        let stored = if self.live().is_empty() { None } else { stored() };
        self.trees = stored.unwrap_or_else(|| HashTrees::new(leaves_max));
    }

    /// Writes the leaves that describe SSTables alone. The file is not synced, because it is a cache with a checksum.
    pub fn store_trees(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        for (table, token) in std::iter::once(&self.active).chain(self.frozen.as_deref()).flat_map(|it| it.tokens()) {
            self.trees.mark(table, token);
        }
        let (name, bytes) = (layout::hash_trees(self.index), self.trees.encode(self.fingerprint()));
        if disk.exists(&name)? {
            disk.unlink(&name)?;
        }
        let is_small = bytes.len() as u64 <= self.statistics().sstable_bytes / limits::TREE_FILE_SHARE;
        if is_small && self.trees.leaves() > 0 { disk.create(&name)?.write_at(&bytes, 0) } else { Ok(()) }
    }

    /// Identifies the set of live SSTables.
    fn fingerprint(&self) -> u128 {
        let mut hash = Xxh3::new();
        hash.update(&self.manifest.generation.to_le_bytes());
        self.manifest.tables.iter().for_each(|meta| hash.update(&meta.file.0));
        hash.digest128()
    }
}
