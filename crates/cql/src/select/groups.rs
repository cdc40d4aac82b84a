//! `GROUP BY`, and aggregates over all rows. Rows come in the order of their keys, so one group is open at a time.

use super::{
    aggregate::Accumulator,
    plan::{Grouping, Plan},
    relations::Restriction,
};
use crate::{
    definitions::Table,
    markers::Datum,
    refusal::{Reason, Refusal},
    syntax::{self, Select, TermKind},
    term::Context,
};
use bytes::Bytes;

/// The functions whose results keep the order of their first argument, without underscores.
const MONOTONIC: [&str; 4] = ["floor", "todate", "totimestamp", "tounixtimestamp"];

/// Refuses groups that are not runs of rows: they follow the primary key from its beginning, and cover the partition key.
pub(super) fn check(select: &Select, table: &Table, restrictions: &[Restriction]) -> Result<(), Refusal> {
    let (key_columns, mut next) = (table.partition_key().len(), 0);
    for (position, term) in select.group_by.iter().enumerate() {
        let fault = |rule| Err(Refusal::at(term.at, Reason::rule(term.to_string(), rule)));
        let is_last = position + 1 == select.group_by.len();
        let column = match &term.kind {
            TermKind::Column(name) => table.find(name)?,
            _ => match monotonic_argument(term).map(|name| table.find(name)).transpose()? {
                Some(column) if is_last && column >= key_columns => column,
                _ => {
                    return fault(
                        "cannot make groups: the last place takes floor(..) or a conversion of a clustering column",
                    );
                }
            },
        };
        if !table.columns[column].location.is_key() {
            return fault("is no part of the primary key, and rows are grouped only by these");
        }
        if column < next || !(next..column).all(|skipped| restrictions.iter().any(|of| of.fixes(skipped))) {
            return fault("is out of place: GROUP BY follows the order of the primary key");
        }
        next = column + 1;
        if is_last && next < key_columns {
            return fault("is only a part of the partition key, which GROUP BY needs whole");
        }
        if select.distinct && next > key_columns {
            return fault("belongs to single rows, and DISTINCT shows partitions");
        }
    }
    Ok(())
}

/// The column of a call of a monotonic function whose other arguments are fixed.
fn monotonic_argument<'t>(term: &'t syntax::Term<'t>) -> Option<&'t syntax::Name<'t>> {
    let TermKind::Call(call) = &term.kind else { return None };
    let [syntax::Term { kind: TermKind::Column(column), .. }, others @ ..] = &call.arguments[..] else { return None };
    let is_fixed =
        |term: &syntax::Term| matches!(term.kind, TermKind::Constant(_) | TermKind::Marker(_) | TermKind::Null);
    (MONOTONIC.contains(&call.function.name.text.replace('_', "").as_str()) && others.iter().all(is_fixed))
        .then_some(column)
}

/// The rows of a group so far.
pub(super) struct Group {
    key: Vec<Datum>,
    /// The inputs of its first row, which the selectors beside aggregates show.
    first_row: Vec<Option<Bytes>>,
    so_far: Vec<Accumulator>,
}

impl Group {
    /// The key of the group to which the row of `context` belongs.
    pub fn key(plan: &Plan, context: Context) -> Result<Vec<Datum>, Refusal> {
        match &plan.grouping {
            Grouping::By(terms) => terms.iter().map(|term| term.evaluate(context)).collect(),
            Grouping::None | Grouping::All => Ok(Vec::new()),
        }
    }

    pub fn new(plan: &Plan, key: Vec<Datum>, first_row: Vec<Option<Bytes>>) -> Group {
        Group { key, first_row, so_far: plan.selection.aggregates.iter().map(|_| Accumulator::default()).collect() }
    }

    pub fn has_key(&self, key: &[Datum]) -> bool {
        self.key == key
    }

    /// Adds the row whose inputs `context` has.
    pub fn add(&mut self, plan: &Plan, context: Context) -> Result<(), Refusal> {
        let mut aggregates = plan.selection.aggregates.iter().zip(&mut self.so_far);
        aggregates.try_for_each(|(aggregate, so_far)| aggregate.add(so_far, context))
    }

    /// The inputs of the row that shows the group.
    pub fn finish(mut self, plan: &Plan) -> Result<Vec<Option<Bytes>>, Refusal> {
        for (aggregate, total) in plan.selection.aggregates.iter().zip(self.so_far) {
            self.first_row[aggregate.position] = aggregate.result(total)?;
        }
        Ok(self.first_row)
    }
}
