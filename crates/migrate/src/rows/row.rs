//! A row as its cells, and its making from the values of a `SELECT`. Pure.

use super::Shape;
use kula_values::{Native, Quoted, Type, ValueError, parts, to_literal};

const MICROS: i64 = 1_000_000;

/// The values of a primary key, or of its first columns.
pub(crate) type Key = Vec<Vec<u8>>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    pub timestamp: i64,
    /// The expiry in µs since 1970, by this machine's clock.
    pub expires: Option<i64>,
}

/// The stamp with which an `INSERT` has made a row exist by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marker {
    /// Only Kula shows markers.
    Hidden,
    Absent,
    At(Stamp),
}

impl Marker {
    pub fn of(shown: Option<Stamp>) -> Marker {
        shown.map_or(Marker::Absent, Marker::At)
    }
}

/// A whole value, an element of a collection, or a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cell {
    /// The key of a map's entry; otherwise empty.
    pub key: Vec<u8>,
    /// The position of a field; otherwise 0.
    pub field: usize,
    pub value: Vec<u8>,
    /// The timestamp and expiry; None for a counter, and where the cluster does not show them.
    pub stamp: Option<Stamp>,
}

/// A row without its static columns, or the static columns of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The values of the primary key; for the static columns those of the partition key.
    pub key: Vec<Vec<u8>>,
    /// For each of `Shape::columns`, in the order of the value.
    pub cells: Vec<Vec<Cell>>,
    /// The stamp of `Shape::empty_column`, which stands for the row itself.
    pub(crate) own_stamp: Option<Stamp>,
    pub(crate) shown_marker: Marker,
}

/// The cells of a column's value, without stamps.
pub fn cells_of(ty: &Type, value: &[u8]) -> Result<Vec<Cell>, ValueError> {
    let cell = |key: &[u8], field, value: &[u8]| Cell { key: key.to_vec(), field, value: value.to_vec(), stamp: None };
    if !ty.is_multi_cell() {
        return Ok(vec![cell(&[], 0, value)]);
    }
    let parts: Vec<Option<&[u8]>> = parts(ty, value)?.map(|part| Ok(part?.value)).collect::<Result<_, ValueError>>()?;
    Ok(match ty {
        Type::User(_) => {
            parts.iter().enumerate().filter_map(|(field, value)| Some(cell(&[], field, (*value)?))).collect()
        }
        Type::Map(..) => {
            parts.chunks(2).map(|entry| cell(entry[0].unwrap_or_default(), 0, entry[1].unwrap_or_default())).collect()
        }
        _ => parts.iter().map(|value| cell(&[], 0, value.unwrap_or_default())).collect(),
    })
}

/// The inverse of `cells_of`; None without cells.
pub fn value_of(ty: &Type, cells: &[Cell]) -> Option<Vec<u8>> {
    let first = cells.first()?;
    if !ty.is_multi_cell() {
        return Some(first.value.clone());
    }
    let length = |length: usize| i32::try_from(length).unwrap_or(i32::MAX).to_be_bytes();
    let part = |bytes: &[u8]| [&length(bytes.len()), bytes].concat();
    Some(match ty {
        Type::User(user) => {
            let field = |at| cells.iter().find(|cell| cell.field == at).map_or(vec![0xff; 4], |cell| part(&cell.value));
            (0..user.fields.len()).flat_map(field).collect()
        }
        _ => {
            let parts = cells
                .iter()
                .flat_map(|cell| [&cell.key, &cell.value].into_iter().skip(usize::from(!matches!(ty, Type::Map(..)))));
            length(cells.len()).into_iter().chain(parts.flat_map(|bytes| part(bytes))).collect()
        }
    })
}

impl Row {
    /// The static columns, if any has a value, and the row, unless the partition has none. `key` has a null for a
    /// partition without rows.
    pub fn split(
        shape: &Shape,
        key: &[Option<&[u8]>],
        mut cells: Vec<Vec<Cell>>,
        shown_marker: Marker,
    ) -> [Option<Row>; 2] {
        let key: Vec<Vec<u8>> = key.iter().map_while(|value| value.map(<[u8]>::to_vec)).collect();
        let statics = shape.columns_of(true).any(|(at, _)| !cells[at].is_empty()).then(|| {
            let mut statics = vec![Vec::new(); cells.len()];
            shape.columns_of(true).for_each(|(at, _)| std::mem::swap(&mut statics[at], &mut cells[at]));
            Row {
                key: key.iter().take(shape.partition_columns).cloned().collect(),
                cells: statics,
                own_stamp: None,
                shown_marker: Marker::Hidden,
            }
        });
        [statics, (key.len() == shape.key.len()).then_some(Row { key, cells, own_stamp: None, shown_marker })]
    }

    pub(crate) fn is_static(&self, shape: &Shape) -> bool {
        self.key.len() < shape.key.len()
    }

    pub(crate) fn stamps(&self) -> impl Iterator<Item = Stamp> {
        self.cells.iter().flatten().filter_map(|cell| cell.stamp).chain(self.own_stamp)
    }

    /// An estimate of the row's memory.
    pub(crate) fn bytes(&self) -> usize {
        let cells = self.cells.iter().flatten().map(|cell| size_of::<Cell>() + cell.key.len() + cell.value.len());
        let key = self.key.iter().map(|value| 2 * (value.len() + size_of::<Vec<u8>>()));
        cells.chain(key).sum::<usize>() + size_of::<Row>() + size_of_val(&self.cells[..])
    }
}

impl Shape {
    /// The cells of the columns that `is_selected`, in the values that were asked for at `asked`.
    pub(super) fn decode(
        &self,
        shows_times: &[bool],
        is_selected: impl Fn(&super::Column) -> bool,
        values: &[Option<&[u8]>],
        asked: i64,
    ) -> Result<Vec<Vec<Cell>>, ValueError> {
        let mut values = values.iter().copied();
        let mut next = || values.next().flatten();
        let column = |(column, shows_times): (&super::Column, &bool)| {
            if !is_selected(column) {
                return Ok(Vec::new());
            }
            let mut cells = next().map(|value| cells_of(&column.ty, value)).transpose()?.unwrap_or_default();
            if *shows_times {
                let is_list = column.ty.is_multi_cell();
                let (timestamps, ttls) = (numbers(next(), is_list), numbers(next(), is_list));
                for (position, cell) in cells.iter_mut().enumerate() {
                    let at = if matches!(column.ty, Type::User(_)) { cell.field } else { position };
                    let expires = ttls.get(at).copied().flatten().map(|ttl| asked + ttl * MICROS);
                    cell.stamp = timestamps.get(at).copied().flatten().map(|timestamp| Stamp { timestamp, expires });
                }
            }
            Ok(cells)
        };
        self.columns.iter().zip(shows_times).map(column).collect()
    }

    /// The reason why a write of this row to a table of this shape would store nothing.
    pub(crate) fn cannot_hold(&self, row: &Row) -> Option<&'static str> {
        (self.lacks_markers && row.cells.iter().all(Vec::is_empty))
            .then_some("a compact table has no row without a value")
    }

    /// A key as the condition of a `SELECT`, as in `id = 7 AND day = '2026-01-02'`.
    pub(crate) fn key_text(&self, key: &[Vec<u8>]) -> String {
        let equal = self.key.iter().zip(key);
        Vec::from_iter(equal.map(|(it, value)| format!("{} = {}", Quoted(&it.name), literal(&it.ty, value))))
            .join(" AND ")
    }
}

/// A value as a term that Cassandra takes. One without a literal, such as an empty number, is made from its bytes.
pub(crate) fn literal(ty: &Type, value: &[u8]) -> String {
    let bytes = || to_literal(&Type::BLOB, value).unwrap_or_default();
    match (ty, to_literal(ty, value)) {
        (Type::Native(Native::Ascii | Native::Blob | Native::Text), Ok(literal)) => literal,
        (_, Ok(literal)) if !value.is_empty() => literal,
        (Type::Native(native), _) => format!("blobAs{native}({})", bytes()),
        _ => bytes(),
    }
}

/// The stamp in the values of `writetime` and `ttl` of one cell.
pub(super) fn stamp_of(timestamp: Option<&[u8]>, ttl: Option<&[u8]>, asked: i64) -> Option<Stamp> {
    Some(Stamp {
        timestamp: numbers(timestamp, false)[0]?,
        expires: numbers(ttl, false)[0].map(|ttl| asked + ttl * MICROS),
    })
}

/// The numbers of `writetime` or `ttl`. Their list has nulls, which no other list has, so `parts` would refuse it.
fn numbers(value: Option<&[u8]>, is_list: bool) -> Vec<Option<i64>> {
    let number = |bytes: &[u8]| {
        let int = || bytes.try_into().ok().map(i32::from_be_bytes).map(i64::from);
        bytes.try_into().ok().map(i64::from_be_bytes).or_else(int)
    };
    if !is_list {
        return vec![value.and_then(number)];
    }
    let mut rest = value.and_then(|value| value.get(4..)).unwrap_or_default();
    let elements = std::iter::from_fn(|| {
        let (length, after) = rest.split_first_chunk()?;
        let (element, after) = after.split_at_checked(usize::try_from(i32::from_be_bytes(*length)).unwrap_or(0))?;
        rest = after;
        Some(number(element))
    });
    elements.collect()
}
