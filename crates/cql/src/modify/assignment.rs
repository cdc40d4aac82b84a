//! A statement's assignment to a column, and the changes of cells that it makes.

use super::{
    list_ends::{place_before, place_behind},
    scales,
};
use crate::{
    cells::{Element, elements, field_path, key_path},
    definitions::{Column, ColumnLocation},
    function::{Argument, Function, is_number},
    markers::Datum,
    refusal::{Reason, Refusal},
    syntax::{ArithmeticOperator, Change, Name, Target, Term as TermTree},
    term::{Context, Label, Preparer, Term},
};
use bytes::Bytes;
use kula_coordinator::CellChange;
use kula_lattice::CellId;
use kula_types::ColumnId;
use kula_values::{Native, Type, ValueError, compare, parts};
use std::sync::Arc;

#[derive(Clone, Debug)]
pub(super) struct Assignment {
    name: Arc<str>,
    pub column: ColumnId,
    pub is_static: bool,
    ty: Type,
    operation: Operation,
}

#[derive(Clone, Debug)]
enum Operation {
    /// The whole value. Null deletes it.
    Set(Term),
    /// `DELETE column`. Unlike a null that is set, it also removes the elements that have the statement's own date.
    Delete,
    /// An amount that is added to a counter, or subtracted from it.
    Count { amount: Term, is_negated: bool },
    /// A number or a text that is combined with the stored one, which only a condition reads. Null stays null.
    Combine(ArithmeticOperator, Term),
    /// Elements of a collection, at the end of a list.
    Add(Term),
    /// Elements at the beginning of a list.
    Prepend(Term),
    /// Elements of a set, keys of a map, or all elements of a list that have one of these values.
    Remove(Term),
    /// The value of a map's key, of a position of a list, or of a field. Null deletes it.
    SetElement { at: At, value: Term },
    /// `DELETE column[key]`. An unset key deletes nothing from a list or set.
    DeleteElement(At),
}

/// An element or field.
#[derive(Clone, Debug)]
enum At {
    /// The key of a map's entry, or the element of a set.
    Key(Term),
    /// The position in a list.
    Index(Term),
    Field(usize),
}

impl Assignment {
    pub fn set(column: &Column, value: Term) -> Result<Assignment, Refusal> {
        Assignment::new(column, Operation::Set(value))
    }

    fn new(column: &Column, operation: Operation) -> Result<Assignment, Refusal> {
        let (id, is_static) = match column.location {
            ColumnLocation::Static(id) => (id, true),
            ColumnLocation::Regular(id) => (id, false),
            ColumnLocation::PartitionKey(_) | ColumnLocation::Clustering(_) | ColumnLocation::ContentType => {
                return Err(Reason::rule(&*column.name, "is a part of the key and cannot be changed").into());
            }
        };
        let (name, ty) = (Arc::clone(&column.name), column.ty.clone());
        Ok(Assignment { name, column: id, is_static, ty, operation })
    }

    /// An assignment of an `UPDATE`.
    pub fn of_change(
        preparer: &mut Preparer,
        column: &Column,
        change: &Change,
        has_condition: bool,
    ) -> Result<Assignment, Refusal> {
        let label = Label::Column(&column.name);
        let operation = match (change, &column.ty) {
            (Change::Add(amount) | Change::Subtract(amount), ty) if ty.is_counter() => {
                let is_negated = matches!(change, Change::Subtract(_));
                Operation::Count { amount: preparer.term(amount, &label, ty)?, is_negated }
            }
            (_, ty) if ty.is_counter() => {
                return Err(
                    Reason::rule(&*column.name, "is a counter, which is changed by n = n + 1 or n = n - 1").into()
                );
            }
            (Change::Set(value), ty) => Operation::Set(preparer.term(value, &label, ty)?),
            (Change::Add(value) | Change::Subtract(value), ty @ Type::Native(native))
                if is_number(*native)
                    || (matches!(native, Native::Text | Native::Ascii) && matches!(change, Change::Add(_))) =>
            {
                if !has_condition {
                    let rule = "is no counter, so it is added to only under a condition, such as IF EXISTS";
                    return Err(Refusal::at(value.at, Reason::rule(&*column.name, rule)));
                }
                let operator = if matches!(change, Change::Add(_)) {
                    ArithmeticOperator::Add
                } else {
                    ArithmeticOperator::Subtract
                };
                Operation::Combine(operator, preparer.term(value, &label, ty)?)
            }
            (Change::Add(value), ty @ (Type::List(_) | Type::Set(_) | Type::Map(..))) => {
                Operation::Add(preparer.term(value, &label, ty)?)
            }
            (Change::Prepend(value), ty @ Type::List(_)) => Operation::Prepend(preparer.term(value, &label, ty)?),
            (Change::Subtract(value), ty @ (Type::List(_) | Type::Set(_))) => {
                Operation::Remove(preparer.term(value, &label, ty)?)
            }
            (Change::Subtract(value), Type::Map(key, _)) => {
                let keys = Type::set((**key).clone()).map_err(|error| Refusal::at(value.at, error))?;
                Operation::Remove(preparer.term(value, &label, &keys)?)
            }
            (Change::SetElement { key, value }, ty @ (Type::List(element) | Type::Map(_, element))) => {
                let at = at(preparer, &label, ty, key)?;
                Operation::SetElement { at, value: preparer.term(value, &Label::Value(&label), element)? }
            }
            (Change::SetField { field, value }, Type::User(user)) => {
                let position = position(user, field)?;
                let field_label = Label::Field(&label, &field.text);
                let value = preparer.term(value, &field_label, &user.fields[position].ty)?;
                Operation::SetElement { at: At::Field(position), value }
            }
            (Change::Add(value) | Change::Subtract(value) | Change::Prepend(value), ty) => {
                return Err(Refusal::at(value.at, no_parts(column, ty)));
            }
            (Change::SetElement { key: index, .. }, ty) => return Err(Refusal::at(index.at, no_parts(column, ty))),
            (Change::SetField { field, .. }, ty) => return Err(Refusal::at(field.at, no_parts(column, ty))),
        };
        Assignment::new(column, operation)
    }

    /// The assignment for a `DELETE` of a part of a row.
    pub fn of_target(preparer: &mut Preparer, column: &Column, target: &Target) -> Result<Assignment, Refusal> {
        let label = Label::Column(&column.name);
        let operation = match (target, &column.ty) {
            (Target::Column(_), ty) if ty.is_multi_cell() || ty.is_counter() => Operation::Delete,
            (Target::Column(_), ty) => Operation::Set(Term::null(ty.clone())),
            (Target::Element(_, key), ty @ (Type::List(_) | Type::Map(..) | Type::Set(_))) => {
                Operation::DeleteElement(at(preparer, &label, ty, key)?)
            }
            (Target::Field(_, field), Type::User(user)) => {
                let position = position(user, field)?;
                Operation::SetElement { at: At::Field(position), value: Term::null(user.fields[position].ty.clone()) }
            }
            (Target::Element(name, _) | Target::Field(name, _), ty) => {
                return Err(Refusal::at(name.at, no_parts(column, ty)));
            }
        };
        Assignment::new(column, operation)
    }

    /// Whether elements are put at either end of a list.
    pub fn extends_list(&self) -> bool {
        matches!((&self.operation, &self.ty), (Operation::Add(_) | Operation::Prepend(_), Type::List(_)))
    }

    /// Whether a conditional write reads the column: it is a list that is changed in parts, or a single value.
    pub fn may_read(&self) -> bool {
        self.needs_list() || self.extends_list() || !self.ty.is_multi_cell()
    }

    /// Whether the column must be read before it can be changed. A single value is a list of one.
    pub fn needs_list(&self) -> bool {
        match &self.operation {
            Operation::SetElement { at: At::Index(_), .. } | Operation::Combine(..) => true,
            Operation::Remove(_) | Operation::DeleteElement(_) => matches!(self.ty, Type::List(_)),
            Operation::Set(_) | Operation::Delete | Operation::Add(_) | Operation::Prepend(_) => false,
            Operation::SetElement { .. } | Operation::Count { .. } => false,
        }
    }

    /// Appends the changes of cells. `list` has the elements of the column if they were read.
    #[inline]
    pub fn changes(&self, context: Context, list: &[Element], out: &mut Vec<CellChange>) -> Result<(), Refusal> {
        if let Operation::Set(term) = &self.operation
            && let Some(value) = term.given(context.bound).filter(|_| !self.ty.is_multi_cell())
        {
            out.push(CellChange::Put { id: CellId::simple(self.column), value: value.clone() });
            return Ok(());
        }
        let first = out.len();
        self.evaluate(context, list, out)?;
        if let Some(hidden) = self.hidden_column() {
            out.extend(scales::of_deletes(hidden, &out[first..]));
        }
        Ok(())
    }

    /// The column for the scales of this set or map, if it has one.
    fn hidden_column(&self) -> Option<ColumnId> {
        kula_schema::scales::of_collection(self.column, &self.ty)
    }

    fn put_scales(&self, value: &[u8], out: &mut Vec<CellChange>) -> Result<(), ValueError> {
        let Some(hidden) = self.hidden_column() else { return Ok(()) };
        scales::of_keys(hidden, &self.ty, value).map(|cells| out.extend(cells))
    }

    fn evaluate(&self, context: Context, list: &[Element], out: &mut Vec<CellChange>) -> Result<(), Refusal> {
        let refused = |error| Refusal::from(Reason::Value { name: self.name.to_string(), error });
        let term = match &self.operation {
            Operation::Set(term) | Operation::Add(term) | Operation::Prepend(term) | Operation::Remove(term) => term,
            Operation::Count { amount, .. } | Operation::Combine(_, amount) => amount,
            Operation::SetElement { at, value } => {
                let value = match value.evaluate(context)? {
                    Datum::Unset => return Ok(()),
                    Datum::Null => None,
                    Datum::Value(value) => Some(value),
                };
                if let (At::Key(key), Some(hidden), Some(_)) = (at, self.hidden_column(), &value)
                    && let Datum::Value(written) = key.evaluate(context)?
                {
                    out.push(self.cell(key_path(&key.ty, &written).map_err(refused)?, value));
                    out.push(scales::of_key(hidden, &key.ty, &written).map_err(refused)?);
                    return Ok(());
                }
                out.extend(self.path(at, context, list)?.map(|path| self.cell(path, value)));
                return Ok(());
            }
            Operation::DeleteElement(at) => {
                out.extend(self.path(at, context, list)?.map(|path| self.cell(path, None)));
                return Ok(());
            }
            Operation::Delete => {
                out.push(CellChange::DeleteElements { column: self.column });
                return Ok(());
            }
        };
        let value = match term.evaluate(context)? {
            Datum::Unset => return Ok(()),
            Datum::Null => None,
            Datum::Value(value) => Some(value),
        };
        match (&self.operation, value) {
            (Operation::Set(_), value) => self.replace(value, context, out).map_err(refused),
            (Operation::Count { is_negated, .. }, amount) => {
                let amount = amount.and_then(|amount| amount[..].try_into().ok()).map(i64::from_be_bytes);
                let amount = amount.and_then(|amount| if *is_negated { amount.checked_neg() } else { Some(amount) });
                let wrong =
                    || Reason::rule(format!("the amount for {}", self.name), "is a number of 64 bits, and not null");
                out.push(
                    self.cell(Bytes::new(), Some(Bytes::copy_from_slice(&amount.ok_or_else(wrong)?.to_be_bytes()))),
                );
                Ok(())
            }
            (Operation::Combine(operator, _), operand) => {
                let operand =
                    operand.ok_or_else(|| Reason::rule(format!("the amount for {}", self.name), "cannot be null"))?;
                if let Some(stored) = list.first() {
                    let arguments = [stored.value.clone(), operand].map(|value| Argument { ty: &self.ty, value });
                    let sum = Function::Arithmetic(*operator).call(&arguments, &self.ty, context.moment)?;
                    out.extend(sum.map(|sum| self.cell(Bytes::new(), Some(sum))));
                }
                Ok(())
            }
            // Nothing is added or removed.
            (Operation::Add(_) | Operation::Prepend(_) | Operation::Remove(_), None)
            | (Operation::Delete | Operation::SetElement { .. } | Operation::DeleteElement(_), _) => Ok(()),
            (Operation::Add(_), Some(value)) => {
                let mut added = elements(&self.ty, &value, || context.moment.timeuuid()).map_err(refused)?;
                place_behind(&mut added, list, context.moment);
                self.put(added, out);
                self.put_scales(&value, out).map_err(refused)
            }
            (Operation::Prepend(_), Some(value)) => {
                let mut falling = elements(&self.ty, &value, || context.moment.mirrored_timeuuid()).map_err(refused)?;
                place_before(&mut falling, list, context.moment);
                let rising = falling.iter().rev().map(|element| element.path.clone());
                out.extend(rising.zip(&falling).map(|(path, element)| self.cell(path, Some(element.value.clone()))));
                Ok(())
            }
            (Operation::Remove(term), Some(value)) => self.remove(&term.ty, &value, list, out).map_err(refused),
        }
    }

    fn cell(&self, path: Bytes, value: Option<Bytes>) -> CellChange {
        let id = CellId::element(self.column, path);
        match value {
            Some(value) => CellChange::Put { id, value },
            None => CellChange::Delete { id },
        }
    }

    fn put(&self, elements: Vec<Element>, out: &mut Vec<CellChange>) {
        out.extend(elements.into_iter().map(|Element { path, value }| self.cell(path, Some(value))));
    }

    fn replace(&self, value: Option<Bytes>, context: Context, out: &mut Vec<CellChange>) -> Result<(), ValueError> {
        let column = self.column;
        match value {
            value if !self.ty.is_multi_cell() => out.push(self.cell(Bytes::new(), value)),
            None => out.push(CellChange::ReplaceElements { column }),
            Some(value) => {
                out.push(CellChange::ReplaceElements { column });
                self.put(elements(&self.ty, &value, || context.moment.replacing_timeuuid())?, out);
                self.put_scales(&value, out)?;
            }
        }
        Ok(())
    }

    /// `ty` is the type of `value`: a list, or a set of elements or keys.
    fn remove(&self, ty: &Type, value: &Bytes, list: &[Element], out: &mut Vec<CellChange>) -> Result<(), ValueError> {
        let Type::List(element) = &self.ty else {
            for part in parts(ty, value)? {
                let part = part?;
                out.push(self.cell(key_path(part.ty, part.value.unwrap_or_default())?, None));
            }
            return Ok(());
        };
        // Sorted, because both lists may be long and full of equal values.
        let mut unwanted = parts(ty, value)?
            .map(|part| Ok(part?.value.unwrap_or_default()))
            .collect::<Result<Vec<_>, ValueError>>()?;
        unwanted.sort_by(|one, other| compare(element, one, other));
        let is_unwanted = |held: &&Element| unwanted.binary_search_by(|one| compare(element, one, &held.value)).is_ok();
        out.extend(list.iter().filter(is_unwanted).map(|held| self.cell(held.path.clone(), None)));
        Ok(())
    }

    /// The path of the element; None if its key or index is unset.
    fn path(&self, at: &At, context: Context, list: &[Element]) -> Result<Option<Bytes>, Refusal> {
        let (key, is_index) = match at {
            At::Field(position) => return Ok(Some(field_path(*position))),
            At::Key(key) => (key, false),
            At::Index(index) => (index, true),
        };
        let value = match key.evaluate(context)? {
            Datum::Value(value) => value,
            Datum::Unset
                if matches!(
                    (&self.operation, &self.ty),
                    (Operation::DeleteElement(_), Type::List(_) | Type::Set(_))
                ) =>
            {
                return Ok(None);
            }
            absent @ (Datum::Null | Datum::Unset) => {
                let rule = if matches!(absent, Datum::Null) { "cannot be null" } else { "cannot be unset" };
                return Err(Reason::rule(format!("the key of an element of {}", self.name), rule).into());
            }
        };
        if !is_index {
            let refused = |error| Refusal::from(Reason::Value { name: self.name.to_string(), error });
            return key_path(&key.ty, &value).map(Some).map_err(refused);
        }
        let index = value[..].try_into().ok().and_then(|bytes| usize::try_from(i32::from_be_bytes(bytes)).ok());
        match index.and_then(|index| list.get(index)) {
            Some(element) => Ok(Some(element.path.clone())),
            None => Err(Reason::rule(format!("the list {}", self.name), "has no element at this position").into()),
        }
    }
}

/// The key of an element of a map or a set, or the position of an element of a list.
fn at(preparer: &mut Preparer, label: &Label, ty: &Type, key: &TermTree) -> Result<At, Refusal> {
    match ty {
        Type::Map(key_type, _) | Type::Set(key_type) => {
            Ok(At::Key(preparer.term(key, &Label::of_key(label, ty), key_type)?))
        }
        _ => Ok(At::Index(preparer.term(key, &Label::Index(label), &Native::Int.into())?)),
    }
}

pub(super) fn position(user: &kula_values::UserType, field: &Name) -> Result<usize, Refusal> {
    let known = user.fields.iter().map(|field| field.name.as_str());
    user.position(&field.text).ok_or_else(|| Refusal::at(field.at, Reason::unknown("field", &field.text, known)))
}

fn no_parts(column: &Column, ty: &Type) -> Reason {
    let rule = match ty {
        Type::Native(native) if is_number(*native) || matches!(native, Native::Text | Native::Ascii) => {
            "is set whole, or under a condition added to as in SET n = n + 1"
        }
        _ => "has no parts that can be changed in this way; set it whole",
    };
    Reason::rule(format!("{} of type {ty}", column.name), rule)
}
