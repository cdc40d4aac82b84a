//! The option `audit` of a table or a role (`docs/reference/audit-lines.md`).

use crate::{OptionError, Schema};
use std::{fmt, str::FromStr};

/// The requests that are recorded. Each level includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Audit {
    #[default]
    None,
    Writes,
    All,
}

impl Audit {
    /// In the order of their stored numbers.
    pub const LEVELS: [Audit; 3] = [Audit::None, Audit::Writes, Audit::All];

    pub const fn as_str(self) -> &'static str {
        match self {
            Audit::None => "none",
            Audit::Writes => "writes",
            Audit::All => "all",
        }
    }

    pub(crate) fn of_literal(literal: &str) -> Result<Audit, OptionError> {
        literal.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\'')).unwrap_or_default().parse()
    }
}

impl Schema {
    /// The highest level of all tables. It spares all lookups to a cluster that audits no table.
    pub fn highest_audit(&self) -> Audit {
        let highest = || self.tables().map(|table| table.options.audit()).max().unwrap_or_default();
        *self.derived.highest_audit.get_or_init(highest)
    }
}

impl FromStr for Audit {
    type Err = OptionError;

    fn from_str(word: &str) -> Result<Audit, OptionError> {
        let level = Audit::LEVELS.into_iter().find(|level| level.as_str().eq_ignore_ascii_case(word));
        level.ok_or_else(|| OptionError::Value { accepts: "audit is 'none', 'writes' or 'all'".into() })
    }
}

impl fmt::Display for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
