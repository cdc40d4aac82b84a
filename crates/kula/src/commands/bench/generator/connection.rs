//! One request in each protocol of the generator.

use super::{
    super::cql::{replication, row_count, values},
    driver::Outcome,
    http::{Form, make_table, read_http},
    pipeline::{Answer, Pipeline},
    shapes::{self, Put},
};
use crate::{
    cli::{Global, LoadProtocol, LoadShape},
    commands::admin::split,
};
use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use kula_clock::{Clock, SystemClock};
use kula_cql::{
    client::{Client, ClientError, Config, Options, Statement},
    protocol::{Consistency, Values},
};
use kula_tls::Credentials;
use kula_wire::verbs::client as binary;
use std::{cell::Cell, fmt::Display, io::Write, time::Duration};

/// An answer that takes longer will not come: a node answers within its deadline of 5 s.
pub const ANSWER_MAX: Duration = Duration::from_secs(7);

const KEYSPACE: &str = "bench";
const TABLE: &str = "lww";
const NOT_FOUND: &str = "not found";
/// Characters of an error's text that make its kind.
const KIND_CHARS_MAX: usize = 60;
/// Rows of a page of a whole table: the default of most drivers.
const PAGE_ROWS: u32 = 5_000;

#[derive(PartialEq, Eq)]
pub enum Request {
    Put {
        key: u64,
        value: Bytes,
    },
    Get {
        key: u64,
    },
    Conditional {
        key: u64,
        value: Bytes,
    },
    Serial {
        key: u64,
    },
    /// 50 rows in the order of their tokens; fewer at the end of the ring.
    Scan {
        token: i64,
    },
}

/// The protocol of a load, and where its requests go. CQL has tables of its own, and asks for QUORUM.
#[derive(Clone)]
pub struct Target {
    pub protocol: LoadProtocol,
    pub shape: Option<LoadShape>,
    pub keyspace: String,
    pub table: String,
    pub consistency: kula_types::Consistency,
    pub credentials: Credentials,
}

impl Target {
    /// `bench.lww` at QUORUM, without TLS and roles.
    pub fn new(protocol: LoadProtocol) -> Target {
        let (consistency, credentials) = (kula_types::Consistency::Quorum, Credentials::default());
        Target { protocol, shape: None, keyspace: KEYSPACE.into(), table: TABLE.into(), consistency, credentials }
    }

    /// `table` is `keyspace.table`.
    pub fn at(self, table: &str, level: &str) -> anyhow::Result<Target> {
        let (keyspace, table) = split(table)?;
        let consistency = level.parse().map_err(|_| anyhow::anyhow!("{level:?} is not a level"))?;
        Ok(Target { keyspace: keyspace.to_string(), table: table.to_string(), consistency, ..self })
    }
}

/// A connection to one server. Any number of tasks of one thread may use it at once.
pub enum Connection {
    Http(Pipeline),
    Binary(kula_client::Connection, Box<Target>),
    Cql(Box<Cql>),
    Resp(Pipeline),
}

pub struct Cql {
    client: Client,
    /// One, or those that a batch uses in turn.
    put: Vec<Statement>,
    get: Statement,
    scan: Statement,
    /// `None` if the server has no conditional writes.
    put_if: Option<Statement>,
    shape: Option<LoadShape>,
    clock: SystemClock,
    /// The timestamp of the last write, which the next exceeds, as with a driver.
    last_micros: Cell<i64>,
}

/// Creates the table unless it is there. Over CQL it fails until each of `nodes` can read from all replicas.
pub(crate) async fn create_table(
    protocol: LoadProtocol,
    shape: Option<LoadShape>,
    nodes: &[String],
    global: &Global,
) -> anyhow::Result<()> {
    let first = nodes.first().context("at least one node")?;
    match protocol {
        LoadProtocol::Http => {
            make_table(&format!("http://{first}"), &format!("{KEYSPACE}.{TABLE}"), global)?;
        }
        LoadProtocol::Cql => {
            let keyspace = format!("CREATE KEYSPACE IF NOT EXISTS kula_load WITH {}", replication(nodes.len()));
            let table = "CREATE TABLE IF NOT EXISTS kula_load.blobs (id blob PRIMARY KEY, payload blob)";
            let shaped =
                shape.iter().flat_map(|shape| shapes::statements(*shape).create).map(|create| (first, *create));
            let reads = nodes.iter().map(|node| (node, "SELECT id FROM kula_load.blobs WHERE id = 0x00"));
            let all = Options { consistency: Consistency::All, ..Options::default() };
            for (node, statement) in [(first, keyspace.as_str()), (first, table)].into_iter().chain(shaped).chain(reads)
            {
                Client::connect(node, Config::default()).await?.query(statement, &all).await?;
            }
        }
        LoadProtocol::Binary => {
            let (host, _) = first.rsplit_once(':').context("a node is HOST:PORT")?;
            make_table(&format!("http://{host}:7080"), &format!("{KEYSPACE}.{TABLE}"), global)?;
        }
        LoadProtocol::Resp => {}
    }
    Ok(())
}

impl Connection {
    /// `node` is `host:port`.
    pub(crate) async fn open(target: &Target, node: &str) -> anyhow::Result<Self> {
        let (shape, credentials) = (target.shape, &target.credentials);
        Ok(match target.protocol {
            LoadProtocol::Http => {
                let form = Form::new(target, node);
                let encode = Box::new(move |request: &Request, out: &mut Vec<u8>| form.write(request, out));
                Connection::Http(Pipeline::open(node, credentials, encode, read_http).await?)
            }
            LoadProtocol::Binary => {
                Connection::Binary(kula_client::Connection::open(node, credentials).await?, target.clone().into())
            }
            LoadProtocol::Resp => {
                Connection::Resp(Pipeline::open(node, credentials, Box::new(write_resp), read_resp).await?)
            }
            LoadProtocol::Cql => {
                let client = Client::connect(node, Config::default()).await?;
                let (put, get) = match shape.map(shapes::statements) {
                    Some(statements) => (statements.put, statements.get),
                    None => (
                        &["INSERT INTO kula_load.blobs (id, payload) VALUES (?, ?)"][..],
                        "SELECT payload FROM kula_load.blobs WHERE id = ?",
                    ),
                };
                let put = futures::future::try_join_all(put.iter().map(|put| client.prepare(put))).await?;
                let get = client.prepare(get).await?;
                let scan = client.prepare("SELECT * FROM kula_load.blobs WHERE token(id) >= ? LIMIT 50").await?;
                let put_if = client.prepare("UPDATE kula_load.blobs SET payload = ? WHERE id = ? IF EXISTS").await.ok();
                let (clock, last_micros) = (SystemClock::new(), Cell::new(0));
                Connection::Cql(Box::new(Cql { client, put, get, scan, put_if, shape, clock, last_micros }))
            }
        })
    }

    /// Fails if the connection is of no more use, or if the protocol has no such request.
    pub(crate) async fn ask(&self, request: &Request) -> anyhow::Result<Outcome> {
        match self {
            Connection::Http(pipeline) | Connection::Resp(pipeline) => pipeline.ask(request).await,
            Connection::Binary(connection, target) => ask_binary(connection, target, request).await,
            Connection::Cql(cql) => cql.ask(request).await,
        }
    }
}

impl Cql {
    async fn ask(&self, request: &Request) -> anyhow::Result<Outcome> {
        let timestamp_micros = self.shape.map(|_| self.clock.wall().micros().max(self.last_micros.get() + 1));
        self.last_micros.set(timestamp_micros.unwrap_or_default());
        let consistency =
            if matches!(request, Request::Serial { .. }) { Consistency::Serial } else { Consistency::Quorum };
        let options = Options { consistency, timestamp_micros, ..Options::default() };
        let (statement, bound) = match (request, self.shape.zip(timestamp_micros)) {
            (Request::Put { key, value }, Some((shape, micros))) => {
                match shapes::put_values(shape, *key, value, micros) {
                    Put::Single(values) => (&self.put[0], values),
                    Put::Batch(kind, values) => {
                        let entries: Vec<_> = self.put.iter().cycle().zip(values).collect();
                        return self.outcome(self.client.batch(kind, &entries, &options).await.map(|_| Ok(())));
                    }
                }
            }
            (Request::Get { .. }, Some((shape, _))) if shapes::is_scanned(shape) => {
                return self.outcome(self.read_all_pages(options).await);
            }
            (Request::Get { key }, Some((shape, _))) => (&self.get, shapes::get_values(shape, *key)),
            (Request::Put { key, value }, None) => (&self.put[0], values(&[key_text(*key).as_bytes(), value])),
            (Request::Conditional { key, value }, _) => (
                self.put_if.as_ref().context("the server has no conditional writes")?,
                values(&[value, key_text(*key).as_bytes()]),
            ),
            (Request::Get { key } | Request::Serial { key }, _) => (&self.get, values(&[key_text(*key).as_bytes()])),
            (Request::Scan { token }, _) => (&self.scan, values(&[&token.to_be_bytes()])),
        };
        self.outcome(match self.client.execute(statement, bound, &options).await {
            Ok(page) if matches!(request, Request::Conditional { .. }) && page.texts()? != [["true"]] => {
                Ok(Err("not applied".into()))
            }
            Ok(page) if matches!(request, Request::Get { .. } | Request::Serial { .. }) && row_count(&page) == 0 => {
                Ok(Err(NOT_FOUND.into()))
            }
            answer => answer.map(|_| Ok(())),
        })
    }

    async fn read_all_pages(&self, options: Options) -> Result<Outcome, ClientError> {
        let (mut options, mut rows) = (Options { page_rows: Some(PAGE_ROWS), ..options }, 0);
        loop {
            let page = self.client.execute(&self.get, Values::default(), &options).await?;
            (rows, options.paging_state) = (rows + row_count(&page), page.paging_state());
            if options.paging_state.is_none() {
                return Ok(if rows == 0 { Err(NOT_FOUND.into()) } else { Ok(()) });
            }
        }
    }

    /// Counts an error of the server by its kind, unless the connection has ended.
    fn outcome(&self, answer: Result<Outcome, ClientError>) -> anyhow::Result<Outcome> {
        answer.or_else(|error| {
            ensure!(!self.client.is_closed(), "{error}");
            Ok(Err(kind(&error)))
        })
    }
}

async fn ask_binary(
    connection: &kula_client::Connection,
    target: &Target,
    request: &Request,
) -> anyhow::Result<Outcome> {
    let (key, operation) = match request {
        Request::Put { key, value } => {
            let value = binary::Value { bytes: value.clone().into(), content_type: None };
            (key, binary::Operation::Put(value, binary::WriteOptions::default()))
        }
        Request::Get { key } => (key, binary::Operation::Get),
        Request::Scan { .. } | Request::Conditional { .. } | Request::Serial { .. } => {
            bail!("only cql has this operation")
        }
    };
    let is_get = operation == binary::Operation::Get;
    let (keyspace, table, key) = (target.keyspace.clone(), target.table.clone(), Bytes::from(key_text(*key)).into());
    let request =
        binary::Request { keyspace, table, key, consistency: target.consistency.to_string(), context: None, operation };
    Ok(match connection.ask(&request, ANSWER_MAX).await? {
        binary::Answer::Served(served) if is_get && served.values.is_empty() => Err(NOT_FOUND.into()),
        binary::Answer::Served(_) => Ok(()),
        binary::Answer::Problem(problem) => Err(problem.status.to_string()),
        binary::Answer::TooLarge => Err("too large".into()),
    })
}

pub fn key_text(key: u64) -> String {
    format!("key-{key:010}")
}

/// The start of an error's text without its digits, so that a run has few kinds.
fn kind(error: &dyn Display) -> String {
    error.to_string().chars().filter(|letter| !letter.is_ascii_digit()).take(KIND_CHARS_MAX).collect()
}

fn write_resp(request: &Request, out: &mut Vec<u8>) -> anyhow::Result<()> {
    let mut command = |words: &[&[u8]]| {
        write!(out, "*{}\r\n", words.len())?;
        for word in words {
            write!(out, "${}\r\n", word.len())?;
            out.extend_from_slice(word);
            out.extend_from_slice(b"\r\n");
        }
        Ok(())
    };
    match request {
        Request::Put { key, value } => command(&[b"SET", key_text(*key).as_bytes(), value]),
        Request::Get { key } => command(&[b"GET", key_text(*key).as_bytes()]),
        Request::Scan { .. } | Request::Conditional { .. } | Request::Serial { .. } => {
            bail!("only cql has this operation")
        }
    }
}

fn read_resp(input: &[u8]) -> anyhow::Result<Option<Answer>> {
    let Some(end) = input.windows(2).position(|window| window == b"\r\n") else { return Ok(None) };
    let bytes = end + 2;
    let answer = match &input[..end] {
        b"+OK" => Answer { bytes, outcome: Ok(()) },
        b"$-1" => Answer { bytes, outcome: Err(NOT_FOUND.into()) },
        [b'-', text @ ..] => Answer { bytes, outcome: Err(kind(&String::from_utf8_lossy(text))) },
        [b'$', length @ ..] => {
            Answer { bytes: str::from_utf8(length)?.parse::<usize>()?.saturating_add(bytes + 2), outcome: Ok(()) }
        }
        _ => bail!("the server sent no answer to SET or GET"),
    };
    Ok((answer.bytes <= input.len()).then_some(answer))
}

#[cfg(test)]
mod tests {
    use super::{super::pipeline::Decode, *};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[test]
    fn an_answer_is_read_once_it_is_whole_and_no_further() {
        let check = |read: Decode, text: &str, error: Option<&str>| {
            assert!((0..text.len()).all(|end| read(&text.as_bytes()[..end]).unwrap().is_none()), "{text}");
            let answer = read(text.repeat(2).as_bytes()).unwrap().unwrap();
            assert_eq!((answer.bytes, answer.outcome.err().as_deref()), (text.len(), error));
        };
        check(read_resp, "+OK\r\n", None);
        check(read_resp, "$4\r\na\r\nb\r\n", None);
        check(read_resp, "$-1\r\n", Some(NOT_FOUND));
        check(read_resp, "-OOM\r\n", Some("OOM"));
        check(read_http, "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nab", None);
        check(read_http, "HTTP/1.1 404 Not Found\r\n\r\n", Some("404"));
        assert!(read_resp(b"HTTP/1.1 400\r\n").is_err());
    }

    #[tokio::test]
    async fn pipelined_requests_get_their_own_answers_until_the_connection_breaks() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connection =
            Connection::open(&Target::new(LoadProtocol::Resp), &listener.local_addr().unwrap().to_string())
                .await
                .unwrap();
        let server = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut request = *b"*2\r\n$3\r\nGET\r\n$14\r\nkey-0000000000\r\n";
            for _ in 0..500 {
                socket.read_exact(&mut request).await.unwrap();
                let answer = if request.ends_with(b"7\r\n") { "$-1\r\n" } else { "$1\r\nv\r\n" };
                socket.write_all(answer.as_bytes()).await.unwrap();
            }
        };
        let get = async |key| assert_eq!(connection.ask(&Request::Get { key }).await.unwrap().is_err(), key % 10 == 7);
        tokio::join!(server, futures::future::join_all((0..500).map(&get)));
        assert!(connection.ask(&Request::Get { key: 0 }).await.is_err());
    }
}
