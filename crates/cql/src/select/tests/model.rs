//! Any query gives what a naive table gives, in pages of any size, and however early the reads end.
//!
//! The table has the integer columns `k0`, `k1` (partition key), `c0` to `c2` (clustering), `s` (static), `v`, and the set
//! `tags`. A `Shape` says how many of them there are.

use super::store::{Store, decorated};
use kula_values::key::partition_key;
use proptest::{collection::vec, option, prelude::*};
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    ops::{Bound, RangeBounds},
    time::Duration,
};

#[derive(Clone, Debug)]
pub(super) struct Shape {
    key_columns: usize,
    /// For each clustering column, whether it is descending.
    descending: Vec<bool>,
    has_static: bool,
}

/// A write to one row, or from there. Values of key columns that the table lacks are left out.
#[derive(Clone, Debug)]
pub(super) struct Write {
    key: Vec<i32>,
    row: Vec<i32>,
    change: Change,
}

#[derive(Clone, Debug)]
enum Change {
    Insert(Option<i32>),
    /// The row and its value have expired before any query.
    InsertExpiring,
    Set(Option<i32>),
    AddTag(i32),
    /// Of a regular and a static column, which are dropped before any query.
    SetDropped {
        is_static: bool,
    },
    SetStatic(Option<i32>),
    /// All rows that share so many clustering columns with the write's row.
    Delete(usize),
    /// The rows whose first clustering column is greater than that of the write's row.
    DeleteGreater,
}

/// A condition on one column, or with tuples on several.
#[derive(Clone, Debug)]
enum Condition {
    Any,
    Equal(Vec<i32>),
    In(Vec<Vec<i32>>),
    Between(Bound<Vec<i32>>, Bound<Vec<i32>>),
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Form {
    Rows,
    Distinct,
    Aggregate,
}

#[derive(Clone, Debug)]
pub(super) struct Query {
    form: Form,
    key: Vec<Condition>,
    /// Bounds of the token, as keys.
    tokens: Condition,
    /// The conditions on single clustering columns. A last one, `tuple`, is on the columns that follow them.
    row: Vec<Condition>,
    tuple: Condition,
    of_static: Condition,
    of_value: Condition,
    tag: Option<i32>,
    /// Whether there is an `ORDER BY` on the first clustering column, and whether it is descending.
    order: Option<bool>,
    per_partition_limit: Option<usize>,
    limit: Option<usize>,
}

#[derive(Clone, Default, Debug)]
pub(super) struct NaiveRow {
    is_inserted: bool,
    value: Option<i32>,
    tags: BTreeSet<i32>,
}

#[derive(Clone, Default, Debug)]
pub(super) struct NaivePartition {
    of_static: Option<i32>,
    rows: BTreeMap<Vec<i32>, NaiveRow>,
}

pub(super) type NaiveTable = BTreeMap<Vec<i32>, NaivePartition>;
type Shown = Vec<Option<i64>>;

fn names(letter: char, positions: std::ops::Range<usize>) -> Vec<String> {
    positions.map(|at| format!("{letter}{at}")).collect()
}

fn list(values: &[i32]) -> String {
    values.iter().map(i32::to_string).collect::<Vec<_>>().join(", ")
}

fn literal(value: Option<i32>) -> String {
    value.map_or("null".into(), |value| value.to_string())
}

fn token(key: &[i32]) -> i64 {
    decorated(partition_key(&key.iter().map(|value| value.to_be_bytes()).collect::<Vec<_>>()).unwrap()).token.0
}

impl Shape {
    pub fn key(&self) -> Vec<String> {
        names('k', 0..self.key_columns)
    }

    pub fn clustering(&self) -> Vec<String> {
        names('c', 0..self.descending.len())
    }

    pub fn create(&self) -> String {
        let columns: String =
            [self.key(), self.clustering()].concat().iter().map(|name| format!("{name} int, ")).collect();
        let key = [vec![format!("({})", self.key().join(", "))], self.clustering()].concat().join(", ");
        let order = |(at, descending): (usize, &bool)| format!("c{at} {}", if *descending { "DESC" } else { "ASC" });
        let order = self.descending.iter().enumerate().map(order).collect::<Vec<_>>().join(", ");
        let order = if order.is_empty() { order } else { format!("WITH CLUSTERING ORDER BY ({order})") };
        let kind = if self.has_static { "static" } else { "" };
        format!(
            "CREATE TABLE t ({columns}s int {kind}, old_s int {kind}, old_v int, v int, tags set<int>, PRIMARY KEY ({key})) {order}"
        )
    }

    fn compare_rows(&self, a: &[i32], b: &[i32]) -> Ordering {
        let signed = |row: &[i32]| -> Vec<i32> {
            row.iter()
                .zip(&self.descending)
                .map(|(value, descending)| if *descending { -value } else { *value })
                .collect()
        };
        signed(a).cmp(&signed(b))
    }
}

impl Write {
    /// Changes the naive table, and returns the statement that does the same. None if the table has no such column.
    pub fn apply(&self, shape: &Shape, table: &mut NaiveTable) -> Option<String> {
        let (key, row) = (&self.key[..shape.key_columns], &self.row[..shape.descending.len()]);
        let (columns, values) = ([shape.key(), shape.clustering()].concat(), [key, row].concat());
        let first = |count: usize| {
            let equal = columns.iter().zip(&values).map(|(column, value)| format!("{column} = {value}"));
            equal.take(key.len() + count).collect::<Vec<_>>().join(" AND ")
        };
        let insert =
            |value| format!("INSERT INTO t ({}, v) VALUES ({}, {})", columns.join(", "), list(&values), literal(value));
        let partition = table.entry(key.to_vec()).or_default();
        let stored = partition.rows.entry(row.to_vec()).or_default();
        Some(match self.change {
            Change::Insert(value) => {
                (stored.is_inserted, stored.value) = (true, value);
                insert(value)
            }
            Change::InsertExpiring => {
                (stored.is_inserted, stored.value) = (false, None);
                insert(Some(0)) + " USING TTL 1"
            }
            Change::Set(value) => {
                stored.value = value;
                format!("UPDATE t SET v = {} WHERE {}", literal(value), first(row.len()))
            }
            Change::AddTag(tag) => {
                stored.tags.insert(tag);
                format!("UPDATE t SET tags = tags + {{{tag}}} WHERE {}", first(row.len()))
            }
            Change::SetStatic(value) if shape.has_static => {
                partition.of_static = value;
                format!("UPDATE t SET s = {} WHERE {}", literal(value), first(0))
            }
            Change::SetDropped { is_static } => match is_static && shape.has_static {
                true => format!("UPDATE t SET old_s = 1 WHERE {}", first(0)),
                false => format!("UPDATE t SET old_v = 1 WHERE {}", first(row.len())),
            },
            Change::Delete(count) => {
                let count = count.min(row.len());
                partition.rows.retain(|other, _| other[..count] != row[..count]);
                partition.of_static = partition.of_static.filter(|_| count > 0);
                format!("DELETE FROM t WHERE {}", first(count))
            }
            Change::DeleteGreater if !row.is_empty() => {
                partition.rows.retain(|other, _| other[0] <= row[0]);
                format!("DELETE FROM t WHERE {} AND c0 > {}", first(0), row[0])
            }
            Change::SetStatic(_) | Change::DeleteGreater => return None,
        })
    }
}

impl Condition {
    /// A null passes no condition. Tuples are cut to the number of `values`.
    fn passes(&self, values: Option<&[i32]>) -> bool {
        let Some(values) = values.filter(|values| !values.is_empty()) else {
            return values.is_some() || matches!(self, Condition::Any);
        };
        let cut = |tuple: &Vec<i32>| tuple[..values.len()].to_vec();
        match self {
            Condition::Any => true,
            Condition::Equal(tuple) => cut(tuple) == values,
            Condition::In(tuples) => tuples.iter().any(|tuple| cut(tuple) == values),
            Condition::Between(from, to) => (from.as_ref().map(cut), to.as_ref().map(cut)).contains(&values.to_vec()),
        }
    }

    /// The relations. `around` makes a side of the names of the columns, or of their values.
    fn relations(&self, columns: &[String], around: &dyn Fn(String) -> String) -> Vec<String> {
        let value = |tuple: &Vec<i32>| around(list(&tuple[..columns.len()]));
        let relation = |operator: &str, right: String| format!("{} {operator} {right}", around(columns.join(", ")));
        let bound = |bound: &Bound<Vec<i32>>, operator: &str| match bound {
            Bound::Included(tuple) => Some(relation(&format!("{operator}="), value(tuple))),
            Bound::Excluded(tuple) => Some(relation(operator, value(tuple))),
            Bound::Unbounded => None,
        };
        match self {
            _ if columns.is_empty() => Vec::new(),
            Condition::Any => Vec::new(),
            Condition::Equal(tuple) => vec![relation("=", value(tuple))],
            Condition::In(tuples) => {
                vec![relation("IN", format!("({})", tuples.iter().map(value).collect::<Vec<_>>().join(", ")))]
            }
            Condition::Between(from, to) => bound(from, ">").into_iter().chain(bound(to, "<")).collect(),
        }
    }
}

impl Query {
    /// Leaves out what the table lacks, and what CQL does not allow together.
    pub fn fit(mut self, shape: &Shape) -> Query {
        self.key.truncate(shape.key_columns);
        self.row.truncate(shape.descending.len());
        if !shape.has_static {
            self.of_static = Condition::Any;
        }
        if self.form == Form::Distinct {
            (self.row, self.tuple, self.of_value, self.tag) = (Vec::new(), Condition::Any, Condition::Any, None);
        }
        self.per_partition_limit = self.per_partition_limit.filter(|_| self.form == Form::Rows);
        let may_order = self.names_keys() && !shape.descending.is_empty() && self.form == Form::Rows;
        self.order = self.order.filter(|_| may_order);
        self
    }

    fn names_keys(&self) -> bool {
        self.key.iter().all(|condition| matches!(condition, Condition::Equal(_) | Condition::In(_)))
    }

    fn row_relations(&self, shape: &Shape) -> Vec<String> {
        let columns = shape.clustering();
        let single = self
            .row
            .iter()
            .zip(columns.chunks(1))
            .flat_map(|(condition, name)| condition.relations(name, &|side| side));
        let mut relations: Vec<String> = single.collect();
        relations.extend(self.tuple.relations(&columns[self.row.len()..], &|side| format!("({side})")));
        relations.extend(self.of_value.relations(&["v".into()], &|side| side));
        relations.extend(self.tag.map(|tag| format!("tags CONTAINS {tag}")));
        relations
    }

    pub fn text(&self, shape: &Shape, table: &str) -> String {
        let (key, mut relations) = (shape.key(), self.row_relations(shape));
        relations.extend(
            self.key.iter().zip(key.chunks(1)).flat_map(|(condition, name)| condition.relations(name, &|side| side)),
        );
        relations.extend(self.tokens.relations(&key, &|side| format!("token({side})")));
        relations.extend(self.of_static.relations(&["s".into()], &|side| side));
        let selectors = match self.form {
            Form::Rows => [key, shape.clustering(), vec!["s, v, collection_count(tags)".into()]].concat().join(", "),
            Form::Distinct => format!("DISTINCT {}{}", key.join(", "), if shape.has_static { ", s" } else { "" }),
            Form::Aggregate => "count(*), count(s), sum(v), min(v), max(v)".into(),
        };
        let clauses = [
            (!relations.is_empty()).then(|| format!("WHERE {}", relations.join(" AND "))),
            self.order.map(|descending| format!("ORDER BY c0 {}", if descending { "DESC" } else { "ASC" })),
            self.per_partition_limit.map(|limit| format!("PER PARTITION LIMIT {limit}")),
            self.limit.map(|limit| format!("LIMIT {limit}")),
        ];
        let clauses: Vec<String> = clauses.into_iter().flatten().collect();
        format!("SELECT {selectors} FROM {table} {} ALLOW FILTERING", clauses.join(" "))
    }

    fn has_partition(&self, key: &[i32], partition: &NaivePartition) -> bool {
        let bound = |bound: &Bound<Vec<i32>>| bound.as_ref().map(|other| token(&other[..key.len()]));
        let has_token = match &self.tokens {
            Condition::Between(from, to) => match (bound(from), bound(to)) {
                // Beside a whole partition key, a reversed range wraps around the ring in Cassandra.
                (
                    from @ (Bound::Included(low) | Bound::Excluded(low)),
                    to @ (Bound::Included(high) | Bound::Excluded(high)),
                ) if low > high
                    && self.key[..key.len()].iter().all(|it| matches!(it, Condition::Equal(_) | Condition::In(_))) =>
                {
                    (from, Bound::Unbounded).contains(&token(key)) || (Bound::Unbounded, to).contains(&token(key))
                }
                range => range.contains(&token(key)),
            },
            other => other.passes(Some(key)),
        };
        has_token
            && self.key.iter().zip(key.chunks(1)).all(|(condition, value)| condition.passes(Some(value)))
            && self.of_static.passes(partition.of_static.as_ref().map(std::slice::from_ref))
    }

    fn has_row(&self, key: &[i32], row: &NaiveRow) -> bool {
        (row.is_inserted || row.value.is_some() || !row.tags.is_empty())
            && self.row.iter().zip(key.chunks(1)).all(|(condition, value)| condition.passes(Some(value)))
            && self.tuple.passes(Some(&key[self.row.len()..]))
            && self.of_value.passes(row.value.as_ref().map(std::slice::from_ref))
            && self.tag.is_none_or(|tag| row.tags.contains(&tag))
    }

    /// All columns of the rows of one partition that are shown.
    fn rows_of(&self, shape: &Shape, key: &[i32], partition: &NaivePartition) -> Vec<Shown> {
        let mut rows: Vec<_> = partition.rows.iter().filter(|(key, row)| self.has_row(key, row)).collect();
        rows.sort_by(|a, b| shape.compare_rows(a.0, b.0));
        if self.order.is_some_and(|descending| descending != shape.descending[0]) {
            rows.reverse();
        }
        let shown = |clustering: Vec<Option<i32>>, row: &NaiveRow| -> Shown {
            let tags = Some(i32::try_from(row.tags.len()).unwrap()).filter(|count| *count > 0);
            let values = key.iter().copied().map(Some).chain(clustering).chain([partition.of_static, row.value, tags]);
            values.map(|value| value.map(i64::from)).collect()
        };
        if rows.is_empty() && partition.of_static.is_some() && self.row_relations(shape).is_empty() {
            return vec![shown(vec![None; shape.descending.len()], &NaiveRow::default())];
        }
        let limit = if self.form == Form::Distinct { 1 } else { self.per_partition_limit.unwrap_or(usize::MAX) };
        rows.iter().take(limit).map(|(key, row)| shown(key.iter().copied().map(Some).collect(), row)).collect()
    }

    pub fn expected(&self, shape: &Shape, table: &NaiveTable) -> Vec<Shown> {
        let mut partitions: Vec<_> =
            table.iter().filter(|(key, partition)| self.has_partition(key, partition)).collect();
        if !self.names_keys() {
            partitions.sort_by_key(|(key, _)| token(key));
        }
        let mut rows: Vec<Shown> =
            partitions.iter().flat_map(|(key, partition)| self.rows_of(shape, key, partition)).collect();
        let (first, of_static) = (shape.key_columns, shape.key_columns + shape.descending.len());
        match self.order {
            Some(true) => rows.sort_by_key(|row| std::cmp::Reverse(row[first])),
            Some(false) => rows.sort_by_key(|row| row[first]),
            None => {}
        }
        if let Some(is_descending) = self.order {
            rows.sort_by_key(|row| row[first].is_some() == (is_descending == shape.descending[0]));
        }
        let column = |at: usize| rows.iter().filter_map(move |row| row[at]);
        let count = |count: usize| Some(i64::try_from(count).unwrap());
        let values = || column(of_static + 1);
        let distinct = |row: &Shown| [&row[..first], &row[of_static..][..usize::from(shape.has_static)]].concat();
        let mut rows = match self.form {
            Form::Rows => rows.clone(),
            Form::Distinct => rows.iter().map(distinct).collect(),
            Form::Aggregate => {
                let counts = [count(rows.len()), count(column(of_static).count())];
                vec![[&counts[..], &[Some(values().sum()), values().min(), values().max()]].concat()]
            }
        };
        rows.truncate(self.limit.unwrap_or(usize::MAX));
        rows
    }
}

fn number() -> std::ops::Range<i32> {
    -1..2
}

pub(super) fn shape() -> impl Strategy<Value = Shape> {
    (1..=2_usize, vec(any::<bool>(), 0..=3), any::<bool>()).prop_map(|(key_columns, descending, has_static)| Shape {
        key_columns,
        has_static: has_static && !descending.is_empty(),
        descending,
    })
}

pub(super) fn write() -> impl Strategy<Value = Write> {
    let change = prop_oneof![
        12 => option::of(number()).prop_map(Change::Insert),
        3 => Just(Change::InsertExpiring),
        4 => option::of(number()).prop_map(Change::Set),
        4 => number().prop_map(Change::AddTag),
        4 => option::weighted(0.8, number()).prop_map(Change::SetStatic),
        5 => any::<bool>().prop_map(|is_static| Change::SetDropped { is_static }),
        2 => (0..4_usize).prop_map(Change::Delete),
        1 => Just(Change::DeleteGreater),
    ];
    (vec(number(), 2), vec(number(), 3), change).prop_map(|(key, row, change)| Write { key, row, change })
}

fn between() -> impl Strategy<Value = Condition> {
    let tuple = || vec(number(), 3);
    let bound =
        || prop_oneof![Just(Bound::Unbounded), tuple().prop_map(Bound::Included), tuple().prop_map(Bound::Excluded)];
    let is_any = |bounds: &(Bound<Vec<i32>>, Bound<Vec<i32>>)| *bounds == (Bound::Unbounded, Bound::Unbounded);
    (bound(), bound())
        .prop_map(move |bounds| if is_any(&bounds) { Condition::Any } else { Condition::Between(bounds.0, bounds.1) })
}

/// `none` is the weight of no condition, against 6 of all others.
fn condition(none: u32) -> impl Strategy<Value = Condition> {
    prop_oneof![
        none => Just(Condition::Any),
        2 => vec(number(), 3).prop_map(Condition::Equal),
        3 => vec(vec(number(), 3), 0..6).prop_map(Condition::In),
        1 => between(),
    ]
}

pub(super) fn query() -> impl Strategy<Value = Query> {
    let form = prop_oneof![4 => Just(Form::Rows), 1 => Just(Form::Distinct), 1 => Just(Form::Aggregate)];
    let rare = || prop_oneof![4 => Just(Condition::Any), 1 => between()];
    let key = prop_oneof![Just(vec![Condition::Any; 2]), vec(condition(1), 2)];
    let tuple = prop_oneof![3 => condition(20), 1 => between()];
    let conditions =
        (key, rare(), vec(condition(6), 0..3), tuple, condition(30), condition(20), option::weighted(0.1, number()));
    let limits = (option::of(any::<bool>()), option::weighted(0.4, 1..4_usize), option::weighted(0.4, 1..9_usize));
    (form, conditions, limits).prop_map(|(form, conditions, (order, per_partition_limit, limit))| {
        let (key, tokens, row, tuple, of_static, of_value, tag) = conditions;
        Query { form, key, tokens, row, tuple, of_static, of_value, tag, order, per_partition_limit, limit }
    })
}

pub(super) fn integer(value: Vec<u8>) -> i64 {
    value[..].try_into().map_or_else(|_| i32::from_be_bytes(value[..].try_into().unwrap()).into(), i64::from_be_bytes)
}

pub(super) fn check(store: &Store, text: &str, query: &Query, expected: &[Shown]) -> Result<(), TestCaseError> {
    let sizes = (1..=expected.len().min(5) + 1).chain([expected.len().max(1)]);
    for size in sizes.map(|size| u32::try_from(size).ok()).chain([None]) {
        let rows = match store.pages(text, size) {
            Ok(pages) => pages.concat(),
            Err(refusal) => {
                let is_paged = size.is_some_and(|size| query.limit.is_none_or(|limit| limit > size as usize));
                let is_merged = query.order.is_some() && query.key.iter().any(|key| matches!(key, Condition::In(_)));
                prop_assert!(
                    is_paged && is_merged && refusal.to_string().contains("cannot be paged"),
                    "{text}: {refusal}"
                );
                continue;
            }
        };
        let rows: Vec<Shown> =
            rows.into_iter().map(|row| row.into_iter().map(|value| value.map(integer)).collect()).collect();
        prop_assert_eq!(rows, expected, "{} in pages of {:?}", text, size);
    }
    Ok(())
}

proptest! {
    // Each case asks some hundred pages.
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 2))]

    #[test]
    fn pages_of_any_size_hold_the_rows_of_a_naive_table(
        shape in shape(),
        writes in vec(write(), 0..60),
        queries in vec(query(), 6),
        row_budget in vec(1..5_usize, 0..4),
    ) {
        let (mut store, mut table) = (Store::new(&[&shape.create()]), NaiveTable::new());
        writes.iter().filter_map(|write| write.apply(&shape, &mut table)).for_each(|text| store.write(&text));
        store.now = store.now.saturating_add(Duration::from_secs(1));
        store.row_budget = row_budget;
        ["old_s", "old_v"].into_iter().for_each(|column| store.drop_column("t", column));
        let mut tables = vec!["t"];
        if !shape.has_static {
            store.compute("t");
            tables.push("computed.t");
        }
        for query in queries.into_iter().map(|query| query.fit(&shape)) {
            let expected = query.expected(&shape, &table);
            tables.iter().try_for_each(|name| check(&store, &query.text(&shape, name), &query, &expected))?;
        }
    }
}
