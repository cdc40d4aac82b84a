//! The right side of a relation after `WHERE`: the values that a column may have, or several columns together.

use crate::{
    definitions::{Column, ColumnLocation, Table},
    limits::{KEYS_BYTES_MAX, KEYS_MAX},
    markers::Datum,
    refusal::{Reason, Refusal},
    syntax::{self, Left, Name, Relation, TermKind},
    term::{Context, Label, Preparer, Term},
};
use bytes::Bytes;
use kula_values::{Type, ValueError, parts};
use std::{ops::Bound, sync::Arc};

/// The terms after `=`, after `IN`, or of a bound.
#[derive(Clone, Debug)]
pub(crate) struct Condition {
    /// The columns, for errors.
    name: Arc<str>,
    pub columns: usize,
    /// Whether each value is a tuple: for several columns, and for the marker of `(a) = ?`.
    is_tuple: bool,
    is_of_key: bool,
    terms: Vec<Term>,
    /// `IN ?`: the only term is the list of the values.
    is_list: bool,
}

impl Condition {
    pub fn equal(column: &Column, term: Term) -> Condition {
        let is_of_key = column.location.is_key();
        Condition {
            name: Arc::clone(&column.name),
            columns: 1,
            is_tuple: false,
            is_of_key,
            terms: vec![term],
            is_list: false,
        }
    }

    /// The right side of a relation, for these columns.
    pub fn of_relation(
        preparer: &mut Preparer,
        columns: &[Column],
        names: &[Name],
        relation: &Relation,
    ) -> Result<Condition, Refusal> {
        let right = &relation.right;
        let refused = |error| Refusal::at(right.at, error);
        let is_list = relation.operator.takes_list() && !matches!(right.kind, TermKind::Tuple(_));
        let values = values_of(relation);
        let has_brackets =
            matches!((&relation.left, columns[0].location), (Left::Columns(_), ColumnLocation::Clustering(_)));
        let is_tuple =
            columns.len() > 1 || (has_brackets && values.iter().any(|term| matches!(term.kind, TermKind::Marker(_))));
        let ty = match is_tuple {
            true => Type::tuple(columns.iter().map(|column| column.ty.clone())).map_err(refused)?,
            false => columns[0].ty.clone(),
        };
        let name = if let [column] = columns { Arc::clone(&column.name) } else { shown(names).into() };
        let joined = || columns.iter().map(|column| &*column.name).collect::<Vec<_>>().join(",");
        let of_marker: Arc<str> = match (is_tuple, is_list) {
            (false, _) => Arc::clone(&name),
            (true, true) => joined().into(),
            (true, false) => format!("({})", joined()).into(),
        };
        let label = Label::Column(&of_marker);
        let terms = match is_list {
            true => vec![preparer.term(right, &Label::In(&label), &Type::list(ty.freeze()).map_err(refused)?)?],
            false => values
                .iter()
                .map(|term| preparer.term(if is_tuple { term } else { value_in(term, relation) }, &label, &ty))
                .collect::<Result<_, _>>()?,
        };
        if is_tuple {
            name_markers(preparer, columns, values);
        }
        let is_of_key = columns.iter().all(|column| column.location.is_key());
        Ok(Condition { name, columns: columns.len(), is_tuple, is_of_key, terms, is_list })
    }

    /// Whether each request gives exactly one value.
    pub fn is_single(&self) -> bool {
        self.terms.len() == 1 && !self.is_list
    }

    pub fn is_repeatable(&self) -> bool {
        self.terms.iter().all(Term::is_repeatable)
    }

    /// Replaces each term by its present value.
    pub fn fix(&mut self, context: Context) -> Result<(), Refusal> {
        for term in &mut self.terms {
            *term = Term::constant(term.ty.clone(), term.evaluate(context)?);
        }
        Ok(())
    }

    /// The value of a condition on one column that `is_single`.
    pub fn only_value(&self, context: Context) -> Result<Bytes, Refusal> {
        self.value_of(&self.terms[0], context)
    }

    /// Whether each request gives exactly one value, for one column.
    pub fn has_only_value(&self) -> bool {
        !self.is_tuple && self.is_single()
    }

    /// As `only_value`, if there is one that needs no evaluation.
    #[inline]
    pub fn given<'a>(&'a self, bound: &'a [Datum]) -> Option<&'a [u8]> {
        self.terms.first().filter(|_| self.has_only_value())?.given(bound).map(|value| &value[..])
    }

    /// The values that the columns may have together, each with as many parts as there are columns.
    pub fn values(&self, context: Context) -> Result<Vec<Vec<Bytes>>, Refusal> {
        let value_error = |error| Refusal::from(Reason::Value { name: self.name.to_string(), error });
        let (mut values, mut bytes) = (Vec::with_capacity(self.terms.len()), 0);
        for term in &self.terms {
            let value = self.value_of(term, context)?;
            // A marker may be named many times.
            bytes += value.len();
            check_bytes(bytes)?;
            match self.is_list {
                true => {
                    for part in parts(&term.ty, &value).map_err(value_error)? {
                        let part = part.map_err(value_error)?;
                        check_count(values.len() + 1)?;
                        values.push(self.split(part.ty, &value.slice_ref(part.value.unwrap_or_default()))?);
                    }
                }
                false => values.push(self.split(&term.ty, &value)?),
            }
        }
        Ok(values)
    }

    fn value_of(&self, term: &Term, context: Context) -> Result<Bytes, Refusal> {
        let rule = match (term.evaluate(context)?, self.is_of_key) {
            (Datum::Value(value), _) => return Ok(value),
            (Datum::Null, true) => "is a part of the key and cannot be null",
            (Datum::Unset, true) => "is a part of the key and cannot be unset",
            (Datum::Null | Datum::Unset, false) => NEEDS_VALUE,
        };
        Err(Reason::rule(&*self.name, rule).into())
    }

    fn split(&self, ty: &Type, value: &Bytes) -> Result<Vec<Bytes>, Refusal> {
        if !self.is_tuple {
            return Ok(vec![value.clone()]);
        }
        let value_error = |error| Refusal::from(Reason::Value { name: self.name.to_string(), error });
        let part = |part: Result<kula_values::Part, ValueError>| match part.map_err(value_error)?.value {
            Some(part) => Ok(value.slice_ref(part)),
            None => Err(Reason::rule(&*self.name, "are parts of the key and cannot be null or left out").into()),
        };
        parts(ty, value).map_err(value_error)?.map(part).collect()
    }
}

/// The columns on the left side of a relation.
pub(crate) struct NamedColumns {
    /// Position of the first one in `Table::columns`.
    pub first: usize,
    /// Whether all are clustering columns that follow each other in the key.
    pub are_clustering_in_order: bool,
}

impl NamedColumns {
    /// `names` has at least one. An unknown name is refused.
    pub fn find(table: &Table, names: &[Name]) -> Result<NamedColumns, Refusal> {
        let mut found = NamedColumns { first: 0, are_clustering_in_order: true };
        for (index, name) in names.iter().enumerate() {
            let position = table.find(name)?;
            if index == 0 {
                found.first = position;
            }
            let is_clustering = matches!(table.columns[position].location, ColumnLocation::Clustering(_));
            found.are_clustering_in_order &= is_clustering && position == found.first + index;
        }
        Ok(found)
    }
}

/// The terms on the right side of a relation: those after `IN`, or the only one.
fn values_of<'r, 's>(relation: &'r Relation<'s>) -> &'r [syntax::Term<'s>] {
    match &relation.right.kind {
        TermKind::Tuple(terms) if relation.operator.takes_list() => terms,
        _ => std::slice::from_ref(&relation.right),
    }
}

/// Names the markers of `(a, b) > (?, ?)` after their columns, as Cassandra does.
fn name_markers(preparer: &mut Preparer, columns: &[Column], tuples: &[syntax::Term]) {
    for tuple in tuples {
        let TermKind::Tuple(parts) = &tuple.kind else { continue };
        for (part, column) in parts.iter().zip(columns) {
            let is_of_column = |ty: &syntax::Type| ty.to_string() == column.ty.to_string();
            let part = if let TermKind::TypeHint(hint) = &part.kind
                && is_of_column(&hint.ty)
            {
                &hint.term
            } else {
                part
            };
            if let TermKind::Marker(marker) = &part.kind {
                preparer.markers.define(marker, || Arc::clone(&column.name), &column.ty);
            }
        }
    }
}

/// The value without the brackets of `(a) > (1)`, which would be taken for those of a column that is a tuple.
fn value_in<'t, 's>(term: &'t syntax::Term<'s>, relation: &Relation) -> &'t syntax::Term<'s> {
    match (&relation.left, &term.kind) {
        (Left::Columns(names), TermKind::Tuple(parts)) if names.len() == 1 && parts.len() == 1 => &parts[0],
        _ => term,
    }
}

/// The rule for the right side of a filter.
pub(crate) const NEEDS_VALUE: &str = "is compared with a value, which cannot be null or unset";

/// The markers that are the columns of the partition key; empty if the key is not made of markers alone.
pub(crate) fn key_markers(partition: &[Condition]) -> Vec<u16> {
    let marker = |condition: &Condition| condition.is_single().then(|| condition.terms[0].marker_number()).flatten();
    partition.iter().map(marker).collect::<Option<_>>().unwrap_or_default()
}

pub(crate) fn in_key(error: ValueError) -> Refusal {
    Reason::Value { name: "the key".into(), error }.into()
}

/// The values of a bound.
pub(crate) fn edge(bound: &Bound<Box<Condition>>, context: Context) -> Result<Bound<Vec<Bytes>>, Refusal> {
    // A bound has one term, which is no list.
    let values = |condition: &Condition| Ok::<_, Refusal>(condition.values(context)?.swap_remove(0));
    Ok(match bound {
        Bound::Included(condition) => Bound::Included(values(condition)?),
        Bound::Excluded(condition) => Bound::Excluded(values(condition)?),
        Bound::Unbounded => Bound::Unbounded,
    })
}

/// The values that `!=` and `NOT IN` exclude.
pub(crate) fn excluded(conditions: &[Condition], context: Context) -> Result<Vec<Vec<Bytes>>, Refusal> {
    let (mut all, mut bytes) = (Vec::new(), 0);
    for condition in conditions {
        let values = condition.values(context)?;
        bytes += values.iter().flatten().map(Bytes::len).sum::<usize>();
        all.extend(values);
        check_count(all.len())?;
        check_bytes(bytes)?;
    }
    Ok(all)
}

/// Number of columns that conditions are about.
pub(crate) fn width(conditions: &[Condition]) -> usize {
    conditions.iter().map(|condition| condition.columns).sum()
}

/// Every combination of the values that the conditions allow.
pub(crate) fn combinations(conditions: &[Condition], context: Context) -> Result<Vec<Vec<Bytes>>, Refusal> {
    if conditions.iter().all(Condition::has_only_value) {
        let mut bytes = 0;
        let value = |condition: &Condition| {
            let value = condition.only_value(context)?;
            bytes += value.len();
            check_bytes(bytes).map(|()| value)
        };
        return Ok(vec![conditions.iter().map(value).collect::<Result<_, _>>()?]);
    }
    let mut combinations: Vec<Vec<Bytes>> = vec![Vec::new()];
    for (at, condition) in conditions.iter().enumerate() {
        let values = condition.values(context)?;
        check_count(combinations.len().saturating_mul(values.len()))?;
        let bytes = |all: &[Vec<Bytes>]| all.iter().flatten().map(Bytes::len).sum::<usize>();
        check_bytes(bytes(&combinations) * values.len() + bytes(&values) * combinations.len())?;
        let longer = |start: &Vec<Bytes>| {
            values.iter().map(|values| start.iter().chain(values).cloned().collect()).collect::<Vec<Vec<Bytes>>>()
        };
        combinations = if at == 0 { values } else { combinations.iter().flat_map(longer).collect() };
    }
    Ok(combinations)
}

pub(crate) fn check_count(found: usize) -> Result<(), Refusal> {
    match found {
        ..=KEYS_MAX => Ok(()),
        _ => Err(Reason::TooMany { what: "combinations of the values after IN", max: KEYS_MAX, found }.into()),
    }
}

pub(crate) fn check_bytes(found: usize) -> Result<(), Refusal> {
    match found {
        ..=KEYS_BYTES_MAX => Ok(()),
        _ => Err(Reason::TooMany { what: "bytes of the values after WHERE", max: KEYS_BYTES_MAX, found }.into()),
    }
}

/// The left side of a relation, as errors name it.
pub(crate) fn shown(names: &[Name]) -> String {
    match names {
        [name] => name.to_string(),
        names => format!("({})", names.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")),
    }
}
