//! Consistency levels as the protocol numbers them.

use super::reader::BodyError;

/// A consistency level of a request, or in an error. The serial ones belong to conditional writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    Any,
    One,
    Two,
    Three,
    Quorum,
    All,
    LocalQuorum,
    EachQuorum,
    Serial,
    LocalSerial,
    LocalOne,
}

impl Consistency {
    /// In the order of their codes, from 0.
    pub const ALL: [Consistency; 11] = [
        Consistency::Any,
        Consistency::One,
        Consistency::Two,
        Consistency::Three,
        Consistency::Quorum,
        Consistency::All,
        Consistency::LocalQuorum,
        Consistency::EachQuorum,
        Consistency::Serial,
        Consistency::LocalSerial,
        Consistency::LocalOne,
    ];

    /// The name in CQL.
    pub const fn name(self) -> &'static str {
        match self {
            Consistency::Any => "ANY",
            Consistency::One => "ONE",
            Consistency::Two => "TWO",
            Consistency::Three => "THREE",
            Consistency::Quorum => "QUORUM",
            Consistency::All => "ALL",
            Consistency::LocalQuorum => "LOCAL_QUORUM",
            Consistency::EachQuorum => "EACH_QUORUM",
            Consistency::Serial => "SERIAL",
            Consistency::LocalSerial => "LOCAL_SERIAL",
            Consistency::LocalOne => "LOCAL_ONE",
        }
    }

    pub const fn code(self) -> u16 {
        self as u16
    }

    pub fn of_code(code: u16) -> Result<Self, BodyError> {
        let unknown = BodyError::Unknown { what: "consistency level", code: code.into() };
        Self::ALL.get(usize::from(code)).copied().ok_or(unknown)
    }

    /// The level of an ordinary read or write; `None` for the serial ones.
    pub const fn level(self) -> Option<kula_types::Consistency> {
        use kula_types::Consistency as Level;
        Some(match self {
            Consistency::Any => Level::Any,
            Consistency::One => Level::One,
            Consistency::Two => Level::Two,
            Consistency::Three => Level::Three,
            Consistency::Quorum => Level::Quorum,
            Consistency::All => Level::All,
            Consistency::LocalQuorum => Level::LocalQuorum,
            Consistency::EachQuorum => Level::EachQuorum,
            Consistency::LocalOne => Level::LocalOne,
            Consistency::Serial | Consistency::LocalSerial => return None,
        })
    }
}
