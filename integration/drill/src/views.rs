//! Materialized views. Each index has one beside it, which must show exactly what its table shows.
//!
//! The model does not know them, so a restored table's views are judged as well. No dice are drawn here.

use crate::{
    check::Reader,
    drill::Drill,
    failure::{Failure, Outcome, wrong},
    model::schema::KEYSPACE,
    world::{node::Node, wait_for},
};
use kula_cql_protocol::protocol::Consistency;

type Rows = Vec<Vec<String>>;

fn rows(node: &Node, level: Consistency, query: &str) -> Outcome<Rows> {
    let attempt = || node.query(query, level).map_err(|error| error.to_string());
    wait_for(query, attempt).map_err(|failure| Failure::Wrong(failure.to_string()))
}

fn names(node: &Node, query: &str) -> Outcome<Vec<String>> {
    Ok(rows(node, Consistency::One, query)?.concat())
}

fn views_of(node: &Node, table: &str) -> Outcome<Vec<String>> {
    let own = format!("keyspace_name = '{KEYSPACE}' AND base_table_name = '{table}'");
    names(node, &format!("SELECT view_name FROM system_schema.views WHERE {own} ALLOW FILTERING"))
}

/// The columns of the partition key of a table or a view, and its clustering columns.
fn key_of(node: &Node, table: &str) -> Outcome<[Vec<String>; 2]> {
    let own = format!("keyspace_name = '{KEYSPACE}' AND table_name = '{table}'");
    let mut columns = rows(
        node,
        Consistency::One,
        &format!("SELECT kind, position, column_name FROM system_schema.columns WHERE {own}"),
    )?;
    columns.sort();
    Ok(["partition_key", "clustering"]
        .map(|kind| columns.iter().filter(|it| it[0] == kind).map(|it| it[2].clone()).collect()))
}

/// Creates a view whose key has this column: as its partition key, or after that of the table.
pub fn create(drill: &mut Drill, name: &str, table: &str, column: &str, keeps_partitions: bool) -> Outcome {
    let ([partition, clustering], column) = (key_of(drill.node(), table)?, vec![column.to_owned()]);
    let (first, second) = if keeps_partitions { (partition, column) } else { (column, partition) };
    let others = [second, clustering].concat();
    let all = [&first[..], &others].concat();
    let (selected, conditions, first, others) =
        (all.join(", "), all.join(" IS NOT NULL AND "), first.join(", "), others.join(", "));
    let statement = format!(
        "CREATE MATERIALIZED VIEW {KEYSPACE}.{name} AS SELECT {selected} FROM {KEYSPACE}.{table} WHERE {conditions} IS NOT NULL \
         PRIMARY KEY (({first}), {others})"
    );
    drill.execute(&statement).map(drop)
}

pub fn drop_all(drill: &mut Drill, table: &str) -> Outcome {
    let views = views_of(drill.node(), table)?;
    views.iter().try_for_each(|view| drill.execute(&format!("DROP MATERIALIZED VIEW {KEYSPACE}.{view}")).map(drop))
}

impl Reader<'_> {
    pub fn by_views(&self) -> Outcome {
        for view in views_of(self.node, self.name)? {
            let columns = key_of(self.node, &view)?.concat().join(", ");
            let sorted = |of: &str| -> Outcome<Rows> {
                let mut found = rows(self.node, self.level, &format!("SELECT {columns} FROM {KEYSPACE}.{of}"))?;
                found.sort();
                Ok(found)
            };
            let (mut expected, found) = (sorted(self.name)?, sorted(&view)?);
            expected.retain(|row| row.iter().all(|value| value != "null"));
            if found != expected {
                return wrong(format!(
                    "view {view} has ({columns}) {found:?}, and its table {} has {expected:?}",
                    self.name
                ));
            }
        }
        Ok(())
    }
}
