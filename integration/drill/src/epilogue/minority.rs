//! A change that removes data, sent through either side of a cut, and writes of the majority after it.
//!
//! The sides run in turn, so that neither hears of what the other does until both are back.

use super::create_keyspace;
use crate::{
    actions::outage,
    drill::Drill,
    failure::{Outcome, wrong},
    model::ring::Names,
    world::{items, require, wait_for},
};
use kula_cql_protocol::protocol::Consistency;

const REMOVALS: [&str; 4] = ["TRUNCATE cut.t", "DROP TABLE cut.t", "ALTER TABLE cut.t DROP v", "DROP KEYSPACE cut"];

pub fn run(drill: &mut Drill) -> Outcome {
    create_keyspace(drill, "cut", [3, 3])?;
    drill.execute("CREATE TABLE cut.t (k int PRIMARY KEY, v int)")?;
    drill.execute("INSERT INTO cut.t (k, v) VALUES (-1, -1)")?;
    let mut majority = drill.cluster.names();
    let mut minority = Names::new();
    for _ in 0..drill.dice.between(1, (majority.len() - 1) / 2) {
        minority.extend(drill.dice.any(majority.clone()).inspect(|name| _ = majority.remove(name)));
    }
    refuse_in(drill, &minority, &majority)?;
    drill.cluster.nodes.iter_mut().filter(|node| minority.contains(&node.name)).for_each(|node| node.kill());
    drill.tell(format!("{minority:?} are killed"));
    drill.cluster.up().for_each(|node| node.set_paused(false));
    outage::restart(drill, &(&drill.cluster.down() & &majority))?;
    wait_for_links(drill, &majority)?;

    let mut expected = vec![-1];
    if drill.dice.percent(40) {
        drill.execute("TRUNCATE cut.t")?;
        expected.clear();
    }
    let mut doubtful = Vec::new();
    for key in 0..10 {
        let insert = format!("INSERT INTO cut.t (k, v) VALUES ({key}, {key})");
        let is_acknowledged = drill.node().query(&insert, Consistency::Quorum).is_ok();
        if is_acknowledged { &mut expected } else { &mut doubtful }.push(key);
    }
    drill.tell(format!("the majority has the keys {expected:?}"));
    outage::restart(drill, &minority)?;
    drill.cluster.wait_agreed()?;
    let rows = drill.execute("SELECT v FROM cut.t")?;
    let mut found =
        Vec::from_iter(rows.iter().filter_map(|row| row[0].parse::<i32>().ok()).filter(|key| !doubtful.contains(key)));
    found.sort_unstable();
    if found != expected {
        return wrong(format!("cut.t must have {expected:?}, and has {found:?}"));
    }
    drill.count("removals through a minority");
    drill.execute("DROP KEYSPACE cut").map(drop)
}

/// Waits until these nodes hear each other. They declare no member down that they have not heard since their start.
fn wait_for_links(drill: &Drill, names: &Names) -> Outcome {
    drill.cluster.up().try_for_each(|asked| {
        wait_for(&format!("{} to hear the majority", asked.name), || {
            let status = asked.get("/v1/status")?;
            let heard = items(&status["nodes"]).filter(|node| node["stage"] == "ready" && node["state"] == "up");
            require(heard.count() == names.len(), &status)
        })
    })
}

/// Takes the majority away, and demands that a node of the minority refuses a removal. Paused nodes keep their links open.
fn refuse_in(drill: &mut Drill, minority: &Names, majority: &Names) -> Outcome {
    let is_paused = drill.dice.percent(50);
    for node in drill.cluster.nodes.iter_mut().filter(|node| majority.contains(&node.name)) {
        if is_paused { node.set_paused(true) } else { node.kill() }
    }
    drill.tell(format!("{majority:?} are {}", if is_paused { "paused" } else { "killed" }));
    let (name, statement) = (drill.dice.any(minority).unwrap(), drill.dice.pick(&REMOVALS));
    drill.tell(format!("{name}> {statement}"));
    match drill.cluster.node_mut(name).query(statement, Consistency::One) {
        Err(error) if error.to_string().contains("K0313") => Ok(()),
        answer => wrong(format!("a minority must refuse {statement}, and answered {answer:?}")),
    }
}
