//! The hold on the members while a table's restore is checked and recorded.
//!
//! Without it two commands could both find a table empty, and the one that loses the race for the job would leave its
//! records behind. A reservation ends when it is dropped, or after a time if its node dies.

use crate::{BackupError, Backups, actor::Reserve, limits};
use kula_actor::Reply;
use kula_clock::Clock;
use kula_types::{Mono, NodeId};
use kula_wire::{
    Blob,
    verbs::{
        backup::{Busy, StartBackupJob},
        tasks::TaskId,
    },
};
use serde::{Deserialize, Serialize};

/// The request to a member, which travels in the place of an order.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Hold {
    pub task: TaskId,
    pub is_held: bool,
}

/// A member's side: the task that alone may start next, and until when. Pure.
#[derive(Default)]
pub(crate) struct Reserved(Option<(TaskId, Mono)>);

impl Reserved {
    pub fn is_held(&self, now: Mono) -> bool {
        self.0.is_some_and(|(_, until)| now < until)
    }

    /// Fails, and changes nothing, while another task holds the member.
    pub fn change(&mut self, Hold { task, is_held }: Hold, now: Mono) -> Result<(), Busy> {
        if let Some((holder, _)) = self.0.filter(|(holder, until)| *holder != task && now < *until) {
            return Err(Busy(holder));
        }
        self.0 = is_held.then(|| (task, now.after(limits::RESERVED_FOR)));
        Ok(())
    }
}

/// The side of the node that starts the restore.
pub(super) struct Reservation<'a> {
    backups: &'a Backups,
    task: TaskId,
    members: &'a [NodeId],
    until: Mono,
}

impl<'a> Reservation<'a> {
    /// Fails with `Busy` if a member has another job or reservation.
    pub async fn take(backups: &'a Backups, task: TaskId, members: &'a [NodeId]) -> Result<Self, BackupError> {
        let until = backups.node.clock.mono().after(limits::RESERVED_FOR);
        let (reservation, hold) = (Reservation { backups, task, members, until }, Hold { task, is_held: true });
        // Of two commands at the same time, the first member lets one go on.
        for group in <[_; 2]>::from(members.split_at(members.len().min(1))) {
            let own = |_, reply| drop(backups.actor.tell(Reserve { hold, reply }));
            for (node, answer) in backups.ask(group, verb(hold)?, own).await {
                let node = backups.node.ring.load().name_of(node);
                match answer {
                    Some(Ok(())) => {}
                    Some(Err(Busy(task))) => return Err(BackupError::Busy { node, task }),
                    None => return Err(BackupError::Away { node }),
                }
            }
        }
        Ok(reservation)
    }

    /// Fails once a member may have let another command in.
    pub fn check(&self) -> Result<(), BackupError> {
        let is_held = self.backups.node.clock.mono() < self.until;
        is_held
            .then_some(())
            .ok_or_else(|| BackupError::failed("the members took too long for the checks of the restore"))
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let (node, hold) = (&self.backups.node, Hold { task: self.task, is_held: false });
        drop(self.backups.actor.tell(Reserve { hold, reply: Reply::ignored() }));
        let (Ok(verb), deadline) = (verb(hold), node.clock.mono().after(limits::MEMBER_TIMEOUT)) else { return };
        for member in self.members.iter().filter(|member| **member != node.me) {
            node.peers.ask(*member, &verb, deadline, Reply::ignored());
        }
    }
}

fn verb(hold: Hold) -> Result<StartBackupJob, BackupError> {
    Ok(StartBackupJob { order: Blob(serde_json::to_vec(&hold)?.into()) })
}
