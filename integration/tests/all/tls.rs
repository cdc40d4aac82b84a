//! Clusters with TLS and roles: unsafe starts, every kind of client, strangers at the peer port, and rotations under load.

use crate::{
    clients::python,
    cluster::wait_for,
    harness::{DEADLINE, HANG, Node, Sandbox, has_open_files, program, refused, skip},
    level::sized,
};
use bytes::{Bytes, BytesMut};
use kula_client::{Client, Context, Credentials, Options};
use kula_net::{Net, OsNet, Socket};
use kula_tls::{Identity, NodeTls};
use kula_types::{Life, NodeId, Timestamp};
use kula_wire::{
    Frame, FrameDecoder, Kind, Lane, PROTOCOL_MAX, PROTOCOL_MIN, Service, Verb, decode, encode,
    verbs::{
        link::{Fault, Hello, Introduction},
        ring::{PullRing, PulledRing},
    },
};
use std::{
    fs,
    io::Write,
    net::TcpStream,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::codec::Decoder;

/// A name that no stranger may learn.
const CLUSTER: &str = "canary-cluster";

/// The exit code of a program, and all that it printed.
pub fn run(command: &mut Command) -> (Option<i32>, String) {
    let output = command.stdin(Stdio::null()).output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

fn kula(directory: &Path, line: &str) -> Command {
    let mut command = program();
    command.args(line.split(' ')).current_dir(directory).env_remove("KULA_AT").env_remove("KULA_CERTS");
    command
}

#[track_caller]
pub fn succeeds(command: &mut Command) -> String {
    let (code, said) = run(command);
    assert_eq!(code, Some(0), "{command:?}: {said}");
    said
}

#[track_caller]
pub fn fails_with(command: &mut Command, words: &[&str]) {
    let (code, said) = run(command);
    assert!(code != Some(0) && words.iter().all(|word| said.contains(word)), "{command:?}: {said}");
}

pub fn installed(program: &str) -> Option<Command> {
    let is_there = Command::new(program).arg("--help").output().is_ok();
    if !is_there {
        skip(&format!("{program} is missing"));
    }
    is_there.then(|| Command::new(program))
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

/// A cluster of `kula cluster up --secure`, which ends when this is dropped.
pub struct Secure(pub Sandbox);

impl Secure {
    pub fn up(test: &str, nodes: usize) -> Secure {
        Secure::up_with(test, nodes, &[])
    }

    /// `settings` are `KEY=VALUE` for every node.
    pub fn up_with(test: &str, nodes: usize, settings: &[&str]) -> Secure {
        let secure = Secure(Sandbox::new(test));
        let base = secure.0.address_of(0);
        let mut up = secure.local(&format!("cluster up {nodes} --secure --base {base} --set cluster={CLUSTER}"));
        succeeds(up.args(settings.iter().flat_map(|setting| ["--set", setting])));
        secure
    }

    pub fn certs(&self) -> PathBuf {
        self.0.directory.join("kula-cluster/certs")
    }

    pub fn url(&self, number: usize) -> String {
        format!("https://{}:7080", self.0.address_of(number))
    }

    /// A command without an address or credentials.
    pub fn local(&self, line: &str) -> Command {
        kula(&self.0.directory, line)
    }

    /// A command of the operator at n1.
    pub fn kula(&self, line: &str) -> Command {
        self.local(&format!("--at {} --certs kula-cluster/certs --timeout 30s {line}", self.url(1)))
    }

    pub fn log(&self, number: usize) -> String {
        fs::read_to_string(self.0.directory.join(format!("kula-cluster/n{number}/log.jsonl"))).unwrap()
    }

    fn client(&self, nodes: usize) -> kula_client::Table {
        let options =
            Options { credentials: Credentials::load(Some(&self.certs()), None).unwrap(), ..Options::default() };
        let client = Client::with_options((1..=nodes).map(|number| self.url(number)), options).unwrap();
        client.table("kv.default").unwrap().within(DEADLINE)
    }
}

impl Drop for Secure {
    fn drop(&mut self) {
        run(&mut self.local("cluster down"));
    }
}

// Promise: P20
#[test]
fn beyond_loopback_a_node_starts_only_with_tls_and_roles_or_with_insecure() {
    let home = Sandbox::new("tls_starts");
    succeeds(&mut kula(&home.directory, "cert init"));
    succeeds(&mut kula(&home.directory, "cert issue node n1"));
    let certs = format!("--certs {}", home.directory.join("kula-certs/nodes/n1").display());
    let seed = format!("--seed {}:1", home.address);
    for number in 0..16 {
        let [is_exposed, has_tls, has_roles, is_insecure] = [1, 2, 4, 8].map(|bit| number & bit != 0);
        // The seed gives a node that listens on every address one to advertise, on a machine without a network too.
        let options = [
            (true, "--set listen.http=0 --set listen.peer=0 --set listen.cql=0"),
            (true, &seed),
            (is_exposed, "--set listen.address=0.0.0.0"),
            (has_tls, &certs),
            (has_roles, "--set auth.roles=true"),
            (is_insecure, "--insecure"),
        ];
        let words: Vec<&str> =
            options.iter().filter(|(is_on, _)| *is_on).flat_map(|(_, words)| words.split(' ')).collect();
        let sandbox = home.member(&number.to_string(), &home.address);
        if is_exposed && !is_insecure && !(has_tls && has_roles) {
            let (code, said) = refused(sandbox.command(&words));
            assert!(code == Some(2) && said.contains("K0609") && !sandbox.data().exists(), "{words:?}: {said}");
            assert_eq!(
                [said.contains("kula cert init"), said.contains("auth.roles=true")],
                [!has_tls, !has_roles],
                "{said}"
            );
        } else {
            let _node = Node::spawn(&sandbox, sandbox.command(&words));
            wait_for(&format!("{words:?}"), HANG, || sandbox.log().contains("\"event\":\"started\""));
            assert_eq!(sandbox.log().contains("https://"), has_tls, "{}", sandbox.log());
        }
    }
    let (code, said) = refused(home.command(&format!("--name n2 {certs}").split(' ').collect::<Vec<_>>()));
    assert!(code == Some(1) && said.contains("K0621") && said.contains("kula cert issue node n2"), "{said}");
}

#[test]
fn every_client_reaches_a_secure_cluster_which_grows_and_shrinks() {
    let secure = Secure::up("tls_clients", 3);
    // Larger than all buffers on the way, so that bytes which wait for a flush would be missed.
    let large = "0123456789abcdef".repeat(200_000);
    fs::write(secure.0.directory.join("large"), &large).unwrap();
    succeeds(&mut secure.kula("put large --file large -c all"));
    assert!(succeeds(&mut secure.kula("get large -c all")).starts_with(&large));
    fs::write(secure.0.directory.join("in.jsonl"), "{\"id\":\"a\",\"n\":1}\n{\"id\":\"b\",\"n\":2}\n").unwrap();
    let schema = "CREATE TABLE kv.rows (id text PRIMARY KEY, n int, large text)";
    succeeds(secure.kula("cql -e").arg(schema));
    for (table, key) in [("kv.default", " --key id"), ("kv.rows", "")] {
        succeeds(&mut secure.kula(&format!("import in.jsonl -t {table}{key}")));
    }
    assert_eq!(succeeds(&mut secure.kula("export - -t kv.rows")).matches("\"id\"").count(), 2);
    let script = format!(
        "INSERT INTO kv.rows (id, large) VALUES ('c', '{}'); SELECT large FROM kv.rows WHERE id = 'c';",
        &large[..500_000]
    );
    fs::write(secure.0.directory.join("large.cql"), script).unwrap();
    assert!(succeeds(&mut secure.kula("cql --output json -f large.cql")).contains(&large[..500_000]));

    if let Some(mut python) = python() {
        let program = "import sys, kula; c = kula.Kula(sys.argv[1], certs=sys.argv[2], timeout=30); c.put('py', 'thon'); print(c.get('py').value)";
        assert_eq!(succeeds(python.args(["-c", program, &secure.url(2)]).arg(secure.certs())), "b'thon'\n");
    }
    for version in ["1.2", "1.3"] {
        let Some(mut curl) = installed("curl") else { break };
        let words = format!(
            "-sSf --noproxy * --tlsv{version} --tls-max {version} --cacert ca.crt --cert client.crt --key client.key"
        );
        let said = succeeds(curl.args(words.split(' ')).arg(secure.url(3) + "/metrics").current_dir(secure.certs()));
        assert!(said.contains("kula_tls_certificate_expires_soon 0"), "{said}");
    }
    for (port, version, is_spoken) in [(9042, "-tls1_2", true), (7000, "-tls1_3", true), (7000, "-tls1_2", false)] {
        let Some(mut openssl) = installed("openssl") else { break };
        let own = "-CAfile ca.crt -cert nodes/n2/node.crt -key nodes/n2/node.key -verify_return_error -x509_strict";
        let words = format!("s_client -connect {}:{port} {version} {own}", secure.0.address);
        let (code, said) = run(openssl.args(words.split(' ')).current_dir(secure.certs()));
        assert!((code == Some(0)) == is_spoken && !said.contains(CLUSTER), "{words}: {said}");
    }
    let plain = secure.url(1).replace("https", "http");
    fails_with(&mut secure.local(&format!("--at {plain} status")), &["K1012", "use https://"]);
    fails_with(secure.local(&format!("--at {plain} cql -e")).arg(schema), &["K1012", "--certs"]);
    succeeds(&mut secure.local("cert init"));
    fails_with(&mut secure.local(&format!("--at {} --certs kula-certs status", secure.url(1))), &["K0622"]);

    for nodes in [4, 3] {
        succeeds(&mut secure.local(&format!("cluster up {nodes}")));
        assert!(succeeds(&mut secure.kula("get large -c all")).starts_with(&large));
    }
}

#[test]
fn a_client_with_tls_at_a_plain_node_is_told_what_to_type() {
    let sandbox = Sandbox::new("tls_plain");
    let node = Node::start(&sandbox, &[]);
    succeeds(&mut kula(&sandbox.directory, "cert init"));
    let options = format!("--at https://{}:7080 --certs kula-certs", sandbox.address);
    fails_with(
        &mut kula(&sandbox.directory, &format!("{options} status")),
        &["K1012", &format!("--at {}", node.url())],
    );
    fails_with(&mut kula(&sandbox.directory, &format!("{options} cql -e HELP")), &["K1012", "--certs"]);
}

/// A connection to the peer port, with frames of the test's own making.
pub struct Peer {
    socket: Socket,
    input: BytesMut,
    decoder: FrameDecoder,
    requests: u64,
}

impl Peer {
    pub fn new(socket: Socket) -> Peer {
        Peer { socket, input: BytesMut::new(), decoder: FrameDecoder::new(1 << 20), requests: 0 }
    }

    /// The answer; None if the node hangs up instead.
    pub async fn ask(&mut self, verb: u16, body: Bytes) -> Option<Frame> {
        self.requests += 1;
        let frame = Frame {
            kind: Kind::Request,
            lane: Lane::Request,
            verb,
            request: self.requests,
            deadline_ms: 0,
            trace: 0,
            body,
        };
        let mut bytes = BytesMut::new();
        frame.write(Timestamp::MAX, &mut bytes);
        self.socket.write_all(&bytes).await.ok()?;
        self.socket.flush().await.ok()?;
        loop {
            if let Ok(Some((frame, _))) = self.decoder.decode(&mut self.input) {
                return Some(frame);
            }
            self.socket.read_buf(&mut self.input).await.ok().filter(|count| *count > 0)?;
        }
    }

    pub async fn hello(&mut self, name: &str, node: NodeId) -> Option<Frame> {
        let introduction = Introduction {
            cluster: None,
            cluster_name: CLUSTER.into(),
            node,
            life: Life(1),
            boot: 77,
            name: name.into(),
            address: "127.77.0.77:7000".into(),
            ring_version: 0,
            directory_age: None,
        };
        let hello = Hello { protocol_min: PROTOCOL_MIN, protocol_max: PROTOCOL_MAX, introduction };
        self.ask(Hello::CODE, encode(&hello).unwrap()).await
    }
}

// Promise: P20
#[test]
fn a_stranger_learns_nothing_and_a_non_member_only_the_version_of_the_ring() {
    let secure = Secure::up("tls_strangers", 2);
    succeeds(&mut secure.kula("cert issue node n77"));
    succeeds(&mut secure.kula("cert issue client n77"));
    let status: serde_json::Value = serde_json::from_str(&succeeds(&mut secure.kula("status --json"))).unwrap();
    let member = NodeId(status["nodes"][1]["id"].as_str().unwrap().parse().unwrap());
    let (address, own) = (format!("{}:7000", secure.0.address), NodeId(uuid::Uuid::from_bytes([77; 16])));
    let identity = Identity { node: "n77".into(), advertised: None, address: None };
    let tls = NodeTls::load(&secure.certs().join("nodes/n77"), identity, kula_tls::now()).unwrap();
    runtime().block_on(async {
        for certs in [None, Some(secure.certs().join("nodes/n77")), Some(secure.certs().join("clients/n77"))] {
            let credentials = Credentials::load(certs.as_deref(), None).unwrap();
            let mut stranger =
                Peer::new(credentials.secure(&address, OsNet.connect(&address).await.unwrap()).await.unwrap());
            assert_eq!(stranger.hello("n77", own).await, None, "{certs:?}");
            assert!(stranger.input.len() <= 7, "more than an alert of TLS: {:?}", stranger.input);
        }
        let certified = async || Peer::new(tls.connect_peer(OsNet.connect(&address).await.unwrap()).0);
        for (name, node) in [("n78", own), ("n2", member), ("n77", member)] {
            assert_eq!(certified().await.hello(name, node).await, None, "{name}");
        }
        let mut newcomer = certified().await;
        newcomer.hello("n77", own).await.unwrap();
        let ring = newcomer.ask(PullRing::CODE, encode(&PullRing { have: 0 }).unwrap()).await.unwrap();
        assert!(matches!(decode(&ring.body), Ok(PulledRing::NotAMember { .. })), "{ring:?}");
        // The first verbs of every service, which are more than any has.
        let is_closed = |verb: &u16| {
            !matches!(Service::of(*verb), None | Some(Service::Link | Service::Gossip))
                && verb % 256 < 16
                && *verb != PullRing::CODE
        };
        for verb in (0..0x8400).filter(is_closed) {
            let answer = newcomer.ask(verb, Bytes::new()).await.unwrap();
            assert_eq!((answer.kind, decode(&answer.body)), (Kind::Fault, Ok(Fault::NotAMember)), "{verb:#06x}");
        }
    });
}

// Promise: P24
#[test]
fn handshakes_that_are_never_finished_keep_nobody_out_and_end() {
    if !has_open_files() {
        return;
    }
    let secure = Secure::up("tls_handshakes", 1);
    for line in
        ["role create ann --login", "grant MODIFY on kv to ann", "grant SELECT on kv to ann", "cert issue client ann"]
    {
        succeeds(&mut secure.kula(line));
    }
    let begin = |port: u16| {
        let mut stream = TcpStream::connect((secure.0.address.as_str(), port)).unwrap();
        // The head of a record, without the hello that it announces. The node may have cut the connection already.
        stream.write_all(&[22, 3, 1, 2, 0]).ok();
        stream.set_read_timeout(Some(HANG)).unwrap();
        stream
    };
    // At the HTTP port they fill one address's share and the reserve; at the peer port, the room for strangers.
    let ports = [(7080, 330), (7000, 80), (9042, 20)];
    let begun: Vec<TcpStream> =
        ports.iter().flat_map(|&(port, count)| (0..count).map(move |_| port)).map(begin).collect();
    succeeds(&mut secure.local(&format!("--at {} --certs kula-cluster/certs/clients/ann put k v", secure.url(1))));
    succeeds(&mut secure.kula("status"));
    for mut stream in begun {
        let ended = std::io::copy(&mut stream, &mut std::io::sink());
        assert!(!ended.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock), "{stream:?} is still open");
    }
    wait_for("room for a put", HANG, || run(&mut secure.kula("put k v")).0 == Some(0));
}

/// Ends a load, also when the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
fn the_authority_and_all_certificates_are_rotated_three_times_under_load_without_a_failed_request() {
    let secure = Secure::up("tls_rotation", 3);
    // A node may load `ca.crt` a moment before the other files, so it is the new certificate's end that shows a whole step.
    let issue = |words: &str| {
        let issued = succeeds(&mut secure.kula(&format!("cert rotate --output json {words}")));
        let issued: serde_json::Value = serde_json::from_str(&issued).unwrap();
        let loaded = format!("\"expires\":{}", issued["certificates"][0]["expires"]);
        wait_for("new certificates in use", HANG, || (1..=3).all(|number| secure.log(number).contains(&loaded)));
    };
    let loads = |number| secure.log(number).matches("certificates_loaded").count();
    let finish = || {
        let before = [1, 2, 3].map(loads);
        succeeds(&mut secure.kula("cert rotate --ca finish"));
        wait_for("the end of the old authority", HANG, || (1..=3).all(|number| loads(number) > before[number - 1]));
    };
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let load = scope.spawn(|| {
            runtime().block_on(async {
                let (kept, mut writes) = (secure.client(3), 0);
                while !is_over.load(Relaxed) {
                    // One client keeps its connections, and the other shakes hands for each request.
                    let key = format!("key-{writes}");
                    kept.put(key.as_str(), "value", Context::default()).await.unwrap();
                    assert_eq!(secure.client(3).get(key.as_str()).await.unwrap().values.len(), 1);
                    writes += 1;
                    tokio::time::sleep(Duration::from_millis(sized(100, 20))).await;
                }
                writes
            })
        });
        let stop = StopOnDrop(&is_over);
        for days in 100..103 {
            issue(&format!("--ca begin --valid-for {days}d"));
            finish();
        }
        drop(stop);
        assert!(load.join().unwrap() > 0);
    });
    // A node that starts now has none of the first files, and must be admitted by nodes that started with them.
    succeeds(&mut secure.local("cluster kill n2"));
    succeeds(&mut secure.local("cluster start n2"));
    succeeds(&mut secure.kula("put k v -c all"));

    issue("--all --valid-for 20m");
    let warnings = || run(&mut secure.kula("status")).1.matches("K0625").count();
    wait_for("a warning about each node", HANG, || warnings() == 3);
    assert!(secure.log(3).contains("certificate_expires"));
    issue("--valid-for 31d");
    wait_for("the end of the warnings", HANG, || warnings() == 0);
}

/// The files are those that `docs/operate/certificates.md` asks of a company's CA: RSA and Ed25519 keys below an intermediate authority.
#[test]
fn certificates_of_a_company_ca_work_and_others_of_its_root_are_refused_and_audited() {
    let Some(_) = installed("openssl") else { return };
    let home = Sandbox::new("tls_company");
    let script = r#"
        issue() { # file, common name, key, issuer or -, further options
            [ "$4" = - ] || set -- "$@" -CA "$4.crt" -CAkey "$4.key"
            openssl req -x509 -config /dev/null -noenc -days 90 -keyout "$1.key" -out "$1.crt" -subj "/O=Example/CN=$2" \
                -newkey "$3" "${@:5}"
        }
        mkdir node operator outsider
        issue root root rsa:2048 - -addext basicConstraints=critical,CA:true
        issue ca kula-prod rsa:2048 root -addext basicConstraints=critical,CA:true
        issue node/node n1 rsa:2048 ca -addext extendedKeyUsage=serverAuth,clientAuth -addext "subjectAltName=IP:$0"
        issue operator/client operator ed25519 ca -addext extendedKeyUsage=clientAuth
        issue outsider/client operator ed25519 root -addext extendedKeyUsage=clientAuth
        for holder in node operator outsider; do cp ca.crt $holder; done
    "#;
    succeeds(Command::new("bash").args(["-euc", script, &home.address]).current_dir(&home.directory));
    let certs = home.directory.join("node").display().to_string();
    let _node = Node::spawn(&home, home.command(&["--name", "n1", "--certs", &certs, "--set", "auth.roles=true"]));
    let ask =
        |holder, line| kula(&home.directory, &format!("--at https://{}:7080 --certs {holder} {line}", home.address));
    wait_for("a put of the operator", HANG, || run(&mut ask("operator", "put k v")).0 == Some(0));
    succeeds(ask("operator", "cql -e").arg("LIST ROLES"));
    fails_with(&mut ask("outsider", "get k"), &["K0622"]);
    let audited =
        || home.log().lines().filter(|line| line.contains("TLS handshake") && line.contains("\"audit\"")).count();
    wait_for("the audit of HTTP", HANG, || audited() > 0);
    let before = audited();
    assert_ne!(run(ask("outsider", "cql -e").arg("LIST ROLES")).0, Some(0));
    wait_for("the audit of CQL", HANG, || audited() > before);
}
