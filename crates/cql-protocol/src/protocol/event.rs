//! Events, which a server sends unasked to connections that registered for them, and changes of the schema, which are
//! results too.

use super::{
    reader::{BodyError, Reader},
    writer::{put_address, put_count, put_length, put_string},
};
use bytes::BytesMut;
use std::net::SocketAddr;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Topology { change: TopologyChange, node: SocketAddr },
    Status { change: StatusChange, node: SocketAddr },
    Schema(SchemaChange),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    Topology,
    Status,
    Schema,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopologyChange {
    NewNode,
    RemovedNode,
    /// The node has other tokens.
    MovedNode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusChange {
    Up,
    Down,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaChange {
    pub kind: SchemaChangeKind,
    pub keyspace: String,
    pub target: SchemaTarget,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaChangeKind {
    Created,
    Updated,
    Dropped,
}

/// The object that has changed in the keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemaTarget {
    Keyspace,
    Table(String),
    Type(String),
}

/// Pairs a value with the word that stands for it.
type Words<T, const N: usize> = [(T, &'static str); N];

const KINDS: Words<EventKind, 3> = [
    (EventKind::Topology, "TOPOLOGY_CHANGE"),
    (EventKind::Status, "STATUS_CHANGE"),
    (EventKind::Schema, "SCHEMA_CHANGE"),
];
const TOPOLOGY_CHANGES: Words<TopologyChange, 3> = [
    (TopologyChange::NewNode, "NEW_NODE"),
    (TopologyChange::RemovedNode, "REMOVED_NODE"),
    (TopologyChange::MovedNode, "MOVED_NODE"),
];
const STATUS_CHANGES: Words<StatusChange, 2> = [(StatusChange::Up, "UP"), (StatusChange::Down, "DOWN")];
const SCHEMA_CHANGES: Words<SchemaChangeKind, 3> = [
    (SchemaChangeKind::Created, "CREATED"),
    (SchemaChangeKind::Updated, "UPDATED"),
    (SchemaChangeKind::Dropped, "DROPPED"),
];

fn put_word<T: PartialEq, const N: usize>(out: &mut BytesMut, words: &Words<T, N>, value: &T) {
    let Some((_, word)) = words.iter().find(|(known, _)| known == value) else {
        unreachable!("every value has a word")
    };
    put_string(out, word);
}

fn read_word<T: Copy, const N: usize>(
    reader: &mut Reader,
    words: &Words<T, N>,
    what: &'static str,
) -> Result<T, BodyError> {
    let word = reader.string(what)?;
    let known = words.iter().find(|(_, known)| word == known);
    known.map(|(value, _)| *value).ok_or_else(|| BodyError::UnknownName { what, name: word.into() })
}

/// A set of kinds of events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventKinds(u8);

impl EventKinds {
    pub fn contains(self, kind: EventKind) -> bool {
        self.0 & 1 << kind as u8 != 0
    }

    #[must_use]
    pub fn with(self, kind: EventKind) -> Self {
        EventKinds(self.0 | 1 << kind as u8)
    }

    #[must_use]
    pub fn union(self, other: Self) -> Self {
        EventKinds(self.0 | other.0)
    }

    pub(super) fn read(reader: &mut Reader) -> Result<Self, BodyError> {
        let kinds = reader.list("kinds of events", |reader| read_word(reader, &KINDS, "kind of event"))?;
        Ok(kinds.into_iter().fold(EventKinds::default(), EventKinds::with))
    }

    pub(super) fn put(self, out: &mut BytesMut) {
        let kinds = KINDS.iter().filter(|(kind, _)| self.contains(*kind));
        put_count(out, kinds.clone().count());
        kinds.for_each(|(_, word)| put_string(out, word));
    }
}

impl FromIterator<EventKind> for EventKinds {
    fn from_iter<T: IntoIterator<Item = EventKind>>(kinds: T) -> Self {
        kinds.into_iter().fold(EventKinds::default(), EventKinds::with)
    }
}

impl Event {
    pub fn kind(&self) -> EventKind {
        match self {
            Event::Topology { .. } => EventKind::Topology,
            Event::Status { .. } => EventKind::Status,
            Event::Schema(_) => EventKind::Schema,
        }
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        put_word(out, &KINDS, &self.kind());
        match self {
            Event::Topology { change, node } => {
                put_word(out, &TOPOLOGY_CHANGES, change);
                put_node(out, *node);
            }
            Event::Status { change, node } => {
                put_word(out, &STATUS_CHANGES, change);
                put_node(out, *node);
            }
            Event::Schema(change) => change.put(out),
        }
    }

    pub(super) fn read(reader: &mut Reader) -> Result<Self, BodyError> {
        Ok(match read_word(reader, &KINDS, "kind of event")? {
            EventKind::Topology => Event::Topology {
                change: read_word(reader, &TOPOLOGY_CHANGES, "change of the topology")?,
                node: read_node(reader)?,
            },
            EventKind::Status => {
                Event::Status { change: read_word(reader, &STATUS_CHANGES, "status")?, node: read_node(reader)? }
            }
            EventKind::Schema => Event::Schema(SchemaChange::read(reader)?),
        })
    }
}

/// `[inet]`: an address and a port of 32 bits.
fn put_node(out: &mut BytesMut, node: SocketAddr) {
    put_address(out, node.ip());
    put_length(out, node.port().into());
}

fn read_node(reader: &mut Reader) -> Result<SocketAddr, BodyError> {
    let address = reader.address("address of a node")?;
    let port = reader.i32("port of a node")?;
    let port = u16::try_from(port).map_err(|_| BodyError::Unknown { what: "port", code: port.into() })?;
    Ok(SocketAddr::new(address, port))
}

impl SchemaChange {
    pub(super) fn put(&self, out: &mut BytesMut) {
        put_word(out, &SCHEMA_CHANGES, &self.kind);
        let (target, name) = match &self.target {
            SchemaTarget::Keyspace => ("KEYSPACE", None),
            SchemaTarget::Table(name) => ("TABLE", Some(name)),
            SchemaTarget::Type(name) => ("TYPE", Some(name)),
        };
        put_string(out, target);
        put_string(out, &self.keyspace);
        if let Some(name) = name {
            put_string(out, name);
        }
    }

    pub(super) fn read(reader: &mut Reader) -> Result<Self, BodyError> {
        let kind = read_word(reader, &SCHEMA_CHANGES, "change of the schema")?;
        let target = reader.string("target of a change")?;
        let keyspace = reader.string("keyspace")?.into();
        let target = match target.as_ref() {
            "KEYSPACE" => SchemaTarget::Keyspace,
            "TABLE" => SchemaTarget::Table(reader.string("table")?.into()),
            "TYPE" => SchemaTarget::Type(reader.string("name of a type")?.into()),
            name => return Err(BodyError::UnknownName { what: "target of a change", name: name.into() }),
        };
        Ok(SchemaChange { kind, keyspace, target })
    }
}
