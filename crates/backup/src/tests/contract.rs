//! The contract of `store/objects.rs` for each kind of store, and the layers above it.

use super::*;
use crate::{
    S3Settings,
    limits::REQUESTS_IN_FLIGHT,
    store::{Existing, Objects, Page},
};
use bytes::Bytes;
use std::{
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    ops::Range,
    path::Path,
    process::{Child, Command, Stdio},
    sync::{
        RwLock,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};

/// `many` objects are listed, which should be more than a page of the store has.
pub(super) fn fulfils_the_contract(store: &Store, many: usize) {
    let (name, all) = ("data/one", 0..1_000);
    assert_eq!((store.get(name, all.clone()), store.size(name)), (Ok(None), Ok(None)));
    assert_eq!((store.list("data"), store.delete(name)), (Ok(Vec::new()), Ok(())));

    store.put(name, "first".into(), Existing::Kept).unwrap();
    store.put(name, "second".into(), Existing::Kept).unwrap();
    assert_eq!(store.get(name, all.clone()), Ok(Some(b"first".into())));
    store.put(name, "0123456789".into(), Existing::Replaced).unwrap();
    for (range, expected) in [(2..5, "234"), (7..99, "789"), (10..20, ""), (50..60, "")] {
        assert_eq!(store.get(name, range), Ok(Some(expected.into())));
    }
    assert_eq!(store.size(name), Ok(Some(10)));
    store.put(name, Bytes::new(), Existing::Replaced).unwrap();
    assert_eq!((store.get(name, all.clone()), store.size(name)), (Ok(Some(Vec::new())), Ok(Some(0))));

    let large = Vec::from_iter((0..=250_u8).cycle().take(crate::limits::OBJECT_BYTES + 1));
    store.put("database/large", large.clone().into(), Existing::Replaced).unwrap();
    assert!(store.get("database/large", 0..1 << 30) == Ok(Some(large)));
    assert_eq!(store.list("data"), Ok(vec!["one".into()]), "a directory is no prefix of another");
    assert_eq!((store.delete(name), store.delete(name), store.get(name, all)), (Ok(()), Ok(()), Ok(None)));

    let nested = ["chunks/v/1", "chunks/v/2"];
    nested.iter().for_each(|name| store.put(name, "abc".into(), Existing::Kept).unwrap());
    store.delete(nested[0]).unwrap();
    assert_eq!(store.list("chunks/v"), Ok(vec!["2".into()]));
    store.delete(nested[1]).unwrap();
    assert_eq!((store.list("chunks/v"), store.list("chunks")), (Ok(Vec::new()), Ok(Vec::new())));

    let (names, own) = (Vec::from_iter((0..many).map(|number| format!("{number:04}"))), store.clone());
    let put = move |name: String| own.put(&format!("parts/{name}"), "abc".into(), Existing::Kept);
    crate::background::in_parallel(names.clone(), 8, put).collect::<Result<(), _>>().unwrap();
    let mut listed = Vec::from_iter(store.listed("parts").unwrap().into_iter().map(|it| (it.name, it.bytes)));
    listed.sort();
    assert_eq!(listed, Vec::from_iter(names.into_iter().map(|name| (name, 3))));
}

fn opened(url: StoreUrl, s3: Option<S3Settings>) -> Store {
    Store::open(&Location { s3, ..Location::new(url, 120_000) }, true, TaskControl::default()).unwrap()
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the test removes its own folder")]
fn a_folder_fulfils_the_contract_on_a_simulated_and_a_real_disk() {
    fulfils_the_contract(&repository(&SimDisk::new(1)).store, 40);
    let path = std::env::temp_dir().join(format!("kula-store-{}", std::process::id()));
    fulfils_the_contract(&opened(StoreUrl::Folder(path.clone()), None), 600);
    std::fs::remove_dir_all(path).unwrap();
}

/// A process that is killed on drop.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}

/// The server of `integration/s3/install` with a bucket, and its URL.
fn moto() -> Option<(Server, String)> {
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let mut command = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/s3/bin/moto_server"));
    command.args(["-H", "127.0.0.1", "-p", &address.port().to_string()]).stdout(Stdio::null()).stderr(Stdio::null());
    let mut server = Server(command.spawn().ok()?);
    let mut stream = loop {
        assert!(server.0.try_wait().unwrap().is_none(), "moto has ended");
        match TcpStream::connect(address) {
            Ok(stream) => break stream,
            Err(_) => std::thread::sleep(Duration::from_millis(50)),
        }
    };
    write!(stream, "PUT /bucket HTTP/1.1\r\nHost: {address}\r\nContent-Length: 0\r\n\r\n").unwrap();
    stream.read_to_end(&mut Vec::new()).unwrap();
    Some((server, format!("http://{address}")))
}

/// `KULA_TEST_S3` is the URL of another server, with a bucket `bucket` and the key `test` whose secret is `test`.
#[test]
fn a_bucket_fulfils_the_contract() {
    let other = std::env::var("KULA_TEST_S3").ok().map(|url| (None, url));
    let Some((_server, endpoint)) = other.or_else(|| moto().map(|(server, url)| (Some(server), url))) else {
        let is_optional = level::Level::of_this_run().unwrap() == level::Level::Test;
        assert!(is_optional, "only a plain deploy/test may skip: moto is missing");
        return std::io::stderr().write_all(b"SKIPPED: a bucket's contract: run integration/s3/install\n").unwrap();
    };
    let [region, access_key, secret_key] = ["us-east-1", "test", "test"].map(String::from);
    let s3 =
        S3Settings { endpoint: Some(endpoint), region, access_key, secret_key: secret_key.into(), session_token: None };
    let url = |bucket: &str| StoreUrl::try_from(format!("s3://{bucket}/{}", std::process::id())).unwrap();
    fulfils_the_contract(&opened(url("bucket"), Some(s3.clone())), 1_001);
    let gone = opened(url("absent"), Some(s3));
    assert!(matches!(gone.list("parts"), Err(BackupError::NotFound { .. })), "a missing bucket is not an empty one");
}

/// A store whose only working call is `size`, which is told how many came before.
struct Scripted<F>(F, AtomicUsize);

impl<F: Fn(usize) -> Result<Option<u64>, BackupError> + Send + Sync> Objects for Scripted<F> {
    fn size(&self, _: &str) -> Result<Option<u64>, BackupError> {
        self.0(self.1.fetch_add(1, SeqCst))
    }

    fn get(&self, _: &str, _: Range<u64>) -> Result<Option<Vec<u8>>, BackupError> {
        Err(silence())
    }

    fn put(&self, _: &str, _: &Bytes, _: Existing) -> Result<(), BackupError> {
        Err(silence())
    }

    fn list(&self, _: &str, _: Option<String>) -> Result<Page, BackupError> {
        Err(silence())
    }

    fn delete(&self, _: &str) -> Result<(), BackupError> {
        Err(silence())
    }
}

fn silence() -> BackupError {
    BackupError::Silent { why: "status 503".into() }
}

pub(super) fn scripted(
    timeout: Duration,
    size: impl Fn(usize) -> Result<Option<u64>, BackupError> + Send + Sync + 'static,
) -> Store {
    Store::new(Arc::new(Scripted(size, AtomicUsize::new(0))), Patience { timeout, control: TaskControl::default() })
}

#[test]
fn only_silence_is_retried_and_only_until_the_timeout() {
    let long = Duration::from_secs(600);
    assert_eq!(scripted(long, |call| if call < 2 { Err(silence()) } else { Ok(Some(7)) }).size("x"), Ok(Some(7)));
    let denied = || BackupError::Denied { why: "status 403".into() };
    assert_eq!(scripted(long, move |call| if call == 0 { Err(denied()) } else { Ok(None) }).size("x"), Err(denied()));
    let given_up = scripted(Duration::from_millis(50), |_| Err(silence())).size("x");
    assert!(matches!(given_up, Err(BackupError::Silent { .. })));
}

#[test]
fn calls_that_never_return_are_abandoned_and_hold_a_bounded_number_of_threads() {
    let (gate, begun) = (Arc::new(RwLock::new(())), Arc::new(AtomicUsize::new(0)));
    let (_closed, own_gate, own_begun) = (gate.write().unwrap(), gate.clone(), begun.clone());
    let store = scripted(Duration::from_millis(30), move |_| {
        own_begun.fetch_add(1, SeqCst);
        drop(own_gate.read());
        Ok(None)
    });
    for _ in 0..REQUESTS_IN_FLIGHT + 5 {
        assert!(matches!(store.size("x"), Err(BackupError::Silent { .. })));
    }
    assert!(begun.load(SeqCst) <= REQUESTS_IN_FLIGHT);
}
