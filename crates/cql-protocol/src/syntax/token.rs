//! Text as tokens: words, constants, symbols and comments.
//!
//! The lexer never fails: invalid text becomes a token of the kind `Invalid`, so that a shell can colour unfinished
//! input. The lexer allocates nothing, and passes over each byte a bounded number of times.

use super::{
    ast::ConstantKind,
    duration::{is_iso_duration_start, is_unit_duration, iso_duration_length},
    keyword::{Keyword, Word},
};

/// A piece of a text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Token {
    pub kind: TokenKind,
    /// Offset of its first byte.
    pub start: usize,
    /// Offset of the byte behind it.
    pub end: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TokenKind {
    Keyword(Keyword),
    /// A word that is no keyword.
    Name,
    /// `"Name"`.
    QuotedName,
    /// Any constant but the keywords `NULL`, `TRUE`, `FALSE`, `NAN` and `INFINITY`. Signs are symbols.
    Constant(ConstantKind),
    Symbol(Symbol),
    Comment,
    Invalid(Invalid),
    /// The end of the text.
    End,
}

macro_rules! symbols {
    ($($name:ident $text:literal)*) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Symbol { $($name,)* }

        impl Symbol {
            pub fn text(self) -> &'static str {
                match self { $(Symbol::$name => $text,)* }
            }
        }
    };
}

symbols! {
    LeftParenthesis "(" RightParenthesis ")" LeftBracket "[" RightBracket "]" LeftBrace "{" RightBrace "}"
    Less "<" LessOrEqual "<=" Greater ">" GreaterOrEqual ">=" Equal "=" NotEqual "!="
    Plus "+" PlusEqual "+=" Minus "-" MinusEqual "-=" Asterisk "*" Slash "/" Percent "%"
    Comma "," Dot "." Range ".." Colon ":" Semicolon ";" Question "?"
}

/// A lexical error: text that is not a valid token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Invalid {
    /// A string that is not closed.
    OpenString,
    OpenQuotedName,
    /// `""`.
    EmptyName,
    OpenComment,
    /// Begins like a number, blob, duration or UUID, and is none.
    Constant,
    Character,
}

/// The tokens of a text up to its end, comments included.
pub fn tokens(text: &str) -> impl Iterator<Item = Token> {
    let mut lexer = Lexer::new(text);
    std::iter::from_fn(move || Some(lexer.token()).filter(|token| token.kind != TokenKind::End))
}

#[derive(Clone)]
pub(super) struct Lexer<'a> {
    text: &'a str,
    /// Offset of the latest token's first byte.
    start: usize,
    /// Offset of the byte behind that token.
    at: usize,
}

impl<'a> Lexer<'a> {
    pub fn new(text: &'a str) -> Lexer<'a> {
        Lexer { text, start: 0, at: 0 }
    }

    /// The next token that is no comment. At the end of the text: `End`, every time.
    #[inline]
    pub fn next(&mut self) -> Token {
        loop {
            let token = self.token();
            if token.kind != TokenKind::Comment {
                return token;
            }
        }
    }

    #[inline]
    fn token(&mut self) -> Token {
        Token { kind: self.scan(), start: self.start, end: self.at }
    }

    /// Moves to the next token. The result is the kind alone, because that fits a register.
    fn scan(&mut self) -> TokenKind {
        let mut rest = &self.text.as_bytes()[self.at..];
        while let [b' ' | b'\t' | b'\n' | b'\r', behind @ ..] = rest {
            rest = behind;
        }
        self.start = self.text.len() - rest.len();
        match rest {
            [] => self.take(TokenKind::End, 0),
            [b'a'..=b'z' | b'A'..=b'Z', ..] if !may_be_uuid(rest) && !is_iso_duration_start(rest) => {
                let (kind, length) = word(rest);
                self.take(kind, length)
            }
            [first, behind @ ..] => match symbol(*first, behind.first()) {
                Some(symbol) => self.take(TokenKind::Symbol(symbol), symbol.text().len()),
                None => self.scan_other(*first),
            },
        }
    }

    // Inlined, these rarer tokens would make `scan` save registers for each word and symbol.
    #[inline(never)]
    fn scan_other(&mut self, first: u8) -> TokenKind {
        let (kind, length) = other(&self.text[self.start..], first);
        self.take(kind, length)
    }

    fn take(&mut self, kind: TokenKind, length: usize) -> TokenKind {
        self.at = self.start + length;
        kind
    }
}

/// Kind and length of the token at the beginning of `rest` that is no symbol, and may be something else than a word.
fn other(rest: &str, first: u8) -> (TokenKind, usize) {
    match first {
        b'a'..=b'z' | b'A'..=b'Z' => constant_or_word(rest.as_bytes()),
        b'0'..=b'9' => number(rest),
        b'\'' => quoted(rest, '\'', TokenKind::Constant(ConstantKind::String), Invalid::OpenString),
        b'"' if rest.starts_with("\"\"") && !rest.starts_with("\"\"\"") => (TokenKind::Invalid(Invalid::EmptyName), 2),
        b'"' => quoted(rest, '"', TokenKind::QuotedName, Invalid::OpenQuotedName),
        b'$' if rest.starts_with("$$") => {
            closed(rest, "$$", TokenKind::Constant(ConstantKind::String), Invalid::OpenString)
        }
        b'/' if rest.starts_with("/*") => closed(rest, "*/", TokenKind::Comment, Invalid::OpenComment),
        // The other comments: `--` and `//`.
        b'-' | b'/' => (TokenKind::Comment, rest.find(['\n', '\r']).unwrap_or(rest.len())),
        _ => (TokenKind::Invalid(Invalid::Character), rest.chars().next().map_or(0, char::len_utf8)),
    }
}

/// Text up to `end`, behind an opening of two bytes.
fn closed(rest: &str, end: &str, kind: TokenKind, open: Invalid) -> (TokenKind, usize) {
    match rest[2..].find(end) {
        Some(length) => (kind, 2 + length + end.len()),
        None => (TokenKind::Invalid(open), rest.len()),
    }
}

/// Text between quotes, in which two quotes stand for one.
fn quoted(rest: &str, quote: char, kind: TokenKind, open: Invalid) -> (TokenKind, usize) {
    let mut end = 1;
    while let Some(length) = rest[end..].find(quote) {
        end += length + 1;
        if !rest[end..].starts_with(quote) {
            return (kind, end);
        }
        end += 1;
    }
    (TokenKind::Invalid(open), rest.len())
}

#[inline]
fn word(rest: &[u8]) -> (TokenKind, usize) {
    let word = Word::first_of(rest);
    (word.keyword().map_or(TokenKind::Name, TokenKind::Keyword), word.length)
}

fn constant_or_word(rest: &[u8]) -> (TokenKind, usize) {
    if is_uuid(rest) {
        return (TokenKind::Constant(ConstantKind::Uuid), UUID_LENGTH);
    }
    if is_iso_duration_start(rest)
        && let Some(length) = iso_duration_length(rest)
    {
        return (TokenKind::Constant(ConstantKind::Duration), length);
    }
    word(rest)
}

const UUID_LENGTH: usize = 36;

/// Whether the first hyphen of a UUID is in its place, which decides nearly always.
fn may_be_uuid(bytes: &[u8]) -> bool {
    bytes.get(8) == Some(&b'-')
}

fn is_uuid(bytes: &[u8]) -> bool {
    may_be_uuid(bytes)
        && bytes.len() >= UUID_LENGTH
        && bytes[..UUID_LENGTH].iter().enumerate().all(|(index, byte)| match index {
            8 | 13 | 18 | 23 => *byte == b'-',
            _ => byte.is_ascii_hexdigit(),
        })
        && !bytes.get(UUID_LENGTH).is_some_and(u8::is_ascii_alphanumeric)
}

fn number(rest: &str) -> (TokenKind, usize) {
    let bytes = rest.as_bytes();
    if is_uuid(bytes) {
        return (TokenKind::Constant(ConstantKind::Uuid), UUID_LENGTH);
    }
    let digits = |from: usize| bytes[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let mut kind = ConstantKind::Integer;
    let mut length = digits(0);
    // `1..2` is a range between two integers, and `1...2` begins with a float.
    if matches!(bytes[length..].iter().take(3).take_while(|byte| **byte == b'.').count(), 1 | 3) {
        kind = ConstantKind::Float;
        length += 1 + digits(length + 1);
    }
    if matches!(bytes.get(length), Some(b'e' | b'E')) {
        let sign = usize::from(matches!(bytes.get(length + 1), Some(b'+' | b'-')));
        let exponent = digits((length + 1 + sign).min(bytes.len()));
        if exponent > 0 {
            kind = ConstantKind::Float;
            length += 1 + sign + exponent;
        }
    }
    // Letters right behind: a blob, a duration, or a mistake.
    let whole = length + letters_length(&rest[length..]);
    if whole == length {
        return (TokenKind::Constant(kind), length);
    }
    let text = &rest[..whole];
    let is_blob =
        (text.starts_with("0x") || text.starts_with("0X")) && text.bytes().skip(2).all(|b| b.is_ascii_hexdigit());
    if is_blob {
        (TokenKind::Constant(ConstantKind::Blob), whole)
    } else if is_unit_duration(text) {
        (TokenKind::Constant(ConstantKind::Duration), whole)
    } else {
        (TokenKind::Invalid(Invalid::Constant), whole)
    }
}

/// Length of a character that continues a word, including the Greek letter in `5µs`.
fn letters_length(rest: &str) -> usize {
    rest.char_indices()
        .find(|(_, letter)| !letter.is_ascii_alphanumeric() && !matches!(letter, '_' | 'µ'))
        .map_or(rest.len(), |(index, _)| index)
}

/// The symbol that begins with a byte. None if a comment does, or anything else.
fn symbol(first: u8, second: Option<&u8>) -> Option<Symbol> {
    Some(match (first, second) {
        (b'-', Some(b'-')) | (b'/', Some(b'/' | b'*')) => return None,
        (b'<', Some(b'=')) => Symbol::LessOrEqual,
        (b'>', Some(b'=')) => Symbol::GreaterOrEqual,
        (b'!', Some(b'=')) => Symbol::NotEqual,
        (b'+', Some(b'=')) => Symbol::PlusEqual,
        (b'-', Some(b'=')) => Symbol::MinusEqual,
        (b'.', Some(b'.')) => Symbol::Range,
        (b'(', _) => Symbol::LeftParenthesis,
        (b')', _) => Symbol::RightParenthesis,
        (b'[', _) => Symbol::LeftBracket,
        (b']', _) => Symbol::RightBracket,
        (b'{', _) => Symbol::LeftBrace,
        (b'}', _) => Symbol::RightBrace,
        (b'<', _) => Symbol::Less,
        (b'>', _) => Symbol::Greater,
        (b'=', _) => Symbol::Equal,
        (b'+', _) => Symbol::Plus,
        (b'-', _) => Symbol::Minus,
        (b'*', _) => Symbol::Asterisk,
        (b'/', _) => Symbol::Slash,
        (b'%', _) => Symbol::Percent,
        (b',', _) => Symbol::Comma,
        (b'.', _) => Symbol::Dot,
        (b':', _) => Symbol::Colon,
        (b';', _) => Symbol::Semicolon,
        (b'?', _) => Symbol::Question,
        _ => return None,
    })
}
