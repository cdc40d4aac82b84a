//! Lists the next keys of a snapshot. Damage hides the keys themselves, and so does data whose scan always times out.
//! Bisection finds their tokens.

use super::rows::{Failure, Reads};
use crate::{Form, limits};
use kula_actor::Reply;
use kula_coordinator::{RowsScan, ScanPosition, ScanRowsAnswer, Tombstones};
use kula_types::Token;
use std::time::Duration;

pub(super) struct Listing {
    pub reads: Reads,
    pub form: Form,
    pub rows_max: usize,
    /// Whether this listing has timed out even with the longest time, and may skip the partition that causes it.
    pub is_exhausted: bool,
}

pub(super) enum Listed {
    Page(ScanRowsAnswer),
    /// The keys with these tokens, before which the listing has no key, cannot be read.
    Unreadable {
        first: Token,
        last: Token,
        why: String,
    },
}

/// The middle of two tokens, rounded down.
fn middle(low: i64, high: i64) -> i64 {
    low.saturating_add_unsigned(high.abs_diff(low) / 2)
}

/// A search for the tokens at which scans fail. `scan` lists from a position through a token, within a time.
struct Search<S> {
    scan: S,
    from: ScanPosition,
    /// The token of `from`, and the feed's last one.
    first: Token,
    last: Token,
    timeout: Duration,
    /// Whether a timeout counts as a fault of the scanned tokens.
    blames_timeouts: bool,
}

impl<S: Fn(ScanPosition, Token, Duration) -> F, F: Future<Output = Result<ScanRowsAnswer, Failure>>> Search<S> {
    /// The next page before any unreadable tokens, or else those tokens.
    async fn next(&self) -> Result<Listed, Failure> {
        if let Some(page) = self.probe(self.from.clone(), self.last).await? {
            return Ok(Listed::Page(page));
        }
        // Invariant: the scan through `high` fails, and there is no key before `low`.
        let (mut low, mut high) = (self.first.0, self.last.0);
        while low < high {
            // A feed that resumes after an error begins at the fault.
            let through = if low == self.first.0 { low } else { middle(low, high) };
            match self.probe(self.from.clone(), Token(through)).await? {
                Some(page) if page.entries.is_empty() && page.next.is_none() => low = through + 1,
                Some(page) => return Ok(self.page_through(page, Token(through))),
                None => high = through,
            }
        }
        // The probes were short and may have met an overload, so the tokens get one scan with the whole time.
        let last = if self.blames_timeouts { Token(low) } else { self.end_of_fault(low).await? };
        match (self.scan)(self.from.clone(), last, self.timeout).await {
            Ok(page) => Ok(self.page_through(page, last)),
            Err(failure) if self.is_fault(&failure) => {
                if let Failure::Slow { .. } = failure {
                    // A neighbouring token has the same replicas. If it times out too, they are slow, and not the partition.
                    let neighbour = Token(if last < self.last { low + 1 } else { low.saturating_sub(1) });
                    (self.scan)(ScanPosition::From(neighbour), neighbour, self.timeout).await?;
                }
                Ok(Listed::Unreadable { first: Token(low), last, why: failure.to_string() })
            }
            Err(failure) => Err(failure),
        }
    }

    /// The last token of the fault that includes `low`. The steps double, so that they seldom leap to another fault.
    async fn end_of_fault(&self, mut low: i64) -> Result<Token, Failure> {
        let (mut high, mut step) = (self.last.0, 1_u64);
        while low < high {
            let token = Token(low.saturating_add_unsigned(step).min(middle(low, high) + 1));
            match self.probe(ScanPosition::From(token), token).await? {
                Some(_) => high = token.0 - 1,
                None => (low, step) = (token.0, step.saturating_mul(2)),
            }
        }
        Ok(Token(low))
    }

    /// A page, or None if the scan has met a fault.
    async fn probe(&self, from: ScanPosition, through: Token) -> Result<Option<ScanRowsAnswer>, Failure> {
        let timeout = if self.blames_timeouts { limits::READ_TIMEOUTS[0] } else { self.timeout };
        match (self.scan)(from, through, timeout).await {
            Err(failure) if self.is_fault(&failure) => Ok(None),
            page => page.map(Some),
        }
    }

    fn is_fault(&self, failure: &Failure) -> bool {
        match failure {
            Failure::Lasting(_) => true,
            Failure::Slow { .. } => self.blames_timeouts,
            Failure::Passing(_) => false,
        }
    }

    fn page_through(&self, mut page: ScanRowsAnswer, through: Token) -> Listed {
        if through < self.last {
            page.next.get_or_insert(ScanPosition::From(Token(through.0 + 1)));
        }
        Listed::Page(page)
    }
}

impl Listing {
    /// The next page before any unreadable tokens, or else those tokens. `first` is the token of `from`.
    pub async fn next(self, from: ScanPosition, first: Token, last: Token) -> Result<Listed, Failure> {
        let scan = |from, through, timeout| self.scan(from, through, timeout);
        Search { scan, from, first, last, timeout: self.reads.timeout, blames_timeouts: self.is_exhausted }.next().await
    }

    async fn scan(&self, from: ScanPosition, through: Token, timeout: Duration) -> Result<ScanRowsAnswer, Failure> {
        let Reads { feeds, table, level, .. } = &self.reads;
        let ((reply, answer), began, shows_writes) = (Reply::pair(), feeds.mono(), self.form == Form::Writes);
        let mut scan = RowsScan::new(table.clone(), from, through, *level, began.after(timeout), reply);
        (scan.rows_max, scan.bytes_max, scan.has_statics) = (self.rows_max, limits::WINDOW_BYTES, true);
        scan.rows_of_partition_max = if shows_writes { usize::MAX } else { 1 };
        // A copy without the tombstones would show later writes that have older timestamps.
        scan.tombstones = if shows_writes { Tombstones::Kept } else { Tombstones::Dropped };
        feeds.coordinators.list_rows(scan);
        let counted = answer.await.map_err(Failure::passing)?;
        counted
            .map(|counted| counted.page)
            .map_err(|error| Failure::of_read(&error, feeds.mono().since(began), timeout))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{FutureExt, future::ready};
    use kula_types::Timestamp;

    /// Lists an empty table in which a scan of the tokens `low..=high` takes so many seconds. Returns the tokens given up.
    fn given_up((low, high): (i64, i64), seconds: u64) -> Result<Vec<(i64, i64)>, Failure> {
        let scan = |from, Token(through), timeout| {
            let ScanPosition::From(Token(from)) = from else { unreachable!("the table has no key") };
            let (visible_at, timing) = (Timestamp::MIN, Default::default());
            ready(match from <= high && low <= through && timeout < Duration::from_secs(seconds) {
                true => Err(Failure::Slow { why: String::new(), timeout }),
                false => Ok(ScanRowsAnswer { entries: Vec::new(), visible_at, next: None, timing }),
            })
        };
        let (mut next, mut given_up) = (Some(ScanPosition::From(Token::MIN)), Vec::new());
        for _ in 0..5 {
            let Some(ScanPosition::From(first)) = next else { return Ok(given_up) };
            let (from, timeout) = (ScanPosition::From(first), limits::READ_TIMEOUTS[2]);
            let search = Search { scan, from, first, last: Token::MAX, timeout, blames_timeouts: true };
            next = match search.next().now_or_never().unwrap()? {
                Listed::Page(page) => page.next,
                Listed::Unreadable { first, last, .. } => {
                    given_up.push((first.0, last.0));
                    last.0.checked_add(1).map(|next| ScanPosition::From(Token(next)))
                }
            };
        }
        panic!("the listing does not end");
    }

    #[test]
    fn exactly_the_partition_that_times_out_with_the_longest_time_is_given_up() {
        for slow in (-4..4).chain([Token::MIN.0, i64::MAX]).map(|token| (token, token)) {
            assert_eq!(given_up(slow, 99).unwrap(), [slow]);
            assert_eq!(given_up(slow, 30).unwrap(), []);
        }
    }

    #[test]
    fn nothing_is_given_up_while_the_replicas_of_a_range_are_slow() {
        for slow in [(i64::MIN, i64::MAX), (i64::MIN, -9), (3, 1 << 50), (3, i64::MAX)] {
            assert!(matches!(given_up(slow, 99), Err(Failure::Slow { .. })), "{slow:?}");
        }
    }
}
