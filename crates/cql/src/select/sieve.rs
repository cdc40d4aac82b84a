//! Takes the inputs of a row from its cells, and decides whether the row belongs to the result. Pure.

use super::{
    filter::{BoundFilter, Filter},
    inputs::Cells,
    plan::{Order, Plan},
    restrictions::is_within,
};
use crate::{refusal::Refusal, term::Context};
use bytes::Bytes;
use kula_index::Probe;
use kula_lattice::Slice;
use kula_types::{ClusteringKey, PartitionKey};
use kula_values::key::ClusteringValues;

pub(super) struct Sieve<'a> {
    plan: &'a Plan,
    /// The request's context for evaluating terms, without inputs.
    context: Context<'a>,
    /// The inputs from the current row.
    pub inputs: Vec<Option<Bytes>>,
    pub key_values: ClusteringValues,
    partition_filters: Vec<BoundFilter<'a>>,
    row_filters: Vec<BoundFilter<'a>>,
    /// The slices, if the reads do not keep to them, as those of a scan.
    slices: Option<&'a [Slice]>,
    /// The vector of `ANN OF`.
    probe: Option<Probe>,
    /// Whether a row was read that has only dropped or hidden cells. The reads count such rows, and the page does not.
    has_met_dropped: bool,
}

impl<'a> Sieve<'a> {
    pub fn new(plan: &'a Plan, context: Context<'a>) -> Result<Sieve<'a>, Refusal> {
        let bind = |filters: &'a [Filter]| filters.iter().map(|filter| filter.bind(context)).collect::<Result<_, _>>();
        Ok(Sieve {
            plan,
            context,
            inputs: vec![None; plan.inputs.count()],
            key_values: ClusteringValues::default(),
            partition_filters: bind(&plan.restrictions.partition_filters)?,
            row_filters: bind(&plan.restrictions.row_filters)?,
            slices: None,
            probe: if let Order::Nearest(ranking) = &plan.order { Some(ranking.bind(context)?.1) } else { None },
            has_met_dropped: false,
        })
    }

    /// The context for terms over the current row.
    pub fn row(&self) -> Context<'_> {
        Context { inputs: &self.inputs, ..self.context }
    }

    /// Rejects the rows outside these slices from now on.
    pub fn keep_to(&mut self, slices: &'a [Slice]) {
        self.slices = self.plan.restrictions.has_slices().then_some(slices);
    }

    pub fn rejects_rows(&self) -> bool {
        // A scan must know before its first read that rows may not count towards a partition's limit.
        let has_dropped = self.has_met_dropped || self.plan.table.has_dropped_columns();
        self.slices.is_some() || !self.row_filters.is_empty() || has_dropped
    }

    /// Takes the inputs that a partition's rows share. Returns whether the partition passes.
    pub fn open(&mut self, key: &PartitionKey, statics: Cells) -> Result<bool, Refusal> {
        self.plan.inputs.take_partition(&self.plan.table, key, statics, self.context, &mut self.inputs)?;
        Ok(self.partition_filters.iter().all(|filter| filter.passes(&self.inputs)))
    }

    /// Whether one cell of an encoded row shows that it fails a filter. Most rows of a filtered scan get no other look.
    #[inline]
    pub fn rejects_at_once(&self, cells: Cells) -> bool {
        let Cells::Encoded { row, visible_at, .. } = cells else { return false };
        self.row_filters.iter().any(|filter| filter.rejects_encoded(row, visible_at))
    }

    /// Whether a row exists and lies in the slices, which needs none of its values. The static row has no key.
    #[inline]
    pub fn admits(&mut self, key: Option<&[u8]>, cells: Cells) -> bool {
        let exists = key.is_none() || cells.exist_in(&self.plan.table);
        self.has_met_dropped |= !exists;
        exists && self.slices.zip(key).is_none_or(|(slices, key)| is_within(slices, &ClusteringKey::copy_from(key)))
    }

    /// Takes the inputs of a row that its filters test. Returns whether the row passes them.
    #[inline]
    pub fn passes(&mut self, key: Option<&[u8]>, cells: Cells) -> Result<bool, Refusal> {
        if self.row_filters.is_empty() {
            return Ok(true);
        }
        let plan = self.plan;
        plan.tested_inputs.take_row(&plan.table, key, &mut self.key_values, cells, self.context, &mut self.inputs)?;
        Ok(self.row_filters.iter().all(|filter| filter.passes(&self.inputs)))
    }

    /// Takes the other inputs of a row that `passes`, with its score for `ANN OF`. Returns false if it has no score.
    pub fn take(&mut self, key: Option<&[u8]>, cells: Cells) -> Result<bool, Refusal> {
        let plan = self.plan;
        plan.untested_inputs.take_row(&plan.table, key, &mut self.key_values, cells, self.context, &mut self.inputs)?;
        if let (Some(probe), Order::Nearest(ranking)) = (&self.probe, &plan.order) {
            let score = self.inputs[ranking.input].as_ref().and_then(|vector| probe.score_of_value(vector));
            let Some(score) = score else { return Ok(false) };
            self.inputs[ranking.score.position] = Some(Bytes::copy_from_slice(&score.to_bytes()));
        }
        Ok(true)
    }
}
