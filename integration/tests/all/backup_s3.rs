//! Backups into an S3 server (moto), behind a proxy that refuses or holds chosen requests. A held request is a fixed
//! place at which a process is killed.

mod clouds;

use crate::{
    backup::{MARK, assert_nowhere, backup, json_of, write},
    cluster::wait_for,
    harness::{Client, HANG, Node, Sandbox, skip, target},
    tls::{fails_with, succeeds},
};
use std::{
    collections::VecDeque,
    fs::{self, File},
    io::{self, BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex},
    thread,
};

const STORE: &str = "s3://bucket/k";
const TABLES: [&str; 3] = ["a", "b", "c"];

#[derive(Clone, Copy)]
pub enum Fault {
    /// The answer is this status with this code.
    Refuse(u16, &'static str),
    /// The request is served, so that a later one meets the next fault.
    Pass,
    /// The answer says that the object is in an archive.
    Archived,
    /// The server does not get the request.
    HoldRequest,
    /// As `HoldRequest`, and all other requests are held too until `S3::thaw`.
    FreezeBefore,
    /// The same after the server has carried the request out.
    FreezeAfter,
}

#[derive(Default)]
struct Proxy {
    /// Each fault meets the next request that begins with its text.
    faults: VecDeque<(&'static str, Fault)>,
    held_count: usize,
    /// Objects of data that the server has got.
    data_puts: usize,
    /// The heads of all requests.
    heads: Vec<String>,
    /// Connections are numbered as they come. Those of a frozen proxy, and those from before the last thaw, are held.
    connections: usize,
    is_frozen: bool,
    thawed_at: usize,
}

/// A process that is killed on drop.
struct Process(Child);

pub struct S3 {
    _server: Process,
    endpoint: String,
    proxy: Arc<Mutex<Proxy>>,
}

impl S3 {
    pub fn start(sandbox: &Sandbox) -> Option<S3> {
        let mut moto = Command::new(target().join("s3/bin/moto_server"));
        moto.args(["-H", &sandbox.address, "-p", "5000"]).stdout(Stdio::null()).stderr(Stdio::null());
        let server = Process(moto.spawn().map_err(|_| skip("moto is missing; run integration/s3/install")).ok()?);
        let address = format!("{}:5000", sandbox.address);
        let create = format!("PUT /bucket HTTP/1.1\r\nHost: {address}\r\nContent-Length: 0\r\n\r\n");
        wait_for("a bucket", HANG, || forward(&address, create.as_bytes()).is_ok());
        let listener = TcpListener::bind((sandbox.address.as_str(), 0)).unwrap();
        let s3 = S3 {
            _server: server,
            endpoint: format!("http://{}", listener.local_addr().unwrap()),
            proxy: Arc::default(),
        };
        let proxy = s3.proxy.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let (proxy, address) = (proxy.clone(), address.clone());
                let number = proxy.lock().map(|mut it| {
                    it.connections += 1;
                    it.connections
                });
                let number = number.unwrap();
                thread::spawn(move || serve(&client, number, &address, &proxy));
            }
        });
        Some(s3)
    }

    pub fn backup(&self, node: &Client, line: &str) -> Command {
        let mut command = backup(node, line, STORE);
        command
            .env("AWS_ENDPOINT_URL_S3", &self.endpoint)
            .env("AWS_ACCESS_KEY_ID", MARK)
            .env("AWS_SECRET_ACCESS_KEY", MARK);
        command
    }

    pub fn plan(&self, faults: &[(&'static str, Fault)]) {
        *self.proxy.lock().unwrap() = Proxy { faults: faults.iter().copied().collect(), ..Proxy::default() };
    }

    /// Serves again, but no connection that a killed node has left behind.
    fn thaw(&self) {
        forward(self.endpoint.trim_start_matches("http://"), b"THAW\r\n\r\n").unwrap();
    }

    fn wait_held(&self, count: usize) {
        wait_for(&format!("held request {count}"), HANG, || self.proxy.lock().unwrap().held_count >= count);
    }
}

/// Serves one request. The server closes each connection after its answer.
fn serve(mut client: &TcpStream, number: usize, server: &str, proxy: &Mutex<Proxy>) -> io::Result<()> {
    let (mut reader, mut head, mut body) = (BufReader::new(client), String::new(), Vec::new());
    for line in reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()) {
        match line.to_lowercase().split_once(": ") {
            Some(("expect", _)) => {
                client.write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?;
                continue;
            }
            Some(("content-length", bytes)) => body.resize(bytes.parse().unwrap(), 0),
            _ => {}
        }
        head += &format!("{line}\r\n");
    }
    reader.read_exact(&mut body)?;
    let pass_on = || {
        proxy.lock().unwrap().data_puts += usize::from(head.starts_with("PUT /bucket/k/data/"));
        forward(server, &[head.as_bytes(), b"\r\n", &body].concat())
    };
    let mut state = proxy.lock().unwrap();
    if head.starts_with("THAW") {
        (state.is_frozen, state.thawed_at) = (false, number);
        return Ok(());
    }
    if state.is_frozen || number < state.thawed_at {
        drop(state);
        return reader.read_exact(&mut [0]);
    }
    state.heads.push(head.to_lowercase());
    let fault = state.faults.pop_front_if(|(start, _)| head.starts_with(*start));
    state.is_frozen = matches!(fault, Some((_, Fault::FreezeBefore | Fault::FreezeAfter)));
    drop(state);
    if let Some(answer) = instance_metadata(&head, number) {
        return write!(client, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{answer}");
    }
    match fault.map(|(_, fault)| fault) {
        // Google Cloud Storage lists in another namespace, which is padded to the same length here.
        None if head.contains("list-type=2") => {
            let listed = String::from_utf8(pass_on()?).unwrap();
            let (amazon, google) =
                ("http://s3.amazonaws.com/doc/2006-03-01/\"", "http://doc.s3.amazonaws.com/2006-03-01\" ");
            return client.write_all(listed.replace(amazon, google).as_bytes());
        }
        None | Some(Fault::Pass) => return client.write_all(&pass_on()?),
        Some(Fault::Refuse(status, code)) => {
            let error = format!("<Error><Code>{code}</Code><AWSAccessKeyId>{MARK}</AWSAccessKeyId></Error>");
            return write!(client, "HTTP/1.1 {status} No\r\nConnection: close\r\n\r\n{error}");
        }
        Some(Fault::Archived) => {
            let answer = String::from_utf8(pass_on()?).unwrap();
            return client.write_all(answer.replacen("\r\n", "\r\nx-amz-storage-class: GLACIER\r\n", 1).as_bytes());
        }
        Some(Fault::FreezeAfter) => drop(pass_on()?),
        Some(Fault::HoldRequest | Fault::FreezeBefore) => {}
    }
    proxy.lock().unwrap().held_count += 1;
    reader.read_exact(&mut [0])
}

/// The answer of EC2's metadata service, whose keys have always just expired and are new each time.
fn instance_metadata(head: &str, number: usize) -> Option<String> {
    Some(match head.split(' ').nth(1)?.strip_prefix("/latest/")? {
        "meta-data/iam/security-credentials/role" => {
            format!(
                r#"{{"AccessKeyId":"role{number}","SecretAccessKey":"{MARK}","Token":"t","Expiration":"2020-01-01T00:00:00Z"}}"#
            )
        }
        _ => "role".into(),
    })
}

fn forward(server: &str, request: &[u8]) -> io::Result<Vec<u8>> {
    let (mut stream, mut answer) = (TcpStream::connect(server)?, Vec::new());
    stream.write_all(request)?;
    stream.read_to_end(&mut answer)?;
    Ok(answer)
}

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}

/// Starts a command and waits until it knows its task. The job may reach the store first, and a command whose node is
/// killed before that answer has nothing to continue.
fn begin(mut command: Command, sandbox: &Sandbox) -> Process {
    let log = sandbox.directory.join("command.log");
    let process = Process(command.stderr(File::create(&log).unwrap()).spawn().unwrap());
    let has_begun = || fs::read_to_string(&log).unwrap().contains("has begun");
    wait_for(&format!("a task in {}", log.display()), HANG, has_begun);
    process
}

/// A node with one key in each table, which makes one object each.
fn filled(sandbox: &Sandbox) -> Node<'_> {
    let node = Node::start(sandbox, &[]);
    for table in TABLES {
        node.make_table("shop", table, "lww");
        write(&node, "PUT", &format!("/kv/shop/{table}/key"), &[], table);
    }
    node
}

fn latest_task(node: &Client) -> serde_json::Value {
    node.get("/v1/tasks").json()["tasks"][0].take()
}

#[test]
fn a_backup_continues_after_a_kill_at_ten_places_and_so_does_its_restore() {
    use Fault::{FreezeAfter, FreezeBefore};
    let (old, new) = (Sandbox::new("backup_kills"), Sandbox::new("backup_kills_new"));
    let Some(s3) = S3::start(&old) else { return };
    let mut node = filled(&old);
    let places = [
        // Before and after the snapshot.
        ("HEAD /bucket/k/parts/", FreezeBefore),
        ("GET /bucket?", FreezeBefore),
        ("HEAD /bucket/k/data/", FreezeBefore),
        ("PUT /bucket/k/data/", FreezeBefore),
        ("PUT /bucket/k/data/", FreezeAfter),
        ("PUT /bucket/k/data/", FreezeAfter),
        ("PUT /bucket/k/parts/", FreezeBefore),
        ("PUT /bucket/k/parts/", FreezeAfter),
        ("PUT /bucket/k/backups/", FreezeBefore),
        ("PUT /bucket/k/backups/", FreezeAfter),
    ];
    s3.plan(&places);
    let mut command = begin(s3.backup(&node, "create --wait 5m --to"), &old);
    for count in 1..=places.len() {
        s3.wait_held(count);
        node.kill();
        s3.thaw();
        node = Node::start(&old, &[]);
    }
    assert!(command.0.wait().unwrap().success());
    assert_eq!(s3.proxy.lock().unwrap().data_puts, TABLES.len(), "nothing is sent twice");
    assert!(!old.data().join("snapshots/bac00000").exists());

    // First the node is killed, and then the node together with the command.
    let mut node = Node::start(&new, &[]);
    s3.plan(&[("GET /bucket/k/data/", FreezeBefore); 2]);
    let command = begin(s3.backup(&node, "restore --skip-verify --from"), &new);
    s3.wait_held(1);
    node.kill();
    s3.thaw();
    node = Node::start(&new, &[]);
    s3.wait_held(2);
    drop(command);
    node.kill();
    s3.thaw();
    node = Node::start(&new, &[]);
    let is_unfinished = || node.get("/v1/status").text().contains("a restore is unfinished");
    assert!(is_unfinished());
    succeeds(&mut s3.backup(&node, "restore --from"));
    assert!(!is_unfinished());
    TABLES.into_iter().for_each(|table| assert_eq!(node.get(&format!("/kv/shop/{table}/key")).text(), table));
}

#[test]
fn a_backup_of_a_table_whose_restore_is_unfinished_is_incomplete() {
    let sandbox = Sandbox::new("backup_half_restored");
    let Some(s3) = S3::start(&sandbox) else { return };
    let node = filled(&sandbox);
    let whole = json_of(&mut s3.backup(&node, "create --to"))["backup"].take();
    let restore =
        || s3.backup(&node, &format!("restore --table shop.a --as old --backup {} --from", whole.as_str().unwrap()));
    // The verification reads the object twice, for its digest and as an SSTable.
    s3.plan(&[
        ("GET /bucket/k/data/", Fault::Pass),
        ("GET /bucket/k/data/", Fault::Pass),
        ("GET /bucket/k/data/", Fault::Refuse(403, "ExpiredToken")),
    ]);
    fails_with(&mut restore(), &["K0751", "only a part of the data"]);
    fails_with(&mut s3.backup(&node, "create --to"), &["K0759", "shop.old: tokens"]);
    fails_with(&mut s3.backup(&node, "restore --table shop.a --as old --from"), &["K0760", whole.as_str().unwrap()]);
    succeeds(&mut restore());
    succeeds(&mut s3.backup(&node, "create --to"));
}

#[test]
fn wrong_credentials_a_full_or_silent_store_and_a_second_backup_are_named() {
    const PUT: &str = "PUT /bucket/k/data/";
    let sandbox = Sandbox::new("backup_s3_faults");
    let Some(s3) = S3::start(&sandbox) else { return };
    let node = filled(&sandbox);
    let create = || s3.backup(&node, "create --to");
    s3.plan(&[("GET", Fault::Refuse(403, "SignatureDoesNotMatch"))]);
    fails_with(&mut create(), &["K0751", "SignatureDoesNotMatch"]);
    s3.plan(&[(PUT, Fault::Refuse(507, "XMinioStorageFull"))]);
    fails_with(&mut create(), &["error K0752"]);
    s3.plan(&[(PUT, Fault::HoldRequest); 9]);
    fails_with(create().args(["--store-timeout", "2s"]), &["error K0753"]);

    s3.plan(&[(PUT, Fault::HoldRequest)]);
    let mut first = Process(create().args(["--store-timeout", "10m"]).spawn().unwrap());
    s3.wait_held(1);
    wait_for("the size of the backup", HANG, || {
        let task = latest_task(&node);
        task["state"] == "running" && task["bytes_total"].as_u64() > Some(0)
    });
    let task = latest_task(&node);
    assert_eq!(task["kind"], "backup", "{task}");
    fails_with(&mut create(), &["K0758", task["id"].as_str().unwrap()]);
    assert!(node.kula(&["task", "cancel", task["id"].as_str().unwrap()]).status.success());
    assert_eq!(first.0.wait().unwrap().code(), Some(1));
    fails_with(&mut s3.backup(&node, "verify --from"), &["K0750"]);

    // The node repeats its request, and finishes the backup without the command.
    s3.plan(&[(PUT, Fault::Refuse(503, "SlowDown")); 3]);
    let command = Process(create().spawn().unwrap());
    wait_for("the next task", HANG, || latest_task(&node)["id"] != task["id"]);
    drop(command);
    wait_for("the backup", HANG, || latest_task(&node)["state"] == "done");
    assert_eq!(json_of(&mut s3.backup(&node, "verify --restore --from"))["sampled"], TABLES.len());
    assert!(!node.get("/v1/tasks").text().contains(MARK));
    assert_nowhere(&sandbox.directory, MARK);
}

#[test]
fn many_requests_are_in_flight_and_keys_renew_at_a_store_that_throttles_and_has_no_conditional_writes() {
    let sandbox = Sandbox::new("backup_s3_providers");
    let Some(s3) = S3::start(&sandbox) else { return };
    let with_role = |mut command: Command| {
        let others =
            std::env::vars_os().map(|(name, _)| name).filter(|name| name.to_string_lossy().starts_with("AWS_"));
        others.for_each(|name| _ = command.env_remove(name));
        command.env("AWS_EC2_METADATA_SERVICE_ENDPOINT", &s3.endpoint).env("AWS_ENDPOINT_URL_S3", &s3.endpoint);
        command
    };
    filled(&sandbox).kill();
    let node = Node::from_command(&sandbox, with_role(sandbox.command(&[])));
    let create = || with_role(backup(&node, "create --aws-role --store-timeout 10m --to", STORE));

    s3.plan(&[("PUT /bucket/k/data/", Fault::HoldRequest); TABLES.len()]);
    let mut held = Process(create().spawn().unwrap());
    s3.wait_held(TABLES.len());
    assert!(node.kula(&["task", "cancel", latest_task(&node)["id"].as_str().unwrap()]).status.success());
    held.0.wait().unwrap();
    wait_for("the end of the task", HANG, || latest_task(&node)["state"] == "cancelled");

    // A server may refuse the header with the checksum, and a lifecycle rule may archive an object.
    s3.plan(&[("PUT /bucket/k/locks/", Fault::Refuse(400, "InvalidArgument"))]);
    succeeds(&mut create());
    s3.plan(&[("HEAD /bucket/k/data/", Fault::Archived); 2 * TABLES.len()]);
    assert!(succeeds(&mut create()).contains("sent again"));
    assert_eq!(s3.proxy.lock().unwrap().data_puts, TABLES.len());

    // Only the timeout ends the attempts.
    let throttled = [("PUT /bucket/k/parts/", Fault::Refuse(503, "SlowDown")); 7];
    s3.plan(&[&throttled[..], &[("PUT /bucket/k/parts/", Fault::Refuse(501, "NotImplemented"))]].concat());
    succeeds(&mut create());
    let heads = std::mem::take(&mut s3.proxy.lock().unwrap().heads);
    let puts = Vec::from_iter(heads.iter().filter(|head| head.starts_with("put /bucket/k/")));
    assert!(puts.iter().all(|head| head.contains("x-amz-checksum-sha256")), "{puts:?}");
    let keys = puts.iter().map(|head| head.split_once("credential=role").unwrap().1.split('/').next());
    assert!(keys.collect::<std::collections::BTreeSet<_>>().len() > 7, "{puts:?}");
    succeeds(&mut s3.backup(&node, "verify --from"));
    succeeds(&mut s3.backup(&node, "create --to"));
    assert_eq!(json_of(&mut s3.backup(&node, "prune --keep-last 1 --from"))["removed"].as_array().unwrap().len(), 3);
    assert_nowhere(&sandbox.directory, MARK);
}
