//! An operation as the cells that it adds to and the rows that it removes, and its JSON form (`docs/reference/http.md`, "Typed values").

use crate::{
    cluster::CellAt,
    error::{CrdtError, check_limit},
    limits,
    path::{self, Type},
};
use bytes::Bytes;
use kula_coordinator::Applied;
use kula_lattice::{
    OpId,
    entry::{Effect, Entry, EntryCell},
};
use kula_schema::{Table, TableKind};
use kula_types::{ColumnId, limits::KEY_BYTES_MAX};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet, btree_map};
use xxhash_rust::xxh3::Xxh3Default;

/// The changes of one partition. Removals come first: they take nothing that the same operation adds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Operation {
    pub(crate) removals: BTreeSet<Removal>,
    pub(crate) additions: BTreeMap<CellAt, Effect>,
    /// Length of all paths and values that went into it, repeated ones included.
    bytes: usize,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Removal {
    /// An element, an item, a flag or a register.
    Cell(CellAt),
    /// All rows whose keys begin so: a field, or the whole value.
    Below(String),
}

/// A value or a field within it, while an operation on it is read.
#[derive(Clone)]
struct Field {
    column: ColumnId,
    /// The beginning of its rows' keys.
    path: String,
    /// The names that lead to it, for errors.
    shown: String,
    /// Number of maps that enclose it.
    level: usize,
}

impl Operation {
    /// Reads an operation on a key of a typed table.
    pub fn parse(table: &Table, json: &Value) -> Result<Operation, CrdtError> {
        let mut operation = Operation::default();
        operation.change(&Field::root(table), type_of(table)?, json)?;
        Ok(operation)
    }

    /// The operation that replaces a key's value by one in the form that a read shows.
    pub fn assign(table: &Table, value: &Value) -> Result<Operation, CrdtError> {
        let mut operation = Operation::clear();
        operation.fill(&Field::root(table), type_of(table)?, value)?;
        Ok(operation)
    }

    /// The operation that removes all of a value.
    pub fn clear() -> Operation {
        Operation { removals: [Removal::Below(String::new())].into(), ..Operation::default() }
    }

    /// Adds to a counter or a quantity. Fails if the operation's additions to it sum to more than 64 bits.
    pub fn add(&mut self, at: CellAt, amount: i64) -> Result<(), CrdtError> {
        self.count_bytes(at.row.as_ref().map_or(0, |row| row.as_bytes().len()))?;
        match self.additions.entry(at) {
            btree_map::Entry::Vacant(vacant) => drop(vacant.insert(Effect::Add(amount))),
            btree_map::Entry::Occupied(mut known) => {
                let before = if let Effect::Add(before) = known.get() { *before } else { 0 };
                let sum = before.checked_add(amount).ok_or(CrdtError::Overflow { applied: Applied::No })?;
                known.insert(Effect::Add(sum));
            }
        }
        check_limit("elements that one operation adds", self.additions.len(), limits::ADDITIONS_MAX)
    }

    /// Takes over the changes of another operation on the same key.
    pub fn extend(&mut self, other: Operation) -> Result<(), CrdtError> {
        other.removals.into_iter().try_for_each(|removal| self.remove(removal))?;
        other.additions.into_iter().try_for_each(|(at, effect)| match effect {
            Effect::Add(amount) => self.add(at, amount),
            Effect::Put(value) => self.put(at, &value),
        })
    }

    /// The cells that the operation adds to.
    pub fn added_cells(&self) -> impl Iterator<Item = &CellAt> {
        self.additions.keys()
    }

    /// The id of this operation under an Idempotency-Key, equal on every node. The context is no part of it, so a retry may
    /// bring a newer one.
    pub fn id(&self, table: &Table, idempotency_key: &[u8]) -> OpId {
        let mut hasher = Xxh3Default::new();
        let mut part = |bytes: &[u8]| {
            hasher.update(&(bytes.len() as u64).to_be_bytes());
            hasher.update(bytes);
        };
        let row_of = |at: &CellAt| at.row.clone().unwrap_or_default();
        part(idempotency_key);
        part(&table.id.0);
        part(&(self.removals.len() as u64).to_be_bytes());
        for removal in &self.removals {
            match removal {
                Removal::Cell(at) => part(row_of(at).as_bytes()),
                Removal::Below(prefix) => part(&[prefix.as_bytes(), &[0xff]].concat()),
            }
        }
        for (at, effect) in &self.additions {
            part(row_of(at).as_bytes());
            part(&Entry::Sole(effect.clone()).encode());
        }
        OpId(hasher.digest128().to_be_bytes())
    }

    fn put(&mut self, at: CellAt, value: &[u8]) -> Result<(), CrdtError> {
        check_limit("bytes of a register", value.len(), KEY_BYTES_MAX)?;
        self.count_bytes(at.row.as_ref().map_or(0, |row| row.as_bytes().len()) + value.len())?;
        self.additions.insert(at, Effect::Put(Bytes::copy_from_slice(value)));
        check_limit("elements that one operation adds", self.additions.len(), limits::ADDITIONS_MAX)
    }

    fn remove(&mut self, removal: Removal) -> Result<(), CrdtError> {
        self.count_bytes(match &removal {
            Removal::Cell(at) => at.row.as_ref().map_or(0, |row| row.as_bytes().len()),
            Removal::Below(prefix) => prefix.len(),
        })?;
        self.removals.insert(removal);
        check_limit("elements that one operation removes", self.removals.len(), limits::REMOVALS_MAX)
    }

    /// Each element of a map repeats the names of its fields, so a short text can stand for a large operation.
    fn count_bytes(&mut self, bytes: usize) -> Result<(), CrdtError> {
        self.bytes += bytes;
        check_limit("bytes of all elements, each with the names of its fields", self.bytes, limits::ELEMENTS_BYTES_MAX)
    }

    /// Reads an operation on a field.
    fn change(&mut self, field: &Field, ty: Type, json: &Value) -> Result<(), CrdtError> {
        let wrong = || field.form(format!("an operation on a {}", ty.name()), form_of_operation(ty));
        let members = json.as_object().filter(|members| !members.is_empty()).ok_or_else(wrong)?;
        for (verb, argument) in members {
            match (ty, verb.as_str()) {
                (Type::Counter | Type::Set | Type::Cart, "add") => self.fill(field, ty, argument)?,
                (Type::Set | Type::Cart, "remove") => {
                    let kind = if ty == Type::Set { EntryCell::Element } else { EntryCell::Quantity };
                    for element in field.texts(argument)? {
                        self.remove(Removal::Cell(field.cell(kind, element)?))?;
                    }
                }
                (Type::Flag | Type::Register, "set") => {
                    // A flag that is set again needs no read: its dots all say the same.
                    if argument != &Value::Bool(true) {
                        self.remove(Removal::Cell(field.cell(EntryCell::Element, "")?))?;
                    }
                    self.fill(field, ty, argument)?;
                }
                (Type::Map, "update") => self.fields(field, argument, Operation::change)?,
                (Type::Map, "remove") => {
                    for name in field.texts(argument)? {
                        let prefix = path::of_name(&field.path, name);
                        check_element(&prefix)?;
                        self.remove(Removal::Below(prefix))?;
                    }
                }
                _ => return Err(wrong()),
            }
        }
        Ok(())
    }

    /// Adds a value to a field.
    fn fill(&mut self, field: &Field, ty: Type, value: &Value) -> Result<(), CrdtError> {
        match ty {
            Type::Counter => self.add(field.cell(EntryCell::Counter, "")?, field.amount(value)?),
            Type::Set => field
                .texts(value)?
                .into_iter()
                .try_for_each(|text| self.put(field.cell(EntryCell::Element, text)?, b"")),
            Type::Cart => {
                let items = field.members(value, "the items", r#"an object such as {"milk":2}"#)?;
                items.iter().try_for_each(|(item, amount)| {
                    self.add(field.cell(EntryCell::Quantity, item)?, field.amount(amount)?)
                })
            }
            Type::Flag => match value.as_bool() {
                Some(true) => self.put(field.cell(EntryCell::Element, "")?, b""),
                Some(false) => Ok(()),
                None => Err(field.form("a flag", "true or false")),
            },
            Type::Register => {
                let text = value.as_str().ok_or_else(|| field.form("a register", "a string"))?;
                self.put(field.cell(EntryCell::Element, "")?, text.as_bytes())
            }
            Type::Map => self.fields(field, value, Operation::fill),
        }
    }

    /// Calls `each` for every field in `{"name":{"type":..}}`.
    fn fields(
        &mut self,
        map: &Field,
        json: &Value,
        each: fn(&mut Self, &Field, Type, &Value) -> Result<(), CrdtError>,
    ) -> Result<(), CrdtError> {
        for (name, by_type) in map.members(json, "the fields", r#"an object such as {"visits":{"counter":..}}"#)? {
            let shown = format!("{}field {:?}: ", map.shown, name.chars().take(64).collect::<String>());
            self.count_bytes(map.path.len() + shown.len())?;
            let named = Field { shown, level: map.level + 1, ..map.clone() };
            let expected = "an object with its type: counter, set, flag, map, cart or register";
            for (ty, json) in named.members(by_type, "a field", expected)? {
                let ty = Type::named(ty).ok_or_else(|| named.form("a field", expected))?;
                if ty == Type::Map {
                    check_limit("levels of maps", named.level + 1, limits::MAP_LEVELS_MAX)?;
                }
                let path = path::of_field(&map.path, name, ty);
                check_element(&path)?;
                each(self, &Field { path, ..named.clone() }, ty, json)?;
            }
        }
        Ok(())
    }
}

impl Field {
    fn root(table: &Table) -> Field {
        Field { column: table.value_column(), path: String::new(), shown: String::new(), level: 0 }
    }

    fn cell(&self, kind: EntryCell, element: &str) -> Result<CellAt, CrdtError> {
        let path = format!("{}{element}", self.path);
        check_element(&path)?;
        Ok(CellAt { row: Some(path::row(&path)), id: kind.id(self.column) })
    }

    fn form(&self, what: impl Into<String>, expected: &'static str) -> CrdtError {
        CrdtError::Form { at: self.shown.clone(), what: what.into(), expected }
    }

    fn amount(&self, json: &Value) -> Result<i64, CrdtError> {
        match json.as_i64() {
            Some(amount) => Ok(amount),
            // A whole number that is too long is read as a float.
            None if json.as_f64().is_some_and(|number| number.abs() >= 9.2e18) => {
                Err(CrdtError::Overflow { applied: Applied::No })
            }
            None => Err(self.form("an amount", "a whole number of 64 bits")),
        }
    }

    fn texts<'j>(&self, json: &'j Value) -> Result<Vec<&'j str>, CrdtError> {
        let texts = json.as_array().and_then(|elements| elements.iter().map(Value::as_str).collect());
        texts.ok_or_else(|| self.form("a list of elements or names", r#"an array of strings such as ["a"]"#))
    }

    fn members<'j>(
        &self,
        json: &'j Value,
        what: &str,
        expected: &'static str,
    ) -> Result<&'j Map<String, Value>, CrdtError> {
        json.as_object().ok_or_else(|| self.form(format!("the form of {what}"), expected))
    }
}

fn check_element(path: &str) -> Result<(), CrdtError> {
    check_limit("bytes of an element, with the names of its fields", path.len(), KEY_BYTES_MAX)
}

const fn form_of_operation(ty: Type) -> &'static str {
    match ty {
        Type::Counter => r#"{"add":-3}"#,
        Type::Set => r#"{"add":["a"],"remove":["b"]}"#,
        Type::Flag => r#"{"set":true}"#,
        Type::Map => r#"{"update":{"visits":{"counter":{"add":1}}},"remove":["x"]}"#,
        Type::Cart => r#"{"add":{"milk":2},"remove":["eggs"]}"#,
        Type::Register => r#"{"set":"text"}"#,
    }
}

/// The type of a table's values. Fails unless the table is typed.
pub(crate) fn type_of(table: &Table) -> Result<Type, CrdtError> {
    match table.kind {
        TableKind::Counter => Ok(Type::Counter),
        TableKind::Set => Ok(Type::Set),
        TableKind::Flag => Ok(Type::Flag),
        TableKind::Map => Ok(Type::Map),
        TableKind::Cart => Ok(Type::Cart),
        kind @ (TableKind::Lww | TableKind::Causal) => {
            Err(CrdtError::Untyped { table: format!("{}.{}", table.keyspace, table.name), kind })
        }
    }
}
