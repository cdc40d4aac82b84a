//! The structures that storage keeps beside a table's rows.

use crate::{Entry, Form, Index, IndexId, Source, ViewKey};

#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub enum Secondary {
    Index(Index),
    View(ViewKey),
}

impl Secondary {
    pub fn id(&self) -> IndexId {
        match self {
            Secondary::Index(index) => index.id,
            Secondary::View(view) => view.id,
        }
    }

    /// The form of an index; None for a view.
    pub fn form(&self) -> Option<Form> {
        if let Secondary::Index(index) = self { Some(index.form) } else { None }
    }

    pub fn needs_statics(&self) -> bool {
        matches!(self, Secondary::Index(Index { source: Source::Static(_), .. }))
    }

    /// As `Index::extract`.
    pub fn extract(&self, entry: Entry<'_>, buffer: &mut Vec<u8>, emit: impl FnMut(&[u8])) {
        match self {
            Secondary::Index(index) => index.extract(entry, buffer, emit),
            Secondary::View(view) => view.extract(entry, buffer, emit),
        }
    }
}
