//! A text with several statements, as a shell reads it, cut into them.

use super::{
    keyword::Keyword,
    token::{Lexer, Symbol, Token, TokenKind},
};

/// A part of a text that is one statement, or what there is of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Piece<'a> {
    /// From the first token to the last, without the `;`.
    pub text: &'a str,
    /// Offset of `text` in the whole.
    pub start: usize,
    /// Whether a `;` follows. Only the last piece may lack it: then its author may be about to go on.
    pub is_complete: bool,
}

/// The statements of a text. A `;` in a string, name, comment or batch separates nothing.
pub fn split(text: &str) -> impl Iterator<Item = Piece<'_>> {
    let mut lexer = Lexer::new(text);
    std::iter::from_fn(move || next_piece(text, &mut lexer))
}

fn next_piece<'a>(text: &'a str, lexer: &mut Lexer<'a>) -> Option<Piece<'a>> {
    let first = first_token(lexer)?;
    let in_batch = first.kind == TokenKind::Keyword(Keyword::Begin);
    let mut is_applied = false;
    let mut last = first;
    loop {
        let token = lexer.next();
        let is_complete = token.kind == TokenKind::Symbol(Symbol::Semicolon) && (is_applied || !in_batch);
        if is_complete || token.kind == TokenKind::End {
            return Some(Piece { text: &text[first.start..last.end], start: first.start, is_complete });
        }
        let is_batch = token.kind == TokenKind::Keyword(Keyword::Batch);
        is_applied = is_batch && last.kind == TokenKind::Keyword(Keyword::Apply);
        last = token;
    }
}

/// Skips statements without words.
fn first_token(lexer: &mut Lexer<'_>) -> Option<Token> {
    loop {
        let token = lexer.next();
        match token.kind {
            TokenKind::End => return None,
            TokenKind::Symbol(Symbol::Semicolon) => {}
            _ => return Some(token),
        }
    }
}
