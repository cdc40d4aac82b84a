//! `docs/operate/three-machines.md`, run as it is written, in three network namespaces with host names.
//!
//! Each machine of the page is a directory, and the operator's shares the network of the first node. `scp` is a script
//! that copies between these directories.

use crate::{
    cluster::wait_for,
    harness::{HANG, Node, SETTINGS, Sandbox, binary},
    namespaces::namespaces,
    tls::run,
};
use std::{fs, os::unix::fs::PermissionsExt, process::Command};

const PAGE: &str = include_str!("../../../docs/operate/three-machines.md");
const MACHINES: [&str; 4] = ["you", "db-1", "db-2", "db-3"];
/// `scp -rp FROM HOST.example:TO`
const SCP: &str = "#!/bin/sh\nexec cp \"$1\" \"$2\" \"../${3%%.*}/${3#*:}\"\n";

// Promise: P20
#[test]
fn the_tutorial_leads_from_three_bare_machines_to_a_secured_cluster() {
    let binary = binary();
    let home = Sandbox::new("tls_tutorial");
    let Some(namespaces) = namespaces(&home) else { return };
    namespaces.name_hosts(&[("db-1.example", 1), ("db-2.example", 2), ("db-3.example", 3)]);
    let machines = MACHINES.map(|name| home.member(name, &home.address));
    fs::write(home.directory.join("scp"), SCP).unwrap();
    fs::set_permissions(home.directory.join("scp"), fs::Permissions::from_mode(0o755)).unwrap();
    std::os::unix::fs::symlink(binary, home.directory.join("kula")).unwrap();
    let path = format!("{}:{}", home.directory.display(), std::env::var("PATH").unwrap());

    let (mut nodes, mut exports, mut ran) = (Vec::new(), String::new(), 0);
    for (machine, line) in PAGE.lines().filter_map(|line| line.split_once("$ ")) {
        let Some(number) = MACHINES.iter().position(|known| *known == machine) else { continue };
        let shell = |script: &str| {
            let mut command = Command::new("ip");
            command.args(["netns", "exec", &namespaces.space(number.max(1)), "bash", "-ec", script]);
            command.current_dir(&machines[number].directory).env_clear().env("PATH", &path);
            command.envs(SETTINGS);
            command
        };
        if line.starts_with("export ") {
            exports += &format!("{line}\n");
        } else if line.starts_with("kula node ") {
            let mut node = shell(&format!("exec {line}"));
            node.stderr(fs::File::create(machines[number].directory.join("log.jsonl")).unwrap());
            nodes.push(Node::spawn(&machines[number], node));
        } else if line == "kula status" {
            wait_for("a whole cluster", HANG, || run(&mut shell(&format!("{exports}{line}"))).0 == Some(0));
        } else {
            let (code, said) = run(&mut shell(&format!("{exports}{line}")));
            assert_eq!(code, Some(0), "{line}: {said}");
        }
        ran += 1;
    }
    assert!(nodes.len() == 3 && ran > 12, "the page has changed its form");
}
