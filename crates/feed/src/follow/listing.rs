//! Lists the next keys of a snapshot. Damage hides the keys themselves, so bisection finds its tokens.

use super::rows::{Failure, Reads};
use crate::{Form, limits};
use kula_actor::Reply;
use kula_coordinator::{RowsScan, ScanPosition, ScanRowsAnswer, Tombstones};
use kula_types::Token;

pub(super) struct Listing {
    pub reads: Reads,
    pub form: Form,
    pub rows_max: usize,
}

pub(super) enum Listed {
    Page(ScanRowsAnswer),
    /// The keys from the listing's first token to `last` cannot be read.
    Damage {
        last: Token,
        why: String,
    },
}

/// The middle of two tokens, rounded down.
fn middle(low: i64, high: i64) -> i64 {
    low.saturating_add_unsigned(high.abs_diff(low) / 2)
}

impl Listing {
    /// The next page before any damage, or else that damage. `first` is the token of `from`.
    pub async fn next(self, from: ScanPosition, first: Token, last: Token) -> Result<Listed, Failure> {
        let why = match self.scan(from.clone(), last).await {
            Err(Failure::Lasting(why)) => why,
            page => return page.map(Listed::Page),
        };
        // Invariant: the scan through `high` fails, and there is no key before `low`.
        let (mut low, mut high) = (first.0, last.0);
        while low < high {
            let through = middle(low, high);
            match self.scan(from.clone(), Token(through)).await {
                Ok(page) if page.entries.is_empty() && page.next.is_none() && through + 1 < high => low = through + 1,
                Ok(mut page) => {
                    page.next.get_or_insert(ScanPosition::From(Token(through + 1)));
                    return Ok(Listed::Page(page));
                }
                Err(Failure::Lasting(_)) => high = through,
                Err(failure) => return Err(failure),
            }
        }
        Ok(Listed::Damage { last: self.end_of_damage(low, last.0).await?, why })
    }

    /// The last token of the damage that includes `low`. The steps double, so that they seldom leap to another damage.
    async fn end_of_damage(&self, mut low: i64, mut high: i64) -> Result<Token, Failure> {
        let mut step = 1_u64;
        while low < high {
            let token = Token(low.saturating_add_unsigned(step).min(middle(low, high) + 1));
            match self.scan(ScanPosition::From(token), token).await {
                Ok(_) => high = token.0 - 1,
                Err(Failure::Lasting(_)) => (low, step) = (token.0, step.saturating_mul(2)),
                Err(failure) => return Err(failure),
            }
        }
        Ok(Token(low))
    }

    async fn scan(&self, from: ScanPosition, through: Token) -> Result<ScanRowsAnswer, Failure> {
        let Reads { feeds, table, level, timeout, .. } = &self.reads;
        let ((reply, answer), began, shows_writes) = (Reply::pair(), feeds.mono(), self.form == Form::Writes);
        let mut scan = RowsScan::new(table.clone(), from, through, *level, began.after(*timeout), reply);
        (scan.rows_max, scan.bytes_max, scan.has_statics) = (self.rows_max, limits::WINDOW_BYTES, true);
        scan.rows_of_partition_max = if shows_writes { usize::MAX } else { 1 };
        // A copy without the tombstones would show later writes that have older timestamps.
        scan.tombstones = if shows_writes { Tombstones::Kept } else { Tombstones::Dropped };
        feeds.coordinators.list_rows(scan);
        let counted = answer.await.map_err(Failure::passing)?;
        counted.map(|counted| counted.page).map_err(|error| self.reads.failure(&error, feeds.mono().since(began)))
    }
}
