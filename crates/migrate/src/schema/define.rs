//! The statements that create a keyspace of the source in the target. Each leaves what exists as it is.

use super::{Keyspace, Table, literal, text};
use crate::{MigrateError, Migration, rows::Column};
use kula_values::{Quoted, UserType};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The options that change what a table holds, and those that only tune its files.
const OPTIONS: [&str; 5] = ["cdc", "comment", "default_time_to_live", "gc_grace_seconds", "read_repair"];
const STORAGE_OPTIONS: [&str; 3] = ["compaction", "compression", "allow_auto_snapshot"];

impl Keyspace {
    /// Returns the indexes and views that the target refuses, in words.
    pub async fn create_in(&self, migration: &Migration<'_>) -> Result<Vec<String>, MigrateError> {
        let Migration { target, observer, datacentres, .. } = migration;
        let existing = Keyspace::read(target, &self.name).await?;
        let exists = |table: &Table| existing.iter().flat_map(|it| &it.tables).any(|it| it.name == table.name);
        if let Some(obstacle) = self.conflicts(existing.as_ref(), &target.datacentres, datacentres).into_iter().next() {
            return Err(MigrateError::unfit(obstacle.why));
        }
        if existing.is_none() {
            let replication = self.replication_in(&target.datacentres, datacentres).map_err(MigrateError::unfit)?;
            target
                .define(&format!(
                    "CREATE KEYSPACE IF NOT EXISTS {} WITH replication = {replication}",
                    Quoted(&self.name)
                ))
                .await?;
            observer.note(&format!("created keyspace {} with replication {replication}", self.name));
        }
        for ty in self.types.iter().filter(|ty| !existing.iter().flat_map(|it| &it.types).any(|it| it.name == ty.name))
        {
            target.define(&create_type(ty)).await?;
        }
        for table in self.tables.iter().filter(|table| !exists(table)) {
            let mut created = table.create_in(migration, table.is_compact).await?;
            if let Some(why) = created.as_ref().err().filter(|_| table.is_compact).map(ToString::to_string) {
                created = table.create_in(migration, false).await?;
                if created.is_ok() {
                    observer
                        .note(&format!("table {} is an ordinary table, without COMPACT STORAGE: {why}", table.name));
                }
            }
            created.map_err(|error| {
                MigrateError::unfit(format!(
                    "table {} cannot be created, and --table takes others: {error}",
                    table.name
                ))
            })?;
        }
        // No row is copied before its columns are masked.
        let place = |mask: &'_ Value| [&mask["table_name"], &mask["column_name"]].map(Value::clone);
        for mask in
            self.masks.iter().filter(|mask| existing.iter().flat_map(|it| &it.masks).all(|it| place(it) != place(mask)))
        {
            let Some(table) = self.tables.iter().find(|table| mask["table_name"] == table.name) else { continue };
            let column = text(mask, "column_name");
            let statement =
                |call: &str| format!("ALTER TABLE {} ALTER {} MASKED WITH {call}", table.shape.table, Quoted(column));
            if let Err(MigrateError::Refused { why, .. }) = refusal(target.define(&statement(&mask_call(mask))).await)?
            {
                target.define(&statement("DEFAULT")).await?;
                observer.note(&format!(
                    "column {}.{column} is masked with the default in place of its own mask: {why}",
                    table.name
                ));
            }
        }
        let mut refused = Vec::new();
        for (table, index) in self.tables.iter().flat_map(|table| table.indexes.iter().map(move |index| (table, index)))
        {
            let held = existing.iter().flat_map(|it| &it.tables).flat_map(|it| &it.indexes);
            if !held.into_iter().any(|it| it["index_name"] == index["index_name"])
                && let Err(MigrateError::Refused { why, .. }) =
                    refusal(target.define(&create_index(table, index)).await)?
            {
                observer.note(&format!("index {} is left out: {why}", text(index, "index_name")));
                refused.push(format!("index {}", text(index, "index_name")));
            }
        }
        for (table, (view, columns)) in
            self.tables.iter().flat_map(|table| table.views.iter().map(move |it| (table, it)))
        {
            let statement = create_view(&self.name, table, view, columns);
            if let Err(MigrateError::Refused { why, .. }) = refusal(target.define(&statement).await)? {
                observer.note(&format!("view {} is left out: {why}", text(view, "view_name")));
                refused.push(format!("view {}", text(view, "view_name")));
            }
        }
        self.left_out.iter().for_each(|what| observer.note(&format!("{what} is left out")));
        Ok(refused)
    }

    /// The replication as a literal, with the target's data centres. If both sides have one, it needs no mapping.
    pub(super) fn replication_in(
        &self,
        there: &BTreeSet<String>,
        mapped: &BTreeMap<String, String>,
    ) -> Result<String, String> {
        let class = text(&self.replication, "class").rsplit('.').next().unwrap_or_default();
        if !["SimpleStrategy", "NetworkTopologyStrategy"].contains(&class) {
            return Err(format!("Kula has no {class}; create keyspace {} in the target first", self.name));
        }
        let factors =
            Vec::from_iter(self.replication.as_object().into_iter().flatten().filter(|(key, _)| *key != "class"));
        if factors.iter().any(|(_, factor)| factor.as_str().is_some_and(|it| it.contains('/'))) {
            return Err(format!("Kula has no transient replicas; create keyspace {} in the target first", self.name));
        }
        let mut options = serde_json::Map::from_iter([("class".to_owned(), class.into())]);
        for (name, factor) in &factors {
            let only = there.first().filter(|_| there.len() == 1 && factors.len() == 1);
            let new = match mapped.get(*name).or(only) {
                _ if *name == "replication_factor" => name,
                Some(new) if there.contains(new) => new,
                None if there.contains(*name) => name,
                other => {
                    let (missing, known) = (other.unwrap_or(name), Vec::from_iter(there.clone()).join(", "));
                    return Err(format!("the target has no data centre {missing}, only {known}; give --dc {name}=NEW"));
                }
            };
            if options.insert(new.clone(), (*factor).clone()).is_some() {
                return Err(format!(
                    "two data centres become {new}; create keyspace {} in the target first",
                    self.name
                ));
            }
        }
        Ok(literal_of(&options.into()))
    }
}

/// The result if it is a success or a refusal; any other error is passed on.
fn refusal(result: Result<(), MigrateError>) -> Result<Result<(), MigrateError>, MigrateError> {
    if matches!(result, Err(MigrateError::Refused { .. })) { Ok(result) } else { result.map(Ok) }
}

fn create_type(ty: &UserType) -> String {
    let fields = Vec::from_iter(ty.fields.iter().map(|field| format!("{} {}", Quoted(field.name.as_str()), field.ty)));
    format!(
        "CREATE TYPE IF NOT EXISTS {}.{} ({})",
        Quoted(ty.keyspace.as_str()),
        Quoted(ty.name.as_str()),
        fields.join(", ")
    )
}

impl Table {
    /// Creates the table, if need be without the options of its files. The inner error is the target's refusal.
    async fn create_in(
        &self,
        migration: &Migration<'_>,
        is_compact: bool,
    ) -> Result<Result<(), MigrateError>, MigrateError> {
        let Migration { target, observer, .. } = migration;
        let whole = refusal(target.define(&self.create(&[&OPTIONS[..], &STORAGE_OPTIONS].concat(), is_compact)).await)?;
        let Err(MigrateError::Refused { why, .. }) = whole else { return Ok(whole) };
        let plain = refusal(target.define(&self.create(&OPTIONS, is_compact)).await)?;
        if plain.is_ok() {
            observer.note(&format!("table {} has the target's compaction and compression: {why}", self.name));
        }
        Ok(plain)
    }

    fn create(&self, options: &[&str], is_compact: bool) -> String {
        let (shape, name) = (&self.shape, |column: &Column| Quoted(&column.name).to_string());
        let column = |it: &Column| format!("{} {}{}, ", name(it), it.ty, if it.is_static { " STATIC" } else { "" });
        let columns: String = shape.key.iter().chain(&shape.columns).map(column).collect();
        let (partition, clustering) = shape.key.split_at(shape.partition_columns);
        let partition = format!("({})", Vec::from_iter(partition.iter().map(name)).join(", "));
        let key = Vec::from_iter([partition].into_iter().chain(clustering.iter().map(name))).join(", ");
        let orders = clustering
            .iter()
            .zip(&self.descending)
            .map(|(it, desc)| format!("{} {}", name(it), if *desc { "DESC" } else { "ASC" }));
        let order =
            (!clustering.is_empty()).then(|| format!("CLUSTERING ORDER BY ({})", Vec::from_iter(orders).join(", ")));
        // A counter table of Kula 0.5 may show a TTL that it never had.
        let options = options.iter().filter(|option| **option != "default_time_to_live" || !shape.has_counters());
        let options = options.filter(|option| **option != "cdc" || self.options["cdc"] == true);
        let given = options.filter_map(|option| Some(format!("{option} = {}", literal_of(self.options.get(option)?))));
        let compact = is_compact.then(|| "COMPACT STORAGE".to_owned());
        let with = Vec::from_iter(compact.into_iter().chain(order).chain(given)).join(" AND ");
        format!("CREATE TABLE IF NOT EXISTS {} ({columns}PRIMARY KEY ({key})) WITH {with}", shape.table)
    }
}

fn create_index(table: &Table, index: &Value) -> String {
    let mut options = index["options"].as_object().cloned().unwrap_or_default();
    let (target, class) = (options.remove("target").unwrap_or_default(), options.remove("class_name"));
    let on = format!(
        "IF NOT EXISTS {} ON {} ({})",
        Quoted(text(index, "index_name")),
        table.shape.table,
        target.as_str().unwrap_or_default()
    );
    match class {
        None => format!("CREATE INDEX {on}"),
        Some(class) if options.is_empty() => format!("CREATE CUSTOM INDEX {on} USING {}", literal_of(&class)),
        Some(class) => format!(
            "CREATE CUSTOM INDEX {on} USING {} WITH OPTIONS = {}",
            literal_of(&class),
            literal_of(&options.into())
        ),
    }
}

/// The call of a row of `system_schema.column_masks`, which has each argument as a text.
fn mask_call(mask: &Value) -> String {
    let argument = |position: usize| {
        let part = |list: &str| mask[list][position].as_str().unwrap_or_default();
        let (ty, value) = (part("function_argument_types"), part("function_argument_values"));
        let is_bare = !["text", "ascii", "inet", "date", "time", "timestamp"].contains(&ty)
            && value.chars().all(|it| it.is_ascii_alphanumeric() || "+-.".contains(it));
        match ty {
            _ if mask["function_argument_nulls"][position] == true => "null".into(),
            "blob" if is_bare => format!("0x{}", value.trim_start_matches("0x")),
            _ if is_bare => value.into(),
            _ => literal(value),
        }
    };
    let arguments = Vec::from_iter((0..mask["function_argument_types"].as_array().map_or(0, Vec::len)).map(argument));
    format!(
        "{}.{}({})",
        Quoted(text(mask, "function_keyspace")),
        Quoted(text(mask, "function_name")),
        arguments.join(", ")
    )
}

/// The view's rows are not copied, because the target derives them from its table.
fn create_view(keyspace: &str, table: &Table, view: &Value, columns: &[Value]) -> String {
    let mut columns = Vec::from_iter(columns);
    columns.sort_by_key(|row| row["position"].as_i64());
    let name = |row: &&Value| Quoted(text(row, "column_name")).to_string();
    let of_kind = |kind: &'static str| columns.iter().copied().filter(move |row| row["kind"] == kind);
    let names = |kind| Vec::from_iter(of_kind(kind).map(|row| name(&row)));
    let selected = match view["include_all_columns"] == true && table.shape.columns.iter().all(|it| !it.is_static) {
        true => "*".into(),
        false => Vec::from_iter(columns.iter().map(name)).join(", "),
    };
    // Cassandra 3 and ScyllaDB ask for no condition on the table's partition key.
    let stated = text(view, "where_clause");
    let unstated = [names("partition_key"), names("clustering")]
        .concat()
        .into_iter()
        .filter(|column| !(column.starts_with('"') && stated.contains(column)))
        .filter(|column| !stated.split(|it: char| it.is_whitespace() || "(),".contains(it)).any(|word| word == column));
    let conditions = Some(stated.to_owned()).filter(|it| !it.is_empty()).into_iter();
    let conditions =
        Vec::from_iter(conditions.chain(unstated.map(|column| format!("{column} IS NOT NULL")))).join(" AND ");
    let key = [vec![format!("({})", names("partition_key").join(", "))], names("clustering")].concat().join(", ");
    let orders =
        Vec::from_iter(of_kind("clustering").map(|row| format!("{} {}", name(&row), text(row, "clustering_order"))));
    let order =
        if orders.is_empty() { String::new() } else { format!(" AND CLUSTERING ORDER BY ({})", orders.join(", ")) };
    format!(
        "CREATE MATERIALIZED VIEW IF NOT EXISTS {}.{} AS SELECT {selected} FROM {} WHERE {conditions} PRIMARY KEY ({key}) \
         WITH comment = {}{order}",
        Quoted(keyspace),
        Quoted(text(view, "view_name")),
        table.shape.table,
        literal(text(view, "comment"))
    )
}

fn literal_of(option: &Value) -> String {
    match option {
        Value::String(text) => literal(text),
        Value::Object(map) => {
            format!(
                "{{{}}}",
                Vec::from_iter(map.iter().map(|(key, value)| format!("{}: {}", literal(key), literal_of(value))))
                    .join(", ")
            )
        }
        other => other.to_string(),
    }
}
