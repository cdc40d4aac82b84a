//! A keyspace as `system_schema` shows it, which Cassandra 3.0 and later, ScyllaDB and Kula all have.

mod define;
mod findings;

pub use findings::{Finding, KeyspaceReport, Severity, check};

use crate::{
    Cluster, MigrateError, Migration,
    rows::{Column, Shape},
};
use kula_values::{Field, Quoted, Type, UserType};
use serde_json::Value;
use std::sync::Arc;

pub(crate) struct Keyspace {
    pub name: String,
    replication: Value,
    /// Each type after those that it uses.
    types: Vec<Arc<UserType>>,
    pub tables: Vec<Table>,
    /// The tables that Kula cannot hold, each with the reason.
    refused: Vec<(String, String)>,
    /// Views, functions and the like, which are left out, in words.
    left_out: Vec<String>,
    /// The tables with masked columns.
    masked: Vec<String>,
}

pub(crate) struct Table {
    pub name: String,
    pub id: String,
    pub shape: Shape,
    /// For each clustering column, whether its order is descending.
    descending: Vec<bool>,
    /// The table's row of `system_schema.tables`, and its rows of `system_schema.indexes`.
    options: Value,
    indexes: Vec<Value>,
    /// The source's estimate of one copy of the table.
    pub bytes: u64,
}

fn text<'a>(row: &'a Value, column: &str) -> &'a str {
    row[column].as_str().unwrap_or_default()
}

fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

impl Keyspace {
    /// The keyspace's definitions; None if the cluster has no keyspace of this name.
    pub async fn read(cluster: &Cluster, name: &str) -> Result<Option<Keyspace>, MigrateError> {
        let rows = async |table: &str| {
            cluster.rows(&format!("SELECT * FROM {table} WHERE keyspace_name = {}", literal(name))).await
        };
        let Some(mut row) = rows("system_schema.keyspaces").await?.pop() else { return Ok(None) };
        let types = user_types(name, rows("system_schema.types").await?);
        let (columns, indexes) = (rows("system_schema.columns").await?, rows("system_schema.indexes").await?);
        // The estimates only weigh the progress, and a role may lack the permission.
        let estimates = rows("system.size_estimates").await.unwrap_or_default();
        let replication = row["replication"].take();
        let mut keyspace = Keyspace {
            name: name.into(),
            replication,
            types,
            tables: Vec::new(),
            refused: Vec::new(),
            left_out: Vec::new(),
            masked: Vec::new(),
        };
        // ScyllaDB keeps a CDC log as a table, and an index as a view.
        let is_log = |row: &Value| text(row, "table_name").ends_with("_scylla_cdc_log");
        let is_index = |row: &Value| {
            indexes.iter().any(|it| text(row, "view_name").strip_suffix("_index") == Some(text(it, "index_name")))
        };
        for options in rows("system_schema.tables").await?.into_iter().filter(|row| !is_log(row)) {
            let name = text(&options, "table_name").to_owned();
            let own = |rows: &[Value]| Vec::from_iter(rows.iter().filter(|row| row["table_name"] == name).cloned());
            match keyspace.table(options, own(&columns)) {
                Ok(table) => keyspace.tables.push(Table {
                    indexes: own(&indexes),
                    bytes: estimate(cluster, &own(&estimates)),
                    ..table
                }),
                Err(why) => keyspace.refused.push((name, why)),
            }
        }
        for kind in ["view", "function", "aggregate", "trigger"] {
            let mut found = rows(&format!("system_schema.{kind}s")).await?;
            found.retain(|row| !is_index(row));
            keyspace.left_out.extend(found.iter().map(|row| format!("{kind} {}", text(row, &format!("{kind}_name")))));
        }
        match rows("system_schema.column_masks").await {
            // Releases before Cassandra 5.0 have no masks.
            Err(MigrateError::Refused { .. }) => {}
            masks => {
                let named = |row: &Value| format!("mask of {}.{}", text(row, "table_name"), text(row, "column_name"));
                let masks = masks?;
                keyspace.left_out.extend(masks.iter().map(named));
                keyspace.masked.extend(masks.iter().map(|row| text(row, "table_name").to_owned()));
            }
        }
        Ok(Some(keyspace))
    }

    fn table(&self, options: Value, mut columns: Vec<Value>) -> Result<Table, String> {
        let name = text(&options, "table_name").to_owned();
        name.parse::<kula_types::Name>().map_err(|error| error.to_string())?;
        let has_flag = |flag: &str| options["flags"].as_array().is_some_and(|flags| flags.iter().any(|it| it == flag));
        if !has_flag("compound") || has_flag("dense") || has_flag("super") {
            return Err("it has COMPACT STORAGE; ALTER TABLE .. DROP COMPACT STORAGE removes that".into());
        }
        columns.sort_by_key(|row| (row["kind"] != "partition_key", row["position"].as_i64()));
        let of_kinds = |kinds: [&'static str; 2]| columns.iter().filter(move |row| kinds.contains(&text(row, "kind")));
        let column = |row: &Value| {
            let name = text(row, "column_name").to_owned();
            let ty = parse(text(row, "type"), &self.types).map_err(|error| format!("column {name}: {error}"))?;
            Ok::<_, String>(Column { name, ty, is_static: row["kind"] == "static" })
        };
        let shape = Shape {
            table: format!("{}.{}", Quoted(&self.name), Quoted(&name)),
            key: of_kinds(["partition_key", "clustering"]).map(column).collect::<Result<_, _>>()?,
            partition_columns: columns.iter().filter(|row| row["kind"] == "partition_key").count(),
            columns: of_kinds(["static", "regular"]).map(column).collect::<Result<_, _>>()?,
            default_ttl: options["default_time_to_live"].as_u64().and_then(|ttl| ttl.try_into().ok()).unwrap_or(0),
        };
        let clustering = columns.iter().filter(|row| row["kind"] == "clustering");
        let descending = clustering.map(|row| text(row, "clustering_order").eq_ignore_ascii_case("desc")).collect();
        Ok(Table { id: text(&options, "id").into(), name, shape, descending, options, indexes: Vec::new(), bytes: 0 })
    }
}

impl Table {
    pub fn grace(&self) -> u64 {
        self.options["gc_grace_seconds"].as_u64().unwrap_or(0)
    }

    /// The table of this name in the target. Fails unless it has the same key and all columns.
    pub fn counterpart<'a>(&self, target: Option<&'a Keyspace>) -> Result<&'a Table, MigrateError> {
        let found = target.and_then(|target| target.tables.iter().find(|table| table.name == self.name));
        let found =
            found.ok_or_else(|| MigrateError::unfit(format!("the target has no table {}", self.shape.table)))?;
        let (own, theirs) = (&self.shape, &found.shape);
        if (&own.key, own.partition_columns, &self.descending)
            != (&theirs.key, theirs.partition_columns, &found.descending)
        {
            return Err(MigrateError::unfit(format!("{} has another primary key in the target", own.table)));
        }
        match own.columns.iter().find(|column| !theirs.columns.contains(column)) {
            Some(Column { name, ty, .. }) => {
                Err(MigrateError::unfit(format!("{} has no such column in the target: {name} {ty}", own.table)))
            }
            None => Ok(found),
        }
    }
}

impl Migration<'_> {
    /// The source's keyspace with the chosen tables. Fails if Kula cannot hold one of them.
    pub(crate) async fn source_keyspace(&self) -> Result<Keyspace, MigrateError> {
        if self.source.is_same_as(self.target) {
            return Err(MigrateError::unfit(format!(
                "{} and {} are the same cluster",
                self.source.name(),
                self.target.name()
            )));
        }
        let mut keyspace = existing(self.source, &self.keyspace).await?;
        let is_chosen = |name: &String| self.tables.is_empty() || self.tables.contains(name);
        if let Some((name, why)) = keyspace.refused.iter().find(|(name, _)| is_chosen(name)) {
            return Err(MigrateError::unfit(format!("table {name} cannot be copied: {why}")));
        }
        if let Some(name) = self.tables.iter().find(|name| keyspace.tables.iter().all(|table| table.name != **name)) {
            return Err(MigrateError::unfit(format!("keyspace {} has no table {name} in the source", self.keyspace)));
        }
        if let Some(name) = keyspace.masked.iter().find(|name| is_chosen(name) && !self.is_unmasked) {
            return Err(MigrateError::unfit(format!(
                "table {name} has masked columns, and a role without UNMASK reads the masks as values; grant that, and pass --unmasked"
            )));
        }
        keyspace.tables.retain(|table| is_chosen(&table.name));
        Ok(keyspace)
    }
}

async fn existing(cluster: &Cluster, name: &str) -> Result<Keyspace, MigrateError> {
    if is_system(name) {
        return Err(MigrateError::unfit(format!("{name} is a keyspace of the database itself")));
    }
    Keyspace::read(cluster, name)
        .await?
        .ok_or_else(|| MigrateError::unfit(format!("{} has no keyspace {name}", cluster.name())))
}

fn is_system(keyspace: &str) -> bool {
    let own =
        ["", "_auth", "_auth_v2", "_cluster_metadata", "_distributed", "_distributed_everywhere", "_replicated_keys"];
    let more = ["_schema", "_traces", "_views", "_virtual_schema"];
    keyspace.strip_prefix("system").is_some_and(|rest| own.contains(&rest) || more.contains(&rest))
}

fn parse(text: &str, types: &[Arc<UserType>]) -> Result<Type, kula_values::TypeError> {
    Type::parse(text, &|_, name| types.iter().find(|ty| ty.name.as_str() == name).cloned())
}

/// The types that Kula has, each after those that it uses. A column of another one is refused by that name.
fn user_types(keyspace: &str, mut rows: Vec<Value>) -> Vec<Arc<UserType>> {
    let mut types = Vec::new();
    let read = |row: &Value, types: &[Arc<UserType>]| {
        let fields = row["field_names"].as_array()?.iter().zip(row["field_types"].as_array()?);
        let fields = fields
            .map(|(name, ty)| Some(Field { name: name.as_str()?.parse().ok()?, ty: parse(ty.as_str()?, types).ok()? }));
        Some(UserType {
            keyspace: keyspace.parse().ok()?,
            name: text(row, "type_name").parse().ok()?,
            fields: fields.collect::<Option<_>>()?,
        })
    };
    while let Some((at, ty)) = rows.iter().enumerate().find_map(|(at, row)| Some((at, read(row, &types)?))) {
        types.push(Arc::new(ty));
        rows.remove(at);
    }
    types
}

/// One node estimates its own ranges, and the whole ring is taken to be as dense.
fn estimate(cluster: &Cluster, rows: &[Value]) -> u64 {
    let (mut bytes, mut share) = (0_u64, 0.0);
    for row in rows {
        let [start, end] =
            ["range_start", "range_end"].map(|name| cluster.partitioner.share_of_text(text(row, name)).unwrap_or(0.0));
        let number = |name| row[name].as_u64().unwrap_or(0);
        bytes = bytes.saturating_add(number("partitions_count").saturating_mul(number("mean_partition_size")));
        share += if end > start { end - start } else { 1.0 + end - start };
    }
    #[allow(clippy::cast_possible_truncation, reason = "an estimate, and the cast saturates")]
    let whole = (bytes as f64 / f64::clamp(share, 1e-6, 1.0)) as u64;
    whole
}
