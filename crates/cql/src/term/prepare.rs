//! Makes typed terms of the syntax tree.
//!
//! Types flow both ways: a constant, a marker or a collection takes the type of its target; a column has a type of its
//! own, which must fit; operators and functions do both (`computed`). Recursion goes as deep as the tree, which the parser bounds.

use super::{
    Context, Label, Node, Term,
    constant::{canonical, fits, is_assignable, natural_type, takes},
};
use crate::{
    definitions::Table,
    function::Function,
    markers::{Datum, Markers},
    moment::Moment,
    refusal::{Reason, Refusal},
    scope::Scope,
    syntax::{self, Constant, ConstantKind, Offset, TermKind},
};
use kula_placement::Partitioner;
use kula_types::Timestamp;
use kula_values::{Native, Type, UserType, check, from_text};
use std::sync::Arc;

/// The terms that a statement can use beside constants, markers and functions: the columns and aggregates of a
/// `SELECT`.
pub trait Inputs {
    /// The input that a term stands for as a whole, such as a column, `writetime(a)` or `count(*)`. None if the term is to
    /// be taken apart. Markers within the term are noted in `markers`.
    fn find(&mut self, term: &syntax::Term, markers: &mut Markers) -> Result<Option<Term>, Refusal>;

    /// The name that all markers without one have here, in place of that of their target.
    fn marker_name(&self) -> Option<&'static str> {
        None
    }
}

/// The inputs of a statement whose terms cannot contain columns.
pub struct NoInputs;

impl Inputs for NoInputs {
    fn find(&mut self, _: &syntax::Term, _: &mut Markers) -> Result<Option<Term>, Refusal> {
        Ok(None)
    }
}

pub struct Preparer<'a> {
    pub scope: Scope<'a>,
    /// The table whose partition key `token(..)` is about.
    pub table: &'a Table,
    pub markers: &'a mut Markers,
    pub inputs: &'a mut dyn Inputs,
}

impl Preparer<'_> {
    /// A term for a value of this type. `label` names the value's target.
    pub fn term(&mut self, term: &syntax::Term, label: &Label, ty: &Type) -> Result<Term, Refusal> {
        match &term.kind {
            TermKind::Constant(constant) => constant_term(constant, ty, label, term.at),
            TermKind::Marker(marker) => {
                self.markers.define(marker, || self.inputs.marker_name().map_or_else(|| label.text(), Arc::from), ty);
                Ok(Term::marker(marker.index, ty.clone()))
            }
            _ => self.prepare(term, label, Some(ty)),
        }
    }

    /// The term of an optional clause such as `LIMIT`. The box keeps plans without the clause small.
    pub fn boxed(&mut self, term: &syntax::Term, name: &str, ty: Native) -> Result<Box<Term>, Refusal> {
        self.term(term, &Label::Name(name), &ty.into()).map(Box::new)
    }

    /// A term for a value of any type, as in a `SELECT`.
    pub fn untyped(&mut self, term: &syntax::Term, label: &Label) -> Result<Term, Refusal> {
        self.prepare(term, label, None)
    }

    fn prepare(&mut self, term: &syntax::Term, label: &Label, wanted: Option<&Type>) -> Result<Term, Refusal> {
        if let Some(input) = self.inputs.find(term, self.markers)? {
            return fitting(input, wanted, term);
        }
        let Some(ty) = wanted.cloned().or_else(|| natural(term)) else {
            return match &term.kind {
                TermKind::Marker(_) => Err(untyped(term, "?")),
                TermKind::Null => Err(untyped(term, "null")),
                _ => self.typed(term, label, None),
            };
        };
        let prepared = match &term.kind {
            TermKind::Constant(_) | TermKind::Marker(_) => return self.term(term, label, &ty),
            TermKind::Null => return Ok(Term::constant(ty, Datum::Null)),
            TermKind::Tuple(parts) if parts.len() == 1 && !is_only_field(&parts[0], &ty) => {
                return self.prepare(&parts[0], label, wanted);
            }
            TermKind::List(_) | TermKind::Set(_) | TermKind::Map(_) | TermKind::UserType(_) | TermKind::Tuple(_) => {
                let parts = self.parts(term, label, &ty)?;
                Term { ty, node: Node::Compound(parts) }
            }
            _ => fitting(self.typed(term, label, wanted)?, wanted, term)?,
        };
        folded(prepared).map_err(|refusal| refusal.or_at(term.at))
    }

    /// The parts of a compound value as the statement writes it.
    fn parts(&mut self, term: &syntax::Term, label: &Label, ty: &Type) -> Result<Vec<Term>, Refusal> {
        let value = Label::Value(label);
        let all = |this: &mut Self, terms: &[syntax::Term], ty: &Type| {
            terms.iter().map(|term| this.element(term, &value, ty)).collect()
        };
        match (&term.kind, ty.thawed()) {
            (TermKind::List(terms), Type::List(element)) => all(self, terms, element),
            (TermKind::List(terms), Type::Vector(element, dimension)) => match terms.len() == usize::from(*dimension) {
                true => all(self, terms, element),
                false => Err(mismatch(term, ty, format!("vector with {} elements", terms.len()))),
            },
            (TermKind::Set(terms), Type::Set(element)) => all(self, terms, element),
            (TermKind::Set(terms), Type::Map(..)) if terms.is_empty() => Ok(Vec::new()),
            (TermKind::Map(entries), Type::Map(key, value_type)) => {
                let mut parts = Vec::with_capacity(2 * entries.len());
                for entry in entries {
                    parts.push(self.element(&entry.key, &Label::Key(label), key)?);
                    parts.push(self.element(&entry.value, &value, value_type)?);
                }
                Ok(parts)
            }
            // In a selection `{a: b}` is a map too, whose keys are columns.
            (TermKind::UserType(entries), Type::Map(key, value_type)) => {
                let mut parts = Vec::with_capacity(2 * entries.len());
                for entry in entries {
                    let column = syntax::Term { at: entry.name.at, kind: TermKind::Column(entry.name.clone()) };
                    let found = self.inputs.find(&column, self.markers)?;
                    parts.push(fitting(found.ok_or_else(|| mismatch(term, ty, described(term)))?, Some(key), &column)?);
                    parts.push(self.element(&entry.value, &value, value_type)?);
                }
                Ok(parts)
            }
            (TermKind::Tuple(terms), Type::Tuple(types)) if terms.len() <= types.len() => {
                let mut parts = Vec::with_capacity(terms.len());
                for (position, (term, ty)) in terms.iter().zip(types.iter()).enumerate() {
                    parts.push(self.term(term, &Label::Component(label, position), ty)?);
                }
                Ok(parts)
            }
            (TermKind::Tuple(terms), Type::User(user)) if terms.len() <= user.fields.len() => {
                let fields = terms.iter().zip(&user.fields).enumerate();
                fields.map(|(at, (term, field))| self.term(term, &Label::Component(label, at), &field.ty)).collect()
            }
            (TermKind::UserType(values), Type::User(user)) => self.fields(values, label, user),
            _ => Err(mismatch(term, ty, described(term))),
        }
    }

    /// A part that cannot be null.
    fn element(&mut self, term: &syntax::Term, label: &Label, ty: &Type) -> Result<Term, Refusal> {
        match term.kind {
            TermKind::Null => Err(Refusal::at(term.at, Reason::rule("a collection", "has no null within"))),
            _ => self.term(term, label, ty),
        }
    }

    /// The fields of a user type in their order. Fields that are not named are null.
    fn fields(&mut self, values: &[syntax::FieldValue], label: &Label, user: &UserType) -> Result<Vec<Term>, Refusal> {
        let null = |field: &kula_values::Field| Term::constant(field.ty.clone(), Datum::Null);
        let mut parts: Vec<Term> = user.fields.iter().map(null).collect();
        for syntax::FieldValue { name, value } in values {
            let position = field_position(user, name)?;
            parts[position] = self.term(value, &Label::Field(label, &name.text), &user.fields[position].ty)?;
        }
        Ok(parts)
    }

    /// A term that is no literal of the wanted type.
    fn typed(&mut self, term: &syntax::Term, label: &Label, wanted: Option<&Type>) -> Result<Term, Refusal> {
        let at = term.at;
        match &term.kind {
            TermKind::TypeHint(hint) => {
                let ty = self.scope.ty(&hint.ty, at)?;
                let hinted = self.term(&hint.term, label, &ty)?;
                match (&hint.term.kind, wanted) {
                    // The bytes of a wider integer would be another partition key than the same number without a hint.
                    (TermKind::Constant(constant), Some(varint @ Type::Native(Native::Varint)))
                        if takes(varint, &ty) =>
                    {
                        constant_term(constant, varint, &Label::Name("value"), at)
                    }
                    _ => Ok(hinted),
                }
            }
            TermKind::Cast(_) | TermKind::Call(_) | TermKind::Negation(_) | TermKind::Arithmetic(_) => {
                self.computed(term, wanted)
            }
            TermKind::Field(field) => {
                let of = self.untyped(&field.of, &Label::Name("value"))?;
                let Type::User(user) = of.ty.thawed() else {
                    return Err(mismatch(&field.of, "a user type", of.ty));
                };
                let position = field_position(user, &field.name)?;
                let ty = user.fields[position].ty.clone();
                Ok(Term { ty, node: Node::Call(Function::Field(position), vec![of]) })
            }
            TermKind::Element(element) => {
                let of = self.untyped(&element.of, &Label::Name("value"))?;
                let (key, ty) = match of.ty.thawed() {
                    Type::Map(key, value) => (key.clone(), (**value).clone()),
                    Type::Set(element) => (element.clone(), (**element).clone()),
                    Type::List(element) | Type::Vector(element, _) => {
                        (Arc::new(Native::Int.into()), (**element).clone())
                    }
                    _ => return Err(mismatch(&element.of, "a collection", of.ty)),
                };
                let key = self.key(&element.key, &Label::of_key(&named(&element.of), &of.ty), &key)?;
                Ok(Term { ty, node: Node::Call(Function::Element, vec![of, key]) })
            }
            TermKind::Slice(slice) => self.slice(slice),
            TermKind::Tuple(parts) if parts.len() == 1 => self.untyped(&parts[0], &Label::Name("value")),
            TermKind::List(parts) | TermKind::Set(parts) | TermKind::Tuple(parts) if !parts.is_empty() => {
                self.compound(term, parts)
            }
            TermKind::Map(entries) if let [first, rest @ ..] = &entries[..] => self.map(term, first, rest),
            TermKind::Column(_) | TermKind::CountRows => {
                Err(Refusal::at(at, Reason::rule(term.to_string(), "cannot stand here")))
            }
            TermKind::Constant(_) | TermKind::Null | TermKind::Marker(_) | TermKind::List(_) => {
                Err(untyped(term, "[]"))
            }
            TermKind::Set(_) | TermKind::Map(_) | TermKind::UserType(_) | TermKind::Tuple(_) => {
                Err(untyped(term, "{}"))
            }
        }
    }

    /// A list, set or tuple that takes its type from its parts, such as `(a, b)` of two columns.
    fn compound(&mut self, term: &syntax::Term, parts: &[syntax::Term]) -> Result<Term, Refusal> {
        let (label, is_tuple) = (Label::Name("value"), matches!(term.kind, TermKind::Tuple(_)));
        let leading = parts.iter().find(|part| !matches!(part.kind, TermKind::Marker(_))).unwrap_or(&parts[0]);
        let leader = self.untyped(leading, &label)?;
        let (first, mut terms) = (leader.ty.clone().freeze(), Vec::with_capacity(parts.len()));
        for part in parts {
            if std::ptr::eq(part, leading) {
                terms.push(leader.clone());
                continue;
            }
            terms.push(if is_tuple { self.untyped(part, &label)? } else { self.element(part, &label, &first)? });
        }
        let ty = match term.kind {
            TermKind::List(_) => Type::list(first),
            TermKind::Set(_) => Type::set(first),
            _ => Type::tuple(terms.iter().map(|term| term.ty.clone())),
        };
        Ok(Term { ty: ty.map_err(|error| Refusal::at(term.at, error))?, node: Node::Compound(terms) })
    }

    /// A map that takes its type from its first entry.
    fn map(&mut self, term: &syntax::Term, first: &syntax::Entry, rest: &[syntax::Entry]) -> Result<Term, Refusal> {
        let label = Label::Name("value");
        let mut parts = vec![self.untyped(&first.key, &label)?, self.untyped(&first.value, &label)?];
        let (key, value) = (parts[0].ty.clone().freeze(), parts[1].ty.clone().freeze());
        for entry in rest {
            parts.extend([self.element(&entry.key, &label, &key)?, self.element(&entry.value, &label, &value)?]);
        }
        Ok(Term {
            ty: Type::map(key, value).map_err(|error| Refusal::at(term.at, error))?,
            node: Node::Compound(parts),
        })
    }

    /// The key of an element or the bound of a slice. It is a value even in a selection, so `fromJson` may stand there.
    pub fn key(&mut self, term: &syntax::Term, label: &Label, ty: &Type) -> Result<Term, Refusal> {
        Preparer { scope: self.scope, table: self.table, markers: self.markers, inputs: &mut NoInputs }
            .term(term, label, ty)
    }

    fn slice(&mut self, slice: &syntax::Slice) -> Result<Term, Refusal> {
        let of = self.untyped(&slice.of, &Label::Name("value"))?;
        let (Type::Set(key) | Type::Map(key, _)) = of.ty.thawed().clone() else {
            return Err(mismatch(&slice.of, "a set or a map", of.ty));
        };
        let (ty, mut arguments) = (of.ty.clone(), vec![of]);
        for bound in slice.from.iter().chain(&slice.to) {
            arguments.push(self.key(bound, &Label::of_key(&named(&slice.of), &ty), &key)?);
        }
        Ok(Term { ty, node: Node::Call(Function::Slice { has_from: slice.from.is_some() }, arguments) })
    }
}

/// Whether the brackets around a term make it the first field of a value of this type.
fn is_only_field(term: &syntax::Term, ty: &Type) -> bool {
    match ty.thawed() {
        Type::User(_) => {
            use TermKind::{Arithmetic, Constant, List, Map, Negation};
            matches!(term.kind, Constant(_) | Arithmetic(_) | Negation(_) | List(_) | Map(_))
        }
        ty => matches!(ty, Type::Tuple(_)),
    }
}

/// The column that a term is, for the names of markers.
fn named<'t>(term: &'t syntax::Term) -> Label<'t> {
    Label::Name(if let TermKind::Column(name) = &term.kind { &name.text } else { "value" })
}

/// The type of a constant, or of a collection of constants, where any type may stand.
pub(super) fn natural(term: &syntax::Term) -> Option<Type> {
    match &term.kind {
        TermKind::Constant(constant) => Some(natural_type(constant)),
        TermKind::List(terms) => Type::list(natural(terms.first()?)?.freeze()).ok(),
        TermKind::Set(terms) => Type::set(natural(terms.first()?)?.freeze()).ok(),
        TermKind::Map(entries) => {
            let first = entries.first()?;
            Type::map(natural(&first.key)?.freeze(), natural(&first.value)?.freeze()).ok()
        }
        TermKind::Tuple(terms) if terms.len() > 1 => {
            Type::tuple(terms.iter().map(natural).collect::<Option<Vec<_>>>()?).ok()
        }
        _ => None,
    }
}

pub(super) fn constant_term(constant: &Constant, ty: &Type, label: &Label, at: Offset) -> Result<Term, Refusal> {
    match ty.thawed() {
        // The time is that of each execution. Cassandra keeps the time at which the statement was prepared.
        Type::Native(Native::Timestamp)
            if constant.kind == ConstantKind::String && constant.text.eq_ignore_ascii_case("now") =>
        {
            Ok(Term { ty: ty.clone(), node: Node::Call(Function::CurrentTime, Vec::new()) })
        }
        // A time may be written as its nanoseconds since midnight.
        Type::Native(Native::Time)
            if constant.kind == ConstantKind::Integer
                || (constant.kind == ConstantKind::String && constant.text.parse::<u64>().is_ok()) =>
        {
            let nanos =
                from_text(&Native::Bigint.into(), &constant.text).and_then(|nanos| check(ty, &nanos).map(|()| nanos));
            let refused = |error| Refusal::at(at, Reason::Value { name: label.to_string(), error });
            Ok(Term::constant(ty.clone(), Datum::Value(nanos.map_err(refused)?.into())))
        }
        Type::Native(native) if fits(constant.kind, *native) => match from_text(ty, &canonical(constant, *native)) {
            Ok(value) => Ok(Term::constant(ty.clone(), Datum::Value(value.into()))),
            Err(error) => Err(Refusal::at(at, Reason::Value { name: label.to_string(), error })),
        },
        _ => {
            let (expected, found) = (ty.to_string(), natural_type(constant).to_string());
            Err(Refusal::at(at, Reason::Mismatch { what: shown(constant), expected, found }))
        }
    }
}

/// A constant as an error repeats it.
fn shown(constant: &Constant) -> String {
    const LETTERS_MAX: usize = 40;
    let text: String = constant.text.chars().take(LETTERS_MAX).collect();
    let rest = if text.len() < constant.text.len() { ".." } else { "" };
    format!("{text:?}{rest}")
}

fn described(term: &syntax::Term) -> String {
    match &term.kind {
        TermKind::List(_) => "list".into(),
        TermKind::Set(terms) if terms.is_empty() => "set or map".into(),
        TermKind::Set(_) => "set".into(),
        TermKind::Map(_) => "map".into(),
        TermKind::UserType(_) => "user type".into(),
        TermKind::Tuple(terms) => format!("tuple of {}", terms.len()),
        _ => "value".into(),
    }
}

fn fitting(given: Term, wanted: Option<&Type>, term: &syntax::Term) -> Result<Term, Refusal> {
    match wanted {
        Some(wanted) if !is_assignable(wanted, &given.ty) => Err(mismatch(term, wanted, given.ty)),
        // Of two equal types, the target's knows which fields were added after its column was declared.
        Some(wanted) if *wanted == given.ty => Ok(Term { ty: wanted.clone(), ..given }),
        _ => Ok(given),
    }
}

fn mismatch(term: &syntax::Term, expected: impl ToString, found: impl ToString) -> Refusal {
    const LETTERS_MAX: usize = 40;
    let what: String = term.to_string().chars().take(LETTERS_MAX).collect();
    Refusal::at(term.at, Reason::Mismatch { what, expected: expected.to_string(), found: found.to_string() })
}

fn untyped(term: &syntax::Term, what: &'static str) -> Refusal {
    Refusal::at(term.at, Reason::Untyped { what })
}

fn field_position(user: &UserType, name: &syntax::Name) -> Result<usize, Refusal> {
    let known = user.fields.iter().map(|field| field.name.as_str());
    user.position(&name.text).ok_or_else(|| Refusal::at(name.at, Reason::unknown("field", &name.text, known)))
}

/// The value instead of the term, if it is always the same.
pub(super) fn folded(term: Term) -> Result<Term, Refusal> {
    let is_fixed = match &term.node {
        Node::Compound(parts) => parts.iter().all(|part| part.constant_value().is_some()),
        Node::Call(function, arguments) => {
            function.is_pure() && arguments.iter().all(|argument| argument.constant_value().is_some())
        }
        Node::Constant(_) | Node::Marker(_) | Node::Input(_) | Node::OfDocument(_) | Node::JsonRow(_) => false,
    };
    if !is_fixed {
        return Ok(term);
    }
    // Pure functions look at no time.
    let moment = Moment::new(Timestamp::MIN, 0, Partitioner::Murmur3);
    let value = term.evaluate(Context { bound: &[], inputs: &[], moment: &moment })?;
    Ok(Term::constant(term.ty, value))
}
