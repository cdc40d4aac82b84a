//! Backups, followers and restores with `az://` and `gs://`. Every process is `confined` to a server of its test.

#[path = "../../../clouds/emulator.rs"]
mod emulator;

use super::{TABLES, filled};
use crate::{
    backup::{MARK, assert_nowhere, backup, json_of, store_in, write},
    cluster::wait_for,
    harness::{Client, HANG, Node, Sandbox, program},
    level::Level,
    restore_table::kula,
    restore_time::{Follower, settled},
    tls::{fails_with, succeeds},
};
use emulator::Emulator;
use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    process::Command,
    sync::{Arc, Mutex},
    thread,
};

/// Points all addresses of stores, token services and proxies at `host`, and hides the credentials of the machine.
fn confined(mut command: Command, host: &str, sandbox: &Sandbox) -> Command {
    for (name, _) in std::env::vars_os() {
        let upper = name.to_string_lossy().to_uppercase();
        if ["AZURE_", "GOOGLE_", "GCE_", "IDENTITY_", "_PROXY"].iter().any(|part| upper.contains(part)) {
            command.env_remove(name);
        }
    }
    let urls = [
        ("AZURE_STORAGE_SERVICE_ENDPOINT", "/test"),
        ("AZURE_AUTHORITY_HOST", "/"),
        ("IDENTITY_ENDPOINT", "/managed/token"),
        ("GOOGLE_BASE_URL", ""),
        ("ALL_PROXY", ""),
    ];
    command.envs(urls.map(|(name, path)| (name, format!("http://{host}{path}"))));
    command.envs([("GCE_METADATA_HOST", host), ("GCE_METADATA_IP", host), ("AZURE_STORAGE_ACCOUNT", "test")]);
    command.env("HOME", &sandbox.directory);
    command
}

/// The address of a server that refuses everything but a node's route for the time, and the first lines of its requests.
fn refusing(sandbox: &Sandbox) -> (String, Arc<Mutex<Vec<String>>>) {
    refusing_after(sandbox, 0)
}

/// As `refusing`, but this many first requests get status 404.
fn refusing_after(sandbox: &Sandbox, not_found: usize) -> (String, Arc<Mutex<Vec<String>>>) {
    let (listener, asked) =
        (TcpListener::bind((sandbox.address.as_str(), 0)).unwrap(), Arc::new(Mutex::new(Vec::new())));
    let result = (listener.local_addr().unwrap().to_string(), asked.clone());
    thread::spawn(move || {
        for (number, mut client) in listener.incoming().flatten().enumerate() {
            let head =
                Vec::from_iter(BufReader::new(&client).lines().map_while(Result::ok).take_while(|it| !it.is_empty()));
            asked.lock().unwrap().push(head[0].clone());
            let status = if head[0].contains("/v1/time") {
                200
            } else if number < not_found {
                404
            } else {
                403
            };
            client.write_all(format!("HTTP/1.1 {status} No\r\nConnection: close\r\n\r\n{head:?}").as_bytes()).ok();
        }
    });
    result
}

#[test]
fn a_metadata_service_is_asked_only_under_its_flag_and_no_error_shows_a_secret() {
    let sandbox = Sandbox::new("clouds_refusals");
    let (host, asked) = refusing(&sandbox);
    for (line, variable, said, request) in [
        ("az://b", None, "--azure-identity", None),
        ("gs://b", None, "--google-identity", None),
        ("az://b --google-identity", Some("AZURE_STORAGE_SAS_TOKEN"), "only for gs://", None),
        ("gs://b --azure-identity", None, "only for az://", None),
        (&format!("az://b?sig={MARK}"), None, "letters, digits", None),
        ("az://b", Some("AZURE_STORAGE_KEY"), "not a key in base64", None),
        ("az://b", Some("AZURE_STORAGE_SAS_TOKEN"), "K0751", Some("GET /test/b/kula-backup")),
        ("gs://b", Some("GOOGLE_SERVICE_ACCOUNT_KEY"), "key of a service account", None),
        ("gs://b", Some("GOOGLE_APPLICATION_CREDENTIALS"), "cannot be read", None),
        ("az://b --azure-identity", Some("AZURE_FEDERATED_TOKEN_FILE"), "names no file", None),
        ("az://b --azure-identity", None, "the Azure identity gives no keys", Some("GET /managed/token?")),
        ("gs://b --google-identity", None, "the Google identity gives no keys", Some("GET /computeMetadata/")),
    ] {
        let mut command = confined(program(), &host, &sandbox);
        command.args(["backup", "list", "--from"]).args(line.split(' ')).env("KULA_BACKUP_PASSPHRASE", MARK);
        let output = command.envs(variable.map(|name| (name, format!("sig={MARK}")))).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(said) && !error.contains(MARK), "{line}: {error}");
        let asked = std::mem::take(&mut *asked.lock().unwrap());
        assert_eq!(asked.len(), usize::from(request.is_some()), "{line}: {asked:?}");
        assert!(request.is_none_or(|start| asked[0].starts_with(start)), "{line}: {asked:?}");
    }
}

#[test]
fn only_azures_metadata_service_is_asked_again_after_status_404() {
    let sandbox = Sandbox::new("clouds_not_found");
    for (line, requests, said) in
        [("az://b --azure-identity", 3, "status 403"), ("gs://b --google-identity", 1, "status 404")]
    {
        let (host, asked) = refusing_after(&sandbox, 2);
        let mut command = confined(program(), &host, &sandbox);
        command.args(["backup", "list", "--from"]).args(line.split(' ')).env("KULA_BACKUP_PASSPHRASE", MARK);
        fails_with(&mut command, &[said]);
        assert_eq!(asked.lock().unwrap().len(), requests, "{line}");
    }
}

/// Backs up with the fixed `secret`, follows and restores with an identity, and restores a copy of the store in a folder.
fn story(scheme: &str, secret: &str, flag: &str) {
    if Level::All.skips("it needs an emulator") {
        return;
    }
    let [old, new] = ["old", "new"].map(|name| Sandbox::new(&format!("clouds_{scheme}_{name}")));
    let mut cloud = Emulator::start(scheme);
    let (given, url) = (cloud.variables.clone(), format!("{scheme}://bucket/k"));
    let confine = |command| confined(command, &given["HOST"], &old);
    let with_secret = |node: &Client, line: &str, url: &str| {
        let mut command = confine(backup(node, line, url));
        command.env(secret, &given[secret]);
        command
    };
    // On Azure the commands have a workload identity, and the nodes a managed one.
    let assertion = old.directory.join("assertion");
    fs::write(&assertion, "federated").unwrap();
    let with_identity = |node: &Client, line: &str| {
        let mut command = confine(backup(node, line, &url));
        command.arg(flag).env("AZURE_FEDERATED_TOKEN_FILE", &assertion);
        command.envs([("AZURE_CLIENT_ID", "client"), ("AZURE_TENANT_ID", "tenant")]);
        command
    };
    filled(&old).kill();
    let node = Node::from_command(&old, confine(old.command(&["--set", "log.level=debug"])));
    let fixed = |line: &str| with_secret(&node, line, &url);
    for line in ["create --to", "list --from"] {
        fails_with(&mut with_secret(&node, line, &url.replace("bucket", "typo")), &["K0750", "does not exist"]);
    }
    succeeds(&mut fixed("create --to"));

    // Only Azure's archive tier refuses reads.
    assert!(cloud.ask("archive k/data/").as_u64() > Some(0));
    assert_eq!(succeeds(&mut fixed("create --to")).contains("sent again"), scheme == "az");
    assert_eq!(json_of(&mut fixed("verify --restore --from"))["sampled"], TABLES.len());
    if scheme == "az" {
        cloud.ask("archive k/data/");
        fails_with(&mut fixed("verify --from"), &["is archived"]);
    }
    assert_eq!(cloud.ask("count tokens"), 0);

    // The follower's token ends while the service that renews it is away.
    succeeds(&mut kula(&node, "backup archive --all"));
    let follower = Follower::start(&old, "follower", &|line| with_identity(&node, line));
    succeeds(&mut with_identity(&node, "create --to"));
    cloud.ask("tokens off");
    let expired = cloud.ask("count expired");
    wait_for("an expired token", HANG, || cloud.ask("count expired") != expired);
    write(&node, "PUT", "/kv/shop/a/later", &[], "archived");
    cloud.ask("tokens on");
    let time = settled(&fixed, &node);
    drop(follower);
    assert_eq!(json_of(&mut fixed("prune --keep-last 1 --from"))["removed"].as_array().unwrap().len(), 2);

    let successor = Node::from_command(&new, confine(new.command(&[])));
    succeeds(&mut with_identity(&successor, &format!("restore --time {time} --from")));
    cloud.ask(&format!("copy {}/store", new.directory.display()));
    let from_folder = format!("restore --table shop.a --as copied --time {time} --from");
    succeeds(&mut backup(&node, &from_folder, &format!("{}/k", store_in(&new))));
    for (node, table) in [(&successor, "a"), (&node, "copied")] {
        assert_eq!(["key", "later"].map(|key| node.get(&format!("/kv/shop/{table}/{key}")).text()), ["a", "archived"]);
    }
    for text in [given["PART_OF_SECRET"].as_str(), "issued-token"] {
        assert!(!node.get("/v1/tasks").text().contains(text));
        [&old, &new].into_iter().for_each(|sandbox| assert_nowhere(&sandbox.directory, text));
    }
}

#[test]
fn azure_takes_backups_and_an_archive_and_gives_them_back() {
    story("az", "AZURE_STORAGE_SAS_TOKEN", "--azure-identity");
}

#[test]
fn google_takes_backups_and_an_archive_and_gives_them_back() {
    story("gs", "GOOGLE_SERVICE_ACCOUNT_KEY", "--google-identity");
}
