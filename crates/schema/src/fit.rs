//! Whether a table can take the data of another one: every value must keep its meaning, and names say what a value means.
//!
//! A name may differ only where `ALTER .. RENAME` has changed it on the same table or type, and has given it to no other
//! column or field. The history of a type plays no part otherwise: a restore encodes keys and set elements anew.

use crate::{ChangeError, ColumnKind, KeyColumn, Schema, Table};
use kula_fault::DrillMutant;
use kula_types::ColumnId;
use kula_values::{Identifier, Order, Type, UserType};
use std::collections::BTreeMap;

/// The schemas of the table that had the data and of the one that takes it.
#[derive(Clone, Copy)]
pub(crate) struct Fit<'a> {
    pub earlier: &'a Schema,
    pub present: &'a Schema,
}

/// Whether a user type may have gained fields. They would change the bytes of a partition key, and so its token.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Growth {
    Allowed,
    Forbidden,
}

impl Schema {
    /// The columns of `target`, a table of this schema, by the ids of the columns of `source`, a table of `earlier`. Fails
    /// with the difference if a value of `source` would lose or change its meaning.
    pub fn columns_for(
        &self,
        earlier: &Schema,
        source: &Table,
        target: &Table,
    ) -> Result<BTreeMap<ColumnId, ColumnId>, ChangeError> {
        Fit { earlier, present: self }.tables(source, target).map_err(|what| ChangeError::Impossible {
            problem: format!("table {}.{} has {what}", target.keyspace, target.name),
        })
    }
}

impl Table {
    fn key(&self) -> impl Iterator<Item = &KeyColumn> {
        self.partition_key.iter().chain(&self.clustering)
    }

    /// The primary key with its types and orders, as in `((id int), day date DESC)`.
    fn key_text(&self) -> String {
        let column = |KeyColumn { name, ty, order, .. }: &KeyColumn| {
            format!("{name} {ty}{}", if *order == Order::Descending { " DESC" } else { "" })
        };
        let partition = format!("({})", Vec::from_iter(self.partition_key.iter().map(column)).join(", "));
        format!("({})", Vec::from_iter([partition].into_iter().chain(self.clustering.iter().map(column))).join(", "))
    }
}

impl Fit<'_> {
    /// An error completes the sentence "the target has ..".
    fn tables(self, source: &Table, target: &Table) -> Result<BTreeMap<ColumnId, ColumnId>, String> {
        if source.kind != target.kind {
            return Err(format!("the kind {}, not {}", target.kind, source.kind));
        }
        self.keys(source, target)?;
        let (present, mut columns) = (target.shown_columns(), BTreeMap::new());
        for (name, old) in source.shown_columns() {
            let lacks = |found: String| {
                let kind = if old.kind == ColumnKind::Static { " static" } else { "" };
                format!("no column {name} {}{kind}{found}", old.ty)
            };
            let new = present.get(&name).ok_or_else(|| lacks(String::new()))?;
            if old.kind != new.kind {
                return Err(lacks(format!(
                    ": it is {}static",
                    if new.kind == ColumnKind::Static { "" } else { "not " }
                )));
            }
            self.types(&old.ty, &new.ty, Growth::Allowed).map_err(|why| lacks(format!(": {why}")))?;
            columns.insert(old.id, new.id);
        }
        if target.has_entries() && !source.has_entries() {
            return Err("counters, and the rows to restore have none".into());
        }
        Ok(columns)
    }

    fn keys(self, source: &Table, target: &Table) -> Result<(), String> {
        let differs =
            |why: String| format!("another primary key, {}, not {}{why}", target.key_text(), source.key_text());
        let [old_names, new_names] = [source, target].map(|table| Vec::from_iter(table.key().map(|it| &it.name)));
        let is_alike = (source.partition_key.len(), source.clustering.len())
            == (target.partition_key.len(), target.clustering.len())
            && source.key().zip(target.key()).all(|(old, new)| old.order == new.order);
        let mut renamed = first_renamed(&old_names, &new_names, |_| source.identity() == target.identity());
        if DrillMutant::KeysByPosition.is_planted() {
            renamed = None;
        }
        if !is_alike || renamed.is_some() {
            return Err(differs(String::new()));
        }
        for (position, (old, new)) in source.key().zip(target.key()).enumerate() {
            let growth = if position < source.partition_key.len() { Growth::Forbidden } else { Growth::Allowed };
            self.types(&old.ty, &new.ty, growth).map_err(|why| differs(format!(": {why}")))?;
        }
        Ok(())
    }

    /// Fails with the difference unless each value of `old` is the same value of `new`.
    fn types(self, old: &Type, new: &Type, growth: Growth) -> Result<(), String> {
        match (old, new) {
            (Type::List(old), Type::List(new))
            | (Type::Set(old), Type::Set(new))
            | (Type::Frozen(old), Type::Frozen(new)) => self.types(old, new, growth),
            (Type::Map(old_key, old), Type::Map(new_key, new)) => {
                self.types(old_key, new_key, growth).and_then(|()| self.types(old, new, growth))
            }
            (Type::Vector(old, old_size), Type::Vector(new, new_size)) if old_size == new_size => {
                self.types(old, new, growth)
            }
            (Type::Tuple(old), Type::Tuple(new)) if old.len() == new.len() => {
                old.iter().zip(new.iter()).try_for_each(|(old, new)| self.types(old, new, growth))
            }
            (Type::User(old), Type::User(new)) => self.user_types(old, new, growth),
            (Type::Native(old), Type::Native(new)) if old == new => Ok(()),
            _ => Err(format!("it has {new} in the place of {old}")),
        }
    }

    /// As `types`.
    pub fn user_types(self, old: &UserType, new: &UserType, growth: Growth) -> Result<(), String> {
        let [old_names, new_names] = [old, new].map(|ty| Vec::from_iter(ty.fields.iter().map(|field| &field.name)));
        let has_room = match growth {
            Growth::Allowed => old_names.len() <= new_names.len(),
            Growth::Forbidden => old_names.len() == new_names.len(),
        };
        if !has_room || first_renamed(&old_names, &new_names, |at| self.is_same_field(old, new, at)).is_some() {
            let [old_text, new_text] = [old, new].map(|ty| {
                Vec::from_iter(ty.fields.iter().map(|field| format!("{} {}", field.name, field.ty))).join(", ")
            });
            return Err(format!("its type {} has the fields ({new_text}), not ({old_text})", new.name));
        }
        old.fields.iter().zip(&new.fields).try_for_each(|(old, new)| {
            self.types(&old.ty, &new.ty, growth).map_err(|why| format!("in the field {}, {why}", new.name))
        })
    }

    /// Whether both types are versions of one, which got its field at this position by the same statement.
    fn is_same_field(self, old: &UserType, new: &UserType, position: usize) -> bool {
        let origin = |schema: &Schema, ty: &UserType| {
            let definition = schema.type_definition(ty.keyspace.as_str(), ty.name.as_str())?;
            Some((definition.id, definition.fields().nth(position)?.name.clone()))
        };
        origin(self.earlier, old).is_some_and(|old| origin(self.present, new) == Some(old))
    }
}

/// The first position whose new name does not stand for its old one. `is_same` tells whether a position has been the same
/// column or field all along.
fn first_renamed(old: &[&Identifier], new: &[&Identifier], is_same: impl Fn(usize) -> bool) -> Option<usize> {
    old.iter().zip(new).enumerate().position(|(position, (old_name, new_name))| {
        old_name != new_name && (!is_same(position) || new.contains(old_name) || old.contains(new_name))
    })
}
