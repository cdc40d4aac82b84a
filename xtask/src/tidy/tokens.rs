//! Rust sources as words and signs, for rules that single lines cannot decide.

#[derive(Clone, Copy)]
pub struct Token<'a> {
    pub text: &'a str,
    pub line: usize,
}

fn is_of_word(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// The tokens of a source without its comments. A literal is one token.
pub fn tokens_of(mut rest: &str) -> Vec<Token<'_>> {
    let (mut tokens, mut line) = (Vec::new(), 1);
    while !rest.is_empty() {
        let (text, after) = rest.split_at(token_bytes(rest));
        if !matches!(text.as_bytes(), [b' ' | b'\n', ..] | [b'/', _, ..]) {
            tokens.push(Token { text, line });
        }
        (rest, line) = (after, line + text.matches('\n').count());
    }
    tokens
}

fn token_bytes(text: &str) -> usize {
    let through = |from: usize, end: &str| text[from..].find(end).map_or(text.len(), |at| from + at + end.len());
    match text.as_bytes() {
        [b' ' | b'\n', ..] => text.len() - text.trim_ascii_start().len(),
        [b'/', b'/', ..] => through(2, "\n"),
        [b'/', b'*', ..] => through(2, "*/"),
        [b':', b':', ..] => 2,
        [b'\'', b'\\', _, ..] => through(3, "'"),
        [b'\'', _, b'\'', ..] => 3,
        [b'r', b'"', ..] | [b'b', b'r', b'"', ..] => through(through(0, "\""), "\""),
        [b'r', b'#', b'"', ..] | [b'b', b'r', b'#', b'"', ..] => through(through(0, "\""), "\"#"),
        [b'r', b'#', b'#', b'"', ..] => through(4, "\"##"),
        bytes @ [b'"', ..] => {
            let mut at = 1;
            while bytes.get(at).is_some_and(|byte| *byte != b'"') {
                at += if bytes[at] == b'\\' { 2 } else { 1 };
            }
            text.len().min(at + 1)
        }
        _ if text.starts_with(is_of_word) => text.find(|letter| !is_of_word(letter)).unwrap_or(text.len()),
        _ => text.chars().next().map_or(0, char::len_utf8),
    }
}

pub fn starts_with(tokens: &[Token<'_>], texts: &[&str]) -> bool {
    tokens.len() >= texts.len() && tokens.iter().zip(texts).all(|(token, text)| token.text == *text)
}

/// Removes these texts from the front of `tokens`, if they stand there.
pub fn take(tokens: &mut &[Token<'_>], texts: &[&str]) -> bool {
    starts_with(tokens, texts) && tokens.split_off(..texts.len()).is_some()
}

/// Removes an item or a statement from the front of `tokens`, and returns it.
pub fn take_item<'t, 'a>(tokens: &mut &'t [Token<'a>]) -> &'t [Token<'a>] {
    let mut depth = 0;
    let last = tokens.iter().position(|token| {
        depth += i32::from(matches!(token.text, "{" | "(" | "[")) - i32::from(matches!(token.text, "}" | ")" | "]"));
        depth <= 0 && matches!(token.text, ";" | "}")
    });
    tokens.split_off(..last.map_or(tokens.len(), |last| last + 1)).unwrap_or_default()
}
