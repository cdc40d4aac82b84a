//! The handle through which front ends reach the proposers.

use crate::{
    Asked, Decide, Decided, Phase, Report, Rows, Serial,
    actor::ProposerActor,
    limits,
    machine::rows::{is_skipped, part},
};
use kula_actor::{ActorRef, MailboxError, Reply};
use kula_coordinator::{CoordinatorError, Counted, Gathered, RowSelection, RowsAnswer, Tombstones};
use kula_lattice::{Columns, Slice};
use kula_replica::Replicas;
use kula_ring::RingHandle;
use kula_schema::Table;
use kula_types::{Mono, PartitionKey};
use std::sync::Arc;

#[derive(Clone)]
pub struct Paxos {
    pub(crate) proposers: Arc<[ActorRef<ProposerActor>]>,
    pub(crate) ring: RingHandle,
    pub(crate) replicas: Replicas,
}

impl Paxos {
    /// Hands a request to the proposer of its key. Its reply carries the answer or the refusal.
    pub fn decide(&self, request: Decide) {
        self.ask(request.into());
    }

    /// As `decide`, for a request that may need only some cells.
    pub fn ask(&self, asked: Asked) {
        let index = self.replicas.index_of(self.ring.peek().token(&asked.request.key));
        if let Err(refused) = self.proposers[index].try_tell(asked) {
            refused.message.request.reply.send(Err(match refused.error {
                MailboxError::Overloaded(overload) => overload.into(),
                MailboxError::Closed { .. } => CoordinatorError::Stopping,
            }));
        }
    }

    /// Reads a page of rows at one point in the order of the partition's conditional writes.
    pub async fn read_page(
        &self,
        table: &Arc<Table>,
        key: PartitionKey,
        (selection, columns): (RowSelection, Option<&Columns>),
        serial: Serial,
        deadline: Mono,
    ) -> Result<(Counted<RowsAnswer>, Vec<Phase>), CoordinatorError> {
        let (mut rows_max, is_reverse) = (selection.rows_max.clamp(1, limits::ROWS_MAX), selection.is_reverse);
        // Twice the page's size, because replicas end before the row that would fill it.
        let mut bytes_max = selection.bytes_max.max(1).saturating_mul(2);
        loop {
            let mut gathered = Gathered::new(selection.clone(), Tombstones::Counted);
            let mut slices: Vec<Slice> = gathered.rest().take(limits::RANGES_MAX).cloned().collect();
            if slices.is_empty() {
                slices.push(Slice::void());
            }
            let rows =
                slices.iter().map(|slice| Rows { slice: slice.clone(), rows_max, bytes_max, is_reverse }).collect();
            let (reply, answer) = Reply::pair();
            let request =
                Decide { table: table.clone(), key: key.clone(), serial, rows, condition: None, deadline, reply };
            self.ask(Asked { request, columns: columns.cloned(), has_statics: selection.has_statics });
            let Decided { before, report, .. } = answer.await.unwrap_or(Err(Report::default().unknown()))?;
            let mut is_short = false;
            for (slice, covers) in
                slices.iter().zip(&before.covers).take_while(|(slice, covers)| !is_skipped(slice, covers))
            {
                gathered.add(part(&before.partition, covers), covers, before.visible_at);
                is_short = slice != covers && !gathered.is_full();
                if is_short || gathered.is_full() {
                    break;
                }
            }
            // Deleted rows have used up the limit. The read starts again, because a second part would be of a later state.
            if is_short && (rows_max < limits::ROWS_MAX || bytes_max < limits::ROWS_BYTES_MAX) {
                rows_max = (32 * rows_max).min(limits::ROWS_MAX);
                bytes_max = bytes_max.saturating_mul(32).min(limits::ROWS_BYTES_MAX);
                continue;
            }
            let tombstones = gathered.tombstones();
            let Report { phases, replicas, acked, rf, timing, .. } = report;
            let (next, partition, visible_at) = (gathered.resume(), gathered.into_found(), before.visible_at);
            let page = RowsAnswer { partition, visible_at, next, acked, rf, has_guests: false, replicas, timing };
            return Ok((Counted::new(page, tombstones), phases));
        }
    }
}
