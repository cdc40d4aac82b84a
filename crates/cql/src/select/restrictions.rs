//! The rows that a `SELECT` reads, and the conditions that are left to be tested on them.
//!
//! Conditions choose what is read as far as the order of keys allows: partitions by `=` or `IN` on their whole key, slices
//! by `=` or `IN` on the first clustering columns and bounds, `!=` or `NOT IN` on the next. All others are filters. The rules for
//! `ALLOW FILTERING` are Cassandra's: it is needed for any filter, and for slices without a partition key, unless
//! `index_rules` finds indexes for them.

use super::{
    filter::{Filter, compare_all},
    inputs::RowInputs,
    relations::{Relations, Restriction, Test, Tokens},
    scales,
};
use crate::{
    condition::{Condition, NEEDS_VALUE, check_bytes, combinations, in_key, key_markers, width},
    definitions::{ColumnLocation, Table},
    markers::Datum,
    refusal::{Reason, Refusal},
    slices::Bounds,
    syntax::Offset,
    system::Named,
    term::{Context, Term},
};
use bytes::Bytes;
use kula_lattice::Slice;
use kula_types::{ClusteringKey, PartitionKey, Token};
use kula_values::key::partition_key;
use std::ops::{Bound, RangeBounds, RangeInclusive};

#[derive(Clone, Debug)]
pub(super) struct Restrictions {
    /// One for each column of the partition key. Empty if the table is scanned.
    partition: Vec<Condition>,
    tokens: Tokens,
    /// Conditions on the first clustering columns.
    clustering: Vec<Condition>,
    /// Bounds of the columns after these.
    from: Bound<Box<Condition>>,
    to: Bound<Box<Condition>>,
    /// `!=` and `NOT IN` on these columns.
    excluded: Vec<Condition>,
    /// On the partition key and on static columns.
    pub partition_filters: Vec<Filter>,
    pub row_filters: Vec<Filter>,
    /// Whether one of them is about a clustering column.
    pub filters_clustering: bool,
    /// The first condition that needs `ALLOW FILTERING`.
    pub filtering: Option<Filtering>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Filtering {
    /// Position in `Table::columns`.
    pub column: usize,
    pub at: Offset,
}

impl Restrictions {
    /// Adds the columns that filters test to `inputs`.
    pub fn new(table: &Table, Relations { restrictions, tokens }: Relations, inputs: &mut RowInputs) -> Restrictions {
        let key_columns = table.partition_key().len();
        let names_key = |of: &&Restriction| of.columns.start < key_columns && matches!(of.test, Test::OneOf(_));
        let has_key = restrictions.iter().filter(names_key).count() == key_columns;
        let mut all = Restrictions {
            partition: Vec::with_capacity(if has_key { key_columns } else { 0 }),
            tokens,
            clustering: Vec::new(),
            from: Bound::Unbounded,
            to: Bound::Unbounded,
            excluded: Vec::new(),
            partition_filters: Vec::new(),
            row_filters: Vec::new(),
            filters_clustering: false,
            filtering: None,
        };
        for Restriction { columns, test, at } in restrictions {
            let location = table.columns[columns.start].location;
            let is_next = location == ColumnLocation::Clustering(width(&all.clustering));
            let filtering = Filtering { column: columns.start, at };
            match (test, location) {
                (Test::OneOf(condition), ColumnLocation::PartitionKey(_)) if has_key => all.partition.push(condition),
                (Test::OneOf(condition), _) if is_next => all.clustering.push(condition),
                (Test::From(bound), _) if is_next => all.from = bound,
                (Test::To(bound), _) if is_next => all.to = bound,
                (Test::NoneOf(condition), _) if is_next => all.excluded.push(condition),
                (test, location) => {
                    all.filters_clustering |= matches!(location, ColumnLocation::Clustering(_));
                    let filter = Filter::new(table, Restriction { columns, test, at }, inputs);
                    match location {
                        ColumnLocation::PartitionKey(_) | ColumnLocation::Static(_) => {
                            all.partition_filters.push(filter)
                        }
                        ColumnLocation::Clustering(_) | ColumnLocation::Regular(_) | ColumnLocation::ContentType => {
                            all.row_filters.push(filter)
                        }
                    }
                    all.filtering.get_or_insert(filtering);
                }
            }
            if !has_key {
                all.filtering.get_or_insert(filtering);
            }
        }
        all
    }

    pub fn is_scan(&self) -> bool {
        self.partition.is_empty()
    }

    /// Whether the statement may name several partitions by `IN`.
    pub fn has_key_list(&self) -> bool {
        !self.partition.iter().all(Condition::is_single)
    }

    /// Whether a scan has `IN` on a part of the partition key.
    pub fn filters_by_key_list(&self, table: &Table) -> bool {
        self.key_filters(table).any(Filter::is_list)
    }

    /// The filters on columns of the partition key.
    fn key_filters(&self, table: &Table) -> impl Iterator<Item = &Filter> {
        self.partition_filters.iter().filter(|filter| table.column(&filter.name).is_some_and(|it| it.location.is_key()))
    }

    pub fn bounds_tokens(&self) -> bool {
        !matches!((&self.tokens.from, &self.tokens.to), (Bound::Unbounded, Bound::Unbounded))
    }

    /// Whether no condition is about the partition key or its token.
    pub fn is_whole_table(&self, table: &Table) -> bool {
        self.is_scan() && !self.bounds_tokens() && self.key_filters(table).next().is_none()
    }

    /// Whether the whole primary key is given, so that an index would find nothing new.
    pub fn names_rows(&self, table: &Table) -> bool {
        !self.is_scan() && width(&self.clustering) == table.clustering.len()
    }

    pub fn has_slices(&self) -> bool {
        !self.clustering.is_empty()
            || !self.excluded.is_empty()
            || !matches!((&self.from, &self.to), (Bound::Unbounded, Bound::Unbounded))
    }

    /// Whether any condition is about single rows. Without one, a partition that has only static cells is shown too.
    pub fn restricts_rows(&self) -> bool {
        self.has_slices() || !self.row_filters.is_empty()
    }

    /// The markers that are the columns of the partition key; empty if it is not made of markers alone.
    pub fn markers(&self) -> Vec<u16> {
        key_markers(&self.partition)
    }

    /// The values that the statement allows in the first column of the partition key, and beside those in the first clustering column.
    pub fn named(&self, context: Context) -> Result<Named, Refusal> {
        let of_first = |conditions: &[Condition]| {
            let all = conditions.get(..1).map(|first| combinations(first, context)).transpose()?;
            Ok::<_, Refusal>(all.map(|all| all.into_iter().filter_map(|values| values.into_iter().next()).collect()))
        };
        let partitions = of_first(&self.partition)?;
        Ok(Named { rows: if partitions.is_some() { of_first(&self.clustering)? } else { None }, partitions })
    }

    /// The partitions that are named, each once, in the order of their values as in Cassandra.
    pub fn keys(&self, table: &Table, context: Context) -> Result<Vec<PartitionKey>, Refusal> {
        let mut keys = match &self.partition[..] {
            [column] if column.is_single() && !scales::has_respelt_key(table) => {
                vec![partition_key(&[column.only_value(context)?]).map_err(in_key)?]
            }
            conditions => {
                let types = || table.partition_key().iter().map(|column| &column.ty);
                let mut keys = combinations(conditions, context)?;
                keys.iter_mut().for_each(|values| scales::respell_key(table, values));
                keys.sort_by(|a, b| compare_all(types(), a, b).then_with(|| a.cmp(b)));
                keys.dedup();
                keys.iter().map(|values| partition_key(values).map_err(in_key)).collect::<Result<_, _>>()?
            }
        };
        if !matches!((&self.tokens.from, &self.tokens.to), (Bound::Unbounded, Bound::Unbounded)) {
            let (from, to) = (token_bound(&self.tokens.from, context)?, token_bound(&self.tokens.to, context)?);
            // Beside a partition key Cassandra takes the bounds literally, and lets a reversed range wrap around.
            let wraps = matches!((from, to), (Bound::Included(from) | Bound::Excluded(from), Bound::Included(to) | Bound::Excluded(to)) if from > to);
            keys.retain(|key| {
                let Token(token) = context.moment.partitioner.token(key);
                let (is_after, is_before) =
                    ((from, Bound::Unbounded).contains(&token), (Bound::Unbounded, to).contains(&token));
                if wraps { is_after || is_before } else { is_after && is_before }
            });
        }
        Ok(keys)
    }

    /// The range of tokens; None if it has none. The lowest token stands for either end of the ring, as in Cassandra.
    pub fn tokens(&self, context: Context) -> Result<Option<RangeInclusive<Token>>, Refusal> {
        let edge = |bound: &Bound<Box<Term>>, end: Token, inward: i64| -> Result<Option<Token>, Refusal> {
            Ok(match token_bound(bound, context)? {
                Bound::Unbounded | Bound::Included(i64::MIN) | Bound::Excluded(i64::MIN) => Some(end),
                Bound::Excluded(token) => token.checked_add(inward).map(Token),
                Bound::Included(token) => Some(Token(token)),
            })
        };
        let range = edge(&self.tokens.from, Token::MIN, 1)?.zip(edge(&self.tokens.to, Token::MAX, -1)?);
        Ok(range.filter(|(from, through)| from <= through).map(|(from, through)| from..=through))
    }

    /// The slices of each partition, in clustering order and without a row in common. There may be none.
    pub fn slices(&self, table: &Table, context: Context) -> Result<Vec<Slice>, Refusal> {
        if !self.has_slices() {
            return Ok(vec![Slice::all()]);
        }
        let bounds = Bounds::of(&self.from, &self.to, &self.excluded, context)?;
        let combinations = combinations(&self.clustering, context)?;
        // Each slice has a copy of the bounds.
        let bytes = |bound: &Bound<Vec<Bytes>>| match bound {
            Bound::Included(values) | Bound::Excluded(values) => values.iter().map(Bytes::len).sum(),
            Bound::Unbounded => 0,
        };
        check_bytes((bytes(&bounds.from) + bytes(&bounds.to)) * combinations.len())?;
        let mut all = bounds.slices(&table.clustering, &combinations)?;
        all.retain(|slice| !slice.is_void());
        all.sort_by(|a, b| start(a).cmp(&start(b)));
        all.dedup();
        Ok(all)
    }
}

/// Whether a row lies in one of the slices that `Restrictions::slices` gave.
pub(super) fn is_within(slices: &[Slice], row: &ClusteringKey) -> bool {
    let begun = slices.partition_point(|slice| start(slice) <= Some(row));
    slices[..begun].last().is_some_and(|slice| slice.contains(row))
}

/// The key at the lower bound of a slice; None if the slice has no lower bound.
fn start(slice: &Slice) -> Option<&ClusteringKey> {
    if let Bound::Included(key) | Bound::Excluded(key) = &slice.from { Some(key) } else { None }
}

fn token_bound(bound: &Bound<Box<Term>>, context: Context) -> Result<Bound<i64>, Refusal> {
    let (Bound::Included(term) | Bound::Excluded(term)) = bound else { return Ok(Bound::Unbounded) };
    let token = match term.evaluate(context)? {
        Datum::Value(value) => value[..].try_into().ok().map(i64::from_be_bytes),
        Datum::Null | Datum::Unset => None,
    };
    let token = token.ok_or_else(|| Reason::rule("token(..)", NEEDS_VALUE))?;
    Ok(bound.as_ref().map(|_| token))
}
