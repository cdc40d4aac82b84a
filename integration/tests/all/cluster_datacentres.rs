//! Two data centres of three nodes, with 10 Mbit/s and a round trip of 50 ms between them.

use crate::{
    cluster::{Cluster, Sandboxes, name, states_of, wait_for},
    harness::{Client, DEADLINE, HANG, SMALL_STORE},
    level::sized,
    load::{Load, Outcome, assert_all_there},
    wan::{Site, Wan},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    thread::{scope, sleep},
    time::Duration,
};

const TABLES: &[&str] = &["kv/default", "t/lww"];

/// n1 to n3 stand in dc1, n4 to n6 in dc2. Each key has three copies in each.
fn start(sandboxes: &Sandboxes) -> (Cluster<'_>, Wan) {
    let proxy = move |number: usize| sandboxes.home.address_of(100 + number);
    let site = move |number: usize| Site {
        side: usize::from(number > 3),
        listens: format!("{}:7000", sandboxes.of(number).address),
        advertises: format!("{}:7000", proxy(number)),
    };
    let wan = Wan::new((1..=6).map(site).collect());
    let cluster = Cluster::start_by(sandboxes, move |number| {
        let mut command = sandboxes.of(number).command(SMALL_STORE);
        command.args(["--name", &name(number), "--expect", "6"]);
        command.args(["--set", &format!("node.dc=dc{}", 1 + site(number).side)]);
        command.args(["--set", &format!("listen.advertise={}", proxy(number))]);
        command.args((1..=6).flat_map(|seed| ["--seed".to_owned(), site(seed).advertises]));
        command
    });
    cluster.node(1).make_table("t", "lww", "lww");
    for client in cluster.clients() {
        wait_for("the table to be known", HANG, || client.at_level("all").put("/kv/t/lww/first", "").status == 204);
    }
    (cluster, wan)
}

fn clients(cluster: &Cluster<'_>, numbers: [usize; 3], level: &'static str) -> [Client; 3] {
    numbers.map(|number| cluster.node(number).at_level(level))
}

fn assert_nothing_failed(outcome: &Outcome) {
    assert!(!outcome.acknowledged.is_empty());
    assert!(outcome.failed.is_empty() && outcome.wrong.is_empty(), "{:#?} {:#?}", outcome.failed, outcome.wrong);
}

/// A line of JSON with random fields.
fn json(random: &mut StdRng) -> Vec<u8> {
    let (id, cents): (u32, u16) = random.random();
    format!("{{\"order\":\"{id:08x}\",\"cents\":{cents}}}\n").into_bytes()
}

/// Bytes on the line for each byte of values of 8 KB that get all six copies.
fn bytes_on_the_line(client: &Client, wan: &Wan, piece: fn(&mut StdRng) -> Vec<u8>) -> f64 {
    const WRITERS: u32 = 4;
    const WRITES: u32 = 25;
    const VALUE_BYTES: u32 = 8_192;
    let (before, client) = (wan.bytes_from(0), &client.at_level("all"));
    scope(|scope| {
        for writer in 0..WRITERS {
            scope.spawn(move || {
                let mut random = StdRng::seed_from_u64(writer.into());
                for number in 0..WRITES {
                    let value: Vec<u8> =
                        std::iter::repeat_with(|| piece(&mut random)).flatten().take(VALUE_BYTES as usize).collect();
                    let path = format!("/kv/t/lww/large-{writer}-{number}");
                    let answer = client.ask("PUT", &path, &[], &value);
                    assert_eq!((answer.status, answer.header("Kula-Replicas")), (204, "6/6"), "{}", answer.text());
                }
            });
        }
    });
    f64::from(u32::try_from(wan.bytes_from(0) - before).unwrap()) / f64::from(WRITERS * WRITES * VALUE_BYTES)
}

// Promise: P2
#[test]
fn a_write_crosses_once_and_reaches_every_owner_though_the_node_that_passes_it_on_is_killed() {
    let sandboxes = Sandboxes::new("cluster_forwards", 6);
    let (mut cluster, wan) = start(&sandboxes);
    let ratio = bytes_on_the_line(cluster.node(1), &wan, |random| random.random::<[u8; 32]>().into());
    println!("a write of 8 KB takes {ratio:.3} times its bytes on the line");
    assert!((1.0..=1.1).contains(&ratio), "{ratio}");
    let ratio = bytes_on_the_line(cluster.node(1), &wan, json);
    assert!(ratio <= 0.6, "JSON takes {ratio} times its bytes");

    let coordinators = clients(&cluster, [1, 2, 3], "each_quorum");
    let load = Load { coordinators: &coordinators, tables: TABLES, tag: "forwarded", deadline: DEADLINE };
    let (outcome, ()) = load.run(|| {
        cluster.kill(5);
    });
    assert_nothing_failed(&outcome);
    cluster.restart(5);
    cluster.wait_linked();
    cluster.wait_drained(HANG);
    (4..=6).for_each(|number| assert_all_there(cluster.node(number), "/v1/replica", "", &outcome.acknowledged));
    cluster.assert_calm();
}

/// `KULA_TEST_CUT_SECONDS=60` lets the cut last a minute; by default it ends when all connections across it have broken.
// Promise: P2, P16
#[test]
fn data_centres_that_are_cut_off_go_on_at_local_levels_and_hints_bring_them_together() {
    let lasts =
        Duration::from_secs(std::env::var("KULA_TEST_CUT_SECONDS").map_or(sized(0, 6), |span| span.parse().unwrap()));
    let sandboxes = Sandboxes::new("cluster_cut_in_two", 6);
    let (cluster, wan) = start(&sandboxes);
    let sides = [[1, 2, 3], [4, 5, 6]].map(|numbers| clients(&cluster, numbers, "local_quorum"));
    let load = |side: usize, tag| Load { coordinators: &sides[side], tables: TABLES, tag, deadline: DEADLINE };
    let (west, (east, ())) = load(0, "west").run(|| {
        load(1, "east").run(|| {
            wan.cut(true);
            sleep(lasts);
            for (number, other) in [(1, "dc2"), (6, "dc1")] {
                wait_for("the status to name the cut", HANG, || {
                    let status = cluster.node(number).get("/v1/status").json();
                    let says = |text: &str| status["sentence"].as_str().unwrap().contains(text);
                    status["code"] == "K0216" && says(&format!("{other} is cut off")) && says("at LOCAL_QUORUM")
                });
                assert!(states_of(cluster.node(number)).iter().all(|(_, state)| state != "down"));
                // Until the connections have broken, the write is sent and times out.
                wait_for("a refusal at EACH_QUORUM", HANG, || {
                    let headers = [("Kula-Consistency", "each_quorum"), ("Kula-Deadline-Ms", "500")];
                    cluster.node(number).ask("PUT", "/kv/t/lww/everywhere", &headers, b"").problem()
                        == (503, "K0301".into())
                });
            }
        })
    });
    wait_for("hints on both sides", HANG, || cluster.hints(1) > 0 && cluster.hints(6) > 0);
    wan.cut(false);
    cluster.wait_linked();
    cluster.wait_drained(HANG + lasts);
    for (outcome, far) in [(west, 4..=6), (east, 1..=3)] {
        assert_nothing_failed(&outcome);
        far.for_each(|number| assert_all_there(cluster.node(number), "/v1/replica", "", &outcome.acknowledged));
    }
    for sandbox in &sandboxes.members {
        assert!(!sandbox.log().contains("\"event\":\"peer_down\""), "{}", sandbox.log());
    }
    cluster.assert_calm();
}
