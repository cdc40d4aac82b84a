//! Collects the doubts about the fields of a file. Pure.

use super::{Columns, columns::Kind, field::Field};
use crate::{Conventions, Format, shortened};
use kula_values::scale::has_scales;
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};

const ERASED: &str = "a record replaces its whole row, so the columns that no record has had so far become null";
const ZEROS: &str = "a decimal in a key or set is stored without its trailing zeros until `kula upgrade finalize`";
const UNSEEN: &str = "no record has had a field that --skip-field names";

/// The doubts about a file's rows.
pub struct Remarks {
    format: Format,
    pub(super) conventions: Conventions,
    /// The first line of each doubt, and the positions of its columns.
    doubts: BTreeMap<&'static str, (u64, BTreeSet<usize>)>,
    /// Number of fields with a doubt.
    pub doubtful: u64,
    /// Positions of the columns for which the header or some record has a field.
    given: BTreeSet<usize>,
    /// Positions of the columns of a csv's header; None before it is read, and for other formats.
    pub(super) header: Option<Vec<usize>>,
    /// Whether the delimiter is that of countries with a decimal comma.
    has_semicolons: bool,
    /// Whether some record has no stamps, and so replaces its row.
    pub(super) replaces_rows: bool,
    /// The fields of `--skip-field` that the header or some record has.
    skipped: BTreeSet<String>,
}

impl Remarks {
    pub fn new(format: Format, conventions: &Conventions) -> Remarks {
        let (conventions, doubts, given) = (conventions.clone(), BTreeMap::new(), BTreeSet::new());
        Remarks {
            format,
            conventions,
            doubts,
            doubtful: 0,
            given,
            header: None,
            has_semicolons: false,
            replaces_rows: false,
            skipped: BTreeSet::new(),
        }
    }

    pub fn take_header(&mut self, columns: &Columns, header: Option<(&[String], u8)>) {
        if let (None, Some((names, delimiter))) = (&self.header, header) {
            self.has_semicolons = delimiter == b';';
            let taken = names.iter().filter(|name| !self.skips(name)).filter_map(|name| columns.position(name));
            let taken = Vec::from_iter(taken);
            self.given.extend(self.header.insert(taken).iter());
        }
    }

    /// Whether a field goes into no column.
    pub(super) fn skips(&mut self, field: &str) -> bool {
        let Some(name) = self.conventions.skipping(field) else { return false };
        if !self.skipped.contains(name) {
            self.skipped.insert(name.clone());
        }
        true
    }

    /// A number that grows whenever `notes` has a new kind.
    pub fn count(&self) -> usize {
        self.doubts.len() + usize::from(self.replaces_rows)
    }

    /// Each note with its kind. Without a header, the absent columns are named only if `names_absent`.
    pub fn notes(&self, columns: &Columns, names_absent: bool) -> Vec<(&'static str, String)> {
        let names = |positions: &mut dyn Iterator<Item = usize>| {
            Vec::from_iter(positions.map(|at| columns.all[at].name.as_str())).join(", ")
        };
        let doubts = self.doubts.iter().map(|(doubt, (line, positions))| {
            (*doubt, format!("line {line}: {}: {doubt}", names(&mut positions.iter().copied())))
        });
        let is_absent = |at: &usize| columns.all[*at].kind == Kind::Regular && !self.given.contains(at);
        let absent = names(&mut (0..columns.all.len()).filter(is_absent));
        let is_erased = !absent.is_empty() && self.replaces_rows && (names_absent || self.header.is_some());
        let zero = if columns.has_counters() { ", or 0 if they have a count" } else { "" };
        let erased =
            is_erased.then(|| (ERASED, format!("{ERASED}{zero}: {absent}; --update writes only the file's columns")));
        let unseen = self.conventions.skipped_fields.iter().filter(|field| !self.skipped.contains(*field));
        let unseen = Vec::from_iter(unseen.map(|field| shortened(field))).join(", ");
        let unseen = (!unseen.is_empty() && names_absent).then(|| (UNSEEN, format!("{UNSEEN}: {unseen}")));
        erased.into_iter().chain(unseen).chain(doubts).collect()
    }

    /// The value of a field as files spell it, in its normal form.
    pub(super) fn value(
        &mut self,
        line: u64,
        at: usize,
        columns: &Columns,
        json: &RawValue,
    ) -> Result<Option<Vec<u8>>, String> {
        self.given.insert(at);
        let mut doubts = Vec::new();
        let column = &columns.all[at];
        let field = Field { format: self.format, conventions: &self.conventions, has_semicolons: self.has_semicolons };
        let value = field.read(column, json, &mut doubts)?.map(|written| {
            if columns.keeps_scales && columns.has_scaled && has_scales(&column.ty) {
                return written;
            }
            match column.as_stored(&written).filter(|stored| *stored != written) {
                Some(stored) if !has_scales(&column.ty) => stored,
                stored => {
                    doubts.extend((stored.is_some() && !columns.keeps_scales).then_some(ZEROS));
                    written
                }
            }
        });
        self.doubtful += u64::from(!doubts.is_empty());
        for doubt in doubts {
            self.doubts.entry(doubt).or_insert_with(|| (line, BTreeSet::new())).1.insert(at);
        }
        Ok(value)
    }
}
