//! `DESCRIBE`: the cluster, lists of names, and the statements that make keyspaces, types and tables again. The rows
//! are those of Cassandra 5, which `cqlsh` only prints. Pure.

mod layout;
mod statements;
#[cfg(test)]
mod tests;

pub use layout::{KeyspaceText, TableText, TypeText};
pub use statements::outline;

use crate::{
    define::in_order_of_use,
    protocol::Column,
    refusal::{Reason, Refusal},
    scope::Scope,
    syntax::{Describe, Described, QualifiedName},
    system::{ClusterView, SystemRow, system_tables},
};
use bytes::Bytes;
use kula_operator::SYSTEM_KEYSPACES;
use kula_placement::{KeyspaceSettings, Partitioner};
use kula_values::{Quoted, Type, assemble};
use statements::Element;
pub(crate) use statements::table_like;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A `DESCRIBE` whose names are resolved when its rows are made.
#[derive(Clone, Debug)]
pub struct Plan {
    pub columns: Arc<[Column]>,
    subject: Subject,
    /// The keyspace that the statement names, or else the one in use.
    keyspace: Option<String>,
    with_internals: bool,
}

#[derive(Clone, Debug)]
enum Subject {
    Cluster,
    /// The names of all of a kind.
    Names(Kind),
    Schema {
        with_system: bool,
    },
    Keyspace {
        with_contents: bool,
    },
    One(Kind, String),
    /// A keyspace of this name, or else a table.
    Any(String),
    /// `DESCRIBE keyspace.name`.
    TableOrIndex(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Keyspace,
    Type,
    Table,
    Index,
    View,
    /// Functions or aggregates, of which there are none.
    Absent(&'static str),
}

impl Kind {
    fn word(self) -> &'static str {
        match self {
            Kind::Keyspace => "keyspace",
            Kind::Type => "type",
            Kind::Table => "table",
            Kind::Index => "index",
            Kind::View => "materialized_view",
            Kind::Absent(word) => word,
        }
    }
}

/// The plan of a `DESCRIBE`. Refuses a name that needs a keyspace in use if there is none.
pub fn prepare(describe: &Describe, scope: Scope) -> Result<Plan, Refusal> {
    let mut keyspace = scope.keyspace.map(str::to_owned);
    let mut one = |kind, QualifiedName { keyspace: stated, name }: &QualifiedName| {
        keyspace = stated.as_ref().map(|stated| stated.text.to_string()).or(keyspace.take());
        match keyspace {
            Some(_) => Ok(Subject::One(kind, name.text.to_string())),
            None => Err(Refusal::at(name.at, Reason::NoKeyspace { name: name.text.to_string() })),
        }
    };
    let subject = match &describe.what {
        Described::Cluster => Subject::Cluster,
        Described::Schema { full } => Subject::Schema { with_system: *full },
        Described::Keyspaces => Subject::Names(Kind::Keyspace),
        Described::Tables => Subject::Names(Kind::Table),
        Described::Types => Subject::Names(Kind::Type),
        Described::Functions => Subject::Names(Kind::Absent("function")),
        Described::Aggregates => Subject::Names(Kind::Absent("aggregate")),
        Described::Any(QualifiedName { keyspace: None, name }) => Subject::Any(name.text.to_string()),
        Described::Any(name) => one(Kind::Table, name).map(|_| Subject::TableOrIndex(name.name.text.to_string()))?,
        Described::Table(name) => one(Kind::Table, name)?,
        Described::Type(name) => one(Kind::Type, name)?,
        Described::Index(name) => one(Kind::Index, name)?,
        Described::MaterializedView(name) => one(Kind::View, name)?,
        Described::Function(name) => one(Kind::Absent("function"), name)?,
        Described::Aggregate(name) => one(Kind::Absent("aggregate"), name)?,
        Described::Keyspace { name, only } => {
            keyspace = name.as_ref().map(|name| name.text.to_string()).or(keyspace);
            if keyspace.is_none() {
                return Err(Reason::rule("DESCRIBE KEYSPACE", "needs a name while no keyspace is in use").into());
            }
            Subject::Keyspace { with_contents: !only }
        }
    };
    let columns = columns(&subject, keyspace.as_deref());
    Ok(Plan { columns, subject, keyspace, with_internals: describe.with_internals })
}

fn columns(subject: &Subject, keyspace: Option<&str>) -> Arc<[Column]> {
    let names: &[&str] = match subject {
        Subject::Cluster if keyspace.is_some_and(|keyspace| !is_system(keyspace)) => {
            &["cluster", "partitioner", "snitch", "range_ownership"]
        }
        Subject::Cluster => &["cluster", "partitioner", "snitch"],
        Subject::Names(_) => &["keyspace_name", "type", "name"],
        _ => &["keyspace_name", "type", "name", "create_statement"],
    };
    let column = |name: &&str| Column {
        keyspace: "system".into(),
        table: "describe".into(),
        name: name.to_string(),
        ty: if *name == "range_ownership" { ownership_type() } else { Type::TEXT },
    };
    names.iter().map(column).collect()
}

fn addresses_type() -> Type {
    Type::List(Arc::new(Type::TEXT)).freeze()
}

/// The addresses of the replicas, by the last token of each range.
fn ownership_type() -> Type {
    Type::Map(Arc::new(Type::TEXT), Arc::new(addresses_type()))
}

fn is_system(keyspace: &str) -> bool {
    system_tables().iter().any(|table| table.keyspace == keyspace)
}

fn text(text: impl Into<String>) -> Option<Bytes> {
    Some(text.into().into())
}

impl Plan {
    /// All rows of the answer, with a value for each of `columns`. Refuses a name that does not exist.
    pub fn rows(&self, view: &ClusterView) -> Result<Vec<SystemRow>, Refusal> {
        let everything = || keyspace_names(view).into_iter().flat_map(|name| elements(view, name).unwrap_or_default());
        let in_keyspace =
            || self.keyspace.as_deref().map_or_else(|| Ok(everything().collect()), |name| elements(view, name));
        let table_or_index = |name: &str| {
            find(in_keyspace()?, Kind::Table, name)
                .or_else(|error| find(in_keyspace()?, Kind::Index, name).map_err(|_| error))
                .or_else(|error| find(in_keyspace()?, Kind::View, name).map_err(|_| error))
        };
        let found: Vec<Element> = match &self.subject {
            Subject::Cluster => return Ok(vec![self.cluster(view)?]),
            Subject::Names(kind) => {
                let mut all = if *kind == Kind::Keyspace { everything().collect() } else { in_keyspace()? };
                all.retain(|element| element.kind() == *kind);
                all.sort_by_cached_key(|element| (element.keyspace.to_lowercase(), element.name.to_lowercase()));
                all
            }
            Subject::Schema { with_system } => {
                everything().filter(|element| *with_system || !SYSTEM_KEYSPACES.contains(&element.keyspace)).collect()
            }
            Subject::Keyspace { with_contents } => {
                let wanted = |element: &Element| *with_contents || element.kind() == Kind::Keyspace;
                in_keyspace()?.into_iter().filter(wanted).collect()
            }
            Subject::One(kind, name) => find(in_keyspace()?, *kind, name)?,
            Subject::TableOrIndex(name) => table_or_index(name)?,
            Subject::Any(name) => match elements(view, name) {
                Err(_) if self.keyspace.is_some() => table_or_index(name)?,
                keyspace => keyspace?,
            },
        };
        Ok(found.iter().map(|element| self.row(element, view)).collect())
    }

    fn row(&self, element: &Element, view: &ClusterView) -> SystemRow {
        let quoted = |name| text(Quoted(name).to_string());
        let mut values = vec![quoted(element.keyspace), text(element.kind().word()), quoted(element.name)];
        if !matches!(self.subject, Subject::Names(_)) {
            values.push(text(element.statement(view.ring, self.with_internals)));
        }
        SystemRow(values)
    }

    fn cluster(&self, view: &ClusterView) -> Result<SystemRow, Reason> {
        let partitioner = match view.ring.partitioner {
            Partitioner::Murmur3 => "Murmur3Partitioner",
            Partitioner::Md5 => "kula.Md5Partitioner",
        };
        // Each node's configuration names its data centre and rack, as with this snitch of Cassandra.
        let mut values = vec![text(&view.ring.name), text(partitioner), text("GossipingPropertyFileSnitch")];
        if let Some(keyspace) = self.keyspace.as_deref().filter(|keyspace| !is_system(keyspace)) {
            let ownership = range_ownership(view, settings(view, keyspace).ok_or_else(|| no_keyspace(view, keyspace))?);
            values.push(ownership.map(Bytes::from));
        }
        Ok(SystemRow(values))
    }
}

fn range_ownership(view: &ClusterView, settings: &KeyspaceSettings) -> Option<Vec<u8>> {
    let ring = view.ring;
    let address = |node| view.addresses.get(&node).map_or_else(|| ring.name_of(node), |at| at.peer.ip().to_string());
    let mut ranges = BTreeMap::new();
    for partition in 0..ring.partitions {
        let token = ring.range_in(0, partition).through;
        let owners = ring.preference_list(settings, token).owners;
        let addresses: Vec<_> = owners.into_iter().map(address).map(Some).collect();
        ranges.insert(token.to_string().into_bytes(), assemble(&addresses_type(), addresses).ok()?);
    }
    assemble(&ownership_type(), ranges.into_iter().flat_map(<[Vec<u8>; 2]>::from).map(Some)).ok()
}

/// The replication of a keyspace; None also if it has not arrived at this node yet.
fn settings<'a>(view: &ClusterView<'a>, keyspace: &str) -> Option<&'a KeyspaceSettings> {
    view.ring.settings(&view.schema.keyspace(keyspace)?.name)
}

fn keyspace_names<'a>(view: &ClusterView<'a>) -> BTreeSet<&'a str> {
    view.schema.keyspaces().map(|(name, _)| name).chain(system_tables().iter().map(|table| table.keyspace)).collect()
}

fn no_keyspace(view: &ClusterView, name: &str) -> Reason {
    Reason::unknown("keyspace", name, keyspace_names(view).into_iter().filter(|known| *known != name))
}

/// A keyspace, its types, tables, indexes and views, in an order in which they can be created.
fn elements<'a>(view: &ClusterView<'a>, keyspace: &'a str) -> Result<Vec<Element<'a>>, Reason> {
    use statements::Definition;
    let element = |name, definition| Element { keyspace, name, definition };
    if is_system(keyspace) {
        let tables = system_tables().iter().filter(|table| table.keyspace == keyspace);
        let tables = tables.map(|table| element(table.name, Definition::SystemTable(table)));
        return Ok([element(keyspace, Definition::SystemKeyspace)].into_iter().chain(tables).collect());
    }
    let settings = settings(view, keyspace).ok_or_else(|| no_keyspace(view, keyspace))?;
    let mut elements = vec![element(keyspace, Definition::Keyspace(settings))];
    let types = in_order_of_use(view.schema.types_of(keyspace)).into_iter();
    elements.extend(types.map(|ty| element(ty.name.as_str(), Definition::Type(ty))));
    for (name, table) in view.schema.tables_of(keyspace) {
        elements.push(element(name, Definition::Table(table)));
        elements.extend(table.indexes().map(|(index, it)| element(index.as_str(), Definition::Index(name, table, it))));
        elements
            .extend(table.views().map(|(view, it)| element(view.as_str(), Definition::View(name, table, view, it))));
    }
    Ok(elements)
}

/// The element of this name. A table is followed by its indexes and views.
fn find<'a>(elements: Vec<Element<'a>>, kind: Kind, name: &str) -> Result<Vec<Element<'a>>, Reason> {
    let of_kind = || elements.iter().filter(|element| element.kind() == kind);
    let unknown = || Reason::unknown(kind.word(), name, of_kind().map(|element| element.name));
    let at = elements.iter().position(|element| element.kind() == kind && element.name == name).ok_or_else(unknown)?;
    let indexes = elements[at + 1..]
        .iter()
        .take_while(|next| kind == Kind::Table && matches!(next.kind(), Kind::Index | Kind::View));
    Ok([&elements[at]].into_iter().chain(indexes).copied().collect())
}
