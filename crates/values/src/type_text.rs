//! Types from their CQL text, such as `map<text, frozen<list<int>>>`.
//!
//! The parser keeps a position in the text and recurses into brackets, at most `TYPE_DEPTH_MAX` levels deep.

use crate::{Native, Type, TypeError, UserType, limits};
use std::sync::Arc;

/// Finds a user type by its name, as it is without quotes, and by its keyspace if the text names one.
pub type FindUserType<'a> = &'a dyn Fn(Option<&str>, &str) -> Option<Arc<UserType>>;

struct Parser<'a> {
    text: &'a str,
    at: usize,
    levels_left: usize,
    find: FindUserType<'a>,
}

/// A name in a type's text.
struct Word {
    name: String,
    was_quoted: bool,
}

impl Type {
    /// A type from its CQL text. A type within a frozen type, a tuple or a vector becomes frozen.
    pub fn parse(text: &str, find: FindUserType) -> Result<Type, TypeError> {
        if text.len() > limits::TYPE_TEXT_BYTES_MAX {
            return Err(TypeError::Limit { what: "bytes of text", max: limits::TYPE_TEXT_BYTES_MAX });
        }
        let mut parser = Parser { text, at: 0, levels_left: limits::TYPE_DEPTH_MAX, find };
        let ty = parser.ty()?;
        match parser.rest().is_empty() {
            true => ty.checked(),
            false => Err(parser.expected("the end")),
        }
    }

    /// A type that has no user type within it.
    pub fn parse_plain(text: &str) -> Result<Type, TypeError> {
        Type::parse(text, &|_, _| None)
    }
}

impl Parser<'_> {
    fn expected(&self, expected: &'static str) -> TypeError {
        let text = self.text.chars().take(80).collect();
        TypeError::Syntax { text, expected, at: self.text[..self.at].chars().count() + 1 }
    }

    /// The text from the next character on that is no blank.
    fn rest(&mut self) -> &str {
        let rest = self.text[self.at..].trim_start();
        self.at = self.text.len() - rest.len();
        rest
    }

    fn take(&mut self, symbol: char, expected: &'static str) -> Result<(), TypeError> {
        match self.rest().starts_with(symbol) {
            true => self.at += symbol.len_utf8(),
            false => return Err(self.expected(expected)),
        }
        Ok(())
    }

    fn word(&mut self) -> Result<Word, TypeError> {
        let rest = self.rest();
        if rest.starts_with('"') {
            return self.quoted();
        }
        let len = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(rest.len());
        let name = rest[..len].to_ascii_lowercase();
        match len {
            0 => Err(self.expected("the name of a type")),
            _ => {
                self.at += len;
                Ok(Word { name, was_quoted: false })
            }
        }
    }

    /// A name in quotes, within which two quotes stand for one.
    fn quoted(&mut self) -> Result<Word, TypeError> {
        let (mut name, mut chars) = (String::new(), self.text[self.at + 1..].char_indices().peekable());
        while let Some((index, c)) = chars.next() {
            if c == '"' && chars.next_if(|(_, next)| *next == '"').is_none() {
                self.at += 1 + index + 1;
                return Ok(Word { name, was_quoted: true });
            }
            name.push(c);
        }
        Err(self.expected("a name that ends with a quote"))
    }

    fn ty(&mut self) -> Result<Type, TypeError> {
        let deep = TypeError::Limit { what: "levels, of which each frozen<> is one", max: limits::TYPE_DEPTH_MAX };
        self.levels_left = self.levels_left.checked_sub(1).ok_or(deep)?;
        let Word { name, was_quoted } = self.word()?;
        let ty = match self.rest().starts_with('<') && !was_quoted {
            true => self.compound(&name)?,
            false => self.simple(name, was_quoted)?,
        };
        self.levels_left += 1;
        Ok(ty)
    }

    fn compound(&mut self, name: &str) -> Result<Type, TypeError> {
        self.take('<', "<")?;
        let first = self.ty()?;
        let ty = match name {
            "list" => Type::List(Arc::new(first)),
            "set" => Type::Set(Arc::new(first)),
            "map" => {
                self.take(',', "a comma and the type of the map's values")?;
                Type::Map(Arc::new(first), Arc::new(self.ty()?))
            }
            "tuple" => self.tuple(first)?,
            "vector" => self.vector(first)?,
            "frozen" if matches!(first, Type::Native(_) | Type::Vector(..)) => {
                return Err(TypeError::Frozen { inner: first.to_string() });
            }
            "frozen" => first.freeze(),
            _ => return Err(self.expected("list, set, map, tuple, vector or frozen before the <")),
        };
        self.take('>', ">")?;
        Ok(ty)
    }

    fn tuple(&mut self, first: Type) -> Result<Type, TypeError> {
        let mut fields = vec![first.freeze()];
        while self.rest().starts_with(',') {
            self.take(',', "a comma")?;
            fields.push(self.ty()?.freeze());
        }
        Ok(Type::Tuple(fields.into()))
    }

    fn vector(&mut self, element: Type) -> Result<Type, TypeError> {
        self.take(',', "a comma and the number of the vector's elements")?;
        let rest = self.rest();
        let len = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        let Ok(dimension) = rest[..len].parse::<u64>() else { return Err(self.expected("a number of elements")) };
        self.at += len;
        let dimension = u16::try_from(dimension).map_err(|_| TypeError::Dimension { found: dimension })?;
        Ok(Type::Vector(Arc::new(element.freeze()), dimension))
    }

    /// A native type, or a user type, which may have the name of its keyspace in front. A name in quotes is a user type.
    fn simple(&mut self, name: String, was_quoted: bool) -> Result<Type, TypeError> {
        if self.rest().starts_with('.') {
            self.take('.', ".")?;
            let user = self.word()?.name;
            return self.user(Some(&name), &user);
        }
        match name.parse::<Native>() {
            Ok(native) if !was_quoted => Ok(Type::Native(native)),
            _ => self.user(None, &name),
        }
    }

    fn user(&self, keyspace: Option<&str>, name: &str) -> Result<Type, TypeError> {
        let unknown = || TypeError::Unknown { name: name.chars().take(80).collect() };
        (self.find)(keyspace, name).map(Type::User).ok_or_else(unknown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Quoted, generate, is_reserved};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_type_comes_back_from_its_text(ty in generate::types(false), is_frozen: bool) {
            let ty = if is_frozen { ty.freeze() } else { ty };
            let users = ty.user_types();
            let find = |_: Option<&str>, name: &str| users.iter().find(|user| user.name.as_str() == name).map(|user| Arc::clone(user));
            prop_assert_eq!(Type::parse(&ty.to_string(), &find), Ok(ty.clone()));
        }

        #[test]
        fn any_text_is_a_type_or_refused(text in r#"(list|set|map|frozen|int|[<>,."é ]){0,12}"#) {
            if let Ok(ty) = Type::parse_plain(&text) {
                prop_assert_eq!(Type::parse_plain(&ty.to_string()), Ok(ty));
            }
        }
    }

    fn shown(text: &str) -> String {
        Type::parse_plain(text).map_or_else(|error| error.to_string(), |ty| ty.to_string())
    }

    #[test]
    fn what_stands_within_a_frozen_type_is_frozen() {
        assert_eq!(shown("frozen<list<set<int>>>"), "frozen<list<frozen<set<int>>>>");
        assert_eq!(shown("Frozen<Tuple<varchar, list<int>>>"), "frozen<tuple<text, frozen<list<int>>>>");
        assert_eq!(shown("vector< list<int> ,2>"), "vector<frozen<list<int>>, 2>");
    }

    #[test]
    fn a_type_that_cql_does_not_have_is_refused_by_its_reason() {
        assert_eq!(shown("list<list<int>>"), "list<int> within a list must be frozen: write frozen<list<int>>");
        assert_eq!(shown("set<duration>"), "duration cannot stand within a set");
        assert_eq!(shown("list<counter>"), "counter cannot stand within a list");
        assert_eq!(shown("frozen<int>"), "only a collection, a tuple or a user type can be frozen, and int is none");
        assert_eq!(shown("vector<int, 0>"), "a vector has 1 to 65535 elements, not 0");
        assert_eq!(shown("address"), "there is no type address");
        assert_eq!(shown("list<int"), "\"list<int\" is no type of CQL: expected > at character 9");
        assert_eq!(shown(&"list<".repeat(20_000)), "a type has at most 65536 bytes of text");
        assert_eq!(shown(&"frozen<".repeat(9_000)), "a type has at most 32 levels, of which each frozen<> is one");
    }

    #[test]
    fn names_have_quotes_where_cql_needs_them() {
        let quoted = |name| Quoted(name).to_string();
        assert_eq!(
            ["a_1", "key", "Zip", "1a", "a b", "select", "x\"y"].map(quoted),
            ["a_1", "key", "\"Zip\"", "\"1a\"", "\"a b\"", "\"select\"", "\"x\"\"y\""]
        );
        assert!(is_reserved("SELECT") && !is_reserved("key"));
        for bad in ["", "a\nb", &"x".repeat(256)] {
            assert!(bad.parse::<crate::Identifier>().is_err(), "{bad:?}");
        }
    }
}
