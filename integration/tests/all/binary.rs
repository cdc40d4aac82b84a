//! The binary protocol on real nodes: the same results as HTTP, bounds, a stop under load, and roles under TLS.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{self, Node, Sandbox, has_open_files},
    roles::{audit, set_password},
    tls::{Peer, Secure, succeeds},
};
use bytes::{Bytes, BytesMut};
use futures::future::join_all;
use kula_client::{Applied, Client, ClientError, Connection, Consistency, Context, Credentials, Login, Table, Write};
use kula_net::{Net, OsNet};
use kula_wire::{
    Kind, Verb, encode,
    limits::{CLIENT_IN_FLIGHT_MAX, CLIENT_VALUE_BYTES_MAX},
    verbs::{
        client::{Answer, Goodbye, Hello, Operation, PREFACE, Request, Value, WriteOptions, write_frame},
        ring::PullRing,
    },
};
use rustix::process::Signal;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

/// Far longer than anything here needs.
const TIMEOUT: Duration = Duration::from_secs(60);
const REQUESTS: &str = "kula_rpc_requests_total";

fn metric(node: &harness::Client, name: &str) -> u64 {
    node.get("/metrics").text().lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or(0)
}

async fn table(urls: impl IntoIterator<Item = String>, name: &str) -> Table {
    let client = Client::new(urls).unwrap();
    client.learn_ring("kv").await.unwrap();
    client.table(name).unwrap().within(TIMEOUT)
}

async fn connect(sandbox: &Sandbox, credentials: &Credentials) -> Result<Connection, ClientError> {
    Connection::open(&format!("{}:7000", sandbox.address), credentials).await
}

fn get(key: &str) -> Request {
    let (keyspace, table, key) = ("kv".into(), "default".into(), Bytes::from(key.to_owned()).into());
    Request { keyspace, table, key, consistency: "quorum".into(), context: None, operation: Operation::Get }
}

fn put(key: &str, value: &str) -> Request {
    let value = Value { bytes: Bytes::from(value.to_owned()).into(), content_type: None };
    Request { operation: Operation::Put(value, WriteOptions::default()), ..get(key) }
}

/// The first value, `ok`, the code of a problem, or `unsent`.
async fn outcome(connection: &Connection, request: Request) -> String {
    match connection.ask(&request, TIMEOUT).await {
        Ok(Answer::Served(served)) => {
            served.values.first().map_or("ok", |value| str::from_utf8(&value.bytes.0).unwrap()).into()
        }
        Ok(Answer::Problem(problem)) => {
            let problem: kula_client::Problem = serde_json::from_slice(&problem.document.0).unwrap();
            assert_eq!(problem.applied, Applied::No, "{problem}");
            problem.code
        }
        Err(error) if error.applied() == Applied::No => "unsent".into(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn the_client_gets_the_same_results_and_problems_as_over_http() {
    let sandbox = Sandbox::new("binary_same");
    let node = Node::start(&sandbox, &[]);
    let over_http = |name| Client::without_ring([node.url()]).unwrap().table(name).unwrap().within(TIMEOUT);
    let (fast, http) = (table([node.url()], "kv.default").await, over_http("kv.default"));
    let once = Write { idempotency_key: Some(" once".into()), content_type: Some("text/x".into()), ..Write::default() };
    fast.put("k", "a", once.clone()).await.unwrap();
    http.put("k", "a", once).await.unwrap();
    fast.put("k", vec![7; CLIENT_VALUE_BYTES_MAX], Context::default()).await.unwrap();
    fast.put("k", vec![8; 200_000], Context::default()).await.unwrap();
    let seen = fast.get("k").await.unwrap();
    assert!(seen.values.len() == 3 && seen.values == http.get("k").await.unwrap().values);
    let deleted = fast.delete("k", seen.context).await.unwrap();
    assert_eq!(fast.get_after("k", &deleted).await.unwrap().values, []);
    fast.put("large", vec![9; 2 << 20], Context::default()).await.unwrap();
    let connection = connect(&sandbox, &Credentials::default()).await.unwrap();
    assert!(matches!(connection.ask(&get("large"), TIMEOUT).await, Ok(Answer::TooLarge)));
    assert!(fast.get("large").await.unwrap().values == http.get("large").await.unwrap().values);

    let problems = async |table: &Table, missing: &Table| {
        let ttl = |seconds| Write { ttl: Some(Duration::from_secs(seconds)), ..Write::default() };
        let results = [
            table.put(vec![1; 5_000], "v", Write::default()).await,
            table.put("k", "v", ttl(0)).await,
            table.delete("k", ttl(1)).await,
            table.put("k", "v", Context::from("forged".to_owned())).await,
            table.put("k", "v", Write { content_type: Some("ä".into()), ..Write::default() }).await,
            table.clone().at(Consistency::Exactly(9)).put("k", "v", Write::default()).await,
            missing.put("k", "v", Write::default()).await,
            missing.delete("k", Write::default()).await,
        ];
        results.map(|result| match result {
            Err(ClientError::Problem(it)) => format!("{it} {} {:?} {}", it.status, it.applied, it.hint),
            other => panic!("{other:?}"),
        })
    };
    let missing = table([node.url()], "kv.missing").await;
    assert_eq!(problems(&fast, &missing).await, problems(&http, &over_http("kv.missing")).await);
    assert!(metric(&node, REQUESTS) >= 13, "all but the large put were binary");
}

#[tokio::test]
async fn a_stop_leaves_no_pipelined_write_unknown() {
    let sandbox = Sandbox::new("binary_stop");
    let mut node = Node::start(&sandbox, &[]);
    let connection = connect(&sandbox, &Credentials::default()).await.unwrap();
    let key = |writer: usize, round: usize| format!("{writer}-{round}");
    let write_until_refused = async |writer| {
        let mut round = 0;
        while outcome(&connection, put(&key(writer, round), &key(writer, round))).await == "ok" {
            round += 1;
            if (writer, round) == (0, 3) {
                node.signal(Signal::TERM);
            }
        }
        assert!(writer > 0 || round >= 3, "refused before the stop");
        round
    };
    let refused = join_all((0..CLIENT_IN_FLIGHT_MAX).map(&write_until_refused)).await;
    assert!(node.wait().success());
    let _node = Node::start(&sandbox, &[]);
    let connection = connect(&sandbox, &Credentials::default()).await.unwrap();
    let check = async |writer: usize| {
        for key in (0..refused[writer]).map(|round| key(writer, round)) {
            assert_eq!(outcome(&connection, get(&key)).await, key);
        }
        assert_eq!(outcome(&connection, get(&key(writer, refused[writer]))).await, "ok", "a refused write is absent");
    };
    join_all((0..CLIENT_IN_FLIGHT_MAX).map(&check)).await;
}

// Promise: P24
#[tokio::test]
async fn a_binary_client_that_never_reads_is_not_read_and_is_cut_off() {
    let sandbox = Sandbox::new("binary_deaf");
    let node = Node::start(&sandbox, &[]);
    assert_eq!(node.put("/kv/kv/default/k", &"v".repeat(600_000)).status, 204);
    let mut bytes = BytesMut::from(&PREFACE[..]);
    write_frame::<Hello>(Kind::Request, 1, 0, encode(&Hello { login: None }).unwrap(), &mut bytes);
    (0..600).for_each(|id| write_frame::<Request>(Kind::Request, id, 60_000, encode(&get("k")).unwrap(), &mut bytes));
    let mut socket = OsNet.connect(&format!("{}:7000", sandbox.address)).await.unwrap();
    socket.write_all(&bytes).await.unwrap();
    wait_for("the cut", TIMEOUT, || metric(&node, "kula_rpc_cuts_total{why=\"stalled\"}") == 1);
    assert!(metric(&node, REQUESTS) < 200, "one window, and what the socket has taken");
    assert_eq!(node.get("/kv/kv/default/k").status, 200, "the budget is free again");
}

// Promise: P24
#[tokio::test]
async fn clients_are_bounded_and_keep_no_peer_out() {
    if !has_open_files() {
        return;
    }
    let sandboxes = Sandboxes::new("binary_crowd", 3);
    // More than the 512 sessions of peers.
    let mut cluster = Cluster::start_with(&sandboxes, &["--set", "listen.connections_per_client=540"]);
    let table = table(cluster.clients().iter().map(harness::Client::url), "kv.default").await;
    cluster.kill(3);
    let mut crowd = Vec::new();
    let refusal = loop {
        match connect(sandboxes.of(1), &Credentials::default()).await {
            Ok(connection) if crowd.len() < 540 => crowd.push(connection),
            other => break other.err().unwrap(),
        }
    };
    assert!(refusal.code() == Some("K0311") && crowd.len() > 512, "{refusal} after {}", crowd.len());
    for key in ["a", "b", "c"] {
        table.put(key, key, Context::default()).await.unwrap();
    }
    cluster.restart(3);
    let at_all = cluster.node(3).at_level("all");
    wait_for("n3 to read from n1", TIMEOUT, || at_all.get("/kv/kv/default/a").text() == "a");
    cluster.assert_calm();
}

// Promise: P20, P21
#[tokio::test]
async fn a_binary_client_has_the_present_rights_of_its_role_and_no_verb_of_peers() {
    let secure = Secure::up("binary_roles", 1);
    let command = |line| succeeds(&mut secure.kula(line));
    let ann = |password: &str| {
        Credentials::load(Some(&secure.certs()), Some(Login { user: "ann".into(), password: password.into() })).unwrap()
    };
    let refusal = async |credentials| connect(&secure.0, &credentials).await.err().unwrap().code().map(str::to_owned);
    set_password(&secure, "create ann", "the first password");
    command("grant SELECT,MODIFY on kv to ann");
    assert_eq!(refusal(Credentials::default()).await, None);
    assert_eq!(refusal(ann("wrong")).await.unwrap(), "K0151");
    assert_eq!(refusal(Credentials { login: None, ..ann("") }).await.unwrap(), "K0150");

    let connection = connect(&secure.0, &ann("the first password")).await.unwrap();
    assert_eq!(outcome(&connection, put("k", &"v".repeat(60_000))).await, "ok");
    command("revoke MODIFY on keyspace kv from ann");
    assert_eq!(outcome(&connection, put("k", "w")).await, "K0152");
    let lines = audit(&secure, 1, "binary put on table kv.default");
    assert!(lines.iter().any(|line| line["role"] == "ann" && line["code"] == "K0151"), "{lines:?}");
    // The answer is a debt of many hours.
    command("role alter ann --bytes-per-second 1");
    assert_eq!(outcome(&connection, get("k")).await.len(), 60_000);
    assert_eq!(outcome(&connection, get("k")).await, "K0350");
    set_password(&secure, "alter ann", "the second password");
    let answer = connection.ask(&get("k"), TIMEOUT).await;
    assert!(answer.is_err() || matches!(&answer, Ok(Answer::Problem(problem)) if problem.status == 401), "{answer:?}");

    let (address, operator) =
        (format!("{}:7000", secure.0.address), Credentials::load(Some(&secure.certs()), None).unwrap());
    let client = async || {
        let mut socket = OsNet.connect(&address).await.unwrap();
        socket.write_all(&PREFACE).await.unwrap();
        Peer::new(operator.secure(&address, socket).await.unwrap())
    };
    assert_eq!(client().await.hello("operator", kula_types::NodeId(uuid::Uuid::nil())).await, None);
    let mut logged_in = client().await;
    assert_eq!(logged_in.ask(Hello::CODE, encode(&Hello { login: None }).unwrap()).await.unwrap().body[0], 0);
    let last = logged_in.ask(PullRing::CODE, encode(&PullRing { have: 0 }).unwrap()).await.unwrap();
    assert_eq!((last.verb, last.body.len()), (Goodbye::CODE, 0));
}
