//! A cut between two sides, and the table `cut.t` whose acknowledged writes must outlast it.
//!
//! The sides run in turn, so that neither hears of what the other does until both are back.

use crate::{
    actions::outage,
    drill::Drill,
    failure::{Failure, Outcome, wrong},
    model::ring::Names,
    world::{items, require, wait_for},
};
use kula_cql_protocol::protocol::Consistency;

pub const REMOVALS: [&str; 4] = ["TRUNCATE cut.t", "DROP TABLE cut.t", "ALTER TABLE cut.t DROP v", "DROP KEYSPACE cut"];

/// A minority, and the other members.
pub fn draw_sides(drill: &mut Drill) -> (Names, Names) {
    let (mut minority, mut majority) = (Names::new(), drill.cluster.names());
    for _ in 0..drill.dice.between(1, (majority.len() - 1) / 2) {
        minority.extend(drill.dice.any(majority.clone()).inspect(|name| _ = majority.remove(name)));
    }
    (minority, majority)
}

/// Pauses or kills a side. Paused nodes keep their links open.
pub fn take_away(drill: &mut Drill, side: &Names) {
    let is_paused = drill.dice.percent(50);
    for node in drill.cluster.nodes.iter_mut().filter(|node| side.contains(&node.name)) {
        if is_paused { node.set_paused(true) } else { node.kill() }
    }
    drill.tell(format!("{side:?} are {}", if is_paused { "paused" } else { "killed" }));
}

pub fn kill(drill: &mut Drill, side: &Names) {
    drill.cluster.nodes.iter_mut().filter(|node| side.contains(&node.name)).for_each(|node| node.kill());
    drill.tell(format!("{side:?} are killed"));
}

/// Kills the side that runs, and lets the other one run.
pub fn change_sides(drill: &mut Drill, running: &Names, other: &Names) -> Outcome {
    kill(drill, running);
    drill.cluster.up().for_each(|node| node.set_paused(false));
    outage::restart(drill, &(&drill.cluster.down() & other))?;
    // Nodes declare no member down that they have not heard since their start, so only their links are awaited.
    drill.cluster.up().try_for_each(|asked| {
        wait_for(&format!("{} to hear its side", asked.name), || {
            let status = asked.get("/v1/status")?;
            let heard = items(&status["nodes"]).filter(|node| node["stage"] == "ready" && node["state"] == "up");
            require(heard.count() == other.len(), &status)
        })
    })
}

/// Sends a statement to any node of a side.
pub fn send(drill: &mut Drill, side: &Names, statement: &str) -> Result<(), String> {
    let name = drill.dice.any(side).unwrap();
    drill.tell(format!("{name}> {statement}"));
    drill.cluster.node_mut(name).query(statement, Consistency::One).map(drop).map_err(|error| error.to_string())
}

pub fn is_refused(answer: &Result<(), String>, code: &str) -> bool {
    answer.as_ref().is_err_and(|error| error.contains(code))
}

/// Writes ten rows through the side that runs. The acknowledged keys join `expected`, and the others are returned.
pub fn write(drill: &mut Drill, level: Consistency, expected: &mut Vec<i32>) -> Vec<i32> {
    let mut doubtful = Vec::new();
    for key in 0..10 {
        let is_acknowledged =
            drill.node().query(&format!("INSERT INTO cut.t (k, v) VALUES ({key}, {key})"), level).is_ok();
        if is_acknowledged { &mut *expected } else { &mut doubtful }.push(key);
    }
    drill.tell(format!("the side that runs has the keys {expected:?}"));
    doubtful
}

/// Starts the side that is down, and demands the expected rows.
pub fn heal_and_check(drill: &mut Drill, down: &Names, expected: &[i32], doubtful: &[i32]) -> Outcome {
    outage::restart(drill, down)?;
    drill.cluster.wait_agreed()?;
    let rows = drill.execute("SELECT v FROM cut.t").map_err(|failure| Failure::Wrong(failure.to_string()))?;
    let mut found =
        Vec::from_iter(rows.iter().filter_map(|row| row[0].parse::<i32>().ok()).filter(|key| !doubtful.contains(key)));
    found.sort_unstable();
    if found == expected { Ok(()) } else { wrong(format!("cut.t must have {expected:?}, and has {found:?}")) }
}
