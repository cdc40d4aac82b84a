//! Restores of a damaged backup for which an older backup and the archive stand in. They are judged like restores to a time.

use super::{
    look,
    restore::{only_written, states_in},
    settle,
};
use crate::{
    actions::{backup, restore_table},
    consumer::time,
    drill::Drill,
    failure::{Outcome, wrong},
    model::{
        Known,
        keyspace::{Keyspace, Table},
        sources::Backup,
    },
    world::{command::Ended, store::Harm},
};

/// The microseconds after a backup's start up to which the archive may be replayed in its place.
const LATER_MAX: i64 = 3_000_000;

/// The states of the model between the two times that the restore has printed.
pub struct StandIn(Vec<Option<Keyspace>>);

impl StandIn {
    /// `None` if the command has not used the archive.
    pub fn of(drill: &mut Drill, backup: &Backup, ended: &Ended) -> Outcome<Option<StandIn>> {
        let Some(line) = ended.out.lines().find(|line| line.contains("none that began after")) else { return Ok(None) };
        let times = Vec::from_iter(line.split([' ', ',']).filter_map(|word| time(&word.into())));
        let is_sound =
            backup::damage(drill, backup) == Known::No && backup::coverage(drill, backup).is_short == Known::No;
        drill.count("archive: restores in place of a damaged backup");
        drill.note_moment();
        match (&times[..], &drill.archive) {
            (&[until, after], Some(archive))
                if !is_sound && backup.made.start <= until && after <= backup.made.end + LATER_MAX =>
            {
                // Nothing is written during a backup.
                let later = archive.former_moments.iter().chain(&archive.moments).filter(|it| it.0 > backup.made.end);
                let own = [backup.made.start, backup.made.end].map(|time| (time, backup.keyspace.clone()));
                Ok(Some(StandIn(states_in(&Vec::from_iter(own.into_iter().chain(later.cloned())), until, after))))
            }
            _ => wrong(format!("the archive must not stand in for {} in this way: {ended}", backup.name)),
        }
    }

    /// The least and the most that a table may have; `None` if more than writes happened to it.
    pub fn table(&self, name: &str) -> Option<(Table, Table)> {
        only_written(&self.0, name)
    }

    /// Whether a table must be just as the backup had it.
    pub fn is_exact(&self, name: &str, original: &Table) -> bool {
        let facts = |it: &Table| (it.definition.clone(), it.generation, it.log.writes().count());
        self.table(name).is_some_and(|(_, most)| facts(&most) == facts(original))
    }

    /// Judges a restored cluster. Its exact rows are unknown, so the story ends.
    pub fn judge_cluster(&self, drill: &mut Drill) -> Outcome {
        (drill.keyspace, drill.is_over) = (self.0.last().unwrap().clone(), true);
        let mut known = drill.table_names().filter_map(|name| Some((self.table(&name)?.0, name)));
        known.try_for_each(|(least, name)| drill.reader(&name).scan_between(&least.log).map(drop))
    }
}

/// Makes a backup, removes the nodes' parts of it, and restores one of its tables.
pub fn provoke(drill: &mut Drill) -> Outcome {
    backup::create(drill, "")?;
    look(drill)?;
    settle(drill)?;
    let index = drill.backups.len() - 1;
    for object in drill.store.objects(&format!("parts/{}.", drill.backups[index].name)) {
        drill.tell(format!("harm: Remove {object}"));
        drill.store.harm(&mut drill.dice, Harm::Remove, &object);
    }
    restore_table::from_backup_as_new(drill, index)
}
