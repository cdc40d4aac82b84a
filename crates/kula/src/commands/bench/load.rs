//! Load over HTTP/1.1 with keep-alive connections, closed loop or on a schedule, spread over one node or several.
//!
//! The generator writes requests by hand: it shares the machine with the nodes, and every microsecond it saves is one
//! they can use. A connection that breaks is counted and made again, so that a node may die under load.

use super::{
    meter::{Usage, usage},
    report::Phase,
    schedule::{Part, Schedule, Slot},
};
use crate::{
    cli::Global,
    client::{Client, Failure},
    commands::admin::split,
};
use anyhow::{Context, bail, ensure};
use kula_clock::stopwatch::now;
use kula_net::{Net, OsNet, Socket};
use kula_tls::Credentials;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Before a phase is measured: caches, branch predictors, recycled log segments.
pub const WARM_UP: Duration = Duration::from_secs(2);
/// The longest that writing every key once may take.
const FILL_MAX: Duration = Duration::from_secs(600);
/// Wait before a refused write of the filling is repeated, and the longest that it is: flushes may fall behind for a while.
pub const REFILL_AFTER: Duration = Duration::from_millis(100);
pub const REFILL_FOR: Duration = Duration::from_secs(30);
/// After a connection broke, before the next: a node that is gone refuses at once.
const REDIAL_AFTER: Duration = Duration::from_millis(10);
/// An answer that takes longer will not come: a node answers within its deadline of 5 s.
pub const ANSWER_MAX: Duration = Duration::from_secs(7);
/// The longest that the event of `Load::around` may take.
pub const EVENT_MAX: Duration = Duration::from_secs(1_800);

/// The kinds of requests in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mix {
    Put,
    Get,
    /// Half of each.
    Mixed,
}

impl Mix {
    pub const fn name(self) -> &'static str {
        match self {
            Mix::Put => "put",
            Mix::Get => "get",
            Mix::Mixed => "mixed",
        }
    }
}

/// The load that is put on the nodes.
pub struct Shape {
    /// `http://host:port`, each as often as the others.
    pub nodes: Vec<String>,
    /// `keyspace.table`.
    pub table: String,
    pub consistency: String,
    pub connections: usize,
    pub keys: u64,
    pub value_bytes: usize,
    /// Open loop: requests a second.
    pub rate: Option<f64>,
}

/// A driver of load, and its requests ready but for the key.
pub struct Load {
    hosts: Vec<String>,
    credentials: Credentials,
    /// The header of the login, with the line break before it; empty without one.
    authorization: String,
    put: Request,
    get: Request,
    keys: u64,
    connections: usize,
    every: Option<Duration>,
    schedule: Schedule,
}

/// Everything before the key, between key and host, and after the host.
struct Request {
    before_key: String,
    after_host: Vec<u8>,
}

impl Load {
    pub fn new(shape: &Shape) -> anyhow::Result<Self> {
        ensure!(shape.connections > 0 && shape.keys > 0, "connections and keys are more than 0");
        ensure!(shape.rate.is_none_or(|rate| rate > 0.0), "the rate is more than 0");
        ensure!(!shape.nodes.is_empty(), "at least one node");
        let (keyspace, table) = split(&shape.table)?;
        let consistency = shape.consistency.parse::<kula_types::Consistency>();
        let consistency = consistency.map_err(|_| anyhow::anyhow!("{:?} is not a level", shape.consistency))?;
        let request = |method: &str, body: &[u8]| {
            let mut after_host = format!("\r\nKula-Consistency: {consistency}\r\n").into_bytes();
            if method == "PUT" {
                after_host.extend_from_slice(format!("Content-Length: {}\r\n", body.len()).as_bytes());
            }
            after_host.extend_from_slice(b"\r\n");
            after_host.extend_from_slice(body);
            Request { before_key: format!("{method} /kv/{keyspace}/{table}/key-"), after_host }
        };
        let host = |node: &String| {
            node.trim_start_matches("http://").trim_start_matches("https://").trim_end_matches('/').to_string()
        };
        Ok(Load {
            hosts: shape.nodes.iter().map(host).collect(),
            credentials: Credentials::default(),
            authorization: String::new(),
            put: request("PUT", &value(shape.value_bytes)),
            get: request("GET", b""),
            keys: shape.keys,
            connections: shape.connections,
            every: shape.rate.map(|rate| Duration::from_secs_f64(1.0 / rate)),
            schedule: Schedule::new(),
        })
    }

    /// Makes the load use TLS and a login, as far as `credentials` have them.
    pub fn with_credentials(self, credentials: Credentials) -> Self {
        let authorization =
            credentials.login.iter().map(|login| format!("\r\nAuthorization: {}", login.basic())).collect();
        Load { credentials, authorization, ..self }
    }

    /// Writes every key once, so that gets find something.
    pub async fn fill(&self) -> anyhow::Result<()> {
        self.schedule.reset(FILL_MAX, self.keys)?;
        self.drive(Mix::Put, None).await?;
        let Part { operations: written, errors, .. } = self.schedule.last_part()?;
        ensure!(written == self.keys, "{written} of {} keys were written: {errors:?}", self.keys);
        Ok(())
    }

    /// Warms up, then measures for this span. `pids` are the nodes whose accounts are read.
    pub async fn phase(&self, mix: Mix, span: Duration, pids: &[u32]) -> anyhow::Result<Phase> {
        self.schedule.reset(WARM_UP, u64::MAX)?;
        self.drive(mix, None).await?;
        self.measure(mix, span, pids).await
    }

    /// Measures for this span, without a warm-up.
    pub async fn measure(&self, mix: Mix, span: Duration, pids: &[u32]) -> anyhow::Result<Phase> {
        let (nodes_before, client_before) = (accounts(pids)?, usage(std::process::id())?);
        self.schedule.reset(span, u64::MAX)?;
        self.drive(mix, self.every).await?;
        let measured = self.schedule.last_part()?.phase(mix.name(), now());
        let (nodes_after, client_after) = (accounts(pids)?, usage(std::process::id())?);
        Ok(Phase { node: nodes_before.zip(nodes_after), client: Some((client_before, client_after)), ..measured })
    }

    /// Measures while `event` happens, and for this span after it. The two phases are apart; a request belongs to the one in
    /// which it was due.
    pub async fn around(
        &self,
        mix: Mix,
        span: Duration,
        event: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<[Phase; 2]> {
        self.schedule.reset(EVENT_MAX, u64::MAX)?;
        let event = async {
            event.await?;
            self.schedule.begin_last_part(span)
        };
        futures::future::try_join(self.drive(mix, self.every), event).await?;
        let (after, during) = (self.schedule.last_part()?, self.schedule.last_part()?);
        let event_ended = after.began;
        Ok([during.phase(mix.name(), event_ended), after.phase(mix.name(), now())])
    }

    /// All connections until the time is up, or until the limit of requests was taken.
    async fn drive(&self, mix: Mix, every: Option<Duration>) -> anyhow::Result<()> {
        let connections = (0..self.connections).map(|index| self.connection(index, mix, every));
        for ended in futures::future::join_all(connections).await {
            ended?;
        }
        Ok(())
    }

    async fn connection(&self, index: usize, mix: Mix, every: Option<Duration>) -> anyhow::Result<()> {
        let host = &self.hosts[index % self.hosts.len()];
        let mut stream = Some(self.connect(host).await.with_context(|| format!("{host} does not take connections"))?);
        let (mut request, mut answer) = (Vec::new(), Vec::with_capacity(16 << 10));
        let mut next = self.take(every).await;
        while let Some(Slot { number, due }) = next {
            self.write_request(&mut request, number, mix, host);
            let asked = tokio::time::timeout(ANSWER_MAX, self.ask(&mut stream, host, &request, &mut answer));
            match asked.await.unwrap_or_else(|_| bail!("no answer in time")) {
                Ok(status) if (200..300).contains(&status) => self.schedule.came(due, Ok(due.elapsed())),
                Ok(429 | 503 | 504) if self.is_filling() && due.elapsed() < REFILL_FOR => {
                    tokio::time::sleep(REFILL_AFTER).await;
                    continue;
                }
                Ok(status) => self.schedule.came(due, Err(refusal(status, &answer))),
                Err(_) => {
                    self.schedule.came(due, Err("connection broken".into()));
                    stream = None;
                    tokio::time::sleep(REDIAL_AFTER).await;
                }
            }
            next = self.take(every).await;
        }
        Ok(())
    }

    fn is_filling(&self) -> bool {
        self.schedule.limit() == self.keys
    }

    /// Waits until the next request is due. `None` once the time is up.
    async fn take(&self, every: Option<Duration>) -> Option<Slot> {
        let slot = self.schedule.take(every)?;
        if every.is_some() {
            tokio::time::sleep_until(slot.due.into()).await;
        }
        Some(slot)
    }

    fn write_request(&self, request: &mut Vec<u8>, number: u64, mix: Mix, host: &str) {
        let form = match mix {
            Mix::Put => &self.put,
            Mix::Get => &self.get,
            Mix::Mixed if number.is_multiple_of(2) => &self.put,
            Mix::Mixed => &self.get,
        };
        // A bijective mix: keys in no order, each as often as the others; filling takes each once.
        let key = if self.is_filling() { number } else { number.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 11 };
        request.clear();
        request.extend_from_slice(form.before_key.as_bytes());
        request.extend_from_slice(format!("{:010} HTTP/1.1\r\nHost: {host}", key % self.keys).as_bytes());
        request.extend_from_slice(self.authorization.as_bytes());
        request.extend_from_slice(&form.after_host);
    }

    async fn connect(&self, host: &str) -> anyhow::Result<Socket> {
        Ok(self.credentials.secure(host, OsNet.connect(host).await?).await?)
    }

    /// One request and its answer's status. After an error the connection is of no more use.
    async fn ask(
        &self,
        stream: &mut Option<Socket>,
        host: &str,
        request: &[u8],
        answer: &mut Vec<u8>,
    ) -> anyhow::Result<u16> {
        let stream = match stream {
            Some(stream) => stream,
            none => none.insert(self.connect(host).await?),
        };
        stream.write_all(request).await?;
        stream.flush().await?;
        read_answer(stream, answer).await
    }
}

/// The head of an HTTP answer.
pub struct Head {
    pub status: u16,
    /// Head and body together.
    pub answer_bytes: usize,
}

impl Head {
    /// The head at the start of `buffer`; `None` until all of it is there.
    pub fn parse(buffer: &[u8]) -> anyhow::Result<Option<Head>> {
        let Some(end) = buffer.windows(4).position(|window| window == b"\r\n\r\n") else { return Ok(None) };
        let text = std::str::from_utf8(&buffer[..end]).context("a head that is not text")?;
        let status = text.split(' ').nth(1).context("an answer without status")?.parse()?;
        let length = text.lines().find_map(|line| {
            let (name, value) = line.split_once(':')?;
            name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse::<usize>())
        });
        let body_bytes = length.transpose()?.unwrap_or(0);
        Ok(Some(Head { status, answer_bytes: body_bytes.saturating_add(end + 4) }))
    }
}

/// Reads one answer whole and returns its status.
async fn read_answer(stream: &mut Socket, buffer: &mut Vec<u8>) -> anyhow::Result<u16> {
    buffer.clear();
    loop {
        if let Some(head) = Head::parse(buffer)?.filter(|head| head.answer_bytes <= buffer.len()) {
            return Ok(head.status);
        }
        ensure!(stream.read_buf(buffer).await? > 0, "the node closed the connection");
    }
}

/// `503 K0301`: the status, and the code of the problem in the body.
pub fn refusal(status: u16, answer: &[u8]) -> String {
    let text = String::from_utf8_lossy(answer);
    let code = text.split_once("\"code\":\"").and_then(|(_, rest)| rest.split('"').next());
    code.map_or_else(|| status.to_string(), |code| format!("{status} {code}"))
}

/// The accounts of these processes together; `None` if there is none to read.
pub fn accounts(pids: &[u32]) -> anyhow::Result<Option<Usage>> {
    let mut sum = Usage::default();
    for &pid in pids {
        let one = usage(pid)?;
        sum.cpu += one.cpu;
        sum.resident_bytes += one.resident_bytes;
        sum.written_bytes += one.written_bytes;
    }
    Ok((!pids.is_empty()).then_some(sum))
}

/// A value that compresses as text does: half of it repeats.
pub fn value(bytes: usize) -> Vec<u8> {
    use rand::{RngExt as _, SeedableRng as _};
    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    (0..bytes).map(|index| if index % 2 == 0 { b'k' } else { random.random_range(b'a'..=b'z') }).collect()
}

/// Creates the bench's table unless it is there.
pub fn make_table(at: &str, name: &str, global: &Global) -> Result<(), Failure> {
    let client = Client::new(&Global { at: at.to_string(), ..global.clone() })?;
    let (keyspace, table) = split(name)?;
    if name == "kv.default" {
        return Ok(());
    }
    for (path, body) in [
        ("/v1/keyspaces".to_string(), format!("{{\"name\":\"{keyspace}\"}}")),
        (format!("/v1/keyspaces/{keyspace}/tables"), format!("{{\"name\":\"{table}\",\"kind\":\"lww\"}}")),
    ] {
        let answer = client.ask("POST", &path, &[("Content-Type", "application/json")], body.as_bytes())?;
        if answer.status >= 300 && answer.status != 409 {
            return Err(client.problem(&answer));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_counted_by_status_and_code() {
        assert_eq!(refusal(503, b"HTTP/1.1 503 ..\r\n\r\n{\"status\":503,\"code\":\"K0301\",\"need\":2}"), "503 K0301");
        assert_eq!(refusal(400, b"HTTP/1.1 400 Bad Request\r\n\r\n"), "400");
    }

    fn shape() -> Shape {
        Shape {
            nodes: vec!["http://127.0.0.1:7080/".into(), "http://127.0.0.2:7080".into()],
            table: "bench.lww".into(),
            consistency: "quorum".into(),
            connections: 2,
            keys: 10,
            value_bytes: 3,
            rate: None,
        }
    }

    #[test]
    fn half_of_a_mix_are_puts_and_every_connection_has_its_host() {
        let shape = shape();
        let load = Load::new(&shape).unwrap();
        assert_eq!(load.hosts, ["127.0.0.1:7080", "127.0.0.2:7080"]);
        let mut request = Vec::new();
        load.write_request(&mut request, 0, Mix::Mixed, &load.hosts[1]);
        let text = String::from_utf8(request.clone()).unwrap();
        let head = "PUT /kv/bench/lww/key-0000000000 HTTP/1.1\r\nHost: 127.0.0.2:7080\r\nKula-Consistency: quorum\r\n\
            Content-Length: 3\r\n\r\nk";
        assert!(text.starts_with(head), "{text}");
        load.write_request(&mut request, 1, Mix::Mixed, &load.hosts[0]);
        assert!(request.starts_with(b"GET "));
        assert!(Load::new(&Shape { consistency: "most".into(), ..shape }).is_err());
    }
}
