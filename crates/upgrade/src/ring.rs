//! The lift of a ring to the last release's format. Pure.
//!
//! Members compare rings and votes by their bytes, and are converted one by one. So the lift depends on the bytes alone, and
//! keeps the version: a higher one could be that of a proposal that some member has accepted.

use bytes::Bytes;
use kula_placement::{
    Ring,
    form::{FORMAT_OLDEST, RingForm},
};
use kula_ring::RingError;
use serde_json::{Value, json};

/// The first format whose ring lists the former replicas of its ranges.
const FORMAT_WITH_FORMER_REPLICAS: u8 = 6;

/// The lifted ring and its stored form. A ring that needs no lift, as a proposal to finalize, stays as it is.
pub fn lift(stored: &[u8]) -> Result<(Ring, Bytes), RingError> {
    let mut form: Value = serde_json::from_slice(stored)?;
    let old = decode(form.clone())?;
    if !old.is_runnable() {
        (form["format"], form["is_converted"]) = (json!(FORMAT_OLDEST), json!(true));
    }
    if old.format < FORMAT_WITH_FORMER_REPLICAS {
        form["history"] = serde_json::to_value(old.history())?;
        // An empty list would tell a change feed that no range has ever moved.
        form["history"]["former"] = json!({ "forgotten": old.version, "others": [], "pools": [], "replications": [] });
    }
    let ring = decode(form)?;
    let bytes = serde_json::to_vec(&RingForm::from(&ring))?;
    Ok((ring, bytes.into()))
}

fn decode(form: Value) -> Result<Ring, RingError> {
    Ok(Ring::try_from(serde_json::from_value::<RingForm>(form)?)?)
}
