//! One comparison after `IF`: of a column, an element or a field with values, any of which may be null.

use crate::{
    condition::{check_bytes, check_count},
    markers::Datum,
    refusal::{Reason, Refusal},
    syntax::{Left, Operator, Relation, TermKind},
    term::{Context, Label, Preparer, Term},
};
use bytes::Bytes;
use kula_values::{Native, Type, compare, parts};
use std::{cmp::Ordering, sync::Arc};

#[derive(Clone, Debug)]
pub(super) struct Comparison {
    /// Position in `Table::columns`.
    pub column: usize,
    name: Arc<str>,
    subject: Subject<Term>,
    operator: Operator,
    /// The type of each value on the right.
    ty: Type,
    terms: Vec<Term>,
    /// `IN ?`: the only term is the list of the values.
    is_list: bool,
}

/// A comparison with the values of one request.
#[derive(Debug)]
pub(super) struct BoundComparison {
    pub column: usize,
    subject: Subject<Bytes>,
    operator: Operator,
    ty: Type,
    values: Vec<Option<Bytes>>,
}

/// The part of the column that is compared.
#[derive(Clone, Debug)]
enum Subject<T> {
    Whole,
    /// The value of a map's key.
    Entry(T),
    /// An element of a list.
    Index(T),
    /// A field, or a list's element once its index is known.
    Position(usize),
}

impl Comparison {
    pub fn new(preparer: &mut Preparer, Relation { left, operator, right }: &Relation) -> Result<Comparison, Refusal> {
        let (Left::Column(name) | Left::Element(name, _) | Left::Field(name, _)) = left else {
            return Err(Refusal::at(right.at, Reason::rule("IF", "compares columns, elements and fields")));
        };
        let (table, operator, position) = (preparer.table, *operator, preparer.table.find(name)?);
        let column = &table.columns[position];
        let fault = |rule| Refusal::at(name.at, Reason::rule(&*column.name, rule));
        if column.location.is_key() {
            return Err(fault("is a part of the key, which stands after WHERE and not after IF"));
        }
        let whole = Label::Column(&column.name);
        let (subject, label, ty) = match (left, column.ty.thawed()) {
            (Left::Element(_, key), Type::Map(ty, value)) => {
                (Subject::Entry(preparer.term(key, &Label::Key(&whole), ty)?), Label::Value(&whole), &**value)
            }
            (Left::Element(_, index), Type::List(element)) => (
                Subject::Index(preparer.term(index, &Label::Index(&whole), &Native::Int.into())?),
                Label::Value(&whole),
                &**element,
            ),
            (Left::Field(_, field), Type::User(user)) => {
                let at = super::assignment::position(user, field)?;
                (Subject::Position(at), Label::Field(&whole, &field.text), &user.fields[at].ty)
            }
            (Left::Column(_), _) => (Subject::Whole, Label::Column(&column.name), &column.ty),
            _ => return Err(fault("has no such part: lists and maps have elements, and user types have fields")),
        };
        let (label, ty) = match (operator, ty.thawed(), &subject) {
            (Operator::Contains, Type::List(value) | Type::Set(value) | Type::Map(_, value), Subject::Whole) => {
                (Label::Value(&whole), &**value)
            }
            (Operator::ContainsKey, Type::Map(key, _), Subject::Whole) => (Label::Key(&whole), &**key),
            (Operator::Equal | Operator::NotEqual | Operator::In, ..) => (label, ty),
            (Operator::Less | Operator::LessOrEqual | Operator::Greater | Operator::GreaterOrEqual, ..)
                if ty.is_ordered() =>
            {
                (label, ty)
            }
            _ => return Err(fault("cannot be compared by this operator")),
        };
        let is_list = operator == Operator::In && !matches!(right.kind, TermKind::Tuple(_));
        let terms = match &right.kind {
            TermKind::Tuple(terms) if operator == Operator::In => {
                terms.iter().map(|term| preparer.term(term, &label, ty)).collect::<Result<_, _>>()?
            }
            _ if is_list => {
                let list = Type::list(ty.clone().freeze()).map_err(|error| Refusal::at(right.at, error))?;
                vec![preparer.term(right, &Label::In(&label), &list)?]
            }
            _ => vec![preparer.term(right, &label, ty)?],
        };
        Ok(Comparison {
            column: position,
            name: column.name.clone(),
            subject,
            operator,
            ty: ty.clone(),
            terms,
            is_list,
        })
    }

    pub fn bind(&self, context: Context) -> Result<BoundComparison, Refusal> {
        let key = |term: &Term| match term.evaluate(context)? {
            Datum::Value(key) => Ok(key),
            Datum::Null | Datum::Unset => Err(self.fault("needs a key or an index that is neither null nor unset")),
        };
        let subject = match &self.subject {
            Subject::Whole => Subject::Whole,
            Subject::Position(at) => Subject::Position(*at),
            Subject::Entry(term) => Subject::Entry(key(term)?),
            Subject::Index(term) => {
                let index =
                    key(term)?[..].try_into().ok().and_then(|bytes| usize::try_from(i32::from_be_bytes(bytes)).ok());
                Subject::Position(index.ok_or_else(|| self.fault("has no negative index"))?)
            }
        };
        let mut values = self.values(context)?;
        // A collection without elements is stored as null, unless it is frozen.
        if matches!((&subject, &self.ty), (Subject::Whole, Type::List(_) | Type::Set(_) | Type::Map(..)))
            && !self.searches()
        {
            values.iter_mut().for_each(|value| drop(value.take_if(|value| parts_of(&self.ty, value).next().is_none())));
        }
        if values.contains(&None) && !matches!(self.operator, Operator::Equal | Operator::NotEqual | Operator::In) {
            return Err(self.fault("is compared with null or an empty collection by =, != and IN only"));
        }
        Ok(BoundComparison { column: self.column, subject, operator: self.operator, ty: self.ty.clone(), values })
    }

    fn searches(&self) -> bool {
        matches!(self.operator, Operator::Contains | Operator::ContainsKey)
    }

    fn values(&self, context: Context) -> Result<Vec<Option<Bytes>>, Refusal> {
        let (mut values, mut bytes) = (Vec::with_capacity(self.terms.len()), 0);
        for term in &self.terms {
            match term.evaluate(context)? {
                Datum::Value(list) if self.is_list => {
                    check_count(parts_of(&term.ty, &list).count())?;
                    values.extend(parts_of(&term.ty, &list).map(|value| value.map(|value| list.slice_ref(value))));
                }
                Datum::Value(value) => {
                    check_bytes(bytes)?;
                    bytes += value.len();
                    values.push(Some(value));
                }
                Datum::Null if !self.is_list => values.push(None),
                Datum::Unset if self.operator == Operator::In && !self.is_list => {}
                Datum::Null | Datum::Unset => {
                    return Err(self.fault("is compared with an unset value, or with a list that is null"));
                }
            }
        }
        Ok(values)
    }

    fn fault(&self, rule: &'static str) -> Refusal {
        Reason::rule(&*self.name, rule).into()
    }
}

impl BoundComparison {
    /// `stored` is the value of the whole column, of the type `of_column`.
    pub fn holds(&self, of_column: &Type, stored: Option<&[u8]>) -> bool {
        let all = || stored.into_iter().flat_map(|stored| parts_of(of_column, stored));
        let subject = match (&self.subject, of_column.thawed()) {
            (Subject::Position(at), _) => all().nth(*at).flatten(),
            (Subject::Entry(wanted), Type::Map(ty, _)) => {
                let at = all().step_by(2).position(|key| key.is_some_and(|key| compare(ty, key, wanted).is_eq()));
                at.and_then(|at| all().nth(2 * at + 1)).flatten()
            }
            (Subject::Whole | Subject::Entry(_) | Subject::Index(_), _) => stored,
        };
        let is_map = matches!(of_column.thawed(), Type::Map(..));
        self.values.iter().any(|value| {
            let order = |stored: Option<&[u8]>| Some(compare(&self.ty, stored?, value.as_ref()?));
            let equals =
                |stored: Option<&[u8]>| order(stored).map_or(stored.is_none() && value.is_none(), Ordering::is_eq);
            match self.operator {
                Operator::Equal | Operator::In => equals(subject),
                Operator::NotEqual => !equals(subject),
                Operator::Less => order(subject).is_some_and(Ordering::is_lt),
                Operator::LessOrEqual => order(subject).is_some_and(Ordering::is_le),
                Operator::Greater => order(subject).is_some_and(Ordering::is_gt),
                Operator::GreaterOrEqual => order(subject).is_some_and(Ordering::is_ge),
                Operator::Contains if is_map => all().skip(1).step_by(2).any(equals),
                Operator::Contains => all().any(equals),
                Operator::ContainsKey => all().step_by(2).any(equals),
                Operator::Like | Operator::Matches | Operator::IsNotNull | Operator::Between => false,
                Operator::NotIn | Operator::NotContains | Operator::NotContainsKey => false,
            }
        })
    }
}

fn parts_of<'a>(ty: &'a Type, value: &'a [u8]) -> impl Iterator<Item = Option<&'a [u8]>> {
    parts(ty, value).into_iter().flatten().map_while(Result::ok).map(|part| part.value)
}
