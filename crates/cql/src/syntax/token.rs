//! Text as tokens: words, constants, symbols and comments.
//!
//! The lexer never fails: invalid text becomes a token of the kind `Invalid`, so that a shell can colour unfinished
//! input. The lexer allocates nothing, and passes over each byte a bounded number of times.

use super::{
    ast::ConstantKind,
    duration::{is_iso_duration_start, is_unit_duration, iso_duration_length},
    keyword::Keyword,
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
    at: usize,
}

impl<'a> Lexer<'a> {
    pub fn new(text: &'a str) -> Lexer<'a> {
        Lexer { text, at: 0 }
    }

    /// The next token that is no comment. At the end of the text: `End`, every time.
    pub fn next(&mut self) -> Token {
        loop {
            let token = self.token();
            if token.kind != TokenKind::Comment {
                return token;
            }
        }
    }

    fn token(&mut self) -> Token {
        let bytes = self.text.as_bytes();
        while matches!(bytes.get(self.at), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
        let start = self.at;
        let (kind, length) = match &bytes[start..] {
            [] => (TokenKind::End, 0),
            rest @ [b'a'..=b'z' | b'A'..=b'Z', ..] => word(rest),
            [first, rest @ ..] => match symbol(*first, rest.first()) {
                Some(symbol) => (TokenKind::Symbol(symbol), symbol.text().len()),
                None => other(&self.text[start..], *first),
            },
        };
        self.at = start + length;
        Token { kind, start, end: self.at }
    }
}

/// Kind and length of the token at the beginning of `rest` that is no word and no symbol.
fn other(rest: &str, first: u8) -> (TokenKind, usize) {
    match first {
        b'0'..=b'9' => number(rest),
        b'\'' => quoted(rest, '\'', TokenKind::Constant(ConstantKind::String), Invalid::OpenString),
        b'"' if rest.starts_with("\"\"") && !rest.starts_with("\"\"\"") => (TokenKind::Invalid(Invalid::EmptyName), 2),
        b'"' => quoted(rest, '"', TokenKind::QuotedName, Invalid::OpenQuotedName),
        b'$' if rest.starts_with("$$") => {
            closed(rest, "$$", TokenKind::Constant(ConstantKind::String), Invalid::OpenString)
        }
        b'/' if rest.starts_with("/*") => closed(rest, "*/", TokenKind::Comment, Invalid::OpenComment),
        // The other comments: `--` and `//`.
        b'-' | b'/' => (TokenKind::Comment, rest.find('\n').unwrap_or(rest.len())),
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

/// Bytes of a word, by a table: most of a statement's text goes this way.
const IN_WORD: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte: u8 = 0;
    while byte < 128 {
        table[byte as usize] = byte.is_ascii_alphanumeric() || byte == b'_';
        byte += 1;
    }
    table
};

fn word_length(rest: &[u8]) -> usize {
    let mut length = 0;
    while rest.get(length).is_some_and(|byte| IN_WORD[usize::from(*byte)]) {
        length += 1;
    }
    length
}

fn word(rest: &[u8]) -> (TokenKind, usize) {
    if is_uuid(rest) {
        return (TokenKind::Constant(ConstantKind::Uuid), UUID_LENGTH);
    }
    if is_iso_duration_start(rest)
        && let Some(length) = iso_duration_length(rest)
    {
        return (TokenKind::Constant(ConstantKind::Duration), length);
    }
    let length = word_length(rest);
    (Keyword::of(&rest[..length]).map_or(TokenKind::Name, TokenKind::Keyword), length)
}

const UUID_LENGTH: usize = 36;

fn is_uuid(bytes: &[u8]) -> bool {
    // The first hyphen decides nearly always.
    bytes.get(8) == Some(&b'-')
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
    // `1..2` is a range between two integers.
    if bytes.get(length) == Some(&b'.') && bytes.get(length + 1) != Some(&b'.') {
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
