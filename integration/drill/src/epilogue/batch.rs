//! A logged batch over keyspaces with different data centres, whose coordinator dies while a replica hangs.

use super::create_keyspace;
use crate::{
    actions::{maintain::BATCH_REPLAYED_WITHIN, outage},
    drill::Drill,
    failure::{Failure, Outcome, wrong},
    world::{HANG, require, wait_within},
};
use kula_cql_protocol::protocol::{Consistency, ErrorKind, WriteKind};

const KEYSPACES: [&str; 2] = ["here", "there"];

pub fn run(drill: &mut Drill) -> Outcome {
    let copies = [drill.dice.pick(&[1, 2, 3]), drill.dice.pick(&[1, 2])];
    for (name, factors) in KEYSPACES.into_iter().zip([[copies[0], 0], [0, copies[1]]]) {
        create_keyspace(drill, name, factors)?;
        drill.execute(&format!("CREATE TABLE {name}.t (k int PRIMARY KEY)"))?;
    }
    let (coordinator, rows) = (drill.node().name.clone(), drill.dice.pick(&[20, 100]));
    let far =
        Vec::from_iter(drill.cluster.up().filter(|it| it.place.dc != drill.node().place.dc).map(|it| it.name.clone()));
    let hanging = drill.dice.any(far).unwrap();
    drill.tell(format!(
        "{hanging} is paused; {coordinator} gets a batch of {rows} rows for each keyspace; both are killed"
    ));
    drill.cluster.node_mut(&hanging).set_paused(true);
    let inserts = (0..rows).flat_map(|key| KEYSPACES.map(|name| format!("INSERT INTO {name}.t (k) VALUES ({key});")));
    let batch = format!("BEGIN BATCH USING TIMEOUT 1s {} APPLY BATCH", String::from_iter(inserts));
    let allowed = match drill.node().query(&batch, Consistency::Quorum).as_ref().map_err(|error| error.kind()) {
        Ok(_) | Err(Some(ErrorKind::WriteTimeout { write: WriteKind::Batch, .. })) => vec![rows],
        Err(Some(ErrorKind::Unavailable { .. })) => vec![0],
        Err(_) => vec![0, rows],
    };
    [&coordinator, &hanging].into_iter().for_each(|name| drill.cluster.node_mut(name).kill());
    outage::restart(drill, &[coordinator, hanging].into())?;
    drill.cluster.wait_agreed()?;

    let is_finished = || {
        let records = drill.node().query("SELECT key FROM system_distributed.batches", Consistency::All);
        require(records.as_ref().is_ok_and(Vec::is_empty), format!("{records:?}"))
    };
    wait_within(BATCH_REPLAYED_WITHIN + HANG, "an empty batch log", is_finished)
        .map_err(|it| Failure::Wrong(it.to_string()))?;
    let [here, there] = KEYSPACES.map(|name| drill.execute(&format!("SELECT k FROM {name}.t")).map(|rows| rows.len()));
    let (here, there) = (here?, there?);
    if here != there || !allowed.contains(&here) {
        return wrong(format!(
            "the batch must leave one of {allowed:?} rows in both tables, and left {here} and {there}"
        ));
    }
    drill.count("failed batches over two data centres");
    KEYSPACES.into_iter().try_for_each(|name| drill.execute(&format!("DROP KEYSPACE {name}")).map(drop))
}
