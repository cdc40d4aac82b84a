//! The parser: recursive descent over two tokens, without going back.
//!
//! Each token that a rule expects and does not find is noted until the next token is taken, so an error can name
//! everything that could have stood there. Recursion is bounded by `NESTING_MAX`, memory by `TOKENS_MAX`.

mod data;
mod index;
mod roles;
mod schema;
mod statement;
mod term;
mod types;
mod unsupported;
mod view;

use super::{
    ast::{Constant, ConstantKind, Name, Offset, QualifiedName, Statement, Text},
    error::{Expected, Problem, SyntaxError, unexpected},
    keyword::Keyword,
    limits::{NESTING_MAX, STATEMENT_BYTES_MAX, TOKENS_MAX},
    position::Position,
    token::{Lexer, Symbol, Token, TokenKind},
};
use std::borrow::Cow;

/// A statement, and how many values a request must bring for it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Parsed<'a> {
    pub statement: Statement<'a>,
    pub marker_count: u16,
}

/// Reads a text that is one statement, perhaps with a `;` behind it.
pub fn parse(text: &str) -> Result<Parsed<'_>, SyntaxError> {
    if text.len() > STATEMENT_BYTES_MAX {
        let problem = Problem::TooLong { bytes: text.len() };
        return Err(SyntaxError { at: Offset(0), position: Position { line: 1, column: 1 }, problem });
    }
    let mut parser = Parser::new(text);
    let may_have_password = parser.may_have_password();
    let parsed = parser.statement();
    let end = if parsed.is_ok() { parser.end() } else { Ok(()) };
    match (parsed, end) {
        (Ok(statement), Ok(())) => Ok(Parsed { statement, marker_count: parser.marker_count }),
        (Err(error), _) | (_, Err(error)) if may_have_password => {
            Err(SyntaxError { problem: roles::without_words(error.problem), ..*error })
        }
        (Err(error), _) | (_, Err(error)) => Err(*error),
    }
}

/// The error is boxed, because nearly every rule returns one of these.
type Parse<T> = Result<T, Box<SyntaxError>>;

/// Elements for which a list has room at first. A vector would choose as many, by a slower path.
const LIST_CAPACITY: usize = 4;

struct Parser<'a> {
    text: &'a str,
    lexer: Lexer<'a>,
    current: Token,
    next: Token,
    /// End of the token before the current one.
    previous_end: usize,
    /// The tokens that were expected at the current position. Any beyond the array's size are left out of an error's
    /// text.
    expected: [Expected; 16],
    expected_count: usize,
    token_count: u32,
    marker_count: u16,
    depth: u8,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str) -> Parser<'a> {
        let mut lexer = Lexer::new(text);
        let (current, next) = (lexer.next(), lexer.next());
        Parser {
            text,
            lexer,
            current,
            next,
            previous_end: 0,
            expected: [Expected::Statement; 16],
            expected_count: 0,
            token_count: 0,
            marker_count: 0,
            depth: 0,
        }
    }

    /// Takes the current token. Past `TOKENS_MAX` the text seems to end, which `error` and `end` tell apart.
    fn advance(&mut self) -> Token {
        let token = self.current;
        self.token_count += 1;
        self.previous_end = token.end;
        self.current = self.next;
        self.next = match self.has_too_many_tokens() {
            true => Token { kind: TokenKind::End, ..self.next },
            false => self.lexer.next(),
        };
        self.expected_count = 0;
        token
    }

    fn has_too_many_tokens(&self) -> bool {
        self.token_count >= TOKENS_MAX
    }

    fn at(&self) -> Offset {
        offset(self.current.start)
    }

    fn note(&mut self, expected: Expected) {
        if let Some(slot) = self.expected.get_mut(self.expected_count) {
            *slot = expected;
            self.expected_count += 1;
        }
    }

    /// The error for a current token that is none of the expected ones.
    #[cold]
    fn error<T>(&self) -> Parse<T> {
        let problem = match self.has_too_many_tokens() {
            true => Problem::TooManyTokens,
            false => unexpected(self.text, self.current, &self.expected[..self.expected_count]),
        };
        self.problem(self.at(), problem)
    }

    fn expected<T>(&mut self, expected: Expected) -> Parse<T> {
        self.note(expected);
        self.error()
    }

    fn problem<T>(&self, at: Offset, problem: Problem) -> Parse<T> {
        Err(Box::new(SyntaxError { at, position: Position::of(self.text, at), problem }))
    }

    /// Runs a rule one level deeper.
    fn nested<T>(&mut self, rule: impl FnOnce(&mut Self) -> Parse<T>) -> Parse<T> {
        self.deeper()?;
        let result = rule(self);
        self.depth -= 1;
        result
    }

    fn deeper(&mut self) -> Parse<()> {
        if self.depth >= NESTING_MAX {
            return self.problem(self.at(), Problem::TooDeep);
        }
        self.depth += 1;
        Ok(())
    }

    fn is(&self, symbol: Symbol) -> bool {
        self.current.kind == TokenKind::Symbol(symbol)
    }

    fn is_keyword(&self, keyword: Keyword) -> bool {
        self.current.kind == TokenKind::Keyword(keyword)
    }

    /// Takes the symbol if it is there.
    fn eat(&mut self, symbol: Symbol) -> bool {
        let is_there = self.is(symbol);
        if is_there {
            self.advance();
        } else {
            self.note(Expected::Symbol(symbol));
        }
        is_there
    }

    fn expect(&mut self, symbol: Symbol) -> Parse<()> {
        if self.eat(symbol) { Ok(()) } else { self.error() }
    }

    fn eat_keyword(&mut self, keyword: Keyword) -> bool {
        let is_there = self.is_keyword(keyword);
        if is_there {
            self.advance();
        } else {
            self.note(Expected::Keyword(keyword));
        }
        is_there
    }

    fn expect_keyword(&mut self, keyword: Keyword) -> Parse<()> {
        if self.eat_keyword(keyword) { Ok(()) } else { self.error() }
    }

    /// Takes a word that is no keyword of Cassandra, so that it stays a name everywhere else.
    fn eat_word(&mut self, word: &'static str) -> bool {
        let is_there = self.is_word(word);
        if is_there {
            self.advance();
        }
        is_there
    }

    fn is_word(&self, word: &str) -> bool {
        self.current.kind == TokenKind::Name
            && self.text[self.current.start..self.current.end].eq_ignore_ascii_case(word)
    }

    /// Ends the statement at the first word of a feature of Cassandra 6 that Kula lacks.
    fn refuse_word(&self, word: &str, feature: &'static str) -> Parse<()> {
        if self.is_word(word) { self.problem(self.at(), Problem::NotThere { feature }) } else { Ok(()) }
    }

    fn expect_word(&mut self, word: &'static str) -> Parse<()> {
        if self.eat_word(word) { Ok(()) } else { self.expected(Expected::Thing(word)) }
    }

    /// Keywords that stand one behind the other. Once the first is there, the others must be.
    #[inline]
    fn eat_keywords(&mut self, keywords: &[Keyword]) -> Parse<bool> {
        let [first, rest @ ..] = keywords else { return Ok(false) };
        if !self.eat_keyword(*first) {
            return Ok(false);
        }
        self.expect_keywords(rest)?;
        Ok(true)
    }

    fn expect_keywords(&mut self, keywords: &[Keyword]) -> Parse<()> {
        keywords.iter().try_for_each(|keyword| self.expect_keyword(*keyword))
    }

    /// One or more, with commas between them.
    fn list<T>(&mut self, mut one: impl FnMut(&mut Self) -> Parse<T>) -> Parse<Vec<T>> {
        let mut all = Vec::with_capacity(LIST_CAPACITY);
        loop {
            all.push(one(self)?);
            if !self.eat(Symbol::Comma) {
                return Ok(all);
            }
        }
    }

    /// One or more between parentheses.
    fn parenthesized<T>(&mut self, one: impl FnMut(&mut Self) -> Parse<T>) -> Parse<Vec<T>> {
        self.expect(Symbol::LeftParenthesis)?;
        let all = self.list(one)?;
        self.expect(Symbol::RightParenthesis)?;
        Ok(all)
    }

    /// One or more with `AND` between them.
    fn conjunction<T>(&mut self, mut one: impl FnMut(&mut Self) -> Parse<T>) -> Parse<Vec<T>> {
        let mut all = Vec::with_capacity(LIST_CAPACITY);
        loop {
            all.push(one(self)?);
            if !self.eat_keyword(Keyword::And) {
                return Ok(all);
            }
        }
    }

    /// `of` says whose name it is: "a column".
    fn name(&mut self, of: &'static str) -> Parse<Name<'a>> {
        if !is_name(self.current.kind) {
            return self.expected(Expected::Name(of));
        }
        let token = self.advance();
        Ok(self.name_of(token))
    }

    #[inline]
    fn name_of(&self, token: Token) -> Name<'a> {
        Name { text: self.name_text(token), at: offset(token.start) }
    }

    fn qualified_name(&mut self, of: &'static str) -> Parse<QualifiedName<'a>> {
        let name = self.name(of)?;
        if !self.is(Symbol::Dot) {
            return Ok(QualifiedName { keyspace: None, name });
        }
        self.advance();
        Ok(QualifiedName { keyspace: Some(name), name: self.name(of)? })
    }

    #[inline]
    fn name_text(&self, token: Token) -> Text<'a> {
        let written = &self.text[token.start..token.end];
        match token.kind == TokenKind::QuotedName || written.bytes().any(|byte| byte.is_ascii_uppercase()) {
            true => normalized_name(written),
            false => Cow::Borrowed(written),
        }
    }

    fn string(&mut self, what: &'static str) -> Parse<Text<'a>> {
        if self.current.kind != TokenKind::Constant(ConstantKind::String) {
            return self.expected(Expected::Thing(what));
        }
        let token = self.advance();
        Ok(self.string_text(token))
    }

    fn string_text(&self, token: Token) -> Text<'a> {
        let written = &self.text[token.start..token.end];
        match written.strip_prefix("$$").and_then(|rest| rest.strip_suffix("$$")) {
            Some(inner) => Cow::Borrowed(inner),
            None => unquoted(written, "'", "''"),
        }
    }

    fn integer(&mut self, what: &'static str) -> Parse<Constant<'a>> {
        if self.current.kind != TokenKind::Constant(ConstantKind::Integer) {
            return self.expected(Expected::Thing(what));
        }
        let token = self.advance();
        Ok(Constant { kind: ConstantKind::Integer, text: Cow::Borrowed(&self.text[token.start..token.end]) })
    }
}

/// Whether a token can be a name.
fn is_name(kind: TokenKind) -> bool {
    match kind {
        TokenKind::Name | TokenKind::QuotedName => true,
        TokenKind::Keyword(keyword) => !keyword.is_reserved(),
        TokenKind::Constant(_) | TokenKind::Symbol(_) | TokenKind::Comment | TokenKind::Invalid(_) | TokenKind::End => {
            false
        }
    }
}

/// A name without its quotes, or else in lower case.
#[cold]
fn normalized_name(written: &str) -> Text<'_> {
    if written.starts_with('"') { unquoted(written, "\"", "\"\"") } else { Cow::Owned(written.to_ascii_lowercase()) }
}

/// Text between two quotes, with doubled quotes made single.
fn unquoted<'a>(written: &'a str, quote: &str, doubled: &str) -> Text<'a> {
    let inner = &written[quote.len()..written.len() - quote.len()];
    match inner.contains(quote) {
        true => Cow::Owned(inner.replace(doubled, quote)),
        false => Cow::Borrowed(inner),
    }
}

/// No text is longer than `STATEMENT_BYTES_MAX`, which fits.
#[allow(clippy::cast_possible_truncation, reason = "see above")]
fn offset(at: usize) -> Offset {
    Offset(at as u32)
}
