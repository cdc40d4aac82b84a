//! The warning of a status about shards that approach their bound on SSTables.

use crate::{Operator, codes, limits};
use futures::future::join;
use kula_storage::limits::{SSTABLES_REFUSES, SSTABLES_WARNS};
use kula_wire::verbs::status::AskSstables;

impl Operator {
    /// The SSTables of this node's fullest shard.
    pub(crate) async fn own_sstables(&self) -> u64 {
        let shards = self.parts().shard_statistics(limits::PART_TIMEOUT_OF_A_VIEW).await;
        shards.iter().flatten().map(|shard| shard.sstables as u64).max().unwrap_or(0)
    }

    pub(crate) async fn sstable_warnings(&self) -> Vec<String> {
        let ring = self.parts().ring.load();
        let (own, others) = join(self.own_sstables(), self.ask_members(&AskSstables, limits::VIEW_TIMEOUT)).await;
        let others = others.into_iter().filter_map(|(node, answer)| Some((node, answer.ok()?)));
        others.chain([(self.parts().me, own)]).filter_map(|(node, count)| warning(&ring.name_of(node), count)).collect()
    }
}

fn warning(node: &str, sstables: u64) -> Option<String> {
    let code = codes::MANY_SSTABLES.code;
    (sstables > SSTABLES_WARNS as u64).then(|| {
        format!("a shard of {node} has {sstables} SSTables, and refuses writes from {SSTABLES_REFUSES} ({code})")
    })
}
