//! Overload at the front end: more connections than a node takes, and one client at full speed beside nine polite ones.
//!
//! All of 127.0.0.0/8 is this machine, so each client has an address of its own.

use crate::{
    cluster::wait_for,
    harness::{HANG, Node, Sandbox, has_open_files},
    level::sized,
};
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, connect, socket_with};
use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    sync::{
        Barrier,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    thread::sleep,
    time::Duration,
};

/// One connection of a client, made again when it breaks.
struct Caller {
    from: Ipv4Addr,
    to: SocketAddr,
    stream: Option<TcpStream>,
}

impl Caller {
    fn new(from: Ipv4Addr, sandbox: &Sandbox) -> Self {
        Caller { from, to: SocketAddr::new(sandbox.address.parse().unwrap(), 7080), stream: None }
    }

    fn open(&mut self) -> io::Result<&mut TcpStream> {
        if self.stream.is_none() {
            // Nodes of other tests would inherit the socket, and keep its connection open.
            let new = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
            bind(&new, &SocketAddr::from((self.from, 0)))?;
            connect(&new, &self.to)?;
            let new = TcpStream::from(new);
            new.set_nodelay(true)?;
            new.set_read_timeout(Some(HANG))?;
            self.stream = Some(new);
        }
        Ok(self.stream.as_mut().unwrap())
    }

    /// The status, and the whole answer.
    fn ask(&mut self, request: &[u8]) -> io::Result<(u16, String)> {
        let answer = self.open().and_then(|stream| {
            stream.write_all(request)?;
            read_answer(stream)
        });
        if !matches!(&answer, Ok((_, text)) if !text.to_ascii_lowercase().contains("connection: close")) {
            self.stream = None;
        }
        answer
    }
}

fn read_answer(stream: &mut TcpStream) -> io::Result<(u16, String)> {
    let (mut answer, mut piece) = (Vec::new(), [0; 16 << 10]);
    let mut whole = None;
    while whole.is_none_or(|whole| answer.len() < whole) {
        let count = stream.read(&mut piece)?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        answer.extend_from_slice(&piece[..count]);
        if whole.is_none()
            && let Some(head) = answer.windows(4).position(|window| window == b"\r\n\r\n")
        {
            let text = String::from_utf8_lossy(&answer[..head]).to_ascii_lowercase();
            let length = text.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse::<usize>().ok());
            whole = Some(head + 4 + length.unwrap_or(0));
        }
    }
    let text = String::from_utf8_lossy(&answer).into_owned();
    Ok((text.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0), text))
}

fn request(method: &str, path: &str, body: &str) -> Vec<u8> {
    format!("{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}", body.len()).into_bytes()
}

// Promise: P24
#[test]
fn idle_connections_of_a_few_clients_shut_nobody_out() {
    if !has_open_files() {
        return;
    }
    let sandbox = Sandbox::new("overload_connections");
    let node = Node::start(&sandbox, &[]);
    let get = request("GET", "/kv/kv/default/a", "");
    let live = request("GET", "/healthz/live", "");
    let client = |number| Ipv4Addr::new(127, 78, 0, number);
    let refused = |number, max: usize| {
        let (status, text) = Caller::new(client(number), &sandbox).ask(&get).unwrap();
        let is_named = text.contains("K0311") && text.contains(&format!("\"connections_max\":{max}"));
        assert!(status == 503 && is_named, "{text}");
    };
    // Four clients take all 1,024. The last gets one less: the harness has one too.
    let mut held = Vec::new();
    for number in 1..=4 {
        for _ in 0..256 {
            let mut caller = Caller::new(client(number), &sandbox);
            assert_eq!(caller.ask(&live).unwrap().0, 200);
            held.push(caller);
        }
        if number < 4 {
            refused(number, 256);
        }
    }
    refused(5, 1_024);
    assert_eq!(held[0].ask(&get).unwrap().0, 404);
    // Further silent connections keep neither health checks nor operators out.
    let silent: Vec<Caller> = (0..500)
        .map(|_| {
            let mut caller = Caller::new(client(1), &sandbox);
            caller.open().unwrap();
            caller
        })
        .collect();
    assert!(node.is_ready());
    let status = node.kula(&["status"]);
    assert_eq!(status.status.code(), Some(0), "{status:?}");
    drop((held, silent));
    wait_for("places to be given back", HANG, || {
        Caller::new(client(5), &sandbox).ask(&get).is_ok_and(|(status, _)| status == 404)
    });
}

/// A request that one client repeats at full speed, over all connections that it may have.
struct Greed {
    name: &'static str,
    request: Vec<u8>,
    connections: usize,
}

const TABLE: &str = "/kv/shop/carts";
const POLITE: u8 = 9;

// Promise: P24
#[test]
fn a_client_at_full_speed_leaves_polite_ones_what_they_ask_for() {
    if !has_open_files() {
        return;
    }
    let sandbox = Sandbox::new("overload_fairness");
    let node = Node::start(&sandbox, &[]);
    node.make_table("shop", "carts", "lww");
    // A node works on 64 items of a batch at a time, so 256 batches of either size would overfill its mailboxes.
    let keys = sized(64, 1_000);
    for key in 0..keys {
        assert_eq!(node.put(&format!("{TABLE}/k{key}"), &"v".repeat(100)).status, 204);
    }
    let items: Vec<String> = (0..keys).map(|key| format!(r#"{{"op":"get","key":"k{key}"}}"#)).collect();
    let batch = format!(r#"{{"items":[{}]}}"#, items.join(","));
    let greeds = [
        Greed { name: "gets", request: request("GET", &format!("{TABLE}/k1"), ""), connections: 256 },
        Greed { name: "puts", request: request("PUT", &format!("{TABLE}/greedy"), "v"), connections: 256 },
        Greed { name: "scans", request: request("GET", &format!("{TABLE}?limit=1000"), ""), connections: 256 },
        Greed { name: "batches", request: request("POST", &format!("{TABLE}:batch"), &batch), connections: 256 },
    ];
    let shares = greeds.map(|greed| (greed.name, share_of_the_polite(&greed, &sandbox)));
    assert!(shares.iter().all(|(_, least)| *least >= 90), "percent of the client that got least: {shares:?}");
}

/// Requests of each polite client.
fn polite_requests() -> usize {
    sized(3, 10)
}

/// Percent of its requests that the polite client got which got least.
fn share_of_the_polite(greed: &Greed, sandbox: &Sandbox) -> usize {
    let (over, taken) = (AtomicBool::new(false), AtomicUsize::new(0));
    let connected = Barrier::new(greed.connections + 1);
    let got = std::thread::scope(|scope| {
        for _ in 0..greed.connections {
            scope.spawn(|| {
                let mut caller = Caller::new(Ipv4Addr::new(127, 78, 1, 1), sandbox);
                caller.open().ok();
                connected.wait();
                while !over.load(Relaxed) {
                    match caller.ask(&greed.request) {
                        Ok((status, _)) if status < 300 => drop(taken.fetch_add(1, Relaxed)),
                        // The client retries at once.
                        Ok(_) | Err(_) => {}
                    }
                }
            });
        }
        connected.wait();
        let polite: Vec<_> = (0..POLITE).map(|number| scope.spawn(move || polite(number, sandbox))).collect();
        let got: Vec<usize> = polite.into_iter().map(|client| client.join().unwrap()).collect();
        over.store(true, Relaxed);
        got
    });
    let asked = polite_requests();
    println!("one client's {}: {} answered; of {asked} each polite client got {got:?}", greed.name, taken.into_inner());
    got.iter().min().unwrap() * 100 / asked
}

/// A put, a get and a page in turn. The number of good answers.
fn polite(number: u8, sandbox: &Sandbox) -> usize {
    let (key, page) = (format!("{TABLE}/polite{number}"), format!("{TABLE}?limit=10"));
    let requests = [request("PUT", &key, "v"), request("GET", &key, ""), request("GET", &page, "")];
    let mut caller = Caller::new(Ipv4Addr::new(127, 78, 2, number + 1), sandbox);
    let mut got = 0;
    for request in requests.iter().cycle().take(polite_requests()) {
        sleep(Duration::from_millis(sized(0, 500)));
        match caller.ask(request) {
            Ok((status, _)) if status < 300 => got += 1,
            other => println!("polite client {number} got {other:?}"),
        }
    }
    got
}
