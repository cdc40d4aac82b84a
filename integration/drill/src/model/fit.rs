//! The rules by which a table takes restored data, as `docs/reference/backups.md` states them.

use super::{
    Known,
    keyspace::{SourceId, Table},
    schema::Definition,
    value::Type,
};

/// A reason to refuse a restore, and whether it holds.
pub struct Obstacle {
    pub holds: Known,
    pub why: &'static str,
}

pub const ALREADY: &str = "the table has taken this source already";

/// The first difference by which a value of `source` would change its meaning in `target`.
pub fn misfit(source: &Definition, target: &Definition, is_same_table: bool) -> Option<&'static str> {
    let [old, new] = [source, target].map(|it| Vec::from_iter(it.key.iter().map(|column| &column.name)));
    if old.len() != new.len() || source.partition_columns != target.partition_columns {
        return Some("the key has another shape");
    }
    if !names_fit(&old, &new, is_same_table) {
        return Some("the key columns have other names or another order");
    }
    for (position, (old, new)) in source.key.iter().zip(&target.key).enumerate() {
        if old.is_descending != new.is_descending {
            return Some("the clustering order differs");
        }
        if !type_fits(&old.ty, &new.ty, position >= source.partition_columns) {
            return Some("a key column has another type");
        }
    }
    source.columns.iter().find_map(|old| match target.columns.iter().find(|new| new.name == old.name) {
        None => Some("a column is missing"),
        Some(new) if new.is_static != old.is_static => Some("a column is of another kind"),
        Some(new) if new.is_unfrozen != old.is_unfrozen || !type_fits(&old.ty, &new.ty, true) => {
            Some("a column has another type")
        }
        Some(_) => None,
    })
}

/// A rename explains another name at a position, unless the old name now stands at another one.
fn names_fit(old: &[&String], new: &[&String], may_be_renamed: bool) -> bool {
    old.iter().zip(new).all(|(old, at_position)| old == at_position || (may_be_renamed && !new.contains(old)))
}

fn type_fits(old: &Type, new: &Type, may_grow: bool) -> bool {
    let fits = |old, new| type_fits(old, new, may_grow);
    match (old, new) {
        (Type::List(old), Type::List(new)) | (Type::Set(old), Type::Set(new)) => fits(old, new),
        (Type::Map(old_key, old), Type::Map(new_key, new)) => fits(old_key, new_key) && fits(old, new),
        (Type::Tuple(old), Type::Tuple(new)) => {
            old.len() == new.len() && old.iter().zip(new).all(|(old, new)| fits(old, new))
        }
        (Type::User(old), Type::User(new)) => {
            let [old_names, new_names] = [old, new].map(|it| Vec::from_iter(it.fields.iter().map(|field| &field.name)));
            (old.fields.len() == new.fields.len() || (may_grow && old.fields.len() < new.fields.len()))
                && names_fit(&old_names, &new_names, old.identity == new.identity)
                && old.fields.iter().zip(&new.fields).all(|(old, new)| fits(&old.ty, &new.ty))
        }
        _ => old == new,
    }
}

/// The reasons for which an existing table refuses a source.
pub fn obstacles(id: &SourceId, source: &Table, target: &Table) -> Vec<Obstacle> {
    let misfit = misfit(&source.definition, &target.definition, source.identity == target.identity);
    // A source without data repeats nothing, so a guard against repetition may let it pass.
    let could_repeat = source.log.has_data().max(Known::Perhaps);
    let has_data = target.log.has_data().min(could_repeat);
    let (counts, is_backup) = (Known::from(source.definition.has_counters()), Known::from(id.backup.is_some()));
    let has_taken_any = target.taken.values().copied().max().unwrap_or(Known::No);
    let is_own = Known::from(source.generation == target.generation);
    vec![
        Obstacle { holds: misfit.is_some().into(), why: misfit.unwrap_or_default() },
        Obstacle { holds: target.taken.get(id).copied().unwrap_or(Known::No), why: ALREADY },
        Obstacle { holds: counts.min(has_taken_any).min(has_data), why: "the counters have taken another source" },
        Obstacle { holds: counts.min(is_backup).min(has_data), why: "a backup's counters need an empty table" },
        Obstacle { holds: is_own.min(is_backup).min(has_data), why: "the backup's own table has data" },
    ]
}
