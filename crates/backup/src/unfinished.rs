//! Finds out how far the other members are with the restores that this node has not finished, for `kula_replica::Restoring`.

use crate::{
    Node,
    job::restore::load_state,
    limits,
    table::{ending::restores, ledger},
};
use kula_clock::Clock;
use kula_disk::Disk;
use kula_replica::{Restoring, Unfinished};
use kula_types::{Mono, NodeId, TableId};
use kula_wire::verbs::backup::{AskBackupState, AskTableRestore, TableRestoreId, TableRestoreState};
use std::{collections::BTreeSet, time::Duration};

/// The data that a running job restores.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    Cluster,
    Table(TableId),
}

/// The other members' part in one restore.
#[derive(Clone, Copy, Default)]
struct Others {
    has_finished: bool,
    is_running: bool,
    is_silent: bool,
}

/// The answers about each unfinished restore of this node, and `Restoring::stopped`.
#[derive(Default)]
pub(crate) struct Survey(Vec<(Target, Others)>, BTreeSet<NodeId>);

/// This node's latest judgement. Pure.
pub(crate) struct Watch {
    restoring: Restoring,
    /// The time until which a replica stays behind while members are silent.
    waits_until: Mono,
}

/// The restores that are unfinished at a start. They count as behind until the members have answered.
pub(crate) fn at_start(disk: &dyn Disk) -> Restoring {
    let mut restoring = Restoring::default();
    let of_cluster = load_state(disk).filter(|state| !state.is_done).map(|_| Target::Cluster);
    let of_tables = ledger::unfinished(disk).into_iter().map(|restore| Target::Table(restore.target));
    of_cluster.into_iter().chain(of_tables).for_each(|target| target.raise(&mut restoring, Unfinished::Behind));
    restoring
}

impl Target {
    fn state_in(self, restoring: &Restoring) -> Option<Unfinished> {
        match self {
            Target::Cluster => restoring.of_cluster,
            Target::Table(table) => restoring.of_tables.get(&table).copied(),
        }
    }

    fn set(self, restoring: &mut Restoring, state: Unfinished) {
        match self {
            Target::Cluster => restoring.of_cluster = Some(state),
            Target::Table(table) => _ = restoring.of_tables.insert(table, state),
        }
    }

    fn raise(self, restoring: &mut Restoring, state: Unfinished) {
        self.set(restoring, self.state_in(restoring).map_or(state, |before| before.max(state)));
    }
}

impl Watch {
    pub fn new(restoring: Restoring, now: Mono) -> Watch {
        Watch { restoring, waits_until: now.after(limits::MEMBER_TIMEOUT) }
    }

    pub fn is_idle(&self) -> bool {
        self.restoring.is_empty()
    }

    pub fn begin(&mut self, target: Target) -> Restoring {
        target.set(&mut self.restoring, Unfinished::Running);
        self.restoring.clone()
    }

    /// `running` is the target of the job that runs on this node.
    pub fn judge(&mut self, Survey(survey, stopped): Survey, running: Option<Target>, now: Mono) -> Restoring {
        let mut next = Restoring { stopped, ..Restoring::default() };
        for (target, others) in survey {
            if others.has_finished {
                // A member that has finished and is then stopped still has the rows.
                self.waits_until = Mono(Duration::MAX);
            }
            let was_behind = target.state_in(&self.restoring) == Some(Unfinished::Behind);
            let state = match others {
                Others { has_finished: true, .. } => Unfinished::Behind,
                Others { is_silent: true, .. } if was_behind && now < self.waits_until => Unfinished::Behind,
                Others { is_silent: true, .. } | Others { is_running: true, .. } => Unfinished::Running,
                Others { .. } => Unfinished::FailedEverywhere,
            };
            target.raise(&mut next, state);
        }
        running.into_iter().for_each(|target| target.set(&mut next, Unfinished::Running));
        self.restoring = next.clone();
        next
    }
}

/// The restores of single tables that this node has begun or missed, and that are not finished.
fn of_tables(node: &Node) -> Vec<TableRestoreId> {
    let (schema, mut all) = (node.schema.load(), ledger::unfinished(&*node.disk));
    for table in schema.tables() {
        let is_missed = |id: &TableRestoreId| {
            table.restore(crate::table::source_of(*id)).is_some_and(|record| record.absent.contains(&node.me))
        };
        all.extend(restores(table, false).filter(is_missed));
    }
    all
}

/// Asks nobody if this node has no unfinished restore.
pub(crate) async fn survey(node: &Node) -> Survey {
    let (of_cluster, of_tables) = (load_state(&*node.disk).filter(|state| !state.is_done), of_tables(node));
    if of_cluster.is_none() && of_tables.is_empty() {
        return Survey::default();
    }
    let ring = node.ring.load();
    let members: Vec<NodeId> =
        ring.nodes.iter().map(|it| it.id).filter(|it| *it != node.me && !ring.is_lost(*it)).collect();
    let deadline = || node.clock.mono().after(limits::MEMBER_TIMEOUT);
    // A job that ends between the two questions must show as running or as finished, so this one comes first.
    let states = node.peers.ask_all(members.clone(), &AskBackupState, deadline()).await;
    let all = Others {
        has_finished: false,
        is_running: states.values().flatten().any(|state| state.running.is_some()),
        is_silent: states.values().any(Result::is_err),
    };
    let answered = || states.iter().filter_map(|(member, state)| Some((*member, state.as_ref().ok()?)));
    let mut stopped = BTreeSet::from_iter(answered().filter(|(_, it)| it.running.is_none()).map(|(member, _)| member));
    let mut survey = Vec::from_iter(of_cluster.map(|own| {
        let mut others = all;
        for (member, state) in answered() {
            if state.restore.as_ref().is_some_and(|it| it.is_done && it.backup == own.backup) {
                others.has_finished = true;
                stopped.remove(&member);
            }
        }
        (Target::Cluster, others)
    }));
    for restore in of_tables {
        let states = node.peers.ask_all(members.clone(), &AskTableRestore { restore, begins: false }, deadline()).await;
        let has_finished = states.values().any(|state| matches!(state, Ok(Ok(TableRestoreState::Done))));
        let is_silent = all.is_silent || states.values().any(|state| !matches!(state, Ok(Ok(_))));
        stopped.retain(|member| matches!(states.get(member), Some(Ok(Ok(it))) if *it != TableRestoreState::Done));
        survey.push((Target::Table(restore.target), Others { has_finished, is_silent, ..all }));
    }
    Survey(survey, stopped)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: Target = Target::Table(TableId([1; 16]));
    const NOBODY: Others = Others { has_finished: false, is_running: false, is_silent: false };
    const SILENT: Others = Others { is_silent: true, ..NOBODY };
    const FINISHED: Others = Others { has_finished: true, ..NOBODY };

    fn judged(watch: &mut Watch, others: Others, seconds: u64) -> Option<Unfinished> {
        TABLE.state_in(&watch.judge(
            Survey(vec![(TABLE, others)], BTreeSet::new()),
            None,
            Mono::from_millis(1_000 * seconds),
        ))
    }

    fn restarted() -> Watch {
        let mut restoring = Restoring::default();
        TABLE.set(&mut restoring, Unfinished::Behind);
        Watch::new(restoring, Mono::default())
    }

    #[test]
    fn a_replica_that_has_seen_another_finish_stays_behind_while_that_one_is_silent() {
        let mut watch = restarted();
        assert_eq!(judged(&mut watch, FINISHED, 1), Some(Unfinished::Behind));
        assert_eq!(judged(&mut watch, SILENT, 1_000), Some(Unfinished::Behind));
        assert_eq!(judged(&mut watch, NOBODY, 1_001), Some(Unfinished::FailedEverywhere));
    }

    #[test]
    fn a_member_that_stays_away_after_a_start_stops_no_reads_but_may_have_finished() {
        let mut watch = restarted();
        assert_eq!(judged(&mut watch, SILENT, 1), Some(Unfinished::Behind));
        assert_eq!(judged(&mut watch, SILENT, 60), Some(Unfinished::Running));
        assert_eq!(judged(&mut watch, Others { is_running: true, ..NOBODY }, 61), Some(Unfinished::Running));
    }

    #[test]
    fn a_repetition_serves_reads_although_the_others_have_finished() {
        let restoring =
            restarted().judge(Survey(vec![(TABLE, FINISHED)], BTreeSet::new()), Some(TABLE), Mono::default());
        assert_eq!(TABLE.state_in(&restoring), Some(Unfinished::Running));
    }
}
