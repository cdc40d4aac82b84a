//! The state machine of a connection. Pure.
//!
//! A client may ask for the options, then starts with a version and a compression, and from then on sends statements.
//! At a node with roles it logs in between, unless its certificate names a role.

use super::{limits::STARTUP_MESSAGES_MAX, service::Session};
use crate::protocol::{
    Compression, Decoded, Envelope, ErrorKind, EventKinds, Framing, FramingError, Message, QueryResult, Request,
    Response, StatementRequest, Version,
};
use crate::system::CQL_VERSION;
use bytes::Bytes;
use bytestring::ByteString;
use kula_types::Secret;

/// The class by whose name drivers know that a role and a password are asked for.
const AUTHENTICATOR: &str = "org.apache.cassandra.auth.PasswordAuthenticator";

/// Two names, a password and their separators. A token waits for its check outside of the connection's memory budget.
const LOGIN_TOKEN_BYTES_MAX: usize =
    2 * kula_access::limits::NAME_BYTES_MAX + kula_access::limits::PASSWORD_BYTES_MAX + 2;

#[derive(Debug, PartialEq, Eq)]
pub enum Reaction {
    Respond(Response),
    /// Answer READY or AUTHENTICATE; later messages travel in this framing.
    Start(Framing),
    /// Answer READY, and send these events from now on.
    Register(EventKinds),
    /// Check this token of a login.
    LogIn(Secret<Bytes>),
    Serve(StatementRequest),
    /// Respond, and end the connection.
    Part(Response),
}

enum State {
    New,
    /// AUTHENTICATE was sent. `is_checking` while a token has no answer yet.
    LoggingIn {
        is_checking: bool,
    },
    Ready,
}

pub struct Machine {
    state: State,
    session: Session,
    /// Messages that arrived before the connection was ready.
    startup_messages: u32,
}

impl Machine {
    pub fn new(session: Session) -> Self {
        Machine { state: State::New, session, startup_messages: 0 }
    }

    pub fn session(&self) -> &Session {
        &self.session
    }

    fn is_started(&self) -> bool {
        matches!(self.state, State::LoggingIn { .. } | State::Ready)
    }

    /// Whether the client may send statements.
    pub fn is_ready(&self) -> bool {
        matches!(self.state, State::Ready)
    }

    /// The answer to STARTUP for a client that must send a password.
    pub fn ask_for_password(&mut self) -> Message {
        self.state = State::LoggingIn { is_checking: false };
        Message::Authenticate(AUTHENTICATOR.into())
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
        self.startup_messages += u32::from(!self.is_ready());
        if self.startup_messages > STARTUP_MESSAGES_MAX {
            let text = format!("a connection starts and logs in within {STARTUP_MESSAGES_MAX} messages");
            return Reaction::Part(Response::error(ErrorKind::Protocol, text));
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
            Ok(Request::Register(_) | Request::Statement(_)) if !self.is_ready() => {
                protocol_error("the connection has not logged in yet")
            }
            Ok(Request::AuthResponse(Some(token))) if token.expose().len() > LOGIN_TOKEN_BYTES_MAX => {
                Reaction::Part(Response::error(ErrorKind::BadCredentials, "no role and password are that long"))
            }
            Ok(Request::AuthResponse(token)) if matches!(self.state, State::LoggingIn { is_checking: false }) => {
                self.state = State::LoggingIn { is_checking: true };
                Reaction::LogIn(token.unwrap_or_default())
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
        let kept = |text: &str| text.chars().take(super::limits::OPTION_CHARS_MAX).collect();
        let options = options.iter().take(super::limits::OPTIONS_KEPT_MAX);
        self.session.options = options.map(|(name, value)| (kept(name), kept(value))).collect();
        self.state = State::Ready;
        Reaction::Start(Framing::agreed(version, compression))
    }

    /// Whether the connection must end without this answer. Drivers take any error in answer to their password for a refusal of
    /// it, and the Python driver then never tries the node again. A closed connection makes all drivers try again.
    pub fn withholds(&self, response: &Response) -> bool {
        matches!(self.state, State::LoggingIn { is_checking: true })
            && matches!(&response.message, Message::Error(error) if error.kind != ErrorKind::BadCredentials)
            && !self.session.is_of_kula()
    }

    /// Takes note of an answer before it is sent.
    pub fn answered(&mut self, response: &Response) {
        if matches!(self.state, State::LoggingIn { .. }) {
            let is_accepted = response.message == Message::AuthSuccess;
            self.state = if is_accepted { State::Ready } else { State::LoggingIn { is_checking: false } };
        }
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
        ("PROTOCOL_VERSIONS".into(), Version::SPOKEN.map(|version| version.to_string()).into()),
        ("COMPRESSION".into(), Compression::ALL.map(|compression| compression.name().into()).into()),
        ("CQL_VERSION".into(), vec![CQL_VERSION.into()]),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::{EnvelopeDecoder, EnvelopeEncoder, Operation};

    fn hear(machine: &mut Machine, request: Request) -> Reaction {
        let (mut encoder, mut decoder) = (EnvelopeEncoder::default(), EnvelopeDecoder::of_requests(8 << 10));
        request.put(Version::V4, 1, &mut encoder);
        decoder.extend(&encoder.take());
        machine.hear(decoder.next_envelope().unwrap().unwrap()).1
    }

    // Promise: P21
    #[test]
    fn nothing_is_served_before_a_login_is_accepted_and_one_token_is_checked_at_a_time() {
        let mut machine = Machine::new(Session::new("10.0.0.1:1".parse().unwrap()));
        let is_served = |machine: &mut Machine| {
            let operation = Operation::Prepare { text: "USE a".into(), keyspace: None };
            let statement = hear(machine, Request::Statement(StatementRequest { is_traced: false, operation }));
            let register = hear(machine, Request::Register(EventKinds::default()));
            (matches!(statement, Reaction::Serve(_)), matches!(register, Reaction::Register(_)))
        };
        let is_checked =
            |machine: &mut Machine| matches!(hear(machine, Request::AuthResponse(None)), Reaction::LogIn(_));
        assert!(!is_checked(&mut machine));
        hear(&mut machine, Request::Startup(Vec::new()));
        machine.ask_for_password();
        let too_long = Request::AuthResponse(Some(Bytes::from(vec![b'a'; LOGIN_TOKEN_BYTES_MAX + 1]).into()));
        assert!(matches!(hear(&mut machine, too_long), Reaction::Part(_)));
        for answer in [Response::error(ErrorKind::BadCredentials, "no"), Message::AuthSuccess.into()] {
            assert!(matches!(hear(&mut machine, Request::Startup(Vec::new())), Reaction::Respond(_)));
            assert_eq!(is_served(&mut machine), (false, false));
            assert!(is_checked(&mut machine) && !is_checked(&mut machine));
            assert_eq!(is_served(&mut machine), (false, false));
            machine.answered(&answer);
        }
        assert_eq!(is_served(&mut machine), (true, true));
        assert!(!is_checked(&mut machine), "a connection keeps its role");
    }

    #[test]
    fn a_driver_gets_no_error_for_its_password_but_its_refusal() {
        for (name, is_driver) in [("DataStax Python Driver", true), (crate::client::DRIVER_NAME, false)] {
            let mut machine = Machine::new(Session::new("10.0.0.1:1".parse().unwrap()));
            let withheld = |machine: &Machine| {
                let kinds =
                    [ErrorKind::BadCredentials, ErrorKind::Overloaded, ErrorKind::Bootstrapping, ErrorKind::Server];
                kinds.map(|kind| machine.withholds(&Response::error(kind, "no")))
            };
            hear(&mut machine, Request::Startup(vec![("DRIVER_NAME".into(), name.into())]));
            assert_eq!(withheld(&machine), [false; 4]);
            machine.ask_for_password();
            hear(&mut machine, Request::AuthResponse(None));
            assert_eq!(withheld(&machine), [false, is_driver, is_driver, is_driver]);
            machine.answered(&Message::AuthSuccess.into());
            assert_eq!(withheld(&machine), [false; 4]);
        }
    }

    #[test]
    fn a_client_that_never_starts_gets_few_answers() {
        let mut machine = Machine::new(Session::new("10.0.0.1:1".parse().unwrap()));
        for _ in 0..STARTUP_MESSAGES_MAX {
            assert!(matches!(hear(&mut machine, Request::Options), Reaction::Respond(_)));
        }
        assert!(matches!(hear(&mut machine, Request::Options), Reaction::Part(_)));
    }
}
