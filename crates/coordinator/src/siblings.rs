//! The siblings that one answer shows, and their context (`docs/mechanism/cell.md`, "What a reader sees").
//!
//! A partition of a causal table has one cell. A register in that cell, written by timestamp, is shown as one more
//! sibling.

use crate::limits;
use bytes::Bytes;
use kula_lattice::{Body, CellId, CellView, Context, Lww, Partition, SiblingView};
use kula_schema::{Table, TableKind};
use kula_types::{ClusteringKey, Dot, Timestamp, limits::SIBLINGS_SHOWN_MAX};

/// The part of a causal cell that one answer shows.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ShownSiblings {
    /// Siblings in dot order, up to the first whose body is missing.
    pub siblings: Vec<ShownSibling>,
    /// Number of siblings that the cell has, shown or not.
    pub total: u64,
    /// Covers the siblings that are shown, expired stubs, and what was replaced or deleted before. With `resolve_lww` it
    /// covers all siblings.
    pub context: Context,
    /// Siblings of the answer whose bodies are missing, in dot order. Fetch the part with these bodies, join it, and
    /// call `shown_siblings` again.
    pub lacking: Vec<Dot>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShownSibling {
    pub dot: Dot,
    pub written: Timestamp,
    pub expires: Option<Timestamp>,
    pub body: Bytes,
}

/// The stored data is damaged: a sibling's key is not that of any mutation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a register's key is no mutation's")]
pub struct ForeignKey;

#[derive(Clone, Copy)]
enum Sibling<'a> {
    Causal(&'a SiblingView),
    Register(&'a Lww, Dot),
}

/// The first siblings in dot order, as many as fit one answer, or with `resolve_lww` only the newest by (date, dot).
pub fn shown_siblings(
    partition: &Partition,
    table: &Table,
    now: Timestamp,
    resolve_lww: bool,
) -> Result<ShownSiblings, ForeignKey> {
    let view = view(partition, table, now);
    let all = siblings_of(&view)?;
    let total = all.len() as u64;
    if resolve_lww {
        let newest = all.iter().copied().max_by_key(|sibling| (sibling.written(), sibling.dot()));
        let lacking = lacking(newest.as_slice());
        let siblings = newest.iter().filter(|_| lacking.is_empty()).map(Sibling::shown).collect();
        return Ok(ShownSiblings { siblings, total, context: view.context(usize::MAX), lacking });
    }
    let wanted = &all[..shown_max(&all)];
    let is_here = |sibling: &&Sibling<'_>| !sibling.body().is_omitted();
    let shown = &wanted[..wanted.iter().take_while(is_here).count()];
    Ok(ShownSiblings {
        siblings: shown.iter().map(Sibling::shown).collect(),
        total,
        context: context_of(&view, shown),
        lacking: lacking(wanted),
    })
}

/// Whether a client would be shown any value.
pub(crate) fn exists(partition: &Partition, table: &Table, now: Timestamp) -> bool {
    match table.kind {
        TableKind::Causal => shown_siblings(partition, table, now, false).is_ok_and(|shown| shown.total > 0),
        _ => !partition.view(now, None).rows.is_empty(),
    }
}

/// The context of what an answer would show, even if bodies are missing.
pub(crate) fn context_to_show(partition: &Partition, table: &Table, now: Timestamp) -> Option<Context> {
    let view = view(partition, table, now);
    let all = siblings_of(&view).ok()?;
    Some(context_of(&view, &all[..shown_max(&all)]))
}

/// Number of siblings that a client could be shown.
pub(crate) fn sibling_count(partition: &Partition, table: &Table, now: Timestamp) -> u64 {
    siblings_of(&view(partition, table, now)).map_or(0, |siblings| siblings.len() as u64)
}

/// The context of all siblings, including those that do not fit an answer.
pub(crate) fn context_of_all(partition: &Partition, table: &Table, now: Timestamp) -> Context {
    view(partition, table, now).context(usize::MAX)
}

/// Whether there is anything to delete: a sibling, or an expired one.
pub(crate) fn has_siblings(partition: &Partition, table: &Table, now: Timestamp) -> bool {
    let view = view(partition, table, now);
    view.is_shown() || !view.stubs.is_empty()
}

/// Whether an answer with this state shows no less than the answer from which the context comes.
pub(crate) fn covers(partition: &Partition, table: &Table, context: &Context) -> bool {
    partition.covers(&ClusteringKey::default(), &causal_cell(table), context)
}

/// The context of the value of an LWW table, or of its absence: a write that follows is dated above it.
pub fn context_of_register(partition: &Partition, table: &Table) -> Context {
    let cell = CellId::simple(table.value_column());
    Context { dots: Vec::new(), lww: partition.latest_key(&ClusteringKey::default(), &cell) }
}

/// The one cell of a causal table's partition.
pub(crate) fn causal_cell(table: &Table) -> CellId {
    CellId::simple(table.value_column())
}

fn view(partition: &Partition, table: &Table, now: Timestamp) -> CellView {
    partition.view_cell(&ClusteringKey::default(), &causal_cell(table), now, None)
}

/// All siblings in dot order.
fn siblings_of(view: &CellView) -> Result<Vec<Sibling<'_>>, ForeignKey> {
    let mut siblings: Vec<Sibling<'_>> = view.siblings.iter().map(Sibling::Causal).collect();
    if let Some(lww) = &view.lww {
        let dot = lww.key.dot().ok_or(ForeignKey)?;
        siblings.insert(siblings.partition_point(|sibling| sibling.dot() < dot), Sibling::Register(lww, dot));
    }
    Ok(siblings)
}

/// Number of siblings that one answer shows. At least two, so that a client that merges what it is shown always makes
/// progress.
fn shown_max(siblings: &[Sibling<'_>]) -> usize {
    let mut bytes = 0;
    let fits = |sibling: &&Sibling<'_>| {
        bytes += sibling.body().len();
        bytes <= limits::SHOWN_BYTES_MAX
    };
    siblings.iter().take(SIBLINGS_SHOWN_MAX).take_while(fits).count().max(siblings.len().min(2))
}

/// The context of the first siblings.
fn context_of(view: &CellView, shown: &[Sibling<'_>]) -> Context {
    let causal = shown.iter().filter(|sibling| matches!(sibling, Sibling::Causal(_))).count();
    let context = view.context(causal);
    Context { lww: context.lww.filter(|_| causal < shown.len()), ..context }
}

fn lacking(shown: &[Sibling<'_>]) -> Vec<Dot> {
    shown.iter().filter(|sibling| sibling.body().is_omitted()).map(Sibling::dot).collect()
}

impl Sibling<'_> {
    fn dot(&self) -> Dot {
        match self {
            Sibling::Causal(sibling) => sibling.dot,
            Sibling::Register(_, dot) => *dot,
        }
    }

    fn body(&self) -> &Body {
        match self {
            Sibling::Causal(sibling) => &sibling.body,
            Sibling::Register(lww, _) => &lww.body,
        }
    }

    fn written(&self) -> Timestamp {
        match self {
            Sibling::Causal(sibling) => sibling.hlc,
            Sibling::Register(lww, _) => lww.key.ts(),
        }
    }

    fn shown(&self) -> ShownSibling {
        let expires = match self {
            Sibling::Causal(sibling) => sibling.exp,
            Sibling::Register(lww, _) => lww.exp,
        };
        let body = self.body().bytes().cloned().unwrap_or_default();
        ShownSibling { dot: self.dot(), written: self.written(), expires, body }
    }
}
