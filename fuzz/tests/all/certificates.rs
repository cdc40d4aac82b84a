//! The files of a node's certificate directory: as text, and as the DER within the PEM.
//!
//! Promise: P19

#![allow(clippy::disallowed_methods, reason = "certificates are read from real files")]

use crate::{input::Input, meter::Meter, target};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use kula_tls::{Authority, Identity, NodeTls, Subject, limits::LIFETIME};
use std::{
    fs,
    path::{Path, PathBuf},
    sync::LazyLock,
};

/// A corpus has one entry for each of these.
const FILES: [&str; 3] = ["ca.crt", "node.crt", "node.key"];
/// The settings of three kinds of connections are made from files of less than a kilobyte.
const FACTOR: usize = 256;
/// An input costs a write and the checks of some signatures.
const SHARE: usize = 20;

static OF_TEXT: LazyLock<PathBuf> = LazyLock::new(|| issue("text"));
static OF_DER: LazyLock<PathBuf> = LazyLock::new(|| issue("der"));

/// A new directory with the files of the node n1.
fn issue(target: &str) -> PathBuf {
    let certs = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("fuzz_certificates_{target}"));
    fs::remove_dir_all(&certs).ok();
    let subject = Subject::Node { name: "n1".into(), hosts: vec!["n1.example".into(), "10.0.0.1".into()] };
    Authority::create(&certs, kula_tls::now(), LIFETIME).unwrap().issue(subject).unwrap();
    Authority::node_directory(&certs, "n1")
}

fn texts(directory: &Path) -> Vec<Bytes> {
    FILES.map(|file| fs::read(directory.join(file)).unwrap().into()).to_vec()
}

fn ders(directory: &Path) -> Vec<Bytes> {
    let der = |text: Bytes| {
        let lines = str::from_utf8(&text).unwrap().lines().skip(1).take_while(|line| !line.starts_with('-'));
        STANDARD.decode(lines.collect::<String>()).unwrap().into()
    };
    texts(directory).into_iter().map(der).collect()
}

/// Loads the directory with `text` in place of the file that the input was made from.
fn loads(directory: &Path, input: &Input, text: &[u8], meter: &Meter) -> bool {
    let file = directory.join(FILES[input.pick % FILES.len()]);
    let (sound, key) = (fs::read(&file).unwrap(), fs::read_to_string(directory.join("node.key")).unwrap());
    fs::write(&file, text).unwrap();
    let identity = Identity { node: "n1".into(), advertised: Some("n1.example".into()), address: None };
    let loaded =
        meter.bounded(sound.len() + text.len(), FACTOR, || NodeTls::load(directory, identity, kula_tls::now()));
    fs::write(&file, sound).unwrap();
    let Err(error) = loaded else { return true };
    let shown = error.to_string();
    assert!(
        !shown.contains(char::is_control) && key.lines().skip(1).take(2).all(|line| !shown.contains(line)),
        "{shown:?}"
    );
    false
}

fn text(input: &Input, meter: &Meter) -> bool {
    loads(&OF_TEXT, input, &input.bytes, meter)
}

fn der(input: &Input, meter: &Meter) -> bool {
    let label = if FILES[input.pick % FILES.len()] == "node.key" { "PRIVATE KEY" } else { "CERTIFICATE" };
    let pem = format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(&input.bytes));
    loads(&OF_DER, input, pem.as_bytes(), meter)
}

target!(a_certificate_file_of_any_bytes, SHARE, texts(&OF_TEXT), text);
target!(a_certificate_or_key_of_any_bytes, SHARE, ders(&OF_DER), der);
