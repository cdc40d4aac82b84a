//! The oracle's verdicts on one key: what a read of a register or a bucket may show, and what a write's context may cover.

use crate::{
    oracle::{KeyState, SentMutation},
    time::stamp,
};
use kula_kv::{Found, present};
use kula_lattice::{CellId, Join, Live, Mutation, Partition, Seen};
use kula_schema::Table;
use kula_types::{ClusteringKey, Dot};
use std::collections::BTreeSet;

/// A register: joined with what was shown, under one of the dates that its write had, some owners' state shows just that.
pub fn judge_register(
    table: &Table,
    least: &Partition,
    state: &KeyState,
    found: &Found,
    mutations: &[&SentMutation],
    walls: (i64, i64),
) -> Result<(), String> {
    let with = |more: &mut dyn Iterator<Item = &SentMutation>| {
        let mut possible = least.clone();
        more.for_each(|sent| possible.join(sent.delta.clone()));
        possible
    };
    let possible = if mutations.is_empty() {
        // Any delete that was sent may have been seen, and any value that has expired since: it hides what is older.
        let hides = |sent: &&SentMutation| sent.delta.floor.is_some() || has_expired(table, &sent.delta, walls.1);
        vec![with(&mut state.mutations.iter().filter(hides))]
    } else {
        mutations.iter().map(|sent| with(&mut std::iter::once(*sent))).collect()
    };
    let mut instead = String::new();
    for (possible, wall) in possible.iter().flat_map(|possible| [(possible, walls.0), (possible, walls.1)]) {
        match present(possible, table, stamp(wall), false) {
            Ok(presented) if presented.found == *found => return Ok(()),
            Ok(presented) => instead = format!("{:?}", presented.found),
            Err(error) => instead = error.to_string(),
        }
    }
    // Nothing else may replace an expired value: a read that shows an older value after the newer expired does not
    // exist, because the newer one hides it.
    Err(format!("at least {instead} was there, and it shows {found:?}"))
}

/// A bucket: no sibling is missing that no sent context covered, none is shown that these owners knew to be replaced.
pub fn judge_siblings(
    table: &Table,
    least: &Partition,
    state: &KeyState,
    (shown, more): (&[&SentMutation], Option<(usize, Dot)>),
    walls: (i64, i64),
) -> Result<(), String> {
    let cell = CellId::simple(table.value_column());
    let row = ClusteringKey::default();
    for sent in shown {
        let may_be_shown = |twin: &SentMutation| {
            let mut both = least.clone();
            both.join(twin.delta.clone());
            let lives = |wall| dots_of(&both, &row, &cell, wall).contains(&twin.mid);
            lives(walls.0) || lives(walls.1)
        };
        if !state.mutations.iter().filter(|twin| twin.operation == sent.operation).any(may_be_shown) {
            return Err(format!("operation {} was replaced, or had expired", sent.operation));
        }
    }
    let late = dots_of(least, &row, &cell, walls.1);
    let mut unshown = BTreeSet::new();
    for dot in dots_of(least, &row, &cell, walls.0).into_iter().filter(|dot| late.contains(dot)) {
        let operation = state.mutations.iter().find(|sent| sent.mid == dot).map(|sent| sent.operation);
        if shown.iter().any(|sent| Some(sent.operation) == operation) {
            continue;
        }
        let covers = |sent: &SentMutation| {
            let seen = sent.delta.cell(&row, &cell).and_then(|cell| cell.dots.as_ref());
            sent.mid != dot && seen.is_some_and(|dots| dots.seen.contains(dot))
        };
        // An answer has a bound: the siblings behind the last one shown are only counted. Twins are ordered by the
        // highest of their ids.
        if let Some((more, last)) = more
            && state.mutations.iter().any(|sent| Some(sent.operation) == operation && sent.mid > last)
        {
            unshown.insert(operation);
            if unshown.len() <= more {
                continue;
            }
        }
        if !state.mutations.iter().any(covers) {
            return Err(format!("the sibling of operation {operation:?} is missing, and no context covered it"));
        }
    }
    Ok(())
}

/// The sibling that a mutation itself brings.
pub fn sibling_of(mutation: &Mutation) -> Option<&Live> {
    let cells = mutation.delta.rows.iter().flat_map(|(_, row)| row.cells.values());
    cells.filter_map(|cell| cell.dots.as_ref()).find_map(|dots| dots.live.get(&mutation.mid))
}

/// A causal write removes exactly the values that its client was shown. A value that expires, or that another write had
/// replaced before, may be covered without being shown. Among equal values it is unknown which one was shown.
pub fn judge_context(mutation: &Mutation, operation: usize, shown: &[usize], state: &KeyState) -> Vec<String> {
    let known = &state.mutations;
    let cells = mutation.delta.rows.iter().flat_map(|(_, row)| row.cells.values());
    let seen: Vec<&Seen> = cells.filter_map(|cell| cell.dots.as_ref()).map(|dots| &dots.seen).collect();
    let covers = |sent: &&SentMutation| seen.iter().any(|seen| seen.contains(sent.mid));
    let is_lasting = |sent: &&SentMutation| {
        let cells = sent.delta.rows.iter().flat_map(|(_, row)| row.cells.values());
        let live = cells.filter_map(|cell| cell.dots.as_ref()).find_map(|dots| dots.live.get(&sent.mid));
        live.is_some_and(|live| live.exp.is_none())
    };
    let is_alive = |sent: &&SentMutation| {
        let others = known.iter().filter(|other| other.mid != sent.mid && other.operation != operation);
        let cells = others.flat_map(|other| other.delta.rows.iter()).flat_map(|(_, row)| row.cells.values());
        !cells.filter_map(|cell| cell.dots.as_ref()).any(|dots| dots.seen.contains(sent.mid))
    };
    let unseen = known.iter().filter(covers).filter(is_lasting).filter(is_alive);
    let unseen = unseen.filter(|sent| !state.never_stored.contains(&sent.mid)).map(|sent| sent.operation);
    let unseen = unseen.filter(|covered| *covered != operation && !shown.contains(covered));
    let mut whys: Vec<String> =
        unseen.map(|covered| format!("write {operation} covers {covered}, which its client was not shown")).collect();
    // A delete that found nothing sent nothing, and there is nothing to cover.
    let is_covered = |shown: &&usize| {
        let mut sent = known.iter().filter(|sent| sent.operation == **shown).peekable();
        sent.peek().is_none() || sent.any(|sent| covers(&sent))
    };
    whys.extend(
        shown
            .iter()
            .filter(|shown| !is_covered(shown))
            .map(|shown| format!("write {operation} does not cover {shown}, which its client was shown")),
    );
    whys
}

/// Every live dot that has not expired, twins too.
fn dots_of(partition: &Partition, row: &ClusteringKey, cell: &CellId, wall: i64) -> Vec<Dot> {
    let dots = partition.cell(row, cell).and_then(|cell| cell.dots.as_ref());
    let lives = dots.into_iter().flat_map(|dots| dots.live.iter());
    lives.filter(|(_, live)| live.exp.is_none_or(|ends| ends > stamp(wall))).map(|(dot, _)| *dot).collect()
}

fn has_expired(table: &Table, delta: &Partition, wall: i64) -> bool {
    let value = delta.cell(&ClusteringKey::default(), &CellId::simple(table.value_column()));
    let ends = value.and_then(|cell| cell.lww.as_ref()).and_then(|lww| lww.exp);
    ends.is_some_and(|ends| ends <= stamp(wall))
}
