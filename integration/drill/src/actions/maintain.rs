//! Background work that must change no row: flushes, compactions, repairs, snapshots of the nodes, and seal rounds.

use super::{Action, when};
use crate::{
    drill::Drill,
    failure::{Failure, Outcome, wrong},
    world::{HANG, require, wait_within},
};
use std::time::Duration;

/// The first round that ends may have begun before the last write, the second seals it, and the third purges.
pub const ROUNDS: u64 = 3;
/// Time until a logged batch that met a drop is replayed. Rounds wait for that (`docs/develop/guarantees.md`).
pub const BATCH_REPLAYED_WITHIN: Duration = Duration::from_secs(180);

pub const MAINTAIN: Action = Action {
    weight: |drill| when(drill.has_tables() && drill.cluster.is_whole(), 5),
    run: |drill| {
        let kind = drill.dice.pick(&["flush", "flush", "compact", "repair", "snapshot"]);
        drill.count_if(kind == "snapshot", "snapshots of the nodes");
        task(drill, kind)
    },
    is_optional: true,
};

pub const SEAL: Action = Action {
    weight: |drill| when(drill.is_sealed && drill.has_tables() && drill.cluster.is_whole(), 10),
    run: seal,
    is_optional: false,
};

pub fn task(drill: &mut Drill, kind: &str) -> Outcome {
    drill.succeed(kind)?;
    drill.cluster.wait_tasks_ended()
}

fn seal(drill: &mut Drill) -> Outcome {
    drill.tell(format!("{ROUNDS} seal rounds pass"));
    let goal = rounds(drill).map_err(Failure::Stuck)? + ROUNDS;
    let have_passed = || rounds(drill).and_then(|it| require(it >= goal, it));
    if let Err(failure) = wait_within(BATCH_REPLAYED_WITHIN + HANG, "seal rounds", have_passed) {
        return wrong(format!("all nodes are up and no restore runs, but rounds do not end: {failure}"));
    }
    drill.count("waits for seal rounds");
    task(drill, "flush")?;
    task(drill, "compact")?;
    drill.table_names().try_for_each(|name| drill.reader(&name).scan())
}

fn rounds(drill: &Drill) -> Result<u64, String> {
    let count = |metrics: String| {
        let value = metrics.lines().find_map(|line| line.strip_prefix("kula_repair_seal_rounds_total "));
        value.and_then(|value| value.parse::<u64>().ok()).unwrap_or(0)
    };
    drill.cluster.up().map(|node| node.get_text("/metrics").map(count)).sum()
}
