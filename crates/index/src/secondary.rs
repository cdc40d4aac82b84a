//! The structures that storage keeps beside a table's rows.

use crate::{Entry, Form, Index, IndexId, SearchMode, Similarity, Source, ViewKey};
use kula_values::Type;

#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub enum Secondary {
    Index(Index),
    /// An index of vectors that keeps their codes too. The mode is not `Exact`.
    Coded(Index, SearchMode),
    View(ViewKey),
    /// The fingerprints of an SSTable's rows, which storage adds to the indexes of a table with vectors.
    Fingerprints,
}

impl Secondary {
    pub fn of_index(index: Index, mode: SearchMode) -> Secondary {
        if mode == SearchMode::Exact { Secondary::Index(index) } else { Secondary::Coded(index, mode) }
    }

    pub fn id(&self) -> IndexId {
        match self {
            Secondary::Index(index) | Secondary::Coded(index, _) => index.id,
            Secondary::View(view) => view.id,
            Secondary::Fingerprints => IndexId(u64::MAX),
        }
    }

    fn index(&self) -> Option<&Index> {
        match self {
            Secondary::Index(index) | Secondary::Coded(index, _) => Some(index),
            Secondary::View(_) | Secondary::Fingerprints => None,
        }
    }

    /// The form of an index; None for a view.
    pub fn form(&self) -> Option<Form> {
        self.index().map(|index| index.form)
    }

    /// The similarity for which codes are kept; None if none are.
    pub fn codes(&self) -> Option<Similarity> {
        if let Secondary::Coded(Index { form: Form::Vectors(of), .. }, _) = self { Some(*of) } else { None }
    }

    /// Bytes of each packed vector; None unless the index has vectors.
    pub fn vector_bytes(&self) -> Option<usize> {
        match self.index()? {
            Index { form: Form::Vectors(_), ty: Type::Vector(_, elements), .. } => Some(4 * *elements as usize),
            _ => None,
        }
    }

    pub fn needs_statics(&self) -> bool {
        self.index().is_some_and(|index| matches!(index.source, Source::Static(_)))
    }

    /// As `Index::extract`. A vector of another size than its column's is left out, because it would shift all later ones.
    pub fn extract(&self, entry: Entry<'_>, buffer: &mut Vec<u8>, mut emit: impl FnMut(&[u8])) {
        match self {
            Secondary::Index(index) | Secondary::Coded(index, _) => index.extract(entry, buffer, |term| {
                if self.vector_bytes().is_none_or(|bytes| bytes == term.len()) {
                    emit(term);
                }
            }),
            Secondary::View(view) => view.extract(entry, buffer, emit),
            Secondary::Fingerprints => {}
        }
    }
}
