//! Conditions that are tested on rows after they were read. A null passes none.
//!
//! The rows are the join of their owners' states, so a filter never sees the old row of a single owner.

use super::{
    access,
    inputs::RowInputs,
    relations::{Restriction, Test},
};
use crate::{
    condition::{Condition, NEEDS_VALUE, check_count, edge},
    definitions::{ColumnLocation, Table},
    markers::Datum,
    refusal::{Reason, Refusal},
    term::{Context, Term},
};
use bytes::Bytes;
use kula_index::{Analyzer, Index, IndexQuery};
use kula_lattice::codec::ShownCells;
use kula_types::{ColumnId, Timestamp};
use kula_values::{Type, compare, parts};
use std::{cmp::Ordering, ops::Bound, sync::Arc};

#[derive(Clone, Debug)]
pub(super) struct Filter {
    /// The first column, for errors.
    pub name: Arc<str>,
    /// Position among the inputs, and type, of each column.
    columns: Vec<(usize, Type)>,
    /// The only column, if its value is one cell of a row.
    cell: Option<ColumnId>,
    test: Test,
    /// The form in which texts are compared, by the column's index.
    analyzer: Analyzer,
}

/// A filter with the values of one request.
#[derive(Debug)]
pub(super) struct BoundFilter<'a> {
    columns: &'a [(usize, Type)],
    cell: Option<ColumnId>,
    /// Its values have passed the analyzer.
    test: BoundTest,
    analyzer: Analyzer,
}

#[derive(Debug)]
enum BoundTest {
    /// Sorted.
    OneOf(Vec<Vec<Bytes>>),
    Between(Bound<Vec<Bytes>>, Bound<Vec<Bytes>>),
    Has {
        key: Option<Bytes>,
        value: Option<Bytes>,
    },
    Prefix(Bytes),
    Suffix(Bytes),
    Infix(Bytes),
    /// Sorted.
    NoneOf(Vec<Vec<Bytes>>),
    Lacks {
        key: Option<Bytes>,
        value: Option<Bytes>,
    },
}

impl Filter {
    /// Adds the columns to `inputs`.
    pub fn new(table: &Table, restriction: Restriction, inputs: &mut RowInputs) -> Filter {
        let (analyzer, Restriction { columns, test, .. }) = (access::analyzer(table, &restriction), restriction);
        let first = &table.columns[columns.start];
        let cell = match first.location {
            ColumnLocation::Regular(id) if columns.len() == 1 && !first.ty.is_multi_cell() => Some(id),
            _ => None,
        };
        let columns = columns.map(|column| (inputs.value(table, column), table.columns[column].ty.clone()));
        Filter { name: first.name.clone(), columns: columns.collect(), cell, test, analyzer }
    }

    /// Whether the condition is an `IN` that may name several values.
    pub fn is_list(&self) -> bool {
        matches!(&self.test, Test::OneOf(condition) if !condition.is_single())
    }

    /// Whether the condition is about the input at this position.
    pub fn tests(&self, input: usize) -> bool {
        self.columns.iter().any(|(position, _)| *position == input)
    }

    pub fn bind(&self, context: Context) -> Result<BoundFilter<'_>, Refusal> {
        let (mut test, analyzer) = (self.bound_test(context)?, self.analyzer);
        let analyze = |value: &mut Bytes| *value = analyzer.apply(value).into_owned().into();
        match &mut test {
            _ if analyzer.is_identity() => {}
            BoundTest::OneOf(values) => values.iter_mut().flatten().for_each(analyze),
            BoundTest::Has { key, value } => key.iter_mut().chain(value).for_each(analyze),
            BoundTest::Prefix(part) | BoundTest::Suffix(part) | BoundTest::Infix(part) => analyze(part),
            BoundTest::Between(..) | BoundTest::NoneOf(_) | BoundTest::Lacks { .. } => {}
        }
        Ok(BoundFilter { columns: &self.columns, cell: self.cell, test, analyzer })
    }

    fn bound_test(&self, context: Context) -> Result<BoundTest, Refusal> {
        let value = |term: &Term| match term.evaluate(context)? {
            Datum::Value(value) => Ok(value),
            Datum::Null | Datum::Unset => Err(Refusal::from(Reason::rule(&*self.name, NEEDS_VALUE))),
        };
        let sorted = |condition: &Condition| {
            let mut values = condition.values(context)?;
            check_count(values.len())?;
            values.sort_by(|a, b| compare_all(self.columns.iter().map(|(_, ty)| ty), a, b));
            Ok::<_, Refusal>(values)
        };
        let given = |term: &Option<Box<Term>>| term.as_deref().map(value).transpose();
        Ok(match &self.test {
            Test::OneOf(condition) => BoundTest::OneOf(sorted(condition)?),
            Test::NoneOf(condition) => BoundTest::NoneOf(sorted(condition)?),
            Test::From(bound) => BoundTest::Between(edge(bound, context)?, Bound::Unbounded),
            Test::To(bound) => BoundTest::Between(Bound::Unbounded, edge(bound, context)?),
            Test::Has { key, value } => BoundTest::Has { key: given(key)?, value: given(value)? },
            Test::Lacks { key, value } => BoundTest::Lacks { key: given(key)?, value: given(value)? },
            Test::Like { pattern, needs_prefix } => like(value(pattern)?, *needs_prefix)?,
        })
    }
}

/// The test of a pattern, in which `%` has a meaning only at either end.
fn like(pattern: Bytes, needs_prefix: bool) -> Result<BoundTest, Reason> {
    let part = |part: &[u8]| pattern.slice_ref(part);
    Ok(match &pattern[..] {
        [] | [b'%'] | [b'%', b'%'] => {
            return Err(Reason::rule("LIKE", "takes a pattern with some text, such as 'ab%'"));
        }
        [b'%', ..] if needs_prefix => {
            return Err(Reason::rule(
                "a pattern that begins with %",
                "is not served by an index, and needs ALLOW FILTERING",
            ));
        }
        [b'%', infix @ .., b'%'] => BoundTest::Infix(part(infix)),
        [b'%', suffix @ ..] => BoundTest::Suffix(part(suffix)),
        [prefix @ .., b'%'] => BoundTest::Prefix(part(prefix)),
        whole => BoundTest::OneOf(vec![vec![part(whole)]]),
    })
}

/// The search of an index for the rows that may pass a filter on its column, or a lower and an upper bound.
pub(super) fn search_for(index: &Index, filters: &[Filter], context: Context) -> Result<IndexQuery, Refusal> {
    let (mut from, mut to) = (Bound::Unbounded, Bound::Unbounded);
    for filter in filters {
        match filter.bound_test(context)? {
            BoundTest::Between(Bound::Unbounded, upper) => to = upper,
            BoundTest::Between(lower, _) => from = lower,
            BoundTest::OneOf(values) => return Ok(index.query_one_of(values.iter().flatten().map(|value| &value[..]))),
            BoundTest::Has { key: Some(key), value: Some(value) } => return Ok(index.query_entry(&key, &value)),
            BoundTest::Has { key, value } => {
                return Ok(index.query_one_of(key.iter().chain(&value).map(|value| &value[..])));
            }
            BoundTest::Prefix(prefix) => return Ok(index.query_prefix(&prefix)),
            // A marker can bring such a pattern to a plan that has chosen the index.
            BoundTest::Suffix(_) | BoundTest::Infix(_) => return Ok(index.query_prefix(&[])),
            BoundTest::NoneOf(_) | BoundTest::Lacks { .. } => unreachable!("no index serves a negation"),
        }
    }
    Ok(index.query_between(from.as_ref().map(|values| &values[0][..]), to.as_ref().map(|values| &values[0][..])))
}

impl BoundFilter<'_> {
    pub fn passes(&self, inputs: &[Option<Bytes>]) -> bool {
        if self.columns.iter().any(|(position, _)| inputs[*position].is_none()) {
            return false;
        }
        self.holds_for(|| self.columns.iter().filter_map(|(position, _)| inputs[*position].as_deref()))
    }

    /// Whether an encoded row is known to fail before any of its inputs is taken, which costs a reference count each.
    #[inline]
    pub fn rejects_encoded(&self, row: &[u8], visible_at: Timestamp) -> bool {
        self.cell.is_some_and(|id| {
            let cell =
                ShownCells::open(row, visible_at).find(|cell| cell.column >= id).filter(|cell| cell.column == id);
            cell.is_none_or(|cell| match &self.test {
                BoundTest::OneOf(values) if values.len() == 1 && self.analyzer.is_identity() => {
                    compare(&self.columns[0].1, cell.body, &values[0][0]).is_ne()
                }
                _ => !self.holds_for(|| std::iter::once(cell.body)),
            })
        })
    }

    /// `row` gives the value of each column.
    fn holds_for<'v, Values: Iterator<Item = &'v [u8]>>(&self, row: impl Fn() -> Values) -> bool {
        let order = |values: &Vec<Bytes>| compare_all(self.columns.iter().map(|(_, ty)| ty), row(), values);
        let is_on_side = |bound: &Bound<Vec<Bytes>>, side: Ordering| match bound {
            Bound::Included(values) => order(values) != side.reverse(),
            Bound::Excluded(values) => order(values) == side,
            Bound::Unbounded => true,
        };
        match &self.test {
            BoundTest::OneOf(values) if !self.analyzer.is_identity() => {
                row().all(|text| *self.analyzer.apply(text) == values[0][0])
            }
            BoundTest::Prefix(prefix) => row().all(|text| self.analyzer.apply(text).starts_with(prefix)),
            BoundTest::Suffix(suffix) => row().all(|text| self.analyzer.apply(text).ends_with(suffix)),
            BoundTest::Infix(infix) => {
                let (infix, text) = (String::from_utf8_lossy(infix), |text| self.analyzer.apply(text));
                row().all(|value| String::from_utf8_lossy(&text(value)).contains(&*infix))
            }
            BoundTest::NoneOf(values) => values.binary_search_by(|values| order(values).reverse()).is_err(),
            BoundTest::Lacks { key, value } => row().all(|collection| {
                let has = |value| has(&self.columns[0].1, collection, (key, value), self.analyzer);
                !has(value) && (key.is_none() || value.is_none() || has(&None))
            }),
            BoundTest::OneOf(values) => values.binary_search_by(|values| order(values).reverse()).is_ok(),
            BoundTest::Between(from, to) => is_on_side(from, Ordering::Greater) && is_on_side(to, Ordering::Less),
            BoundTest::Has { key, value } => {
                row().all(|collection| has(&self.columns[0].1, collection, (key, value), self.analyzer))
            }
        }
    }
}

/// Compares the values of several columns as a tuple.
pub(super) fn compare_all<'t>(
    types: impl Iterator<Item = &'t Type>,
    a: impl IntoIterator<Item = impl AsRef<[u8]>>,
    b: impl IntoIterator<Item = impl AsRef<[u8]>>,
) -> Ordering {
    let mut orders = types.zip(a.into_iter().zip(b)).map(|(ty, (a, b))| compare(ty, a.as_ref(), b.as_ref()));
    orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
}

/// Whether a collection has an element with this key and this value. None matches any.
fn has(ty: &Type, collection: &[u8], (key, value): (&Option<Bytes>, &Option<Bytes>), analyzer: Analyzer) -> bool {
    let is = |part: kula_values::Part, wanted: &Option<Bytes>| {
        wanted.as_ref().is_none_or(|wanted| {
            part.value.is_some_and(|value| compare(part.ty, &analyzer.apply(value), wanted).is_eq())
        })
    };
    let mut parts = parts(ty, collection).into_iter().flatten().map_while(Result::ok);
    match ty.thawed() {
        Type::Map(..) => {
            let mut entries = std::iter::from_fn(|| parts.next().zip(parts.next()));
            entries.any(|(its_key, its_value)| is(its_key, key) && is(its_value, value))
        }
        _ => parts.any(|element| is(element, value)),
    }
}
