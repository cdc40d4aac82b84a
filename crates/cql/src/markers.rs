//! The bind markers of a statement, and the values that a request sends for them.

use crate::{
    definitions::Table,
    function::json::{Document, Room},
    protocol::{BoundValue, Values},
    refusal::{Reason, Refusal},
    syntax,
};
use bytes::Bytes;
use kula_values::{Type, normal};
use std::{borrow::Cow, sync::Arc};

/// The value of a term in one request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Datum {
    /// The client left the value unset, so the statement does not change its column.
    Unset,
    Null,
    /// The bytes of a value in its normal form (`kula_values::normal`).
    Value(Bytes),
}

/// A place in a statement for a value that comes with the request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Marker {
    /// The marker's name in the statement, or else the name of its target: a column, `[ttl]`, `value(tags)`.
    pub name: Arc<str>,
    pub ty: Type,
}

/// The markers of a statement, by their numbers.
#[derive(Clone, Debug, Default)]
pub struct Markers {
    /// The table that the statement is about: the first one of a batch.
    pub table: Option<Arc<Table>>,
    markers: Vec<Option<Marker>>,
    /// The markers that are the columns of the partition key, in its order, so that drivers can find the owners. Empty if
    /// the key is not made of markers alone.
    pub partition_key: Vec<u16>,
    /// The markers that are the texts of `INSERT JSON`. `bind` appends their columns, so each text is read once.
    documents: Vec<(u16, Document)>,
}

impl Markers {
    /// Records the target of a marker. `name` is used if the statement gives the marker no name.
    pub(crate) fn define(&mut self, marker: &syntax::Marker, name: impl FnOnce() -> Arc<str>, ty: &Type) {
        let at = usize::from(marker.index);
        if self.markers.len() <= at {
            self.markers.resize_with(at + 1, || None);
        }
        let name = marker.name.as_ref().map_or_else(name, |name| Arc::from(&**name));
        self.markers[at] = Some(Marker { name, ty: ty.clone() });
    }

    /// Records a marker as the text of an `INSERT JSON`. Returns the distance of its first column from the end of the
    /// bound values; the other columns come before it.
    pub(crate) fn define_document(&mut self, marker: u16, document: Document) -> usize {
        let from_end = self.documents.iter().map(|(_, document)| document.columns.len()).sum();
        self.documents.push((marker, document));
        from_end
    }

    pub fn len(&self) -> usize {
        self.markers.len()
    }

    pub fn is_empty(&self) -> bool {
        self.markers.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Marker> {
        // Each marker of a statement stands in a term, and each term is prepared.
        self.markers.iter().flatten()
    }

    /// The value of each marker, checked and in its normal form. Values with names may come in any order, and one value
    /// serves all markers of its name.
    pub fn bind(&self, values: &Values) -> Result<Vec<Datum>, Refusal> {
        let mut bound = Vec::with_capacity(self.len());
        self.bind_into(values, &mut bound).map(|()| bound)
    }

    /// As `bind`, in place of the values that `bound` has.
    pub(crate) fn bind_into(&self, values: &Values, bound: &mut Vec<Datum>) -> Result<(), Refusal> {
        bound.clear();
        self.bind_markers(values, bound)?;
        let mut room = Room::default();
        for (marker, document) in self.documents.iter().rev() {
            let columns = document.read(&bound[usize::from(*marker)], &mut room)?;
            bound.extend(columns.into_iter().rev());
        }
        Ok(())
    }

    fn bind_markers(&self, values: &Values, bound: &mut Vec<Datum>) -> Result<(), Refusal> {
        if !values.has_names() {
            if values.len() != self.len() {
                return Err(Reason::MarkerCount { expected: self.len(), found: values.len() }.into());
            }
            for (marker, sent) in self.iter().zip(values.iter()) {
                bound.push(marker.datum(values, sent.value)?);
            }
            return Ok(());
        }
        let named: kula_types::Map<&str, BoundValue> =
            values.iter().filter_map(|sent| Some((sent.name?, sent.value))).collect();
        let value = |marker: &Marker| match named.get(&*marker.name) {
            Some(value) => marker.datum(values, *value),
            None => Err(Reason::Unbound { name: marker.name.to_string() }.into()),
        };
        self.iter().try_for_each(|marker| value(marker).map(|datum| bound.push(datum)))
    }
}

impl Marker {
    #[inline(always)]
    fn datum(&self, values: &Values, value: BoundValue) -> Result<Datum, Refusal> {
        let bytes = match value {
            BoundValue::Null => return Ok(Datum::Null),
            BoundValue::Unset => return Ok(Datum::Unset),
            BoundValue::Bytes(bytes) => bytes,
        };
        match normal(&self.ty, bytes) {
            Ok(Cow::Borrowed(bytes)) => Ok(Datum::Value(values.share(bytes))),
            Ok(Cow::Owned(bytes)) => Ok(Datum::Value(bytes.into())),
            Err(error) => Err(Reason::Value { name: self.name.to_string(), error }.into()),
        }
    }
}
