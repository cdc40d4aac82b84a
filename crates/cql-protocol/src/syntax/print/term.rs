//! Terms and types.

use super::{If, Joined, StringConstant};
use crate::syntax::{
    ast::{
        ArithmeticOperator, Call, Constant, ConstantKind, Entry, FieldValue, Marker, Operand, QualifiedName, Slice,
        Term, TermKind, Type, TypeName,
    },
    keyword::Keyword,
};
use kula_values::Quoted;
use std::fmt::{self, Display, Formatter, Write};

impl Display for Term<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.kind {
            TermKind::Constant(constant) => constant.fmt(f),
            TermKind::Null => f.write_str("NULL"),
            TermKind::Marker(marker) => marker.fmt(f),
            TermKind::List(terms) => write!(f, "[{}]", Joined(terms, ", ")),
            TermKind::Set(terms) => write!(f, "{{{}}}", Joined(terms, ", ")),
            TermKind::Map(entries) => write!(f, "{{{}}}", Joined(entries, ", ")),
            TermKind::UserType(fields) => write!(f, "{{{}}}", Joined(fields, ", ")),
            TermKind::Tuple(terms) => write!(f, "({})", Joined(terms, ", ")),
            TermKind::Call(call) => call.fmt(f),
            TermKind::CountRows => f.write_str("count(*)"),
            TermKind::Cast(cast) => write!(f, "CAST({} AS {})", cast.term, cast.ty),
            TermKind::TypeHint(hint) => write!(f, "({}) {}", hint.ty, hint.term),
            // Two hyphens would begin a comment.
            TermKind::Negation(term) => {
                let has_sign = matches!(term.kind, TermKind::Negation(_) | TermKind::Constant(_));
                write!(f, "-{}{term}", If(has_sign, " "))
            }
            TermKind::Arithmetic(arithmetic) => write!(f, "{}{}", arithmetic.first, Joined(&arithmetic.rest, "")),
            TermKind::Column(name) => column(f, &name.text),
            TermKind::Field(field) => write!(f, "{}.{}", field.of, field.name),
            TermKind::Element(element) => write!(f, "{}[{}]", element.of, element.key),
            TermKind::Slice(slice) => slice.fmt(f),
        }
    }
}

/// A column in a selector. Words that mean something else at its place are quoted.
fn column(f: &mut Formatter<'_>, name: &str) -> fmt::Result {
    match Keyword::of(name.as_bytes()) {
        Some(Keyword::Json | Keyword::Distinct | Keyword::As | Keyword::Per) => write!(f, "\"{name}\""),
        _ => Quoted(name).fmt(f),
    }
}

impl Display for Constant<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.kind {
            ConstantKind::String => StringConstant(&self.text).fmt(f),
            _ => f.write_str(&self.text),
        }
    }
}

impl Display for Marker<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => write!(f, ":{}", Quoted(name)),
            None => f.write_char('?'),
        }
    }
}

impl Display for Entry<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.key, self.value)
    }
}

impl Display for FieldValue<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.value)
    }
}

impl Display for Call<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let is_qualified = self.function.keyspace.is_some();
        match &*self.function.name.text {
            // The only reserved word that is a function's name.
            "token" if !is_qualified => f.write_str("token")?,
            // Without quotes it is the conversion.
            "cast" if !is_qualified => f.write_str("\"cast\"")?,
            _ => self.function.fmt(f)?,
        }
        write!(f, "({})", Joined(&self.arguments, ", "))
    }
}

impl Display for Operand<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, " {} {}", self.operator, self.term)
    }
}

impl Display for ArithmeticOperator {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_char(match self {
            ArithmeticOperator::Add => '+',
            ArithmeticOperator::Subtract => '-',
            ArithmeticOperator::Multiply => '*',
            ArithmeticOperator::Divide => '/',
            ArithmeticOperator::Remainder => '%',
        })
    }
}

impl Display for Slice<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}[", self.of)?;
        if let Some(from) = &self.from {
            write!(f, "{from} ")?;
        }
        f.write_str("..")?;
        if let Some(to) = &self.to {
            write!(f, " {to}")?;
        }
        f.write_char(']')
    }
}

impl Display for Type<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.name {
            // The only reserved word that is a type's name.
            TypeName::Name(QualifiedName { keyspace: None, name })
                if name.text == "set" && !self.parameters.is_empty() =>
            {
                f.write_str("set")?;
            }
            TypeName::Name(name) => name.fmt(f)?,
            TypeName::Class(class, _) => StringConstant(class).fmt(f)?,
        }
        if self.parameters.is_empty() {
            return Ok(());
        }
        write!(f, "<{}", Joined(&self.parameters, ", "))?;
        if let Some(dimension) = self.dimension {
            write!(f, ", {dimension}")?;
        }
        f.write_char('>')
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_function_that_differs_from_a_keyword_only_in_case_keeps_its_name() {
        let text = r#"SELECT "Cast"(a), "Token"(a), "cast"(a), token(a) FROM t"#;
        assert_eq!(crate::syntax::parse(text).unwrap().statement.to_string(), text);
    }
}
