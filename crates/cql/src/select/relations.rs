//! The relations after the `WHERE` of a `SELECT`, each checked against its columns and against the other relations.

use crate::{
    condition::{Condition, NamedColumns, shown},
    definitions::{Column, Table},
    refusal::{Reason, Refusal},
    syntax::{Left, Name, Offset, Operator, Relation, Select},
    term::{Label, Preparer, Term},
};
use kula_values::{Native, Type};
use std::{
    ops::{Bound, Range},
    slice,
};

/// A relation on columns.
#[derive(Clone, Debug)]
pub(super) struct Restriction {
    /// Positions in `Table::columns`. Several are clustering columns in their order.
    pub columns: Range<usize>,
    pub test: Test,
    pub at: Offset,
}

#[derive(Clone, Debug)]
pub(super) enum Test {
    /// `=` and `IN`.
    OneOf(Condition),
    /// `>` and `>=`; never unbounded.
    From(Bound<Box<Condition>>),
    /// `<` and `<=`; never unbounded.
    To(Bound<Box<Condition>>),
    /// `CONTAINS`, `CONTAINS KEY`, and `map[key] =`: an element with this key, this value, or both.
    Has { key: Option<Box<Term>>, value: Option<Box<Term>> },
    /// `LIKE`. `needs_prefix`: an index frees it from `ALLOW FILTERING`, which a pattern that begins with `%` needs.
    Like { pattern: Box<Term>, needs_prefix: bool },
    /// `!=` and `NOT IN`.
    NoneOf(Condition),
    /// `NOT CONTAINS`, `NOT CONTAINS KEY`, and `map[key] !=`, for which the map has the key with another value.
    Lacks { key: Option<Box<Term>>, value: Option<Box<Term>> },
}

/// The bounds of `token(..)`.
#[derive(Clone, Debug)]
pub(super) struct Tokens {
    pub from: Bound<Box<Term>>,
    pub to: Bound<Box<Term>>,
}

#[derive(Debug)]
pub(super) struct Relations {
    /// By their first column.
    pub restrictions: Vec<Restriction>,
    pub tokens: Tokens,
}

/// Relations of one statement. Each is compared with all others, and tested for each row.
const RELATIONS_MAX: usize = 1_000;

const ONLY_BOUNDS: &str = "takes only =, <, <=, >, >= and BETWEEN";
const MORE_THAN_ONE: &str = "has conditions that exclude or repeat each other";

impl Relations {
    pub fn check(preparer: &mut Preparer, select: &Select) -> Result<Relations, Refusal> {
        let relations = &*Relation::without_between(&select.relations);
        if relations.len() > RELATIONS_MAX {
            let found = relations.len();
            return Err(Reason::TooMany { what: "conditions after WHERE", max: RELATIONS_MAX, found }.into());
        }
        let tokens = Tokens { from: Bound::Unbounded, to: Bound::Unbounded };
        let mut checked = Relations { restrictions: Vec::with_capacity(relations.len()), tokens };
        for relation in relations {
            match &relation.left {
                Left::Column(name) | Left::Element(name, _) => checked.add(preparer, slice::from_ref(name), relation),
                Left::Columns(names) => checked.add(preparer, names, relation),
                Left::Token(names, at) => checked.tokens.add(preparer, names, relation).map_err(|no| no.or_at(*at)),
                Left::Index(_) => {
                    Err(Refusal::at(relation.right.at, Reason::NotThere { feature: "expressions of custom indexes" }))
                }
                Left::Field(name, _) => Err(Refusal::at(name.at, Reason::rule("a field", "cannot stand after WHERE"))),
            }?;
        }
        for Restriction { test, .. } in checked.restrictions.iter_mut().filter(|_| select.allow_filtering) {
            if let Test::Like { needs_prefix, .. } = test {
                *needs_prefix = false;
            }
        }
        checked.restrictions.sort_by_key(|restriction| restriction.columns.start);
        Ok(checked)
    }

    fn add(&mut self, preparer: &mut Preparer, names: &[Name], relation: &Relation) -> Result<(), Refusal> {
        let table = preparer.table;
        let Some(Name { at, .. }) = names.first() else { return Ok(()) };
        let fault = |rule| Err(Refusal::at(*at, Reason::rule(shown(names), rule)));
        let named = NamedColumns::find(table, names)?;
        if matches!(relation.left, Left::Columns(_)) && !named.are_clustering_in_order {
            return fault("are not columns of the clustering key in its order");
        }
        let range = named.first..named.first + names.len();
        let test =
            test(preparer, &table.columns[range.clone()], names, relation).map_err(|refusal| refusal.or_at(*at))?;
        let restriction = Restriction { columns: range, test, at: *at };
        if !self.restrictions.iter().all(|other| other.goes_with(&restriction)) {
            return fault(MORE_THAN_ONE);
        }
        self.restrictions.push(restriction);
        Ok(())
    }
}

impl Restriction {
    /// Whether the condition leaves a column one value.
    pub fn fixes(&self, column: usize) -> bool {
        self.columns.contains(&column) && matches!(&self.test, Test::OneOf(condition) if condition.is_single())
    }

    /// A column takes one `=` or `IN`, or any number of other conditions, among them one lower and one upper bound.
    fn goes_with(&self, other: &Restriction) -> bool {
        let are_apart = self.columns.end <= other.columns.start || other.columns.end <= self.columns.start;
        are_apart
            || match (&self.test, &other.test) {
                (Test::Has { .. } | Test::Lacks { .. }, Test::Has { .. } | Test::Lacks { .. }) => true,
                (Test::OneOf(_) | Test::Has { .. } | Test::Lacks { .. }, _)
                | (_, Test::OneOf(_) | Test::Has { .. } | Test::Lacks { .. })
                | (Test::From(_), Test::From(_))
                | (Test::To(_), Test::To(_)) => false,
                _ => self.columns.start == other.columns.start,
            }
    }
}

fn test(preparer: &mut Preparer, columns: &[Column], names: &[Name], relation: &Relation) -> Result<Test, Refusal> {
    let fault = |rule| Err(Reason::rule(shown(names), rule).into());
    let is_of_element = matches!(relation.left, Left::Element(..));
    let is_search = matches!(
        relation.operator,
        Operator::Contains | Operator::ContainsKey | Operator::NotContains | Operator::NotContainsKey
    );
    let is_comparison =
        !is_search && !matches!(relation.operator, Operator::Like | Operator::Matches | Operator::IsNotNull);
    let bound = match relation.operator {
        _ if !is_comparison && !matches!(relation.left, Left::Column(_)) => {
            return Err(Reason::form(shown(names), "can only be compared here, as by = or <").into());
        }
        Operator::In | Operator::NotIn if is_of_element => {
            return Err(Reason::form(format!("{}[..]", shown(names)), "takes no IN").into());
        }
        Operator::Like if matches!(columns[0].ty, Type::Native(Native::Text | Native::Ascii)) => {
            let pattern = preparer.term(&relation.right, &Label::Column(&columns[0].name), &columns[0].ty)?.into();
            return Ok(Test::Like { pattern, needs_prefix: has_index(preparer.table, &columns[0]) });
        }
        Operator::Like | Operator::Matches => return fault("takes no LIKE, which needs a column of text"),
        Operator::IsNotNull => return fault("takes IS NOT NULL only in the definition of a view"),
        Operator::Between => unreachable!("BETWEEN has become two bounds"),
        Operator::Contains | Operator::ContainsKey | Operator::NotContains | Operator::NotContainsKey => {
            return element_test(preparer, &columns[0], relation);
        }
        _ if is_of_element => return element_test(preparer, &columns[0], relation),
        _ if columns[0].ty.is_multi_cell() => return fault("is not frozen, and cannot be compared as a whole"),
        Operator::Equal | Operator::In => {
            return Condition::of_relation(preparer, columns, names, relation).map(Test::OneOf);
        }
        Operator::NotEqual | Operator::NotIn => {
            return Condition::of_relation(preparer, columns, names, relation).map(Test::NoneOf);
        }
        _ if !columns[0].ty.is_ordered() && !columns[0].ty.is_counter() => return fault("has values without an order"),
        Operator::Greater | Operator::Less => Bound::Excluded,
        Operator::GreaterOrEqual | Operator::LessOrEqual => Bound::Included,
    };
    let bound = bound(Box::new(Condition::of_relation(preparer, columns, names, relation)?));
    let is_lower = matches!(relation.operator, Operator::Greater | Operator::GreaterOrEqual);
    Ok(if is_lower { Test::From(bound) } else { Test::To(bound) })
}

fn has_index(table: &Table, column: &Column) -> bool {
    table.indexes.iter().any(|of| table.columns[of.column] == *column)
}

fn element_test(preparer: &mut Preparer, column: &Column, relation: &Relation) -> Result<Test, Refusal> {
    let name = Label::Column(&column.name);
    let (key_label, value_label) = (Label::Key(&name), Label::Value(&name));
    let mut term = |term, label, ty: &Type| preparer.term(term, label, ty).map(Box::new).map(Some);
    let right = &relation.right;
    let operator = match relation.operator {
        Operator::NotContains => Operator::Contains,
        Operator::NotContainsKey => Operator::ContainsKey,
        Operator::NotEqual => Operator::Equal,
        other => other,
    };
    let test =
        |key, value| if operator == relation.operator { Test::Has { key, value } } else { Test::Lacks { key, value } };
    match (&relation.left, operator, column.ty.thawed()) {
        (Left::Column(_), Operator::Contains, Type::List(value) | Type::Set(value) | Type::Map(_, value)) => {
            Ok(test(None, term(right, &value_label, value)?))
        }
        (Left::Column(_), Operator::ContainsKey, Type::Map(key, _)) => Ok(test(term(right, &key_label, key)?, None)),
        (Left::Element(_, chosen), Operator::Equal, Type::Map(key, value)) if column.ty.is_multi_cell() => {
            Ok(test(term(chosen, &key_label, key)?, term(right, &value_label, value)?))
        }
        (Left::Element(..), ..) => Err(Reason::rule(
            format!("{}[..]", column.name),
            "takes only = and !=, and only of a map that is not frozen",
        )
        .into()),
        (_, Operator::ContainsKey, _) => Err(Reason::rule(&*column.name, "is no map, which CONTAINS KEY needs").into()),
        _ => Err(Reason::rule(&*column.name, "is no list, set or map, which CONTAINS needs").into()),
    }
}

impl Tokens {
    fn add(&mut self, preparer: &mut Preparer, names: &[Name], relation: &Relation) -> Result<(), Refusal> {
        let fault = |rule| Err(Reason::rule("token(..)", rule).into());
        let positions = names.iter().map(|name| preparer.table.find(name)).collect::<Result<Vec<_>, _>>()?;
        if !positions.into_iter().eq(0..preparer.table.partition_key().len()) {
            return fault("takes all columns of the partition key, in its order");
        }
        let mut term = || preparer.boxed(&relation.right, "partition key token", Native::Bigint);
        let (from, to) = match relation.operator {
            Operator::Equal => term().map(|term| (Bound::Included(term.clone()), Bound::Included(term)))?,
            Operator::Greater => (Bound::Excluded(term()?), Bound::Unbounded),
            Operator::GreaterOrEqual => (Bound::Included(term()?), Bound::Unbounded),
            Operator::Less => (Bound::Unbounded, Bound::Excluded(term()?)),
            Operator::LessOrEqual => (Bound::Unbounded, Bound::Included(term()?)),
            Operator::NotEqual => return fault(ONLY_BOUNDS),
            _ => return Err(Reason::form("token(..)", ONLY_BOUNDS).into()),
        };
        for (known, bound) in [(&mut self.from, from), (&mut self.to, to)] {
            match (&known, bound) {
                (_, Bound::Unbounded) => {}
                (Bound::Unbounded, bound) => *known = bound,
                _ => return fault(MORE_THAN_ONE),
            }
        }
        Ok(())
    }
}
