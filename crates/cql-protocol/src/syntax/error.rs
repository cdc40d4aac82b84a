//! Syntax errors, worded for the statement's author.

use super::{
    ast::Offset,
    keyword::Keyword,
    limits::{MARKERS_MAX, NESTING_MAX, STATEMENT_BYTES_MAX, TOKENS_MAX},
    position::Position,
    token::{Invalid, Symbol, Token, TokenKind},
};

/// The first fault of a statement, and its place.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{position}: {problem}")]
pub struct SyntaxError {
    pub at: Offset,
    pub position: Position,
    pub problem: Problem,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Problem {
    /// `hint` is empty, or a sentence after `; `.
    #[error("found {found}, expected {expected}{hint}")]
    Unexpected { found: String, expected: String, hint: String },
    #[error("this {what} is not closed")]
    NotClosed { what: &'static str },
    #[error("a second statement begins here; send one at a time, or several modifications as a BATCH")]
    SecondStatement,
    #[error("the statement has {bytes} bytes; at most {STATEMENT_BYTES_MAX} are read")]
    TooLong { bytes: usize },
    #[error(
        "the statement has more than {TOKENS_MAX} words, constants and symbols; send values as bound variables, or several statements"
    )]
    TooManyTokens,
    #[error("brackets, types or fields are nested more than {NESTING_MAX} deep")]
    TooDeep,
    #[error("the statement has more than {MARKERS_MAX} bind markers")]
    TooManyMarkers,
    #[error("a table has one PRIMARY KEY; write PRIMARY KEY (a, b) for a key of several columns")]
    SecondPrimaryKey,
    /// The statement is not read beyond the feature's first word.
    #[error("{feature} are not in Kula yet")]
    NotThere { feature: &'static str },
}

/// Something that could have stood where a fault is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Expected {
    Keyword(Keyword),
    Symbol(Symbol),
    /// In words, with an article.
    Thing(&'static str),
    /// A name of this thing.
    Name(&'static str),
    /// A constant, marker or function.
    Value,
    /// The first word of a statement.
    Statement,
}

/// The words with which a statement begins.
const FIRST_WORDS: [Keyword; 15] = [
    Keyword::Select,
    Keyword::Insert,
    Keyword::Update,
    Keyword::Delete,
    Keyword::Begin,
    Keyword::Create,
    Keyword::Alter,
    Keyword::Drop,
    Keyword::Truncate,
    Keyword::Use,
    Keyword::Describe,
    Keyword::Grant,
    Keyword::Revoke,
    Keyword::List,
    Keyword::Add,
];

/// The problem with a token that is none of the expected things.
pub(super) fn unexpected(text: &str, token: Token, expected: &[Expected]) -> Problem {
    match token.kind {
        TokenKind::Invalid(Invalid::OpenString) => Problem::NotClosed { what: "string" },
        TokenKind::Invalid(Invalid::OpenQuotedName) => Problem::NotClosed { what: "quoted name" },
        TokenKind::Invalid(Invalid::OpenComment) => Problem::NotClosed { what: "comment" },
        _ => {
            let word = &text[token.start..token.end];
            Problem::Unexpected {
                found: found(token, word),
                expected: alternatives(expected),
                hint: hint(token, word, expected),
            }
        }
    }
}

fn found(token: Token, word: &str) -> String {
    const SHOWN_LETTERS: usize = 40;
    let mut shown: String = word.chars().take(SHOWN_LETTERS).collect();
    if shown.len() < word.len() {
        shown.push_str("..");
    }
    match token.kind {
        TokenKind::End => "the end of the statement".into(),
        TokenKind::Keyword(keyword) if keyword.is_reserved() => format!("the reserved word {shown}"),
        TokenKind::Invalid(Invalid::Constant) => format!("{shown}, which is no number, blob, duration or UUID"),
        TokenKind::Invalid(Invalid::Character) => format!("the character {shown:?}"),
        TokenKind::Symbol(_) => format!("`{shown}`"),
        _ => shown,
    }
}

/// `A, B or C`, each once.
fn alternatives(expected: &[Expected]) -> String {
    let mut words: Vec<String> = Vec::new();
    for one in expected {
        let word = match one {
            Expected::Keyword(keyword) => keyword.text().to_string(),
            Expected::Symbol(symbol) => format!("`{}`", symbol.text()),
            Expected::Thing(thing) => thing.to_string(),
            Expected::Name(thing) => format!("the name of {thing}"),
            Expected::Value => "a value".into(),
            Expected::Statement => "a statement, such as SELECT or INSERT".into(),
        };
        if !words.contains(&word) {
            words.push(word);
        }
    }
    let last = words.pop().unwrap_or_default();
    if words.is_empty() { last } else { format!("{} or {last}", words.join(", ")) }
}

fn hint(token: Token, word: &str, expected: &[Expected]) -> String {
    let is_word = matches!(token.kind, TokenKind::Name | TokenKind::Keyword(_));
    if let Some(keyword) = is_word.then(|| nearest(word, expected)).flatten() {
        return format!("; did you mean {}?", keyword.text());
    }
    let expects_name = expected.iter().any(|one| matches!(one, Expected::Name(_)));
    match token.kind {
        TokenKind::Keyword(_) if expects_name => "; reserved words are names only in double quotes".into(),
        TokenKind::Name if expected.contains(&Expected::Value) => "; text stands in single quotes".into(),
        TokenKind::QuotedName if expected.contains(&Expected::Value) => {
            "; double quotes are for names, text stands in single quotes".into()
        }
        _ => String::new(),
    }
}

/// The expected keyword from which a word differs by one letter: wrong, missing, too many, or changed places.
fn nearest(word: &str, expected: &[Expected]) -> Option<Keyword> {
    // Longer words are no keywords, and comparing them costs the square of their length.
    const LETTERS_MAX: usize = 16;
    let word = Some(word).filter(|word| word.len() <= LETTERS_MAX)?.to_ascii_uppercase();
    let is_near = |keyword: &Keyword| strsim::osa_distance(keyword.text(), &word) == 1;
    expected.iter().find_map(|one| match one {
        Expected::Keyword(keyword) => Some(*keyword).filter(is_near),
        Expected::Statement => FIRST_WORDS.into_iter().find(is_near),
        Expected::Symbol(_) | Expected::Thing(_) | Expected::Name(_) | Expected::Value => None,
    })
}
