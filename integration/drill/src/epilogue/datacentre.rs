//! A change that removes data while two data centres are cut apart, and later writes of the other one at `LOCAL_QUORUM`.

use super::{create_keyspace, cut};
use crate::{
    drill::Drill,
    failure::{Outcome, wrong},
};
use kula_cql_protocol::protocol::Consistency;

pub fn run(drill: &mut Drill) -> Outcome {
    create_keyspace(drill, "cut", [3, 3])?;
    drill.execute("CREATE TABLE cut.t (k int PRIMARY KEY, v int)")?;
    drill.execute("INSERT INTO cut.t (k, v) VALUES (-1, -1)")?;
    let mut sides = [0, 1].map(|dc| drill.cluster.ring().names_in(|place| place.dc == dc));
    sides.sort_by_key(|side| side.len());
    let [smaller, larger] = sides;
    // A paused node would find the change in its links when it goes on.
    cut::kill(drill, &smaller);
    let statement = drill.dice.pick(&cut::REMOVALS);
    let answer = cut::send(drill, &larger, statement);
    cut::change_sides(drill, &larger, &smaller)?;
    let mut expected = vec![-1];
    let doubtful = cut::write(drill, Consistency::LocalQuorum, &mut expected);
    cut::heal_and_check(drill, &larger, &expected, &doubtful)?;
    if !cut::is_refused(&answer, "K0313") {
        return wrong(format!("{statement} must be refused without a data centre, and answered {answer:?}"));
    }
    drill.count("removals without a data centre");
    drill.execute("DROP KEYSPACE cut").map(drop)
}
