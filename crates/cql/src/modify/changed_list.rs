//! A list as the earlier assignments of one statement have left it. Later positions and removals refer to that state.

use crate::cells::Element;
use bytes::Bytes;
use kula_coordinator::CellChange;
use kula_types::Set;

pub(super) struct ChangedList {
    /// Invariant: ascending by path.
    pub elements: Vec<Element>,
    /// Paths that the statement has written. A second write has the same timestamp, so the greater value stays.
    written: Set<Bytes>,
}

impl ChangedList {
    pub fn new(elements: Vec<Element>) -> ChangedList {
        ChangedList { elements, written: Set::default() }
    }

    /// Applies the changes of one assignment.
    pub fn apply(&mut self, changes: &[CellChange]) {
        let (mut added, mut deleted) = (Vec::new(), Set::default());
        for change in changes {
            match change {
                CellChange::Put { id, value } => {
                    let is_first = self.written.insert(id.path.clone());
                    match self.elements.binary_search_by(|element| element.path.cmp(&id.path)) {
                        Ok(at) if is_first || *value > self.elements[at].value => {
                            self.elements[at].value = value.clone()
                        }
                        Ok(_) => {}
                        Err(_) => added.push(Element { path: id.path.clone(), value: value.clone() }),
                    }
                }
                CellChange::Delete { id } => drop(deleted.insert(&id.path)),
                CellChange::DeleteElements { .. } | CellChange::ReplaceElements { .. } => self.elements.clear(),
            }
        }
        if let [CellChange::Delete { id }] = changes
            && let Ok(at) = self.elements.binary_search_by(|element| element.path.cmp(&id.path))
        {
            self.elements.remove(at);
        } else if !deleted.is_empty() {
            self.elements.retain(|element| !deleted.contains(&element.path));
        }
        if !added.is_empty() {
            self.elements.append(&mut added);
            self.elements.sort_by(|one, other| one.path.cmp(&other.path));
        }
    }
}
