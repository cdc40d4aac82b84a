//! The statements that make a keyspace, a type or a table as it is now.

use super::{KeyspaceText, Kind, TableText, TypeText};
use crate::{
    define::{
        EXTENSION_AUDIT, EXTENSION_TIMESTAMPS, EXTENSION_WINDOW, compression, described_replication, is_compact,
        map_entries, portable_compaction, problems, refused_entries, shown_option,
    },
    definitions::{self, ColumnLocation},
    syntax::{
        self, ClusteringOrder, ColumnDefinition, Constant, ConstantKind, CreateKeyspace, CreateTable, CreateType,
        FieldDefinition, Name, Offset, OptionEntry, OptionValue, QualifiedName, TableOption, TypeName,
    },
    system::{ColumnRole, SystemTable},
};
use kula_placement::{KeyspaceSettings, Ring};
use kula_schema::{ColumnKind, CqlOption, IndexDefinition, Table, TableKind, View};
use kula_values::{Native, Order, Type, UserType, from_literal};
use std::{collections::BTreeMap, sync::Arc};
use uuid::Uuid;

/// A keyspace or something in it, under the name by which it is shown.
#[derive(Clone, Copy)]
pub struct Element<'a> {
    pub keyspace: &'a str,
    pub name: &'a str,
    pub definition: Definition<'a>,
}

#[derive(Clone, Copy)]
pub enum Definition<'a> {
    Keyspace(&'a KeyspaceSettings),
    SystemKeyspace,
    Type(&'a UserType),
    Table(&'a Arc<Table>),
    SystemTable(&'a SystemTable),
    /// An index, with the name of its table.
    Index(&'a str, &'a Table, &'a IndexDefinition),
    /// A materialized view, after the name of its table.
    View(&'a str, &'a Table, &'a kula_types::Name, &'a View),
}

/// The options of a table in the order in which Cassandra prints them.
const PRINTED_OPTIONS: [&str; 19] = [
    "additional_write_policy",
    "allow_auto_snapshot",
    "bloom_filter_fp_chance",
    "caching",
    "cdc",
    "comment",
    "compaction",
    "compression",
    "memtable",
    "crc_check_chance",
    "default_time_to_live",
    "extensions",
    "gc_grace_seconds",
    "incremental_backups",
    "max_index_interval",
    "memtable_flush_period_in_ms",
    "min_index_interval",
    "read_repair",
    "speculative_retry",
];

impl Element<'_> {
    pub fn kind(&self) -> Kind {
        match self.definition {
            Definition::Keyspace(_) | Definition::SystemKeyspace => Kind::Keyspace,
            Definition::Type(_) => Kind::Type,
            Definition::Table(_) | Definition::SystemTable(_) => Kind::Table,
            Definition::Index(..) => Kind::Index,
            Definition::View(..) => Kind::View,
        }
    }

    /// The `CREATE` statement. One that CQL cannot carry out is a comment, so that a described schema runs as a script.
    pub fn statement(&self, ring: &Ring, with_internals: bool) -> String {
        let qualified = QualifiedName { keyspace: Some(name(self.keyspace)), name: name(self.name) };
        let keyspace = |options| CreateKeyspace { name: name(self.keyspace), if_not_exists: false, options };
        let text = match self.definition {
            Definition::Keyspace(settings) => {
                let replication = option("replication", map(described_replication(settings, ring)));
                let durable_writes =
                    option("durable_writes", constant(ConstantKind::Boolean, !settings.waives_durability));
                KeyspaceText(&keyspace(vec![replication, durable_writes])).to_string()
            }
            Definition::SystemKeyspace => KeyspaceText(&keyspace(Vec::new())).to_string(),
            Definition::Type(ty) => {
                let fields = ty.fields.iter();
                let fields =
                    fields.map(|field| FieldDefinition { name: name(field.name.as_str()), ty: written(&field.ty) });
                TypeText(&CreateType { name: qualified, if_not_exists: false, fields: fields.collect() }).to_string()
            }
            Definition::Table(stored) => {
                let table = definitions::Table::stored(self.keyspace, self.name, stored);
                let id = option("id", constant(ConstantKind::Uuid, Uuid::from_bytes(stored.identity().0)));
                let options = with_internals.then_some(id).into_iter().chain(table_options(stored)).collect();
                let create =
                    CreateTable { options, compact_storage: is_compact(stored), ..stored_table(qualified, &table) };
                if with_internals { with_dropped_columns(&create, stored) } else { TableText(&create).to_string() }
            }
            Definition::Index(on, table, definition) => index(qualified, on, table, definition),
            Definition::View(of, table, called, view) => {
                let shape = Arc::new(table.shape_of_view(called, view));
                let columns = definitions::Table::stored(self.keyspace, self.name, &shape);
                let id = option("id", constant(ConstantKind::Uuid, Uuid::from_bytes(shape.id.0)));
                let options = table_options(&shape).into_iter().filter(|it| it.name.text != "default_time_to_live");
                let create = CreateTable {
                    options: with_internals.then_some(id).into_iter().chain(options).collect(),
                    ..stored_table(qualified, &columns)
                };
                let of = QualifiedName { keyspace: Some(name(self.keyspace)), name: name(of) };
                // `*` would take a static column that was added after the view.
                let has_all =
                    view.definition.selected.is_none() && table.columns.iter().all(|it| it.kind == ColumnKind::Regular);
                let names =
                    Vec::from_iter(columns.columns.iter().map(|column| name(&column.name).to_string())).join(", ");
                materialized_view(&create, if has_all { "*" } else { &names }, &of, &table.where_clause(view))
            }
            Definition::SystemTable(table) => TableText(&system_table(qualified, table)).to_string(),
        };
        match self.obstacle() {
            None => text,
            Some(why) => {
                let lines = why.lines().chain(text.split(['\n', '\r'])).map(|line| format!("-- {line}"));
                lines.collect::<Vec<_>>().join("\n")
            }
        }
    }

    /// The reason why no statement makes this again.
    fn obstacle(&self) -> Option<&'static str> {
        match self.definition {
            Definition::SystemKeyspace | Definition::SystemTable(_) => Some("Computed by each node, and read only."),
            _ if self.keyspace.contains('@') => {
                Some("Another keyspace was created at the same time, and has the name.")
            }
            Definition::Index(table, ..) | Definition::View(table, ..) if table.contains('@') => {
                Some("Its table has lost its name to another.")
            }
            Definition::Table(_) if self.name.contains('@') => {
                Some("Another table was created at the same time, and has the name.")
            }
            Definition::Table(table) if table.kind == TableKind::Causal => {
                Some("A bucket, which CQL only reads. `kula table create` makes one.")
            }
            Definition::Table(table) if table.kind.is_typed() => {
                Some("A typed table, whose values merge. `kula table create --type` makes one.")
            }
            Definition::Keyspace(_)
            | Definition::Type(_)
            | Definition::Table(_)
            | Definition::Index(..)
            | Definition::View(..) => None,
        }
    }
}

fn index(
    QualifiedName { keyspace, name: called }: QualifiedName,
    on: &str,
    table: &Table,
    definition: &IndexDefinition,
) -> String {
    let (on, target) = (QualifiedName { keyspace, name: name(on) }, table.index_target(definition));
    let Some(class) = &definition.class else { return format!("CREATE INDEX {called} ON {on} ({target});") };
    let string = |text: &String| Constant { kind: ConstantKind::String, text: text.clone().into() };
    let options = Vec::from_iter(
        definition.shown_options().iter().map(|(key, value)| format!("{}: {}", string(key), string(value))),
    );
    let options =
        if options.is_empty() { String::new() } else { format!(" WITH OPTIONS = {{{}}}", options.join(", ")) };
    format!("CREATE CUSTOM INDEX {called} ON {on} ({target}) USING {}{options};", string(class))
}

fn materialized_view(view: &CreateTable, selected: &str, table: &QualifiedName, conditions: &str) -> String {
    let options = Vec::from_iter(view.all_options().map(|option| option.to_string())).join("\n    AND ");
    let (name, key) = (&view.name, view.primary_key());
    format!(
        "CREATE MATERIALIZED VIEW {name} AS\n    SELECT {selected}\n    FROM {table}\n    WHERE {conditions}\n    {key}\n WITH {options};"
    )
}

/// The table with its dropped columns, followed by the statements that drop them and add their successors.
fn with_dropped_columns(create: &CreateTable, stored: &Table) -> String {
    let (mut absent, mut alterations) = (Vec::new(), String::new());
    for (called, dropped) in stored.column_drops() {
        let (table, column) = (&create.name, name(called.as_str()));
        let successor = create.columns.iter().find(|it| it.name == column);
        // A key column that has taken the name cannot be dropped.
        if create.partition_key.contains(&column) || create.clustering.contains(&column) {
            continue;
        }
        alterations += &format!("\nALTER TABLE {table} DROP {column} USING TIMESTAMP {};", dropped.at.micros());
        match (successor, dropped.kind) {
            (Some(successor), _) => alterations += &format!("\nALTER TABLE {table} ADD {successor};"),
            (None, ColumnKind::Regular) => absent.push(format!("{column} {}", dropped.ty)),
            (None, ColumnKind::Static) => absent.push(format!("{column} {} static", dropped.ty)),
        }
    }
    format!("{}{alterations}", std::fmt::from_fn(|f| TableText(create).write_with(&absent, f)))
}

fn name(text: &str) -> Name<'_> {
    Name { text: text.into(), at: Offset(0) }
}

fn column<'a>(called: &'a str, ty: &'a Type, is_static: bool) -> ColumnDefinition<'a> {
    ColumnDefinition { name: name(called), ty: written(ty), is_static, mask: None }
}

fn mask(mask: &definitions::ColumnMask) -> syntax::Term<'static> {
    let term = |kind| syntax::Term { at: Offset(0), kind };
    // A constant of this kind is printed as it is.
    let literal =
        |text: String| syntax::TermKind::Constant(Constant { kind: ConstantKind::Integer, text: text.into() });
    let argument = |(ty, value): (&Type, &Option<bytes::Bytes>)| {
        term(literal(
            value.as_ref().and_then(|value| kula_values::to_literal(ty, value).ok()).unwrap_or_else(|| "null".into()),
        ))
    };
    let function = QualifiedName { keyspace: Some(name("system")), name: name(mask.function.name()) };
    let arguments = mask.types.iter().zip(&mask.arguments).map(argument).collect();
    term(syntax::TermKind::Call(Box::new(syntax::Call { function, arguments })))
}

fn stored_table<'a>(qualified: QualifiedName<'a>, table: &'a definitions::Table) -> CreateTable<'a> {
    let names = |columns: &'a [definitions::Column]| columns.iter().map(|column| name(&column.name)).collect();
    // Cassandra's order: among static columns, and among regular ones, those with a cell for each element come last.
    let mut columns: Vec<_> = table.columns.iter().collect();
    columns.sort_by_key(|it| (it.location.rank(), it.ty.is_multi_cell()));
    let orders = table.clustering_key().iter().zip(&table.clustering);
    CreateTable {
        name: qualified,
        if_not_exists: false,
        columns: columns
            .into_iter()
            .map(|it| ColumnDefinition {
                mask: table.position(&it.name).and_then(|position| table.masks.get(&position)).map(mask),
                ..column(&it.name, &it.ty, matches!(it.location, ColumnLocation::Static(_)))
            })
            .collect(),
        partition_key: names(table.partition_key()),
        clustering: names(table.clustering_key()),
        clustering_order: orders
            .map(|(column, key)| ClusteringOrder {
                column: name(&column.name),
                descending: key.order == Order::Descending,
            })
            .collect(),
        compact_storage: false,
        options: Vec::new(),
    }
}

/// The statement that creates a table like this one under another name.
pub(crate) fn table_like<'a>(
    name: QualifiedName<'a>,
    table: &'a definitions::Table,
    stored: &Table,
) -> CreateTable<'a> {
    CreateTable { options: table_options(stored), compact_storage: is_compact(stored), ..stored_table(name, table) }
}

fn system_table<'a>(qualified: QualifiedName<'a>, table: &'a SystemTable) -> CreateTable<'a> {
    let names =
        |role| table.columns.iter().filter(|column| column.role == role).map(|column| name(column.name)).collect();
    CreateTable {
        name: qualified,
        if_not_exists: false,
        columns: table.columns.iter().map(|it| column(it.name, &it.ty, false)).collect(),
        partition_key: names(ColumnRole::PartitionKey),
        clustering: names(ColumnRole::Clustering),
        clustering_order: Vec::new(),
        compact_storage: false,
        options: Vec::new(),
    }
}

/// A type as a statement writes it.
fn written(ty: &Type) -> syntax::Type<'_> {
    let (word, parameters): (&str, Vec<&Type>) = match ty {
        Type::Native(native) => (native.name(), Vec::new()),
        Type::User(user) => (user.name.as_str(), Vec::new()),
        Type::List(element) => ("list", vec![element]),
        Type::Set(element) => ("set", vec![element]),
        Type::Map(key, value) => ("map", vec![key, value]),
        Type::Tuple(fields) => ("tuple", fields.iter().collect()),
        Type::Vector(element, _) => ("vector", vec![element]),
        Type::Frozen(inner) => ("frozen", vec![inner]),
    };
    let named = |word, parameters, dimension| syntax::Type {
        name: TypeName::Name(QualifiedName { keyspace: None, name: name(word) }),
        parameters,
        dimension,
    };
    let dimension = if let Type::Vector(_, dimension) = ty { Some((*dimension).into()) } else { None };
    let plain = named(word, parameters.into_iter().map(written).collect(), dimension);
    // A tuple is always frozen, and Cassandra says so.
    if matches!(ty, Type::Tuple(_)) { named("frozen", vec![plain], None) } else { plain }
}

/// A table's options as `system_schema.tables` has them, and its masks, for `kula table show` and the console.
pub fn outline(table: &Table) -> kula_operator::CqlOutline {
    let options = kula_schema::CQL_OPTIONS.iter().filter_map(|it| Some((it.name, shown_option(table, it)?)));
    let with_own_field = [
        ("comment", format!("'{}'", table.options.comment().replace('\'', "''"))),
        ("default_time_to_live", definitions::default_ttl_seconds(table).to_string()),
    ];
    let masks = table.masks().filter_map(|(column, stored)| {
        let (name, ty) = table.name_and_type(column)?;
        Some((name.as_str().to_owned(), mask(&definitions::ColumnMask::of(stored, ty)).to_string()))
    });
    let compact = is_compact(table).then(|| ("compact_storage", "true".into()));
    kula_operator::CqlOutline {
        cql_options: options.chain(with_own_field).chain(compact).collect(),
        masks: masks.collect(),
    }
}

/// The options as Cassandra 5 takes them. One that it refuses has no effect in Kula, and is printed as its default.
fn table_options(table: &Table) -> Vec<TableOption<'static>> {
    let shown = |name| CqlOption::named(name).and_then(|option| Some((option, shown_option(table, option)?)));
    let entries = |name| shown(name).map(|(option, literal)| map_entries(option, &literal)).unwrap_or_default();
    let (compaction, window) = portable_compaction(entries("compaction"), table.settings());
    let mut extensions = entries("extensions");
    extensions.extend(window.map(|window| (EXTENSION_WINDOW.into(), window.to_string())));
    extensions
        .extend(table.options.ignores_request_timestamps().then(|| (EXTENSION_TIMESTAMPS.into(), "server".into())));
    let audit = Some(table.options.audit()).filter(|level| *level != kula_schema::Audit::None);
    extensions.extend(audit.map(|level| (EXTENSION_AUDIT.into(), level.to_string())));
    let (mut compressor, refused) = (entries("compression"), refused_entries("compression", &entries("compression")));
    compressor.retain(|key, _| !refused.contains_key(key));
    let compressor = compression(compressor.clone()).map_or(compressor, |filled| filled.entries);

    let value = |name| match name {
        "comment" => Some(constant(ConstantKind::String, table.options.comment())),
        "default_time_to_live" => Some(constant(ConstantKind::Integer, definitions::default_ttl_seconds(table))),
        "compaction" => Some(map(compaction.clone())),
        "compression" => Some(map(compressor.clone())),
        "extensions" => Some(map(extensions.clone())),
        _ => option_value(CqlOption::named(name)?, shown(name).map(|(_, literal)| literal)),
    };
    let given = Vec::from_iter(PRINTED_OPTIONS.into_iter().filter_map(|name| Some(option(name, value(name)?))));
    let taken = |it: &TableOption<'static>| match CqlOption::named(&it.name.text) {
        Some(known) if !problems(it, &given).is_empty() => {
            Some(option(known.name, option_value(known, known.default.map(String::from))?))
        }
        _ => Some(it.clone()),
    };
    given.iter().filter_map(taken).collect()
}

fn option_value(option: &CqlOption, literal: Option<String>) -> Option<OptionValue<'static>> {
    // The options that are null until they are set are printed with the value that null stands for.
    let literal = literal.unwrap_or_else(|| match option.name {
        "cdc" => "false".into(),
        "memtable" => "'default'".into(),
        _ => "true".into(),
    });
    Some(match option.ty() {
        Type::Native(Native::Boolean) => constant(ConstantKind::Boolean, literal),
        Type::Native(Native::Int) => constant(ConstantKind::Integer, literal),
        Type::Native(Native::Double) => constant(ConstantKind::Float, literal),
        ty @ Type::Native(_) => {
            constant(ConstantKind::String, String::from_utf8(from_literal(&ty, &literal).ok()?).ok()?)
        }
        _ => map(map_entries(option, &literal)),
    })
}

fn option(called: &'static str, value: OptionValue<'static>) -> TableOption<'static> {
    TableOption { name: name(called), value }
}

fn constant(kind: ConstantKind, text: impl ToString) -> OptionValue<'static> {
    OptionValue::Constant(Constant { kind, text: text.to_string().into() }, Offset(0))
}

fn map(entries: BTreeMap<String, String>) -> OptionValue<'static> {
    let string = |text: String| Constant { kind: ConstantKind::String, text: text.into() };
    let entry = |(key, value)| OptionEntry { key: string(key), value: string(value), at: Offset(0) };
    OptionValue::Map(entries.into_iter().map(entry).collect(), Offset(0))
}
