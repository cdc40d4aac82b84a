//! The harm to one node's sealed data.

use super::{
    Story,
    files::{self, Snapshot},
    replicas::{self, Short},
    tables,
};
use crate::{
    actions::{maintain, outage},
    drill::Drill,
    failure::{Failure, Outcome, stuck},
    model::schema::KEYSPACE,
    world::wait_for,
};

/// The node loses all SSTables of a table in one shard, and neither a checksum nor its start can tell.
///
/// Only Kula can write a manifest without them. A start with `--accept-loss` does so on a copy of the directory, and is then
/// refused for its cluster's name before it meets any peer. Only the shard's folder comes back, without any mark of the loss.
pub fn lose_rows(story: &mut Story, name: &str) -> Outcome<Short> {
    let drill = &mut story.drill;
    drill.cluster.node_mut(name).stop()?;
    let data = drill.cluster.node_mut(name).data();
    let (all, copy) = (files::sstables(drill, &data)?, data.with_file_name("copy"));
    // The draw is of names, because the SSTables of a seed differ from run to run.
    let (wanted, shard) = (drill.any_table(), drill.dice.any(files::shards(&data)).unwrap());
    let chosen =
        all.iter().max_by_key(|it| (it.table == wanted, it.table == tables::SPREAD, it.shard == shard)).unwrap();
    drill.tell(format!("{name} is stopped, and silently loses {} in {}", chosen.table, chosen.shard.display()));
    files::replace(&copy, &data);
    all.iter().filter(|it| it.table == chosen.table && it.shard == chosen.shard).for_each(|it| it.remove(&copy));
    let mut start = drill.cluster.node_mut(name).command(drill.sandbox, &copy);
    let said = start.args(["--accept-loss", "--set=cluster=other"]).output().unwrap().stderr;
    if !String::from_utf8_lossy(&said).contains("K0605") {
        return stuck(format!("the start on the copy said {}", String::from_utf8_lossy(&said)));
    }
    files::replace(&data.join(&chosen.shard), &copy.join(&chosen.shard));
    outage::restart(drill, &[name.into()].into())?;
    drill.cluster.wait_agreed()?;
    drill.count("short replicas: rows lost silently");
    if drill.dice.percent(50) {
        tables::change(story)?;
    }
    Short::find(story, name, &chosen.table)
}

/// One shard's folder goes back to before the last writes and deletes. The node must refuse to start, or have all its rows.
pub fn put_old_shard_back(story: &mut Story, name: &str) -> Outcome {
    let (sandbox, drill) = (story.drill.sandbox, &mut story.drill);
    let shard = drill.dice.any(files::shards(&drill.cluster.nodes[0].data())).unwrap();
    if drill.dice.percent(75) {
        turn_log_over(drill)?;
    }
    drill.tell(format!("{name} is stopped, and starts with an old {}", shard.display()));
    let node = drill.cluster.node_mut(name);
    node.stop()?;
    files::replace(&node.data().join(&shard), &files::earlier(node).join(&shard));
    node.spawn(sandbox);
    let is_refused = wait_for("the start or its refusal", || match node.get_text("/healthz/ready") {
        Ok(_) => Ok(false),
        Err(why) if why.contains("K0214") || node.has_ended() => Ok(true),
        Err(why) => Err(why),
    })?;
    if is_refused {
        node.kill();
        node.spawn_with(sandbox, &["--accept-loss"]);
        node.wait_ready()?;
        drill.tell(format!("{name} is refused, and starts with --accept-loss"));
    }
    drill.count("short replicas: old shards");
    drill.count_if(is_refused, "short replicas: old shards that a start refused");
    drill.cluster.wait_agreed()?;
    drill.cluster.wait_complete()?;
    drill.count_moved();
    replicas::demand_whole(story)
}

/// Fills a few of the 1 MiB segments of every commit log. Until then a log can replay all that an old shard lacks.
fn turn_log_over(drill: &mut Drill) -> Outcome {
    drill.execute(&format!("CREATE TABLE {KEYSPACE}.filler (k int PRIMARY KEY, v text)"))?;
    let value = "v".repeat(64 << 10);
    for key in 0..64 {
        let insert = format!("INSERT INTO {KEYSPACE}.filler (k, v) VALUES ({key}, '{value}')");
        drill
            .node()
            .query(&insert, drill.level())
            .map_err(|error| Failure::Stuck(format!("filling the log: {error}")))?;
    }
    drill.execute(&format!("DROP TABLE {KEYSPACE}.filler"))?;
    maintain::task(drill, "flush")
}

/// A bit flips in each of the node's SSTables, all of which are sealed. Later writes may lie in intact ones beside them.
pub fn damage(story: &mut Story, name: &str) -> Outcome {
    let folder = Snapshot::take(&mut story.drill)?.folder(story.drill.cluster.node_mut(name));
    let sealed = files::sstables(&story.drill, &folder)?;
    if story.drill.dice.percent(50) {
        tables::change(story)?;
    }
    story.drill.tell(format!("a bit flips in each of {name}'s {} sealed SSTables", sealed.len()));
    sealed.iter().for_each(|sstable| sstable.damage(&folder));
    story.drill.count("short replicas: moves beside a damaged source");
    Ok(())
}
