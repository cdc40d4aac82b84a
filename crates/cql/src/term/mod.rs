//! Typed terms: the expressions of a statement, ready to be evaluated for each request or row.
//!
//! `Preparer` makes terms from the syntax tree. A term that needs no marker, column or time is computed there once.

mod computed;
mod constant;
mod draft;
mod label;
mod prepare;
#[cfg(test)]
mod tests;

use crate::{
    definitions::ColumnMask,
    function::{Argument, Function, json},
    markers::Datum,
    moment::Moment,
    refusal::{Reason, Refusal},
};
use bytes::Bytes;
use kula_types::limits::VALUE_BYTES_MAX;
use kula_values::{Type, assemble, normal};

pub use label::Label;
pub use prepare::{Inputs, NoInputs, Preparer};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Term {
    pub ty: Type,
    node: Node,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Node {
    Constant(Datum),
    /// By its number.
    Marker(u16),
    /// A value that the caller of `evaluate` has, such as that of a column.
    Input(usize),
    /// The parts of a compound value, in the order of `kula_values::parts`.
    Compound(Vec<Term>),
    Call(Function, Vec<Term>),
    /// A column of an `INSERT JSON` whose text is a marker, by its distance from the end of `Context::bound`.
    OfDocument(usize),
    /// The row of a `SELECT JSON`: each value after its name and colon.
    JsonRow(Vec<(String, Term)>),
}

/// The inputs for evaluating terms.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// The values of the markers (`Markers::bind`).
    pub bound: &'a [Datum],
    /// The values of the inputs that `Inputs` has declared; None stands for null.
    pub inputs: &'a [Option<Bytes>],
    pub moment: &'a Moment,
}

impl Term {
    /// The value of a marker.
    pub fn marker(number: u16, ty: Type) -> Term {
        Term { ty, node: Node::Marker(number) }
    }

    /// A value that comes with `Context::inputs`.
    pub fn input(position: usize, ty: Type) -> Term {
        Term { ty, node: Node::Input(position) }
    }

    pub fn null(ty: Type) -> Term {
        Term::constant(ty, Datum::Null)
    }

    pub(crate) fn of_document(from_end: usize, ty: Type) -> Term {
        Term { ty, node: Node::OfDocument(from_end) }
    }

    /// The JSON object with these members.
    pub(crate) fn json_row<'a>(members: impl Iterator<Item = (&'a str, Term)>) -> Term {
        let member = |(name, term)| {
            let mut label = String::new();
            json::put_name(name, &mut label);
            (label, term)
        };
        Term { ty: Type::TEXT, node: Node::JsonRow(members.map(member).collect()) }
    }

    pub(crate) fn constant(ty: Type, value: Datum) -> Term {
        Term { ty, node: Node::Constant(value) }
    }

    /// This term, or null where `other` is null.
    pub(crate) fn if_present(self, other: Term) -> Term {
        Term { ty: self.ty.clone(), node: Node::Call(Function::IfPresent, vec![self, other]) }
    }

    /// The stand-in that a column's mask gives for this term.
    pub(crate) fn masked(self, mask: &ColumnMask) -> Term {
        let argument = |(ty, value): (&Type, &Option<Bytes>)| {
            Term::constant(ty.clone(), value.clone().map_or(Datum::Null, Datum::Value))
        };
        let (ty, others) = (self.ty.clone(), mask.types.iter().zip(&mask.arguments).map(argument));
        Term { ty, node: Node::Call(Function::Mask(mask.function), [self].into_iter().chain(others).collect()) }
    }

    /// The number of the marker that this term is.
    pub fn marker_number(&self) -> Option<u16> {
        if let Node::Marker(number) = self.node { Some(number) } else { None }
    }

    /// The position of the input that this term is.
    pub fn input_position(&self) -> Option<usize> {
        if let Node::Input(position) = self.node { Some(position) } else { None }
    }

    /// The value, if it is the same for all requests and rows.
    pub fn constant_value(&self) -> Option<&Datum> {
        if let Node::Constant(value) = &self.node { Some(value) } else { None }
    }

    /// Whether each evaluation in one context gives the same value.
    pub fn is_repeatable(&self) -> bool {
        match &self.node {
            Node::Call(Function::Now | Function::Uuid, _) => false,
            Node::Call(_, parts) | Node::Compound(parts) => parts.iter().all(Term::is_repeatable),
            Node::JsonRow(members) => members.iter().all(|(_, term)| term.is_repeatable()),
            Node::Constant(_) | Node::Marker(_) | Node::Input(_) | Node::OfDocument(_) => true,
        }
    }

    /// Calls `visit` with each use of an input. If only an element or a slice is taken of it, `visit` also gets the terms of
    /// the first and the last key.
    pub(crate) fn visit_inputs(&self, visit: &mut impl FnMut(usize, Option<[Option<&Term>; 2]>)) {
        match &self.node {
            Node::Input(position) => visit(*position, None),
            Node::Call(function, parts) => {
                let keys = match (function, &parts[..]) {
                    (Function::Element, [_, key]) => Some([Some(key), Some(key)]),
                    (Function::Slice { has_from: true }, [_, from, to @ ..]) => Some([Some(from), to.first()]),
                    (Function::Slice { has_from: false }, [_, to @ ..]) => Some([None, to.first()]),
                    _ => None,
                };
                let whole = keys.and(parts.first()).and_then(Term::input_position);
                whole.into_iter().for_each(|position| visit(position, keys));
                parts[usize::from(whole.is_some())..].iter().for_each(|part| part.visit_inputs(visit));
            }
            Node::Compound(parts) => parts.iter().for_each(|part| part.visit_inputs(visit)),
            Node::JsonRow(members) => members.iter().for_each(|(_, term)| term.visit_inputs(visit)),
            Node::Constant(_) | Node::Marker(_) | Node::OfDocument(_) => {}
        }
    }

    /// Levels of calls and compound values.
    fn depth(&self) -> usize {
        match &self.node {
            Node::Call(_, parts) | Node::Compound(parts) => 1 + parts.iter().map(Term::depth).max().unwrap_or(0),
            Node::JsonRow(members) => 1 + members.iter().map(|(_, term)| term.depth()).max().unwrap_or(0),
            Node::Constant(_) | Node::Marker(_) | Node::Input(_) | Node::OfDocument(_) => 0,
        }
    }

    /// The bytes of a constant or of a marker, without a reference count. None for null, unset and all other terms.
    #[inline]
    pub(crate) fn given<'a>(&'a self, bound: &'a [Datum]) -> Option<&'a Bytes> {
        let datum = self.constant_value().or_else(|| bound.get(usize::from(self.marker_number()?)))?;
        if let Datum::Value(value) = datum { Some(value) } else { None }
    }

    pub fn evaluate(&self, context: Context) -> Result<Datum, Refusal> {
        match &self.node {
            Node::Constant(value) => Ok(value.clone()),
            Node::Marker(number) => Ok(context.bound.get(usize::from(*number)).cloned().unwrap_or(Datum::Unset)),
            Node::Input(position) => {
                Ok(context.inputs.get(*position).cloned().flatten().map_or(Datum::Null, Datum::Value))
            }
            Node::Compound(parts) => self.put_together(parts, context),
            Node::Call(function, arguments) => self.call(function, arguments, context),
            Node::OfDocument(from_end) => Ok(context.bound.iter().nth_back(*from_end).cloned().unwrap_or(Datum::Unset)),
            Node::JsonRow(members) => json_row(members, context),
        }
    }

    fn put_together(&self, parts: &[Term], context: Context) -> Result<Datum, Refusal> {
        let (mut values, mut bytes) = (Vec::with_capacity(parts.len()), 0);
        for part in parts {
            values.push(match part.evaluate(context)? {
                Datum::Unset => return Err(Reason::rule("a part of a value", "cannot be unset").into()),
                Datum::Null => None,
                Datum::Value(value) => Some(value),
            });
            // A marker that is named many times would make a value of any size.
            bytes += values.last().and_then(Option::as_ref).map_or(0, Bytes::len);
            if bytes > VALUE_BYTES_MAX {
                return Err(Reason::TooMany { what: "bytes of a value", max: VALUE_BYTES_MAX, found: bytes }.into());
            }
        }
        let sorted = assemble(&self.ty, values).and_then(|value| Ok(normal(&self.ty, &value)?.into_owned()));
        match sorted {
            Ok(value) => Ok(Datum::Value(value.into())),
            Err(error) => Err(Reason::Value { name: self.ty.to_string(), error }.into()),
        }
    }

    /// A function of null is null.
    fn call(&self, function: &Function, arguments: &[Term], context: Context) -> Result<Datum, Refusal> {
        if let (Function::Mask(masking), [first, ..]) = (function, arguments) {
            let value = |term: &Term| match term.evaluate(context)? {
                Datum::Unset => Err(Refusal::from(Reason::rule("an argument of a function", "cannot be unset"))),
                Datum::Null => Ok(None),
                Datum::Value(value) => Ok(Some(value)),
            };
            let values = arguments.iter().map(value).collect::<Result<Vec<_>, _>>()?;
            return Ok(masking.apply(&first.ty, values[0].as_deref(), &values[1..])?.map_or(Datum::Null, Datum::Value));
        }
        let mut values = Vec::with_capacity(arguments.len());
        let mut function = function;
        for (position, argument) in arguments.iter().enumerate() {
            match argument.evaluate(context)? {
                // An unset bound of a slice is no bound.
                Datum::Unset
                    if position > 0
                        && let Function::Slice { has_from } = function =>
                {
                    if *has_from && position == 1 {
                        function = &Function::Slice { has_from: false };
                    }
                }
                Datum::Unset => return Err(Reason::rule("an argument of a function", "cannot be unset").into()),
                Datum::Null if *function == Function::ToJson => return Ok(Datum::Value(Bytes::from_static(b"null"))),
                Datum::Null => return Ok(Datum::Null),
                Datum::Value(value) => values.push(Argument { ty: &argument.ty, value }),
            }
        }
        let value = function.call(&values, &self.ty, context.moment)?;
        Ok(value.map_or(Datum::Null, Datum::Value))
    }
}

fn json_row(members: &[(String, Term)], context: Context) -> Result<Datum, Refusal> {
    let mut text = String::from("{");
    for (position, (label, term)) in members.iter().enumerate() {
        text.extend([if position == 0 { "" } else { ", " }, label]);
        let written = match term.evaluate(context)? {
            // Cassandra shows an empty value of any type but blob as an empty text.
            Datum::Value(value) if value.is_empty() && term.ty != Type::BLOB => {
                json::put_value(&Type::TEXT, Some(&value), &mut text)
            }
            Datum::Value(value) => json::put_value(&term.ty, Some(&value), &mut text),
            Datum::Null | Datum::Unset => json::put_value(&term.ty, None, &mut text),
        };
        written.map_err(|error| Reason::Typed {
            problem: format!("SELECT JSON: {error}"),
            code: &kula_operator::codes::STATEMENT_VALUE,
        })?;
    }
    Ok(Datum::Value((text + "}").into()))
}
