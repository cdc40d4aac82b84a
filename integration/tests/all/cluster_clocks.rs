//! The wall clock of one node is wrong, in every way that libfaketime knows, while real processes are written to.

use crate::{
    cluster::{Cluster, Sandboxes, arguments, wait_for},
    harness::{BUILT, Client, HANG, binary, skip},
    level::sized,
};
use std::{
    fs,
    path::{Path, PathBuf},
    thread::sleep,
    time::Duration,
};

/// Path of the library that Debian's package `faketime` installs.
const LIBRARIES: [&str; 2] =
    ["/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1", "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1"];

/// The means to show a process another time.
pub struct FakeTime {
    pub library: &'static str,
    /// The debug binary. The release binary is static, and so ignores `LD_PRELOAD`.
    pub dynamic: PathBuf,
}

impl FakeTime {
    pub fn find() -> Option<FakeTime> {
        let dynamic = PathBuf::from(BUILT);
        let library = LIBRARIES.into_iter().find(|path| Path::new(path).exists());
        if library.is_none() {
            skip("wrong clocks need libfaketime");
        }
        library.map(|library| FakeTime { library, dynamic })
    }
}

fn put(client: &Client, key: &str, value: &str) {
    let mut answer = None;
    // A busy disk may delay the clock's lease; the refused write was applied nowhere.
    wait_for("the put to be taken", HANG, || {
        let given = answer.insert(client.ask("PUT", &format!("/kv/t/lww/{key}"), &[], value.as_bytes()));
        given.status != 503
    });
    let answer = answer.unwrap();
    assert_eq!(answer.status, 204, "{}", answer.text());
}

/// Writes through both clients in turn, each after the write before it was acknowledged; returns the value that stands.
fn last_of(clients: [&Client; 2], key: &str) -> String {
    for (number, client) in clients.into_iter().enumerate() {
        put(client, key, &format!("{number}"));
    }
    clients[0].get(&format!("/kv/t/lww/{key}")).text()
}

// Promise: P14, R3
#[test]
fn the_later_write_wins_whichever_node_took_it_and_whatever_its_clock_shows() {
    let usual = binary();
    let Some(FakeTime { library, dynamic }) = FakeTime::find() else { return };
    let sandboxes = Sandboxes::new("cluster_clocks", 3);
    let shown = sandboxes.home.directory.join("n2-clock");
    fs::write(&shown, "+0s").unwrap();
    let cluster = Cluster::start_by(&sandboxes, |number| {
        let seeds: Vec<_> = sandboxes.members.iter().collect();
        let arguments = arguments(number, &seeds, &[]);
        let binary = if number == 2 { dynamic.as_path() } else { usual };
        let mut command =
            sandboxes.of(number).command_of(binary, &arguments.iter().map(String::as_str).collect::<Vec<_>>());
        if number == 2 {
            command.env("LD_PRELOAD", library).env("FAKETIME_TIMESTAMP_FILE", &shown);
            command.env("FAKETIME_NO_CACHE", "1").env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        }
        command
    });
    cluster.node(1).make_table("t", "lww", "lww");
    let (right, wrong): (&Client, &Client) = (cluster.node(1), cluster.node(2));
    for (index, off) in ["+2s", "-2s", "+120s", "+0s", "+3650d", "-3650d"].into_iter().enumerate() {
        // The node reads the file at any moment, and must never find it empty.
        fs::write(shown.with_extension("next"), off).unwrap();
        fs::rename(shown.with_extension("next"), &shown).unwrap();
        sleep(Duration::from_millis(100));
        for round in 0..sized(3, 20) {
            assert_eq!(last_of([wrong, right], &format!("a{index}-{round}")), "1", "{off}, wrong clock first");
            assert_eq!(last_of([right, wrong], &format!("b{index}-{round}")), "1", "{off}, wrong clock last");
        }
        put(wrong, "gone", "v");
        assert_eq!(right.ask("DELETE", "/kv/t/lww/gone", &[], b"").status, 204);
        assert_eq!(right.get("/kv/t/lww/gone").status, 404, "{off}");
    }
    wait_for("the status to name the wrong clock", HANG, || cluster.node(3).get("/v1/status").text().contains("K0203"));
    cluster.assert_calm();
}
