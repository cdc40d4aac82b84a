//! Refusals by the front end itself, before anything was read or written.

use kula_types::ConsistencyError;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the key is empty")]
    KeyEmpty,
    #[error("the percent escape at byte {at} of the key is not %XX")]
    KeyEscape { at: usize },
    #[error("the key is not base64url without padding")]
    KeyBase64,
    #[error("the key has {bytes} bytes; over HTTP a key has at most {max}")]
    KeyTooLong { bytes: usize, max: usize },
    #[error("the value has more than {max} bytes")]
    ValueTooLarge { max: usize },
    #[error(transparent)]
    ConsistencyLevel(#[from] ConsistencyError),
    #[error("{name} is {accepts}")]
    Header { name: &'static str, accepts: &'static str },
    #[error("{name} is given twice")]
    HeaderTwice { name: &'static str },
    #[error("no request header {name:?} is known")]
    HeaderUnknown { name: String },
    #[error("the parameter {name:?} is not accepted here: {accepts}")]
    Parameter { name: String, accepts: &'static str },
    #[error("{what}")]
    Json { what: String },
    #[error("no route has this path")]
    NoSuchRoute,
    #[error("this route takes {allow}")]
    MethodNotAllowed { allow: &'static str },
    #[error("the head of the request has {bytes} bytes, at most {max} are accepted", max = crate::limits::HEAD_BYTES_MAX)]
    HeadTooLarge { bytes: usize },
    #[error("the body came too slowly")]
    BodyTooSlow,
    #[error("the body ended early, or its framing broke")]
    BodyIncomplete,
    #[error("the body is encoded")]
    BodyEncoded,
    #[error("the request is for the host {host:?}, which is no name of this node")]
    ForeignHost { host: String },
    #[error("a web page of {origin} asks, and this node serves none but its own")]
    ForeignPage { origin: String },
    #[error("the body is said to be {content_type:?}, and JSON is needed")]
    ContentType { content_type: String },
    #[error("{what}")]
    BatchTooLarge { what: &'static str },
    #[error("serial and local_serial are for a read or a conditional write of one key under /kv")]
    SerialLevel,
    #[error("batches and typed values take no condition")]
    ConditionalWrite,
    #[error("{what} is not there yet")]
    NotThereYet { what: &'static str },
    #[error("the node is starting and takes no requests yet")]
    Starting,
    /// The commit log is being replayed, so some acknowledged writes of the last run are not readable yet.
    #[error("the node is starting: it has been reading back its log for {seconds} s")]
    Replaying { seconds: u64 },
    /// The node has no ring; the sentence says what it waits for.
    #[error("{sentence}")]
    Waiting { sentence: String },
    /// The other members refuse this node because of its data directory; the sentence says which, and why.
    #[error("{sentence}")]
    RefusedByCluster { sentence: String },
    /// The node is ready, and would fail its clients' requests; the sentence says why.
    #[error("{sentence}")]
    NotServing { sentence: String },
    #[error("the node is shutting down")]
    Stopping,
    #[error("this client's address has {max} connections already, as many as one may have")]
    ClientConnections { max: usize },
    #[error("the node has {max} connections already, as many as it may have")]
    Connections { max: usize },
}
