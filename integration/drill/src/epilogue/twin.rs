//! The majority creates a table and fills it. A minority that has not heard of it then creates another of that name.

use super::{create_keyspace, cut};
use crate::{
    drill::Drill,
    failure::{Outcome, wrong},
};
use kula_cql_protocol::protocol::Consistency;

const KNOWN: &str = "CREATE TABLE IF NOT EXISTS cut.known (k int PRIMARY KEY)";
const TWIN: &str = "CREATE TABLE IF NOT EXISTS cut.t (k int PRIMARY KEY, v int, w int)";

pub fn run(drill: &mut Drill) -> Outcome {
    create_keyspace(drill, "cut", [3, 3])?;
    drill.execute(KNOWN)?;
    let (minority, majority) = cut::draw_sides(drill);
    cut::kill(drill, &minority);
    drill.execute("CREATE TABLE cut.t (k int PRIMARY KEY, v int)")?;
    drill.execute("ALTER TABLE cut.t ADD w int")?;
    let mut expected = Vec::new();
    let doubtful = cut::write(drill, Consistency::Quorum, &mut expected);
    cut::change_sides(drill, &majority, &minority)?;
    let (known, twin) = (cut::send(drill, &minority, KNOWN), cut::send(drill, &minority, TWIN));
    cut::heal_and_check(drill, &majority, &expected, &doubtful)?;
    if known.is_err() || !cut::is_refused(&twin, "K0314") {
        return wrong(format!("a minority must take only a table that it knows, and answered {known:?} and {twin:?}"));
    }
    drill.execute(TWIN)?;
    drill.count("tables created through a minority");
    drill.execute("DROP KEYSPACE cut").map(drop)
}
