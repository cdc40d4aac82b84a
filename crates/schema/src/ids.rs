//! The ids of tables, columns and user types: hashes of their definitions, so that nodes which define the same thing
//! independently give it the same id (`docs/format/schema.md`, "Ids").

use crate::{
    ColumnKind, Table, TableKind,
    canonical::Canonical,
    eras::{era_of, last_bits, with_era},
    table::{KeyColumn, ROW_MARKER},
};
use kula_types::{ColumnId, Name, TableId};
use kula_values::{Native, Order, Type, UserType};

/// Hash of the names, types and kinds of all columns that a table had when it was created. None in a simple table.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct Shape(pub u128);

/// Id of a user type: a 128-bit hash of its definition. Never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct TypeId(pub [u8; 16]);

// The codes are part of every id: they are never changed and never reused.

/// Stands where the type of the only partition key column would.
const SEVERAL_KEY_COLUMNS: u64 = 200;

impl Table {
    /// The id that follows from the definition. Invariant: every table of a schema has this `identity`.
    ///
    /// The names of key columns and the columns outside of the key can change. The `shape` covers them as they were at
    /// the table's creation.
    pub(crate) fn expected_id(&self) -> TableId {
        let hash = Canonical::of("kula.table")
            .text(self.keyspace.as_str())
            .number(self.keyspace_generation)
            .text(self.name.as_str())
            .number(self.generation)
            .number(code_of_kind(self.kind));
        let hash = match &self.partition_key[..] {
            [only] => hash_type(hash, &only.ty),
            several => {
                several.iter().fold(hash.number(SEVERAL_KEY_COLUMNS).number(several.len() as u64), |hash, column| {
                    hash_type(hash, &column.ty)
                })
            }
        };
        let part =
            |hash: Canonical, column: &KeyColumn| hash_type(hash, &column.ty).number(code_of_order(column.order));
        let hash = self.clustering.iter().fold(hash.number(self.clustering.len() as u64), part);
        let hash = match self.shape {
            None => hash,
            Some(Shape(shape)) => hash.text("shape").bytes(&shape.to_le_bytes()),
        };
        let mut id = TableId(hash.hash_128().to_be_bytes());
        let last = with_era(last_bits(id), era_of(self.generation));
        id.0[8..].copy_from_slice(&last.to_be_bytes());
        id
    }
}

impl Shape {
    /// `key` are the columns of the primary key in their order; `others` may come in any.
    pub(crate) fn of_table<'a>(
        key: impl Iterator<Item = (&'a str, &'a Type)>,
        others: impl Iterator<Item = (&'a str, &'a Type, ColumnKind)>,
    ) -> Shape {
        let mut others: Vec<_> = others.map(|(name, ty, kind)| (name, ty, code_of_column_kind(kind))).collect();
        others.sort_unstable();
        Shape::of(key.map(|(name, ty)| (name, ty, 0)).chain(others))
    }

    fn of<'a>(columns: impl Iterator<Item = (&'a str, &'a Type, u64)>) -> Shape {
        let column = |hash: Canonical, (name, ty, kind)| hash_type(hash.text(name), ty).number(kind);
        Shape(columns.fold(Canonical::of("kula.shape"), column).hash_128())
    }
}

pub(crate) fn column_id(table: TableId, name: &str, generation: u64, ty: &Type, kind: ColumnKind) -> ColumnId {
    let hash = Canonical::of("kula.column").bytes(&table.0).text(name).number(generation);
    let hash = with_era(hash_type(hash, ty).number(code_of_column_kind(kind)).hash_64(), era_of(generation));
    // The row marker's id is reserved. A column whose hash is that id, one in 2^64, gets the next one.
    ColumnId(if hash == ROW_MARKER.0 { 1 } else { hash })
}

pub(crate) fn type_id(keyspace: (&Name, u64), ty: &UserType, generation: u64) -> TypeId {
    let hash = Canonical::of("kula.type").text(keyspace.0.as_str()).number(keyspace.1).number(generation);
    TypeId(hash_user_type(hash, ty).hash_128().to_be_bytes())
}

/// Adds a type. The bytes of a type are never a prefix of another type's bytes.
fn hash_type(hash: Canonical, ty: &Type) -> Canonical {
    match ty {
        Type::Native(native) => hash.number(code_of_native(*native)),
        Type::List(element) => hash_type(hash.number(100), element),
        Type::Set(element) => hash_type(hash.number(101), element),
        Type::Map(key, value) => hash_type(hash_type(hash.number(102), key), value),
        Type::Tuple(fields) => fields.iter().fold(hash.number(103).number(fields.len() as u64), hash_type),
        Type::Vector(element, dimension) => hash_type(hash.number(104).number(u64::from(*dimension)), element),
        Type::Frozen(inner) => hash_type(hash.number(105), inner),
        Type::User(user) => hash_user_type(hash.number(106), user),
    }
}

fn hash_user_type(hash: Canonical, ty: &UserType) -> Canonical {
    let hash = hash.text(ty.name.as_str()).number(ty.fields.len() as u64);
    ty.fields.iter().fold(hash, |hash, field| hash_type(hash.text(field.name.as_str()), &field.ty))
}

fn code_of_native(native: Native) -> u64 {
    match native {
        Native::Blob => 1,
        Native::Text => 2,
        Native::Ascii => 3,
        Native::Bigint => 4,
        Native::Boolean => 5,
        Native::Counter => 6,
        Native::Date => 7,
        Native::Decimal => 8,
        Native::Double => 9,
        Native::Duration => 10,
        Native::Float => 11,
        Native::Inet => 12,
        Native::Int => 13,
        Native::Smallint => 14,
        Native::Time => 15,
        Native::Timestamp => 16,
        Native::Timeuuid => 17,
        Native::Tinyint => 18,
        Native::Uuid => 19,
        Native::Varint => 20,
    }
}

fn code_of_kind(kind: TableKind) -> u64 {
    match kind {
        TableKind::Lww => 1,
        TableKind::Causal => 2,
        TableKind::Counter => 3,
        TableKind::Set => 4,
        TableKind::Flag => 5,
        TableKind::Map => 6,
        TableKind::Cart => 7,
    }
}

pub(crate) fn code_of_column_kind(kind: ColumnKind) -> u64 {
    match kind {
        ColumnKind::Regular => 1,
        ColumnKind::Static => 2,
    }
}

fn code_of_order(order: Order) -> u64 {
    match order {
        Order::Ascending => 1,
        Order::Descending => 2,
    }
}
