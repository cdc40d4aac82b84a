//! The search of the batch log for batches that their coordinators left unfinished.
//!
//! A stored record is on one of any quorum of its replicas. So each node looks through its own copy of the log, and asks other
//! nodes only about the old records that it finds there.

use super::{cluster::Cluster, failure::Failure, limits, topology::announced_port};
use crate::{
    batch_log::{self, BatchError, Record},
    protocol::{ErrorKind, ErrorMessage},
    select::RowScan,
};
use kula_coordinator::{CoordinatorError, ScanPosition, limits::ROWS_ANSWER_BYTES_MAX};
use kula_placement::{Level, RingNode};
use kula_schema::Table;
use kula_types::{PartitionKey, TableId, Timestamp, Token};
use slog::{info, warn};
use std::{ops::RangeInclusive, sync::Arc};

type Tokens = RangeInclusive<Token>;

/// The data that a search reads.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Copies {
    Own,
    Quorum,
}

/// Carries out the old batches that this node has a record of, and warns of its ranges that cannot be read.
pub(crate) async fn finish_logged_batches(cluster: Cluster<'_>, is_first: bool) {
    let Some(log) = cluster.coordinators().schema().load().batch_log() else { return };
    let (shared, ring) = (&cluster.connection.shared, cluster.coordinators().ring().load());
    let (membership, reaches) = (shared.parts.gossip.membership().load(), |node| cluster.coordinators().reaches(node));
    // A node without a CQL port does not search, so the others of its data centre read the whole log for it.
    let needs_help = |node: &RingNode| {
        node.weight > 0
            && !ring.are_distant(node.id, shared.parts.me)
            && reaches(node.id)
            && membership.get(node.id).and_then(announced_port).is_none()
    };
    let (all, is_helping) = (Token::MIN..=Token::MAX, ring.nodes.iter().any(needs_help));
    // Any batch may have waited for a node that has just started.
    if is_first && !is_helping && search(cluster, &log, all.clone(), Copies::Quorum).await.is_ok() {
        return;
    }
    let copies = if is_helping { Copies::Quorum } else { Copies::Own };
    let cause = search(cluster, &log, all, copies).await.err();
    // Other causes, such as overload, are not those of one range, and more scans would add to them.
    if let Some(cause) = cause.as_ref().filter(|cause| !is_of_range(cause)) {
        if shared.check_serving().is_ok() {
            warn!(shared.parts.log, "the batch log cannot be read now: {}", cause.text; "event" => "batch_unfinished");
        }
        return;
    }
    let is_well = cause.is_none() && ring.nodes.iter().all(|node| reaches(node.id));
    let Some(settings) = ring.settings(&log.keyspace).filter(|_| !is_well) else { return };
    let is_served = |node| node == shared.parts.me || ring.node(node).is_some_and(needs_help);
    let (dc, mut unread) = (ring.node(shared.parts.me).map(|me| me.dc.as_str()), Vec::new());
    for group in ring.range_groups(settings).into_iter().filter(|group| group.holders.nodes(dc).any(is_served)) {
        let mut has_quorum = group.holders.have(Level::Quorum, dc, &reaches);
        for range in group.ranges.iter().flat_map(|range| range.spans()) {
            // A scan ends at its first unreadable range, so each range is scanned by itself to find the later records.
            if !has_quorum {
                unread.push(range);
            } else if cause.is_some()
                && let Err(error) = search(cluster, &log, range.clone(), copies).await
            {
                // The group's other ranges would wait as long for the same replicas.
                has_quorum = !matches!(error.kind, ErrorKind::ReadTimeout { .. });
                unread.push(range);
            }
            if shared.check_serving().is_err() {
                return;
            }
        }
    }
    warn_of(cluster, &unread, cause.as_ref().map_or("too few of their replicas are up", |cause| &cause.text));
}

fn is_of_range(error: &ErrorMessage) -> bool {
    matches!(error.kind, ErrorKind::Unavailable { .. } | ErrorKind::ReadTimeout { .. } | ErrorKind::ReadFailure { .. })
}

fn warn_of(cluster: Cluster<'_>, unread: &[Tokens], cause: &str) {
    if !unread.is_empty() {
        let named = unread.iter().take(limits::UNREAD_RANGES_NAMED_MAX);
        let named = Vec::from_iter(named.map(|range| format!("{} to {}", range.start().0, range.end().0))).join(", ");
        warn!(cluster.connection.shared.parts.log,
            "{} ranges of the batch log cannot be read, among them the tokens {named}; unfinished batches there wait: {cause}",
            unread.len(); "event" => "batch_unfinished");
    }
}

async fn search(cluster: Cluster<'_>, log: &Arc<Table>, tokens: Tokens, copies: Copies) -> Result<(), ErrorMessage> {
    const RECORDS_PER_PAGE: usize = 100;
    let mut next = Some(ScanPosition::From(*tokens.start()));
    while let Some(from) = next {
        let scan = RowScan {
            from,
            through: *tokens.end(),
            rows_max: RECORDS_PER_PAGE,
            rows_of_partition_max: 1,
            bytes_max: ROWS_ANSWER_BYTES_MAX,
            has_statics: false,
        };
        let page = cluster.list_rows(log, scan, Default::default(), copies == Copies::Own).await?.page;
        for entry in &page.entries {
            match batch_log::record_in(log, &entry.partition, page.visible_at) {
                Some(Ok(record)) if batch_log::is_old(&record, page.visible_at) => match copies {
                    // This node may have missed the record's deletion. The scan asks this node too, so it still finds a
                    // record that no other has.
                    Copies::Own => {
                        let token = entry.token..=entry.token;
                        if let Err(error) = Box::pin(search(cluster, log, token.clone(), Copies::Quorum)).await {
                            cluster.connection.shared.check_serving()?;
                            warn_of(cluster, &[token], &error.text);
                        }
                    }
                    Copies::Quorum => finish(cluster, log, &entry.key, record).await,
                },
                Some(Ok(_)) | None => {}
                Some(Err(error)) => {
                    warn!(cluster.connection.shared.parts.log, "a logged batch cannot be read: {error}";
                    "event" => "batch_unfinished")
                }
            }
        }
        next = page.next;
    }
    Ok(())
}

async fn finish(cluster: Cluster<'_>, log: &Arc<Table>, slot: &PartitionKey, record: Record) {
    let (shared, partitions) = (&cluster.connection.shared, record.writes.len());
    let schema = cluster.coordinators().schema().load();
    // A table that is unknown here and not dropped was created elsewhere a moment ago, or behind a cut.
    if record.writes.iter().any(|write| schema.table(write.table).is_none() && !schema.is_dropped(write.table)) {
        return;
    }
    let now = cluster.coordinators().clock().wall();
    // A coordinator that had not heard of a truncate logs the old id, and its changes go to the new generation.
    let logged_at = Some(record.date);
    let table = |id| schema.current(id).filter(|table| table.id == id || logged_at > table.emptied_at()).cloned();
    let ring = cluster.coordinators().ring().load();
    let (date, changed) = (record.date, Vec::from_iter(record.writes.iter().map(|it| (it.table, ring.token(&it.key)))));
    let outcome = batch_log::carry_out_again(&cluster, log, (slot, record), table, now).await;
    if matches!(outcome, Ok(true) | Err(BatchError::Late(_))) {
        warn_if_late(cluster, date, &changed);
    }
    match outcome {
        Ok(false) => {}
        Ok(true) => {
            shared.metrics.batches_finished.inc();
            info!(shared.parts.log, "a logged batch that was left unfinished is carried out";
                "event" => "batch_finished", "partitions" => partitions);
        }
        Err(BatchError::Log(Failure::Coordinator(CoordinatorError::Stopping))) => {}
        Err(error) => {
            warn!(shared.parts.log, "a logged batch waits for owners: {error}"; "event" => "batch_unfinished")
        }
    }
}

/// The schema is that after the replay, because its changes may have taken later epochs on their way.
fn warn_if_late(cluster: Cluster<'_>, date: Timestamp, changed: &[(TableId, Token)]) {
    let schema = cluster.coordinators().schema().load();
    let known = changed.iter().filter_map(|(id, token)| Some((schema.current(*id)?, *token)));
    let mut late = known.filter(|(table, token)| table.is_past_grace(*token, date));
    if let Some((table, token)) = late.next() {
        let partitions = 1 + late.count();
        warn!(cluster.connection.shared.parts.log,
            "a logged batch is replayed after gc_grace_seconds, and may bring back rows that were deleted since";
            "event" => "late_write", "table" => format!("{}.{}", table.keyspace, table.name), "token" => token.0,
            "partitions" => partitions);
    }
}
