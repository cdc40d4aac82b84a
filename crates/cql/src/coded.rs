//! Texts for drivers that end with a code for `kula explain`.

use crate::protocol::{ErrorKind, ErrorMessage};
use kula_operator::Code;
use std::fmt::Display;

pub fn text(text: impl Display, code: &Code) -> String {
    format!("{text} ({})", code.code)
}

pub fn error(kind: ErrorKind, why: impl Display, code: &Code) -> ErrorMessage {
    ErrorMessage::new(kind, text(why, code))
}
