//! Followers that write an archive while the story goes on, and the history against which restores to a time are judged.
//!
//! The followers and restores act between the story's steps, with dice of their own. The story's backups, prunes and harm meet the archive's store.

pub mod restore;
pub mod stand_in;

use crate::{
    actions::{
        backup::{self, PATIENCE},
        prune, write,
    },
    consumer::now,
    dice::Dice,
    drill::Drill,
    failure::{Outcome, wrong},
    logs::Logs,
    model::{keyspace::Keyspace, ring::BUILT_IN},
    world::{command::Running, sandbox::Sandbox, store::Store, wait_for},
};
use std::collections::BTreeMap;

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
    /// The gaps that the running followers had printed at the last look.
    gaps: usize,
    /// The logs as they count for marks. For gaps the built-in keyspace counts too, and so does a node that has left,
    /// because a follower may be killed before it has stored the end of that log.
    for_marks: Logs,
    for_gaps: Logs,
}

/// The facts in the names of a chunk and its volume (`docs/format/archive.md`).
pub struct Chunk {
    chain: String,
    pub complete_until: i64,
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
            restore::table(drill, began, Some(name))?;
        }
        9 => {
            backup::create(drill, "")?;
            look(drill)?;
            settle(drill)?;
            let before = drill.store.objects("chunks/");
            prune::prune(drill)?;
            drill.count_if(!before.is_subset(&drill.store.objects("chunks/")), "archive: prunes that deleted chunks");
            restore::table(drill, 0, None)?;
        }
        _ => {}
    }
    if drill.dice.percent(10) && drill.serves() {
        restore::table(drill, 0, None)?;
    }
    drill.note_moment();
    Ok(())
}

/// Demands that a time of the present outage can be restored while it lasts.
pub fn restore_outage(drill: &mut Drill) -> Outcome {
    if !is_followed_now(drill)? {
        return Ok(());
    }
    let began = now();
    settle(drill)?;
    restore::table(drill, began, None)
}

/// Makes a backup while ranges of this table are held, and restores the table to a later time.
pub fn restore_held(drill: &mut Drill, name: &str) -> Outcome {
    let is_followed = is_followed_now(drill)?;
    backup::create(drill, "")?;
    drill.count("backups while ranges are held");
    if !is_followed || !is_followed_now(drill)? {
        return Ok(());
    }
    let began = now();
    write::burst(drill, name, 3)?;
    settle(drill)?;
    drill.count("archive: restores tried while ranges are held");
    restore::table(drill, began, Some(name.into()))
}

fn is_followed_now(drill: &mut Drill) -> Outcome<bool> {
    if drill.archive.as_ref().is_none_or(|archive| archive.cluster != Some(drill.cluster.number)) {
        return Ok(false);
    }
    look(drill)?;
    Ok(can_advance(drill))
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
    restore::table(drill, 0, None)?;
    if seed % 8 == 5 {
        stand_in::provoke(drill)?;
    }
    restore::cluster(drill)
}

/// Turns the archive on, and makes its first backup.
fn begin(drill: &mut Drill) -> Outcome {
    let started = drill.archive().started;
    let [for_marks, for_gaps] = [&drill.cluster; 2].map(Logs::begin);
    drill.archive =
        Some(Archive { cluster: Some(drill.cluster.number), started, for_marks, for_gaps, ..Archive::default() });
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
    drop(follower.wait_until(|it| ["times can", "time stands still"].iter().any(|said| it.printed().contains(said))));
    drill.archive().followers.push(follower);
}

/// Notes what the last step has done, and checks that the followers have gone on.
fn look(drill: &mut Drill) -> Outcome {
    drill.note_moment();
    let (keyspaces, chunk) = (Vec::from_iter(drill.keyspace.iter().map(|it| it.replication)), newest(&drill.store));
    let own = drill.backups.iter().filter(|backup| backup.cluster == drill.cluster.number);
    let (names, archive) = (Vec::from_iter(own.map(|backup| backup.name.clone())), drill.archive.as_mut().unwrap());
    let before = std::mem::replace(&mut archive.chain, chunk.as_ref().map(|chunk| chunk.chain.clone()));
    names.into_iter().for_each(|name| _ = archive.bases.entry(name).or_insert((now(), before.clone())));
    archive.for_marks.look(&drill.cluster, &keyspaces, !archive.followers.is_empty());
    archive.for_gaps.look(&drill.cluster, &[&keyspaces[..], &[BUILT_IN]].concat(), false);
    let gaps = archive.followers.iter().map(|it| it.printed().matches("GAP").count()).sum();
    let has_gap = gaps > std::mem::replace(&mut archive.gaps, gaps);
    let has_wrong_gap = has_gap && !archive.for_gaps.may_have_gap();
    for logs in [&mut archive.for_marks, &mut archive.for_gaps] {
        if has_gap {
            logs.begin_again();
        }
        chunk.iter().for_each(|chunk| logs.take_mark(chunk.complete_until));
    }
    for follower in &mut archive.followers {
        if follower.has_ended() || (has_wrong_gap && follower.printed().contains("GAP")) {
            return wrong(format!("a follower has ended or met a gap: {}{}", follower.printed(), follower.said()));
        }
    }
    Ok(())
}

/// Whether marks must advance: a follower runs, and the unread logs cannot hide a quorum write.
fn can_advance(drill: &mut Drill) -> bool {
    !drill.archive().followers.is_empty()
        && drill.archive().for_marks.must_advance()
        && (drill.cluster.is_whole() || drill.serves())
}

/// Waits for a mark that has everything so far.
fn settle(drill: &mut Drill) -> Outcome {
    drill.note_moment();
    let began = now();
    let has_all =
        || newest(&drill.store).filter(|chunk| chunk.complete_until > began).ok_or_else(|| "no such chunk".to_owned());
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

/// The newest chunk in which no keyspace is behind.
pub fn newest(store: &Store) -> Option<Chunk> {
    let volumes = store.objects("volumes/");
    let chunk = |object: String| {
        let [_, volume, _, until, after] = Vec::from_iter(object.split(['/', '.']))[..] else { return None };
        let (after, short_until) = after.split_once('_').unwrap_or((after, "0"));
        let chain = volumes.iter().find(|name| name.starts_with(&format!("volumes/{volume}.")))?.split('.').nth(2)?;
        let micros = |millis: &str| millis.parse::<i64>().unwrap() * 1_000;
        // A keyspace's own gap needs a new backup, as a new chain does.
        let chain = format!("{chain}_{short_until}");
        (micros(short_until) < micros(until)).then(|| Chunk {
            chain,
            complete_until: micros(until),
            nothing_after: micros(after),
        })
    };
    store.objects("chunks/").into_iter().filter_map(chunk).max_by_key(|chunk| chunk.nothing_after)
}
