//! The names of a result's columns, as Cassandra gives them: drivers make the fields of rows of them.

use crate::{
    definitions::Table,
    syntax::{Selector, Term, TermKind},
};
use kula_values::Type;

/// `ty` is the type of the selector's values.
pub(super) fn column_name(selector: &Selector, table: &Table, ty: &Type) -> String {
    let has_type = |term: &Term| match &term.kind {
        TermKind::Column(column) => table.column(&column.text).is_some_and(|column| column.ty == *ty),
        _ => false,
    };
    match (&selector.alias, &selector.term.kind) {
        (Some(alias), _) => alias.text.to_string(),
        // A cast to the column's own type is left out.
        (None, TermKind::Cast(cast)) if has_type(&cast.term) => name(&cast.term),
        (None, TermKind::TypeHint(hint))
            if let Type::User(user) = ty
                && !hint.ty.to_string().contains('.') =>
        {
            format!("({}.{}){}", table.keyspace, user.name, name(&hint.term))
        }
        (None, _) => name(&selector.term),
    }
}

/// Whether the term is `count` of a constant, which is another way to write `count(*)`.
fn is_count_of_constant(term: &Term) -> bool {
    let TermKind::Call(call) = &term.kind else { return false };
    let [Term { kind: TermKind::Constant(_), .. }] = &call.arguments[..] else { return false };
    call.function.name.text == "count"
}

fn names(terms: &[Term]) -> String {
    terms.iter().map(name).collect::<Vec<_>>().join(", ")
}

fn name(term: &Term) -> String {
    match &term.kind {
        TermKind::Column(column) => column.text.to_string(),
        TermKind::CountRows => "count".into(),
        TermKind::Call(call) if matches!(&*call.function.name.text, "count_rows" | "countrows") => "count".into(),
        TermKind::Call(_) if is_count_of_constant(term) => "count".into(),
        TermKind::Call(call) => match &*call.function.name.text {
            function @ ("writetime" | "maxwritetime" | "ttl") => format!("{function}({})", names(&call.arguments)),
            function => format!("system.{}({})", function, names(&call.arguments)),
        },
        TermKind::Cast(cast) => format!("cast({} as {})", name(&cast.term), cast.ty),
        TermKind::TypeHint(hint) => format!("({}){}", hint.ty, name(&hint.term)),
        TermKind::Negation(of) => format!("-{}", name(of)),
        TermKind::Arithmetic(sum) => sum
            .rest
            .iter()
            .fold(name(&sum.first), |left, right| left + &format!(" {} {}", right.operator, name(&right.term))),
        TermKind::Field(field) => format!("{}.{}", name(&field.of), field.name.text),
        TermKind::Element(element) => format!("{}[{}]", name(&element.of), element.key),
        TermKind::Slice(slice) => {
            let bound = |bound: &Option<Term>| bound.as_ref().map(ToString::to_string).unwrap_or_default();
            format!("{}[{}..{}]", name(&slice.of), bound(&slice.from), bound(&slice.to))
        }
        TermKind::List(terms) => format!("[{}]", names(terms)),
        TermKind::Set(terms) => format!("{{{}}}", names(terms)),
        TermKind::Tuple(terms) => format!("({})", names(terms)),
        TermKind::Constant(_) | TermKind::Null | TermKind::Marker(_) | TermKind::Map(_) | TermKind::UserType(_) => {
            term.to_string()
        }
    }
}
