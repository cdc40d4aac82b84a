//! The columns of a table, and the statements that read and write its cells. Pure.

use super::StatedTtls;
use kula_values::{Quoted, Type};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    pub ty: Type,
    pub is_static: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shape {
    /// The name as CQL has it, with its keyspace.
    pub table: String,
    /// The partition key, and then the clustering columns.
    pub key: Vec<Column>,
    pub partition_columns: usize,
    /// The other columns.
    pub columns: Vec<Column>,
    pub default_ttl: u32,
    pub ttls: StatedTtls,
    /// Whether a row exists only through its cells, as in a compact table with values.
    pub lacks_markers: bool,
    /// The column of type `empty` in a table of keys alone that has or had `COMPACT STORAGE`. It is not among `columns`.
    pub empty_column: Option<String>,
}

/// A kind of statement. Its markers for values are unset unless the cells have its timestamp and expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Form {
    /// As `Set`, and it also makes the row exist by itself.
    Insert,
    /// Whole values, one marker for each column.
    Set,
    /// Elements and amounts, one marker for each collection, counter and field.
    Add,
    Delete,
}

impl Column {
    fn quoted(&self) -> String {
        Quoted(&self.name).to_string()
    }

    pub(super) fn selectors(&self, shows_times: bool) -> String {
        let name = self.quoted();
        if shows_times { format!("{name}, writetime({name}), ttl({name})") } else { name }
    }

    /// The assignments of `Form::Add`.
    pub(super) fn additions(&self) -> Vec<String> {
        let name = self.quoted();
        match &self.ty {
            Type::User(user) => {
                user.fields.iter().map(|field| format!("{name}.{} = ?", Quoted(field.name.as_str()))).collect()
            }
            ty if ty.is_multi_cell() || ty.is_counter() => vec![format!("{name} = {name} + ?")],
            _ => Vec::new(),
        }
    }

    /// Whether a repeated write could change the column, so that the target must be read first.
    pub(crate) fn needs_read(&self) -> bool {
        self.ty.is_counter() || matches!(self.ty, Type::List(_))
    }
}

impl Shape {
    pub fn has_counters(&self) -> bool {
        self.columns.iter().any(|column| column.ty.is_counter())
    }

    pub(crate) fn has_statics(&self) -> bool {
        self.columns.iter().any(|column| column.is_static)
    }

    /// The static or the regular columns, each with its position in `columns`.
    pub(super) fn columns_of(&self, is_static: bool) -> impl Iterator<Item = (usize, &Column)> + Clone {
        self.columns.iter().enumerate().filter(move |(_, column)| column.is_static == is_static)
    }

    pub(crate) fn token(&self) -> String {
        format!("token({})", joined(self.key[..self.partition_columns].iter().map(Column::quoted), ", "))
    }

    /// The key, then each column with its timestamps and TTLs if it `shows_times`.
    pub(super) fn selectors(&self, shows_times: &[bool]) -> String {
        let cells = self.columns.iter().zip(shows_times).map(|(column, shows_times)| column.selectors(*shows_times));
        joined(self.key.iter().map(Column::quoted).chain(cells), ", ")
    }

    pub(super) fn condition(&self, is_static: bool) -> String {
        let key = &self.key[..if is_static { self.partition_columns } else { self.key.len() }];
        joined(key.iter().map(|column| format!("{} = ?", column.quoted())), " AND ")
    }

    /// The text of a statement; None if the table has no use for it. The markers are timestamp and TTL unless the table
    /// has counters, the values, and the key. An `INSERT` has the timestamp and TTL last.
    pub(super) fn statement(&self, form: Form, is_static: bool) -> Option<String> {
        let (table, condition, columns) =
            (&self.table, self.condition(is_static), self.columns_of(is_static).map(|(_, it)| it));
        let (has_counters, names) = (self.has_counters(), columns.clone().map(Column::quoted));
        let update = |assignments: String| {
            let using = if has_counters { "" } else { " USING TIMESTAMP ? AND TTL ?" };
            (!assignments.is_empty()).then(|| format!("UPDATE {table}{using} SET {assignments} WHERE {condition}"))
        };
        match form {
            Form::Insert | Form::Set if has_counters => None,
            Form::Insert => (!is_static).then(|| {
                let names = Vec::from_iter(names.chain(self.key.iter().map(Column::quoted)));
                let markers = vec!["?"; names.len()].join(", ");
                format!("INSERT INTO {table} ({}) VALUES ({markers}) USING TIMESTAMP ? AND TTL ?", names.join(", "))
            }),
            Form::Set => update(joined(names.map(|name| format!("{name} = ?")), ", ")),
            Form::Add => update(joined(columns.flat_map(Column::additions), ", ")),
            Form::Delete => {
                let (targets, using) =
                    (joined(names.filter(|_| is_static), ", "), if has_counters { "" } else { " USING TIMESTAMP ?" });
                (!is_static || !targets.is_empty())
                    .then(|| format!("DELETE {targets} FROM {table}{using} WHERE {condition}"))
            }
        }
    }
}

fn joined(texts: impl Iterator<Item = String>, between: &str) -> String {
    Vec::from_iter(texts).join(between)
}
