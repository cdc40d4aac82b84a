//! The conditions on the key of a writing statement, which select its rows.

use crate::{
    condition::{Condition, NamedColumns, check_bytes, combinations, in_key, key_markers, shown, width},
    definitions::{ColumnLocation, Table},
    refusal::{Reason, Refusal},
    slices::Bounds,
    syntax::{Left, Operator, Relation},
    term::{Context, Preparer},
};
use bytes::Bytes;
use kula_lattice::Slice;
use kula_types::{ClusteringKey, PartitionKey};
use kula_values::{
    ValueError,
    key::{clustering_key, is_partition_key_of, partition_key},
};
use smallvec::SmallVec;
use std::{ops::Bound, slice};

/// Keys or changes of one statement, which without `IN` has one.
pub(super) type Few<T> = SmallVec<[T; 1]>;

/// The conditions on the key. The clustering key may have conditions on its first columns only.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    /// One condition for each column.
    partition: Vec<Condition>,
    /// Conditions on the first columns.
    clustering: Vec<Condition>,
    /// Bounds of the columns after these.
    from: Bound<Box<Condition>>,
    to: Bound<Box<Condition>>,
    /// `!=` and `NOT IN` on these columns.
    excluded: Vec<Condition>,
}

/// The part of a partition that a statement selects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Extent {
    /// Nothing is said of the clustering key, though there is one.
    Partition,
    /// Rows by their whole key. Without clustering columns a partition is one row.
    Rows,
    /// Rows by a part of their key.
    Range,
}

/// Conditions while they are gathered, by the position of their first column in its key.
struct Gathered {
    partition: Vec<Option<Condition>>,
    clustering: Vec<Option<Condition>>,
    /// By clustering column: whether it has a condition other than a bound.
    is_covered: Vec<bool>,
    bounds: [Option<Edge>; 2],
    /// `!=` and `NOT IN`, each after the position of its first column.
    excluded: Vec<(usize, Condition)>,
}

/// A bound, and the position of its first column.
struct Edge {
    first: usize,
    bound: Bound<Box<Condition>>,
}

const FROM: usize = 0;
const TO: usize = 1;

impl Keys {
    /// The key of an `INSERT`, column by column. Without clustering columns if it writes only static ones.
    pub fn of_values(partition: Vec<Condition>, clustering: Vec<Condition>) -> Keys {
        Keys { partition, clustering, from: Bound::Unbounded, to: Bound::Unbounded, excluded: Vec::new() }
    }

    /// The key of an `UPDATE` or a `DELETE`.
    pub fn of_relations(preparer: &mut Preparer, relations: &[Relation]) -> Result<Keys, Refusal> {
        let table = preparer.table;
        let mut gathered = Gathered {
            partition: vec![None; table.partition_key().len()],
            clustering: vec![None; table.clustering.len()],
            is_covered: vec![false; table.clustering.len()],
            bounds: [None, None],
            excluded: Vec::new(),
        };
        Relation::without_between(relations).iter().try_for_each(|relation| gathered.add(preparer, relation))?;
        gathered.finish(table)
    }

    pub fn extent(&self, table: &Table) -> Extent {
        let is_unbounded = matches!((&self.from, &self.to), (Bound::Unbounded, Bound::Unbounded));
        match width(&self.clustering) {
            width if width == table.clustering.len() => Extent::Rows,
            0 if is_unbounded && self.excluded.is_empty() => Extent::Partition,
            _ => Extent::Range,
        }
    }

    /// Whether `IN` may give a column other than exactly one value.
    pub fn has_in(&self) -> bool {
        !self.partition.iter().chain(&self.clustering).all(Condition::is_single)
    }

    /// The combinations of the values of the partition key or of the clustering key, whichever has more.
    pub fn combination_count(&self, context: Context) -> usize {
        // The write itself refuses values that cannot be evaluated.
        let count = |conditions: &[Condition]| combinations(conditions, context).map_or(0, |all| all.len());
        count(&self.partition).max(count(&self.clustering))
    }

    /// Whether each evaluation for one request gives the same keys.
    pub fn is_repeatable(&self) -> bool {
        let bounds = [&self.from, &self.to].into_iter().filter_map(|bound| match bound {
            Bound::Included(condition) | Bound::Excluded(condition) => Some(&**condition),
            Bound::Unbounded => None,
        });
        self.partition.iter().chain(&self.clustering).chain(&self.excluded).chain(bounds).all(Condition::is_repeatable)
    }

    /// Replaces each term by its present value.
    pub fn fix(&mut self, context: Context) -> Result<(), Refusal> {
        let bounds = [&mut self.from, &mut self.to].into_iter().filter_map(|bound| match bound {
            Bound::Included(condition) | Bound::Excluded(condition) => Some(&mut **condition),
            Bound::Unbounded => None,
        });
        self.partition
            .iter_mut()
            .chain(&mut self.clustering)
            .chain(&mut self.excluded)
            .chain(bounds)
            .try_for_each(|it| it.fix(context))
    }

    /// The markers that are the columns of the partition key; empty if it is not made of markers alone.
    pub fn markers(&self) -> Vec<u16> {
        key_markers(&self.partition)
    }

    pub fn partition_keys(&self, context: Context) -> Result<Few<PartitionKey>, Refusal> {
        keys_of(&self.partition, context, |values| partition_key(values))
    }

    /// Whether the constants and markers name this partition, and no other.
    pub fn name_only(&self, key: &PartitionKey, context: Context) -> bool {
        is_partition_key_of(self.partition.iter().map(|condition| condition.given(context.bound)), key)
    }

    /// The rows' keys, of a statement whose extent is `Rows`.
    pub fn rows(&self, table: &Table, context: Context) -> Result<Few<ClusteringKey>, Refusal> {
        keys_of(&self.clustering, context, |values| clustering_key(&table.clustering, values))
    }

    /// As `rows`, each with what `cell` makes of its values as they were written.
    pub fn rows_with<T>(
        &self,
        table: &Table,
        context: Context,
        cell: impl Fn(&[&[u8]]) -> T,
    ) -> Result<Few<(ClusteringKey, T)>, Refusal> {
        keys_of(&self.clustering, context, |values| Ok((clustering_key(&table.clustering, values)?, cell(values))))
    }

    pub fn ranges(&self, table: &Table, context: Context) -> Result<Vec<Slice>, Refusal> {
        let bounds = Bounds::of(&self.from, &self.to, &self.excluded, context)?;
        bounds.slices(&table.clustering, &combinations(&self.clustering, context)?)
    }
}

/// The keys that the conditions name.
fn keys_of<K>(
    conditions: &[Condition],
    context: Context,
    key: impl Fn(&[&[u8]]) -> Result<K, ValueError>,
) -> Result<Few<K>, Refusal> {
    type Parts<'a> = SmallVec<[&'a [u8]; 4]>;
    let mut given = Parts::new();
    given.extend(conditions.iter().map_while(|condition| condition.given(context.bound)));
    if given.len() == conditions.len() {
        check_bytes(given.iter().map(|value| value.len()).sum())?;
        return Ok(Few::from_buf([key(&given).map_err(in_key)?]));
    }
    let of_values =
        |values: &Vec<Bytes>| key(&values.iter().map(|value| &value[..]).collect::<Parts>()).map_err(in_key);
    distinct(combinations(conditions, context)?).iter().map(of_values).collect()
}

/// A key that `IN` names twice is changed once: an append to a list would otherwise be made twice.
fn distinct(mut keys: Vec<Vec<Bytes>>) -> Vec<Vec<Bytes>> {
    if keys.len() > 1 {
        let mut seen = kula_types::Set::default();
        keys.retain(|key| seen.insert(key.clone()));
    }
    keys
}

impl Gathered {
    fn add(&mut self, preparer: &mut Preparer, relation: &Relation) -> Result<(), Refusal> {
        let table = preparer.table;
        let names = match &relation.left {
            Left::Column(name) => slice::from_ref(name),
            Left::Columns(names) => &names[..],
            Left::Token(..) | Left::Element(..) | Left::Field(..) | Left::Index(_) => {
                let reason = Reason::rule("a statement that writes", "takes conditions on columns of the key alone");
                return Err(Refusal::at(relation.right.at, reason));
            }
        };
        let Some(name) = names.first() else { return Ok(()) };
        let named = NamedColumns::find(table, names)?;
        let location = table.columns[named.first].location;
        let fault = |rule| Err(Refusal::at(name.at, Reason::rule(shown(names), rule)));
        let first = match location {
            ColumnLocation::PartitionKey(_) if names.len() > 1 => {
                return fault("are not all columns of the clustering key");
            }
            ColumnLocation::PartitionKey(position) | ColumnLocation::Clustering(position) => position,
            ColumnLocation::Static(_) | ColumnLocation::Regular(_) | ColumnLocation::ContentType => {
                return fault("is no part of the key, which alone can stand after WHERE here");
            }
        };
        let is_partition = matches!(location, ColumnLocation::PartitionKey(_));
        if !is_partition && !named.are_clustering_in_order {
            return fault("are not columns of the clustering key in its order");
        }
        let columns = &table.columns[named.first..][..names.len()];
        let condition = Condition::of_relation(preparer, columns, names, relation)?;
        let (edge, bound) = match relation.operator {
            Operator::Equal | Operator::In => {
                let slot = if is_partition { &mut self.partition[first] } else { &mut self.clustering[first] };
                let covered = if is_partition { &mut [][..] } else { &mut self.is_covered[first..][..columns.len()] };
                if slot.is_some() || covered.contains(&true) {
                    return fault("has more than one condition");
                }
                covered.fill(true);
                *slot = Some(condition);
                return Ok(());
            }
            _ if is_partition => return fault("is a part of the partition key, and takes only = and IN"),
            Operator::Greater => (FROM, Bound::Excluded(Box::new(condition))),
            Operator::GreaterOrEqual => (FROM, Bound::Included(Box::new(condition))),
            Operator::Less => (TO, Bound::Excluded(Box::new(condition))),
            Operator::LessOrEqual => (TO, Bound::Included(Box::new(condition))),
            Operator::NotEqual | Operator::NotIn => {
                self.excluded.push((first, condition));
                return Ok(());
            }
            _ => return fault("takes only =, !=, IN, NOT IN, <, <=, >, >= and BETWEEN here"),
        };
        match self.bounds[edge].replace(Edge { first, bound }) {
            None => Ok(()),
            Some(_) => fault("has more than one condition"),
        }
    }

    fn finish(self, table: &Table) -> Result<Keys, Refusal> {
        let partition = self.partition.into_iter().zip(table.partition_key()).map(|(condition, column)| {
            condition.ok_or_else(|| Reason::rule(&*column.name, "is a part of the partition key and needs a condition"))
        });
        let partition = partition.collect::<Result<_, _>>()?;
        let known = self.is_covered.iter().take_while(|is_covered| **is_covered).count();
        let gap =
            || Reason::rule(&*table.clustering_key()[known].name, "needs a condition too: it stands before others");
        if self.is_covered[known..].contains(&true) {
            return Err(gap().into());
        }
        let firsts = self.bounds.iter().flatten().map(|edge| edge.first);
        match firsts.chain(self.excluded.iter().map(|(first, _)| *first)).find(|first| *first != known) {
            Some(first) if first > known => return Err(gap().into()),
            Some(first) => {
                return Err(Reason::rule(&*table.clustering_key()[first].name, "has more than one condition").into());
            }
            None => {}
        }
        let [from, to] = self.bounds.map(|edge| edge.map_or(Bound::Unbounded, |edge| edge.bound));
        let excluded = self.excluded.into_iter().map(|(_, condition)| condition).collect();
        Ok(Keys { partition, clustering: self.clustering.into_iter().flatten().collect(), from, to, excluded })
    }
}
