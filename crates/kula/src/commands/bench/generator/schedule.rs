//! When each request of a run is due, and what became of it: the part of a load that knows no protocol.

use super::super::report::{Phase, count, histogram};
use anyhow::Context;
use hdrhistogram::Histogram;
use kula_clock::stopwatch::now;
use kula_types::span::micros;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// A request's place in a run.
pub struct Slot {
    /// Counted from 0.
    pub number: u64,
    pub due: Instant,
}

/// The state that a run's connections share: the next request, the time when it is due, and the results.
pub struct Schedule {
    next: Cell<u64>,
    limit: u64,
    start: Instant,
    until: Cell<Instant>,
    /// Invariant: never empty while requests are under way, and in the order of time.
    parts: RefCell<Vec<Part>>,
}

/// Outcomes of the requests that were due from `began` until the next part began.
pub struct Part {
    pub began: Instant,
    pub operations: u64,
    pub errors: BTreeMap<String, u64>,
    latency: Histogram<u64>,
}

impl Part {
    fn new() -> anyhow::Result<Self> {
        Ok(Part { began: now(), operations: 0, errors: BTreeMap::new(), latency: histogram()? })
    }

    pub fn phase(self, name: &str, end: Instant) -> Phase {
        Phase {
            name: name.to_string(),
            operations: self.operations,
            errors: self.errors,
            wall: end.duration_since(self.began),
            latency: self.latency,
            node: None,
            client: None,
        }
    }
}

impl Schedule {
    /// Begins a run that ends after `span`, or after `limit` requests.
    pub fn new(span: Duration, limit: u64) -> anyhow::Result<Self> {
        let (parts, start) = (RefCell::new(vec![Part::new()?]), now());
        let until = start.checked_add(span).context("--span is too long")?;
        Ok(Schedule { next: Cell::new(0), limit, start, until: Cell::new(until), parts })
    }

    /// Counts requests apart from now on, and ends the run after `span`.
    pub fn begin_last_part(&self, span: Duration) -> anyhow::Result<()> {
        self.parts.borrow_mut().push(Part::new()?);
        self.until.set(now() + span);
        Ok(())
    }

    pub fn last_part(&self) -> anyhow::Result<Part> {
        self.parts.borrow_mut().pop().context("nothing was measured")
    }

    /// The next request: due at once, or `every` after the one before. `None`: the time is up.
    pub fn take(&self, every: Option<Duration>) -> Option<Slot> {
        let number = self.next.get();
        if number >= self.limit || now() >= self.until.get() {
            return None;
        }
        self.next.set(number + 1);
        let Some(every) = every else { return Some(Slot { number, due: now() }) };
        let due = self.start + every.mul_f64(count(number));
        (due < self.until.get()).then_some(Slot { number, due })
    }

    /// Counts a request with its latency, or with the kind of its error, where it was due.
    pub fn came(&self, due: Instant, outcome: Result<Duration, String>) {
        let mut parts = self.parts.borrow_mut();
        let at = parts.partition_point(|part| part.began <= due).saturating_sub(1);
        let Some(part) = parts.get_mut(at) else { return };
        match outcome {
            Ok(latency) => {
                part.operations += 1;
                part.latency.saturating_record(micros(latency));
            }
            Err(kind) => *part.errors.entry(kind).or_insert(0) += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_counts_where_it_was_due() {
        let schedule = Schedule::new(Duration::from_secs(2), 1).unwrap();
        let due = now();
        std::thread::sleep(Duration::from_millis(1));
        schedule.begin_last_part(Duration::ZERO).unwrap();
        schedule.came(due, Err("503 K0301".into()));
        schedule.came(now(), Ok(Duration::from_millis(2)));
        let (after, during) = (schedule.last_part().unwrap(), schedule.last_part().unwrap());
        assert_eq!((during.operations, during.errors["503 K0301"]), (0, 1));
        assert_eq!((after.operations, after.errors.len(), after.latency.max()), (1, 0, 2_000));
    }
}
