//! The kinds, lanes and services of frames, and the trait of all messages.

use serde::{Serialize, de::DeserializeOwned};

/// Oldest supported version of the protocol. Peers use the highest version that both support; `link::Hello` has the
/// range.
pub const PROTOCOL_MIN: u8 = 2;
/// The newest version has the messages of the one before, and tells a node of this release from one of the last.
pub const PROTOCOL_MAX: u8 = 3;

/// The priority of a frame: each lane is a queue of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Heartbeats, gossip and the ring. Never waits for another lane.
    Urgent,
    /// Requests that a client waits for.
    Request,
    /// Background transfers: hints and streams.
    Bulk,
}

/// The kind of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// Expects a `Response` or a `Fault` with the same request id.
    Request,
    /// The body is the verb's `Answer`.
    Response,
    /// Expects no answer.
    OneWay,
    /// In place of a response; the body is a `link::Fault`.
    Fault,
    /// Leading bytes of an answer that does not fit a frame. Its last bytes come as the `Response`.
    Part,
}

/// The crate that handles a verb: the high byte of the verb's code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Service {
    /// Handled by transport itself.
    Link,
    Gossip,
    Ring,
    Catalog,
    Replica,
    Handoff,
    Status,
    Streaming,
    Backup,
    Repair,
    Access,
    Paxos,
    /// The verbs of clients, which `rpc` handles. No session of a peer serves them.
    Client,
    /// An actor that was added to the nodes of a cluster, by the number that its crate chose: `ADDED_MIN` or above.
    Added(u8),
}

/// A message between nodes. Its encoding never changes (golden bytes in `testdata/`): a changed message is a new verb
/// with a new code.
pub trait Verb: Serialize + DeserializeOwned {
    /// Unique code. The high byte names the crate.
    const CODE: u16;
    /// Name in metrics and logs.
    const NAME: &'static str;
    const LANE: Lane;
    /// `()` for a one-way message.
    type Answer: Serialize + DeserializeOwned;
    /// The crate that handles it.
    const SERVICE: Service = match Service::of(Self::CODE) {
        Some(service) => service,
        None => panic!("the high byte of a verb's code names its service"),
    };
}

impl Lane {
    pub const ALL: [Lane; 3] = [Lane::Urgent, Lane::Request, Lane::Bulk];

    pub(crate) const fn code(self) -> u8 {
        match self {
            Lane::Urgent => 0,
            Lane::Request => 1,
            Lane::Bulk => 2,
        }
    }

    pub(crate) const fn of(code: u8) -> Option<Lane> {
        match code {
            0 => Some(Lane::Urgent),
            1 => Some(Lane::Request),
            2 => Some(Lane::Bulk),
            _ => None,
        }
    }

    pub const fn name(self) -> &'static str {
        match self {
            Lane::Urgent => "urgent",
            Lane::Request => "request",
            Lane::Bulk => "bulk",
        }
    }
}

impl Kind {
    pub(crate) const fn code(self) -> u8 {
        match self {
            Kind::Request => 0,
            Kind::Response => 1,
            Kind::OneWay => 2,
            Kind::Fault => 3,
            Kind::Part => 4,
        }
    }

    pub(crate) const fn of(code: u8) -> Option<Kind> {
        match code {
            0 => Some(Kind::Request),
            1 => Some(Kind::Response),
            2 => Some(Kind::OneWay),
            3 => Some(Kind::Fault),
            4 => Some(Kind::Part),
            _ => None,
        }
    }
}

impl Service {
    /// The lowest number of an added actor.
    pub const ADDED_MIN: u8 = 0x80;

    /// The change feed. `Service` can gain no variant, so later services take numbers that added actors cannot choose.
    pub const FEED: Service = Service::Added(16);
    /// The settings that operators change while nodes run.
    pub const SETTINGS: Service = Service::Added(17);

    /// The code of an added actor's verb. `number` identifies the actor, and `verb` counts that actor's verbs.
    pub const fn added_code(number: u8, verb: u8) -> u16 {
        assert!(number >= Service::ADDED_MIN, "lower numbers are taken");
        u16::from_be_bytes([number, verb])
    }

    /// The crate that a verb's code names; `None` for a verb of a later version.
    pub const fn of(verb: u16) -> Option<Service> {
        let [service, _] = verb.to_be_bytes();
        match service {
            1 => Some(Service::Link),
            2 => Some(Service::Gossip),
            3 => Some(Service::Ring),
            4 => Some(Service::Catalog),
            5 => Some(Service::Replica),
            6 => Some(Service::Handoff),
            7 => Some(Service::Status),
            8 => Some(Service::Streaming),
            9 => Some(Service::Repair),
            10 => Some(Service::Access),
            13 => Some(Service::Backup),
            14 => Some(Service::Client),
            15 => Some(Service::Paxos),
            16 => Some(Service::FEED),
            17 => Some(Service::SETTINGS),
            number @ Service::ADDED_MIN.. => Some(Service::Added(number)),
            _ => None,
        }
    }

    pub const fn name(self) -> &'static str {
        match self {
            Service::Link => "link",
            Service::Gossip => "gossip",
            Service::Ring => "ring",
            Service::Catalog => "catalog",
            Service::Replica => "replica",
            Service::Handoff => "handoff",
            Service::Status => "status",
            Service::Streaming => "streaming",
            Service::Backup => "backup",
            Service::Repair => "repair",
            Service::Access => "access",
            Service::Paxos => "paxos",
            Service::Client => "client",
            Service::Added(_) => "added",
        }
    }
}
