//! The sizes of pieces, for transfers, healing and restores alike. Pure.

use crate::limits;
use kula_storage::engine::sstable::SstableMeta;
use kula_types::{Token, TokenSpan};

/// The facts by which a node cuts its pieces.
#[derive(Clone, Copy, Debug)]
pub struct PieceRules {
    /// `streaming.sstables_from`.
    pub sstables_from: u64,
    pub shards: u16,
    /// Pieces that run at the same time.
    pub threads: usize,
}

impl PieceRules {
    /// Size from which an SSTable is copied whole. Smaller ones are merged, because compaction would soon do that anyway.
    pub fn whole_bytes_min(self) -> u64 {
        self.sstables_from.saturating_mul(limits::WHOLE_FACTOR)
    }

    /// The least size of the pieces of a table of which `bytes` move now: large SSTables come first, and then busy threads.
    fn piece_bytes(self, bytes: u64) -> u64 {
        let for_shard = self.sstables_from.saturating_mul(limits::PIECE_FACTOR).clamp(1, limits::PIECE_BYTES_MAX);
        (bytes / self.threads as u64).clamp(for_shard * u64::from(self.shards), self.piece_bytes_max())
    }

    fn piece_bytes_max(self) -> u64 {
        limits::PIECE_BYTES_MAX * u64::from(self.shards)
    }
}

/// An estimate of the bytes that SSTables have in a span. Each that may have any counts at least one.
pub fn bytes_within(sstables: &[SstableMeta], span: TokenSpan) -> u64 {
    let within = sstables.iter().filter(|meta| meta.tokens().overlaps(span));
    within.map(|meta| meta.tokens().share(meta.bytes(), span).max(1)).sum()
}

/// Divides ascending spans of one table, each with its bytes, into pieces of about one size. Only a very large span is cut.
pub fn divide<T: Clone>(
    spans: impl IntoIterator<Item = (TokenSpan, u64, T)>,
    rules: PieceRules,
) -> Vec<Vec<(TokenSpan, T)>> {
    let spans = Vec::from_iter(spans);
    let total = spans.iter().fold(0, |sum: u64, (_, bytes, _)| sum.saturating_add(*bytes));
    let piece_bytes = total.div_ceil((total / rules.piece_bytes(total)).max(1)).clamp(1, rules.piece_bytes_max());
    let (mut pieces, mut open_bytes) = (Vec::<Vec<_>>::new(), u64::MAX);
    for (span, bytes, about) in spans {
        for part in cut(span, bytes.div_ceil(rules.piece_bytes_max())) {
            if open_bytes >= piece_bytes {
                pieces.push(Vec::new());
                open_bytes = 0;
            }
            open_bytes = open_bytes.saturating_add(span.share(bytes, part));
            pieces.last_mut().into_iter().for_each(|piece| piece.push((part, about.clone())));
        }
    }
    pieces
}

/// A span in about so many equal parts.
fn cut(span: TokenSpan, parts: u64) -> impl Iterator<Item = TokenSpan> {
    let (first, tokens) =
        (span.first.to_unsigned(), u128::from(span.last.to_unsigned() - span.first.to_unsigned()) + 1);
    let parts = u128::from(parts.clamp(1, limits::PIECES_OF_RANGE_MAX)).min(tokens);
    let token = move |offset: u128| Token::from_unsigned(first + u64::try_from(offset).unwrap_or(u64::MAX - first));
    (0..parts)
        .map(move |at| TokenSpan { first: token(tokens * at / parts), last: token(tokens * (at + 1) / parts - 1) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_types::TokenSet;

    fn pieces(partitions: u64, bytes_each: u64, threads: usize) -> Vec<TokenSet> {
        let rules = PieceRules { sstables_from: limits::SSTABLES_FROM_DEFAULT, shards: 2, threads };
        let spans = cut(TokenSpan::ALL, partitions).map(|span| (span, bytes_each, ()));
        let pieces = divide(spans, rules).into_iter().map(|it| it.into_iter().map(|(span, ())| span).collect());
        let pieces: Vec<TokenSet> = pieces.collect();
        assert!(pieces.iter().fold(TokenSet::default(), |all, piece| all.union(piece)).is_all());
        assert!(pieces.windows(2).all(|pair| pair[0].spans()[0].last < pair[1].spans()[0].first));
        pieces
    }

    #[test]
    fn little_data_is_one_piece_more_keeps_the_threads_busy_and_a_huge_range_is_cut() {
        assert_eq!(pieces(64, 1 << 20, 8).len(), 1);
        assert_eq!(pieces(64, 4 << 20, 8).len(), 4, "32 MiB for each shard");
        assert_eq!(pieces(64, 64 << 20, 8).len(), 8);
        assert_eq!(pieces(1, 32 << 30, 2).len(), 8, "2 GiB for each shard");
        assert_eq!(pieces(3, 0, 2).len(), 1);
        assert!(pieces(2, u64::MAX, 2).len() <= 2 * 1_024, "a source may claim any size");
    }
}
