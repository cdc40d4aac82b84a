//! The search of the batch log for batches that their coordinators left unfinished.

use super::{cluster::Cluster, failure::Failure, limits};
use crate::{
    batch_log::{self, BatchError, Record},
    protocol::{ErrorKind, ErrorMessage},
    select::{Reader, RowScan},
};
use futures::{StreamExt, stream};
use kula_coordinator::{CoordinatorError, ScanPosition, limits::ROWS_ANSWER_BYTES_MAX};
use kula_schema::Table;
use kula_types::{PartitionKey, Token};
use slog::{info, warn};
use std::{ops::RangeInclusive, sync::Arc};

/// Carries out the old batches in all ranges of the log that can be read, and warns of the other ranges.
pub(crate) async fn finish_logged_batches(cluster: Cluster<'_>) {
    let Some(log) = cluster.coordinators().schema().load().batch_log() else { return };
    let Err(cause) = search(cluster, &log, Token::MIN..=Token::MAX).await else { return };
    let (shared, ring) = (&cluster.connection.shared, cluster.coordinators().ring().load());
    // Other causes, such as overload, are not those of one range, and more scans would add to them.
    if !matches!(
        cause.kind,
        ErrorKind::Unavailable { .. } | ErrorKind::ReadTimeout { .. } | ErrorKind::ReadFailure { .. }
    ) {
        if shared.check_serving().is_ok() {
            warn!(shared.parts.log, "the batch log cannot be read now: {}", cause.text; "event" => "batch_unfinished");
        }
        return;
    }
    // A page fails as a whole, so only a scan of each range finds the records beside an unreadable one.
    let segments = (0..ring.facts().partitions).flat_map(|partition| ring.segments(partition));
    let (ranges, mut unread) = (Vec::from_iter(segments.flat_map(|segment| segment.spans())), Vec::new());
    let searches = stream::iter(ranges.clone()).map(|range| search(cluster, &log, range));
    let mut searches = searches.buffered(limits::BATCH_RANGES_AT_ONCE);
    for range in &ranges {
        if let Some(Err(_)) = searches.next().await {
            unread.push(range);
        }
        if shared.check_serving().is_err() {
            return;
        }
    }
    if !unread.is_empty() {
        let named = unread.iter().take(limits::UNREAD_RANGES_NAMED_MAX);
        let named = Vec::from_iter(named.map(|range| format!("{} to {}", range.start().0, range.end().0))).join(", ");
        warn!(shared.parts.log,
            "{} of {} ranges of the batch log cannot be read, among them the tokens {named}; unfinished batches there wait: {}",
            unread.len(), ranges.len(), cause.text; "event" => "batch_unfinished");
    }
}

async fn search(cluster: Cluster<'_>, log: &Arc<Table>, tokens: RangeInclusive<Token>) -> Result<(), ErrorMessage> {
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
        let page = cluster.scan_rows(log, scan).await?;
        for entry in &page.entries {
            match batch_log::record_in(log, &entry.partition, page.visible_at) {
                Some(Ok(record)) if record.is_old(page.visible_at) => finish(cluster, log, &entry.key, record).await,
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
    match batch_log::carry_out_again(&cluster, log, (slot, record), table, now).await {
        Ok(()) => {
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
