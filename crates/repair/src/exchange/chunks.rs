//! The third stage of an exchange: finds the chunks of a wide partition that differ.

use super::{
    Exchange,
    rows::range_of,
    walk::{Chunked, replace_front},
};
use crate::{
    CompareError,
    closed::{self, Run},
    limits,
    local::{Budget, Rows},
};
use futures::future::join;
use kula_lattice::RowDigest;
use kula_types::ClusteringKey;
use kula_wire::verbs::repair::{ChunkHash, HashRows};
use std::ops::ControlFlow;

/// A chunk with the hashes of both nodes.
struct Matched {
    /// Start of the next chunk; None at the end of the rows.
    to: Option<ClusteringKey>,
    /// This node's hash; None if the two nodes have not hashed the same rows.
    mine: Option<u128>,
    theirs: u128,
}

impl Exchange<'_> {
    /// Compares the first chunks of a wide partition. Large chunks that differ are compared in small ones.
    pub(super) async fn compare_chunks(&mut self) -> Result<(), CompareError> {
        let Some(Chunked { rows, chunk_bytes }) = self.walk.chunks.front() else { return Ok(()) };
        let (local, rows, chunk_bytes) = (self.local, rows.clone(), *chunk_bytes);
        let request = HashRows { scope: local.scope, rows: range_of(&rows), chunk_bytes };
        let chunks = if local.has_runs(&rows, chunk_bytes) {
            let mut budget = Budget::of_an_answer();
            let (theirs, mine) =
                join(self.ask_about_data(request), closed::runs(local, &rows.key, rows.from.clone(), &mut budget))
                    .await;
            let chunks = match_runs(&rows, &mine?, &theirs?.chunks)?;
            self.credit.earn(chunks.iter().filter(|chunk| chunk.mine.is_some()).count() as u64);
            chunks
        } else {
            let theirs = self.ask_about_data(request).await?.chunks;
            self.match_rows(&rows, &theirs).await?
        };
        let (differing, mut next) = (differing(&rows, &chunks), Vec::new());
        if chunk_bytes > limits::CHUNK_BYTES_SMALL {
            next.extend(differing.into_iter().map(|rows| Chunked { rows, chunk_bytes: limits::CHUNK_BYTES_SMALL }));
        } else {
            self.walk.transfers.extend(differing);
        }
        let rest = chunks.last().and_then(|chunk| chunk.to.clone());
        next.extend(rest.map(|from| Chunked { rows: Rows { from, ..rows }, chunk_bytes }));
        replace_front(&mut self.walk.chunks, 1, next);
        Ok(())
    }

    /// Hashes this node's rows in the peer's chunks, for one chunk at least.
    async fn match_rows(&self, rows: &Rows, theirs: &[ChunkHash]) -> Result<Vec<Matched>, CompareError> {
        let mut ends = ends_of(theirs, rows)?;
        let rest = ends.last().cloned().flatten();
        let (mut mine, mut at, mut read_rows) = (vec![Some(0_u128); ends.len()], 0, 0);
        let (mut read_bytes, mut last, mut cut) = (0, rows.from.clone(), None);
        let add = |row: RowDigest| {
            at += ends[at..].iter().take_while(|end| end.as_ref().is_some_and(|end| *end <= row.position)).count();
            // One chunk of a peer that lacks most rows may span the whole partition.
            if read_bytes > 2 * limits::READ_BYTES_MAX && row.position > last {
                cut = Some(row.position);
                return ControlFlow::Break(());
            }
            mine[at] = mine[at].map(|sum| sum.wrapping_add(row.digest.0));
            (read_rows, read_bytes, last) = (read_rows + 1, read_bytes + row.bytes, row.position);
            ControlFlow::Continue(())
        };
        self.local.walk_rows(Rows { to: rest.or(rows.to.clone()), ..rows.clone() }, add).await?;
        if cut.is_some() {
            // The part of a chunk before the cut has no hash of the peer, and so counts as different.
            ends.truncate(at);
            ends.extend((ends.last() != Some(&cut)).then_some(cut));
            mine[at] = None;
        }
        self.credit.earn(read_rows);
        Ok(ends
            .into_iter()
            .zip(mine)
            .zip(theirs)
            .map(|((to, mine), theirs)| Matched { to, mine, theirs: theirs.hash })
            .collect())
    }
}

/// Adds up both nodes' runs between the ends that they have in common. Without any, the peer's runs all count as different.
fn match_runs(rows: &Rows, mine: &[Run], theirs: &[ChunkHash]) -> Result<Vec<Matched>, CompareError> {
    let ends = ends_of(theirs, rows)?;
    let (mut matched, mut mine, mut my_sum, mut their_sum) = (Vec::new(), mine.iter().peekable(), 0_u128, 0_u128);
    for (end, chunk) in ends.iter().zip(theirs) {
        their_sum = their_sum.wrapping_add(chunk.hash);
        while let Some(run) = mine.next_if(|run| end.is_none() || (run.to.is_some() && run.to <= *end)) {
            my_sum = my_sum.wrapping_add(run.hash);
            if run.to == *end {
                matched.push(Matched { to: end.clone(), mine: Some(my_sum), theirs: their_sum });
                (my_sum, their_sum) = (0, 0);
            }
        }
    }
    if matched.is_empty() {
        matched.push(Matched { to: ends.last().cloned().flatten(), mine: None, theirs: their_sum });
    }
    Ok(matched)
}

/// The rows of the chunks that differ, with neighbours joined.
fn differing(rows: &Rows, chunks: &[Matched]) -> Vec<Rows> {
    let (mut differing, mut from) = (Vec::<Rows>::new(), rows.from.clone());
    for chunk in chunks {
        let (to, differs) = (chunk.to.clone().or(rows.to.clone()), chunk.mine != Some(chunk.theirs));
        match differing.last_mut().filter(|before| before.to.as_ref() == Some(&from)) {
            // A chunk of sealed rows has no digest that would show a range delete which began before it.
            Some(before) if differs || chunk.theirs == 0 => before.to = to,
            None if differs => differing.push(Rows { key: rows.key.clone(), from, to }),
            Some(_) | None => {}
        }
        from = chunk.to.clone().unwrap_or_default();
    }
    differing
}

/// The ends of the peer's chunks, if they ascend within the rows that were asked for. Only the last one may be None.
fn ends_of(chunks: &[ChunkHash], rows: &Rows) -> Result<Vec<Option<ClusteringKey>>, CompareError> {
    let ends: Vec<_> = chunks.iter().map(|chunk| chunk.to.clone().map(|to| ClusteringKey(to.0))).collect();
    let ascend = ends.is_sorted_by(|one, next| one.is_some() && (next.is_none() || one < next));
    let is_sound = ascend && !ends.is_empty() && ends.iter().flatten().all(|end| rows.is_inside(end));
    if is_sound { Ok(ends) } else { Err(CompareError::Invalid) }
}
