//! Chooses the types within a computed term (`docs/adr/0075-types-of-terms.md`). Pure.
//!
//! The types of the leaves decide if they give the type that is wanted. Otherwise the wanted type decides, by the rules of
//! Cassandra's `FunctionResolver`, because the choice can change the result: `7 / 2 * 2` is 6 as an `int` and 7 as a `double`.

use super::{
    Label, Term,
    constant::{is_assignable, preferred_type, takes},
    prepare::constant_term,
};
use crate::{
    definitions::Table,
    function::{self, Function, Signature},
    refusal::Reason,
    syntax::{self, ArithmeticOperator, Offset, TermKind},
};
use kula_values::{Native, Type};
use std::cell::{OnceCell, RefCell};

/// The types that an argument is tried as. Of equally good matches the first wins.
const TRIED: [Native; 19] = {
    use Native::*;
    [
        Int, Bigint, Double, Decimal, Varint, Float, Smallint, Tinyint, Timestamp, Date, Timeuuid, Time, Duration,
        Text, Ascii, Uuid, Inet, Boolean, Blob,
    ]
};

/// An argument whose function is not chosen yet.
pub(super) enum Draft<'t> {
    /// The argument has a type of its own.
    Typed(Term),
    /// The argument takes the type that the function asks for. `natural` is the type it has if the function takes any.
    Open {
        term: &'t syntax::Term<'t>,
        natural: Option<Type>,
    },
    Computed(Box<Computed<'t>>),
}

pub(super) enum Operation<'t> {
    /// `is_chained`: the left side is the beginning of the same sum or product, without brackets.
    Operator {
        sign: ArithmeticOperator,
        is_chained: bool,
    },
    Negation,
    Call(&'t str),
    Cast(Type),
}

/// An operator or a function with its arguments.
pub(super) struct Computed<'t> {
    pub at: Offset,
    pub operation: Operation<'t>,
    pub arguments: Vec<Draft<'t>>,
    /// Levels of operations, which bound the recursion of a choice.
    pub depth: usize,
    table: &'t Table,
    /// The type where any may stand; None if that is ambiguous.
    natural: Option<Type>,
    /// The signatures that the arguments fit. They are found once, so that the cost is linear in the size of the term.
    candidates: OnceCell<Vec<(Signature, Fit)>>,
    last_by_leaves: RefCell<Option<(Type, Option<Type>)>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    Weak,
    Exact,
}

impl Draft<'_> {
    /// The type where any may stand.
    pub fn ty(&self) -> Option<&Type> {
        match self {
            Draft::Typed(term) => Some(&term.ty),
            Draft::Open { natural, .. } => natural.as_ref(),
            Draft::Computed(computed) => computed.natural.as_ref(),
        }
    }

    pub fn depth(&self) -> usize {
        if let Draft::Computed(computed) = self { computed.depth } else { 0 }
    }

    fn constant(&self) -> Option<&syntax::Constant<'_>> {
        let Draft::Open { term: syntax::Term { kind: TermKind::Constant(constant), .. }, .. } = self else {
            return None;
        };
        Some(constant)
    }

    /// The type of a constant that can be of type `other`; else the draft's own.
    fn beside(&self, other: Option<&Type>) -> Option<Type> {
        match (self.constant(), other) {
            (Some(_), Some(other)) if self.fit(other).is_some() => Some(other.clone()),
            _ => self.ty().cloned(),
        }
    }

    /// The type as one side of an operator. A number keeps its own, except beside a decimal, where it stays exact.
    fn as_operand(&self, other: Option<&Type>) -> Option<Type> {
        match self.constant().map(preferred_type) {
            Some(own) if function::is_number(own) && other != Some(&Native::Decimal.into()) => Some(own.into()),
            _ => self.beside(other),
        }
    }

    fn fit(&self, ty: &Type) -> Option<Fit> {
        let exact_if = |is_exact| if is_exact { Fit::Exact } else { Fit::Weak };
        match self {
            Draft::Typed(term) => is_assignable(ty, &term.ty).then(|| exact_if(term.ty == *ty)),
            Draft::Open { term, natural } => match &term.kind {
                TermKind::Constant(constant) => constant_term(constant, ty, &Label::Name("value"), term.at)
                    .ok()
                    .map(|_| exact_if(*ty == preferred_type(constant).into())),
                TermKind::Marker(_) | TermKind::Null | TermKind::Call(_) => Some(Fit::Weak),
                _ => (!matches!(ty, Type::Native(_))).then(|| exact_if(natural.as_ref() == Some(ty))),
            },
            Draft::Computed(computed) => {
                computed.by_place(Some(ty)).map(|(signature, fit)| fit.min(exact_if(signature.returns == *ty)))
            }
        }
    }

    /// The types that the draft can have, in the order in which they are tried.
    fn types(&self) -> Vec<(Type, Fit)> {
        let own = self.ty().filter(|own| !matches!(own, Type::Native(native) if TRIED.contains(native)));
        let all = TRIED.into_iter().map(Type::from).chain(own.cloned());
        all.filter_map(|ty| self.fit(&ty).map(|fit| (ty, fit))).collect()
    }
}

impl<'t> Computed<'t> {
    pub fn new(at: Offset, operation: Operation<'t>, arguments: Vec<Draft<'t>>, table: &'t Table) -> Computed<'t> {
        let depth = 1 + arguments.iter().map(Draft::depth).max().unwrap_or(0);
        let (candidates, last_by_leaves) = Default::default();
        let computed = Computed { at, operation, arguments, depth, table, natural: None, candidates, last_by_leaves };
        Computed { natural: computed.signature(None).ok().map(|signature| signature.returns), ..computed }
    }

    /// Whether the term keeps its natural type as an argument of type `ty`. A function such as `varintAsBlob` shows the bytes
    /// of that type, as in Cassandra.
    pub fn keeps_type(&self, ty: &Type, of: &Signature) -> bool {
        self.natural.as_ref().is_some_and(|own| own == ty || (of.function == Function::Reinterpret && takes(ty, own)))
    }

    /// The result of `by_leaves`. The last one is kept, because each operator of a sum asks for that of all before it.
    fn type_by_leaves(&self, wanted: &Type) -> Option<Type> {
        if let Some((_, known)) = self.last_by_leaves.borrow().as_ref().filter(|(asked, _)| asked == wanted) {
            return known.clone();
        }
        let found = self.by_leaves(Some(wanted)).ok().map(|signature| signature.returns);
        self.last_by_leaves.replace(Some((wanted.clone(), found.clone())));
        found
    }

    /// Whether no wanted type can make the term valid.
    pub fn is_impossible(&self) -> bool {
        self.natural.is_none() && self.candidates().is_empty()
    }

    /// The function and the types of its arguments. The caller checks that its result fits.
    pub fn signature(&self, wanted: Option<&Type>) -> Result<Signature, Reason> {
        let by_leaves = self.by_leaves(wanted);
        let is_unknown = |draft: &Draft| matches!(draft, Draft::Computed(computed) if computed.natural.is_none());
        let fits = by_leaves.as_ref().is_ok_and(|found| wanted.is_none_or(|wanted| found.returns == *wanted));
        if fits && !self.arguments.iter().any(is_unknown) {
            return by_leaves;
        }
        self.by_place(wanted).map_or(by_leaves, |(signature, _)| Ok(signature.clone()))
    }

    /// The signature for the types that the arguments have of themselves. Constants alone take the wanted type, also at the
    /// beginning of a longer sum or product.
    fn by_leaves(&self, wanted: Option<&Type>) -> Result<Signature, Reason> {
        let types = match (&self.operation, &self.arguments[..]) {
            (Operation::Operator { .. }, [left @ Draft::Open { .. }, right @ Draft::Open { .. }])
                if wanted.is_some() =>
            {
                vec![left.beside(wanted), right.beside(wanted)]
            }
            (Operation::Operator { is_chained: true, .. }, [Draft::Computed(left), right])
                if let Some(wanted) = wanted =>
            {
                let left = left.type_by_leaves(wanted);
                vec![left.clone(), right.as_operand(left.as_ref())]
            }
            (Operation::Operator { .. }, [left, right]) => {
                vec![left.as_operand(right.ty()), right.as_operand(left.ty())]
            }
            // The result of these has the type of their argument.
            (Operation::Negation | Operation::Call("abs" | "exp" | "log" | "log10" | "round"), [only]) if matches!(wanted, Some(Type::Native(native)) if function::is_number(*native)) =>
            {
                vec![only.beside(wanted).or(wanted.cloned())]
            }
            (_, all) => all.iter().map(|draft| draft.ty().cloned()).collect(),
        };
        self.resolve(&Vec::from_iter(types.iter().map(Option::as_ref)), wanted)
    }

    fn resolve(&self, types: &[Option<&Type>], wanted: Option<&Type>) -> Result<Signature, Reason> {
        let only = || types[0].ok_or(Reason::Untyped { what: "?" });
        let of_one = |function, returns: &Type| {
            Ok(Signature { function, arguments: vec![only()?.clone()], returns: returns.clone() })
        };
        match &self.operation {
            Operation::Operator { sign, .. } => function::arithmetic(*sign, types[0], types[1]),
            Operation::Negation => of_one(Function::negation(only()?)?, only()?),
            Operation::Call(name) => function::resolve(name, types, self.table, wanted),
            Operation::Cast(ty) if !matches!(ty, Type::Native(_)) && ty.thawed() != only()?.thawed() => {
                Err(Reason::form("CAST", "gives only native types, such as int or text"))
            }
            Operation::Cast(ty) => of_one(Function::cast(only()?, ty)?, ty),
        }
    }

    fn candidates(&self) -> &[(Signature, Fit)] {
        self.candidates.get_or_init(|| match (&self.operation, &self.arguments[..]) {
            (Operation::Operator { .. }, [left, right]) => {
                let (lefts, rights) = (left.types(), right.types());
                let pairs = lefts.iter().flat_map(|left| rights.iter().map(move |right| (left, right)));
                let found = pairs.filter_map(|((left, left_fit), (right, right_fit))| {
                    Some((self.resolve(&[Some(left), Some(right)], None).ok()?, *left_fit.min(right_fit)))
                });
                found.collect()
            }
            // The overloads of a function differ in their first argument.
            (_, all) => {
                let (mut found, mut types) = (Vec::new(), Vec::from_iter(all.iter().map(Draft::ty)));
                let firsts = all.first().map(Draft::types).unwrap_or_default();
                found.extend(self.by_leaves(None).ok().filter(|_| firsts.is_empty()));
                for (first, _) in &firsts {
                    let is_idle =
                        matches!(&self.operation, Operation::Cast(to) if to == first && all[0].ty() != Some(to));
                    types[0] = Some(first);
                    found.extend(self.resolve(&types, None).ok().filter(|new| !is_idle && !found.contains(new)));
                }
                let with_fit = |signature: Signature| {
                    let mut fits = all.iter().zip(&signature.arguments).map(|(draft, ty)| draft.fit(ty));
                    fits.try_fold(Fit::Exact, |least, fit| Some(least.min(fit?))).map(|fit| (signature, fit))
                };
                found.into_iter().filter_map(with_fit).collect()
            }
        })
    }

    /// The signature whose result fits the place. It is `Exact` if Cassandra would choose it too.
    fn by_place(&self, wanted: Option<&Type>) -> Option<(&Signature, Fit)> {
        let all = || self.candidates().iter();
        // Cassandra computes an `int` for a `varint`, which could overflow, and would be another partition key than its number.
        let is_exact = wanted == Some(&Native::Varint.into()) && all().any(|(it, _)| Some(&it.returns) == wanted);
        let is_fitting = |returns: &Type| {
            wanted.is_none_or(|wanted| wanted == returns || (!is_exact && is_assignable(wanted, returns)))
        };
        let fitting = || all().filter(|(signature, _)| is_fitting(&signature.returns));
        // Cassandra takes any exact match, by the order of a hash table. Here the arguments have the wanted type or their own.
        let others = |signature: &Signature| signature.arguments.iter().filter(|ty| Some(*ty) != wanted).count();
        let strange = |signature: &Signature| {
            let pairs = self.arguments.iter().zip(&signature.arguments);
            pairs.filter(|(draft, ty)| Some(*ty) != wanted && draft.ty() != Some(ty)).count()
        };
        let exact = fitting().filter(|(_, fit)| *fit == Fit::Exact).min_by_key(|(it, _)| (others(it), strange(it)));
        if let Some((signature, _)) = exact.or_else(|| fitting().next().filter(|_| fitting().nth(1).is_none())) {
            return Some((signature, Fit::Exact));
        }
        let is_plain = |signature: &&Signature| Some(&signature.returns) == wanted && strange(signature) == 0;
        let chosen = fitting().map(|(signature, _)| signature).filter(is_plain).min_by_key(|it| others(it))?;
        let is_marker =
            |draft: &Draft| matches!(draft, Draft::Open { term, .. } if matches!(term.kind, TermKind::Marker(_)));
        let is_cassandras = matches!(self.operation, Operation::Operator { .. })
            && others(chosen) == 0
            && !self.arguments.iter().any(is_marker);
        Some((chosen, if is_cassandras { Fit::Exact } else { Fit::Weak }))
    }
}
