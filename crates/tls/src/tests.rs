//! Real files and real handshakes, over sockets in memory.

#![allow(clippy::disallowed_methods, reason = "the tests spoil files")]

use crate::{limits::*, *};
use kula_net::Socket;
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const DAY: Duration = Duration::from_secs(24 * 3_600);

/// An authority in a directory of its own, with the nodes n1 and n2.
struct Certs(PathBuf);

impl Certs {
    fn new(test: &str) -> Certs {
        let target = std::env::current_exe().unwrap().ancestors().nth(3).unwrap().to_path_buf();
        let certs = Certs(target.join("tmp").join(format!("tls_{test}")));
        fs::remove_dir_all(&certs.0).ok();
        let authority = Authority::create(&certs.0, now(), LIFETIME).unwrap();
        for name in ["n1", "n2"] {
            authority.issue(node(name)).unwrap();
        }
        certs
    }

    fn authority(&self) -> Authority {
        Authority::open(&self.0, now(), LIFETIME).unwrap()
    }

    fn of(&self, name: &str) -> PathBuf {
        Authority::node_directory(&self.0, name)
    }

    fn node(&self, name: &str) -> NodeTls {
        NodeTls::load(&self.of(name), identity(name), now()).unwrap()
    }

    fn operator(&self) -> Credentials {
        Credentials::load(Some(&self.0), None).unwrap()
    }

    /// The operator's credentials, from files that no rotation changes.
    fn operator_as_of_now(&self, name: &str) -> Credentials {
        let kept = self.0.join(name);
        fs::create_dir(&kept).unwrap();
        copy(&self.0, &kept, &["ca.crt", "client.crt", "client.key"]);
        Credentials::load(Some(&kept), None).unwrap()
    }
}

fn node(name: &str) -> Subject {
    Subject::Node { name: name.into(), hosts: vec![format!("{name}.example"), "10.0.0.1".into()] }
}

fn identity(name: &str) -> Identity {
    Identity { node: name.into(), advertised: None, address: None }
}

fn copy(from: &Path, to: &Path, files: &[&str]) {
    for file in files {
        fs::copy(from.join(file), to.join(file)).unwrap();
    }
}

fn sockets() -> (Socket, Socket) {
    let (near, far) = tokio::io::duplex(1 << 16);
    (Box::new(near), Box::new(far))
}

/// Sends a byte and awaits the other side's.
async fn greet(mut socket: Socket) -> Result<(), &'static str> {
    let greeted = async {
        socket.write_all(b"!").await?;
        socket.flush().await?;
        socket.read_u8().await
    };
    greeted.await.map(drop).map_err(|error| HandshakeError::of(&error).code())
}

/// The names that the accepting and the connecting node learn, or the code of the connecting node's error.
async fn link(from: &NodeTls, to: &NodeTls) -> Result<String, &'static str> {
    let (near, far) = sockets();
    let ((near, server), (far, client)) = (from.connect_peer(near), to.accept_peer(far));
    let (connected, accepted) = tokio::join!(greet(near), greet(far));
    connected.and(accepted).map(|()| format!("{} to {}", client.get().unwrap(), server.get().unwrap()))
}

/// The role that the node learns, or the code of the client's error.
async fn visit(client: &Credentials, host: &str, node: &NodeTls) -> Result<Option<String>, &'static str> {
    let (near, far) = sockets();
    let connect = async { greet(client.secure(&format!("{host}:1"), near).await.map_err(|error| error.code())?).await };
    let accept = async {
        let Ok(ClientHandshake::Done { socket, certificate }) = node.accept_client(far).await else { return None };
        greet(socket).await.ok().and(certificate)
    };
    let (connected, certificate) = tokio::join!(connect, accept);
    connected.map(|()| certificate.map(|certificate| certificate.name))
}

// Promise: P20
#[test]
fn each_bad_file_is_refused_with_its_own_code() {
    let (certs, other) = (Certs::new("bad"), Certs::new("bad_other"));
    let n1 = certs.of("n1");
    let code = |identity, at| NodeTls::load(&n1, identity, at).map(drop).map_err(|error| error.code());
    assert_eq!(code(identity("n1"), now()), Ok(()));
    assert_eq!(code(identity("n1"), now() + 366 * DAY), Err("K0619"));
    assert_eq!(code(identity("n1"), now() - 365 * DAY), Err("K0620"));
    assert_eq!(code(identity("n2"), now()), Err("K0621"));
    let at = |host: &str| Identity { advertised: Some(host.into()), ..identity("n1") };
    assert_eq!([code(at("n1.example"), now()), code(at("n2.example"), now())], [Ok(()), Err("K0621")]);
    let on = |address: &str| Identity { address: address.parse().ok(), ..identity("n1") };
    assert_eq!([code(on("10.0.0.1"), now()), code(on("10.0.0.2"), now())], [Ok(()), Err("K0621")]);

    let spoiled = |spoil: &dyn Fn()| {
        certs.authority().issue(node("n1")).unwrap();
        spoil();
        code(identity("n1"), now()).unwrap_err()
    };
    assert_eq!(spoiled(&|| copy(&other.of("n1"), &n1, &["node.crt", "node.key"])), "K0622");
    assert_eq!(spoiled(&|| copy(&certs.of("n2"), &n1, &["node.key"])), "K0623");
    assert_eq!(
        spoiled(&|| fs::set_permissions(n1.join("node.key"), fs::Permissions::from_mode(0o644)).unwrap()),
        "K0624"
    );
    assert_eq!(spoiled(&|| fs::remove_file(n1.join("ca.crt")).unwrap()), "K0618");
    for file in ["ca.crt", "node.crt", "node.key"] {
        let cut = || fs::write(n1.join(file), &fs::read(n1.join(file)).unwrap()[..100]).unwrap();
        assert_eq!(spoiled(&cut), "K0618", "{file}");
    }
    let of_a_client = || {
        let client = certs.authority().issue(Subject::Client { name: "n1".into() }).unwrap().directory;
        fs::copy(client.join("client.crt"), n1.join("node.crt")).unwrap();
        fs::copy(client.join("client.key"), n1.join("node.key")).unwrap();
    };
    assert_eq!(spoiled(&of_a_client), "K0621");
}

// Promise: P20
#[tokio::test]
async fn the_peer_port_passes_no_byte_without_a_nodes_certificate() {
    let (certs, other) = (Certs::new("peers"), Certs::new("peers_other"));
    let n1 = certs.node("n1");
    assert_eq!(link(&certs.node("n2"), &n1).await.unwrap(), "n2 to n1");
    assert_eq!(link(&other.node("n2"), &n1).await, Err("K0622"));
    // This stranger trusts the cluster, and the cluster does not trust it.
    let both = [&other.0, &certs.0].map(|directory| fs::read(directory.join("ca.crt")).unwrap()).concat();
    fs::write(other.of("n2").join("ca.crt"), both).unwrap();
    assert_eq!(link(&other.node("n2"), &n1).await, Err("K0622"));
    let anonymous = Credentials::load(Some(&certs.of("n2")), None).unwrap();
    for (client, code) in [(certs.operator(), "K0621"), (anonymous, "K0622"), (Credentials::default(), "K1012")] {
        let (near, far) = sockets();
        let (far, name) = n1.accept_peer(far);
        let connect = async {
            let mut socket = client.secure("n1.example:7000", near).await.unwrap();
            socket.write_all(b"hello, n1").await.ok();
            socket.read_u8().await.is_ok_and(|byte| byte == b'!')
        };
        assert_eq!((tokio::join!(connect, greet(far)), name.get()), ((false, Err(code)), None));
    }
}

#[tokio::test]
async fn only_a_clients_certificate_names_a_role() {
    let (certs, other) = (Certs::new("clients"), Certs::new("clients_other"));
    let n1 = certs.node("n1");
    assert_eq!(visit(&certs.operator(), "n1.example", &n1).await, Ok(Some(OPERATOR.into())));
    assert_eq!(visit(&certs.operator(), "n2.example", &n1).await, Err("K0621"));
    assert_eq!(visit(&other.operator(), "n1.example", &n1).await, Err("K0622"));
    let login = Login { user: "alice".into(), password: "canary".into() };
    let by_password = Credentials::load(Some(&certs.0), Some(login)).unwrap();
    assert_eq!(visit(&by_password, "10.0.0.1", &n1).await, Ok(None));
    assert!(!format!("{by_password:?}").contains("canary"));
    let node = certs.authority().issue(node(OPERATOR)).unwrap().directory;
    fs::copy(node.join("node.crt"), node.join("client.crt")).unwrap();
    fs::copy(node.join("node.key"), node.join("client.key")).unwrap();
    assert_eq!(visit(&Credentials::load(Some(&node), None).unwrap(), "n1.example", &n1).await, Ok(None));
    copy(&certs.0, &other.0, &["ca.crt"]);
    assert_eq!(visit(&other.operator(), "n1.example", &n1).await, Err("K0622"), "a foreign operator");
}

// Promise: P24
#[tokio::test(start_paused = true)]
async fn a_handshake_that_is_begun_and_never_finished_ends_in_time() {
    let n1 = Certs::new("late").node("n1");
    let (mut near, far) = sockets();
    near.write_all(&[22, 3, 1]).await.unwrap();
    let began = tokio::time::Instant::now();
    assert_eq!(n1.accept_client(far).await.err(), Some(HandshakeError::Late));
    assert_eq!(began.elapsed(), HANDSHAKE_TIME_MAX);
}

#[tokio::test]
async fn files_of_neighbouring_steps_of_a_rotation_accept_each_other() {
    let certs = Certs::new("rotation");
    let following = certs.operator();
    let step = |name| (certs.node("n1"), certs.operator_as_of_now(name));
    let before = step("before");
    assert!(certs.authority().finish_rotation().is_err(), "the first step comes first");
    assert_eq!(certs.authority().begin_rotation().unwrap().len(), 3);
    let between = step("between");
    certs.authority().begin_rotation().unwrap();
    assert_eq!(between.0.reload(now()), Ok(Reload::Unchanged), "a repeated step changes nothing");
    certs.authority().finish_rotation().unwrap();
    let after = step("after");
    certs.authority().begin_rotation().unwrap();
    let steps = [before, between, after, step("next")];
    for pair in steps.windows(2) {
        for ((from, client), (to, _)) in [(&pair[0], &pair[1]), (&pair[1], &pair[0])] {
            link(from, to).await.unwrap();
            assert_eq!(visit(client, "n1.example", to).await, Ok(Some(OPERATOR.into())));
        }
    }
    assert_eq!(link(&steps[0].0, &steps[2].0).await, Err("K0622"), "the old authority is gone");
    assert_eq!(visit(&steps[0].1, "n1.example", &steps[2].0).await, Err("K0622"));
    assert_eq!(visit(&following, "n1.example", &steps[2].0).await, Ok(Some(OPERATOR.into())));
}

#[tokio::test]
async fn a_node_keeps_its_last_good_files() {
    let certs = Certs::new("reload");
    let n1 = certs.node("n1");
    copy(&certs.of("n2"), &certs.of("n1"), &["node.key"]);
    assert_eq!(n1.reload(now()).unwrap_err().code(), "K0623");
    link(&certs.node("n2"), &n1).await.unwrap();
    let short = Authority::open(&certs.0, now(), 29 * DAY).unwrap().issue(node("n1")).unwrap();
    assert_eq!((n1.reload(now()), n1.expires()), (Ok(Reload::Loaded), short.expires));
    let renewed = certs.authority().renew(false).unwrap();
    assert_eq!(renewed.into_iter().map(|issued| issued.subject).collect::<Vec<_>>(), [node("n1")]);
}

#[test]
fn the_authority_refuses_to_be_replaced_and_names_that_are_paths() {
    let certs = Certs::new("refusals");
    assert_eq!(Authority::create(&certs.0, now(), LIFETIME).err().map(|error| error.code()), Some("K0626"));
    for name in ["", "..", "a/b", "a\n", &"a".repeat(65)] {
        assert_eq!(certs.authority().issue(Subject::Client { name: name.into() }).unwrap_err().code(), "K0626");
    }
    let with_port = Subject::Node { name: "n3".into(), hosts: vec!["db3:7000".into()] };
    assert_eq!(certs.authority().issue(with_port).unwrap_err().code(), "K0626");
}

#[test]
fn keys_are_on_the_curve_p256() {
    let certs = Certs::new("curve");
    for file in [certs.0.join("ca.crt"), certs.0.join("client.crt"), certs.of("n1").join("node.crt")] {
        let certificate = files::PemFile::read(file).unwrap().certificates().unwrap().remove(0);
        // An uncompressed point: a tag, and two coordinates of 32 bytes.
        assert_eq!(certificate::Certificate::parse(&certificate).unwrap().public_key.len(), 65);
    }
}

#[test]
fn a_certificate_ends_with_its_intermediate() {
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose::*, IsCa, KeyPair,
    };
    let named = |name: &str, days: u32, is_ca: bool| {
        let mut params = CertificateParams::new(["n1.example".to_string(), "10.0.0.1".into()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        (params.not_after, params.extended_key_usages) = ((now() + days * DAY).into(), vec![ServerAuth, ClientAuth]);
        params.is_ca = if is_ca { IsCa::Ca(BasicConstraints::Unconstrained) } else { IsCa::NoCa };
        params
    };
    let [root, middle, key] = [(); 3].map(|()| KeyPair::generate().unwrap());
    let root = CertifiedIssuer::self_signed(named("root", 900, true), root).unwrap();
    let middle = CertifiedIssuer::signed_by(named("middle", 2, true), middle, &root).unwrap();
    let leaf = named("n1", 365, false).signed_by(&key, &middle).unwrap();
    let certs = Certs::new("intermediate");
    for (file, pem) in
        [("ca.crt", root.pem()), ("node.crt", leaf.pem() + &middle.pem()), ("node.key", key.serialize_pem())]
    {
        fs::write(certs.of("n1").join(file), pem).unwrap();
    }
    assert!((now() + DAY..now() + 3 * DAY).contains(&certs.node("n1").expires()));
}
