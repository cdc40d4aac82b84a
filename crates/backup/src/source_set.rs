//! The copies that a restore reads: some nodes' parts, without the places that are damaged. Pure.
//!
//! An order names them, so that all nodes read the same. Each node sums a restored counter itself, and anti-entropy would
//! not see that two sums differ.

use crate::{Backup, Bridge, Cut, format::Lack, limits};
use kula_storage::engine::{
    TokenSet,
    sstable::{FileId, TokenSpan},
};
use kula_types::{NodeId, TableId, Token};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SourceSet {
    pub nodes: Vec<NodeId>,
    pub left_out: Vec<LeftOut>,
    /// The mark up to which the archive is read too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut: Option<Cut>,
    /// The marks in the other parts of a divided archive.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_cuts: Vec<Cut>,
    /// The ways around the archive's lost chunks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bridges: Vec<Bridge>,
    /// Whether a cluster gets the roles, masks and audits of this source, whatever the store shows of later times.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub old_access: bool,
}

/// Tokens of an SSTable that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct LeftOut {
    /// The SSTable's id, in hexadecimal.
    pub file: String,
    pub first: Token,
    pub last: Token,
}

impl LeftOut {
    pub(crate) fn new(file: FileId, TokenSpan { first, last }: TokenSpan) -> LeftOut {
        LeftOut { file: file.to_string(), first, last }
    }
}

impl Backup {
    /// Counts these places as data that their nodes lack. `gaps` then says whether the other copies make up for them.
    pub fn leave_out(&mut self, places: &[LeftOut]) {
        for LeftOut { file, first, last } in places {
            let Some(file) = FileId::parse(file) else { continue };
            let known = self.left_out.entry(file).or_default();
            *known = known.union(&TokenSpan { first: *first, last: *last }.into());
        }
        for snapshot in &mut self.nodes {
            let mut lacking = BTreeMap::<TableId, Vec<TokenSpan>>::new();
            for Lack { table, first, last } in snapshot.part.lacking.drain(..) {
                lacking.entry(table).or_default().push(TokenSpan { first, last });
            }
            for sstable in &snapshot.part.sstables {
                match self.left_out.get(&sstable.meta.file) {
                    Some(_) if sstable.is_of_batches() => {
                        snapshot.part.batches.iter_mut().for_each(|kept| kept.is_whole = false)
                    }
                    Some(_) if sstable.is_guest() => snapshot.part.has_all_guests = false,
                    Some(tokens) => lacking.entry(sstable.table).or_default().extend(tokens.spans()),
                    None => {}
                }
            }
            for (table, spans) in lacking {
                TokenSet::from_iter(spans).spans().iter().for_each(|span| snapshot.part.lacks(table, false, *span));
            }
        }
        while self.nodes.len() > 1 && self.source_set().left_out.len() > limits::LEFT_OUT_MAX {
            let worst = (0..self.nodes.len()).max_by_key(|node| self.left_out_of(*node).count());
            self.nodes.remove(worst.unwrap_or(0));
        }
    }

    /// The copies that this backup consists of now.
    pub fn source_set(&self) -> SourceSet {
        SourceSet {
            nodes: self.nodes.iter().map(|snapshot| snapshot.node).collect(),
            left_out: (0..self.nodes.len()).flat_map(|node| self.left_out_of(node)).collect(),
            cut: self.cut(),
            other_cuts: self.replay.iter().flat_map(|replay| &replay.other_cuts).copied().collect(),
            bridges: self.replay.iter().flat_map(|replay| &replay.bridges).copied().collect(),
            old_access: false,
        }
    }

    /// Whether every copy that `set` reads is still here, and has no further damage.
    pub(crate) fn can_read(&self, set: &SourceSet) -> bool {
        let mut left_out = BTreeMap::<&str, Vec<TokenSpan>>::new();
        for LeftOut { file, first, last } in &set.left_out {
            left_out.entry(file).or_default().push(TokenSpan { first: *first, last: *last });
        }
        let is_known = |LeftOut { file, first, last }| {
            TokenSet::from_iter(left_out.get(&file[..]).into_iter().flatten().copied())
                .covers(TokenSpan { first, last })
        };
        self.replay.iter().all(|replay| replay.bridges == set.bridges)
            && set.nodes.iter().all(|node| {
                let position = self.nodes.iter().position(|snapshot| snapshot.node == *node);
                position.is_some_and(|node| self.left_out_of(node).all(is_known))
            })
    }

    fn left_out_of(&self, node: usize) -> impl Iterator<Item = LeftOut> {
        self.nodes[node].part.sstables.iter().flat_map(|sstable| {
            let spans = self.left_out.get(&sstable.meta.file).into_iter().flat_map(TokenSet::spans);
            spans.map(|span| LeftOut::new(sstable.meta.file, *span))
        })
    }
}
