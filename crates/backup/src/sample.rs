//! The proof that a restored node serves what the backup holds, for some keys of every table and range.

use crate::{
    Backup, BackupError, Backups, Node, Repository,
    background::{Waiting, unblocked},
    limits,
    merge::Merge,
};
use kula_actor::Reply;
use kula_clock::Clock;
use kula_lattice::{Digest, Partition, Slice};
use kula_replica::{Fence, ReplicaOp, ReplicaRead, ReplicaRequest, Response, Wanted};
use kula_schema::Table;
use kula_types::{DecoratedKey, Token};
use std::ops::Bound;

/// Compares partitions of the backup with the answers of a single node that was restored from it, and has had no
/// clients. Of a wide partition the first piece is compared. Returns their number; fails at the first difference.
pub async fn read_sample(restored: &Backups, repository: &Repository, backup: &Backup) -> Result<u64, BackupError> {
    let (node, repository, backup) = (restored.node.clone(), repository.clone(), backup.clone());
    unblocked(move || compare_all(&node, &repository, &backup)).await
}

fn compare_all(node: &Node, repository: &Repository, backup: &Backup) -> Result<u64, BackupError> {
    let (waiting, mut merge, ranges, mut count) = (Waiting::new()?, Merge::new(repository), backup.ranges(), 0);
    for table in backup.schema.tables() {
        for range in &backup.pieces(table, &ranges) {
            let sources = backup.sources(table, *range);
            let pieces = merge.read(table, *range, &sources)?.take(limits::SAMPLED_PER_RANGE);
            let mut pieces = pieces.collect::<Result<Vec<_>, _>>()?;
            pieces.dedup_by_key(|(key, _)| key.clone());
            let dropped = node.schema.load().dropped_columns().remove(&table.id).unwrap_or_default();
            for (key, mut piece) in pieces {
                piece.forget(&dropped);
                waiting.until(compare(node, table, key, piece))?;
                count += 1;
            }
        }
    }
    Ok(count)
}

async fn compare(node: &Node, table: &Table, key: DecoratedKey, piece: Partition) -> Result<(), BackupError> {
    let last = piece.rows.keys().next_back().cloned().unwrap_or_default();
    let slice = Slice { from: Bound::Unbounded, to: Bound::Included(last) };
    let expected = digest_as_served(table, key.token, piece.clip(&slice));
    let DecoratedKey { token, key } = key;
    let op = ReplicaOp::Read(ReplicaRead::new(table.id, key, slice, Wanted::Digest, node.clock.wall()));
    let (fence, deadline) = (Fence::of(node.ring.load().version), node.clock.mono().after(limits::RESTORE_WAIT_MAX));
    let (reply, answer) = Reply::pair();
    node.replicas.submit(node.replicas.index_of(token), vec![ReplicaRequest::new(fence, deadline, op, reply)]);
    let served = answer.await??;
    if matches!(served, Response::Digest { digest } if digest == expected) {
        return Ok(());
    }
    let Table { keyspace, name, .. } = table;
    Err(BackupError::failed(format!("the restored node differs from the backup at token {token} of {keyspace}.{name}")))
}

/// A replica leaves out sealed tombstones, and shows a truncate as a delete.
fn digest_as_served(table: &Table, token: Token, mut partition: Partition) -> Digest {
    table.purged_at(token).into_iter().for_each(|sealed| partition.purge(table.floor(), sealed));
    partition.floor = partition.floor.max(table.floor());
    partition.digest(None)
}
