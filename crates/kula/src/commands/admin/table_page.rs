//! The answer of `kula table show` for a person at a terminal. Pure.

use crate::{
    commands::{queries::text, tasks::list},
    print,
};
use kula_schema::{CqlOption, GRACE};
use serde_json::Value;

/// The options of CQL that change what a table does (`docs/reference/cql.md`).
const WITH_EFFECT: [&str; 9] = [
    "allow_auto_snapshot",
    "cdc",
    "comment",
    "compact_storage",
    "compaction",
    "compression",
    "default_time_to_live",
    "extensions",
    "gc_grace_seconds",
];

pub fn page(table: &Value) -> String {
    let [keyspace, name, kind, holds, id] = ["keyspace", "name", "kind", "holds", "id"].map(|key| text(&table[key]));
    let mut parts = vec![format!("{keyspace}.{name}  kind {kind}, holds {holds}, id {id}"), columns(table)];
    parts.extend(indexes(list(&table["indexes"])));
    let mut lines = vec![format!("options: {}", super::words(&table["options"]))];
    lines.extend(cql_options(&table["cql_options"]));
    lines.extend(staleness(&table["staleness"]));
    parts.push(lines.join("\n"));
    parts.join("\n\n")
}

fn columns(table: &Value) -> String {
    let row = |column: &Value, role: String| {
        let name = text(&column["name"]);
        let mask = table["masks"].get(&name).map(|mask| format!("masked with {}", text(mask)));
        let notes = Vec::from_iter(Some(role).filter(|role| role != "regular").into_iter().chain(mask)).join(", ");
        vec![name, text(&column["type"]), notes]
    };
    let partition = list(&table["partition_key"]).iter().map(|it| row(it, "partition key".into()));
    let clustering = list(&table["clustering"]).iter().map(|it| row(it, format!("clustering, {}", text(&it["order"]))));
    let others = list(&table["columns"]).iter().map(|it| row(it, text(&it["kind"])));
    print::table(&["COLUMN", "TYPE", "NOTES"], partition.chain(clustering).chain(others).collect())
}

fn indexes(indexes: &[Value]) -> Option<String> {
    let row = |index: &Value| {
        let state = match index["built_percent"].as_u64() {
            Some(percent) if percent < 100 => format!("{}, {percent} %", text(&index["state"])),
            Some(_) | None => text(&index["state"]),
        };
        let [disk, memory] = ["disk_bytes", "memory_bytes"].map(|key| print::bytes(index[key].as_u64().unwrap_or(0)));
        let options = text(&super::words(&index["options"]).into());
        vec![text(&index["name"]), text(&index["target"]), state, disk, memory, options]
    };
    let head = ["INDEX", "ON", "STATE HERE", "DISK", "MEMORY", "OPTIONS"];
    (!indexes.is_empty()).then(|| print::table(&head, indexes.iter().map(row).collect()))
}

/// The options that somebody has set. The grace is always among them, because its default depends on the kind and the age of the table.
fn cql_options(options: &Value) -> Vec<String> {
    let default = |name: &str| match name {
        "comment" => Some("''"),
        "default_time_to_live" => Some("0"),
        _ if name == GRACE.name => None,
        _ => CqlOption::named(name)?.default,
    };
    let set = options.as_object().into_iter().flatten().filter(|(name, value)| value.as_str() != default(name));
    let line = |(name, value): (&String, &Value)| {
        let remark = if WITH_EFFECT.contains(&name.as_str()) { "" } else { "  (no effect)" };
        format!("  {name} = {}{remark}", text(value))
    };
    let lines = Vec::from_iter(set.map(line));
    (!lines.is_empty()).then(|| "options of CQL:".to_owned()).into_iter().chain(lines).collect()
}

fn staleness(found: &Value) -> Option<String> {
    let reads = found["reads"].as_f64()?;
    let [median, high] = ["p50_ms", "p99_ms"]
        .map(|key| found[key].as_f64().map_or("beyond the last bucket".into(), |ms| format!("up to {ms} ms")));
    Some(format!("reads through this node that found a replica behind: {reads}; p50 {median}, p99 {high}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_table_shows_its_columns_in_the_order_of_its_key_and_only_the_options_that_were_set() {
        let table = json!({
            "keyspace": "s", "name": "t", "kind": "lww", "holds": "rows", "id": "08",
            "partition_key": [{ "name": "id", "type": "text" }],
            "clustering": [{ "name": "c", "type": "int", "order": "desc" }],
            "columns": [{ "name": "a", "type": "int", "kind": "static" }, { "name": "v", "type": "text", "kind": "regular" }],
            "masks": { "v": "system.mask_default()" },
            "indexes": [{ "name": "by_v", "target": "v", "state": "building", "built_percent": 40, "disk_bytes": 2048, "memory_bytes": 0 }],
            "options": { "scaling": "T4" },
            "cql_options": {
                "comment": "'a\u{1b}[2J'", "crc_check_chance": "0.5", "default_time_to_live": "0", "gc_grace_seconds": "0",
                "speculative_retry": "'99p'", "compact_storage": "true",
            },
            "staleness": { "reads": 3.0, "p50_ms": 1.0, "p99_ms": 128.0 },
        });
        let expected = "s.t  kind lww, holds rows, id 08

COLUMN  TYPE  NOTES
id      text  partition key
c       int   clustering, desc
a       int   static
v       text  masked with system.mask_default()

INDEX  ON  STATE HERE      DISK     MEMORY  OPTIONS
by_v   v   building, 40 %  2.0 KiB  0 B

options: scaling=T4
options of CQL:
  comment = 'a\u{fffd}[2J'
  compact_storage = true
  crc_check_chance = 0.5  (no effect)
  gc_grace_seconds = 0
reads through this node that found a replica behind: 3; p50 up to 1 ms, p99 up to 128 ms";
        assert_eq!(page(&table), expected);
    }
}
