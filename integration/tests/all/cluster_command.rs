//! `kula cluster`: a development cluster from up to down, as a person uses it.

use crate::{
    cluster::{states_of, wait_for},
    harness::{Client, HANG, Sandbox, program},
};
use std::{path::PathBuf, process::Output, time::Instant};

struct Commands {
    directory: PathBuf,
}

impl Commands {
    fn run(&self, words: &[&str]) -> Output {
        let mut command = program();
        command.arg("cluster").args(words).arg("--dir").arg(&self.directory).env_remove("KULA_AT");
        command.output().unwrap()
    }

    fn works(&self, words: &[&str]) -> String {
        let output = self.run(words);
        let said = [output.stdout, output.stderr].map(|said| String::from_utf8_lossy(&said).into_owned()).concat();
        assert_eq!(output.status.code(), Some(0), "{words:?}: {said}");
        said
    }
}

impl Drop for Commands {
    fn drop(&mut self) {
        self.run(&["down"]);
    }
}

fn sees(client: &Client, node: &str, state: &str) -> bool {
    states_of(client).iter().any(|(name, seen)| name == node && seen == state)
}

#[test]
fn a_cluster_goes_up_loses_a_node_and_goes_down_by_commands() {
    let sandbox = Sandbox::new("cluster_command");
    let base = sandbox.address_of(0);
    let commands = Commands { directory: sandbox.directory.join("dev") };
    let clients: Vec<Client> = (1..=3).map(|number| Client::new(&sandbox.address_of(number))).collect();
    let began = Instant::now();
    let up = commands.works(&["up", "3", "--base", &base]);
    println!("up after {:?}: {up}", began.elapsed());
    for client in &clients {
        assert!(client.is_ready());
        assert!(["n1", "n2", "n3"].iter().all(|node| sees(client, node, "up")));
    }
    let listed = commands.works(&["list"]);
    assert!(clients.iter().all(|client| listed.contains(&client.address)), "{listed}");
    commands.works(&["up", "3", "--base", &base]);
    let put = clients[0].kula(&["put", "cart:42", "{\"milk\":1}", "-c", "quorum"]);
    let said = String::from_utf8_lossy(&put.stdout).into_owned();
    assert!(put.status.success() && said.starts_with("ok  "), "{said}");

    commands.works(&["kill", "n2"]);
    assert!(clients[1].try_ask("GET", "/healthz/live", &[], b"").is_err(), "it waits for the exit");
    wait_for("n2 to be down", HANG, || sees(&clients[0], "n2", "down"));
    assert_eq!(clients[0].kula(&["status"]).status.code(), Some(3), "degraded");
    assert!(clients[2].kula(&["put", "cart:42", "{\"milk\":2}"]).status.success());
    wait_for("a hint for n2", HANG, || String::from_utf8_lossy(&clients[2].kula(&["hints"]).stdout).contains("n2"));
    commands.works(&["start", "n2"]);
    assert!(clients.iter().all(|client| sees(client, "n2", "up")), "it waits until everybody sees it up");
    wait_for("the hint", HANG, || clients[1].get("/v1/replica/kv/default/cart:42").text() == "{\"milk\":2}");

    commands.works(&["pause", "n3"]);
    wait_for("n3 to be down", HANG, || sees(&clients[0], "n3", "down"));
    assert!(clients[0].kula(&["get", "cart:42"]).status.success());
    commands.works(&["resume", "n3"]);
    wait_for("n3 to be up", HANG, || clients.iter().all(|client| sees(client, "n3", "up")));
    assert!(commands.works(&["logs", "n1"]).contains("started"));

    commands.works(&["down"]);
    assert!(clients.iter().all(|client| client.try_ask("GET", "/healthz/live", &[], b"").is_err()));
    commands.works(&["up"]);
    let get = clients[1].kula(&["get", "cart:42"]);
    assert_eq!(String::from_utf8_lossy(&get.stdout), "{\"milk\":2}", "data are kept");
    commands.works(&["down", "--wipe"]);
    assert!(!commands.directory.join("n1/data").exists());
    assert!(!commands.run(&["kill", "n9"]).status.success());
}

#[test]
fn a_cluster_comes_back_at_other_ports() {
    let sandbox = Sandbox::new("cluster_ports");
    let base = sandbox.address_of(0);
    let commands = Commands { directory: sandbox.directory.join("dev") };
    let clients: Vec<Client> = (1..=3).map(|number| Client::new(&sandbox.address_of(number))).collect();
    commands.works(&["up", "3", "--base", &base]);
    assert_eq!(clients[0].put("/kv/kv/default/k", "v").status, 204);
    commands.works(&["down"]);
    let began = Instant::now();
    commands.works(&["up", "--set", "listen.peer=7001"]);
    println!("up at other ports after {:?}", began.elapsed());
    assert!(clients.iter().all(|client| client.get("/kv/kv/default/k").text() == "v"));
    let is_recorded = |client: &Client| client.get("/v1/ring").text().contains(":7001");
    wait_for("the ring to say so", HANG, || clients.iter().all(is_recorded));
}

#[test]
fn a_start_that_was_refused_leaves_no_cluster_behind() {
    let sandbox = Sandbox::new("cluster_refused_start");
    let commands = Commands { directory: sandbox.directory.join("dev") };
    let second = sandbox.address_of(2);
    let taken = std::net::TcpListener::bind((second.as_str(), 7080)).unwrap();
    let refused = commands.run(&["up", "2", "--base", &sandbox.address_of(0)]);
    let said = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(refused.status.code() == Some(1) && said.contains("K0603"), "{said}");
    drop(taken);
    // Of another size: no node of the first one ever ran.
    commands.works(&["up", "1", "--base", &sandbox.address_of(0)]);
    commands.works(&["down", "--wipe"]);
}

#[test]
fn nodes_that_run_keep_their_settings_and_it_is_said_at_once() {
    let place = Sandbox::new("cluster_settings");
    let base = place.address_of(0);
    let commands = Commands { directory: place.directory.join("dev") };
    commands.works(&["up", "2", "--base", &base]);
    for words in [&["start", "n2", "--accept-loss"][..], &["up", "--accept-loss"]] {
        let output = commands.run(words);
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains("n2 is running"));
    }
    // A command that waited for the nodes at the new port would end with an error.
    let up = commands.works(&["up", "--set", "listen.http=8080"]);
    assert!(up.contains("n1, n2 ran already") && up.contains("listen.http is 7080, not 8080"), "{up}");
    assert!(up.contains(" down; kula cluster --dir ") && up.contains("applies the new settings"), "{up}");
    let listed = commands.works(&["list"]);
    assert!(listed.contains(":7080") && !listed.contains(":8080") && !listed.contains(" no"), "{listed}");
    commands.works(&["down"]);
    let up = commands.works(&["up"]);
    assert!(up.contains(":8080") && !up.contains("ran already"), "{up}");
}

#[test]
fn a_rack_with_an_added_node_is_killed_and_started_as_a_whole() {
    let sandbox = Sandbox::new("cluster_racks");
    let commands = Commands { directory: sandbox.directory.join("dev") };
    commands.works(&["up", "2", "--racks", "2", "--base", &sandbox.address_of(0)]);
    commands.works(&["up", "3"]);
    let client = Client::new(&sandbox.address_of(2));
    let ring: serde_json::Value = serde_json::from_str(&client.get("/v1/ring").text()).unwrap();
    for (name, rack) in [("n1", "r1"), ("n2", "r2"), ("n3", "r1")] {
        assert!(ring["nodes"].as_array().unwrap().iter().any(|it| it["name"] == name && it["rack"] == rack), "{ring}");
    }
    for words in [&["kill"][..], &["kill", "--rack", "r3"], &["kill", "n2", "--dc", "dc1"]] {
        assert_eq!(commands.run(words).status.code(), Some(2), "{words:?}");
    }
    assert_eq!(commands.works(&["kill", "--rack", "r1"]), "n1 killed\nn3 killed\n");
    commands.works(&["start", "--dc", "dc1"]);
    assert!(sees(&client, "n1", "up") && sees(&client, "n3", "up"));
}
