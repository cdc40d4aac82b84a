//! The comparison of what a node shows with the model, by the names of columns and fields.

use crate::{
    draw::writes::key_filter,
    drill::Drill,
    failure::{Failure, Outcome, wrong},
    model::{
        joined,
        keyspace::Table,
        rows::{Change, Log, Row, Write},
        schema::{Definition, KEYSPACE},
        value::{Type, Value},
    },
    world::{definitions::Definitions, node::Node, wait_for},
};
use kula_cql_protocol::protocol::Consistency;
use std::collections::{BTreeMap, BTreeSet};

/// Seconds by which a TTL may have run down. It is longer than any seed, and less than two drawn TTLs differ.
const TTL_STEP: u32 = 10_000;
const DIFFERENCES_SHOWN_MAX: usize = 8;
/// Rows of a table that are also read by their key.
const KEYS_READ_MAX: usize = 4;

/// Writes to one partition of which every subset is tried.
const OPTIONAL_WRITES_MAX: usize = 12;

/// A row as texts: the key, the other columns, and the TTLs of those that have one cell.
type Shown = Vec<String>;

/// Reads of one table through one node.
pub struct Reader<'a> {
    pub node: &'a Node,
    pub level: Consistency,
    pub name: &'a str,
    pub table: &'a Table,
}

impl Reader<'_> {
    /// The rows that a `WHERE` clause selects. An error is repeated, because it is no wrong answer.
    pub fn rows(&self, clause: &str) -> Outcome<Vec<Shown>> {
        let query = format!("SELECT {} FROM {KEYSPACE}.{} {clause}", self.selectors().join(", "), self.name);
        let attempt = || self.node.query(&query, self.level).map_err(|error| error.to_string());
        let mut rows = wait_for(&query, attempt).map_err(|failure| Failure::Wrong(failure.to_string()))?;
        let ttls_from = self.definition().key.len() + self.definition().columns.len();
        for ttl in rows.iter_mut().flat_map(|row| &mut row[ttls_from..]) {
            *ttl = ttl.parse().unwrap_or(0u32).next_multiple_of(TTL_STEP).to_string();
        }
        Ok(rows)
    }

    pub fn scan(&self) -> Outcome {
        self.compare("", |_| true)
    }

    /// A scan of a table that has the certain writes of `least`, and any of its other writes, but no logged batch in part.
    /// Returns false if some partition has too many of those to try.
    pub fn scan_between(&self, least: &Log) -> Outcome<bool> {
        let required = BTreeSet::from_iter(least.writes().filter(|it| it.is_certain).map(|it| it.serial));
        let (mut found, mut writes) = (self.by_partition(self.rows("")?), BTreeMap::<_, Vec<_>>::new());
        self.table.log.writes().for_each(|it| writes.entry(self.key_texts(&it.partition)).or_default().push(it));
        let (mut batches, mut is_all_judged) = (Batches::default(), true);
        for (partition, writes) in writes {
            let (required, optional): (Vec<_>, Vec<_>) =
                writes.into_iter().partition(|it| required.contains(&it.serial));
            if optional.len() > OPTIONAL_WRITES_MAX {
                found.remove(&partition);
                is_all_judged = false;
                continue;
            }
            let rows_with = |chosen: usize| {
                let mut log = Log::default();
                let chosen =
                    optional.iter().enumerate().filter(|(index, _)| chosen >> index & 1 == 1).map(|(_, it)| it);
                required.iter().chain(chosen).for_each(|write| log.push((*write).clone()));
                Vec::from_iter(log.rows(self.definition(), true).iter().map(|row| self.shown(row)))
            };
            let found = found.remove(&partition).unwrap_or_default();
            let fitting = Vec::from_iter((0..1 << optional.len()).filter(|chosen| rows_with(*chosen) == found));
            batches.note(&required, &optional, &fitting);
            if fitting.is_empty() {
                let shown = joined(self.differences(&rows_with(0), &found), "\n    ");
                return wrong(format!(
                    "{} differs, with any of {} writes at the cut\n    {shown}",
                    self.name,
                    optional.len()
                ));
            }
        }
        batches.check(self.name)?;
        match found.into_values().flatten().next() {
            Some(row) => wrong(format!("{} has a row from after its time: {}", self.name, self.described(&row))),
            None => Ok(is_all_judged),
        }
    }

    /// Checks that a restore has brought each logged batch whole or not at all, also one whose outcome was unknown.
    pub fn whole_batches(&self) -> Outcome {
        let (log, mut batches) = (&self.table.log, Batches::default());
        if log.writes().all(|write| write.is_certain || write.batch.is_none()) {
            return Ok(());
        }
        let expected = |with_uncertain| {
            self.by_partition(log.rows(self.definition(), with_uncertain).iter().map(|row| self.shown(row)).collect())
        };
        let ([least, most], found) = ([false, true].map(expected), self.by_partition(self.rows("")?));
        for write in log.writes() {
            let partition = self.key_texts(&write.partition);
            let fits = |chosen: &usize| [&least, &most][*chosen].get(&partition) == found.get(&partition);
            match write.is_certain {
                true => batches.note(&[write], &[], &[0]),
                false => batches.note(&[], &[write], &Vec::from_iter((0..2).filter(fits))),
            }
        }
        batches.check(self.name)
    }

    /// A scan can show a row that its key does not find, if the key is stored in another form.
    pub fn by_keys(&self) -> Outcome {
        let rows = self.table.log.rows(self.definition(), false);
        let whole = rows.iter().filter(|row| !row.key.contains(&Value::Null));
        whole.step_by(rows.len() / KEYS_READ_MAX + 1).try_for_each(|wanted| {
            let clause = format!("WHERE {}", key_filter(&self.definition().key, &wanted.key));
            self.compare(&clause, |row| row.key == wanted.key)
        })
    }

    pub fn by_indexes(&self) -> Outcome {
        let rows = self.table.log.rows(self.definition(), false);
        for (index, column) in self.definition().columns.iter().enumerate().filter(|(_, it)| it.is_indexed) {
            if let Some(value) = rows.iter().map(|row| &row.cells[index].value).find(|it| **it != Value::Null) {
                let clause = format!("WHERE {} = {}", column.name, column.ty.literal(value));
                self.compare(&clause, |row| row.cells[index].value == *value)?;
            }
        }
        Ok(())
    }

    /// The judgement of a restore that has lost data: every partition and single value must once have been written.
    pub fn nothing_invented(&self) -> Outcome {
        let (definition, mut written) = (self.definition(), BTreeSet::new());
        for write in self.table.log.writes() {
            let partition = self.key_texts(&write.partition);
            for change in &write.changes {
                let Change::Put { place, cell, .. } = change else { continue };
                if let Some(column) = definition.columns.iter().find(|it| it.name == place.column && it.is_single()) {
                    written.insert((partition.clone(), column.name.clone(), column.ty.shown(&cell.value)));
                }
            }
            written.insert((partition, String::new(), String::new()));
        }
        for row in self.rows("")? {
            let cells = definition.columns.iter().zip(&row[definition.key.len()..]);
            let cells = cells.filter(|(column, value)| column.is_single() && *value != "null");
            let mut facts = cells.map(|(it, value)| (it.name.clone(), value.clone())).chain([Default::default()]);
            let partition = row[..definition.partition_columns].to_vec();
            if !facts.all(|(column, value)| written.contains(&(partition.clone(), column, value))) {
                return wrong(format!("{} has a row that nobody wrote: {}", self.name, self.described(&row)));
            }
        }
        Ok(())
    }

    pub fn key_texts(&self, key: &[Value]) -> Vec<String> {
        self.definition().key.iter().zip(key).map(|(column, value)| column.ty.shown(value)).collect()
    }

    fn compare(&self, clause: &str, is_selected: impl Fn(&Row) -> bool) -> Outcome {
        let expected = |log: &Log, with_uncertain| {
            let rows = log.rows(self.definition(), with_uncertain);
            Vec::from_iter(rows.iter().filter(|row| is_selected(row)).map(|row| self.shown(row)))
        };
        let [least, most, found] =
            [expected(&self.table.log, false), expected(&self.table.log, true), self.rows(clause)?]
                .map(|rows| self.by_partition(rows));
        let mut differences = Vec::new();
        for partition in BTreeSet::from_iter(most.keys().chain(found.keys())) {
            let [least, most, found] =
                [&least, &most, &found].map(|it| it.get(partition).map_or(&[][..], Vec::as_slice));
            if found != least && found != most {
                differences.extend(self.differences(most, found));
            }
        }
        if differences.is_empty() {
            return Ok(());
        }
        let (Reader { node, level, name, .. }, count) = (self, differences.len());
        let shown = joined(differences.into_iter().take(DIFFERENCES_SHOWN_MAX), "\n    ");
        wrong(format!("{name} {clause} at {level:?} on {} has {count} differences\n    {shown}", node.name))
    }

    fn differences(&self, expected: &[Shown], found: &[Shown]) -> Vec<String> {
        let lines = |label: &str, rows: &[Shown], others: &[Shown]| {
            let only = rows.iter().filter(|row| !others.contains(row));
            Vec::from_iter(only.map(|row| format!("{label} {}", self.described(row))))
        };
        let lines = [lines("model:", expected, found), lines("found:", found, expected)].concat();
        if lines.is_empty() { lines_in_order(found, |row| self.described(row)) } else { lines }
    }

    fn by_partition(&self, rows: Vec<Shown>) -> BTreeMap<Vec<String>, Vec<Shown>> {
        let mut partitions = BTreeMap::<_, Vec<_>>::new();
        for row in rows {
            partitions.entry(row[..self.definition().partition_columns].to_vec()).or_default().push(row);
        }
        partitions
    }

    fn selectors(&self) -> Vec<String> {
        let Definition { key, columns, .. } = self.definition();
        let names = key.iter().map(|it| it.name.clone()).chain(columns.iter().map(|it| it.name.clone()));
        names.chain(columns.iter().filter(|it| it.is_single()).map(|it| format!("ttl({})", it.name))).collect()
    }

    pub fn shown(&self, row: &Row) -> Shown {
        let cells = || self.definition().columns.iter().zip(&row.cells);
        let values = cells().map(|(column, cell)| column.ty.shown(&cell.value));
        let ttls = cells().filter(|(column, _)| column.is_single()).map(|(_, cell)| cell.ttl.to_string());
        self.key_texts(&row.key).into_iter().chain(values).chain(ttls).collect()
    }

    fn described(&self, row: &Shown) -> String {
        joined(self.selectors().iter().zip(row).map(|(name, value)| format!("{name}={value}")), " ")
    }

    fn definition(&self) -> &Definition {
        &self.table.definition
    }
}

/// The logged batches of which a table must have some part, and those of which it must lack one.
#[derive(Default)]
struct Batches {
    present: BTreeSet<u64>,
    absent: BTreeSet<u64>,
}

impl Batches {
    /// Notes the writes of a partition. `fitting` are the subsets of `optional`, as bits, that give its rows.
    fn note(&mut self, required: &[&Write], optional: &[&Write], fitting: &[usize]) {
        self.present.extend(required.iter().filter_map(|write| write.batch));
        for (index, write) in optional.iter().enumerate() {
            let is_always = |bit| !fitting.is_empty() && fitting.iter().all(|chosen| chosen >> index & 1 == bit);
            self.present.extend(write.batch.filter(|_| is_always(1)));
            self.absent.extend(write.batch.filter(|_| is_always(0)));
        }
    }

    fn check(&self, table: &str) -> Outcome {
        let cut = self.present.intersection(&self.absent).next();
        cut.map_or(Ok(()), |first| {
            wrong(format!("{table} has a part of the logged batch of write {first}, and lacks another"))
        })
    }
}

fn lines_in_order(rows: &[Shown], described: impl Fn(&Shown) -> String) -> Vec<String> {
    rows.iter().map(|row| format!("found twice or out of order: {}", described(row))).collect()
}

impl Drill<'_> {
    pub fn reader<'r>(&'r self, name: &'r str) -> Reader<'r> {
        Reader { node: self.node(), level: Consistency::Quorum, name, table: self.table(name).unwrap() }
    }

    /// Reads a table in every way at `QUORUM`.
    pub fn check_table(&self, name: &str) -> Outcome {
        let reader = self.reader(name);
        reader
            .scan()
            .and_then(|()| reader.by_keys())
            .and_then(|()| reader.by_indexes())
            .and_then(|()| reader.by_views())
    }

    /// Scans a table at `ONE` through each running node. It must come before any read that repairs.
    pub fn check_each_replica(&self, name: &str) -> Outcome {
        self.cluster.up().try_for_each(|node| Reader { node, level: Consistency::One, ..self.reader(name) }.scan())
    }

    pub fn check_definitions(&self) -> Outcome {
        let mut expected = Definitions { has_keyspace: self.keyspace.is_some(), ..Definitions::default() };
        for (name, table) in self.keyspace.iter().flat_map(|keyspace| &keyspace.tables) {
            let mut definition = table.definition.clone();
            definition.each_user_type(&mut |user| user.identity = 0);
            definition.columns.sort_by_key(|column| column.name.clone());
            expected.tables.insert(name.clone(), definition);
        }
        for mut ty in self.keyspace.iter().flat_map(|keyspace| keyspace.user_types()) {
            ty.each_user_type(&mut |user| user.identity = 0);
            let Type::User(user) = ty else { continue };
            expected.types.insert(user.name.clone(), user);
        }
        let found = Definitions::read(self.node())?;
        if found == expected {
            return Ok(());
        }
        let lines = |it: &Definitions| {
            let table = |(name, it): (&String, &Definition)| {
                let indexed = it.columns.iter().filter(|column| column.is_indexed).map(|column| column.name.clone());
                format!("{} with indexes on [{}]", it.create_table(name), joined(indexed, ", "))
            };
            let lines = it.types.values().map(|user| user.create_type()).chain(it.tables.iter().map(table));
            BTreeSet::from_iter(lines.chain(it.has_keyspace.then(|| "the keyspace".into())))
        };
        let (expected, found) = (lines(&expected), lines(&found));
        let missing = expected.difference(&found).map(|line| format!("\n    model: {line}"));
        let extra = found.difference(&expected).map(|line| format!("\n    found: {line}"));
        wrong(format!("the definitions differ{}", joined(missing.chain(extra), "")))
    }

    /// Compares all definitions, and all rows if they can be read.
    pub fn check_all(&self) -> Outcome {
        self.check_definitions()?;
        self.table_names().filter(|_| self.serves()).try_for_each(|name| self.check_table(&name))
    }
}
