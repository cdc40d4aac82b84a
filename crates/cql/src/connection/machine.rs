//! The state machine of a connection. Pure.
//!
//! A client may ask for the options, then starts with a version and a compression, and from then on sends statements.
//! No client is asked for a password, so a client that has one is let in too.

use super::service::Session;
use crate::protocol::{
    Compression, Decoded, Envelope, ErrorKind, EventKinds, Framing, FramingError, Message, QueryResult, Request,
    Response, StatementRequest, Version,
};
use crate::system::CQL_VERSION;
use bytestring::ByteString;

#[derive(Debug, PartialEq, Eq)]
pub enum Reaction {
    Respond(Response),
    /// Answer READY; later messages travel in this framing.
    Start(Framing),
    /// Answer READY, and send these events from now on.
    Register(EventKinds),
    Serve(StatementRequest),
    /// Respond, and end the connection.
    Part(Response),
}

enum State {
    New,
    Started,
    /// There are too many connections. The first message is answered with this text.
    Refusing(String),
}

pub struct Machine {
    state: State,
    session: Session,
}

impl Machine {
    /// `refusal` says why the connection is refused, if it is.
    pub fn new(session: Session, refusal: Option<String>) -> Self {
        Machine { state: refusal.map_or(State::New, State::Refusing), session }
    }

    pub fn session(&self) -> &Session {
        &self.session
    }

    pub fn is_started(&self) -> bool {
        matches!(self.state, State::Started)
    }

    /// The next message, with the stream on which it is answered.
    pub fn hear(&mut self, decoded: Decoded) -> (i16, Reaction) {
        let (version, stream) = match &decoded {
            Decoded::Envelope(Envelope { version, stream, .. }) | Decoded::Unreadable { version, stream, .. } => {
                (*version, *stream)
            }
        };
        if !self.is_started() {
            self.session.version = version;
        }
        (stream, self.react(decoded, version))
    }

    fn react(&mut self, decoded: Decoded, version: Version) -> Reaction {
        if let State::Refusing(why) = &self.state {
            return Reaction::Part(Response::error(ErrorKind::Overloaded, why.as_str()));
        }
        if version != self.session.version {
            let text = format!("the connection began with version {} of the protocol", self.session.version.number());
            return protocol_error(text);
        }
        let request = match decoded {
            Decoded::Envelope(envelope) => Request::read(envelope),
            Decoded::Unreadable { error, .. } => Err(error),
        };
        match request {
            Ok(Request::Options) => Reaction::Respond(Message::Supported(supported()).into()),
            Ok(Request::Startup(_)) if self.is_started() => protocol_error("the connection has started already"),
            Ok(Request::Startup(options)) => self.start(&options),
            Ok(Request::Register(_) | Request::Statement(_)) if !self.is_started() => {
                protocol_error("a connection begins with STARTUP")
            }
            Ok(Request::AuthResponse(_)) => protocol_error("this node has not asked for a login"),
            Ok(Request::Register(kinds)) => Reaction::Register(kinds),
            Ok(Request::Statement(request)) => Reaction::Serve(request),
            Err(error) => protocol_error(error.to_string()),
        }
    }

    fn start(&mut self, options: &[(ByteString, ByteString)]) -> Reaction {
        let option = |name: &str| options.iter().find(|(key, _)| *key == *name).map_or("", |(_, value)| value);
        let version = self.session.version;
        let compression = match option("COMPRESSION") {
            "" => None,
            name => match Compression::of_name(name).filter(|known| known.is_spoken_in(version)) {
                Some(compression) => Some(compression),
                None => {
                    let text =
                        format!("version {} has no compression {name:?}; it has {}", version.number(), known(version));
                    return protocol_error(text);
                }
            },
        };
        self.session.driver = [option("DRIVER_NAME"), option("DRIVER_VERSION")].join(" ").trim().to_owned();
        self.state = State::Started;
        Reaction::Start(Framing::agreed(version, compression))
    }

    /// Takes note of an answer before it is sent.
    pub fn answered(&mut self, response: &Response) {
        if let Message::Result(QueryResult::KeyspaceSet(keyspace)) = &response.message {
            self.session.keyspace = Some(keyspace.as_str().into());
        }
    }

    /// The last words on a stream that makes no sense, with the number of the request that they answer.
    pub fn fail(&self, error: &FramingError) -> (i16, Response) {
        let stream = match error {
            // A client of a later version can read version 5, and looks into it for those that are spoken.
            FramingError::Version { stream, .. } | FramingError::Direction { stream } => *stream,
            FramingError::Segment(_) | FramingError::Boundary => 0,
        };
        (stream, Response::error(ErrorKind::Protocol, error.to_string()))
    }
}

fn protocol_error(text: impl Into<String>) -> Reaction {
    Reaction::Respond(Response::error(ErrorKind::Protocol, text))
}

fn known(version: Version) -> String {
    let known = Compression::ALL.into_iter().filter(|compression| compression.is_spoken_in(version));
    known.map(Compression::name).collect::<Vec<_>>().join(" and ")
}

fn supported() -> Vec<(String, Vec<String>)> {
    vec![
        ("PROTOCOL_VERSIONS".into(), Version::ALL.map(|version| version.to_string()).into()),
        ("COMPRESSION".into(), Compression::ALL.map(|compression| compression.name().into()).into()),
        ("CQL_VERSION".into(), vec![CQL_VERSION.into()]),
    ]
}
