//! Reads the records that this node's copy of the batch log has now.

use super::record_in;
use crate::{BackupError, Node, limits};
use kula_actor::Reply;
use kula_coordinator::batch_record::Record;
use kula_schema::Table;
use kula_storage::{RepairRequest, engine::IncompleteReads};
use kula_streaming::bulk::ShardRead;
use kula_types::{DecoratedKey, Token};

/// The records that `is_wanted`. A slot has one row, so each page has its slots whole.
pub(crate) async fn records(
    node: &Node,
    log: &Table,
    is_wanted: impl Fn(&Record) -> bool,
) -> Result<Vec<Record>, BackupError> {
    let (mut records, mut bytes) = (Vec::new(), 0);
    for (shard, actor) in (0..).zip(&node.storage.shards) {
        let mut next = Some((DecoratedKey::before(Token::MIN), None));
        while let Some((after, within)) = next {
            let (reply, page) = Reply::pair();
            let bytes_max = limits::PIECE_BYTES;
            let read = ShardRead { table: log.id, shard, after, within, through: Token::MAX, bytes_max };
            let read = read.request(limits::BATCH_MUTATIONS, reply);
            drop(actor.tell_forced(RepairRequest::Read { read, incomplete: IncompleteReads::Served }));
            let page = page.await??;
            for (_, slot) in &page.rows {
                if let Some(record) = record_in(log, slot).filter(&is_wanted) {
                    bytes += slot.heap_bytes();
                    records.push(record);
                }
            }
            if bytes > limits::OPEN_RECORDS_BYTES_MAX {
                return Err(BackupError::failed("the batch log has too many unfinished batches"));
            }
            next = page.resume.map(|after| (after, page.rest));
        }
    }
    Ok(records)
}
