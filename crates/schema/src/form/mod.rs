//! The stored form of a schema.
//!
//! Stored ids are checked against their definitions. Unknown fields are refused, because a schema that is only partly
//! understood must not be written back.

#![doc = include_str!("../../../../docs/format/schema.md")]

mod alterations;
mod patch;
mod seals;
mod types;

use crate::{
    Eras,
    fact_map::FactId,
    facts::{Fact, Facts},
    guest_epochs::GuestEpochs,
    ids::{Shape, TypeId},
    indexes::IndexRegister,
    limits,
    options::OptionRegisters,
    restores::{RestoreRecord, RestoreSource},
    retention::Retention,
    schema::{DroppedTable, Keyspace, KeyspaceFact, KeyspaceId, Schema, TableFact},
    seal_state::SealStates,
    table::{Column, ColumnKind, DroppedColumn, KeyColumn, Table, TableKind, built_in},
    table_eras::Forgotten,
    truncation::Truncation,
    user_types::{DroppedType, TypeDefinition, TypeFact},
};
use alterations::AlterationsForm;
use kula_types::{ColumnId, Name, Seal, TableId, Timestamp};
use kula_values::{Identifier, Order, Type, TypeError, UserType};
use seals::{DividedForm, SealWriter};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};
use types::TypeForm;

pub use patch::{decode_patch, encode_patch};

/// The version of this form; the state file that holds it carries it in its frame.
pub const VERSION: u32 = 1;

/// Errors of encoding or decoding the stored schema.
#[derive(Debug, thiserror::Error)]
pub enum SchemaFormError {
    #[error("the stored schema does not parse: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("the stored schema contradicts itself: {what}")]
    Contradiction { what: &'static str },
    #[error("the stored schema has a type that cannot be: {0}")]
    Type(#[from] TypeError),
    #[error("a schema of {bytes} bytes is past what a node keeps ({max} bytes)", max = limits::FORM_BYTES_MAX)]
    TooLarge { bytes: usize },
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SchemaForm<T> {
    keyspaces: Vec<KeyspaceForm>,
    tables: Vec<T>,
    dropped_tables: Vec<DroppedForm>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    types: Vec<TypeDefinitionForm>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    dropped_types: Vec<DroppedTypeForm>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    archive: Option<crate::archive::ArchiveSetting>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    eras: Option<Eras>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    retired: Vec<Hex>,
    #[serde(default, skip_serializing_if = "DividedForm::is_empty")]
    divided_seals: DividedForm,
}

/// A table that is converted as it is written, for the reason of `ReadTable`.
struct WriteTable<'a> {
    table: &'a Table,
    divided_seal: Option<usize>,
}

impl Serialize for WriteTable<'_> {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let WriteTable { table, divided_seal } = *self;
        let mut form = TableForm { divided_seal, ..table_form(table) };
        if divided_seal.is_none() {
            form.seal = (table.seal != Seal::default()).then(|| Box::new(table.seal));
            (form.retention, form.prior_seal) = (table.retention.clone(), table.prior_seal);
            form.guest_epochs = table.guest_epochs;
        }
        form.serialize(to)
    }
}

/// A table that is converted as it is parsed, so that the large forms of all tables are never in memory together.
#[derive(Deserialize)]
#[serde(from = "TableForm")]
struct ReadTable {
    table: Result<Arc<Table>, SchemaFormError>,
    divided_seal: Option<usize>,
}

impl From<TableForm> for ReadTable {
    fn from(form: TableForm) -> ReadTable {
        ReadTable { divided_seal: form.divided_seal, table: table_of(form).map(Arc::new) }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyspaceForm {
    id: Hex,
    name: Name,
    generation: u64,
    created: i64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    dropped: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct TableForm {
    id: Hex,
    keyspace: Name,
    keyspace_generation: u64,
    name: Name,
    kind: TableKind,
    generation: u64,
    created: i64,
    /// `blob` in a table whose key is the one blob `key`; others have a `partition_key` instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key_type: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    partition_key: Vec<KeyColumnForm>,
    clustering: Vec<KeyColumnForm>,
    #[allow(clippy::vec_box, reason = "a list is read into room for four, and many tables have two columns")]
    columns: Vec<Box<ColumnForm>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    dropped_columns: Vec<DroppedColumnForm>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    shape: Option<Hex>,
    options: OptionRegisters,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    truncated: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    seal: Option<Box<Seal>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    truncation: Option<Box<Truncation>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retention: Option<Box<Retention>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    prior_seal: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    divided_seal: Option<usize>,
    #[serde(default, skip_serializing_if = "GuestEpochs::is_unset")]
    guest_epochs: GuestEpochs,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    indexes: BTreeMap<Identifier, IndexRegister>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    views: crate::views::Views,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    masks: Vec<(crate::IndexedColumn, crate::masks::MaskRegister)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    restores: Vec<(RestoreSource, RestoreRecord)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    forgotten: Option<Forgotten>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyColumnForm {
    name: Identifier,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    renamed: Option<i64>,
    #[serde(rename = "type")]
    ty: TypeForm,
    /// The sort order; only clustering columns have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    order: Option<Order>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ColumnForm {
    id: ShortHex,
    name: Identifier,
    generation: u64,
    kind: ColumnKind,
    #[serde(rename = "type")]
    ty: TypeForm,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct DroppedColumnForm {
    id: ShortHex,
    name: Identifier,
    generation: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    record: Option<crate::ColumnDrop>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct TypeDefinitionForm {
    id: Hex,
    keyspace: Name,
    keyspace_generation: u64,
    generation: u64,
    created: i64,
    /// The user type itself, with the definitions of the types that it uses.
    #[serde(rename = "type")]
    ty: TypeForm,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    altered: Option<AlterationsForm>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct DroppedTypeForm {
    id: Hex,
    keyspace: Hex,
    name: Identifier,
    generation: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct DroppedForm {
    id: Hex,
    keyspace: Hex,
    name: Name,
    generation: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    truncation: Option<Box<Truncation>>,
}

/// Sixteen bytes as 32 hexadecimal digits.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
struct Hex([u8; 16]);

/// A column's id as 16 hexadecimal digits.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
struct ShortHex(u64);

/// The bytes to store.
pub fn encode(schema: &Schema) -> Result<Vec<u8>, SchemaFormError> {
    to_bytes(&form_of(&schema.facts, SealWriter::default()))
}

/// The stored size of a fact. Seals are left out, because no round may be refused for its size.
pub(crate) fn bytes_of(id: FactId, fact: Fact) -> usize {
    let bytes = match fact {
        Fact::Table(TableFact::Alive(table)) => serde_json::to_vec(&table_form(table)),
        Fact::Retired => serde_json::to_vec(&Hex(id)),
        Fact::Table(TableFact::Dropped(_)) | Fact::Keyspace(_) | Fact::Type(_) => {
            let mut alone = Facts::default();
            alone.add(id, fact);
            let SchemaForm { keyspaces, dropped_tables, types, dropped_types, .. } =
                form_of(&alone, SealWriter::default());
            serde_json::to_vec(&(keyspaces, dropped_tables, types, dropped_types))
        }
    };
    bytes.map_or(0, |bytes| bytes.len())
}

fn form_of(schema: &Facts, mut seals: SealWriter) -> SchemaForm<WriteTable<'_>> {
    let mut form = SchemaForm {
        eras: schema.eras,
        retired: schema.retired.keys().copied().map(Hex).collect(),
        keyspaces: Vec::new(),
        tables: Vec::new(),
        dropped_tables: Vec::new(),
        types: Vec::new(),
        dropped_types: Vec::new(),
        archive: schema.archive.clone(),
        divided_seals: DividedForm::default(),
    };
    for KeyspaceFact { keyspace, dropped } in schema.keyspaces.values() {
        let Keyspace { id, name, generation, created } = keyspace.clone();
        form.keyspaces.push(KeyspaceForm {
            id: Hex(id.0),
            name,
            generation,
            created: created.micros(),
            dropped: *dropped,
        });
    }
    for (id, fact) in schema.tables.iter() {
        match fact {
            TableFact::Alive(table) => {
                let divided_seal = table.divided_seal.as_ref().map(|it| seals.position_of(it));
                form.tables.push(WriteTable { table, divided_seal });
            }
            TableFact::Dropped(DroppedTable { keyspace, name, generation, truncation }) => {
                form.dropped_tables.push(DroppedForm {
                    truncation: truncation.clone(),
                    id: Hex(id.0),
                    keyspace: Hex(keyspace.0),
                    name: name.clone(),
                    generation: *generation,
                })
            }
        }
    }
    for (id, fact) in schema.types.iter() {
        match fact {
            TypeFact::Alive(definition) => form.types.push(TypeDefinitionForm {
                id: Hex(id.0),
                keyspace: definition.ty.keyspace.clone(),
                keyspace_generation: definition.keyspace_generation,
                generation: definition.generation,
                created: definition.created.micros(),
                ty: TypeForm::of(&Type::User(definition.ty.clone())),
                altered: AlterationsForm::of(&definition.alterations),
            }),
            TypeFact::Dropped(DroppedType { keyspace, name, generation }) => form.dropped_types.push(DroppedTypeForm {
                id: Hex(id.0),
                keyspace: Hex(keyspace.0),
                name: name.clone(),
                generation: *generation,
            }),
        }
    }
    SchemaForm { divided_seals: seals.finish(), ..form }
}

fn to_bytes(form: &impl Serialize) -> Result<Vec<u8>, SchemaFormError> {
    let bytes = serde_json::to_vec(form)?;
    match bytes.len() {
        ..=limits::FORM_BYTES_MAX => Ok(bytes),
        bytes => Err(SchemaFormError::TooLarge { bytes }),
    }
}

/// The schema in stored bytes.
pub fn decode(bytes: &[u8]) -> Result<Schema, SchemaFormError> {
    let form: SchemaForm<ReadTable> = parse(bytes)?;
    let divided = form.divided_seals.read()?;
    facts_of(form, &divided).map(Schema::of)
}

fn parse<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, SchemaFormError> {
    if bytes.len() > limits::FORM_BYTES_MAX {
        return Err(SchemaFormError::TooLarge { bytes: bytes.len() });
    }
    Ok(serde_json::from_slice(bytes)?)
}

fn facts_of(form: SchemaForm<ReadTable>, divided: &[SealStates]) -> Result<Facts, SchemaFormError> {
    let (mut keyspaces, mut tables) = (BTreeMap::new(), BTreeMap::new());
    for keyspace in form.keyspaces {
        let dropped = keyspace.dropped;
        let keyspace = keyspace_of(keyspace)?;
        let twice = keyspaces.insert(keyspace.id, KeyspaceFact { keyspace, dropped });
        check("a keyspace is there twice", twice.is_none())?;
    }
    for ReadTable { table, divided_seal } in form.tables {
        let mut table = table?;
        let states = seals::states_of(table.seal_states(), divided_seal, divided)?;
        Arc::make_mut(&mut table).set_seal_states(states);
        let twice = tables.insert(table.identity(), TableFact::Alive(table));
        check("a table is there twice", twice.is_none())?;
    }
    for DroppedForm { id, keyspace, name, generation, truncation } in form.dropped_tables {
        let dropped = DroppedTable { keyspace: KeyspaceId(keyspace.0), name, generation, truncation };
        let twice = tables.insert(TableId(id.0), TableFact::Dropped(dropped));
        check("a dropped table is there twice", twice.is_none())?;
    }
    let types = types_of(form.types, form.dropped_types)?;
    check(
        "there are more definitions than a schema keeps",
        keyspaces.len() + tables.len() + types.len() <= limits::FACTS_JOINED_MAX,
    )?;
    check("the eras are out of order", form.eras.map_or(form.retired.is_empty(), Eras::is_valid))?;
    let facts = Facts {
        keyspaces: keyspaces.into_iter().collect(),
        tables: tables.into_iter().collect(),
        types: types.into_iter().collect(),
        retired: form.retired.into_iter().map(|id| (id.0, ())).collect(),
        archive: form.archive,
        eras: form.eras,
    };
    check("a forgotten id has a definition", facts.definitions().all(|(id, _)| !facts.retired.contains_key(&id)))?;
    Ok(facts)
}

fn types_of(
    alive: Vec<TypeDefinitionForm>,
    dropped: Vec<DroppedTypeForm>,
) -> Result<BTreeMap<TypeId, TypeFact>, SchemaFormError> {
    let mut types = BTreeMap::new();
    for TypeDefinitionForm { id, keyspace, keyspace_generation, generation, created, ty, altered } in alive {
        let Type::User(user) = ty.read(&keyspace)? else {
            return check("a user type is no user type", false).map(|()| types);
        };
        let mut definition =
            TypeDefinition::new(UserType::clone(&user), keyspace_generation, generation, timestamp(created)?);
        definition.alterations = altered.map(|form| form.read(&keyspace)).transpose()?.unwrap_or_default();
        check("a type has not the id of its definition", definition.id.0 == id.0)?;
        let twice = types.insert(definition.id, TypeFact::Alive(definition));
        check("a type is there twice", twice.is_none())?;
    }
    for DroppedTypeForm { id, keyspace, name, generation } in dropped {
        let dropped = DroppedType { keyspace: KeyspaceId(keyspace.0), name, generation };
        let twice = types.insert(TypeId(id.0), TypeFact::Dropped(dropped));
        check("a dropped type is there twice", twice.is_none())?;
    }
    Ok(types)
}

/// The partition key of a simple table, which is stored as its type alone.
fn simple_key() -> KeyColumn {
    KeyColumn::first(built_in("key"), Type::BLOB, Order::Ascending)
}

/// The form of a table without the state of its seal rounds.
fn table_form(table: &Table) -> TableForm {
    let column = |column: &Column| ColumnForm {
        id: ShortHex(column.id.0),
        name: column.name.clone(),
        generation: column.generation,
        kind: column.kind,
        ty: TypeForm::of(&column.ty),
    };
    let key_column = |column: &KeyColumn, order| KeyColumnForm {
        name: column.name.clone(),
        renamed: column.renamed.map(Timestamp::micros),
        ty: TypeForm::of(&column.ty),
        order,
    };
    let dropped = |(id, dropped): (&ColumnId, &DroppedColumn)| DroppedColumnForm {
        id: ShortHex(id.0),
        name: dropped.name.clone(),
        generation: dropped.generation,
        record: dropped.record.clone(),
    };
    let has_simple_key = table.partition_key == [simple_key()];
    let partition_key = table.partition_key.iter().filter(|_| !has_simple_key);
    TableForm {
        id: Hex(table.identity().0),
        keyspace: table.keyspace.clone(),
        keyspace_generation: table.keyspace_generation,
        name: table.name.clone(),
        kind: table.kind,
        generation: table.generation,
        created: table.created.micros(),
        key_type: has_simple_key.then(|| Type::BLOB.to_string()),
        partition_key: partition_key.map(|column| key_column(column, None)).collect(),
        clustering: table.clustering.iter().map(|column| key_column(column, Some(column.order))).collect(),
        columns: table.columns.iter().map(column).map(Box::new).collect(),
        dropped_columns: table.dropped_columns.iter().map(dropped).collect(),
        shape: table.shape.map(|shape| Hex(shape.0.to_be_bytes())),
        options: table.options.clone(),
        truncated: table.truncated.map(Timestamp::micros),
        seal: None,
        truncation: table.truncation.clone(),
        retention: None,
        prior_seal: None,
        divided_seal: None,
        guest_epochs: GuestEpochs::default(),
        indexes: table.indexes.clone(),
        views: table.views.clone(),
        masks: table.masks.clone().into_iter().collect(),
        restores: table.restores.clone().into_iter().collect(),
        forgotten: (table.forgotten != Forgotten::default()).then_some(table.forgotten),
    }
}

fn keyspace_of(form: KeyspaceForm) -> Result<Keyspace, SchemaFormError> {
    let id = KeyspaceId::of(&form.name, form.generation);
    check("a keyspace has not the id of its name", id.0 == form.id.0)?;
    Ok(Keyspace { id, name: form.name, generation: form.generation, created: timestamp(form.created)? })
}

fn table_of(form: TableForm) -> Result<Table, SchemaFormError> {
    check("a table has too many columns", form.columns.len() <= limits::COLUMNS_MAX)?;
    check("a table has too many dropped columns", form.dropped_columns.len() <= limits::COLUMN_FACTS_JOINED_MAX)?;
    check("an option has a value that it cannot have", form.options.are_valid())?;
    let id = TableId(form.id.0);
    let mut columns = Vec::with_capacity(form.columns.len());
    for ColumnForm { id: column_id, name, generation, kind, ty } in form.columns.into_iter().map(|column| *column) {
        let column = Column::new(id, name, generation, kind, ty.read(&form.keyspace)?);
        check("a column has not the id of its definition", column.id == ColumnId(column_id.0))?;
        check("columns are sorted by id", columns.last().is_none_or(|last: &Column| last.id < column.id))?;
        columns.push(column);
    }
    let mut dropped_columns = BTreeMap::new();
    for DroppedColumnForm { id, name, generation, record } in form.dropped_columns {
        let twice = dropped_columns.insert(ColumnId(id.0), DroppedColumn { name, generation, record });
        check("a dropped column is there twice", twice.is_none())?;
    }
    check("a column is dropped and not", columns.iter().all(|column| !dropped_columns.contains_key(&column.id)))?;
    let partition_key = match (form.key_type.as_deref(), form.partition_key.is_empty()) {
        (Some("blob"), true) => vec![simple_key()],
        (None, false) => key_of(form.partition_key, &form.keyspace, false)?,
        _ => return Err(SchemaFormError::Contradiction { what: "a table has one partition key" }),
    };
    let mut table = Table {
        id,
        clustering: key_of(form.clustering, &form.keyspace, true)?,
        keyspace: form.keyspace,
        keyspace_generation: form.keyspace_generation,
        name: form.name,
        kind: form.kind,
        generation: form.generation,
        created: timestamp(form.created)?,
        partition_key,
        columns,
        dropped_columns,
        shape: form.shape.map(|shape| Shape(u128::from_be_bytes(shape.0))),
        options: form.options,
        truncated: form.truncated.map(timestamp).transpose()?,
        seal: form.seal.map(|seal| *seal).unwrap_or_default(),
        truncation: None,
        retention: form.retention,
        prior_seal: form.prior_seal,
        divided_seal: None,
        guest_epochs: form.guest_epochs,
        indexes: form.indexes,
        views: form.views,
        masks: form.masks.into_iter().collect(),
        restores: form.restores.into_iter().collect(),
        forgotten: form.forgotten.unwrap_or_default(),
    };
    table.join_truncation(form.truncation.as_deref());
    check("a table has not the id of its definition", table.expected_id() == id)?;
    Ok(table)
}

fn key_of(
    columns: Vec<KeyColumnForm>,
    keyspace: &Name,
    is_clustering: bool,
) -> Result<Vec<KeyColumn>, SchemaFormError> {
    check("a key has too many columns", columns.len() <= limits::CLUSTERING_MAX)?;
    let column = |KeyColumnForm { name, renamed, ty, order }: KeyColumnForm| {
        let ty = ty.read(keyspace)?;
        check("a column of a key has an order", ty.is_ordered() && !ty.is_multi_cell())?;
        check("a clustering column is ascending or descending, and no other", order.is_some() == is_clustering)?;
        let renamed = renamed.map(timestamp).transpose()?;
        Ok(KeyColumn { name, renamed, ty, order: order.unwrap_or(Order::Ascending) })
    };
    columns.into_iter().map(column).collect()
}

fn timestamp(micros: i64) -> Result<Timestamp, SchemaFormError> {
    Timestamp::from_micros(micros).map_err(|_| SchemaFormError::Contradiction { what: "a change has no time" })
}

fn check(what: &'static str, holds: bool) -> Result<(), SchemaFormError> {
    if holds { Ok(()) } else { Err(SchemaFormError::Contradiction { what }) }
}

impl From<Hex> for String {
    fn from(hex: Hex) -> String {
        format!("{:032x}", u128::from_be_bytes(hex.0))
    }
}

impl TryFrom<String> for Hex {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Hex, &'static str> {
        match u128::from_str_radix(&text, 16) {
            Ok(number) if text.len() == 32 && !text.starts_with('+') => Ok(Hex(number.to_be_bytes())),
            _ => Err("an id is 32 hexadecimal digits"),
        }
    }
}

impl From<ShortHex> for String {
    fn from(hex: ShortHex) -> String {
        format!("{:016x}", hex.0)
    }
}

impl TryFrom<String> for ShortHex {
    type Error = &'static str;

    fn try_from(text: String) -> Result<ShortHex, &'static str> {
        match u64::from_str_radix(&text, 16) {
            Ok(number) if text.len() == 16 && !text.starts_with('+') => Ok(ShortHex(number)),
            _ => Err("a column's id is 16 hexadecimal digits"),
        }
    }
}
