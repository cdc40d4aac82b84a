//! Commands stay in the cluster of `--at`, also where an address that they derive from it leads to another.

use crate::{
    columns::{cql, said},
    harness::{Node, Sandbox, program},
};
use std::{
    fs, io,
    net::{Shutdown, TcpListener, TcpStream},
    thread,
};

/// Forwards connections as `ssh -L` does, until the tests end. Returns the port.
fn forward(host: &str, port: u16, to: String) -> u16 {
    let listener = TcpListener::bind((host, port)).unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let Ok(far) = TcpStream::connect(&to) else { continue };
            for (mut from, mut into) in [(near.try_clone().unwrap(), far.try_clone().unwrap()), (far, near)] {
                thread::spawn(move || (io::copy(&mut from, &mut into), into.shutdown(Shutdown::Write)));
            }
        }
    });
    port
}

#[test]
fn a_command_through_a_tunnel_never_uses_the_cluster_on_the_near_side() {
    let [near, far] = ["tunnel_near", "tunnel_far"].map(Sandbox::new);
    let [laptop, staging] = [&near, &far].map(|sandbox| Node::start(sandbox, &[]));
    for node in [&laptop, &staging] {
        cql(node).query("CREATE TABLE kv.t (id int PRIMARY KEY, v text)").unwrap();
        node.make_table("shop", "values", "lww");
    }
    let port = forward(&near.address, 0, format!("{}:7080", far.address));
    // The member's own address with the tunnel's port leads to the wrong cluster too.
    forward(&far.address, port, format!("{}:7080", near.address));
    fs::write(near.directory.join("w.csv"), "id,v\n1,imported\n").unwrap();
    let kula = |line: &str| {
        let at = format!("--at=http://{}:{port}", near.address);
        program().args([&at, "--timeout=60s"]).args(line.split(' ')).current_dir(&near.directory).output().unwrap()
    };
    let wrong = format!("import w.csv -t kv.t --cql {}", near.address);
    let migrate = format!("migrate copy --keyspace kv --from {}", far.address);
    for line in [
        "import w.csv -t kv.t --verify",
        "import w.csv -t kv.new --columns --key id",
        "export - -t kv.t",
        "cql -e HELP",
        &wrong,
        &migrate,
    ] {
        let output = kula(line);
        assert!(output.status.code() == Some(1) && said(&output).contains("K1002"), "{line}: {}", said(&output));
    }
    let right = format!("--cql {}:{}", near.address, forward(&near.address, 0, format!("{}:9042", far.address)));
    assert!(kula(&format!("import w.csv -t kv.t --verify {right}")).status.success());
    assert!(said(&kula(&format!("export - -t kv.t {right}"))).contains("imported"));
    assert!(kula("import w.csv -t shop.values --key id --verify").status.success());
    let holds =
        |node: &Node<'_>| (cql(node).rows("SELECT v FROM kv.t").unwrap().len(), node.get("/kv/shop/values/1").status);
    assert_eq!([holds(&laptop), holds(&staging)], [(0, 404), (1, 200)]);
}

#[test]
fn the_shell_needs_its_node_named_if_only_cql_answers() {
    let sandbox = Sandbox::new("tunnel_no_http");
    let _node = Node::start(&sandbox, &[]);
    let at = format!("--at=http://{}:7099", sandbox.address);
    let shell = |node: &[&str]| program().args([&at, "cql", "-e", "SELECT key FROM system.local"]).args(node).output();
    let output = shell(&[]).unwrap();
    assert!(!output.status.success() && said(&output).contains("names the node"), "{}", said(&output));
    assert!(shell(&[&sandbox.address]).unwrap().status.success());
}
