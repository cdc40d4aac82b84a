//! Rebuilds the memory of sent writes after a resume, from the stretches of the logs that the cursor names.

use crate::{
    Feeds, limits,
    machine::{Seen, Stretch, Tally},
    memory::PageRoom,
    verbs::{ReadPage, Wanted},
};
use futures::future::join_all;
use kula_storage::engine::ChangesFrom;
use kula_types::NodeId;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The hashes of the writes in those stretches that can be read in time. Their pages have about `bytes` together.
pub(super) async fn recall(
    feeds: Feeds,
    reader: u64,
    wanted: Wanted,
    stretches: Vec<(NodeId, Stretch)>,
    bytes: usize,
) -> Vec<u128> {
    let bytes_max = u32::try_from(bytes / stretches.len().max(4)).unwrap_or(u32::MAX);
    let (count, mut reads) = (AtomicUsize::new(0), Vec::new());
    for (node, Stretch { after, writes }) in stretches {
        let from = ChangesFrom::After(after);
        let read = ReadPage { reader, has_finished: false, wanted, from, bytes_max, wait_ms: 0, until: None };
        reads.push(tokio::time::timeout(limits::RECALL_TIMEOUT, hashes(&feeds, node, read, writes, &count)));
    }
    join_all(reads).await.into_iter().flatten().flatten().flatten().collect()
}

/// The hashes of a log's first writes, if those are the `sent` ones. `count` bounds all stretches of a cursor together.
async fn hashes(
    feeds: &Feeds,
    node: NodeId,
    mut read: ReadPage,
    sent: Tally,
    count: &AtomicUsize,
) -> Option<Vec<u128>> {
    let (mut found, mut hashes) = (Tally::default(), Vec::new());
    while found.count < sent.count && feeds.coordinators.reaches(node) {
        let room = PageRoom::new(feeds.node.registry.memory());
        let page = feeds.ask_log(node, read, Some(room.clone()), ()).await.1.ok()?.page;
        if page.about.has_hole || count.fetch_add(page.changes.len(), Ordering::Relaxed) > limits::RECALLED_MAX {
            return None;
        }
        for change in page.changes.iter().take(sent.count - found.count) {
            let hash = Seen::hash(&change.0);
            found = found.plus(Tally::of_write(hash, change.0.len()));
            hashes.push(hash);
        }
        if page.about.last == page.about.head {
            break;
        }
        read.from = ChangesFrom::After(page.about.last);
    }
    (found == sent).then_some(hashes)
}
