//! Makes typed terms of operators, casts and calls: first a draft of the whole tree, then the terms for the chosen types.

use super::{
    Label, Node, Preparer, Term,
    constant::{is_assignable, takes},
    draft::{Computed, Draft, Operation},
    prepare::{folded, natural},
};
use crate::{
    definitions::Table,
    function::Function,
    limits::TERM_DEPTH_MAX,
    refusal::{Reason, Refusal},
    syntax::{self, Arithmetic, Offset, TermKind},
};
use kula_values::{Native, Type};

impl<'a> Preparer<'a> {
    /// A term that is an operator, a cast or a call. The caller checks that its type is the wanted one.
    pub(super) fn computed(&mut self, term: &syntax::Term, wanted: Option<&Type>) -> Result<Term, Refusal> {
        // Operators give a `bigint` for counters.
        let (computed, bigint) = (self.operation(term)?, Native::Bigint.into());
        let wanted = wanted.map(|wanted| if wanted.is_counter() { &bigint } else { wanted });
        self.finish_within_limit(computed, wanted)
    }

    fn operation<'t>(&mut self, term: &'t syntax::Term<'t>) -> Result<Computed<'t>, Refusal>
    where
        'a: 't,
    {
        let (at, table): (_, &'t Table) = (term.at, self.table);
        let (operation, arguments) = match &term.kind {
            TermKind::Arithmetic(sum) => return self.arithmetic(sum, at),
            TermKind::Negation(of) => (Operation::Negation, std::slice::from_ref(&**of)),
            TermKind::Cast(cast) => (Operation::Cast(self.scope.ty(&cast.ty, at)?), std::slice::from_ref(&cast.term)),
            TermKind::Call(call) if call.function.keyspace.as_ref().is_none_or(|it| it.text == "system") => {
                (Operation::Call(&call.function.name.text), &call.arguments[..])
            }
            _ => return Err(Refusal::at(at, Reason::NotThere { feature: "functions of users" })),
        };
        let drafts = arguments.iter().enumerate().map(|(position, term)| self.argument(&operation, position, term));
        let drafts = drafts.collect::<Result<_, _>>()?;
        Ok(Computed::new(at, operation, drafts, table))
    }

    /// From left to right.
    fn arithmetic<'t>(&mut self, sum: &'t Arithmetic<'t>, at: Offset) -> Result<Computed<'t>, Refusal>
    where
        'a: 't,
    {
        check_depth(sum.rest.len(), at)?;
        let label = Label::Name("value");
        let (mut left, mut rest) = (self.draft(&sum.first, &label)?, sum.rest.iter().peekable());
        while let Some(operand) = rest.next() {
            let operation = Operation::Operator { sign: operand.operator, is_chained: rest.len() + 1 < sum.rest.len() };
            let computed = Computed::new(at, operation, vec![left, self.draft(&operand.term, &label)?], self.table);
            if rest.peek().is_none() {
                return Ok(computed);
            }
            left = self.as_argument(computed)?;
        }
        unreachable!("an operator has two sides")
    }

    /// A term that is valid for no type is refused here, with its own fault. A very deep one gets its natural type at once.
    fn as_argument<'t>(&mut self, computed: Computed<'t>) -> Result<Draft<'t>, Refusal> {
        if computed.depth >= TERM_DEPTH_MAX || computed.is_impossible() {
            return self.finish_within_limit(computed, None).map(Draft::Typed);
        }
        Ok(Draft::Computed(computed.into()))
    }

    fn argument<'t>(
        &mut self,
        of: &Operation,
        position: usize,
        term: &'t syntax::Term<'t>,
    ) -> Result<Draft<'t>, Refusal>
    where
        'a: 't,
    {
        match (&term.kind, of) {
            (TermKind::List(elements), Operation::Call(name)) if name.starts_with("similarity") => {
                let count = u16::try_from(elements.len()).ok();
                let natural = count.and_then(|count| Type::vector(Native::Float.into(), count).ok());
                Ok(Draft::Open { term, natural })
            }
            // Only `token` knows the type of a compound value that it takes, and so the types of its parts.
            (TermKind::List(_) | TermKind::Set(_) | TermKind::Map(_), Operation::Call("token")) => {
                Ok(Draft::Open { term, natural: natural(term) })
            }
            (TermKind::Tuple(parts), Operation::Call("token")) if parts.len() > 1 => {
                Ok(Draft::Open { term, natural: natural(term) })
            }
            (TermKind::Map(_), _) if natural(term).is_none() => {
                self.untyped(term, &label(of, position)).map(Draft::Typed)
            }
            _ => self.draft(term, &label(of, position)),
        }
    }

    fn draft<'t>(&mut self, term: &'t syntax::Term<'t>, label: &Label) -> Result<Draft<'t>, Refusal>
    where
        'a: 't,
    {
        if let Some(input) = self.inputs.find(term, self.markers)? {
            return Ok(Draft::Typed(input));
        }
        match &term.kind {
            TermKind::Call(call) if matches!(&*call.function.name.text, "fromjson" | "from_json") => {
                Ok(Draft::Open { term, natural: None })
            }
            TermKind::Arithmetic(_) | TermKind::Negation(_) | TermKind::Cast(_) | TermKind::Call(_) => {
                let computed = self.operation(term)?;
                self.as_argument(computed)
            }
            TermKind::Tuple(parts) if parts.len() == 1 => self.draft(&parts[0], label),
            _ => match natural(term) {
                None if !is_literal(term) => self.untyped(term, label).map(Draft::Typed),
                natural => Ok(Draft::Open { term, natural }),
            },
        }
    }

    fn finish_within_limit(&mut self, computed: Computed, wanted: Option<&Type>) -> Result<Term, Refusal> {
        let at = computed.at;
        let term = self.finish(computed, wanted)?;
        check_depth(term.depth(), at).map(|()| term)
    }

    /// The left sides of a long sum are finished in a loop, because each may have a literal with another such sum within.
    fn finish(&mut self, computed: Computed, wanted: Option<&Type>) -> Result<Term, Refusal> {
        let (mut next, mut chosen) = (Some((computed, wanted.cloned())), Vec::new());
        while let Some((computed, wanted)) = next.take() {
            let signature = computed.signature(wanted.as_ref()).map_err(|reason| Refusal::at(computed.at, reason))?;
            let Computed { at, operation, arguments, .. } = computed;
            let mut drafts = arguments.into_iter().peekable();
            if let Some(Draft::Computed(first)) = drafts.next_if(|draft| matches!(draft, Draft::Computed(_))) {
                let ty = &signature.arguments[0];
                let is_chained = matches!(operation, Operation::Operator { is_chained: true, .. });
                let passes_down = (is_chained && wanted.as_ref() == Some(ty)) || !first.keeps_type(ty, &signature);
                next = Some((*first, passes_down.then(|| ty.clone())));
            }
            chosen.push((at, operation, signature, drafts));
        }
        let mut first = None;
        for (at, operation, signature, mut drafts) in chosen.into_iter().rev() {
            let mut terms = Vec::with_capacity(signature.arguments.len());
            for (position, ty) in signature.arguments.iter().enumerate() {
                let label = label(&operation, position);
                let term = match first.take().map(Draft::Typed).or_else(|| drafts.next()) {
                    Some(Draft::Open { term, .. }) => self.term(term, &label, ty)?,
                    Some(Draft::Computed(computed)) => {
                        let wanted = (!computed.keeps_type(ty, &signature)).then_some(ty);
                        self.finish(*computed, wanted)?
                    }
                    Some(Draft::Typed(term)) => term,
                    None => unreachable!("a signature has a type for each argument"),
                };
                terms.push(as_type(term, ty, &label).map_err(|refusal| refusal.or_at(at))?);
            }
            let term = Term { ty: signature.returns, node: Node::Call(signature.function, terms) };
            first = Some(folded(term).map_err(|refusal| refusal.or_at(at))?);
        }
        let Some(term) = first else { unreachable!("the term itself was chosen") };
        Ok(term)
    }
}

fn label<'l>(operation: &Operation<'l>, position: usize) -> Label<'l> {
    match operation {
        Operation::Operator { .. } => Label::Name("value"),
        Operation::Negation => Label::Argument("_negate", position),
        Operation::Call(name) => Label::Argument(name, position),
        Operation::Cast(_) => Label::Argument("cast", position),
    }
}

/// An argument for a function that takes `ty`.
fn as_type(term: Term, ty: &Type, label: &Label) -> Result<Term, Refusal> {
    match (takes(ty, &term.ty), is_assignable(ty, &term.ty)) {
        (true, _) => Ok(term),
        // A `bigint` has the bytes of a timestamp with as many milliseconds.
        (false, true) => folded(Term { ty: ty.clone(), node: Node::Call(Function::Reinterpret, vec![term]) }),
        (false, false) => {
            Err(Reason::Mismatch { what: label.to_string(), expected: ty.to_string(), found: term.ty.to_string() }
                .into())
        }
    }
}

fn check_depth(found: usize, at: Offset) -> Result<(), Refusal> {
    match found {
        ..=TERM_DEPTH_MAX => Ok(()),
        _ => Err(Refusal::at(at, Reason::TooMany { what: "the operators of a term", max: TERM_DEPTH_MAX, found })),
    }
}

/// Whether a term takes the type of its target in all its parts. `(null, 1)` does, and has no natural type.
fn is_literal(term: &syntax::Term) -> bool {
    match &term.kind {
        TermKind::Constant(_) | TermKind::Null | TermKind::Marker(_) | TermKind::Map(_) | TermKind::UserType(_) => true,
        TermKind::List(parts) | TermKind::Set(parts) | TermKind::Tuple(parts) => parts.iter().all(is_literal),
        _ => false,
    }
}
