//! Restores of a damaged backup for which an older backup and the archive stand in.
//!
//! The drill writes nothing during a backup, so the result must equal that of the whole backup.

use super::{look, settle};
use crate::{
    actions::{backup, restore_table},
    consumer::time,
    drill::Drill,
    failure::{Outcome, wrong},
    model::{Known, sources::Backup},
    world::{command::Ended, store::Harm},
};

/// Whether a restore has used the archive. Fails if the backup was sound, or if the printed times lie outside it.
pub fn is_used(drill: &mut Drill, backup: &Backup, ended: &Ended) -> Outcome<bool> {
    let Some(line) = ended.out.lines().find(|line| line.contains("none that began after")) else { return Ok(false) };
    let times = Vec::from_iter(line.split([' ', ',']).filter_map(|word| time(&word.into())));
    let is_sound = backup::damage(drill, backup) == Known::No && backup::coverage(drill, backup).is_short == Known::No;
    drill.count("archive: restores in place of a damaged backup");
    match times[..] {
        [until, after] if !is_sound && backup.made.start <= until && after <= backup.made.end => Ok(true),
        _ => wrong(format!("the archive must not stand in for {} in this way: {ended}", backup.name)),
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
