//! The words that may stand at the cursor in a statement that is being typed. Pure.

use super::setting::{COMMANDS, LEVELS};
use kula_cql::syntax::{Invalid, Keyword, Symbol, Token, TokenKind, tokens};
use kula_values::Quoted;
use std::collections::{BTreeMap, BTreeSet};

/// The columns of each table of each keyspace.
pub type Names = BTreeMap<String, BTreeMap<String, Vec<String>>>;

#[derive(Debug, Default)]
pub struct Completion {
    /// Offset of the first byte of the word that is replaced.
    pub start: usize,
    /// Sorted, and as they are written in CQL.
    pub words: Vec<String>,
}

/// Keywords that the name of a table follows, and those that the name of a keyspace follows.
const BEFORE_TABLE: [Keyword; 6] =
    [Keyword::From, Keyword::Into, Keyword::Update, Keyword::Table, Keyword::ColumnFamily, Keyword::Truncate];
const BEFORE_KEYSPACE: [Keyword; 2] = [Keyword::Use, Keyword::Keyspace];
const DOT: TokenKind = TokenKind::Symbol(Symbol::Dot);

/// `cursor` is an offset in `text`, and `keyspace` the one in use.
pub fn complete(text: &str, cursor: usize, keyspace: Option<&str>, names: &Names) -> Completion {
    let mut before: Vec<Token> = tokens(&text[..cursor]).collect();
    let start = match before.last().filter(|last| last.end == cursor) {
        None | Some(Token { kind: TokenKind::Symbol(_), .. }) => cursor,
        Some(Token {
            kind: TokenKind::Keyword(_) | TokenKind::Name | TokenKind::Invalid(Invalid::OpenQuotedName),
            ..
        }) => before.pop().map_or(cursor, |word| word.start),
        Some(_) => return Completion::default(),
    };
    before
        .retain(|token| !matches!(token.kind, TokenKind::Comment | TokenKind::Keyword(Keyword::If | Keyword::Exists)));
    let typed = text[start..cursor].trim_start_matches('"');
    let quoted = |name: &String| Quoted(name).to_string();
    let tables_of = |keyspace: &str| names.get(keyspace).into_iter().flat_map(BTreeMap::keys).map(quoted);
    // A keyword is completed in the letters in which it was begun.
    let is_lower = typed.starts_with(|letter: char| letter.is_ascii_lowercase());
    let cased = |word: &str| if is_lower { word.to_ascii_lowercase() } else { word.to_string() };
    let keywords = Keyword::all().filter(|_| !typed.is_empty()).map(|keyword| cased(keyword.text()));
    let candidates: BTreeSet<String> = match &before[..] {
        [] => keywords.chain(COMMANDS.map(cased)).collect(),
        [only] if name_of(text, only) == "consistency" => LEVELS.iter().map(|(level, _)| cased(level)).collect(),
        [.., keyspace, dot] if dot.kind == DOT => tables_of(&name_of(text, keyspace)).collect(),
        [.., last] if is_among(last, &BEFORE_KEYSPACE) => names.keys().map(quoted).collect(),
        [.., last] if is_among(last, &BEFORE_TABLE) => {
            let keyspaces = names.keys().map(|name| format!("{}.", Quoted(name)));
            keyspaces.chain(keyspace.into_iter().flat_map(tables_of)).collect()
        }
        _ => keywords.chain(columns(text, keyspace, names).into_iter().flatten().map(quoted)).collect(),
    };
    let is_begun = |word: &String| {
        word.trim_start_matches('"').get(..typed.len()).is_some_and(|begin| begin.eq_ignore_ascii_case(typed))
    };
    Completion { start, words: candidates.into_iter().filter(is_begun).collect() }
}

/// The columns of the table that the statement names, before or behind the cursor.
fn columns<'a>(text: &str, keyspace: Option<&str>, names: &'a Names) -> Option<&'a Vec<String>> {
    let all: Vec<Token> = tokens(text).collect();
    let after_keyword = &all[all.iter().rposition(|token| is_among(token, &BEFORE_TABLE))? + 1..];
    match after_keyword {
        [keyspace, dot, table, ..] if dot.kind == DOT => {
            names.get(&name_of(text, keyspace))?.get(&name_of(text, table))
        }
        [table, ..] => names.get(keyspace?)?.get(&name_of(text, table)),
        [] => None,
    }
}

fn is_among(token: &Token, keywords: &[Keyword]) -> bool {
    matches!(token.kind, TokenKind::Keyword(keyword) if keywords.contains(&keyword))
}

/// The name that a token stands for: without its quotes, or in small letters.
fn name_of(text: &str, token: &Token) -> String {
    match token.kind {
        TokenKind::QuotedName => text[token.start + 1..token.end - 1].replace("\"\"", "\""),
        _ => text[token.start..token.end].to_ascii_lowercase(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The line with the word at `|` replaced by its completions.
    fn completed(line: &str) -> String {
        let table = |name: &str, columns: &[&str]| (name.into(), columns.iter().map(|it| it.to_string()).collect());
        let shop = [table("stock", &["item", "Shelf", "quantity"]), table("Orders", &["number"])];
        let names = Names::from([("shop".into(), shop.into()), ("staff".into(), [table("people", &["nick"])].into())]);
        let (text, cursor) = (line.replace('|', ""), line.find('|').unwrap());
        let Completion { start, words } = complete(&text, cursor, Some("shop"), &names);
        if words.is_empty() { text } else { format!("{}{}{}", &text[..start], words.join("/"), &text[cursor..]) }
    }

    #[test]
    fn keywords_keyspaces_tables_and_columns_are_completed_where_they_may_stand() {
        for (line, expected) in [
            ("trun|", "truncate"),
            ("PAG|", "PAGING"),
            ("consistency local_|", "consistency local_one/local_quorum/local_serial"),
            ("USE s|", "USE shop/staff"),
            ("SELECT * FROM st|", "SELECT * FROM staff./stock"),
            ("DROP TABLE IF EXISTS \"O|", "DROP TABLE IF EXISTS \"Orders\""),
            ("SELECT * FROM staff.|", "SELECT * FROM staff.people"),
            ("SELECT * FROM stock WHE|", "SELECT * FROM stock WHERE"),
            ("SELECT qu| FROM stock", "SELECT quantity FROM stock"),
            ("INSERT INTO stock (|", "INSERT INTO stock (\"Shelf\"/item/quantity"),
            ("UPDATE staff.people\nSET ni|", "UPDATE staff.people\nSET nick"),
            ("SELECT * FROM stock WHERE item = 'é qu|", "SELECT * FROM stock WHERE item = 'é qu"),
        ] {
            assert_eq!(completed(line), expected);
        }
    }
}
