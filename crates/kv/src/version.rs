//! The version of a key's values, by which conditions and ETags tell whether it was written since.
//!
//! Only visible values count, so compaction and seals never change a version.

use kula_lattice::{CellId, Context, Lww, Partition, Seen};
use kula_schema::Table;
use kula_types::{ClusteringKey, Dot, Timestamp};
use xxhash_rust::xxh3::Xxh3Default;

pub(crate) struct ValueVersion {
    register: Option<Lww>,
    siblings: Vec<Dot>,
    /// The content type, which CQL can write apart from the value.
    content_type: Option<Lww>,
}

impl ValueVersion {
    /// `None` if the key of this simple table has no value at `now`.
    pub fn of(partition: &Partition, table: &Table, now: Timestamp) -> Option<ValueVersion> {
        let view_of = |column| partition.view_cell(&ClusteringKey::default(), &CellId::simple(column), now, None);
        let view = view_of(table.value_column());
        let register = view.lww.clone();
        let content_type = table.content_type_column().and_then(|column| view_of(column).lww);
        let siblings = view.siblings.iter().map(|sibling| sibling.dot).collect();
        view.is_shown().then_some(ValueVersion { register, siblings, content_type })
    }

    /// The ETag without quotes. An answer that shows only the newest sibling is another representation.
    pub fn etag(&self, resolve_lww: bool) -> String {
        let mut hasher = Xxh3Default::new();
        let cells = [&self.register, &self.content_type];
        cells.iter().for_each(|cell| hasher.update(&cell.as_ref().map_or(0, |it| it.key.ts().micros()).to_be_bytes()));
        // A retry, or a write that loses a tie, can give a cell its own id and leave the bytes.
        let cells = || cells.into_iter().flatten();
        for bytes in cells().filter(|it| it.key.is_of_client()).filter_map(|it| it.body.bytes()) {
            [&(bytes.len() as u64).to_be_bytes()[..], bytes].into_iter().for_each(|part| hasher.update(part));
        }
        let ids = cells().filter(|it| !it.key.is_of_client()).filter_map(|it| it.key.dot());
        for dot in ids.chain(self.siblings.iter().copied()) {
            [dot.actor().0, dot.seq()].iter().for_each(|number| hasher.update(&number.to_be_bytes()));
        }
        let values = self.siblings.len() + usize::from(self.register.is_some());
        format!("{:032x}-{values}{}", hasher.digest128(), if resolve_lww { "n" } else { "s" })
    }

    /// Whether the answer that gave this context showed all these values.
    pub fn is_seen_by(&self, context: &Context) -> bool {
        let mut seen = Seen::new();
        context.dots.iter().for_each(|(dot, prev)| seen.insert(*dot, *prev));
        self.register.as_ref().is_none_or(|it| context.lww == Some(it.key))
            && self.siblings.iter().all(|dot| seen.contains(*dot))
    }
}
