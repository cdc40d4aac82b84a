//! The facts that a file shows about its own spelling. They decide the reading of a field that has two. Pure.

use kula_types::Map;
use std::cell::RefCell;

/// The place of a sign that concerns the whole file. Other places are the positions of columns.
pub const FILE: usize = usize::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Sign {
    DecimalMark(char),
    DayFirst(bool),
    /// A timestamp is a number that makes sense only in milliseconds.
    Millis,
    /// A column that holds no text has this word for null.
    Null(&'static str),
    /// The file's writer puts quotes around cells.
    Quoting,
    /// A backslash begins no escape.
    PlainBackslash,
    /// Only the chosen delimiter fits a line.
    Delimiter,
    Semicolons,
    /// `kula export` has written the file.
    Export,
    /// The search for signs has read `SURVEY_BYTES`, or all that it can.
    Far,
}

/// For each sign, whether the file has shown it, or a field was read as if it had none.
#[derive(Default)]
pub struct Signs(RefCell<Map<(usize, Sign), bool>>);

impl Signs {
    /// Returns false if the opposite is noted already.
    pub fn note(&self, place: usize, sign: Sign, is_shown: bool) -> bool {
        *self.0.borrow_mut().entry((place, sign)).or_insert(is_shown) == is_shown
    }

    pub fn has(&self, place: usize, sign: Sign) -> bool {
        self.0.borrow().get(&(place, sign)) == Some(&true)
    }

    /// The one of two alternatives that was shown, if the other was not. That one is then ruled out.
    pub fn choose<T: Copy>(&self, place: usize, sign: fn(T) -> Sign, [one, other]: [T; 2]) -> Option<T> {
        let is_alone = |(it, rival): &(T, T)| self.has(place, sign(*it)) && self.note(place, sign(*rival), false);
        [(one, other), (other, one)].into_iter().find(is_alone).map(|(it, _)| it)
    }

    pub fn count(&self) -> usize {
        self.0.borrow().len()
    }
}
