//! Followers that write an archive while the story goes on, and the history against which restores to a time are judged.
//!
//! The followers and restores act between the story's steps, with dice of their own. The story's backups, prunes and harm meet the archive's store.

mod restore;

use crate::{
    actions::{
        backup::{self, PATIENCE},
        prune, write,
    },
    consumer::now,
    dice::Dice,
    drill::Drill,
    excuse::Excuse,
    failure::{Outcome, wrong},
    model::keyspace::Keyspace,
    world::{command::Running, sandbox::Sandbox, wait_for},
};
use std::collections::{BTreeMap, BTreeSet};

/// The first stream of the followers' dice, above those of the consumers.
const FIRST_DICE: u64 = 1 << 40;
/// The first number of the followers' files of output, above the lines of any story.
const FIRST_OUTPUT: usize = 9_000;

/// The length of a run of writes without a pause.
const RUN_MICROS: i64 = 600_000;

#[derive(Default)]
pub struct Archive {
    /// The cluster that is followed; `None` before the first turn.
    cluster: Option<usize>,
    followers: Vec<Running>,
    started: usize,
    /// The model at times when no statement or command was under way, oldest first.
    moments: Vec<(i64, Option<Keyspace>)>,
    /// The times whose marks have all that came before and nothing else, each with its chain.
    exact: Vec<(i64, String)>,
    /// The cluster's backups, each with a time after it and the chain that was the newest before it.
    bases: BTreeMap<String, (i64, Option<String>)>,
    chain: Option<String>,
    /// The members at the last look, and the gaps that the running followers had printed by then.
    members: BTreeSet<String>,
    gaps: usize,
    /// The excuse for a gap: a node has departed, and a log is lost only with its node.
    departure: Excuse,
    /// The excuse for marks that wait for one absent node: a log was lost, or a table had one replica.
    needs_all_nodes: Excuse,
    had_one_copy: bool,
}

/// The facts in the names of a chunk and its volume (`docs/format/archive.md`).
struct Chunk {
    chain: String,
    complete_until: i64,
    nothing_after: i64,
}

impl Archive {
    /// No mutant is a mistake of the archive, and their stored seeds must keep their stories.
    pub fn of_seed(seed: u64, sandbox: &Sandbox) -> Option<Archive> {
        (seed % 2 == 1 && !sandbox.has_mutant()).then(Archive::default)
    }

    /// Whether the seed runs seal rounds for the archive's sake, since few others do.
    pub fn wants_rounds(seed: u64, sandbox: &Sandbox) -> bool {
        Archive::of_seed(seed, sandbox).is_some() && seed % 10 == 9
    }
}

impl Drill<'_> {
    /// Enters the model into the archive's history. No change may be under way.
    pub fn note_moment(&mut self) {
        let moment = (now(), self.keyspace.clone());
        self.archive.iter_mut().for_each(|archive| archive.moments.push(moment.clone()));
    }

    /// Notes that a node has departed. Its log is lost unless it was up and a follower read it to the end.
    pub fn note_departure(&mut self, is_up: bool) {
        if let Some(archive) = self.archive.as_mut().filter(|archive| !is_up || archive.followers.is_empty()) {
            archive.needs_all_nodes = Excuse::Caused(now());
        }
    }

    fn archive(&mut self) -> &mut Archive {
        self.archive.as_mut().unwrap()
    }
}

/// The followers' turn after a step of the story.
pub fn take_turn(drill: &mut Drill, seed: u64, step: u64) -> Outcome {
    let Some(followed) = drill.archive.as_ref().map(|archive| archive.cluster) else { return Ok(()) };
    drill.dice = Dice::new(seed, FIRST_DICE + step);
    if followed != Some(drill.cluster.number) {
        begin(drill)?;
    }
    look(drill)?;
    match drill.dice.below(10) {
        0 => {
            drill.tell("the followers are killed");
            drill.archive().followers.clear();
            drill.archive().gaps = 0;
            drill.count("archive: followers killed");
        }
        1 if drill.archive().followers.len() == 1 => {
            drill.count("archive: second followers");
            start_follower(drill);
        }
        _ if drill.archive().followers.is_empty() => start_follower(drill),
        _ => {}
    }
    match drill.dice.below(20) {
        _ if !can_advance(drill) => {}
        0..7 => settle(drill)?,
        7..9 if drill.has_tables() => {
            // Marks are a quarter of a second apart, so only a long run of writes has some within it.
            let (name, began) = (drill.any_table(), now());
            while now() < began + RUN_MICROS {
                write::burst(drill, &name, 3)?;
            }
            settle(drill)?;
            restore::table(drill, Some((name, began)))?;
        }
        9 if drill.cluster.is_whole() => {
            backup::create(drill, "")?;
            look(drill)?;
            settle(drill)?;
            let before = drill.store.objects("chunks/");
            prune::prune(drill)?;
            drill.count_if(!before.is_subset(&drill.store.objects("chunks/")), "archive: prunes that deleted chunks");
            restore::table(drill, None)?;
        }
        _ => {}
    }
    if drill.dice.percent(10) && drill.serves() {
        restore::table(drill, None)?;
    }
    drill.note_moment();
    Ok(())
}

/// The end of a story: some tables, and then the whole cluster, go back to earlier times.
pub fn close(drill: &mut Drill, seed: u64, step: u64) -> Outcome {
    if drill.archive.is_none() {
        return Ok(());
    }
    take_turn(drill, seed, step)?;
    if drill.archive().followers.is_empty() {
        start_follower(drill);
    }
    settle(drill)?;
    restore::table(drill, None)?;
    restore::cluster(drill)
}

/// Turns the archive on in a cluster whose nodes are all up, and makes its first backup.
fn begin(drill: &mut Drill) -> Outcome {
    let started = drill.archive().started;
    drill.archive = Some(Archive { cluster: Some(drill.cluster.number), started, ..Archive::default() });
    drill.succeed("backup archive --all")?;
    start_follower(drill);
    settle(drill)?;
    look(drill)?;
    backup::create(drill, "")
}

fn start_follower(drill: &mut Drill) {
    let every = drill.dice.pick(&["200ms", "1s"]);
    let line = format!("backup follow --to STORE {PATIENCE} --chunk-every {every} --overlap 1s");
    drill.tell(format!("{}$ kula {line} &", drill.node().name));
    drill.archive().started += 1;
    let mut follower =
        Running::start(drill.sandbox, FIRST_OUTPUT + drill.archive().started, &drill.node().url(), &line);
    // A follower learns of the other members from its first node, which the next step may stop.
    drop(follower.wait_until(|it| it.printed().contains("times can")));
    drill.archive().followers.push(follower);
}

/// Notes what the last step has done, and checks that the followers have gone on.
fn look(drill: &mut Drill) -> Outcome {
    drill.note_moment();
    let (members, chunk) = (drill.cluster.names(), newest(drill));
    let own = drill.backups.iter().filter(|backup| backup.cluster == drill.cluster.number);
    let (names, archive) = (Vec::from_iter(own.map(|backup| backup.name.clone())), drill.archive());
    let before = std::mem::replace(&mut archive.chain, chunk.as_ref().map(|chunk| chunk.chain.clone()));
    names.into_iter().for_each(|name| _ = archive.bases.entry(name).or_insert((now(), before.clone())));
    if !std::mem::replace(&mut archive.members, members).is_subset(&archive.members) {
        archive.departure = Excuse::Caused(now());
    }
    let gaps = archive.followers.iter().map(|follower| follower.printed().matches("GAP").count()).sum();
    let has_wrong_gap = std::mem::replace(&mut archive.gaps, gaps) < gaps && !archive.departure.holds();
    if let Some(Chunk { complete_until, .. }) = chunk {
        archive.departure.take_mark(complete_until, now());
        archive.needs_all_nodes.take_mark(complete_until, now());
    }
    for follower in &mut archive.followers {
        if follower.has_ended() || (has_wrong_gap && follower.printed().contains("GAP")) {
            return wrong(format!("a follower has ended or met a gap: {}{}", follower.printed(), follower.said()));
        }
    }
    Ok(())
}

/// Whether marks must advance: a follower runs, and no more nodes are away than `docs/guarantees.md` allows.
fn can_advance(drill: &mut Drill) -> bool {
    let has_one_copy = drill.keyspace.as_ref().is_some_and(|it| it.replication_factor == 1 && !it.tables.is_empty());
    // The step that took the last such table away has ended only now.
    if std::mem::replace(&mut drill.archive().had_one_copy, has_one_copy) || has_one_copy {
        drill.archive().needs_all_nodes = Excuse::Caused(now());
    }
    !drill.archive().followers.is_empty()
        && (drill.cluster.is_whole()
            || (!drill.archive().needs_all_nodes.holds() && drill.cluster.nodes.len() > 2 && drill.serves()))
}

/// Waits for a mark that has everything so far.
fn settle(drill: &mut Drill) -> Outcome {
    drill.note_moment();
    let began = now();
    let has_all =
        || newest(drill).filter(|chunk| chunk.complete_until > began).ok_or_else(|| "no such chunk".to_owned());
    let chunk = match wait_for("the archive to have all writes", has_all) {
        Ok(chunk) => chunk,
        Err(failure) => return wrong(format!("{failure}: {}", drill.archive().followers[0].printed())),
    };
    drill.archive().exact.push((chunk.nothing_after, chunk.chain));
    // The mark's second time is rounded up.
    std::thread::sleep(std::time::Duration::from_millis(5));
    drill.note_moment();
    Ok(())
}

fn newest(drill: &Drill) -> Option<Chunk> {
    let volumes = drill.store.objects("volumes/");
    let chunk = |object: String| {
        let [_, volume, _, until, after] = Vec::from_iter(object.split(['/', '.']))[..] else { return None };
        let chain =
            volumes.iter().find(|name| name.starts_with(&format!("volumes/{volume}.")))?.split('.').nth(2)?.into();
        let micros = |millis: &str| millis.parse::<i64>().unwrap() * 1_000;
        Some(Chunk { chain, complete_until: micros(until), nothing_after: micros(after) })
    };
    drill.store.objects("chunks/").into_iter().filter_map(chunk).max_by_key(|chunk| chunk.nothing_after)
}
