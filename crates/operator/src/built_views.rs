//! The materialized views that each member has built, for `system_distributed.view_build_status`.

use crate::{
    Operator, OperatorError,
    gather::{Answers, Gap, Missing},
};
use kula_types::TableId;
use kula_wire::{Blob, Lane, Verb};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The table and the index id of each view that a node has built.
pub type BuiltViews = BTreeSet<(TableId, u64)>;

/// Asks for the receiver's `BuiltViews`, as JSON.
#[derive(Serialize, Deserialize)]
pub(crate) struct AskBuiltViews;

impl Verb for AskBuiltViews {
    const CODE: u16 = 0x0736;
    const NAME: &'static str = "ask_built_views";
    const LANE: Lane = Lane::Urgent;
    type Answer = Blob;
}

impl Operator {
    /// By the member's name. One that is down is left out, so that no program waits for it; one that is slow to answer
    /// has no view yet.
    pub async fn built_views(&self) -> Result<BTreeMap<String, BuiltViews>, OperatorError> {
        let Answers { given, missing } = self.gather_apart(self.own_built_views().await?, &AskBuiltViews).await;
        let slow = missing.into_iter().filter(|member| matches!(member.gap, Gap::Silent | Gap::Busy));
        Ok(given.into_iter().chain(slow.map(|Missing { name, .. }| (name, BuiltViews::new()))).collect())
    }

    pub(crate) async fn own_built_views(&self) -> Result<BuiltViews, OperatorError> {
        let (sizes, schema) = (self.table_sizes().await?, self.parts().schema.load());
        let views =
            schema.tables().flat_map(|table| table.views().map(|(_, view)| (table.id, view.definition.index_id())));
        let built = views.filter(|(table, index)| {
            sizes.get(table).and_then(|size| size.indexes.get(index)).is_some_and(|size| size.left_bytes == 0)
        });
        Ok(built.map(|(table, index)| (table, index.0)).collect())
    }
}
