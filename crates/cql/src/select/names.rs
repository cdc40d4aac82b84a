//! The names of a result's columns, as Cassandra gives them: drivers make the fields of rows of them.

use crate::{
    definitions::Table,
    scope::without_frozen_vectors,
    syntax::{self, Call, Constant, ConstantKind, Name, QualifiedName, Selector, Term, TermKind, TypeName},
};
use kula_values::{Native, Type};

pub(super) fn column_name(selector: &Selector, table: &Table) -> String {
    selector.alias.as_ref().map_or_else(|| Names { table, is_key: false }.of(&selector.term), |it| it.text.to_string())
}

/// Whether the call is the function behind `count(*)`.
pub(super) fn is_count_rows(call: &Call) -> bool {
    matches!(&*call.function.name.text, "count_rows" | "countrows") && call.arguments.is_empty()
}

/// Whether the call is `count` of a constant, which is another way to write `count(*)`.
fn is_count_of_constant(call: &Call) -> bool {
    call.function.name.text == "count" && matches!(&call.arguments[..], [Term { kind: TermKind::Constant(_), .. }])
}

#[derive(Clone, Copy)]
struct Names<'a> {
    table: &'a Table,
    /// Whether the term is the key of an element or the bound of a slice, where functions have no keyspace.
    is_key: bool,
}

impl Names<'_> {
    fn of(self, term: &Term) -> String {
        let key = |term: &Term| Names { is_key: true, ..self }.of(term);
        match &term.kind {
            TermKind::Column(column) => column.text.to_string(),
            TermKind::CountRows => "count".into(),
            TermKind::Call(call) if is_count_rows(call) || is_count_of_constant(call) => "count".into(),
            TermKind::Call(call) => {
                let function = &*call.function.name.text;
                let is_plain = self.is_key
                    || matches!(function, "writetime" | "maxwritetime" | "ttl" | "row_writetime" | "row_ttl");
                format!("{}{function}({})", if is_plain { "" } else { "system." }, self.of_all(&call.arguments))
            }
            // A cast to the type that its value has already is left out.
            TermKind::Cast(cast) if self.has_type(&cast.term, &cast.ty) => self.of(&cast.term),
            TermKind::Cast(cast) => format!("cast({} as {})", self.of(&cast.term), cast.ty),
            TermKind::TypeHint(hint) => {
                format!("({}){}", self.qualified(&without_frozen_vectors(&hint.ty)), self.of(&hint.term))
            }
            TermKind::Negation(of) => format!("-{}", self.of(of)),
            TermKind::Arithmetic(sum) => sum.rest.iter().fold(self.of(&sum.first), |left, right| {
                left + &format!(" {} {}", right.operator, self.of(&right.term))
            }),
            TermKind::Field(field) => format!("{}.{}", self.of(&field.of), field.name.text),
            TermKind::Element(element) => format!("{}[{}]", self.of(&element.of), key(&element.key)),
            TermKind::Slice(slice) => {
                let bound = |bound: &Option<Term>| bound.as_ref().map(key).unwrap_or_default();
                format!("{}[{}..{}]", self.of(&slice.of), bound(&slice.from), bound(&slice.to))
            }
            TermKind::List(terms) => format!("[{}]", self.of_all(terms)),
            TermKind::Set(terms) => format!("{{{}}}", self.of_all(terms)),
            TermKind::Tuple(terms) => format!("({})", self.of_all(terms)),
            TermKind::Map(entries) => self.of_entries(entries.iter().map(|it| (self.of(&it.key), &it.value))),
            TermKind::UserType(fields) => {
                self.of_entries(fields.iter().map(|it| (it.name.text.to_string(), &it.value)))
            }
            TermKind::Constant(Constant { kind: ConstantKind::String, text }) => format!("'{text}'"),
            TermKind::Marker(_) => "?".into(),
            TermKind::Constant(_) | TermKind::Null => term.to_string(),
        }
    }

    fn of_all(self, terms: &[Term]) -> String {
        terms.iter().map(|term| self.of(term)).collect::<Vec<_>>().join(", ")
    }

    fn of_entries<'t>(self, entries: impl Iterator<Item = (String, &'t Term<'t>)>) -> String {
        let entries: Vec<String> = entries.map(|(key, value)| format!("{key}: {}", self.of(value))).collect();
        format!("{{{}}}", entries.join(", "))
    }

    /// Whether the term is a column of this type, or has a hint of it.
    fn has_type(self, term: &Term, ty: &syntax::Type) -> bool {
        let known = match &term.kind {
            TermKind::Column(column) => self.table.column(&column.text).map(|column| column.ty.clone()),
            TermKind::TypeHint(hint) => Type::parse_plain(&hint.ty.to_string()).ok(),
            _ => None,
        };
        known.is_some_and(|known| Type::parse_plain(&ty.to_string()) == Ok(known))
    }

    /// The type with the table's keyspace before each user type that names none.
    fn qualified<'t>(self, ty: &syntax::Type<'t>) -> syntax::Type<'t> {
        let mut name = ty.name.clone();
        if let TypeName::Name(QualifiedName { keyspace: keyspace @ None, name }) = &mut name
            && ty.parameters.is_empty()
            && name.text.parse::<Native>().is_err()
        {
            *keyspace = Some(Name { text: self.table.keyspace.to_string().into(), at: name.at });
        }
        syntax::Type {
            name,
            parameters: ty.parameters.iter().map(|it| self.qualified(it)).collect(),
            dimension: ty.dimension,
        }
    }
}
