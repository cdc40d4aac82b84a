//! `kula demo` at a terminal: its keys, its check for lost writes, and all the ways in which it ends.

use crate::{
    cluster::wait_for,
    harness::{Client, HANG, Sandbox, program},
    terminal::Person,
};
use rustix::process::{Pid, Signal, kill_process};
use std::fs;

/// A demo that is ready, and a client of its first node.
fn demo(sandbox: &Sandbox, options: &[&str]) -> (Person, Client) {
    let mut command = program();
    let mut person =
        Person::new(command.args(["demo", "--color", "never"]).args(options).env("TMPDIR", &sandbox.directory));
    person.sees(&["kula --at http://"]);
    let client = Client::new(person.sees(&[":"]).trim_end_matches(':'));
    (person, client)
}

fn processes(sandbox: &Sandbox) -> usize {
    let lines =
        fs::read_dir("/proc").unwrap().flatten().flat_map(|entry| fs::read_to_string(entry.path().join("cmdline")));
    let directory = sandbox.directory.canonicalize().unwrap();
    lines.filter(|line| line.contains(directory.to_str().unwrap())).count()
}

fn directories(sandbox: &Sandbox) -> usize {
    fs::read_dir(&sandbox.directory).unwrap().count()
}

#[test]
fn keys_kill_cut_heal_and_add_and_no_write_is_lost() {
    let sandbox = Sandbox::new("demo_keys");
    let (mut person, n1) = demo(&sandbox, &["--load", "40/s"]);
    person.types("k").sees(&["killed n2"]);
    assert_eq!(processes(&sandbox), 2);
    person.types("h").sees(&["3 of 3 nodes serve", "keys back: 0 lost"]);
    person.types("1c").sees(&["cut n1 off:"]);
    let read = |level| {
        n1.ask("GET", "/kv/shop/orders/order:7", &[("Kula-Consistency", level), ("Kula-Deadline-Ms", "500")], b"")
    };
    wait_for("n1 to lack a quorum", HANG, || read("quorum").status >= 500);
    wait_for("n1 to serve alone", HANG, || read("one").status == 200);
    // The table's heading is not drawn again if it still stands there from the hints for n2.
    person.widens().sees(&["HINTS AT"]);
    person.types("ha").sees(&["adding n4"]);
    person.sees(&["4 of 4 nodes serve", "keys back: 0 lost"]);
    assert_eq!(n1.get("/v1/ring").json()["nodes"].as_array().unwrap().len(), 4);
    person.types("q").sees(&["\x1b[?1049l", "acknowledged, 0 lost", "are gone"]);
    assert!(person.program.wait().unwrap().success());
    assert_eq!((processes(&sandbox), directories(&sandbox)), (0, 0));
}

#[test]
fn a_missing_write_is_noticed_and_kept_data_stays() {
    let sandbox = Sandbox::new("demo_loss");
    let (mut person, n1) = demo(&sandbox, &["--nodes", "1", "--load", "0", "--keep"]);
    assert_eq!(n1.ask("DELETE", "/kv/shop/orders/order:7", &[], b"").status, 204);
    person.types("h").sees(&["keys back: 1 lost"]);
    person.types("q").sees(&["kula cluster up --dir"]);
    assert_eq!(person.program.wait().unwrap().code(), Some(1));
    demo(&sandbox, &["--nodes", "1", "--load", "0"]).0.types("q").sees(&["are gone"]);
    assert_eq!((processes(&sandbox), directories(&sandbox)), (0, 1));
}

#[test]
fn nothing_is_left_however_the_demo_ends() {
    let sandbox = Sandbox::new("demo_ends");
    for end in ["kill", "ctrl-c", "term", "hup", "closed"] {
        let (mut person, _) = demo(&sandbox, &["--nodes", "1", "--load", "20"]);
        assert_eq!((processes(&sandbox), directories(&sandbox)), (1, 1), "{end}");
        let pid = Pid::from_child(&person.program);
        match end {
            "kill" => kill_process(pid, Signal::KILL).unwrap(),
            "term" => kill_process(pid, Signal::TERM).unwrap(),
            "hup" => kill_process(pid, Signal::HUP).unwrap(),
            "ctrl-c" => _ = person.types("\x03"),
            _ => person.hangs_up(),
        }
        wait_for(end, HANG, || person.program.try_wait().unwrap().is_some() && processes(&sandbox) == 0);
        // The next demo removes the directory of one that was killed.
        assert_eq!(directories(&sandbox), usize::from(end == "kill"), "{end}");
    }
}
