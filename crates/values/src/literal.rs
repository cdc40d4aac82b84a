//! Values from CQL literals: `{'a': [1, 2], 'b': []}`, `(1, null)`, `{street: 'x', "Zip": 1}`.
//!
//! The type says what to expect, so the recursion goes as deep as the type, at most `TYPE_DEPTH_MAX` levels.

use crate::{Native, Type, UserType, ValueError, assemble, from_text, normal, python};
use std::borrow::Cow;

/// Reads a literal of a type. Sets and maps come in their order. Null is refused but for fields.
pub fn from_literal(ty: &Type, text: &str) -> Result<Vec<u8>, ValueError> {
    read(ty, Literal { text, rest: text, loose: None, is_python: false })
        .and_then(|value| Ok(normal(ty, &value)?.into_owned()))
}

/// The quotes around a native value within a literal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quotes {
    None,
    /// A backslash within them was taken as it is, as in CQL.
    Plain,
    /// Backslashes within them were read as escapes.
    Escaping,
}

/// The reader of a native value's text, which may take it for null.
pub type ReadWord<'a> = dyn FnMut(&Type, &str, Quotes) -> Result<Option<Vec<u8>>, ValueError> + 'a;

/// As `from_literal`, for files: a list or set has either kind of brackets, and text may stand in double quotes or be one word, as
/// PostgreSQL, Python, NumPy and pandas write them. The result is not in its normal form yet. With `is_python`, single quotes have Python's escapes.
pub fn from_file_literal(
    ty: &Type,
    text: &str,
    is_python: bool,
    word: &mut ReadWord<'_>,
) -> Result<Vec<u8>, ValueError> {
    read(ty, Literal { text, rest: text, loose: Some(word), is_python })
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
    loose: Option<&'a mut ReadWord<'n>>,
    is_python: bool,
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
        self.rest = self.rest.trim_start();
        let Some(within) = self.loose.as_ref().and_then(|_| python::within_call(self.rest)) else {
            return self.bare_value(ty.thawed());
        };
        self.rest = within.trim_start();
        let value = self.bare_value(ty.thawed())?;
        self.rest = python::after_call(self.rest).ok_or_else(|| self.expected(ty, "a closing bracket"))?;
        Ok(value)
    }

    fn bare_value(&mut self, ty: &Type) -> Result<Part, ValueError> {
        let (start, word_len) = (self.rest, self.word_len());
        let is_compound = self.loose.is_some() && !matches!(ty, Type::Native(_));
        if let Some(rest) = self.rest.strip_prefix("set()").filter(|_| is_compound) {
            self.rest = rest;
            return assemble(ty, Vec::<Part>::new()).map(Some);
        }
        let word = &self.rest[..word_len];
        if word.eq_ignore_ascii_case("null") || (word == "None" && (is_compound || self.is_python)) {
            self.rest = &self.rest[word_len..];
            return Ok(None);
        }
        let parts = match ty {
            Type::Native(_) => return self.native(ty, word_len),
            Type::List(element) | Type::Vector(element, _) | Type::Set(element) => {
                let has_braces =
                    if self.loose.is_some() { self.rest.starts_with('{') } else { matches!(ty, Type::Set(_)) };
                let brackets = if has_braces { ('{', '}') } else { ('[', ']') };
                let is_of_postgres = has_braces && self.loose.is_some() && is_text(element);
                self.parts(ty, brackets, |literal, _| match literal.postgres_word().filter(|_| is_of_postgres) {
                    Some(length) => Ok(vec![literal.word(element, length)?]),
                    None => Ok(vec![literal.value(element)?]),
                })?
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
        assemble_text(ty, parts, start).map(Some)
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
        // NumPy separates by blanks. A text without quotes could have one within it.
        let may_have_blanks = self.loose.is_some() && open == '[';
        let (mut index, mut has_blanks, mut was_word) = (0, None, false);
        while !self.has(close) {
            if index > 0 {
                let is_blank = self.rest.starts_with(char::is_whitespace) && !self.rest.trim_start().starts_with(',');
                if !*has_blanks.get_or_insert(may_have_blanks && is_blank && !was_word) {
                    self.take(',', ty, "a comma or the closing bracket")?;
                } else if !is_blank || was_word {
                    return Err(self.expected(ty, "a blank or the closing bracket"));
                }
                // Python writes a tuple of one as `(1,)`.
                if self.loose.is_some() && open == '(' && self.has(close) {
                    break;
                }
            }
            let next = self.rest.trim_start();
            // NumPy writes no zero before a digit, so `[1 000]` has a number with a blank between its thousands.
            if has_blanks == Some(true) && matches!(next.as_bytes(), [b'0', b'0'..=b'9', ..]) {
                return Err(self.expected(ty, "a comma or the closing bracket"));
            }
            if may_have_blanks && next.starts_with("...") {
                return Err(self.expected(ty, "all elements, and not the ... of a shortened array"));
            }
            was_word = matches!(ty, Type::List(of) | Type::Set(of) | Type::Vector(of, _) if is_text(of))
                && !next.starts_with(['\'', '"']);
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
            let position = user.position(&name).ok_or_else(|| ValueError::text(ty, "the name of a field", &name))?;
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
        if self.loose.is_some() && self.rest.starts_with('\'') {
            return self.quoted(ty, "'");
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

    /// Length of a text that PostgreSQL writes without quotes, although it has symbols of CQL, as `O'Brien` or `10:30`.
    fn postgres_word(&self) -> Option<usize> {
        let length = self.rest.find(|c: char| c.is_whitespace() || ",{}\"\\".contains(c))?;
        let (word, rest) = self.rest.split_at(length);
        let is_other = ["'", "$$", "np.str_("].iter().any(|start| word.starts_with(start));
        (!is_other && word.contains(['\'', ':', '[', ']', ')']) && rest.starts_with([',', '}'])).then_some(length)
    }

    fn word(&mut self, ty: &Type, length: usize) -> Result<Part, ValueError> {
        let word;
        (word, self.rest) = self.rest.split_at(length);
        self.loose.as_mut().map_or_else(|| from_text(ty, word).map(Some), |read| read(ty, word, Quotes::None))
    }

    /// A text in quotes, within which a backslash escapes.
    fn escaped(&mut self, ty: &Type) -> Result<String, ValueError> {
        let expected = "a closing quote, and after each backslash a quote, a backslash or an escape of Python";
        let (text, rest) = python::unescaped(self.rest).ok_or_else(|| self.expected(ty, expected))?;
        self.rest = rest;
        Ok(text)
    }

    fn native(&mut self, ty: &Type, word_len: usize) -> Result<Part, ValueError> {
        let ((word, rest), is_loose) = (self.rest.split_at(word_len), self.loose.is_some());
        let (text, quotes) = if is_loose && (word.starts_with('"') || (self.is_python && word.starts_with('\''))) {
            (self.escaped(ty)?.into(), Quotes::Escaping)
        } else if let Some(mark) = ["'", "$$"].into_iter().find(|mark| self.rest.starts_with(mark)) {
            (self.quoted(ty, mark)?.into(), Quotes::Plain)
        } else if let Some((digits, rest)) = python::bytes(self.rest).filter(|_| is_loose && *ty == Type::BLOB) {
            self.rest = rest;
            (digits.into(), Quotes::Escaping)
        } else if let Some((usual, rest)) = python::moment(self.rest).filter(|_| is_loose && !is_text(ty)) {
            self.rest = rest;
            (usual.into(), Quotes::Escaping)
        } else if word.is_empty() || (*ty == Type::TEXT && (!is_loose || word.contains(['\'', '"', '{', '[', '\\']))) {
            return Err(self.expected(ty, if *ty == Type::TEXT { "text in single quotes" } else { "a value" }));
        } else {
            self.rest = rest;
            // NumPy's booleans are `np.True_` and `np.False_`.
            let of_numpy = word.strip_prefix("np.").filter(|_| is_loose && !is_text(ty));
            (Cow::from(of_numpy.map_or(word, |word| word.trim_end_matches('_'))), Quotes::None)
        };
        self.loose.as_mut().map_or_else(|| from_text(ty, &text).map(Some), |read| read(ty, &text, quotes))
    }
}

/// As `assemble`, with errors that quote the text of the parts, because its writer has never seen their bytes.
pub fn assemble_text(ty: &Type, parts: Vec<Option<Vec<u8>>>, text: &str) -> Result<Vec<u8>, ValueError> {
    let expected = match ty.thawed() {
        Type::Tuple(_) | Type::User(_) => None,
        _ if parts.contains(&None) => Some("no null within a collection"),
        Type::Vector(_, dimension) if parts.len() != usize::from(*dimension) => {
            Some("as many elements as its type says")
        }
        _ => None,
    };
    expected.map_or_else(|| assemble(ty, parts), |expected| Err(ValueError::text(ty, expected, text)))
}

fn is_text(ty: &Type) -> bool {
    matches!(ty, Type::Native(Native::Text | Native::Ascii))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{compare, generate, to_json, to_literal, to_text};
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
        for (ty, bad) in [("list<int>", "[1, null]"), ("vector<int, 2>", "[1]"), ("map<int, int>", "{null: 1}")] {
            assert!(read(ty, bad).unwrap_err().starts_with(&format!("{bad:?} is no value")), "{ty} {bad}");
        }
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
    fn the_lists_of_python_and_numpy_are_read_or_refused() {
        let read = |of: &str, text: &str, is_python| {
            let value = from_file_literal(&ty(of), text, is_python, &mut |ty, text, _| from_text(ty, text).map(Some));
            value.and_then(|value| to_literal(&ty(of), &value)).ok()
        };
        for (of, text, expected) in [
            ("vector<float, 3>", "[ 0.5  -0.25\n  1.  ]", Some("[0.5, -0.25, 1.0]")),
            ("list<frozen<list<int>>>", "[[1 2]\n [3 4]]", Some("[[1, 2], [3, 4]]")),
            ("list<text>", r#"['a b' "it's" '5\xa0kg\\']"#, Some("['a b', 'it''s', '5\u{a0}kg\\']")),
            ("list<double>", "[np.float64(0.5), np.float32(1e-05)]", Some("[0.5, 1e-5]")),
            ("list<boolean>", "[np.True_, False]", Some("[true, false]")),
            ("vector<int, 2>", "array([1, 2], dtype=int32)", Some("[1, 2]")),
            ("set<decimal>", "{Decimal('1.50')}", Some("{1.50}")),
            ("set<int>", "set()", Some("{}")),
            ("tuple<blob, text>", r"(b'a\x00', None)", Some("(0x6100, null)")),
            ("tuple<int>", "(1,)", Some("(1)")),
            (
                "list<date>",
                "[datetime.date(2024, 2, 9), datetime.date(999, 1, 1)]",
                Some("['2024-02-09', '0999-01-01']"),
            ),
            ("list<time>", "[datetime.time(1, 2, 3, 40)]", Some("['01:02:03.000040000']")),
            (
                "tuple<timestamp>",
                "(datetime.datetime(2024, 2, 29, 13, 30, tzinfo=datetime.timezone.utc),)",
                Some("('2024-02-29T13:30:00.000Z')"),
            ),
            ("list<timestamp>", "[datetime.datetime(2024, 2, 29, 1, 0, tzinfo=ZoneInfo(key='CET'))]", None),
            ("list<date>", "[datetime.date(2023, 2, 29)]", None),
            ("list<int>", "[1 2 ... 9]", None),
            ("list<text>", "['a', ..., 'z']", None),
            ("list<text>", "{https://a.org/x,O'Brien,UUID(x)}", Some("['https://a.org/x', 'O''Brien', 'UUID(x)']")),
            ("list<int>", "[1 000]", None),
            ("list<int>", "[1 000, 2]", None),
            ("list<int>", "[1, 2 3]", None),
            ("list<text>", "[a b]", None),
            ("list<text>", r"['\ud83d']", None),
            ("list<int>", "array([1], shape=(9,))", None),
        ] {
            assert_eq!(read(of, text, true).as_deref(), expected, "{text}");
        }
        assert_eq!(read("list<text>", r"['C:\new', 'it''s']", false).as_deref(), Some(r"['C:\new', 'it''s']"));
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
