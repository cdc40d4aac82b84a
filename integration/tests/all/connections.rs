//! One suite for the connections of CQL, HTTP and the binary protocol: the same bounds, refusals and returns at each port.
//!
//! All of 127.0.0.0/8 is this machine, so each client has an address of its own.

use crate::{
    cluster::wait_for,
    harness::{HANG, Node, Sandbox},
};
use bytes::BytesMut;
use kula_wire::{
    Kind, encode,
    verbs::client::{Hello, PREFACE, write_frame},
};
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, connect, socket_with};
use std::{
    io::{Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpStream},
};

const PER_CLIENT: usize = 4;
const ALL: usize = 16;

struct FrontEnd {
    name: &'static str,
    port: u16,
    /// The first request of a connection.
    greeting: Vec<u8>,
}

fn front_ends() -> [FrontEnd; 3] {
    let http = b"GET /kv/kv/default/a HTTP/1.1\r\nHost: localhost\r\n\r\n".to_vec();
    let startup = b"\x04\0\0\0\x01\0\0\0\x16\0\x01\0\x0bCQL_VERSION\0\x053.4.7".to_vec();
    let mut hello = BytesMut::from(&PREFACE[..]);
    write_frame::<Hello>(Kind::Request, 1, 0, encode(&Hello { login: None }).unwrap(), &mut hello);
    [("CQL", 9042, startup), ("HTTP", 7080, http), ("binary", 7000, hello.to_vec())]
        .map(|(name, port, greeting)| FrontEnd { name, port, greeting })
}

impl FrontEnd {
    /// A connection that has said nothing yet.
    fn dial(&self, sandbox: &Sandbox, client: u8) -> TcpStream {
        // Nodes of other tests would inherit the socket, and keep its connection open.
        let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None).unwrap();
        bind(&socket, &SocketAddr::from((Ipv4Addr::new(127, 79, 0, client), 0))).unwrap();
        connect(&socket, &SocketAddr::new(sandbox.address.parse().unwrap(), self.port)).unwrap();
        let stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(HANG)).unwrap();
        stream
    }

    /// A connection that was served, or the text of its refusal.
    fn open(&self, sandbox: &Sandbox, client: u8) -> Result<TcpStream, String> {
        let (mut stream, mut answer) = (self.dial(sandbox, client), [0; 4_096]);
        stream.write_all(&self.greeting).unwrap();
        let length = stream.read(&mut answer).unwrap();
        assert!(length > 0, "{} has closed a connection without a reason", self.name);
        let text = String::from_utf8_lossy(&answer[..length]).into_owned();
        if text.contains("K0311") { Err(text) } else { Ok(stream) }
    }

    fn open_all(&self, sandbox: &Sandbox, client: u8) -> (Vec<TcpStream>, String) {
        let mut held = Vec::new();
        loop {
            match self.open(sandbox, client) {
                Ok(stream) if held.len() < ALL => held.push(stream),
                other => return (held, other.err().unwrap_or_else(|| panic!("{} has no bound", self.name))),
            }
        }
    }
}

// Promise: P24
#[test]
fn every_front_end_bounds_each_client_and_all_says_why_and_takes_slots_back() {
    for front in front_ends() {
        let (sandbox, name) = (Sandbox::new("connections"), front.name);
        let settings = [("connections_per_client", PER_CLIENT), ("http_connections", ALL), ("cql_connections", ALL)]
            .map(|(setting, value)| format!("--set=listen.{setting}={value}"));
        let node = Node::start(&sandbox, &settings.each_ref().map(String::as_str));

        let (first, refusal) = front.open_all(&sandbox, 1);
        assert!(first.len() == PER_CLIENT && refusal.contains("listen.connections_per_client"), "{name}: {refusal}");
        let others: Vec<_> = (2..=4).flat_map(|client| front.open_all(&sandbox, client).0).collect();
        // The harness holds one connection of HTTP.
        assert!((ALL - 1..=ALL).contains(&(first.len() + others.len())), "{name}: {}", others.len());
        let refusal = front.open(&sandbox, 5).unwrap_err();
        assert!(!refusal.contains("per_client") && refusal.contains(&ALL.to_string()), "{name}: {refusal}");

        // Silent connections fill the reserve, and a client that asks at once still gets its answer.
        let silent: Vec<_> = (0..100).map(|_| front.dial(&sandbox, 1)).collect();
        assert!(front.open(&sandbox, 5).is_err() && node.is_ready(), "{name}");

        drop((first, silent));
        wait_for("slots to be given back", HANG, || front.open_all(&sandbox, 5).0.len() == PER_CLIENT);
    }
}

#[test]
fn an_http_client_that_redials_at_once_gets_few_refusals_a_second_and_others_are_served() {
    if !crate::harness::has_open_files() {
        return;
    }
    let (sandbox, [_, http, _]) = (Sandbox::new("redials"), front_ends());
    let _node = Node::start(&sandbox, &["--set=listen.connections_per_client=4", "--set=listen.http_connections=64"]);
    let (_held, _) = http.open_all(&sandbox, 1);
    // A slow machine only lowers the count.
    let began = std::time::Instant::now();
    let tries = (0..).take_while(|_| began.elapsed().as_secs() < 2);
    let refusals = tries.filter(|_| http.open(&sandbox, 1).is_err()).count();
    assert!((1..=150).contains(&refusals), "{refusals}");
    assert!(http.open(&sandbox, 2).is_ok());
}
