//! The partitions that a record of the batch log names (`docs/format/batch-record.md`).
//!
//! Rounds of the seal and restores need them, and lie below `kula-cql`, which reads the changes themselves.

use crate::Table;
use kula_lattice::{CellId, Partition};
use kula_types::{PartitionKey, TableId, Timestamp};

/// A record without its changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BatchOutline {
    pub date: Timestamp,
    pub partitions: Vec<(TableId, PartitionKey)>,
}

impl BatchOutline {
    /// The record in a partition of the log. None if the slot is free, or has bytes that no node can replay.
    pub fn in_slot(log: &Table, slot: &Partition) -> Option<BatchOutline> {
        let view = slot.view(Timestamp::MIN, log.floor());
        let (_, row) = view.rows.first()?;
        BatchOutline::decode(row.cell(&CellId::simple(log.value_column()))?.lww.as_ref()?.body.bytes()?)
    }

    pub fn decode(record: &[u8]) -> Option<BatchOutline> {
        let mut rest = Rest(record.strip_prefix(&[1])?);
        let (date, mut partitions) = (rest.date()?, Vec::new());
        rest.list(|rest| {
            partitions.push((TableId(rest.array()?), PartitionKey::copy_from(rest.bytes()?)));
            rest.list(Rest::skip_change)
        })?;
        rest.0.is_empty().then_some(BatchOutline { date, partitions })
    }
}

/// The unread bytes of a record.
struct Rest<'a>(&'a [u8]);

impl<'a> Rest<'a> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    fn date(&mut self) -> Option<Timestamp> {
        Timestamp::from_micros(i64::from_be_bytes(self.array()?)).ok()
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = u32::from_be_bytes(self.array()?);
        self.0.split_off(..length as usize)
    }

    fn list(&mut self, mut one: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        (0..u32::from_be_bytes(self.array()?)).try_for_each(|_| one(self))
    }

    fn skip_change(&mut self) -> Option<()> {
        let (_date, _lifetime) = (self.date()?, self.array::<8>()?);
        match self.array()? {
            [0 | 1] => self.bytes().and_then(|_| self.list(Rest::skip_cell)),
            [2] => self.list(Rest::skip_cell),
            [3] => self.bytes().map(drop),
            [4] => self.skip_bound().and_then(|()| self.skip_bound()),
            [5] => Some(()),
            _ => None,
        }
    }

    fn skip_bound(&mut self) -> Option<()> {
        match self.array()? {
            [0] => Some(()),
            [1 | 2] => self.bytes().map(drop),
            _ => None,
        }
    }

    fn skip_cell(&mut self) -> Option<()> {
        let ([tag], _column) = (self.array()?, self.array::<8>()?);
        match tag {
            0 => self.bytes().and_then(|_| self.bytes()).map(drop),
            1 => self.bytes().map(drop),
            2 | 3 => Some(()),
            _ => None,
        }
    }
}
