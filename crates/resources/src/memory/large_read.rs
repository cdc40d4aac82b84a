//! The refusals after which a read waits for its turn (`docs/mechanism/read.md`).
//!
//! A refusal reaches another node with nothing but its name, so the name says whether a large row was the cause.

use crate::limits::LARGE_READ_BYTES;
use kula_types::Overload;

/// The account that only large rows use.
pub(super) const READS: &str = "storage/reads";
const SUFFIX: &str = "/large";

/// An account's refusal of a replica's answer with so many bytes.
pub fn refusal(full: Overload, bytes: usize) -> Overload {
    if bytes > LARGE_READ_BYTES { Overload { what: format!("{}{SUFFIX}", full.what).into(), ..full } } else { full }
}

/// Whether some node had no memory for a large row.
pub fn is_refusal(overload: &Overload) -> bool {
    overload.what.ends_with(READS) || overload.what.ends_with(SUFFIX)
}
