//! The part of a token range that is still to be read, and its narrowing when the source fails a read. Pure.
//!
//! Invariant: each row of the range was returned once, or lies in one piece of `left`.

use super::piece::{Kind, Layout, Piece, Position};
use crate::limits::DEAD_ENDS_IN_A_ROW_MAX;
use serde::{Deserialize, Serialize};

pub(super) struct Cursor<'a> {
    layout: &'a Layout,
    /// The pieces to read, with the current one last.
    pending: Vec<Piece>,
    /// The last row that the current piece has returned.
    last: Option<Position>,
    /// The pieces that were given up, each with the source's reason.
    unread: Vec<(Piece, String)>,
    /// Pieces that were given up since a read has succeeded. Where every read fails, cutting would never end.
    dead_ends: u32,
}

/// A partition or token range that could not be read, wholly or in part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unread {
    /// The condition of a `SELECT` that fails.
    #[serde(rename = "where")]
    pub condition: String,
    /// The number of further slices of this partition, or of neighbouring ranges, that fail too.
    pub more: usize,
    pub why: String,
}

impl<'a> Cursor<'a> {
    /// `pieces` are in the order of a scan.
    pub fn new(layout: &'a Layout, mut pieces: Vec<Piece>) -> Cursor<'a> {
        pieces.reverse();
        Cursor { layout, pending: pieces, last: None, unread: Vec::new(), dead_ends: 0 }
    }

    pub fn current(&self) -> Option<&Piece> {
        self.pending.last()
    }

    /// Whether the current piece has returned a row.
    pub fn has_returned(&self) -> bool {
        self.last.is_some()
    }

    pub fn follows_dead_end(&self) -> bool {
        self.dead_ends > 0
    }

    /// Takes a page of the current piece, whose last new row is `last`. Returns whether the piece goes on.
    pub fn advance(&mut self, last: Option<Position>, has_more: bool) -> bool {
        self.dead_ends = 0;
        let is_static_slice = self.layout.is_static && self.current().is_some_and(Piece::is_slice);
        if let Some(Position { token, .. }) = last.as_ref().filter(|_| is_static_slice) {
            // Any row shows the static columns, so the partition's other slices are not needed.
            self.pending.retain(|piece| piece.equal.first() != Some(token));
            return false;
        }
        self.last = last.or(self.last.take());
        if !has_more {
            self.replace(Vec::new());
        }
        has_more
    }

    /// Takes a page of a listing. Each partition becomes a piece, and the next listing follows the last one.
    /// Returns whether the listing goes on, which it does after a page without a new partition.
    pub fn list(&mut self, mut partitions: Vec<Position>, has_more: bool) -> bool {
        let Some(piece) = self.pending.last() else { return false };
        partitions.retain(|partition| !piece.has_passed(self.layout, &partition.key));
        let Some(last) = partitions.last() else { return self.advance(None, has_more) };
        let rest = if has_more { piece.after(self.layout, last) } else { Vec::new() };
        let pieces = partitions.into_iter().map(|partition| piece.within(partition)).chain(rest).collect();
        self.dead_ends = 0;
        self.replace(pieces);
        false
    }

    /// Goes on partition by partition, which spares the answers a long key in each row.
    pub fn list_next_partitions(&mut self) {
        if let Some(mut rest) = self.rest() {
            rest.iter_mut().filter(|piece| piece.equal.is_empty()).for_each(|piece| piece.kind = Kind::Listing);
            self.replace(rest);
        }
    }

    /// Returns to scans of token ranges after the partitions that are listed already.
    pub fn scan_next_partitions(&mut self) {
        self.pending.iter_mut().filter(|piece| piece.equal.is_empty()).for_each(|piece| piece.kind = Kind::Data);
    }

    /// Replaces the current piece, whose read has failed, by smaller ones. Returns whether it could.
    pub fn narrow(&mut self, may_cut: bool) -> bool {
        let may_cut = may_cut && self.dead_ends < DEAD_ENDS_IN_A_ROW_MAX;
        let smaller = self.rest().or_else(|| self.current().filter(|_| may_cut)?.cut(self.layout));
        smaller.map(|pieces| self.replace(pieces)).is_some()
    }

    /// Leaves the current piece unread. Returns whether data may be missing for that.
    pub fn give_up(&mut self, why: String) -> bool {
        let Some(mut piece) = self.pending.pop() else { return false };
        self.dead_ends += 1;
        if self.layout.is_static && piece.is_slice() {
            return false;
        }
        if piece.kind == Kind::LastResort {
            piece.kind = Kind::Data;
        }
        self.unread.push((piece, why));
        true
    }

    /// All that has not been returned, in the order in which a later run reads it.
    pub fn left(&self) -> Vec<Piece> {
        let rest = self.rest();
        let pending = self.pending.iter().rev().skip(usize::from(rest.is_some())).cloned();
        let unread = self.unread.iter().map(|(piece, _)| piece.clone());
        unread.chain(rest.into_iter().flatten()).chain(pending).collect()
    }

    /// The pieces that were given up. Those of one partition, and ranges that touch, are one entry.
    pub fn unread(&self) -> Vec<Unread> {
        let ends = |piece: &Piece| match piece.equal.first() {
            Some(token) => [token, token].map(|token| std::ops::Bound::Excluded(token.clone())),
            None => [piece.low.clone(), piece.high.clone()],
        };
        let groups = self.unread.chunk_by(|(one, _), (next, _)| ends(one)[1] == ends(next)[0]);
        let entry = |group: &[(Piece, String)]| {
            let (first, why) = &group[0];
            Unread { condition: first.text(self.layout), more: group.len() - 1, why: why.clone() }
        };
        groups.map(entry).collect()
    }

    /// The current piece without the rows that it has returned; None if there are none.
    fn rest(&self) -> Option<Vec<Piece>> {
        Some(self.current()?.after(self.layout, self.last.as_ref()?))
    }

    fn replace(&mut self, pieces: Vec<Piece>) {
        self.pending.pop();
        self.pending.extend(pieces.into_iter().rev());
        self.last = None;
    }
}
