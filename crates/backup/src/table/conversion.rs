//! Restored data in the terms of the table that takes it. Pure.
//!
//! Cells get the ids of that table's columns, and keys the form of its user types. A counter becomes one addition of its sum: its folds would compete with those of
//! additions made since, and the later fold would win. The addition's dot depends only on the restore, so every replica and
//! every repetition stores the same one. Additions get the epoch that the restore has recorded, because a watermark may cover their own.

use crate::BackupError;
use bytes::Bytes;
use kula_lattice::{
    Body, Cell, CellId, Dots, EncodedRows, Join, Live, Partition, RangeFloors, Row, RowPart, Tally,
    entry::{Effect, Entry, EntryCell},
};
use kula_schema::{Schema, Table, scales};
use kula_types::{Actor, ClusteringKey, ColumnId, Dot};
use kula_values::{
    Field, KeyColumn, Type,
    key::{element_path, element_value, translate_position},
};
use kula_wire::verbs::backup::TableRestoreId;
use std::{collections::BTreeMap, mem::take, ops::Bound};

pub(crate) struct Conversion {
    columns: BTreeMap<ColumnId, ColumnId>,
    /// The clustering columns of before and of after, if their keys have other bytes.
    clustering: Option<[Vec<KeyColumn>; 2]>,
    /// By a set or map of the source: the same for the type of its elements or keys.
    paths: BTreeMap<ColumnId, [Type; 2]>,
    has_entries: bool,
    actor: Actor,
    epoch: u32,
}

impl Conversion {
    /// Each table comes with its schema. Fails if `target` cannot hold the data of `source`.
    pub fn new(
        (earlier, source): (&Schema, &Table),
        (present, target): (&Schema, &Table),
        restore: TableRestoreId,
    ) -> Result<Conversion, BackupError> {
        let refused = |why: String| BackupError::refused(format!("{why}; restore under another name with --as NAME"));
        if target.floor() > source.floor() {
            return Err(refused(format!("a truncate of release 0.1.0 hides older data in {}", target.name)));
        }
        let mut columns = present.columns_for(earlier, source, target).map_err(|error| refused(error.to_string()))?;
        let clustering = [source, target].map(Table::clustering_columns);
        let has_other_keys =
            clustering[0].iter().zip(&clustering[1]).any(|(old, new)| has_other_form(&old.ty, &new.ty));
        let path_type = |table: &Table, id: ColumnId| match &table.columns.iter().find(|it| it.id == id)?.ty {
            Type::Set(key) | Type::Map(key, _) => Some(Type::clone(key)),
            _ => None,
        };
        let paths =
            columns.iter().filter_map(|(old, new)| Some((*old, [path_type(source, *old)?, path_type(target, *new)?])));
        let mut paths = BTreeMap::from_iter(paths.filter(|(_, [old, new])| has_other_form(old, new)));
        for column in &source.columns {
            let hidden = |id: &ColumnId| scales::of_collection(*id, &column.ty);
            if let Some((old, new)) = hidden(&column.id).zip(columns.get(&column.id).and_then(hidden)) {
                columns.insert(old, new);
                paths.extend(paths.get(&column.id).cloned().map(|types| (old, types)));
            }
        }
        columns.insert(scales::OF_CLUSTERING, scales::OF_CLUSTERING);
        let hash = blake3::hash(&[&restore.source.0[..], &restore.backup.to_le_bytes(), &restore.target.0].concat());
        let [a, b, c, d, e, f, g, h, ..] = *hash.as_bytes();
        Ok(Conversion {
            columns,
            clustering: has_other_keys.then_some(clustering),
            paths,
            has_entries: source.has_entries(),
            actor: Actor(u64::from_le_bytes([a, b, c, d, e, f, g, h])),
            epoch: target.restore(super::source_of(restore)).map_or(0, |record| record.epoch),
        })
    }

    /// `piece` must be in normal form, so that no floor hides an addition.
    pub fn apply(&self, piece: &mut Partition) -> Result<(), BackupError> {
        piece.statics.iter_mut().try_for_each(|row| self.convert(row))?;
        piece.statics.take_if(|row| row.is_bottom());
        if let Some(rows) = piece.rows.encoded().and_then(|rows| self.convert_encoded(rows)) {
            piece.rows = rows.into();
        } else {
            piece.rows.iter_mut().try_for_each(|(_, row)| self.convert(row))?;
            piece.rows.retain(|_, row| !row.is_bottom());
        }
        self.clustering.iter().try_for_each(|[old, new]| translate_keys(piece, old, new))
    }

    /// Converts rows without their structs, which cost three times as much as a merge. None unless only ids change.
    fn convert_encoded(&self, rows: &EncodedRows) -> Option<EncodedRows> {
        let new_id = |id| self.columns.get(&id).copied().filter(|_| !self.paths.contains_key(&id));
        let changes = |part: &RowPart| part.slot.column().is_some_and(|id| new_id(id) != Some(id));
        match (self.has_entries, rows.any_part(changes)) {
            (true, _) => None,
            (false, true) => rows.with_column_ids(&new_id),
            (false, false) => Some(rows.clone()),
        }
    }

    /// Cells of dropped columns are left out.
    fn convert(&self, row: &mut Row) -> Result<(), BackupError> {
        let floors = take(&mut row.collections).into_iter();
        row.collections = floors.filter_map(|(column, floor)| Some((*self.columns.get(&column)?, floor))).collect();
        let mut cells = Vec::new();
        for (mut id, mut cell) in take(&mut row.cells) {
            let Some(column) = self.columns.get(&id.column) else { continue };
            if self.has_entries && EntryCell::of(&id) == Some(EntryCell::Counter) {
                cell = self.sum_of(&cell)?;
            } else if self.epoch > 0 && EntryCell::of(&id) == Some(EntryCell::Quantity) {
                cell.dots = cell
                    .dots
                    .map(|dots| self.renewed(&dots).map(Box::new))
                    .transpose()?
                    .filter(|dots| !dots.is_empty());
            }
            if let Some([old, new]) = self.paths.get(&id.column) {
                id.path = element_path(new, &element_value(old, &id.path)?)?.into();
            }
            cells.extend((!cell.is_bottom()).then_some((CellId::element(*column, id.path), cell)));
        }
        row.cells = cells.into_iter().collect();
        Ok(())
    }

    /// The entries of a cart's item under new dots, and no dead dots but those to which a retry yields.
    fn renewed(&self, item: &Dots) -> Result<Dots, BackupError> {
        // The old actor may have intervals in that epoch which reach back over these sequences.
        let renew = |dot: Dot| {
            Dot::new(Actor(dot.actor().0 ^ (self.actor.0 >> 16)), self.epoch, dot.seq()).map_err(BackupError::failed)
        };
        let mut dots = Dots::default();
        for (dot, live) in item.live.iter() {
            let mut entry = live.entry().map_err(BackupError::failed)?;
            if let Entry::Retry { rivals, .. } = &mut entry {
                for rival in rivals {
                    if item.seen.contains(std::mem::replace(rival, renew(*rival)?)) {
                        dots.seen.insert(*rival, rival.seq() - 1);
                    }
                }
            }
            let dot = renew(*dot)?;
            dots.seen.insert(dot, live.prev);
            dots.live.insert(dot, Live { body: Body::Full(entry.encode()), ..live.clone() });
        }
        Ok(dots)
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
            let dot = Dot::new(self.actor, self.epoch, seq).map_err(BackupError::failed)?;
            dots.join(Dots::one(dot, Live { hlc, op_id: None, exp: None, body, prev: seq - 1 }));
            rest -= i128::from(amount);
            if rest == 0 {
                return Ok(Cell { dots: Some(Box::new(dots)), ..Cell::default() });
            }
        }
        Err(BackupError::failed("a counter of the backup has an impossible sum"))
    }
}

/// Whether keys of the same values have other bytes. A field that `ALTER TYPE` has added is stored in a form of its own.
fn has_other_form(old: &Type, new: &Type) -> bool {
    let form = |ty: &Type| {
        Vec::from_iter(ty.user_types().iter().map(|it| Vec::from_iter(it.fields.iter().map(Field::is_added))))
    };
    form(old) != form(new)
}

/// Keys sort as their values do in both forms, so rows and range tombstones keep their order.
fn translate_keys(piece: &mut Partition, old: &[KeyColumn], new: &[KeyColumn]) -> Result<(), BackupError> {
    let translate =
        |position: &Bytes| Ok::<_, BackupError>(ClusteringKey(translate_position(old, new, position)?.into()));
    let rows = take(&mut piece.rows).into_iter().map(|(key, row)| Ok((translate(&key.0)?, row)));
    piece.rows = rows.collect::<Result<Vec<_>, BackupError>>()?.into_iter().collect();
    let steps = piece.ranges.iter().map(|(start, floor)| Ok((translate(start)?, floor)));
    let steps = steps.collect::<Result<Vec<_>, BackupError>>()?;
    let ends = steps.iter().skip(1).map(|(end, _)| Bound::Excluded(end.clone())).chain([Bound::Unbounded]);
    piece.ranges = RangeFloors::new();
    for ((start, floor), end) in steps.iter().zip(ends) {
        floor.iter().for_each(|floor| piece.ranges.cover(Bound::Included(start.clone()), end.clone(), *floor));
    }
    Ok(())
}
