//! The change feed on whole simulated nodes, read as an added actor reads it.

use kula_clock::Random;
use kula_extension::FeedOptions;
use kula_sim_actors::{Nodes, PutOptions};
use std::{collections::BTreeMap, time::Duration};

fn hex(text: &str) -> String {
    text.bytes().fold("0x".into(), |hex, byte| format!("{hex}{byte:02x}"))
}

/// Nodes are killed in turn. The consumer resumes through any node, and often only after the killed one is back.
#[test]
fn a_mirror_that_resumes_from_its_marks_equals_the_table_while_nodes_are_killed() {
    for seed in 1..=2 {
        let (mut nodes, mut random) = (Nodes::start(3, seed), Random::new(seed));
        nodes.create_table_with_feed("t");
        let (mut table, mut mirror, mut options) = (BTreeMap::new(), BTreeMap::new(), FeedOptions::default());
        options.has_snapshot = true;
        for round in 0..8 {
            let killed = Some(*random.pick(&[1, 2, 3])).filter(|_| round > 0);
            killed.inspect(|killed| nodes.kill(*killed));
            nodes.run(Duration::from_secs(*random.pick(&[0, 15])));
            let running = Vec::from_iter((1..=3).filter(|number| Some(*number) != killed));
            for write in 0..10 {
                let (key, value) = (random.pick(&["a", "b", "c", "d", "e", "f", "g", "h"]), format!("{round}.{write}"));
                nodes.put_in(*random.pick(&running), "t", key, value.as_bytes(), PutOptions::default());
                table.insert(hex(key), hex(&value));
                nodes.run(Duration::from_millis(100));
            }
            if round % 3 != 2 {
                for event in nodes.changes(*random.pick(&running), "t", options.clone()).unwrap() {
                    let text = |pointer| event.pointer(pointer).unwrap().as_str().unwrap().to_owned();
                    match text("/op").as_str() {
                        "upsert" => drop(mirror.insert(text("/key/key"), text("/row/value"))),
                        "mark" => (options.cursor, options.has_snapshot) = (Some(text("/cursor")), false),
                        _ => {}
                    }
                }
                assert_eq!(mirror, table, "seed {seed}, round {round}");
            }
            killed.inspect(|killed| nodes.restart(*killed));
            nodes.run(Duration::from_secs(5));
        }
    }
}
