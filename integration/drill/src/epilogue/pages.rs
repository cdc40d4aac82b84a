//! A few rows among long runs of rejected and deleted ones, read by a client that stops at an empty page.

use super::{create_keyspace, list};
use crate::{
    drill::Drill,
    failure::{Outcome, wrong},
};

/// Blocks of 5,000 rows. They are more than a short page rejects.
const BLOCKS: usize = 14;

pub fn run(drill: &mut Drill) -> Outcome {
    create_keyspace(drill, "paged", [1, 0])?;
    drill.execute("CREATE TABLE paged.t (p int, a int, b int, kind text, size int, PRIMARY KEY (p, a, b))")?;
    let has_index = drill.dice.percent(30);
    if has_index {
        drill.execute("CREATE INDEX ON paged.t (size) USING 'sai'")?;
    }
    let rows = |block: usize| {
        format!("WHERE p = 1 AND a IN ({}) AND b IN ({})", list(50 * block..50 * block + 50), list(0..100))
    };
    for block in 0..BLOCKS {
        drill.execute(&format!("UPDATE paged.t SET kind = 'ok', size = 1 {}", rows(block)))?;
    }
    if drill.dice.percent(50) {
        let block = drill.dice.below(BLOCKS);
        drill.execute(&format!("DELETE FROM paged.t {}", rows(block)))?;
    }
    let mut rare = vec![50 * BLOCKS];
    rare.extend(drill.dice.percent(40).then_some(0));
    rare.sort_unstable();
    for a in &rare {
        drill.execute(&format!("INSERT INTO paged.t (p, a, b, kind, size) VALUES (1, {a}, -1, 'rare', 1)"))?;
    }
    let expected = Vec::from_iter(rare.iter().map(|a| vec![a.to_string()]));
    for path in ["p = 1 AND", "p IN (0, 1, 2) AND", "", "size = 1 AND"] {
        let select = format!("SELECT a FROM paged.t WHERE {path} kind = 'rare' ALLOW FILTERING");
        let found = drill.execute(&select)?;
        if found != expected {
            return wrong(format!("{select} must give {expected:?}, and gave {found:?}"));
        }
    }
    drill.count("tables with long runs of rejected rows");
    drill.execute("DROP KEYSPACE paged").map(drop)
}
