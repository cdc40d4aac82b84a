//! The check that no byte of a file is written twice. On an encrypted disk, that would use one key stream for two plaintexts.

use std::ops::Range;

/// The offsets of a file that writes have reached or tried to reach, since it was created or begun anew.
#[derive(Default)]
pub(super) struct UsedStream(Vec<Range<u64>>);

impl UsedStream {
    /// The state after a power loss, which may have cut the file short: nobody knows how far it was written.
    pub fn all() -> UsedStream {
        UsedStream(Vec::from_iter(Some(0..u64::MAX)))
    }

    /// Notes a write without its `blanks`, which are in ascending order. Fails with an offset that was used before.
    pub fn take(&mut self, offset: u64, bytes: usize, blanks: &[Range<usize>]) -> Result<(), u64> {
        let starts = [0].into_iter().chain(blanks.iter().map(|blank| blank.end));
        let ends = blanks.iter().map(|blank| blank.start).chain([bytes]);
        let parts = starts.zip(ends).map(|(start, end)| offset + start as u64..offset + end as u64);
        parts.filter(|part| !part.is_empty()).try_for_each(|part| self.take_part(part))
    }

    fn take_part(&mut self, part: Range<u64>) -> Result<(), u64> {
        if let Some(used) = self.0.iter().find(|used| used.start < part.end && part.start < used.end) {
            return Err(used.start.max(part.start));
        }
        match self.0.iter_mut().find(|used| used.end == part.start) {
            Some(used) => used.end = part.end,
            None => self.0.push(part),
        }
        Ok(())
    }
}
