//! A change that removes data, sent through either side of a cut, and writes of the majority after it.

use super::{create_keyspace, cut};
use crate::{
    drill::Drill,
    failure::{Outcome, wrong},
};
use kula_cql_protocol::protocol::Consistency;

pub fn run(drill: &mut Drill) -> Outcome {
    let replication = create_keyspace(drill, "cut", [3, 3])?;
    drill.execute("CREATE TABLE cut.t (k int PRIMARY KEY, v int)")?;
    drill.execute("INSERT INTO cut.t (k, v) VALUES (-1, -1)")?;
    let (minority, majority) = cut::draw_sides(drill);
    cut::take_away(drill, &majority);
    let statement = drill.dice.pick(&cut::REMOVALS);
    let answer = cut::send(drill, &minority, statement);
    if !cut::is_refused(&answer, "K0313") {
        return wrong(format!("a minority must refuse {statement}, and answered {answer:?}"));
    }
    cut::change_sides(drill, &minority, &majority)?;

    let mut expected = vec![-1];
    if drill.dice.percent(40) {
        let answer = cut::send(drill, &majority, "TRUNCATE cut.t");
        match drill.cluster.ring().replicas(replication).can_hide_write(&minority, 0) {
            true if cut::is_refused(&answer, "K0313") => {}
            false if answer.is_ok() => expected.clear(),
            hides => {
                return wrong(format!("TRUNCATE answered {answer:?}; the absent nodes can form a quorum: {hides}"));
            }
        }
    }
    let doubtful = cut::write(drill, Consistency::Quorum, &mut expected);
    cut::heal_and_check(drill, &minority, &expected, &doubtful)?;
    drill.count("removals through a minority");
    drill.execute("DROP KEYSPACE cut").map(drop)
}
