//! The oracle: the rows in each replica's own SSTables, compared with the model.

use super::{
    Story,
    files::{self, Snapshot},
};
use crate::{
    failure::{Failure, Outcome, wrong},
    model::{
        joined,
        ring::Names,
        rows::{Key, Row},
        schema::{Definition, KEYSPACE},
    },
    world::HANG,
};
use kula_cql_protocol::protocol::Consistency;
use serde_json::Value as Json;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

const DIFFERENCES_SHOWN_MAX: usize = 5;
/// The pause between two looks at replicas that rounds have yet to mend. Each look costs a flush and a dump of every table.
const LOOK_EVERY: Duration = Duration::from_secs(3);

/// The token of each partition that was ever seen alive, by table and by the texts of its key.
pub type Tokens = BTreeMap<String, BTreeMap<Vec<String>, i64>>;

/// A replica that was made short.
pub struct Short {
    pub node: String,
    pub table: String,
    /// The partitions in which it differed afterwards, each with its replicas at that time.
    pub partitions: BTreeMap<String, Names>,
}

/// A partition in which one replica differs from the model.
struct Difference {
    node: String,
    table: String,
    /// The values of its key, as JSON.
    partition: String,
    token: Option<i64>,
    replicas: Names,
    missing: Vec<Json>,
    extra: Vec<Json>,
}

/// A partition by the model.
struct Expected {
    /// `None` if it was never seen alive. No node may have rows of it then.
    token: Option<i64>,
    rows: Vec<Json>,
}

/// Reads at `ONE`, which repairs nothing.
pub fn learn_tokens(Story { drill, tokens }: &mut Story) -> Outcome {
    drill.table_names().try_for_each(|name| {
        let key = joined(drill.table(&name).unwrap().definition.partition_key().iter().map(|it| it.name.clone()), ", ");
        let query = format!("SELECT DISTINCT token({key}), {key} FROM {KEYSPACE}.{name}");
        let rows =
            drill.node().query(&query, Consistency::One).map_err(|it| Failure::Stuck(format!("{query}: {it}")))?;
        tokens.entry(name).or_default().extend(rows.iter().map(|row| (row[1..].to_vec(), row[0].parse().unwrap())));
        Ok(())
    })
}

fn look(story: &mut Story) -> Outcome<Vec<Difference>> {
    let (snapshot, mut differences) = (Snapshot::take(&mut story.drill)?, Vec::new());
    for table in story.drill.table_names() {
        let (drill, expected) = (&story.drill, expected(story, &table));
        for node in drill.cluster.up() {
            let mut found = BTreeMap::<String, Vec<Json>>::new();
            for row in files::dump(drill, &snapshot.folder(node), &table)? {
                found.entry(partition_of(&drill.table(&table).unwrap().definition, &row)).or_default().push(row);
            }
            for partition in BTreeSet::from_iter(expected.keys().chain(found.keys())) {
                let (expected, found) = (expected.get(partition), found.get(partition).map_or(&[][..], Vec::as_slice));
                let rows = expected.map_or(&[][..], |it| &it.rows);
                let token = expected.and_then(|it| it.token);
                let of_token = |token| drill.cluster.ring().replicas_of(drill.replication(), token);
                let replicas = token.map_or_else(|| drill.cluster.names(), of_token);
                // A former replica keeps its rows until a clean-up, and serves none of them.
                if replicas.contains(&node.name) && found != rows {
                    let only =
                        |one: &[Json], other: &[Json]| one.iter().filter(|it| !other.contains(it)).cloned().collect();
                    let (node, table, partition) = (node.name.clone(), table.clone(), partition.clone());
                    let (missing, extra) = (only(rows, found), only(found, rows));
                    differences.push(Difference { node, table, partition, token, replicas, missing, extra });
                }
            }
        }
    }
    story.drill.count("looks at each replica's own SSTables");
    Ok(differences)
}

pub fn demand_whole(story: &mut Story) -> Outcome {
    demand_none("the replicas' own SSTables differ from the model", &look(story)?)
}

/// Waits until rounds have mended the differences that `may_differ` allows by their node and token. There may be no others.
pub fn await_whole(story: &mut Story, may_differ: impl Fn(&str, i64) -> bool) -> Outcome {
    settle(story, |it| it.token.is_some_and(|token| may_differ(&it.node, token)), |_| true).map(drop)
}

/// Waits until the partitions are whole whose earlier replicas `is_noticed` names. Returns whether others are still short.
pub fn demand_mended(story: &mut Story, short: &Short, is_noticed: impl Fn(&Names) -> bool) -> Outcome<bool> {
    let before = |it: &Difference| short.partitions.get(&it.partition).filter(|_| it.table == short.table);
    // A new replica that takes the place of the short one copies what that has.
    let has_its_place =
        |it: &Difference, before: &Names| !before.contains(&it.node) && !it.replicas.contains(&short.node);
    let is_excused =
        |it: &Difference| before(it).is_some_and(|before| it.node == short.node || has_its_place(it, before));
    settle(story, is_excused, |it| before(it).is_some_and(&is_noticed))
}

/// Fails on a difference without an excuse, and waits for the end of those that are due. Returns whether any are left.
fn settle(
    story: &mut Story,
    is_excused: impl Fn(&Difference) -> bool,
    is_due: impl Fn(&Difference) -> bool,
) -> Outcome<bool> {
    let began = Instant::now();
    loop {
        let (excused, others): (Vec<_>, Vec<_>) = look(story)?.into_iter().partition(&is_excused);
        demand_none("replicas that had no fault differ from the model", &others)?;
        let (due, left): (Vec<_>, Vec<_>) = excused.into_iter().partition(&is_due);
        if due.is_empty() || began.elapsed() > HANG {
            return demand_none("a short replica was noticed, and stays short", &due).map(|()| !left.is_empty());
        }
        std::thread::sleep(LOOK_EVERY.max(began.elapsed() / 2));
    }
}

impl Short {
    /// Looks at what a node lacks of a table. Nothing else may differ.
    pub fn find(story: &mut Story, node: &str, table: &str) -> Outcome<Short> {
        let (own, others): (Vec<_>, Vec<_>) =
            look(story)?.into_iter().partition(|it| it.node == node && it.table == table);
        demand_none("replicas that had no fault differ from the model", &others)?;
        story.drill.tell(format!("{node} is short in {} partitions of {table}", own.len()));
        let partitions = own.into_iter().map(|it| (it.partition, it.replicas)).collect();
        Ok(Short { node: node.into(), table: table.into(), partitions })
    }
}

fn demand_none(what: &str, differences: &[Difference]) -> Outcome {
    if differences.is_empty() {
        return Ok(());
    }
    let mut counts = BTreeMap::<_, [usize; 2]>::new();
    for Difference { node, table, missing, extra, .. } in differences {
        let [lacked, surplus] = counts.entry((table, node)).or_default();
        (*lacked, *surplus) = (*lacked + missing.len(), *surplus + extra.len());
    }
    let counts = counts.iter().map(|((table, node), [missing, extra])| {
        format!("{node} lacks {missing} rows of {table}, and has {extra} that the model does not")
    });
    let examples = differences.iter().take(DIFFERENCES_SHOWN_MAX).map(|it| {
        let [missing, extra] = [&it.missing, &it.extra].map(|rows| rows.first().map_or("-".into(), Json::to_string));
        format!("{} on {} of {:?}: model: {missing:.200} found: {extra:.200}", it.table, it.node, it.replicas)
    });
    wrong(format!("{what}\n    {}", joined(counts.chain(examples), "\n    ")))
}

fn expected(Story { drill, tokens }: &Story, name: &str) -> BTreeMap<String, Expected> {
    let (table, reader) = (drill.table(name).unwrap(), drill.reader(name));
    let of_key = |key: &Key| {
        let token = tokens[name].get(&reader.key_texts(key)).copied();
        let row = json(&table.definition, &Row { key: key.clone(), cells: Vec::new() });
        (partition_of(&table.definition, &row), Expected { token, rows: Vec::new() })
    };
    let keys = BTreeSet::from_iter(table.log.writes().map(|write| &write.partition));
    let mut expected = BTreeMap::from_iter(keys.into_iter().map(of_key));
    for row in table.log.rows(&table.definition, false).iter().map(|row| json(&table.definition, row)) {
        expected.get_mut(&partition_of(&table.definition, &row)).unwrap().rows.push(row);
    }
    expected
}

/// A row as `kula sstable dump` shows it: without the columns that are null.
fn json(definition: &Definition, row: &Row) -> Json {
    let key = definition.key.iter().zip(&row.key).map(|(column, value)| (&column.name, column.ty.json(value)));
    let cells = definition.columns.iter().zip(&row.cells).map(|(column, it)| (&column.name, column.ty.json(&it.value)));
    key.chain(cells).filter(|(_, value)| !value.is_null()).collect()
}

fn partition_of(definition: &Definition, row: &Json) -> String {
    joined(definition.partition_key().iter().map(|column| row[&column.name].to_string()), ", ")
}
