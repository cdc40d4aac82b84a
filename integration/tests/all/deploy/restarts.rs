//! `kula ok-to-stop` and `kula-rolling-restart` on three nodes. The test itself stands in for systemd.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{HANG, binary},
};
use std::{fs, path::Path, process::Command};

/// Leaves a file for each restart, and returns once the test has removed it.
const SYSTEMCTL: &str = r#"#!/bin/sh
for unit; do :; done
case $1 in
is-active) if [ "$unit" = "$FAILED" ]; then echo failed; else echo active; fi ;;
restart) : >"$unit"; while [ -e "$unit" ]; do sleep 0.05; done ;;
esac"#;

/// The script's exit code, and the nodes that it restarted. The unit of n2 has failed.
fn roll(cluster: &mut Cluster<'_>, folder: &Path, arguments: &str) -> (Option<i32>, Vec<usize>) {
    let mut script =
        Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/systemd/kula-rolling-restart"));
    script.args(arguments.split(' ')).current_dir(folder).env("PATH", format!("{}:/usr/bin:/bin", folder.display()));
    let mut script = script.env("KULA_AT", cluster.node(1).url()).env("FAILED", "kula@n2").spawn().unwrap();
    let (mut restarted, file) = (Vec::new(), |number: usize| folder.join(format!("kula@n{number}")));
    wait_for("the script's end", HANG, || {
        if let Some(number) = (1..=3).find(|number| file(*number).exists()) {
            if number != 2 {
                assert!(cluster.stop(number).success());
                assert_eq!(
                    cluster.node(2).at_level("quorum").put(&format!("/kv/kv/default/{number}"), "v").status,
                    204
                );
            }
            cluster.spawn(number);
            restarted.push(number);
            fs::remove_file(file(number)).unwrap();
        }
        script.try_wait().unwrap().is_some()
    });
    (script.wait().unwrap().code(), restarted)
}

#[test]
fn a_rolling_restart_waits_beside_a_dead_node_unless_it_may_start_that_one_first() {
    let sandboxes = Sandboxes::new("rolling_restart", 3);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.wait_linked();
    let folder = &sandboxes.of(1).directory;
    let mut install = Command::new("sh");
    install.args(["-c", "printf '%s\n' \"$0\" >systemctl && chmod +x systemctl && ln -s \"$1\" kula", SYSTEMCTL]);
    assert!(install.arg(binary()).current_dir(folder).status().unwrap().success());
    let client = cluster.clients().remove(0);
    let ask = |words: &str| client.kula(&Vec::from_iter(["ok-to-stop"].into_iter().chain(words.split(' '))));

    assert!(client.kula(&["keyspace", "create", "single", "--rf", "1"]).status.success());
    wait_for("a yes with a warning", HANG, || {
        let answer = ask("n3");
        answer.status.success() && String::from_utf8_lossy(&answer.stdout).contains("warning: keyspace single")
    });
    assert_eq!(["n2 n3", "n4"].map(|words| ask(words).status.code()), [Some(3), Some(1)]);
    assert_eq!(["", "?nodes=n1"].map(|query| client.get(&format!("/v1/ok-to-stop{query}")).status), [400; 2]);
    cluster.kill(2);
    assert_eq!(["n3", "--serving n2"].map(|words| ask(words).status.code()), [Some(3); 2]);
    wait_for("n3 to serve, although it cannot stop", HANG, || ask("--serving n3").status.success());

    assert_eq!(roll(&mut cluster, folder, "--wait 1 n1= n3="), (Some(1), vec![]));
    assert_eq!(roll(&mut cluster, folder, "n2= n4="), (Some(1), vec![]));
    let (code, restarted) = roll(&mut cluster, folder, "--pause 0 n1= n2= n3=");
    assert!(code == Some(0) && matches!(restarted[..], [2, 1, 3] | [2, 3, 1]), "{code:?} {restarted:?}");
}
