//! Decides where the output of a merge is cut into SSTables. Pure.
//!
//! Cuts at round tokens let a ring partition be sent or deleted as whole files, and let later merges find inputs that begin
//! and end together.

use super::plan::slot_of;
use crate::{engine::sstable::SstableWriter, limits};
use kula_types::{Token, TokenSpan};

/// The piece that is being written.
pub(super) struct PieceSize {
    /// As in `SstableWriter`.
    pub data_bytes: u64,
    pub stored_bytes: u64,
    pub tokens: TokenSpan,
}

impl PieceSize {
    /// Whether the next token begins another piece. A piece never ends within a token, so an input can be dropped once its
    /// last token is merged.
    pub fn ends_before(&self, piece_bytes: u64, next: Token) -> bool {
        let TokenSpan { first, last } = self.tokens;
        let Some(roundness) = (last.to_unsigned() ^ next.to_unsigned()).checked_ilog2() else { return false };
        let ends_slot = slot_of(last) != slot_of(next);
        // Within a slot, a token is round enough if it is a multiple of at least half of the piece's span.
        let is_round = ends_slot
            || last.0.abs_diff(first.0).checked_ilog2().is_some_and(|span| roundness >= span && self.is_large());
        self.data_bytes >= 2 * piece_bytes
            || (self.data_bytes >= piece_bytes && is_round)
            || (ends_slot && self.is_large())
    }

    fn is_large(&self) -> bool {
        self.stored_bytes >= limits::SLOT_PIECE_BYTES
    }
}

/// Whether the piece in `writer` ends between two successive tokens.
pub(in crate::engine) fn ends_between(piece_bytes: u64, writer: &SstableWriter, last: Token, next: Token) -> bool {
    let tokens = TokenSpan { first: writer.first_token().unwrap_or(last), last };
    PieceSize { data_bytes: writer.data_bytes(), stored_bytes: writer.stored_bytes(), tokens }
        .ends_before(piece_bytes, next)
}
