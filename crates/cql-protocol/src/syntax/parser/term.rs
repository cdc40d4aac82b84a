//! Terms and selectors.

use super::{Parse, Parser, is_name, offset, types::is_set_type};
use crate::syntax::{
    ast::{
        Arithmetic, ArithmeticOperator, Call, Cast, Constant, ConstantKind, Element, Entry, Field, FieldValue, Marker,
        Offset, Operand, QualifiedName, Slice, Term, TermKind, Text, TypeHint,
    },
    error::{Expected, Problem},
    keyword::Keyword,
    token::{Symbol, Token, TokenKind},
};
use std::borrow::Cow;

/// Whether a term may contain columns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Columns {
    /// In a `SELECT`.
    Allowed,
    /// No column may be named, because only a value can stand here.
    None,
}

impl<'a> Parser<'a> {
    pub(super) fn value(&mut self) -> Parse<Term<'a>> {
        self.term(Columns::None)
    }

    pub(super) fn term(&mut self, columns: Columns) -> Parse<Term<'a>> {
        if self.is_single_token(columns) { self.single_token() } else { self.sum(columns) }
    }

    /// Whether the current token is a whole term. Most terms are such, and skip the rules for operators and parts.
    pub(super) fn is_single_token(&self, columns: Columns) -> bool {
        let is_term = match self.current.kind {
            TokenKind::Constant(_) | TokenKind::Symbol(Symbol::Question) => true,
            kind => columns == Columns::Allowed && is_name(kind) && self.depth == 0,
        };
        let is_last = match self.next.kind {
            TokenKind::Symbol(symbol) => matches!(symbol, Symbol::Comma | Symbol::RightParenthesis | Symbol::Semicolon),
            _ => true,
        };
        is_term && is_last
    }

    /// The current token, which is a constant, `?` or a name, as a term.
    pub(super) fn single_token(&mut self) -> Parse<Term<'a>> {
        let token = self.advance();
        let at = offset(token.start);
        let term = |kind| Ok(Term { at, kind });
        match token.kind {
            TokenKind::Constant(kind) => {
                term(TermKind::Constant(Constant { kind, text: self.constant_text(kind, token) }))
            }
            TokenKind::Symbol(_) => term(TermKind::Marker(Marker { index: self.count_marker(at)?, name: None })),
            _ => term(TermKind::Column(self.name_of(token))),
        }
    }

    fn sum(&mut self, columns: Columns) -> Parse<Term<'a>> {
        let first = self.product(columns)?;
        let mut rest = Vec::new();
        while let Some(operator) = self.eat_sum_operator() {
            rest.push(Operand { operator, term: self.product(columns)? });
        }
        Ok(chain(first, rest))
    }

    pub(super) fn eat_sum_operator(&mut self) -> Option<ArithmeticOperator> {
        let operator = match self.current.kind {
            TokenKind::Symbol(Symbol::Plus) => ArithmeticOperator::Add,
            TokenKind::Symbol(Symbol::Minus) => ArithmeticOperator::Subtract,
            _ => return None,
        };
        self.advance();
        Some(operator)
    }

    /// A term without `+` and `-` outside of brackets.
    pub(super) fn product(&mut self, columns: Columns) -> Parse<Term<'a>> {
        let first = self.factor(columns)?;
        let mut rest = Vec::new();
        loop {
            let operator = match self.current.kind {
                TokenKind::Symbol(Symbol::Asterisk) => ArithmeticOperator::Multiply,
                TokenKind::Symbol(Symbol::Slash) => ArithmeticOperator::Divide,
                TokenKind::Symbol(Symbol::Percent) => ArithmeticOperator::Remainder,
                _ => return Ok(chain(first, rest)),
            };
            self.advance();
            rest.push(Operand { operator, term: self.factor(columns)? });
        }
    }

    pub(super) fn factor(&mut self, columns: Columns) -> Parse<Term<'a>> {
        if !self.is(Symbol::Minus) {
            return self.simple(columns);
        }
        let sign = self.advance();
        let at = offset(sign.start);
        if let Some(number) = self.eat_number() {
            return Ok(Term { at, kind: TermKind::Constant(self.negative(sign, number)) });
        }
        let negated = self.nested(|parser| parser.factor(columns))?;
        Ok(Term { at, kind: TermKind::Negation(Box::new(negated)) })
    }

    /// Takes a number or duration, the tokens that a sign can belong to.
    fn eat_number(&mut self) -> Option<Token> {
        let is_number = matches!(
            self.current.kind,
            TokenKind::Constant(ConstantKind::Integer | ConstantKind::Float | ConstantKind::Duration)
                | TokenKind::Keyword(Keyword::Nan | Keyword::Infinity)
        );
        is_number.then(|| self.advance())
    }

    fn negative(&self, sign: Token, number: Token) -> Constant<'a> {
        let kind = match number.kind {
            TokenKind::Constant(kind) => kind,
            TokenKind::Keyword(Keyword::Nan) => return special_number("NaN"),
            _ => return special_number("-Infinity"),
        };
        let text = match sign.end == number.start {
            true => Cow::Borrowed(&self.text[sign.start..number.end]),
            false => Cow::Owned(format!("-{}", &self.text[number.start..number.end])),
        };
        Constant { kind, text }
    }

    /// A term without operators, with the fields and elements that are taken from it.
    fn simple(&mut self, columns: Columns) -> Parse<Term<'a>> {
        let at = self.at();
        let kind = match self.current.kind {
            TokenKind::Constant(_) | TokenKind::Symbol(Symbol::Question) => self.single_token()?.kind,
            TokenKind::Symbol(Symbol::Colon) => {
                self.advance();
                let name = self.name("a bind marker")?;
                TermKind::Marker(Marker { index: self.count_marker(at)?, name: Some(name.text) })
            }
            TokenKind::Symbol(Symbol::LeftParenthesis | Symbol::LeftBracket | Symbol::LeftBrace) => {
                self.nested(|parser| parser.bracketed(columns))?
            }
            TokenKind::Keyword(keyword) if let Some(kind) = keyword_value(keyword) => {
                self.advance();
                kind
            }
            _ => self.nested(|parser| parser.named(columns))?,
        };
        // Constants have no parts, and `1.a` would be a wrong number.
        let has_parts = columns == Columns::Allowed && !matches!(kind, TermKind::Constant(_));
        let term = Term { at, kind };
        if has_parts { self.parts(term) } else { Ok(term) }
    }

    /// An integer or a marker.
    pub(super) fn number_or_marker(&mut self, what: &'static str) -> Parse<Term<'a>> {
        const INTEGER: TokenKind = TokenKind::Constant(ConstantKind::Integer);
        match self.current.kind {
            INTEGER | TokenKind::Symbol(Symbol::Question) => self.single_token(),
            TokenKind::Symbol(Symbol::Colon) => self.factor(Columns::None),
            TokenKind::Symbol(Symbol::Minus) if self.next.kind == INTEGER => self.factor(Columns::None),
            _ => self.expected(Expected::Thing(what)),
        }
    }

    /// A constant, perhaps with a sign; `true`, `false` and special numbers too.
    pub(super) fn constant(&mut self) -> Parse<Constant<'a>> {
        let unsigned = if self.is(Symbol::Minus) { self.next.kind } else { self.current.kind };
        let is_constant = match unsigned {
            TokenKind::Constant(_) => true,
            TokenKind::Keyword(keyword) => keyword_value(keyword).is_some_and(|kind| kind != TermKind::Null),
            _ => false,
        };
        if is_constant && let TermKind::Constant(constant) = self.factor(Columns::None)?.kind {
            return Ok(constant);
        }
        self.expected(Expected::Thing("a constant"))
    }

    fn constant_text(&self, kind: ConstantKind, token: Token) -> Text<'a> {
        match kind {
            ConstantKind::String => self.string_text(token),
            _ => Cow::Borrowed(&self.text[token.start..token.end]),
        }
    }

    /// The index of one more marker.
    fn count_marker(&mut self, at: Offset) -> Parse<u16> {
        let index = self.marker_count;
        match index.checked_add(1) {
            Some(count) => self.marker_count = count,
            None => return self.problem(at, Problem::TooManyMarkers),
        }
        Ok(index)
    }

    /// A term that begins with a name: a function, a cast, a column.
    fn named(&mut self, columns: Columns) -> Parse<TermKind<'a>> {
        let is_called = self.next.kind == TokenKind::Symbol(Symbol::LeftParenthesis);
        if self.is_keyword(Keyword::Cast) && is_called {
            return self.cast(columns);
        }
        if is_called && (is_name(self.current.kind) || self.is_keyword(Keyword::Token)) {
            let token = self.advance();
            let name = self.name_of(token);
            return self.call(QualifiedName { keyspace: None, name }, columns);
        }
        if is_name(self.current.kind) && self.is_qualified_call() {
            let [keyspace, _, name] = [self.advance(), self.advance(), self.advance()];
            let function = QualifiedName { keyspace: Some(self.name_of(keyspace)), name: self.name_of(name) };
            return self.call(function, columns);
        }
        match columns {
            Columns::Allowed => Ok(TermKind::Column(self.name("a column")?)),
            Columns::None => self.expected(Expected::Value),
        }
    }

    /// Whether the tokens are `keyspace.function(`.
    fn is_qualified_call(&self) -> bool {
        if self.next.kind != TokenKind::Symbol(Symbol::Dot) {
            return false;
        }
        let mut ahead = self.lexer.clone();
        let name = ahead.next().kind;
        (is_name(name) || name == TokenKind::Keyword(Keyword::Token))
            && ahead.next().kind == TokenKind::Symbol(Symbol::LeftParenthesis)
    }

    fn call(&mut self, function: QualifiedName<'a>, columns: Columns) -> Parse<TermKind<'a>> {
        self.expect(Symbol::LeftParenthesis)?;
        if function.keyspace.is_none() && function.name.text == "count" && self.eat(Symbol::Asterisk) {
            self.expect(Symbol::RightParenthesis)?;
            return Ok(TermKind::CountRows);
        }
        let arguments = self.terms_until(Symbol::RightParenthesis, columns)?;
        Ok(TermKind::Call(Box::new(Call { function, arguments })))
    }

    /// Any number of terms, and the bracket behind them.
    pub(super) fn terms_until(&mut self, end: Symbol, columns: Columns) -> Parse<Vec<Term<'a>>> {
        if self.eat(end) {
            return Ok(Vec::new());
        }
        let terms = self.list(|parser| parser.term(columns))?;
        self.expect(end)?;
        Ok(terms)
    }

    fn cast(&mut self, columns: Columns) -> Parse<TermKind<'a>> {
        self.advance();
        self.expect(Symbol::LeftParenthesis)?;
        let term = self.term(columns)?;
        self.expect_keyword(Keyword::As)?;
        let ty = self.ty()?;
        self.expect(Symbol::RightParenthesis)?;
        Ok(TermKind::Cast(Box::new(Cast { term, ty })))
    }

    fn bracketed(&mut self, columns: Columns) -> Parse<TermKind<'a>> {
        if self.is(Symbol::LeftParenthesis) && self.is_type_hint(columns) {
            self.advance();
            let ty = self.ty()?;
            self.expect(Symbol::RightParenthesis)?;
            let term = self.factor(columns)?;
            return Ok(TermKind::TypeHint(Box::new(TypeHint { ty, term })));
        }
        match self.advance().kind {
            TokenKind::Symbol(Symbol::LeftParenthesis) => {
                let terms = self.list(|parser| parser.term(columns))?;
                self.expect(Symbol::RightParenthesis)?;
                Ok(TermKind::Tuple(terms))
            }
            TokenKind::Symbol(Symbol::LeftBracket) => {
                Ok(TermKind::List(self.terms_until(Symbol::RightBracket, columns)?))
            }
            _ => self.braced(columns),
        }
    }

    /// Whether the parenthesis begins `(type) term`, and not a tuple. Only a `SELECT` can have tuples that begin with a
    /// name: there a type is followed by the term that it applies to.
    fn is_type_hint(&self, columns: Columns) -> bool {
        let mut ahead = self.lexer.clone();
        let mut token = ahead.next();
        if is_set_type(self.next.kind, token.kind) {
            return true;
        }
        if !is_name(self.next.kind) {
            return false;
        }
        let is_scalar = matches!(self.next.kind, TokenKind::Keyword(keyword) if keyword.is_scalar_type());
        if token.kind == TokenKind::Symbol(Symbol::Dot) && is_name(ahead.next().kind) {
            token = ahead.next();
        }
        match token.kind {
            TokenKind::Symbol(Symbol::Less) => true,
            TokenKind::Symbol(Symbol::RightParenthesis) => {
                columns == Columns::None || begins_term(ahead.next().kind, is_scalar)
            }
            _ => false,
        }
    }

    /// A set, a map or a value of a user type, behind its `{`.
    fn braced(&mut self, columns: Columns) -> Parse<TermKind<'a>> {
        if self.eat(Symbol::RightBrace) {
            return Ok(TermKind::Set(Vec::new()));
        }
        if is_name(self.current.kind) && self.next.kind == TokenKind::Symbol(Symbol::Colon) {
            let fields = self.list(|parser| parser.field_value(columns))?;
            self.expect(Symbol::RightBrace)?;
            return Ok(TermKind::UserType(fields));
        }
        let first = self.term(columns)?;
        let kind = if self.eat(Symbol::Colon) {
            let mut entries = vec![Entry { key: first, value: self.term(columns)? }];
            while self.eat(Symbol::Comma) {
                let key = self.term(columns)?;
                self.expect(Symbol::Colon)?;
                entries.push(Entry { key, value: self.term(columns)? });
            }
            TermKind::Map(entries)
        } else {
            let mut elements = vec![first];
            while self.eat(Symbol::Comma) {
                elements.push(self.term(columns)?);
            }
            TermKind::Set(elements)
        };
        self.expect(Symbol::RightBrace)?;
        Ok(kind)
    }

    fn field_value(&mut self, columns: Columns) -> Parse<FieldValue<'a>> {
        let name = self.name("a field")?;
        self.expect(Symbol::Colon)?;
        Ok(FieldValue { name, value: self.term(columns)? })
    }

    /// `.field`, `[key]` and `[from..to]` behind a term. Each counts as a level of nesting, for it makes the tree deeper.
    fn parts(&mut self, mut term: Term<'a>) -> Parse<Term<'a>> {
        let depth = self.depth;
        loop {
            let at = term.at;
            let kind = match self.current.kind {
                TokenKind::Symbol(Symbol::Dot) => {
                    self.advance();
                    TermKind::Field(Box::new(Field { of: term, name: self.name("a field")? }))
                }
                TokenKind::Symbol(Symbol::LeftBracket) => {
                    self.advance();
                    self.element(term)?
                }
                _ => {
                    self.depth = depth;
                    return Ok(term);
                }
            };
            self.deeper()?;
            term = Term { at, kind };
        }
    }

    /// The text between the brackets of `term[..]`, and the closing bracket.
    fn element(&mut self, of: Term<'a>) -> Parse<TermKind<'a>> {
        let from = if self.is(Symbol::Range) { None } else { Some(self.nested(Self::value)?) };
        let kind = match (self.eat(Symbol::Range), from) {
            (false, Some(key)) => TermKind::Element(Box::new(Element { of, key })),
            (_, from) => {
                let is_open = from.is_some() && self.is(Symbol::RightBracket);
                let to = if is_open { None } else { Some(self.nested(Self::value)?) };
                TermKind::Slice(Box::new(Slice { of, from, to }))
            }
        };
        self.expect(Symbol::RightBracket)?;
        Ok(kind)
    }
}

/// Terms with operators between them; the first one alone if there are none.
pub(super) fn chain<'a>(first: Term<'a>, rest: Vec<Operand<'a>>) -> Term<'a> {
    match rest.is_empty() {
        true => first,
        false => Term { at: first.at, kind: TermKind::Arithmetic(Box::new(Arithmetic { first, rest })) },
    }
}

/// The value that a keyword stands for.
fn keyword_value<'a>(keyword: Keyword) -> Option<TermKind<'a>> {
    let constant = |kind, text| Constant { kind, text: Cow::Borrowed(text) };
    Some(match keyword {
        Keyword::Null => TermKind::Null,
        Keyword::True => TermKind::Constant(constant(ConstantKind::Boolean, "true")),
        Keyword::False => TermKind::Constant(constant(ConstantKind::Boolean, "false")),
        Keyword::Nan => TermKind::Constant(special_number("NaN")),
        Keyword::Infinity => TermKind::Constant(special_number("Infinity")),
        _ => return None,
    })
}

fn special_number(text: &'static str) -> Constant<'static> {
    Constant { kind: ConstantKind::Float, text: Cow::Borrowed(text) }
}

/// Whether a token behind `(name)` shows that the name is a type. Behind a scalar type a sign belongs to a number; behind
/// a column it subtracts.
pub(super) fn begins_term(kind: TokenKind, is_scalar: bool) -> bool {
    match kind {
        TokenKind::Name | TokenKind::QuotedName | TokenKind::Constant(_) => true,
        TokenKind::Keyword(keyword) => match keyword {
            // These keywords may follow a selector.
            Keyword::As | Keyword::Per => false,
            Keyword::Null | Keyword::True | Keyword::False | Keyword::Nan | Keyword::Infinity | Keyword::Token => true,
            _ => !keyword.is_reserved(),
        },
        TokenKind::Symbol(symbol) => match symbol {
            Symbol::LeftParenthesis | Symbol::LeftBracket | Symbol::LeftBrace | Symbol::Question | Symbol::Colon => {
                true
            }
            Symbol::Minus => is_scalar,
            _ => false,
        },
        TokenKind::Comment | TokenKind::Invalid(_) | TokenKind::End => false,
    }
}
