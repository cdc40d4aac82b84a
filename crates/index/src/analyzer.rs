//! The options of SAI that make different texts equal: `case_sensitive`, `normalize` and `ascii`.

use std::borrow::Cow;
use unicode_normalization::{UnicodeNormalization, char::is_combining_mark};

/// The default leaves text as it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Analyzer {
    pub ignores_case: bool,
    /// Whether text is put into Unicode's form NFC.
    pub normalizes: bool,
    /// Whether Latin letters lose their marks, and typographic punctuation becomes ASCII.
    pub folds_to_ascii: bool,
}

impl Analyzer {
    pub fn is_identity(self) -> bool {
        self == Analyzer::default()
    }

    /// The form in which a text is compared. The steps are in Cassandra's order.
    pub fn apply(self, value: &[u8]) -> Cow<'_, [u8]> {
        let Some(text) = (!self.is_identity()).then(|| str::from_utf8(value).ok()).flatten() else {
            return value.into();
        };
        // The small sigma has another form at the end of a word, where a prefix ends too.
        let mut text = if self.ignores_case { text.to_lowercase().replace('ς', "σ") } else { text.to_owned() };
        if self.normalizes && !text.is_ascii() {
            text = text.nfc().collect();
        }
        if self.folds_to_ascii && !text.is_ascii() {
            text = text.chars().fold(String::new(), with_folded);
        }
        text.into_bytes().into()
    }
}

fn with_folded(mut text: String, letter: char) -> String {
    let plain: String = std::iter::once(letter).nfkd().filter(|part| !is_combining_mark(*part)).collect();
    let folded: Option<String> = plain.chars().map(ascii_of).collect();
    match folded.filter(|folded| !folded.trim().is_empty()) {
        Some(folded) => text.push_str(&folded),
        None => text.push(letter),
    }
    text
}

/// ASCII for a character that Unicode does not decompose; None if there is none.
fn ascii_of(letter: char) -> Option<String> {
    #[rustfmt::skip]
    const FOLDS: [(&str, &str); 29] = [
        ("ß", "ss"), ("ẞ", "SS"), ("æ", "ae"), ("Æ", "AE"), ("œ", "oe"), ("Œ", "OE"), ("þ", "th"), ("Þ", "TH"), ("ø", "o"),
        ("Ø", "O"), ("ðđ", "d"), ("ÐĐ", "D"), ("ł", "l"), ("Ł", "L"), ("ħ", "h"), ("Ħ", "H"), ("ŧ", "t"), ("Ŧ", "T"),
        ("ŋ", "n"), ("Ŋ", "N"), ("ı", "i"), ("ĸ", "q"), ("ə", "a"), ("Ə", "A"), ("ƒ", "f"), ("‘’‚‛′‹›", "'"),
        ("“”„«»", "\""), ("‐‒–—", "-"), ("⁄", "/"),
    ];
    let fold = || FOLDS.iter().find(|(letters, _)| letters.contains(letter)).map(|(_, ascii)| (*ascii).into());
    if letter.is_ascii() { Some(letter.into()) } else { fold() }
}
