//! The progress of a shard's one merge or scrub, from the worker to the manifest.

use crate::engine::compaction::{Merge, Piece};

#[allow(clippy::large_enum_variant, reason = "a shard has one at a time")]
pub(super) enum MergeState {
    Idle,
    /// A worker writes a piece, or scrubs an SSTable.
    Writing,
    /// A durable piece waits for the manifest. `merge` is what remains to be merged afterwards, if anything.
    Written {
        piece: Piece,
        merge: Option<Merge>,
    },
    /// The manifest is being changed to include the piece.
    Editing {
        merge: Option<Merge>,
    },
}
