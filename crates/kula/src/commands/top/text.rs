//! Styled lines. All text reaches the terminal through `Line`, which replaces control characters. Pure.

use crate::print;
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub columns: usize,
    pub rows: usize,
}

impl Size {
    pub const STANDARD: Size = Size { columns: 80, rows: 24 };
}

/// Emphasis only: the text says everything without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    Plain,
    Bold,
    Dim,
    Accent,
    Good,
    Warning,
    Bad,
}

#[derive(Clone, Debug, Default)]
pub struct Line(Vec<Span>);

#[derive(Clone, Debug)]
struct Span {
    style: Style,
    text: String,
}

impl Line {
    pub fn new(style: Style, text: impl AsRef<str>) -> Line {
        Line::default().and(style, text)
    }

    pub fn and(mut self, style: Style, text: impl AsRef<str>) -> Line {
        self.0.push(Span { style, text: text.as_ref().replace(char::is_control, "?") });
        self
    }

    /// Adds text that ends at the last of `columns`, if there is room.
    pub fn and_right(self, style: Style, text: &str, columns: usize) -> Line {
        let used: usize = self.0.iter().map(|span| span.text.width()).sum();
        match columns.saturating_sub(used + text.width()) {
            0 => self,
            gap => self.and(Style::Plain, " ".repeat(gap)).and(style, text),
        }
    }

    /// Adds help for keys, each given as `q quit`.
    pub fn and_keys(self, keys: &[&str]) -> Line {
        let keys = keys.iter().filter_map(|key| key.split_once(' '));
        keys.fold(self, |line, (key, does)| line.and(Style::Accent, key).and(Style::Plain, format!(" {does}  ")))
    }

    /// The text for a terminal, cut to `columns`.
    pub fn show(&self, mut columns: usize, colour: bool) -> String {
        let mut shown = String::new();
        for Span { style, text } in &self.0 {
            let text = cut(text, columns);
            columns = columns.saturating_sub(text.width());
            let code = match style {
                Style::Plain => "",
                Style::Bold => "1",
                Style::Dim => "2",
                Style::Accent => "1;36",
                Style::Good => "32",
                Style::Warning => "1;33",
                Style::Bad => "1;31",
            };
            shown += &print::painted(&text, code, colour && !code.is_empty());
        }
        shown.trim_end().into()
    }
}

/// The text within `columns`, with an ellipsis in place of its end.
pub fn cut(text: &str, columns: usize) -> String {
    if text.width() <= columns {
        return text.into();
    }
    let mut used = 0;
    let fits = |character: &char| {
        used += character.width().unwrap_or(1);
        used < columns
    };
    text.chars().take_while(fits).chain((columns > 0).then_some('…')).collect()
}

/// Breaks a text into two lines, at the last space within `columns`.
pub fn wrap(text: &str, columns: usize) -> [&str; 2] {
    let ends = text.match_indices(' ').map(|(at, _)| at).chain([text.len()]);
    let (first, rest) = text.split_at(ends.take_while(|at| text[..*at].width() <= columns).last().unwrap_or(0));
    [first, rest.trim_start()]
}
