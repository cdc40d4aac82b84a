//! Terms: bytes that sort as values do, within a bound of length. The ranges of terms that conditions ask for.

use crate::{
    Analyzer, Form, Index, IndexQuery, Part, Sought, Source, TermRange,
    limits::{RANGES_MAX, TERM_PREFIX_BYTES},
};
use kula_values::{Native, Type, ValueError, key::put_sortable};
use std::ops::Bound;
use xxhash_rust::xxh3::xxh3_64;

/// The term of a value without a sortable form: a decimal with an extreme exponent, or a value with a field of which this
/// node has not heard yet. It sorts above all others.
pub(crate) const UNSORTABLE: &[u8] = &[0xff];

pub(crate) fn put(ty: &Type, analyzer: Analyzer, value: &[u8], out: &mut Vec<u8>) -> Result<(), ValueError> {
    put_sortable(ty, &analyzer.apply(value), out)
}

/// Turns a sortable form into its term.
pub(crate) fn finish(is_sortable: bool, form: &mut Vec<u8>) {
    if !is_sortable {
        UNSORTABLE.clone_into(form);
    } else if form.len() > TERM_PREFIX_BYTES {
        let hash = xxh3_64(form);
        form.truncate(TERM_PREFIX_BYTES);
        form.extend_from_slice(&hash.to_be_bytes());
    }
}

fn only(term: Vec<u8>) -> TermRange {
    let end = [&term[..], &[0]].concat();
    term..end
}

/// The range with the terms of all sortable forms from `start` up to `end`, which is excluded.
fn covering(mut start: Vec<u8>, mut end: Vec<u8>) -> TermRange {
    start.truncate(TERM_PREFIX_BYTES);
    if end.len() > TERM_PREFIX_BYTES {
        end.truncate(TERM_PREFIX_BYTES);
        end.extend_from_slice(&[0xff; 9]);
    }
    start..end
}

impl Index {
    /// The default for an index of vectors.
    pub fn analyzer(&self) -> Analyzer {
        if let Form::Terms(analyzer) = self.form { analyzer } else { Analyzer::default() }
    }

    fn form_of(&self, value: &[u8]) -> Option<Vec<u8>> {
        let mut form = Vec::new();
        put(self.term_type(), self.analyzer(), value, &mut form).ok().map(|()| form)
    }

    /// The search for any of these values.
    pub fn query_one_of<'a>(&self, values: impl Iterator<Item = &'a [u8]>) -> IndexQuery {
        self.of_forms(values.map(|value| self.form_of(value)))
    }

    /// The search for an entry of a map.
    pub fn query_entry(&self, key: &[u8], value: &[u8]) -> IndexQuery {
        let mut form = Vec::new();
        let has_key = matches!(&self.ty, Type::Map(ty, _) if put_sortable(ty, key, &mut form).is_ok());
        self.of_forms([self.form_of(value).filter(|_| has_key).map(|value| [form, value].concat())].into_iter())
    }

    /// The search for the values between two bounds. It is complete only without an analyzer, which changes their order.
    pub fn query_between(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> IndexQuery {
        let edge = |bound: Bound<&[u8]>, is_above: bool| {
            let (Bound::Included(value) | Bound::Excluded(value)) = bound else { return None };
            self.form_of(value).map(|form| if is_above { only(form).end } else { form })
        };
        let start = edge(from, matches!(from, Bound::Excluded(_))).unwrap_or_default();
        let end = edge(to, matches!(to, Bound::Included(_))).unwrap_or_else(|| UNSORTABLE.to_vec());
        self.of_ranges(vec![covering(start, end)])
    }

    /// The search for the texts with a prefix, which is not empty.
    pub fn query_prefix(&self, prefix: &[u8]) -> IndexQuery {
        // The form of a text ends with two zeros, and UTF-8 has no byte FF.
        let start = self.form_of(prefix).and_then(|form| form.strip_suffix(&[0, 0]).map(<[u8]>::to_vec));
        let start = start.unwrap_or_default();
        let end = [&start[..], &[0xff]].concat();
        self.of_ranges(vec![covering(start, end)])
    }

    fn of_forms(&self, forms: impl Iterator<Item = Option<Vec<u8>>>) -> IndexQuery {
        let range = |form: Option<Vec<u8>>| {
            let (is_sortable, mut term) = (form.is_some(), form.unwrap_or_default());
            finish(is_sortable, &mut term);
            only(term)
        };
        let mut ranges: Vec<TermRange> = forms.map(range).collect();
        ranges.sort_by(|a, b| a.start.cmp(&b.start));
        ranges.dedup();
        if let ([first, .., last], RANGES_MAX..) = (&ranges[..], ranges.len()) {
            ranges = vec![first.start.clone()..last.end.clone()];
        }
        self.of_ranges(ranges)
    }

    fn of_ranges(&self, mut ranges: Vec<TermRange>) -> IndexQuery {
        ranges.retain(|range| range.start < range.end);
        if self.may_be_unsortable() {
            ranges.push(only(UNSORTABLE.to_vec()));
        }
        IndexQuery::new(self.id, Sought::Terms(ranges))
    }

    fn may_be_unsortable(&self) -> bool {
        let is_in_key_with_fields = matches!(&self.source, Source::Clustering { columns, .. } if columns.iter().any(|it| !is_always_sortable(&it.ty)));
        is_in_key_with_fields || !is_always_sortable(self.term_type())
    }

    /// Whether a version of a row has at most one term, which no change of the schema alters.
    pub fn has_one_term(&self) -> bool {
        self.part == Part::Whole && !self.may_be_unsortable()
    }
}

fn is_always_sortable(ty: &Type) -> bool {
    matches!(ty, Type::Native(native) if *native != Native::Decimal)
}
