//! The masks of a table's columns, and their join (`docs/develop/masks.md`). The CQL front end checks and applies them.

use crate::{ChangeError, IndexedColumn, Schema, Table, TableKind, canonical::Canonical, change::impossible};
use kula_values::Identifier;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// A function that stands in for a column's value.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Mask {
    /// Such as `mask_inner`.
    pub function: String,
    /// The arguments after the value, in the bytes of CQL; None stands for null.
    pub arguments: Vec<Option<Vec<u8>>>,
}

/// The latest change of a column's mask. The greater one wins a join, so of two at once a mask wins over none.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MaskRegister {
    version: u64,
    mask: Option<Mask>,
}

pub(crate) type Masks = BTreeMap<IndexedColumn, MaskRegister>;

impl Mask {
    pub fn new(function: String, arguments: Vec<Option<Vec<u8>>>) -> Mask {
        Mask { function, arguments }
    }
}

impl Table {
    /// The masks of the columns that exist.
    pub fn masks(&self) -> impl Iterator<Item = (IndexedColumn, &Mask)> {
        let defined = self.masks.iter().filter_map(|(column, register)| Some((*column, register.mask.as_ref()?)));
        defined.filter(|(column, _)| self.name_and_type(*column).is_some())
    }

    pub fn has_masks(&self) -> bool {
        self.masks().next().is_some()
    }

    /// The columns that are clear here and masked in `other`, each with a mask for it. Columns correspond by name, and in
    /// versions of one table also by their place, which outlasts a rename or a drop.
    pub fn clear_but_masked_in(&self, other: &Table) -> BTreeMap<IndexedColumn, Mask> {
        let by_name = other.masks().filter_map(|(column, mask)| {
            let (name, ty) = other.name_and_type(column)?;
            let (own, own_type) = self.column_to_index(name)?;
            // A mask's function and arguments fit one type only.
            let fits = own_type == ty || mask.function == "mask_null";
            Some((own, if fits { mask.clone() } else { Mask::new("mask_default".into(), Vec::new()) }))
        });
        let of_version = other.masks.iter().filter(|_| self.identity() == other.identity());
        let by_place = of_version.filter_map(|(column, register)| Some((*column, register.mask.clone()?)));
        let is_clear =
            |column| self.name_and_type(column).is_some() && self.masks().all(|(masked, _)| masked != column);
        by_name.chain(by_place).filter(|(column, _)| is_clear(*column)).collect()
    }

    pub(crate) fn join_masks(&mut self, theirs: &Masks) {
        for (column, register) in theirs {
            if self.masks.get(column) < Some(register) {
                self.masks.insert(*column, register.clone());
            }
        }
    }

    pub(crate) fn hashed_masks(&self, hash: Canonical) -> Canonical {
        let json = |entry| serde_json::to_string(&entry).unwrap_or_default();
        self.masks.iter().fold(hash, |hash, entry| hash.text("mask").text(&json(entry)))
    }

    /// The masks for a table that has these columns in other places.
    pub(crate) fn masks_at(&self, place: impl Fn(IndexedColumn) -> Option<IndexedColumn>) -> Masks {
        let moved =
            |(column, mask): (_, &Mask)| Some((place(column)?, MaskRegister { version: 0, mask: Some(mask.clone()) }));
        self.masks().filter_map(moved).collect()
    }
}

impl Schema {
    /// The delta that has a table with these masks set, or dropped where there is none. The table may be that of another
    /// delta, so that a column never exists without its mask.
    pub fn mask_columns(table: &Table, masks: Vec<(Identifier, Option<Mask>)>) -> Result<Schema, ChangeError> {
        if table.kind != TableKind::Lww {
            return impossible("buckets and typed tables have no masks");
        }
        let mut table = table.clone();
        for (name, mask) in masks {
            let Some((column, _)) = table.column_to_index(&name) else {
                return impossible(format!("table {} has no column {name}", table.name));
            };
            let version = table.masks.get(&column).map_or(0, |known| known.version.saturating_add(1));
            table.masks.insert(column, MaskRegister { version, mask });
        }
        Ok(Schema::of_tables([Arc::new(table)]))
    }
}
