//! Restored data in the terms of the table that takes it. Pure.
//!
//! Cells get the ids of that table's columns. A counter becomes one addition of its sum: its folds would compete with those of
//! additions made since, and the later fold would win. The addition's dot depends only on the restore, so every replica and
//! every repetition stores the same one.

use crate::BackupError;
use kula_lattice::{
    Body, Cell, CellId, Dots, Join, Live, Partition, Row, Tally,
    entry::{Effect, Entry, EntryCell},
};
use kula_schema::Table;
use kula_types::{Actor, ColumnId, Dot};
use kula_wire::verbs::backup::TableRestoreId;
use std::{collections::BTreeMap, mem::take};

pub(crate) struct Conversion {
    columns: BTreeMap<ColumnId, ColumnId>,
    has_entries: bool,
    actor: Actor,
}

impl Conversion {
    /// Fails if `target` cannot hold the data of `source`.
    pub fn new(source: &Table, target: &Table, restore: TableRestoreId) -> Result<Conversion, BackupError> {
        let refused = |why: String| BackupError::refused(format!("{why}; restore under another name with --as NAME"));
        if target.floor() > source.floor() {
            return Err(refused(format!("a truncate of release 0.1.0 hides older data in {}", target.name)));
        }
        let columns = source.columns_in(target).map_err(|error| refused(error.to_string()))?;
        let hash = blake3::hash(&[&restore.source.0[..], &restore.backup.to_le_bytes(), &restore.target.0].concat());
        let [a, b, c, d, e, f, g, h, ..] = *hash.as_bytes();
        Ok(Conversion {
            columns,
            has_entries: source.has_entries(),
            actor: Actor(u64::from_le_bytes([a, b, c, d, e, f, g, h])),
        })
    }

    /// `piece` must be in normal form, so that no floor hides an addition.
    pub fn apply(&self, piece: &mut Partition) -> Result<(), BackupError> {
        for row in piece.statics.as_deref_mut().into_iter().chain(piece.rows.iter_mut().map(|(_, row)| row)) {
            self.convert(row)?;
        }
        piece.statics.take_if(|row| row.is_bottom());
        piece.rows.retain(|_, row| !row.is_bottom());
        Ok(())
    }

    /// Cells of dropped columns are left out.
    fn convert(&self, row: &mut Row) -> Result<(), BackupError> {
        let floors = take(&mut row.collections).into_iter();
        row.collections = floors.filter_map(|(column, floor)| Some((*self.columns.get(&column)?, floor))).collect();
        let mut cells = Vec::new();
        for (id, mut cell) in take(&mut row.cells) {
            let Some(column) = self.columns.get(&id.column) else { continue };
            if self.has_entries && EntryCell::of(&id) == Some(EntryCell::Counter) {
                cell = self.sum_of(&cell)?;
            }
            cells.extend((!cell.is_bottom()).then_some((CellId::element(*column, id.path), cell)));
        }
        row.cells = cells.into_iter().collect();
        Ok(())
    }

    fn sum_of(&self, counter: &Cell) -> Result<Cell, BackupError> {
        let tally =
            counter.dots.as_deref().map(Tally::of).transpose().map_err(BackupError::failed)?.unwrap_or_default();
        let Some((mut rest, hlc)) = tally.sum().zip(tally.written) else { return Ok(Cell::default()) };
        let mut dots = Dots::default();
        // Concurrent additions can carry a sum past 64 bits, which then takes several.
        for seq in 1..=kula_lattice::limits::ENTRIES_MAX as u64 {
            let amount = i64::try_from(rest).unwrap_or(if rest < 0 { i64::MIN } else { i64::MAX });
            let body = Body::Full(Entry::Sole(Effect::Add(amount)).encode());
            let dot = Dot::new(self.actor, 0, seq).map_err(BackupError::failed)?;
            dots.join(Dots::one(dot, Live { hlc, op_id: None, exp: None, body, prev: seq - 1 }));
            rest -= i128::from(amount);
            if rest == 0 {
                return Ok(Cell { dots: Some(Box::new(dots)), ..Cell::default() });
            }
        }
        Err(BackupError::failed("a counter of the backup has an impossible sum"))
    }
}
