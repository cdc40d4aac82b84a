//! The parts of tasks that anti-entropy carries out. Its messages pass the bound of its mailbox, because commands are rare.

use super::machine::Outcome;
use kula_actor::{ActorRef, Reply};
use kula_repair::{Heal, Healed, RepairActor, RepairEnd, RunRepair};
use kula_storage::{Progress, ScrubReport};
use kula_types::TableId;

/// Begins a repair at once, and returns the future of its outcome.
pub(super) fn run(
    repair: &ActorRef<RepairActor>,
    table: Option<TableId>,
    progress: Progress,
) -> impl Future<Output = Outcome> + use<> {
    let (reply, end) = Reply::pair();
    drop(repair.tell_forced(RunRepair { table, progress, reply }));
    async move { end.await.map_or_else(|lost| Outcome::Failed { cause: lost.to_string() }, outcome) }
}

fn outcome(RepairEnd { totals, peers, unfinished, is_cancelled }: RepairEnd) -> Outcome {
    if is_cancelled {
        return Outcome::Cancelled;
    }
    if let Some((peer, failure)) = unfinished.first() {
        return Outcome::Failed { cause: format!("not everything is compared with {peer}: {failure}; {totals}") };
    }
    let note = if peers.is_empty() {
        "nothing to lead here: of two owners, the one with the lower id compares".into()
    } else {
        format!("{totals}, with {}", peers.join(", "))
    };
    Outcome::Done { note: Some(note) }
}

/// Asks the other owners for the blocks that a scrub has found damaged. Returns whether no damage is left.
pub(super) async fn restore(repair: &ActorRef<RepairActor>, table: Option<TableId>, report: &ScrubReport) -> bool {
    !report.damaged.is_empty() && heal(repair, table, false).await.is_ok_and(|healed| !healed.has_damage)
}

/// Ends the incomplete ranges, with all that other owners can still send. Returns the number of those that were given up.
pub(super) async fn accept_loss(repair: &ActorRef<RepairActor>, table: Option<TableId>) -> Result<usize, String> {
    heal(repair, table, true).await.map(|healed| healed.given_up)
}

async fn heal(repair: &ActorRef<RepairActor>, table: Option<TableId>, accepts_loss: bool) -> Result<Healed, String> {
    let (reply, healed) = Reply::pair();
    drop(repair.tell_forced(Heal { table, accepts_loss, reply }));
    healed.await.map_err(|lost| lost.to_string())?.map_err(|error| error.to_string())
}
