//! A build says which release it is, and keeps every name in `integration/fixtures/released.txt`.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{HANG, Node, Sandbox, binary},
};
use kula_node::config::{Layers, keys, load};
use kula_placement::form::FORMAT_NEWEST;
use serde_json::Value;
use std::{collections::BTreeSet, process::Command};

/// The entries of one kind, each as a name and its details.
fn listed(kind: &str) -> Vec<(&'static str, &'static str)> {
    let lines = include_str!("../../fixtures/released.txt").lines();
    let entries = lines.filter_map(|line| line.strip_prefix(kind)?.strip_prefix(' '));
    let entries: Vec<_> = entries.map(|entry| entry.split_once(": ").unwrap_or((entry, ""))).collect();
    assert!(!entries.is_empty(), "the list has no {kind}");
    entries
}

/// Standard output and standard error of a command that must succeed.
fn printed(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

fn log_lines(sandbox: &Sandbox) -> Vec<Value> {
    sandbox.log().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn version_status_and_the_first_log_line_name_the_same_build() {
    let sandbox = Sandbox::new("released_version");
    let node = Node::start(&sandbox, &[]);
    let (version, status) = (env!("CARGO_PKG_VERSION"), node.get("/v1/status").json());
    let commit = status["build"]["commit"].as_str().unwrap();
    if std::env::var_os("KULA_BINARY").is_none() {
        assert_eq!(commit, env!("BUILT_FROM_COMMIT"));
    }
    let build = format!("kula {version} (commit {commit}, cluster format {FORMAT_NEWEST})");
    assert_eq!(printed(Command::new(binary()).arg("--version")).trim_end(), build);
    let page = String::from_utf8(node.kula(&["status"]).stdout).unwrap();
    assert!(page.contains(&format!("kula {version}, commit {commit}; cluster format {FORMAT_NEWEST}")), "{page}");

    // Scripts compare these two with a bare version number.
    let label = format!("kula_build_info{{version=\"{version}\"}} 1");
    wait_for("the bare version in the status and the metrics", HANG, || {
        node.get("/v1/status").json()["nodes"][0]["version"] == version && node.get("/metrics").text().contains(&label)
    });
    assert!(node.stop().success());
    let first = &log_lines(&sandbox)[0];
    assert!(first["msg"] == build && first["version"] == version && first["commit"] == commit, "{first}");
    assert_eq!(first["format_newest"], FORMAT_NEWEST);
}

#[test]
fn a_former_setting_starts_a_node_with_a_note_that_names_its_successor() {
    let note = "`listen.http_workers` is a former name of `node.threads`";
    let sandbox = Sandbox::new("released_former");
    assert!(Node::start(&sandbox, &["--set", "listen.http_workers=1"]).stop().success());
    assert!(sandbox.log().contains(note), "{}", sandbox.log());

    let file = sandbox.directory.join("kula.toml");
    let threads = |text: &str, environment: &[(&str, &str)]| {
        std::fs::write(&file, text).unwrap();
        let mut command = Command::new(binary());
        let shown = printed(command.args(["config", "show", "--config"]).arg(&file).envs(environment.iter().copied()));
        assert!(shown.contains(note), "{shown}");
        shown.lines().find_map(|line| line.strip_prefix("node.threads")).unwrap().trim().to_owned()
    };
    assert_eq!(threads("[listen]\nhttp_workers = 37", &[]), "37");
    assert_eq!(threads("[listen]\nhttp_workers = 37\n[node]\nthreads = 38", &[]), "38");
    assert_eq!(threads("[node]\nthreads = 38", &[("KULA_LISTEN_HTTP_WORKERS", "39")]), "39");
    assert_eq!(threads("", &[("KULA_NODE_THREADS", "38"), ("KULA_LISTEN_HTTP_WORKERS", "39")]), "38");
    assert!(
        printed(Command::new(binary()).args(["config", "explain", "listen.http_workers"])).contains("node.threads")
    );
}

#[test]
fn released_settings_are_read_from_file_environment_and_flags() {
    let (mut file, mut environment, mut flags) = (String::new(), Vec::new(), Vec::new());
    let mut former = Vec::new();
    for (name, value) in listed("setting") {
        let text = value.trim_matches(['"', '[', ']']);
        environment.push((keys::variable(name), text.into()));
        flags.push((name.to_owned(), text.to_owned()));
        // A file need not accept a former name beside its successor.
        match keys::RENAMED.iter().any(|renamed| renamed.former == name) {
            true => former.push(format!("{name} = {value}")),
            false => file += &format!("{name} = {value}\n"),
        }
    }
    let of_file = |text: String| Layers { file: Some(("kula.toml".into(), text)), ..Layers::default() };
    let count = file.lines().count();
    for layers in [of_file(file), Layers { environment, ..Layers::default() }, Layers { flags, ..Layers::default() }] {
        assert!(load(&layers).unwrap().origins.len() >= count, "a setting is ignored");
    }
    for line in former {
        assert_eq!(load(&of_file(line)).unwrap().origins.len(), 1);
    }
}

#[test]
fn released_commands_have_their_flags() {
    for (command, flags) in listed("command") {
        let help = printed(Command::new(binary()).args(command.split(' ').skip(1)).arg("--help"));
        assert!(help.contains(&format!("Usage: {command}")), "{command}: {help}");
        // Descriptions, which may mention a flag, are indented further.
        let entries = help.lines().filter(|line| line.starts_with("  -") || line.starts_with("      --"));
        let words = entries.flat_map(|line| line.split_whitespace().take_while(|word| word.starts_with('-')));
        let offered: BTreeSet<&str> = words.filter_map(|word| word.split([',', '[', '.', '=']).next()).collect();
        // The help omits aliases and hidden flags, so the parser is asked for those.
        for flag in flags.split_whitespace().filter(|flag| !offered.contains(flag)) {
            let parsed =
                Command::new(binary()).args(command.split(' ').skip(1)).args([flag, "--help"]).output().unwrap();
            let lacks_value = String::from_utf8_lossy(&parsed.stderr).contains("a value is required");
            assert!(parsed.status.success() || lacks_value, "{command} has lost {flag}: {parsed:?}");
        }
    }
}

#[test]
fn released_routes_take_their_methods() {
    let sandbox = Sandbox::new("released_routes");
    let node = Node::start(&sandbox, &[]);
    let config = ureq::Agent::config_builder().http_status_as_error(false).proxy(None).max_idle_connections(0);
    let agent: ureq::Agent = config.timeout_global(Some(HANG)).build().into();
    let is_served = |method: &str, path: &str| {
        // Each placeholder becomes the name of something that does not exist.
        let url = node.url() + &path.replace("{file}", "main.js").replace('{', "no_").replace('}', "");
        let mut answer = agent.run(ureq::http::Request::builder().method(method).uri(url).body("").unwrap()).unwrap();
        // The body of a success is not read, because an event stream never ends.
        answer.status().is_success() || {
            let problem = answer.body_mut().read_to_string().unwrap();
            !["K0113", "K0114", "K0501"].iter().any(|code| problem.contains(code))
        }
    };
    assert!(!is_served("GET", "/v1/never") && !is_served("PUT", "/v1/status"));
    for (path, methods) in listed("route") {
        for method in methods.split(' ') {
            assert!(is_served(method, path), "{method} {path} is gone");
        }
    }
}

#[test]
fn released_metrics_are_served_with_their_labels() {
    let sandboxes = Sandboxes::new("released_metrics", 2);
    let cluster = Cluster::start(&sandboxes);
    let node = cluster.node(1);
    assert!(node.put("/kv/kv/default/key", "value").status < 300);
    assert_eq!(node.get("/kv/kv/default/key").text(), "value");
    let mut served = String::new();
    for (name, labels) in listed("metric") {
        let is_sample = |line: &str| {
            let has = |label| line.contains(&format!("{{{label}=")) || line.contains(&format!(",{label}="));
            line.split(['{', ' ']).next() == Some(name) && labels.split_whitespace().all(has)
        };
        wait_for(&format!("the metric {name} with the labels [{labels}]"), HANG, || {
            served.lines().any(is_sample) || {
                served = node.get("/metrics").text();
                false
            }
        });
    }
    // These metrics need an event or a setting to appear. `cargo xtask tidy` holds the page to the code.
    let page = include_str!("../../../docs/reference/metrics.md");
    for (name, _) in listed("occasional-metric") {
        assert!(page.contains(&format!("\n| `{name}` |")), "{name} is gone");
    }
}
