//! Whether a table that exists may take restored data, by its schema and the ledgers of the members. Pure.

use super::source_of;
use kula_schema::{Table, TableKind};
use kula_wire::verbs::backup::{
    TableRestoreId,
    TableRestoreState::{self, Done, NotBegun, Unfinished},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    New,
    /// An earlier attempt may have stored a part of the data.
    Continued,
    /// The text completes a sentence that begins with the table's name.
    Refused(&'static str),
}

/// `states` are those of the members that take part, and `has_data` is whether one of them has any in `target`.
pub(crate) fn admit(
    restore: TableRestoreId,
    target: &Table,
    states: &[TableRestoreState],
    has_data: bool,
) -> Admission {
    let record = target.restore(source_of(restore));
    let is_finished = record.map_or(states.contains(&Done) && !states.contains(&Unfinished), |it| it.is_finished);
    let mut others = target.restores().filter(|(source, _)| *source != source_of(restore)).peekable();
    let took_another =
        others.peek().is_some() || states.iter().any(|it| matches!(it, NotBegun { target_was_restored: true, .. }));
    let has_dots = target.has_entries() || target.kind != TableKind::Lww;
    // A snapshot ends where its table's next generation begins, but a backup may overlap with the table's data.
    let may_overlap = restore.backup != 0;
    Admission::Refused(if !is_finished && (record.is_some() || states.contains(&Unfinished)) {
        return Admission::Continued;
    } else if has_dots && others.any(|(_, other)| !other.is_finished) {
        crate::words::OTHER_SOURCE
    } else if !has_data {
        // An empty table repeats nothing, whatever was tried before.
        return Admission::New;
    } else if is_finished {
        "was restored from this source already, or that restore was given up"
    } else if has_dots && took_another {
        "was restored from another source, whose counters or siblings this one could repeat"
    } else if target.kind == TableKind::Causal {
        "has values, which would replace some restored ones instead of becoming their siblings"
    } else if may_overlap && has_dots {
        "has data, which the backup's counters or siblings could repeat"
    } else if may_overlap && restore.source == restore.target {
        "is still in use, and only some of the rows deleted since the backup would come back"
    } else {
        return Admission::New;
    })
}

/// As `admit`, for a restore to a time. Any other data in the table could be later than that time, or hide restored rows.
pub(crate) fn admit_to_time(
    restore: TableRestoreId,
    target: &Table,
    states: &[TableRestoreState],
    has_data: bool,
) -> Admission {
    let is_being_filled = target.restores().any(|(source, it)| source != source_of(restore) && !it.is_finished);
    match admit(restore, target, states, has_data) {
        Admission::New | Admission::Continued if is_being_filled => Admission::Refused(crate::words::OTHER_TIME),
        Admission::Refused(_) if target.restore(source_of(restore)).is_some_and(|it| it.is_finished) => {
            Admission::Refused("was restored to this time already, or that restore was given up")
        }
        Admission::New | Admission::Refused(_) if has_data => {
            Admission::Refused("has data, and a restore to a time needs an empty table")
        }
        admission => admission,
    }
}
