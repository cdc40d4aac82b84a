//! Names the tables in which two schemas differ, for the log. Pure.

use kula_schema::Schema;
use std::collections::BTreeSet;

/// Names in one line. A node that joins learns all tables at once.
const NAMED_MAX: usize = 8;

/// The tables that were created, changed or dropped.
pub(crate) fn in_words(before: &Schema, after: &Schema) -> String {
    let changed = after.tables().filter(|table| before.table(table.id) != Some(*table));
    let dropped = before.tables().filter(|table| after.table(table.id).is_none());
    let names = BTreeSet::from_iter(changed.chain(dropped).map(|table| format!("{}.{}", table.keyspace, table.name)));
    let more = (names.len() > NAMED_MAX).then(|| format!("{} more", names.len() - NAMED_MAX));
    Vec::from_iter(names.into_iter().take(NAMED_MAX).chain(more)).join(", ")
}
