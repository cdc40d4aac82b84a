//! The audit of a story: each request of the drill's clients to an audited table has one line, with the outcome that the client saw.

mod judge;
mod lines;

use crate::{
    dice::Dice,
    draw::writes::Writer,
    drill::Drill,
    failure::{Failure, Outcome, wrong},
    model::schema::KEYSPACE,
    world::{
        requests::{self, Requests},
        sandbox::files,
    },
};
use kula_cql_protocol::protocol::Consistency;
use serde_json::Value;
use std::collections::BTreeSet;

/// The stream of these dice, apart from all others.
const FIRST_DICE: u64 = 1 << 44;

/// Sends requests that fail and change nothing, because the story's own fail only in races.
pub fn take_turn(drill: &mut Drill, seed: u64, step: u64) -> Outcome {
    let mut dice = Dice::new(seed, FIRST_DICE + step);
    let Some(name) = dice.any(drill.table_names()).filter(|_| drill.is_audited && drill.serves()) else {
        return Ok(());
    };
    let table = drill.table(&name).unwrap();
    let write = Writer { dice: &mut dice, serial: &mut drill.serial.clone(), name: &name, table }.racing().text;
    let unknown_column = format!("SELECT nothing FROM {KEYSPACE}.{name}");
    for (statement, level) in [(write, Consistency::Serial), (unknown_column, Consistency::One)] {
        if drill.node().query(&statement, level).is_ok() {
            return wrong(format!("{statement} must be refused at {level:?}"));
        }
    }
    if !drill.cluster.is_whole() {
        drill.node().query(&format!("SELECT count(*) FROM {KEYSPACE}.{name}"), Consistency::All).ok();
    }
    Ok(())
}

/// Judges the files of every node that the story has had, and `kula audit` against those of the members, which must all be up.
pub fn close(drill: &mut Drill) -> Outcome {
    if !drill.is_audited {
        return Ok(());
    }
    // The command also makes each member write the lines that wait.
    let printed = drill.succeed("audit --output json")?.out;
    let printed = of_cql(printed.lines().map(|line| serde_json::from_str(line).unwrap_or_default()));
    let stored = of_cql(drill.cluster.nodes.iter().flat_map(|node| lines::read(&node.directory)));
    if let Some(line) = printed.symmetric_difference(&stored).next() {
        return wrong(format!("`kula audit` and the members' files differ in {line}"));
    }
    for file in files(&drill.sandbox.directory).iter().filter(|file| file.ends_with(requests::FILE)) {
        let node = file.parent().unwrap();
        let judged = lines::join(&lines::read(node)).and_then(|it| judge::judge(&Requests::of_node(node).read(), &it));
        let counted = judged.map_err(|why| Failure::Wrong(format!("the audit of {}: {why}", node.display())))?;
        counted.into_iter().for_each(|what| drill.count(what));
    }
    Ok(())
}

/// Followers and feeds go on meanwhile, so only the lines of CQL stand still.
fn of_cql(lines: impl Iterator<Item = Value>) -> BTreeSet<String> {
    lines.filter(|line| line["protocol"] == "cql").map(|line| line.to_string()).collect()
}
