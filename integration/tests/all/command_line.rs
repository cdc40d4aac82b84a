//! The command line as a person uses it: what it prints, where, and its exit codes.

use crate::harness::{Node, Sandbox, binary, program};
use rustix::process::Signal;
use std::{
    collections::BTreeSet,
    fs,
    io::Read,
    process::{Command, Output, Stdio},
};

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn code(output: &Output) -> Option<i32> {
    output.status.code()
}

#[test]
fn put_get_and_del_say_what_happened() {
    let sandbox = Sandbox::new("cli_kv");
    let node = Node::start(&sandbox, &[]);
    let put = node.kula(&["put", "cart:42", "{\"milk\":1}", "-c", "quorum"]);
    assert_eq!(code(&put), Some(0), "{}", text(&put.stderr));
    let said = text(&put.stdout);
    assert!(said.starts_with("ok  1/1 replicas  n1  ") && said.contains("context "), "{said}");
    let second = node.kula(&["put", "cart:42", "{\"milk\":2}"]);
    assert_eq!(code(&second), Some(0));
    let get = node.kula(&["get", "cart:42"]);
    assert_eq!((code(&get), text(&get.stdout).as_str()), (Some(0), "{\"milk\":2}"), "a second put replaces");
    node.kula(&["put", "cart:42", "blind", "--blind"]);
    let siblings = node.kula(&["get", "cart:42"]);
    assert_eq!(code(&siblings), Some(1));
    assert!(text(&siblings.stdout).contains("\"siblings\""), "{}", text(&siblings.stdout));
    assert_eq!(code(&node.kula(&["get", "cart:42", "--newest"])), Some(0));
    assert_eq!(code(&node.kula(&["del", "cart:42"])), Some(0));
    let gone = node.kula(&["get", "cart:42"]);
    assert_eq!((code(&gone), text(&gone.stdout).as_str()), (Some(1), ""));
    assert!(text(&gone.stderr).contains("not found"));
}

#[test]
fn views_and_administration_work() {
    let sandbox = Sandbox::new("cli_views");
    let node = Node::start(&sandbox, &[]);
    let status = node.kula(&["status"]);
    assert_eq!(code(&status), Some(0), "{}", text(&status.stderr));
    assert!(
        text(&status.stdout).starts_with("OK  ") && text(&status.stdout).contains("n1"),
        "{}",
        text(&status.stdout)
    );
    assert!(text(&node.kula(&["actors", "storage/"]).stdout).contains("storage/commitlog"));
    assert!(text(&node.kula(&["ring"]).stdout).contains("ring 1"));
    assert_eq!(code(&node.kula(&["keyspace", "create", "shop", "--rf", "1"])), Some(0));
    assert_eq!(code(&node.kula(&["table", "create", "shop.carts", "--causal"])), Some(0));
    let again = node.kula(&["keyspace", "create", "shop", "--rf", "2"]);
    assert_eq!(code(&again), Some(1));
    assert!(text(&again.stderr).contains("kula explain K04"), "{}", text(&again.stderr));
    let tables = text(&node.kula(&["table", "list"]).stdout);
    assert!(tables.contains("kv.default") && tables.contains("shop.carts"), "{tables}");
    let by_datacentre = node.kula(&["keyspace", "create", "wide", "--rf", "dc1=3"]);
    assert_eq!(code(&by_datacentre), Some(0));
    let unknown = node.kula(&["keyspace", "create", "wider", "--rf", "dc9=3"]);
    assert_eq!(code(&unknown), Some(1), "no node stands there");
    let sloppy = node.kula(&["keyspace", "create", "loose", "--mode", "sloppy"]);
    assert_eq!(code(&sloppy), Some(0));
    let loose = text(&node.kula(&["keyspace", "show", "loose"]).stdout);
    assert!(loose.contains("sloppy") && loose.contains("strategy: NetworkTopologyStrategy"), "{loose}");
    assert_eq!(code(&node.kula(&["put", "k", "v", "-t", "shop.carts"])), Some(0));
}

#[test]
fn keyspaces_are_altered_and_dropped_with_their_tables() {
    let sandbox = Sandbox::new("cli_keyspaces");
    let node = Node::start(&sandbox, &[]);
    let kula = |line: &str| {
        let done = node.kula(&line.split(' ').collect::<Vec<_>>());
        (code(&done), text(&done.stdout), text(&done.stderr))
    };
    assert_eq!(kula("keyspace create shop --hinted-handoff off").0, Some(0));
    assert_eq!(kula("table create shop.orders").0, Some(0));
    assert_eq!(kula("put k old -t shop.orders").0, Some(0));
    let (status, altered, said) = kula("keyspace alter shop --read-repair background");
    let words: Vec<&str> = altered.lines().nth(1).unwrap_or_default().split_whitespace().collect();
    assert_eq!((status, words), (Some(0), vec!["shop", "3", "strict", "background", "off", "on", "1"]), "{said}");
    assert_eq!(kula("keyspace alter shop").0, Some(2), "nothing to change");
    assert_eq!(kula("keyspace alter shop --anti-entropy perhaps").0, Some(2));

    assert_eq!(kula("table drop shop.orders").1, "dropped table shop.orders\n");
    assert_eq!(kula("table drop shop.orders").0, Some(1));
    assert_eq!(kula("table create shop.orders").0, Some(0));
    assert_eq!(kula("get k -t shop.orders").0, Some(1), "its data does not come back");
    assert_eq!(kula("keyspace drop shop").1, "dropped keyspace shop\n");
    assert!(kula("put k v -t shop.orders").2.contains("keyspace create shop"));
}

#[test]
fn options_of_a_table_are_set_shown_and_refused_by_name() {
    let sandbox = Sandbox::new("cli_options");
    let node = Node::start(&sandbox, &[]);
    let made = node.kula(&["table", "create", "kv.events", "--option", "window=1d", "--option", "scaling=L10"]);
    assert_eq!(code(&made), Some(0), "{}", text(&made.stderr));
    let altered = node.kula(&["table", "alter", "kv.events", "--option", "window=none"]);
    let said = "altered table kv.events: cdc=false compression=default lww_collapse=off scaling=L10 window=none\n";
    assert_eq!((code(&altered), text(&altered.stdout).as_str()), (Some(0), said), "{}", text(&altered.stderr));
    let shown = text(&node.kula(&["table", "show", "kv.events"]).stdout);
    assert!(shown.contains("\"scaling\": \"L10\"") && shown.contains("\"window\": \"none\""), "{shown}");
    for (option, status, what) in [
        ("window", 2, "K=V"),
        ("window=soon", 1, "such as 1h or 7d, or none"),
        ("colour=red", 1, "options are scaling, window, compression, lww_collapse, gc_grace_seconds, cdc and audit"),
        ("default_ttl=1h", 2, "is not there yet"),
    ] {
        let refused = node.kula(&["table", "alter", "kv.events", "--option", option]);
        let said = text(&refused.stderr);
        assert!(code(&refused) == Some(status) && said.contains(what), "{option}: {said}");
    }
}

#[test]
fn without_a_node_the_command_line_says_what_to_do() {
    let binary = binary();
    let run = |arguments: &[&str]| Command::new(binary).args(arguments).output().unwrap();
    let nobody = run(&["--at", "http://127.77.250.1:7080", "get", "k"]);
    assert_eq!(code(&nobody), Some(4));
    assert!(text(&nobody.stderr).contains("kula node"), "{}", text(&nobody.stderr));
    assert_eq!(code(&run(&["get"])), Some(2));
    assert_eq!(code(&run(&["get", "k", "-t", "nodot"])), Some(2));
    let explain = run(&["explain", "K0301"]);
    assert_eq!(code(&explain), Some(0));
    assert!(text(&explain.stdout).contains("K0301"));
    assert_eq!(code(&run(&["explain", "K9999"])), Some(1));
    assert_eq!(code(&run(&["config", "show", "--origin"])), Some(0));
    assert_eq!(code(&run(&["--version"])), Some(0));
}

/// A command's exit code and its output on a terminal.
fn on_a_terminal(command: Command) -> (Option<i32>, String) {
    at_a_terminal(command, None)
}

/// The same with a person who types a line, if it is given.
fn at_a_terminal(mut command: Command, typed: Option<&str>) -> (Option<i32>, String) {
    use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
    let terminal = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
    grantpt(&terminal).unwrap();
    unlockpt(&terminal).unwrap();
    let name = ptsname(&terminal, Vec::new()).unwrap().into_string().unwrap();
    let end = fs::File::options().read(true).write(true).open(name).unwrap();
    if let Some(line) = typed {
        command.stdin(end.try_clone().unwrap());
        rustix::io::write(&terminal, format!("{line}\n").as_bytes()).unwrap();
    }
    let mut child = command.stdout(end.try_clone().unwrap()).stderr(end).spawn().unwrap();
    // The command and the child hold the writing ends; both are closed here.
    drop(command);
    let mut said = Vec::new();
    // The read ends with an error once the last writer has closed the terminal.
    fs::File::from(terminal).read_to_end(&mut said).ok();
    (child.wait().unwrap().code(), text(&said).replace("\r\n", "\n"))
}

#[test]
fn a_table_and_sizes_are_for_people_on_a_terminal_and_for_scripts_elsewhere() {
    let sandbox = Sandbox::new("cli_for_people");
    let node = Node::start(&sandbox, &["--set", "hints.rate=8MiB"]);
    let seen = |line: &str| {
        let mut command = Command::new(binary());
        command.args(["--at", &node.url()]).args(line.split(' '));
        let piped = text(&command.output().unwrap().stdout);
        let (status, said) = on_a_terminal(command);
        assert_eq!(status, Some(0), "{said}");
        (said, piped)
    };
    let (said, piped) = seen("table show kv.default");
    assert!(said.contains("key     blob  partition key") && said.lines().count() < 12, "{said}");
    assert!(piped.starts_with("{\n  \"clustering\": [],\n") && piped.contains("speculative_retry"), "{piped}");
    assert_eq!(seen("table show kv.default --output json"), (piped.clone(), piped));

    let (said, piped) = seen("config show --running");
    assert!(said.contains(" 8 MiB ") && !piped.contains("MiB") && piped.contains(" 8388608 "), "{said}{piped}");
    let (said, piped) = seen("config show --running --output json");
    assert!(said == piped && said.contains("\"8388608\""), "{said}");
    let mut offline = Command::new(binary());
    offline.args(["config", "show"]).env("KULA_HINTS_RATE", "3145728");
    assert!(text(&offline.output().unwrap().stdout).contains(" 3145728\n"));
    assert!(on_a_terminal(offline).1.contains(" 3 MiB\n"));
}

#[test]
fn on_a_terminal_siblings_are_text_and_the_command_that_follows_merges_them() {
    let binary = binary();
    let sandbox = Sandbox::new("cli_siblings");
    let node = Node::start(&sandbox, &[]);
    let get = || {
        let mut command = Command::new(binary);
        command.args(["--at", &node.url(), "get", "my cart"]);
        on_a_terminal(command)
    };
    node.kula(&["put", "my cart", "milk"]);
    assert!(get().1.starts_with("milk\nok  1/1 replicas"), "{}", get().1);
    node.kula(&["put", "my cart", "eggs", "--blind"]);
    let (status, said) = get();
    assert_eq!(status, Some(1));
    assert!(said.contains("\nmilk\n") && said.contains("\neggs\n") && said.contains(", written 20"), "{said}");
    let next = said.lines().find_map(|line| line.trim().strip_prefix("next: ")).unwrap();
    let path = format!("{}:/usr/bin:/bin", binary.parent().unwrap().display());
    let merged = Command::new("sh").args(["-c", next]).env("PATH", path).output().unwrap();
    assert_eq!(code(&merged), Some(0), "{next}: {}", text(&merged.stderr));
    assert_eq!(text(&node.kula(&["get", "my cart"]).stdout), "MERGED VALUE");
}

#[test]
fn a_person_merges_siblings_by_a_number_a_text_or_all_their_lines() {
    let binary = binary();
    let sandbox = Sandbox::new("cli_resolve");
    let node = Node::start(&sandbox, &[]);
    let resolve = |typed: &str| {
        let mut command = Command::new(binary);
        command.args(["--at", &node.url(), "resolve", "cart"]);
        at_a_terminal(command, Some(typed))
    };
    for (typed, status, merged) in [("2", 0, "eggs"), ("j", 0, "milk\neggs"), ("= tea", 0, "tea"), ("", 1, "eggs")] {
        node.kula(&["put", "cart", "milk"]);
        node.kula(&["put", "cart", "eggs", "--blind"]);
        let (code, said) = resolve(typed);
        assert_eq!(code, Some(status), "{said}");
        assert!(said.contains("\nmilk\n") && said.contains("\neggs\n") && said.contains("which one stays?"), "{said}");
        assert_eq!(text(&node.kula(&["get", "cart", "--newest"]).stdout), merged);
    }
    let picked = node.kula(&["resolve", "cart", "--pick", "3"]);
    assert_eq!(code(&picked), Some(2), "{}", text(&picked.stderr));
    assert_eq!(code(&node.kula(&["resolve", "cart", "--pick", "1"])), Some(0));
    assert!(text(&node.kula(&["resolve", "cart"]).stderr).contains("nothing to merge"));
    assert!(text(&node.kula(&["history", "cart"]).stdout).contains("\nreplaced: n1 up to "));
    assert_eq!(code(&node.kula(&["history", "nothing"])), Some(1));
}

/// A stream whose reader has closed it.
fn unread() -> Stdio {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    writer.into()
}

/// Like `cat`, a command whose reader is gone neither panics nor complains, and keeps its exit code.
#[test]
fn every_command_ends_quietly_when_its_reader_has_enough() {
    let binary = binary();
    let sandbox = Sandbox::new("cli_unread");
    let node = Node::start(&sandbox, &[]);
    let records = sandbox.directory.join("r.jsonl");
    fs::write(&records, "{\"id\":\"a\"}\n").unwrap();
    let (records, absent) = (records.to_str().unwrap(), sandbox.directory.join("absent"));
    let cluster = ["cluster", "--dir", absent.to_str().unwrap(), "list"];
    let commands: &[&[&str]] = &[
        &["put", "k", "v", "--explain"],
        &["get", "k", "--explain"],
        &["get", "nothing"],
        &["history", "k", "--explain"],
        &["lost"],
        &["resolve", "k"],
        &["put", "k", "w", "--blind"],
        &["get", "k"],
        &["del", "k"],
        &["update", "k", "{}"],
        &["status"],
        &["status", "--watch"],
        &["status", "--json"],
        &["ring"],
        &["upgrade", "status"],
        &["ok-to-stop", "nobody"],
        &["rollout", "db", "--pause", "0s"],
        &["hints"],
        &["actors"],
        &["actors", "gossip", "--tap"],
        &["log", "follow"],
        &["log", "level"],
        &["rate"],
        &["keyspace", "create", "shop"],
        &["keyspace", "create", "shop", "--rf", "9"],
        &["keyspace", "list"],
        &["keyspace", "show", "shop"],
        &["table", "create", "shop.carts"],
        &["table", "list"],
        &["table", "alter", "shop.carts", "--option", "scaling=L10"],
        &["table", "show", "shop.carts"],
        &["table", "alter", "shop.carts", "--option", "cdc=true"],
        &["changes", "shop.carts"],
        &["changes", "--status"],
        &["import", records, "--key", "id", "--verify"],
        &["cql", "-e", "HELP; SELECT * FROM system_schema.columns"],
        &["export", "-"],
        &["export", "-", "--format", "csv"],
        &["config", "check"],
        &["config", "show"],
        &["config", "explain", "node.name"],
        &["config", "explain", "node.nmae"],
        &["cert", "rotate", "--certs", "nothing-here"],
        &["role", "list"],
        &["grant", "SELECT", "on", "shop", "to", "alice"],
        &["revoke", "staff", "from", "alice"],
        &["flush"],
        &["compact"],
        &["scrub", "shop.carts"],
        &["repair", "shop.carts"],
        &["snapshot", "shop.carts"],
        &["snapshot", "list"],
        &["backup", "list", "--from", "file:///nothing-here"],
        &["migrate", "copy", "--keyspace", "shop"],
        &["task", "list"],
        &["plan", "show"],
        &["autoscale", "status"],
        &["sstable", "verify", "nothing-here"],
        &["explain", "list"],
        &["explain", "tombstone", "k"],
        &["explain", "K0301"],
        &["explain", "K9999"],
        &["completions", "bash"],
        &["sim", "--for", "1s", "--seed", "1"],
        &["sim", "--for", "1s", "--seed", "1", "--trace", "--runs", "10000"],
        &["bench", "replay", "--mebibytes", "1"],
        &cluster,
        &["node", "--set", "node.nmae=n1"],
        &["demo"],
        &["dev", "--watch-stdin"],
        &["health", "--config", "nothing-here"],
        &["manual", "nothing-here"],
        &["queries"],
        &["audit"],
        &["encrypt", "--data", "nothing-here"],
        &["config", "show", "--running"],
        &["top", "--watch"],
        &["doctor", "--watch", "--set", "node.nmae=n1"],
        &["--help"],
        &["--version"],
        &["nonsense"],
    ];
    for &command in commands {
        let run = |out: Stdio, err: Stdio| {
            let mut run = program();
            run.args(["--at", &node.url()]).args(command).stdin(Stdio::null()).stdout(out).stderr(err);
            run.spawn().unwrap().wait_with_output().unwrap()
        };
        let heard = run(unread(), Stdio::piped());
        let said = text(&heard.stderr);
        assert!(!said.contains("panicked") && !said.to_lowercase().contains("broken pipe"), "{command:?}: {said}");
        assert!(code(&heard).is_some_and(|code| code < 5), "{command:?}: {}", heard.status);
        let unheard = run(unread(), unread());
        // Commands that create or delete something succeed once only.
        let is_repeated = matches!(command, ["keyspace" | "table", "create", ..]);
        assert!(is_repeated || unheard.status == heard.status, "{command:?}: {} {}", heard.status, unheard.status);
        assert!(code(&unheard).is_some_and(|code| code < 5), "{command:?}: {}", unheard.status);
    }
    let help = text(&Command::new(binary).arg("--help").output().unwrap().stdout);
    let (_, list) = help.split_once("\nCommands:\n").unwrap();
    let known: BTreeSet<&str> = list.lines().take_while(|line| !line.is_empty()).filter_map(word_of).collect();
    let driven: BTreeSet<&str> =
        commands.iter().map(|command| command[0]).filter(|word| known.contains(word)).collect();
    assert_eq!(known, driven, "every command is driven here");
}

/// The command that a line of `--help` is about; a longer description goes on in lines that are further in.
fn word_of(line: &str) -> Option<&str> {
    let line = line.strip_prefix("  ")?;
    line.split(' ').next().filter(|word| !word.is_empty())
}

#[test]
fn what_was_printed_and_is_lost_is_an_error() {
    let binary = binary();
    let full = fs::File::options().write(true).open("/dev/full").unwrap();
    let lost = Command::new(binary).args(["explain", "K0301"]).stdout(full).stderr(Stdio::piped()).spawn();
    let lost = lost.unwrap().wait_with_output().unwrap();
    assert_eq!(code(&lost), Some(1));
    assert!(text(&lost.stderr).contains("No space left"), "{}", text(&lost.stderr));
}

#[test]
fn a_node_whose_log_nobody_reads_serves_on() {
    let sandbox = Sandbox::new("cli_unread_log");
    for format in ["log.format=json", "log.format=term"] {
        let mut command = sandbox.command(&["--set", format, "--set", "log.level=debug"]);
        command.stderr(unread());
        let node = Node::from_command(&sandbox, command);
        assert_eq!(node.put("/kv/kv/default/k", "v").status, 204);
        node.signal(Signal::TERM);
        let mut node = node;
        assert_eq!(node.wait().code(), Some(0), "{format}");
    }
}

/// Kubernetes makes such variables for a service that is called kula-node, and anybody may have one that is no text.
#[test]
fn a_node_starts_in_the_environment_that_a_container_gives_it() {
    use std::os::unix::ffi::OsStrExt;
    let sandbox = Sandbox::new("cli_environment");
    let mut command = sandbox.command(&[]);
    command.env("KULA_NODE_SERVICE_HOST", "10.96.0.7").env("KULA_NODE_PORT", "tcp://10.96.0.7:7080");
    command.env("KULA_SERVICE_PORT_HTTP", "7080").env("KULA_PORT_7080_TCP_ADDR", "10.96.0.7");
    command.env("OTHER", std::ffi::OsStr::from_bytes(b"\xff")).env("KULA_OTHER", std::ffi::OsStr::from_bytes(b"\xff"));
    command.env(std::ffi::OsStr::from_bytes(b"\xff"), "x").env("KULA_NODE_RACK", "b");
    let node = Node::from_command(&sandbox, command);
    assert_eq!(node.get("/v1/status").json()["nodes"][0]["rack"], "b");
    let (status, said) = crate::harness::refused({
        let mut command = sandbox.command(&[]);
        command.env("KULA_NODE_RAKC", "b");
        command
    });
    assert_eq!(status, Some(2));
    assert!(said.contains("KULA_NODE_RACK"), "{said}");
}

#[test]
fn a_node_on_this_machine_is_asked_without_a_proxy() {
    let binary = binary();
    let sandbox = Sandbox::new("cli_proxy");
    let node = Node::start(&sandbox, &[]);
    let records = sandbox.directory.join("r.jsonl");
    fs::write(&records, "{\"id\":\"a\"}\n").unwrap();
    // No proxy listens at this address.
    let proxy = format!("http://{}:9", sandbox.address);
    let proxies = ["http_proxy", "HTTP_PROXY", "https_proxy", "ALL_PROXY"].map(|name| (name, &proxy));
    let import = ["import", records.to_str().unwrap(), "--key", "id", "--verify"];
    for command in [&["status"][..], &["put", "k", "v"], &import] {
        let asked = Command::new(binary).args(["--at", &node.url()]).args(command).envs(proxies).output().unwrap();
        assert_eq!(code(&asked), Some(0), "{command:?}: {}", text(&asked.stderr));
    }
}
