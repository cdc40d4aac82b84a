//! Statements that write, each with its effect on the model.

use super::values::{common, numbered};
use crate::{
    dice::Dice,
    model::{
        joined,
        keyspace::Table,
        rows::{Cell, Change, Key, MARKER, Place, SHORT_TTL, Write},
        schema::{Column, KEYSPACE, KeyColumn},
        value::{Type, Value},
    },
};
use std::ops::{Bound, Range};

pub const LONG_TTL: u32 = 100_000;
/// More than the elements that one statement adds to a list.
const PATHS_PER_WRITE: i64 = 8;

pub struct Statement {
    pub text: String,
    pub writes: Vec<Write>,
    /// The answer that its condition must get; `None` without one.
    pub is_applied: Option<bool>,
}

/// The source of statements for one table.
pub struct Writer<'a> {
    pub dice: &'a mut Dice,
    /// The last serial number that was given out.
    pub serial: &'a mut u64,
    pub name: &'a str,
    pub table: &'a Table,
}

/// The row and the circumstances of one write.
struct Aim {
    serial: u64,
    partition: Key,
    clustering: Key,
    /// The TTL that the statement names.
    ttl: Option<u32>,
    has_statics: bool,
}

impl<'a> Writer<'a> {
    pub fn any(&mut self) -> Statement {
        let aim = self.aim();
        let has_counters = self.table.definition.has_counters();
        match self.dice.below(20) {
            0..3 => self.delete(&aim),
            3..6 => self.batch(),
            6..8 if !has_counters => self.conditional(aim),
            _ => self.upsert(&aim),
        }
    }

    /// A write whose cells run out within seconds.
    pub fn expiring(&mut self) -> Statement {
        let aim = Aim { ttl: Some(SHORT_TTL), ..self.aim() };
        self.upsert(&aim)
    }

    /// A write, or a logged batch of two, into partitions that no other statement has.
    pub fn racing(&mut self) -> Statement {
        let count = if !self.table.definition.has_counters() && self.dice.percent(15) { 2 } else { 1 };
        let mut parts = Vec::new();
        for _ in 0..count {
            let mut aim = self.aim();
            let number = 1_000 + i64::try_from(aim.serial).unwrap();
            aim.partition[0] = numbered(self.dice, &self.table.definition.key[0].ty, number);
            let has_counters = self.table.definition.has_counters();
            parts.push(if has_counters { self.update(&aim) } else { self.insert(&aim) });
        }
        let mut statement = if count == 1 { parts.remove(0) } else { batch_of("", parts) };
        statement.writes.iter_mut().for_each(|write| write.is_racing = true);
        statement
    }

    /// A write of some columns of this row.
    pub fn upsert_at(&mut self, row: [i64; 2], ttl: Option<u32>, has_statics: bool) -> Statement {
        let aim = Aim { ttl, has_statics, ..self.aim_at(row) };
        self.upsert(&aim)
    }

    pub fn delete_at(&mut self, row: [i64; 2]) -> Statement {
        let aim = self.aim_at(row);
        self.delete_row(&aim)
    }

    /// The deletion of some rows of a partition, or with `None` of all of it.
    pub fn delete_within(&mut self, partition: i64, rows: Option<Range<i64>>) -> Statement {
        let (aim, name) = (self.aim_at([partition, 0]), &self.table.definition.clustering()[0].name);
        let text = format!("DELETE FROM {} WHERE {}", self.target(), self.filter(&aim, 0));
        let Some(Range { start, end }) = rows else { return statement(text, &aim, vec![Change::DeletePartition]) };
        let next = (Bound::Included(Value::Int(start)), Bound::Excluded(Value::Int(end)));
        let text = format!("{text} AND {name} >= {start} AND {name} < {end}");
        statement(text, &aim, vec![Change::DeleteRows { prefix: Vec::new(), next }])
    }

    /// The aim at a row of a table whose key is two numbers.
    fn aim_at(&mut self, row: [i64; 2]) -> Aim {
        let [partition, clustering] = row.map(|number| vec![Value::Int(number)]);
        *self.serial += 1;
        Aim { serial: *self.serial, partition, clustering, ttl: None, has_statics: false }
    }

    fn aim(&mut self) -> Aim {
        let definition = &self.table.definition;
        let mut partition = Vec::from_iter(definition.partition_key().iter().map(|it| common(self.dice, &it.ty)));
        let mut clustering = Vec::from_iter(definition.clustering().iter().map(|it| common(self.dice, &it.ty)));
        let earlier = self.dice.any(self.table.log.writes().filter(|write| !write.is_racing));
        let [same_partition, same_row] = [55, 50].map(|percent| self.dice.percent(percent));
        if let Some(earlier) = earlier.filter(|_| same_partition) {
            partition.clone_from(&earlier.partition);
            if let Some(Change::Put { place: Place { clustering: Some(row), .. }, .. }) = earlier.changes.last()
                && same_row
            {
                clustering.clone_from(row);
            }
        }
        *self.serial += 1;
        let ttl = (self.dice.percent(20) && !definition.has_counters()).then_some(LONG_TTL);
        Aim { serial: *self.serial, partition, clustering, ttl, has_statics: true }
    }

    fn upsert(&mut self, aim: &Aim) -> Statement {
        if !self.table.definition.has_counters() && self.dice.percent(50) { self.insert(aim) } else { self.update(aim) }
    }

    fn insert(&mut self, aim: &Aim) -> Statement {
        let definition = &self.table.definition;
        let key = definition.key.iter().zip(aim.partition.iter().chain(&aim.clustering));
        let mut names = Vec::from_iter(definition.key.iter().map(|column| column.name.clone()));
        let mut literals = Vec::from_iter(key.map(|(column, value)| column.ty.literal(value)));
        let mut changes = Vec::new();
        for column in self.some_columns(aim, 80) {
            let value = if self.dice.percent(8) { Value::Null } else { self.value(column, aim) };
            names.push(column.name.clone());
            literals.push(column.ty.literal(&value));
            changes.extend(self.assigned(aim, column, value));
        }
        let place = Place { clustering: Some(aim.clustering.clone()), column: MARKER.into() };
        changes.push(Change::Put { place, path: Value::Null, cell: self.cell(aim, Value::Int(0)) });
        let (names, literals) = (names.join(", "), literals.join(", "));
        statement(format!("INSERT INTO {} ({names}) VALUES ({literals}){}", self.target(), using(aim)), aim, changes)
    }

    fn update(&mut self, aim: &Aim) -> Statement {
        let columns = self.some_columns(aim, 50);
        let is_static = columns.iter().all(|column| column.is_static);
        let (texts, changes): (Vec<_>, Vec<_>) = columns.into_iter().map(|column| self.operation(aim, column)).unzip();
        let filter = self.filter(aim, if is_static { 0 } else { aim.clustering.len() });
        let text = format!("UPDATE {}{} SET {} WHERE {filter}", self.target(), using(aim), texts.join(", "));
        statement(text, aim, changes.concat())
    }

    /// At least one column, if the aim allows any.
    fn some_columns(&mut self, aim: &Aim, percent: usize) -> Vec<&'a Column> {
        let table = self.table;
        let allowed = Vec::from_iter(table.definition.columns.iter().filter(|it| aim.has_statics || !it.is_static));
        let certain = self.dice.below(allowed.len().max(1));
        let chosen =
            allowed.into_iter().enumerate().filter(|(index, _)| self.dice.percent(percent) || *index == certain);
        chosen.map(|(_, column)| column).collect()
    }

    fn operation(&mut self, aim: &Aim, column: &Column) -> (String, Vec<Change>) {
        let (name, value, choice) = (&column.name, self.value(column, aim), self.dice.below(4));
        let (literal, serial) = (column.ty.literal(&value), i64::try_from(aim.serial).unwrap());
        let put =
            |path: Value, value: Value| Change::Put { place: place(aim, column), path, cell: self.cell(aim, value) };
        let puts = |first_path: i64| Vec::from_iter(cells_of(column, &value, first_path).map(|(at, it)| put(at, it)));
        match (&column.ty, &value, choice) {
            (Type::Counter, ..) => (format!("{name} = {name} + {literal}"), vec![put(Value::Int(serial), value)]),
            _ if !column.is_unfrozen || choice == 0 => {
                (format!("{name} = {literal}"), self.assigned(aim, column, value))
            }
            (Type::List(_), _, 1) => (format!("{name} = {literal} + {name}"), puts(-serial * PATHS_PER_WRITE)),
            (Type::Set(_), Value::Items(items), 1) => {
                (format!("{name} = {name} - {literal}"), items.iter().map(|it| put(it.clone(), Value::Null)).collect())
            }
            (Type::Map(keys, _), Value::Pairs(pairs), 1) => {
                (format!("{name}[{}] = null", keys.literal(&pairs[0].0)), vec![put(pairs[0].0.clone(), Value::Null)])
            }
            (Type::User(user), Value::Fields(values), _) => {
                let (field, last) = (&user.fields[values.len() - 1], &values[values.len() - 1]);
                let path = Value::Int(i64::try_from(values.len() - 1).unwrap());
                (format!("{name}.{} = {}", field.name, field.ty.literal(last)), vec![put(path, last.clone())])
            }
            _ => (format!("{name} = {name} + {literal}"), puts(serial * PATHS_PER_WRITE)),
        }
    }

    fn assigned(&self, aim: &Aim, column: &Column, value: Value) -> Vec<Change> {
        let put = |(path, value)| Change::Put { place: place(aim, column), path, cell: self.cell(aim, value) };
        if !column.is_unfrozen {
            return vec![put((Value::Null, value))];
        }
        let cells = cells_of(column, &value, i64::try_from(aim.serial).unwrap() * PATHS_PER_WRITE);
        std::iter::once(Change::Clear(place(aim, column))).chain(cells.map(put)).collect()
    }

    fn delete(&mut self, aim: &Aim) -> Statement {
        let (definition, target) = (&self.table.definition, self.target());
        let (choice, depth) = (self.dice.below(6), self.dice.below(aim.clustering.len().max(1)));
        let column = &definition.columns[self.dice.below(definition.columns.len())];
        match choice {
            0 => {
                let text = format!("DELETE FROM {target} WHERE {}", self.filter(aim, 0));
                statement(text, aim, vec![Change::DeletePartition])
            }
            1 => {
                let filter = self.filter(aim, if column.is_static { 0 } else { aim.clustering.len() });
                let text = format!("DELETE {} FROM {target} WHERE {filter}", column.name);
                statement(text, aim, vec![Change::Clear(place(aim, column))])
            }
            2..5 if !aim.clustering.is_empty() && !definition.has_counters() => {
                let KeyColumn { name, ty, .. } = &definition.clustering()[depth];
                let edge = aim.clustering[depth].clone();
                let literal = ty.literal(&edge);
                let (relation, next) = match self.dice.below(4) {
                    0 => (">", (Bound::Excluded(edge), Bound::Unbounded)),
                    1 => (">=", (Bound::Included(edge), Bound::Unbounded)),
                    2 => ("<", (Bound::Unbounded, Bound::Excluded(edge))),
                    _ => ("<=", (Bound::Unbounded, Bound::Included(edge))),
                };
                let text =
                    format!("DELETE FROM {target} WHERE {} AND {name} {relation} {literal}", self.filter(aim, depth));
                statement(text, aim, vec![Change::DeleteRows { prefix: aim.clustering[..depth].to_vec(), next }])
            }
            _ => self.delete_row(aim),
        }
    }

    fn delete_row(&self, aim: &Aim) -> Statement {
        let text = format!("DELETE FROM {} WHERE {}", self.target(), self.filter(aim, aim.clustering.len()));
        let change = Change::DeleteRows { prefix: aim.clustering.clone(), next: (Bound::Unbounded, Bound::Unbounded) };
        statement(text, aim, vec![change])
    }

    /// The parts share a timestamp, so each has a row of its own, and only the first has static cells.
    fn batch(&mut self) -> Statement {
        let has_rows = self.table.definition.columns.iter().any(|column| !column.is_static);
        let (mut rows, mut parts) = (Vec::new(), Vec::new());
        for index in 0..if has_rows { self.dice.between(2, 4) } else { 1 } {
            let aim = Aim { has_statics: index == 0, ..self.aim() };
            let row = (aim.partition.clone(), aim.clustering.clone());
            if !rows.contains(&row) {
                rows.push(row);
                parts.push(if self.dice.percent(15) { self.delete_row(&aim) } else { self.upsert(&aim) });
            }
        }
        let kind = self.dice.pick(&["", "UNLOGGED "]);
        batch_of(if self.table.definition.has_counters() { "COUNTER " } else { kind }, parts)
    }

    fn conditional(&mut self, aim: Aim) -> Statement {
        let (aim, definition) = (Aim { has_statics: false, ttl: None, ..aim }, &self.table.definition);
        let key = [&aim.partition[..], &aim.clustering].concat();
        let row = self.table.log.rows(definition, false).into_iter().find(|row| row.key == key);
        let tested = definition.columns.iter().position(|column| column.is_single() && !column.is_static);
        let (mut statement, condition, is_applied) = match (self.dice.below(3), tested) {
            (0, _) => (self.delete_row(&aim), "EXISTS".into(), row.is_some()),
            (1, Some(tested)) => {
                let (column, held) =
                    (&definition.columns[tested], row.map_or(Value::Null, |row| row.cells[tested].value.clone()));
                let asked = if self.dice.percent(70) { held.clone() } else { common(self.dice, &column.ty) };
                (self.update(&aim), format!("{} = {}", column.name, column.ty.literal(&asked)), asked == held)
            }
            _ => (self.insert(&aim), "NOT EXISTS".into(), row.is_none()),
        };
        statement.writes.retain(|_| is_applied);
        Statement { text: format!("{} IF {condition}", statement.text), is_applied: Some(is_applied), ..statement }
    }

    fn value(&mut self, column: &Column, aim: &Aim) -> Value {
        let number = i64::try_from(aim.serial).unwrap();
        if column.is_indexed { common(self.dice, &column.ty) } else { numbered(self.dice, &column.ty, number) }
    }

    fn cell(&self, aim: &Aim, value: Value) -> Cell {
        Cell { value, ttl: aim.ttl.unwrap_or(self.table.definition.default_ttl) }
    }

    fn filter(&self, aim: &Aim, clustering_columns: usize) -> String {
        key_filter(&self.table.definition.key, &[&aim.partition[..], &aim.clustering[..clustering_columns]].concat())
    }

    fn target(&self) -> String {
        format!("{KEYSPACE}.{}", self.name)
    }
}

/// The restriction of the first key columns to these values.
pub fn key_filter(key: &[KeyColumn], values: &[Value]) -> String {
    joined(key.iter().zip(values).map(|(it, value)| format!("{} = {}", it.name, it.ty.literal(value))), " AND ")
}

/// The paths and values of an unfrozen value. The paths of a list begin at `first_path`.
fn cells_of(column: &Column, value: &Value, first_path: i64) -> impl Iterator<Item = (Value, Value)> + use<> {
    let cells: Vec<_> = match (&column.ty, value.clone()) {
        (Type::List(_), Value::Items(items)) => (first_path..).map(Value::Int).zip(items).collect(),
        (_, Value::Items(items)) => items.into_iter().map(|item| (item.clone(), item)).collect(),
        (_, Value::Pairs(pairs)) => pairs,
        (_, Value::Fields(values)) => (0..).map(Value::Int).zip(values).collect(),
        (_, Value::Null | Value::Int(_) | Value::Text(_)) => Vec::new(),
    };
    cells.into_iter()
}

fn place(aim: &Aim, column: &Column) -> Place {
    Place { clustering: (!column.is_static).then(|| aim.clustering.clone()), column: column.name.clone() }
}

fn using(aim: &Aim) -> String {
    aim.ttl.map(|ttl| format!(" USING TTL {ttl}")).unwrap_or_default()
}

fn statement(text: String, aim: &Aim, changes: Vec<Change>) -> Statement {
    let write = Write {
        serial: aim.serial,
        partition: aim.partition.clone(),
        changes,
        is_certain: true,
        is_racing: false,
        batch: None,
        doubtful: Vec::new(),
    };
    Statement { text, writes: vec![write], is_applied: None }
}

pub fn batch_of(kind: &str, parts: Vec<Statement>) -> Statement {
    let text = format!("BEGIN {kind}BATCH {} APPLY BATCH", joined(parts.iter().map(|it| format!("{};", it.text)), " "));
    let writes = Vec::from_iter(parts.into_iter().flat_map(|part| part.writes));
    let batch = writes.first().map(|first| first.serial).filter(|_| kind.is_empty());
    Statement { text, writes: writes.into_iter().map(|write| Write { batch, ..write }).collect(), is_applied: None }
}
