//! Enough drops for a new era of the schema, so that snapshots, backups, archives and feeds meet forgotten tables.

use crate::{
    drill::Drill,
    failure::{Failure, Outcome},
};

/// The number of tombstones that starts an era (`docs/mechanism/schema.md`).
const DROPS: usize = 64;

/// Starts an era before every third step of every fourth seed. No dice are thrown, so each seed keeps its story.
pub fn take_turn(drill: &mut Drill, seed: u64, step: u64) -> Outcome {
    // Each change of the schema costs every node, so a fleet has one era.
    if seed % 4 != 3 || (drill.fleet.is_some() && step != 3) || !step.is_multiple_of(3) {
        return Ok(());
    }
    drill.tell(format!("{DROPS} types are created and dropped"));
    drill.count("eras of the schema");
    for statement in ["CREATE TYPE kv.brief (n int)", "DROP TYPE kv.brief"].repeat(DROPS) {
        drill
            .node()
            .query(statement, drill.level())
            .map_err(|error| Failure::Stuck(format!("{statement}: {error}")))?;
    }
    Ok(())
}
