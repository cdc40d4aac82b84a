//! A keyspace as `system_schema` shows it, which Cassandra 3.0 and later, ScyllaDB and Kula all have.

mod define;
mod findings;
mod obstacles;

pub use findings::{Finding, KeyspaceReport, Severity, check, check_choice};
pub use obstacles::Choice;

use crate::{
    Cluster, MigrateError, Migration, StatedTtl,
    limits::{COLUMNS_MAX, KEY_CHARS_MAX},
    rows::{Column, Row, Shape, StatedTtls},
    scan::Page,
};
use kula_values::{Field, Identifier, Quoted, Type, UserType};
use obstacles::Obstacle;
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
    /// Functions and the like, which are left out, in words.
    left_out: Vec<String>,
    /// The tables with masked columns, and the rows of `system_schema.column_masks`.
    masked: Vec<String>,
    masks: Vec<Value>,
    /// The tables that the user has not chosen.
    passed_over: Vec<String>,
}

pub(crate) struct Table {
    pub name: String,
    pub id: String,
    pub shape: Shape,
    /// For each clustering column, whether its order is descending.
    pub descending: Vec<bool>,
    is_compact: bool,
    /// The table's row of `system_schema.tables`, and its rows of `system_schema.indexes`.
    options: Value,
    indexes: Vec<Value>,
    /// Its rows of `system_schema.views`, each with the view's rows of `system_schema.columns`.
    views: Vec<(Value, Vec<Value>)>,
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
            masks: Vec::new(),
            passed_over: Vec::new(),
        };
        // ScyllaDB keeps a CDC log and the state of conditional writes as tables, and an index as a view.
        let is_internal = |row: &Value| is_of_scylla(text(row, "table_name"));
        let is_index = |row: &Value| {
            indexes.iter().any(|it| text(row, "view_name").strip_suffix("_index") == Some(text(it, "index_name")))
        };
        let views = Vec::from_iter(rows("system_schema.views").await?.into_iter().filter(|row| !is_index(row)));
        let with_columns = |view: &Value| {
            (view.clone(), columns.iter().filter(|it| it["table_name"] == view["view_name"]).cloned().collect())
        };
        let tables = rows("system_schema.tables").await?;
        for mut options in tables.iter().filter(|row| !is_internal(row)).cloned() {
            let name = text(&options, "table_name").to_owned();
            let has_log = tables.iter().any(|row| row["table_name"] == format!("{name}_scylla_cdc_log"));
            options["cdc"] = (has_log || options["cdc"] == true).into();
            let own = |rows: &[Value]| Vec::from_iter(rows.iter().filter(|row| row["table_name"] == name).cloned());
            match keyspace.table(options, own(&columns)) {
                Ok(table) => keyspace.tables.push(Table {
                    indexes: own(&indexes),
                    views: views.iter().filter(|view| view["base_table_name"] == name).map(with_columns).collect(),
                    bytes: estimate(cluster, &own(&estimates)),
                    ..table
                }),
                Err(why) => keyspace.refused.push((name, why)),
            }
        }
        for kind in ["function", "aggregate", "trigger"] {
            let found = rows(&format!("system_schema.{kind}s")).await?;
            keyspace.left_out.extend(found.iter().map(|row| format!("{kind} {}", text(row, &format!("{kind}_name")))));
        }
        match rows("system_schema.column_masks").await {
            // Releases before Cassandra 5.0 have no masks.
            Err(MigrateError::Refused { .. }) => {}
            masks => {
                keyspace.masks = masks?;
                // A view has the masks of its table.
                keyspace.masks.retain(|row| views.iter().all(|view| view["view_name"] != row["table_name"]));
                keyspace.masked.extend(keyspace.masks.iter().map(|row| text(row, "table_name").to_owned()));
            }
        }
        Ok(Some(keyspace))
    }

    fn table(&self, options: Value, mut columns: Vec<Value>) -> Result<Table, String> {
        let name = text(&options, "table_name").to_owned();
        name.parse::<kula_types::Name>().map_err(|error| error.to_string())?;
        let has_flag = |flag: &str| options["flags"].as_array().is_some_and(|flags| flags.iter().any(|it| it == flag));
        if has_flag("super") {
            return Err("it has Thrift's super columns, which CQL shows only in part".into());
        }
        let is_compact = !has_flag("compound") || has_flag("dense");
        // Without clustering columns a compact table stores its values as static ones, beside two columns that CQL hides.
        if is_compact && !has_flag("dense") && columns.iter().any(|row| row["kind"] == "static") {
            columns.retain(|row| row["kind"] == "partition_key" || row["kind"] == "static");
            columns.iter_mut().filter(|row| row["kind"] == "static").for_each(|row| row["kind"] = "regular".into());
        }
        let is_empty = |row: &mut Value| row["type"] == "empty" && row["kind"] == "regular";
        let empty_column = columns.extract_if(.., is_empty).last().map(|row| text(&row, "column_name").to_owned());
        if columns.len() > COLUMNS_MAX {
            return Err(format!("it has {} columns, and Kula takes {COLUMNS_MAX}", columns.len()));
        }
        columns.sort_by_key(|row| (row["kind"] != "partition_key", row["position"].as_i64()));
        let of_kinds = |kinds: [&'static str; 2]| columns.iter().filter(move |row| kinds.contains(&text(row, "kind")));
        let column = |row: &Value| {
            let name = text(row, "column_name").to_owned();
            name.parse::<Identifier>().map_err(|error| format!("column {name}: {error}"))?;
            let ty = parse(text(row, "type"), &self.types).map_err(|error| format!("column {name}: {error}"))?;
            Ok::<_, String>(Column { name, ty, is_static: row["kind"] == "static" })
        };
        let shape = Shape {
            table: format!("{}.{}", Quoted(&self.name), Quoted(&name)),
            key: of_kinds(["partition_key", "clustering"]).map(column).collect::<Result<_, _>>()?,
            partition_columns: columns.iter().filter(|row| row["kind"] == "partition_key").count(),
            columns: of_kinds(["static", "regular"]).map(column).collect::<Result<_, _>>()?,
            default_ttl: options["default_time_to_live"].as_u64().and_then(|ttl| ttl.try_into().ok()).unwrap_or(0),
            ttls: StatedTtls::default(),
            lacks_markers: is_compact && columns.iter().any(|row| row["kind"] == "regular"),
            empty_column,
        };
        let clustering = columns.iter().filter(|row| row["kind"] == "clustering");
        let descending = clustering.map(|row| text(row, "clustering_order").eq_ignore_ascii_case("desc")).collect();
        Ok(Table {
            id: text(&options, "id").into(),
            name,
            shape,
            descending,
            is_compact,
            options,
            indexes: Vec::new(),
            views: Vec::new(),
            bytes: 0,
        })
    }

    /// The chosen tables whose masks the role would read as values. A source that does not show its grants yields none.
    async fn masks_in_force(&self, source: &Cluster) -> Vec<Obstacle> {
        let mut obstacles = Vec::new();
        for table in self.tables.iter().filter(|table| self.masked.contains(&table.name)) {
            let Some(role) = source.role() else { break };
            let grants = source.rows(&format!("LIST UNMASK ON TABLE {} OF {}", table.shape.table, literal(role))).await;
            let roles = source.rows(&format!("LIST ROLES OF {}", literal(role))).await;
            if grants.is_ok_and(|it| it.is_empty()) && roles.is_ok_and(|it| it.iter().all(|role| role["super"] != true))
            {
                let why = format!("role {role} lacks UNMASK on it, and would read the masks as values");
                obstacles.push(Obstacle::of_table(&table.name, &why));
            }
        }
        obstacles
    }

    /// The things of this keyspace that neither a copy nor a comparison covers.
    pub fn not_covered(&self) -> Vec<String> {
        let tables = self.passed_over.iter().map(|name| format!("table {name}, which --table does not name"));
        tables.chain(self.left_out.iter().cloned()).collect()
    }

    /// The tables and columns of this keyspace, in the target, that the source lacks.
    pub fn beyond(&self, source: &Keyspace) -> Vec<String> {
        let of_table = |table: &Table| match source.tables.iter().find(|it| it.name == table.name) {
            Some(own) => {
                let more = table.shape.columns.iter().filter(|column| !own.shape.columns.contains(column));
                more.map(|column| format!("column {}.{}", table.name, column.name)).collect()
            }
            None if source.passed_over.contains(&table.name) => Vec::new(),
            None => vec![format!("table {}", table.name)],
        };
        self.tables.iter().flat_map(of_table).map(|what| format!("{what}, which only the target has")).collect()
    }
}

impl Table {
    pub fn grace(&self) -> u64 {
        self.options["gc_grace_seconds"].as_u64().unwrap_or(0)
    }

    /// Fails if a row of the page has a TTL that CQL hides and the user has not stated.
    pub fn check_ttls(&self, page: &Page) -> Result<(), MigrateError> {
        let is_unstated = |(_, row): &&(_, Row)| row.unstated(&self.shape).next().is_some();
        let Some((_, row)) = page.rows.iter().find(is_unstated) else { return Ok(()) };
        let options =
            Vec::from_iter(row.unstated(&self.shape).map(|it| format!("{it} {}=TTL", self.name))).join(" and ");
        let key = String::from_iter(self.shape.key_text(&row.key).chars().take(KEY_CHARS_MAX));
        let why = format!(
            "CQL hides a TTL of the row {key}; give {options}, with the TTL of the application's INSERT, none, or cells if each row has that of its cells"
        );
        Err(MigrateError::Undecided { why })
    }

    /// Takes the TTLs that the user has stated for this table, or else for all.
    fn state_ttls(&mut self, choice: &Choice) {
        let stated = |ttls: &[StatedTtl]| {
            let own = ttls.iter().rfind(|ttl| ttl.table.as_ref() == Some(&self.name));
            own.or_else(|| ttls.iter().rfind(|ttl| ttl.table.is_none())).map(|ttl| ttl.seconds)
        };
        self.shape.ttls = StatedTtls { row: stated(&choice.row_ttls), collections: stated(&choice.collection_ttls) };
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
                Err(MigrateError::unfit(format!("{} has no column {name} of type {ty} in the target", own.table)))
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
        let choice = Choice {
            tables: self.tables.clone(),
            is_unmasked: self.is_unmasked,
            row_ttls: self.row_ttls.clone(),
            collection_ttls: self.collection_ttls.clone(),
        };
        if let Some(obstacle) = keyspace.choose(&choice).into_iter().next() {
            return Err(MigrateError::unfit(obstacle.why));
        }
        if let Some(obstacle) = keyspace.masks_in_force(self.source).await.into_iter().next() {
            return Err(MigrateError::unfit(obstacle.why));
        }
        Ok(keyspace)
    }
}

fn is_of_scylla(table: &str) -> bool {
    table.ends_with("_scylla_cdc_log") || table.ends_with("$paxos")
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
        let fields =
            fields.map(|(name, ty)| Some(Field::new(name.as_str()?.parse().ok()?, parse(ty.as_str()?, types).ok()?)));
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
