//! The cells that a `SELECT` needs of large rows: its columns, and of sets and maps perhaps only some elements. Pure.

use super::{
    inputs::{Part, RowInputs},
    scales::Scales,
};
use crate::{
    cells,
    definitions::{Column, ColumnLocation, Table},
    markers::Datum,
    term::Term,
};
use kula_lattice::{CellId, CellRange, Columns, NamedCells};
use kula_types::{ColumnId, Map};
use kula_values::Type;
use std::borrow::Cow;

#[derive(Clone, Debug)]
pub(super) struct Needed {
    whole: Columns,
    elements: Vec<Elements>,
}

/// The elements of a set or a map from one key through another.
#[derive(Clone, Debug)]
struct Elements {
    column: ColumnId,
    key: Type,
    bounds: Bounds,
}

/// A bound without a term, or whose term is neither a constant nor a marker with a value, is the collection's end.
type Bounds = [Option<Term>; 2];

fn id_of(column: &Column) -> Option<ColumnId> {
    match column.location {
        ColumnLocation::Regular(id) | ColumnLocation::Static(id) => Some(id),
        ColumnLocation::PartitionKey(_) | ColumnLocation::Clustering(_) | ColumnLocation::ContentType => None,
    }
}

impl Needed {
    /// `terms` are all that are computed from the inputs, and `is_tested` tells the inputs of filters. None if rows are read whole.
    pub fn of<'a>(
        table: &Table,
        inputs: &RowInputs,
        terms: impl Iterator<Item = &'a Term>,
        is_tested: impl Fn(usize) -> bool,
    ) -> Option<Needed> {
        // The bounds of each use of an input; None for a use of the whole value.
        let mut uses: Map<usize, Vec<Option<Bounds>>> = Map::default();
        let mut note = |input, keys: Option<[Option<&Term>; 2]>| {
            uses.entry(input).or_default().push(keys.map(|keys| keys.map(Option::<&Term>::cloned)));
        };
        terms.for_each(|term| term.visit_inputs(&mut note));
        let (mut whole, mut elements) = (Vec::new(), Vec::new());
        for (position, at, part) in inputs.sources() {
            let (column, scales) = (&table.columns[at], part.map_or_else(|| Scales::of(table, at), |_| None));
            match scales {
                // A narrowed row with the scales of its key would seem to be complete, and they cannot tell whether it exists.
                Some(Scales::Clustering(_)) => return None,
                Some(Scales::Collection(id)) => whole.push(id),
                Some(Scales::KeyCell | Scales::TableKey(_)) | None => {}
            }
            let Some(id) = id_of(column) else { continue };
            let bounds: Option<Vec<Bounds>> = match part {
                Some(Part::Element(key)) => Some(vec![[Some((**key).clone()), Some((**key).clone())]]),
                Some(Part::Slice(bounds, _)) => Some(vec![(**bounds).clone()]),
                Some(Part::Whole | Part::Field(_) | Part::Marker) => None,
                None if is_tested(position) || scales.is_some() => None,
                None => uses.remove(&position).and_then(|uses| uses.into_iter().collect()),
            };
            match (&column.ty, bounds) {
                (Type::Set(key) | Type::Map(key, _), Some(bounds)) => {
                    elements.extend(bounds.into_iter().map(|bounds| Elements {
                        column: id,
                        key: (**key).clone(),
                        bounds,
                    }));
                }
                _ => whole.push(id),
            }
        }
        let whole = Columns::from(NamedCells::new(whole.into_iter().map(CellRange::column).collect()));
        table.columns.iter().filter_map(id_of).any(|id| !whole.contains(id)).then_some(Needed { whole, elements })
    }

    /// The cells for a request with these values.
    pub fn columns(&self, bound: &[Datum]) -> Cow<'_, Columns> {
        if self.elements.is_empty() {
            return Cow::Borrowed(&self.whole);
        }
        let range = |Elements { column, key, bounds }: &Elements| {
            let [first, last_path] =
                bounds.each_ref().map(|term| cells::key_path(key, term.as_ref()?.given(bound)?).ok());
            CellRange { first: CellId::element(*column, first.unwrap_or_default()), last_path }
        };
        let ranges = self.whole.named().ranges.iter().cloned().chain(self.elements.iter().map(range));
        Cow::Owned(NamedCells::new(ranges.collect()).into())
    }
}
