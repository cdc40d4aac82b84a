//! `USING TIMEOUT`, as ScyllaDB spells it: the time that one request may take in place of the node's timeouts. Pure.

use crate::{
    markers::{Datum, Markers},
    refusal::{Reason, Refusal},
    syntax::{self, TermKind},
    term::Term,
};
use kula_types::limits::DEADLINE_MS_MAX;
use kula_values::{Native, Type, from_text};
use std::time::Duration;

/// The longest timeout, which is also that of HTTP's `Kula-Deadline-Ms`.
const MAX: Duration = Duration::from_millis(DEADLINE_MS_MAX);

/// The duration that a statement asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timeout(Duration);

/// The term of a clause, which the parser has made a duration or a marker.
pub fn prepare(clause: Option<&syntax::Term>, markers: &mut Markers) -> Result<Option<Term>, Refusal> {
    let (Some(clause), ty) = (clause, Type::from(Native::Duration)) else { return Ok(None) };
    if let TermKind::Marker(marker) = &clause.kind {
        markers.define(marker, || "[timeout]".into(), &ty);
        return Ok(Some(Term::marker(marker.index, ty)));
    }
    let refused = |error| Refusal::at(clause.at, Reason::Value { name: "USING TIMEOUT".into(), error });
    let value = Datum::Value(from_text(&ty, &clause.to_string()).map_err(refused)?.into());
    Timeout::of(&value).map_err(|refusal| refusal.or_at(clause.at))?;
    Ok(Some(Term::constant(ty, value)))
}

impl Timeout {
    /// The shortest of these clauses; None if there is none, or all are unset.
    pub fn shortest(clauses: &[Term], bound: &[Datum]) -> Result<Option<Timeout>, Refusal> {
        let mut shortest = None;
        for clause in clauses {
            let value = clause.constant_value().or_else(|| bound.get(usize::from(clause.marker_number()?)));
            shortest = shortest.into_iter().chain(Timeout::of(value.unwrap_or(&Datum::Unset))?).min();
        }
        Ok(shortest)
    }

    fn of(value: &Datum) -> Result<Option<Timeout>, Refusal> {
        let given = match value {
            Datum::Unset => return Ok(None),
            Datum::Null => None,
            Datum::Value(value) => kula_values::Duration::from_bytes(value).ok(),
        };
        match given {
            Some(kula_values::Duration { months: 0, days: 0, nanos: nanos @ 1_000_000.. }) => {
                Ok(Some(Timeout(Duration::from_nanos(nanos.unsigned_abs()))))
            }
            _ => Err(Reason::rule("USING TIMEOUT", "takes a duration from 1ms, without days or months").into()),
        }
    }

    /// The time that the request gets.
    pub fn granted(self) -> Duration {
        self.0.min(MAX)
    }

    /// The warning for a timeout above the limit.
    pub fn warning(self) -> Option<String> {
        (self.0 > MAX).then(|| format!("USING TIMEOUT is shortened to the limit of {} s", MAX.as_secs()))
    }
}
