//! Values from CQL literals: `{'a': [1, 2], 'b': []}`, `(1, null)`, `{street: 'x', "Zip": 1}`.
//!
//! The type says what to expect, so the recursion goes as deep as the type, at most `TYPE_DEPTH_MAX` levels.

use crate::{Type, UserType, ValueError, assemble, from_text, normal};

/// Reads a literal of a type. Sets and maps come in their order. Null is refused but for fields.
pub fn from_literal(ty: &Type, text: &str) -> Result<Vec<u8>, ValueError> {
    read(ty, Literal { text, rest: text, loose: None }).and_then(|value| Ok(normal(ty, &value)?.into_owned()))
}

/// The reader of a native value's text.
pub type ReadNative<'a> = dyn FnMut(&Type, &str) -> Result<Vec<u8>, ValueError> + 'a;

/// As `from_literal`, for files: a list or set has either kind of brackets, and text may stand in double quotes or be one word, as
/// PostgreSQL and Python write them. The result is not in its normal form yet.
pub fn from_loose_literal(ty: &Type, text: &str, native: &mut ReadNative<'_>) -> Result<Vec<u8>, ValueError> {
    read(ty, Literal { text, rest: text, loose: Some(native) })
}

fn read(ty: &Type, mut literal: Literal<'_, '_>) -> Result<Vec<u8>, ValueError> {
    let text = literal.text;
    let value = literal.value(ty)?.ok_or_else(|| ValueError::text(ty, "a value that is not null", text))?;
    match literal.rest.trim_start() {
        "" => Ok(value),
        _ => Err(literal.expected(ty, "the end")),
    }
}

struct Literal<'a, 'n> {
    text: &'a str,
    rest: &'a str,
    loose: Option<&'a mut ReadNative<'n>>,
}

/// The value of a field or element; none is null.
type Part = Option<Vec<u8>>;

impl Literal<'_, '_> {
    fn expected(&self, ty: &Type, expected: &'static str) -> ValueError {
        ValueError::text(ty, expected, if self.rest.is_empty() { self.text } else { self.rest })
    }

    /// Takes a symbol, if it comes next.
    fn has(&mut self, symbol: char) -> bool {
        let after = self.rest.trim_start().strip_prefix(symbol);
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    fn take(&mut self, symbol: char, ty: &Type, expected: &'static str) -> Result<(), ValueError> {
        if self.has(symbol) { Ok(()) } else { Err(self.expected(ty, expected)) }
    }

    fn value(&mut self, ty: &Type) -> Result<Part, ValueError> {
        let ty = ty.thawed();
        self.rest = self.rest.trim_start();
        let word_len = self.word_len();
        if self.rest[..word_len].eq_ignore_ascii_case("null") {
            self.rest = &self.rest[word_len..];
            return Ok(None);
        }
        let parts = match ty {
            Type::Native(_) => return self.native(ty, word_len).map(Some),
            Type::List(element) | Type::Vector(element, _) | Type::Set(element) => {
                let has_braces =
                    if self.loose.is_some() { self.rest.starts_with('{') } else { matches!(ty, Type::Set(_)) };
                let brackets = if has_braces { ('{', '}') } else { ('[', ']') };
                self.parts(ty, brackets, |literal, _| Ok(vec![literal.value(element)?]))?
            }
            Type::Tuple(fields) => {
                let mut values = self.parts(ty, ('(', ')'), |literal, index| match fields.get(index) {
                    Some(field) => Ok(vec![literal.value(field)?]),
                    None => Err(literal.expected(ty, "no more fields")),
                })?;
                values.resize(fields.len(), None);
                values
            }
            Type::Map(key, value) => self.parts(ty, ('{', '}'), |literal, _| {
                let key = literal.value(key)?;
                literal.take(':', ty, "a colon after the key")?;
                Ok(vec![key, literal.value(value)?])
            })?,
            Type::User(user) => self.fields(ty, user)?,
            Type::Frozen(_) => return Err(self.expected(ty, "a value")),
        };
        assemble(ty, parts).map(Some)
    }

    /// Parts within brackets, with commas between them.
    fn parts(
        &mut self,
        ty: &Type,
        (open, close): (char, char),
        mut part: impl FnMut(&mut Self, usize) -> Result<Vec<Part>, ValueError>,
    ) -> Result<Vec<Part>, ValueError> {
        self.take(open, ty, "an opening bracket")?;
        let mut parts = Vec::new();
        let mut index = 0;
        while !self.has(close) {
            if index > 0 {
                self.take(',', ty, "a comma or the closing bracket")?;
            }
            parts.extend(part(self, index)?);
            index += 1;
        }
        Ok(parts)
    }

    /// The fields of a user type by name, in any order. Those that are missing are null.
    fn fields(&mut self, ty: &Type, user: &UserType) -> Result<Vec<Part>, ValueError> {
        let mut values = vec![None; user.fields.len()];
        self.parts(ty, ('{', '}'), |literal, _| {
            let name = literal.name(ty)?;
            let position = user.position(&name).ok_or_else(|| literal.expected(ty, "the name of a field"))?;
            literal.take(':', ty, "a colon after the field's name")?;
            values[position] = literal.value(&user.fields[position].ty)?;
            Ok(Vec::new())
        })?;
        Ok(values)
    }

    fn name(&mut self, ty: &Type) -> Result<String, ValueError> {
        self.rest = self.rest.trim_start();
        if self.rest.starts_with('"') {
            return self.quoted(ty, "\"");
        }
        let (name, rest) = self.rest.split_at(self.word_len());
        self.rest = rest;
        Ok(name.to_ascii_lowercase())
    }

    /// A text with a mark at both ends, within which two marks stand for one.
    fn quoted(&mut self, ty: &Type, mark: &str) -> Result<String, ValueError> {
        let (mut text, mut rest) = (String::new(), &self.rest[mark.len()..]);
        loop {
            let Some((before, after)) = rest.split_once(mark) else { return Err(self.expected(ty, "a closing quote")) };
            text.push_str(before);
            match after.strip_prefix(mark).filter(|_| mark != "$$") {
                Some(after) => {
                    text.push_str(mark);
                    rest = after;
                }
                None => {
                    self.rest = after;
                    return Ok(text);
                }
            }
        }
    }

    /// Length of what comes next without quotes: up to a blank or a symbol that ends it.
    fn word_len(&self) -> usize {
        self.rest.find(|c: char| c.is_whitespace() || ",:]})".contains(c)).unwrap_or(self.rest.len())
    }

    /// A text in double quotes, within which a backslash escapes a quote or a backslash.
    fn escaped(&mut self, ty: &Type) -> Result<String, ValueError> {
        let (mut text, mut letters) = (String::new(), self.rest[1..].chars());
        loop {
            match letters.next() {
                Some('"') => break,
                Some('\\') => {
                    let letter = letters.next().filter(|letter| matches!(letter, '"' | '\\'));
                    text.push(letter.ok_or_else(|| self.expected(ty, "a quote or a backslash after a backslash"))?);
                }
                Some(letter) => text.push(letter),
                None => return Err(self.expected(ty, "a closing quote")),
            }
        }
        self.rest = letters.as_str();
        Ok(text)
    }

    fn native(&mut self, ty: &Type, word_len: usize) -> Result<Vec<u8>, ValueError> {
        let (word, rest) = self.rest.split_at(word_len);
        let text = if let Some(mark) = ["'", "$$"].into_iter().find(|mark| self.rest.starts_with(mark)) {
            self.quoted(ty, mark)?
        } else if self.loose.is_some() && self.rest.starts_with('"') {
            self.escaped(ty)?
        } else if word.is_empty()
            || (*ty == Type::TEXT && (self.loose.is_none() || word.contains(['\'', '"', '{', '[', '\\'])))
        {
            return Err(self.expected(ty, if *ty == Type::TEXT { "text in single quotes" } else { "a value" }));
        } else {
            self.rest = rest;
            word.into()
        };
        self.loose.as_mut().map_or_else(|| from_text(ty, &text), |native| native(ty, &text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Native, compare, generate, to_json, to_literal, to_text};
    use proptest::prelude::*;

    fn typed_values() -> impl Strategy<Value = (Type, Vec<u8>)> {
        generate::types(false).prop_flat_map(|ty| (Just(ty.clone()), generate::values(&ty)))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(1_500))]

        #[test]
        fn a_value_comes_back_from_its_literal_and_its_text((ty, value) in typed_values()) {
            let (literal, text) = (to_literal(&ty, &value).unwrap(), to_text(&ty, &value).unwrap());
            for back in [from_literal(&ty, &literal).unwrap(), from_text(&ty, &text).unwrap()] {
                prop_assert!(compare(&ty, &back, &value).is_eq(), "{ty} {literal}: {value:?} became {back:?}");
                prop_assert_eq!(to_literal(&ty, &back).unwrap(), literal.clone());
            }
            prop_assert!(to_json(&ty, &value).is_ok());
        }

        #[test]
        fn any_text_is_a_value_or_refused(ty in generate::types(false), text in r#"[-a-f0-9x{}\[\]():,'"$ é]{0,20}"#) {
            if let Ok(value) = from_literal(&ty, &text) {
                prop_assert_eq!(crate::check(&ty, &value), Ok(()));
            }
        }

        #[test]
        fn any_bytes_are_a_value_or_refused(ty in generate::types(false), value in prop::collection::vec(prop::sample::select(vec![0u8, 1, 2, 4, 8, 0x80, 0xFF]), 0..24)) {
            let is_value = crate::check(&ty, &value).is_ok();
            prop_assert_eq!(to_literal(&ty, &value).is_ok(), is_value);
            prop_assert_eq!(to_json(&ty, &value).is_ok(), is_value);
            prop_assert_eq!(crate::normal(&ty, &value).is_ok(), is_value);
        }
    }

    fn ty(text: &str) -> Type {
        Type::parse_plain(text).unwrap()
    }

    #[test]
    fn literals_are_read_as_cql_has_them() {
        let read = |text: &str, literal: &str| {
            from_literal(&ty(text), literal)
                .and_then(|value| to_literal(&ty(text), &value))
                .map_err(|error| error.to_string())
        };
        assert_eq!(read("set<int>", "{3, 1,3 }"), Ok("{1, 3}".into()));
        assert_eq!(
            read("map<text, frozen<list<int>>>", "{'b': [1, 2], 'a''s': []}"),
            Ok("{'a''s': [], 'b': [1, 2]}".into())
        );
        assert_eq!(read("tuple<int, text, boolean>", "(1, null)"), Ok("(1, null, null)".into()));
        assert_eq!(read("text", "$$it's$$"), Ok("'it''s'".into()));
        assert_eq!(read("list<blob>", "[0x]"), Ok("[0x]".into()));
        assert_eq!(read("blob", "0xCAFE"), Ok("0xcafe".into()));
        assert_eq!(read("vector<float, 2>", "[1, -2.5]"), Ok("[1.0, -2.5]".into()));
        assert_eq!(read("inet", "'::1'"), Ok("'::1'".into()));
        assert_eq!(read("decimal", "1.50"), Ok("1.50".into()));
        assert_eq!(read("decimal", "-1e-99"), Ok("-1e-99".into()));
        assert_eq!(
            read("int", "2147483648").unwrap_err(),
            "\"2147483648\" is no value of type int: expected an integer of 32 bits"
        );
        for (ty, bad) in [
            ("text", "a"),
            ("list<int>", "[1, null]"),
            ("list<int>", "[1"),
            ("int", "1 2"),
            ("int", "null"),
            ("int", ""),
            ("vector<int, 2>", "[1]"),
            ("tuple<int>", "(1, 2)"),
        ] {
            assert!(read(ty, bad).is_err(), "{ty} {bad}");
        }
    }

    #[test]
    fn json_has_numbers_where_no_reader_rounds_them() {
        let json = |text: &str, literal: &str| {
            to_json(&ty(text), &from_literal(&ty(text), literal).unwrap()).unwrap().to_string()
        };
        assert_eq!(
            json("map<int, frozen<tuple<float, varint>>>", "{1: (0.1, 2), 2: (NaN, null)}"),
            r#"{"1":[0.1,"2"],"2":["NaN",null]}"#
        );
        assert_eq!(json("timestamp", "0"), r#""1970-01-01T00:00:00.000Z""#);
        assert_eq!(to_json(&Native::Int.into(), &[]).unwrap(), "");
    }
}
