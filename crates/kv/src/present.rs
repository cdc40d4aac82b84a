//! The values that a key shows, and the context of exactly those (`docs/mechanism/cell.md`, "What a reader sees").
//!
//! Used both for a coordinator's answer and for an operator's look at one node's own copy.

use crate::{
    context,
    envelope::{self, EnvelopeError},
    messages::{Found, Sibling, Value},
    row,
};
use kula_coordinator::{ForeignKey, ShownSibling, context_of_register, shown_siblings};
use kula_lattice::{Body, CellId, Context, Lww, Partition, RowView};
use kula_placement::Ring;
use kula_schema::{Table, TableKind};
use kula_types::{ClusteringKey, Dot, PartitionKey, TableId, Timestamp};

/// A partition as one answer shows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Presented {
    pub found: Found,
    /// Covers the values that are shown, expired stubs, and what was replaced or deleted before. Empty if nothing was ever
    /// written.
    pub context: Context,
    /// Number of values that the key has, shown or not.
    pub values: u64,
    /// Siblings of the answer whose bodies are missing, in dot order. Fetch the part with these bodies, join it, and
    /// call `present` again. Until then `found` ends before the first of them.
    pub lacking: Vec<Dot>,
}

/// The stored data does not fit the table. This is damage, not "not found".
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PresentError {
    #[error(transparent)]
    Envelope(#[from] EnvelopeError),
    #[error(transparent)]
    Key(#[from] ForeignKey),
    #[error("its content type is not text")]
    ContentType,
    #[error("a value does not fit the type of its column")]
    Row,
}

impl Presented {
    /// The context as text, sealed with the cluster's current key; None if there is nothing to replace.
    pub fn seal(&self, ring: &Ring, table: TableId, key: &PartitionKey) -> Option<String> {
        context::seal(&self.context, &context::key_in_force(ring), table, key)
    }
}

/// As `present`; of a table with columns and one key column, the row as JSON, without a context.
pub fn present_key(
    key: &PartitionKey,
    partition: &Partition,
    table: &Table,
    now: Timestamp,
    resolve_lww: bool,
) -> Result<Presented, PresentError> {
    if table.is_simple() {
        return present(partition, table, now, resolve_lww);
    }
    let none = nothing(Context::default());
    Ok(match row::rows(key, partition, table, now)?.pop() {
        Some(row) => Presented { found: Found::One(row), values: 1, ..none },
        None => none,
    })
}

/// The values of a simple table's key at `now`. With `resolve_lww` only the newest is shown, and the context covers all.
pub fn present(
    partition: &Partition,
    table: &Table,
    now: Timestamp,
    resolve_lww: bool,
) -> Result<Presented, PresentError> {
    match table.kind {
        TableKind::Causal => present_siblings(partition, table, now, resolve_lww),
        _ => present_row(partition, table, now),
    }
}

/// The value of an LWW table. A put writes its value and its content type, and wins or loses with both.
fn present_row(partition: &Partition, table: &Table, now: Timestamp) -> Result<Presented, PresentError> {
    let view = partition.view(now, None);
    let row = view.rows.iter().find(|(clustering, _)| *clustering == ClusteringKey::default()).map(|(_, row)| row);
    let context = context_of_register(partition, table);
    let Some(row) = row else { return Ok(nothing(context)) };
    let content_type = match table.content_type_column().and_then(|column| shown(row, &CellId::simple(column))) {
        Some(lww) => content_type_of(lww)?,
        None => None,
    };
    let Some(value) = shown(row, &CellId::simple(table.value_column())) else {
        return Ok(nothing(context));
    };
    let value = Value { value: full(&value.body), content_type, written: value.key.ts(), expires: value.exp };
    Ok(Presented { found: Found::One(value), context, values: 1, lacking: Vec::new() })
}

fn shown<'a>(row: &'a RowView, cell: &CellId) -> Option<&'a Lww> {
    row.cell(cell).and_then(|view| view.lww.as_ref())
}

fn content_type_of(lww: &Lww) -> Result<Option<String>, PresentError> {
    let text = String::from_utf8(full(&lww.body).to_vec()).map_err(|_| PresentError::ContentType)?;
    Ok((!text.is_empty()).then_some(text))
}

fn present_siblings(
    partition: &Partition,
    table: &Table,
    now: Timestamp,
    resolve_lww: bool,
) -> Result<Presented, PresentError> {
    let shown = shown_siblings(partition, table, now, resolve_lww)?;
    let mut siblings = shown.siblings.into_iter().map(open).collect::<Result<Vec<_>, _>>()?;
    // With `resolve_lww` the newest sibling stands for all, so none is missing.
    let more = if resolve_lww { 0 } else { shown.total - siblings.len() as u64 };
    let found = match siblings.len() {
        0 if more == 0 => Found::Nothing,
        1 if more == 0 => siblings.pop().map_or(Found::Nothing, |only| Found::One(only.value)),
        _ => Found::Siblings { siblings, more },
    };
    Ok(Presented { found, context: shown.context, values: shown.total, lacking: shown.lacking })
}

pub(crate) fn open(sibling: ShownSibling) -> Result<Sibling, EnvelopeError> {
    let ShownSibling { dot, written, expires, body } = sibling;
    let (content_type, value) = envelope::open(&body)?;
    Ok(Sibling { value: Value { value, content_type, written, expires }, dot })
}

/// The bytes of a shown value, whose body is always here.
fn full(body: &Body) -> bytes::Bytes {
    body.bytes().cloned().unwrap_or_default()
}

fn nothing(context: Context) -> Presented {
    Presented { found: Found::Nothing, context, values: 0, lacking: Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use kula_lattice::{Cell, Join, NewSibling, OpId};
    use kula_schema::Schema;
    use kula_types::{Actor, Key};

    fn at(micros: i64) -> Timestamp {
        Timestamp::from_micros(micros).unwrap()
    }

    fn bucket() -> std::sync::Arc<Table> {
        Schema::first().resolve("kv", "default").unwrap()
    }

    fn dot(seq: u64) -> Dot {
        Dot::new(Actor(5), 0, seq).unwrap()
    }

    /// A bucket's partition with one cell.
    fn partition(cell: Cell) -> Partition {
        Partition::of_cell(ClusteringKey::default(), CellId::simple(bucket().value_column()), cell)
    }

    fn sibling(seq: u64, hlc: i64, op_id: Option<OpId>) -> Cell {
        let body = envelope::seal("", format!("v{seq}").as_bytes());
        Cell::causal_put(&Context::default(), dot(seq), seq - 1, NewSibling { hlc: at(hlc), op_id, exp: None, body })
    }

    fn joined(cells: impl IntoIterator<Item = Cell>) -> Partition {
        let mut joined = Partition::default();
        cells.into_iter().for_each(|cell| joined.join(partition(cell)));
        joined
    }

    #[test]
    fn one_answer_shows_sixty_four_siblings_and_its_context_covers_only_those_and_their_twins() {
        let twin = |seq| (seq == 1 || seq == 2).then_some(OpId([1; 16]));
        let all = joined((1..=70).map(|seq| sibling(seq, 1, twin(seq))));
        let presented = present(&all, &bucket(), at(2), false).unwrap();
        let Found::Siblings { siblings, more } = &presented.found else { panic!("{presented:?}") };
        // 69 values: two dots are one operation, shown by the higher.
        assert_eq!((siblings.len(), *more, presented.values), (64, 5, 69));
        assert_eq!((siblings[0].dot, siblings[63].dot), (dot(2), dot(65)));
        let mut covered: Vec<u64> = presented.context.dots.iter().map(|(dot, _)| dot.seq()).collect();
        covered.sort_unstable();
        assert_eq!(covered, (1..=65).collect::<Vec<_>>());

        let newest = present(&all, &bucket(), at(2), true).unwrap();
        assert_eq!(newest.context.dots.len(), 70);
    }

    #[test]
    fn a_blind_register_is_one_more_sibling_in_its_place() {
        let register = |seq| Cell::put(Key::of(at(9), dot(seq)), None, envelope::seal("", b"blind"));
        let between = joined([sibling(1, 1, None), register(2), sibling(3, 1, None)]);
        let presented = present(&between, &bucket(), at(10), false).unwrap();
        let Found::Siblings { siblings, more: 0 } = &presented.found else { panic!("{presented:?}") };
        assert_eq!(siblings.iter().map(|sibling| sibling.dot.seq()).collect::<Vec<_>>(), [1, 2, 3]);
        assert_eq!(presented.context.lww, Some(Key::of(at(9), dot(2))));

        // A register that is not shown is not covered either.
        let last = joined((1..=64).map(|seq| sibling(seq, 1, None)).chain([register(65)]));
        let presented = present(&last, &bucket(), at(10), false).unwrap();
        assert!(matches!(presented.found, Found::Siblings { more: 1, .. }));
        assert_eq!((presented.context.lww, presented.context.dots.len()), (None, 64));

        // The newest by date, whatever kind it is.
        let Found::One(newest) = present(&between, &bucket(), at(10), true).unwrap().found else { panic!() };
        assert_eq!((newest.value, newest.written), (Bytes::from_static(b"blind"), at(9)));
    }

    #[test]
    fn what_is_no_value_is_damage_and_not_absence() {
        let value = NewSibling { hlc: at(1), op_id: None, exp: None, body: Bytes::from_static(b"\x05ab") };
        let broken = joined([Cell::causal_put(&Context::default(), dot(1), 0, value)]);
        assert_eq!(present(&broken, &bucket(), at(2), false), Err(PresentError::Envelope(EnvelopeError::Short)));
    }
}
