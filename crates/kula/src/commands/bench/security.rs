//! A node with TLS and roles, and a client that has logged in, while strangers flood the HTTP port from other addresses.

use super::{
    cluster::{OwnCluster, counter_sum},
    generator::{Load, Mix, Shape, make_table},
    login,
    report::{Phase, count, page},
};
use crate::{
    cli::{BenchSecurity, Global},
    cluster::{Member, client},
};
use futures::future::join_all;
use kula_tls::{Credentials, Login};
use serde_json::json;
use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    runtime::{Builder, Runtime},
};

const TABLE: &str = "bench.lww";
/// Loopback addresses of the strangers: enough to take all slots of the port.
const ADDRESSES: usize = 8;
/// Connections over which the wrong passwords are sent, without waiting for answers.
const GUESSING_CONNECTIONS: u32 = 200;
/// Pause of a stranger before it connects again.
const REDIAL_AFTER: Duration = Duration::from_secs(1);

pub fn run(wanted: &BenchSecurity, global: &Global) -> anyhow::Result<()> {
    let cost = login::measure()?;
    outln!(
        "authenticating and authorizing a known client: {:.0} ns by certificate, {:.0} ns by password",
        cost.by_certificate_ns,
        cost.by_password_ns
    );
    raise_file_limit()?;
    let (own, _) = OwnCluster::start_with(1, &[], true)?;
    let (node, pids) = (own.members().remove(0), own.pids());
    let (load, runtime) = (load_of_a_role(&node, wanted, global)?, runtime()?);
    runtime.block_on(load.fill())?;
    let measure = |name: &str| {
        anyhow::Ok(Phase { name: name.into(), ..runtime.block_on(load.phase(Mix::Mixed, wanted.span, &pids))? })
    };

    let calm = measure("calm")?;
    let hello = runtime.block_on(client_hello(&credentials(&node, "")?, node.http))?;
    let begin = async |stranger| begin_handshake(stranger, node.http, &hello).await;
    let begun = beside_flood(wanted.handshakes, begin, || measure("unfinished handshakes"))?;
    let (guesser, sent) = (credentials(&node, "wrong")?, AtomicU64::new(0));
    let every = Duration::from_secs(GUESSING_CONNECTIONS.into()) / wanted.passwords;
    let (number, began) = (GUESSING_CONNECTIONS as usize, kula_clock::stopwatch::now());
    let guess = async |stranger| guess_passwords(stranger, node.http, &guesser, every, &sent).await;
    let guessed = beside_flood(number, guess, || measure("wrong passwords"))?;
    let per_second = |total: u64| count(total) / began.elapsed().as_secs_f64();
    let (sent, refused) =
        (per_second(sent.load(Relaxed)), per_second(counter_sum(&[client(&node)], "kula_access_refused_total")?));

    let p99 = |phase: &Phase| count(phase.latency.value_at_quantile(0.99));
    let (of_passwords, of_handshakes) = (p99(&guessed) / p99(&calm), p99(&begun) / p99(&calm));
    outln!("1 node with TLS and roles, {} gets and puts a second\n{}", wanted.rate, page(&[calm, begun, guessed]));
    outln!("wrong passwords a second: {sent:.0} sent, {refused:.0} checked and refused; a refusal ends its connection");
    outln!(
        "p99 relative to calm: {of_passwords:.2} beside them, {of_handshakes:.2} beside {} handshakes",
        wanted.handshakes
    );
    Ok(())
}

fn runtime() -> std::io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

/// Each stranger needs a file descriptor.
fn raise_file_limit() -> std::io::Result<()> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let maximum = getrlimit(Resource::Nofile).maximum;
    Ok(setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?)
}

fn credentials(node: &Member, password: &str) -> anyhow::Result<Credentials> {
    Ok(Credentials::load(node.certs.as_deref(), Some(Login { user: "app".into(), password: password.into() }))?)
}

/// The load of the role `app`, which logs in by its password.
fn load_of_a_role(node: &Member, wanted: &BenchSecurity, global: &Global) -> anyhow::Result<Load> {
    make_table(&node.url(), TABLE, &Global { certs: node.certs.clone(), user: None, ..global.clone() })?;
    let operator = client(node);
    let command = |path, body: serde_json::Value| operator.expect("POST", path, &[], body.to_string().as_bytes());
    command("/v1/roles", json!({ "name": "app", "login": true, "password": "right" }))?;
    for permission in ["SELECT", "MODIFY"] {
        command("/v1/roles/app/grant", json!({ "permission": permission, "on": "keyspace bench" }))?;
    }
    let (nodes, table, consistency, rate) = (vec![node.url()], TABLE.into(), "quorum".into(), Some(wanted.rate));
    let shape = Shape { nodes, table, consistency, connections: 16, keys: 1_000, value_bytes: 1_024, rate };
    Ok(Load::new(&shape)?.with_credentials(credentials(node, "right")?))
}

/// Runs `measure` while `strangers` strangers, on a thread of their own, each repeat `visit`.
fn beside_flood<T>(
    strangers: usize,
    visit: impl AsyncFn(usize) -> anyhow::Result<()> + Sync,
    measure: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let (runtime, (stop, stopped)) = (runtime()?, futures::channel::oneshot::channel::<()>());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let visit = &visit;
            let repeat = |stranger: usize| async move {
                // Strangers that all came in the same millisecond would measure that burst alone.
                tokio::time::sleep(REDIAL_AFTER.mul_f64(count(stranger as u64) / count(strangers as u64))).await;
                loop {
                    // The node ends such connections in many ways.
                    drop(visit(stranger).await);
                    tokio::time::sleep(REDIAL_AFTER).await;
                }
            };
            drop(runtime.block_on(futures::future::select(join_all((0..strangers).map(repeat)), stopped)));
        });
        let measured = measure();
        drop(stop);
        measured
    })
}

async fn connect(stranger: usize, node: SocketAddr) -> anyhow::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((Ipv4Addr::new(127, 10, 0, u8::try_from(1 + stranger % ADDRESSES)?), 0).into())?;
    Ok(socket.connect(node).await?)
}

/// Sends a request with a wrong password once in `every`, and drops the answers.
async fn guess_passwords(
    stranger: usize,
    node: SocketAddr,
    credentials: &Credentials,
    every: Duration,
    sent: &AtomicU64,
) -> anyhow::Result<()> {
    let socket = credentials.secure(&node.to_string(), Box::new(connect(stranger, node).await?)).await?;
    let (mut input, mut output) = tokio::io::split(socket);
    let guess = async {
        let mut due = tokio::time::interval(every);
        loop {
            due.tick().await;
            let login = Login { user: "app".into(), password: sent.fetch_add(1, Relaxed).to_string() }.basic();
            let request = format!("GET /kv/bench/lww/k HTTP/1.1\r\nHost: {node}\r\nAuthorization: {login}\r\n\r\n");
            output.write_all(request.as_bytes()).await?;
            output.flush().await?;
        }
    };
    tokio::select! {
        failed = guess => failed,
        ended = async { tokio::io::copy(&mut input, &mut tokio::io::sink()).await } => Ok(ended.map(drop)?),
    }
}

/// The first message of a client's handshake. The node answers it with a key exchange and a signature.
async fn client_hello(credentials: &Credentials, node: SocketAddr) -> anyhow::Result<Vec<u8>> {
    let ((near, mut far), mut hello, address) = (tokio::io::duplex(1 << 16), Vec::new(), node.to_string());
    tokio::select! {
        _ = credentials.secure(&address, Box::new(near)) => anyhow::bail!("a handshake ended without a node"),
        read = far.read_buf(&mut hello) => read?,
    };
    Ok(hello)
}

/// Sends a hello and nothing more, and waits until the node hangs up.
async fn begin_handshake(stranger: usize, node: SocketAddr, hello: &[u8]) -> anyhow::Result<()> {
    let mut socket = connect(stranger, node).await?;
    socket.write_all(hello).await?;
    Ok(tokio::io::copy(&mut socket, &mut tokio::io::sink()).await.map(drop)?)
}
