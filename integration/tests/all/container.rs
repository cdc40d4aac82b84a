//! The commands that images and packages rely on: `kula health`, `kula config check` and `kula manual`.

use crate::{
    cluster::wait_for,
    harness::{HANG, Node, Sandbox, program},
};
use std::fs;

/// Exit code, standard output and standard error of a command in the sandbox's directory.
fn run(sandbox: &Sandbox, words: &[&str], environment: &[(&str, &str)]) -> (Option<i32>, String, String) {
    let mut command = program();
    let output =
        command.args(words).envs(environment.iter().copied()).current_dir(&sandbox.directory).output().unwrap();
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

#[test]
fn health_needs_no_credentials_and_fails_until_the_node_is_ready() {
    let sandbox = Sandbox::new("container_health");
    let health = || run(&sandbox, &["health"], &[("KULA_LISTEN_ADDRESS", &sandbox.address)]);
    assert_eq!(health().0, Some(1));

    let waiting =
        Node::spawn(&sandbox, sandbox.command(&["--expect", "2", "--seed", &format!("{}:7000", sandbox.address)]));
    wait_for("a node without a ring", HANG, || health().2.contains("status 503"));
    assert_eq!(health().0, Some(1));
    waiting.kill();

    run(&sandbox, &["cert", "init"], &[]);
    run(&sandbox, &["cert", "issue", "node", "n1"], &[]);
    let certs = sandbox.directory.join("kula-certs/nodes/n1");
    for options in [&[][..], &["--certs", certs.to_str().unwrap(), "--set", "auth.roles=true"]] {
        let node = Node::spawn(&sandbox, sandbox.command(options));
        wait_for("a healthy node", HANG, || health().0 == Some(0));
        let elsewhere = ["health", "--at", &format!("http://{}:7080", sandbox.address_of(2))];
        assert_eq!(run(&sandbox, &elsewhere, &[("KULA_LISTEN_ADDRESS", &sandbox.address)]).0, Some(1));
        node.kill();
    }
}

#[test]
fn a_check_names_each_reason_why_valid_settings_would_not_start() {
    let sandbox = Sandbox::new("container_check");
    let open = ("KULA_LISTEN_ADDRESS", "0.0.0.0");
    for (environment, reasons) in [
        (&[open][..], &["tls.certs", "auth.roles", "--insecure"][..]),
        (&[("KULA_LISTEN_ADDRESS", "::"), ("KULA_AUTH_ROLES", "true")], &["--insecure"]),
        (&[open, ("KULA_TLS_CERTS", "nowhere")], &["--insecure", "nowhere/ca.crt"]),
        (&[("KULA_NODE_MEMORY", "1000TiB")], &["node.memory"]),
        (&[("KULA_NODE_DATA", "/dev/null/data")], &["cannot write to the data directory /dev/null/data"]),
    ] {
        let (code, out, said) = run(&sandbox, &["config", "check"], environment);
        assert!(code == Some(0) && out.contains("no node would start"), "{environment:?}: {out}{said}");
        assert!(reasons.iter().all(|reason| said.contains(reason)), "{said}");
    }
    let fine = (Some(0), "ok\n".to_string(), String::new());
    assert_eq!(run(&sandbox, &["config", "check"], &[]), fine);
    assert_eq!(run(&sandbox, &["config", "check", "--insecure"], &[open]), fine);
}

#[test]
fn every_command_has_a_manual_page() {
    let sandbox = Sandbox::new("container_manual");
    assert_eq!(run(&sandbox, &["manual", "."], &[]).0, Some(0));
    for (page, words) in [("kula.1", "leaderless"), ("kula-cert-issue-node.1", "host name or address")] {
        assert!(fs::read_to_string(sandbox.directory.join(page)).unwrap().contains(words), "{page}");
    }
    assert_eq!(run(&sandbox, &["manual", "missing"], &[]).0, Some(1));
}
