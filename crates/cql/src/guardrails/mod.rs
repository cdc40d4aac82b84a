//! The settings `guardrails.*`, and the statements that break them (`docs/operate/guardrails.md`). Pure.

mod partitions;

pub use partitions::{DeniedPartition, PartitionRate};

use crate::{limits::TOMBSTONES_WARNED_ABOVE, protocol::Consistency};
use kula_coordinator::{CellChange, RowAction, RowChange};
use kula_resources::PartitionLimit;
use kula_schema::Table;
use kula_types::{ColumnId, Timestamp, Token, span};
use kula_values::Type;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, ops::RangeBounds, time::Duration};

/// The fields have Cassandra's names where it has the guardrail. A threshold of 0 is off.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Guardrails {
    pub allow_filtering_enabled: bool,
    pub allow_filtering_warned: bool,
    pub drop_truncate_table_enabled: bool,
    pub drop_truncate_table_warned: bool,
    pub drop_keyspace_enabled: bool,
    pub drop_keyspace_warned: bool,
    #[serde(deserialize_with = "count")]
    pub partition_keys_in_select_warn_threshold: u64,
    #[serde(deserialize_with = "count")]
    pub partition_keys_in_select_fail_threshold: u64,
    #[serde(deserialize_with = "count")]
    pub in_select_cartesian_product_warn_threshold: u64,
    #[serde(deserialize_with = "count")]
    pub in_select_cartesian_product_fail_threshold: u64,
    #[serde(deserialize_with = "count")]
    pub page_size_warn_threshold: u64,
    #[serde(deserialize_with = "count")]
    pub page_size_fail_threshold: u64,
    #[serde(deserialize_with = "count")]
    pub items_per_collection_warn_threshold: u64,
    #[serde(deserialize_with = "count")]
    pub items_per_collection_fail_threshold: u64,
    #[serde(deserialize_with = "kula_types::size::deserialize")]
    pub collection_size_warn_threshold: u64,
    #[serde(deserialize_with = "kula_types::size::deserialize")]
    pub collection_size_fail_threshold: u64,
    #[serde(deserialize_with = "count")]
    pub tombstone_warn_threshold: u64,
    #[serde(deserialize_with = "count")]
    pub tombstone_failure_threshold: u64,
    pub read_consistency_levels_warned: Vec<Level>,
    pub read_consistency_levels_disallowed: Vec<Level>,
    pub write_consistency_levels_warned: Vec<Level>,
    pub write_consistency_levels_disallowed: Vec<Level>,
    #[serde(with = "kula_types::span::or_off")]
    pub maximum_timestamp_warn_threshold: Option<Duration>,
    #[serde(with = "kula_types::span::or_off")]
    pub maximum_timestamp_fail_threshold: Option<Duration>,
    #[serde(with = "kula_types::span::or_off")]
    pub minimum_timestamp_warn_threshold: Option<Duration>,
    #[serde(with = "kula_types::span::or_off")]
    pub minimum_timestamp_fail_threshold: Option<Duration>,
    pub partition_denylist: Vec<DeniedPartition>,
    pub partition_rate_limits: Vec<PartitionRate>,
}

/// Invariant: the defaults object to nothing but tombstones, so statements skip the other checks while the defaults hold.
impl Default for Guardrails {
    fn default() -> Self {
        Guardrails {
            allow_filtering_enabled: true,
            allow_filtering_warned: false,
            drop_truncate_table_enabled: true,
            drop_truncate_table_warned: false,
            drop_keyspace_enabled: true,
            drop_keyspace_warned: false,
            partition_keys_in_select_warn_threshold: 0,
            partition_keys_in_select_fail_threshold: 0,
            in_select_cartesian_product_warn_threshold: 0,
            in_select_cartesian_product_fail_threshold: 0,
            page_size_warn_threshold: 0,
            page_size_fail_threshold: 0,
            items_per_collection_warn_threshold: 0,
            items_per_collection_fail_threshold: 0,
            collection_size_warn_threshold: 0,
            collection_size_fail_threshold: 0,
            tombstone_warn_threshold: TOMBSTONES_WARNED_ABOVE as u64,
            tombstone_failure_threshold: 0,
            read_consistency_levels_warned: Vec::new(),
            read_consistency_levels_disallowed: Vec::new(),
            write_consistency_levels_warned: Vec::new(),
            write_consistency_levels_disallowed: Vec::new(),
            maximum_timestamp_warn_threshold: None,
            maximum_timestamp_fail_threshold: None,
            minimum_timestamp_warn_threshold: None,
            minimum_timestamp_fail_threshold: None,
            partition_denylist: Vec::new(),
            partition_rate_limits: Vec::new(),
        }
    }
}

/// Cassandra turns a threshold off with -1.
fn count<'de, D: serde::Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    match i64::deserialize(from)? {
        count @ -1.. => Ok(count.max(0).unsigned_abs()),
        _ => Err(serde::de::Error::custom("expected a number, or 0 or -1 for no threshold")),
    }
}

/// A consistency level in a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Level(Consistency);

impl From<Level> for String {
    fn from(level: Level) -> String {
        level.0.name().into()
    }
}

impl TryFrom<String> for Level {
    type Error = String;

    fn try_from(text: String) -> Result<Level, String> {
        let known = Consistency::ALL.into_iter().find(|level| level.name().eq_ignore_ascii_case(&text));
        known
            .map(Level)
            .ok_or_else(|| format!("expected some of {}", Consistency::ALL.map(Consistency::name).join(", ")))
    }
}

/// The part of a statement that a guardrail objects to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Breach {
    /// The setting, without `guardrails.`.
    pub setting: &'static str,
    pub is_refusal: bool,
    /// The facts, which hold no value of a row.
    pub what: String,
}

impl fmt::Display for Breach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.is_refusal { "refuses" } else { "warns of" };
        write!(f, "guardrails.{} {verb} {}", self.setting, self.what)
    }
}

/// The size of one request for a page.
#[derive(Clone, Copy, Debug)]
pub struct PageExtent {
    pub partitions: usize,
    pub slices: usize,
    /// The client's page size; 0 if the result is not paged, or its `LIMIT` fits one page.
    pub page_size: usize,
}

/// A setting's name and value.
type Setting<T> = (&'static str, T);

macro_rules! settings {
    ($of:expr, $refusing:ident, $warning:ident) => {
        [(stringify!($refusing), &$of.$refusing), (stringify!($warning), &$of.$warning)]
    };
}

/// The breach of the first of the two settings that `objects`.
fn breach<T>(settings: [Setting<&T>; 2], objects: impl Fn(&T) -> Option<String>) -> Option<Breach> {
    let mut settings = settings.into_iter().zip([true, false]);
    settings.find_map(|((setting, value), is_refusal)| Some(Breach { setting, is_refusal, what: objects(value)? }))
}

fn switched([(enabled, is_enabled), warned]: [Setting<&bool>; 2], what: &str) -> Option<Breach> {
    breach([(enabled, &!is_enabled), warned], |objects| objects.then(|| what.into()))
}

fn counted(settings: [Setting<&u64>; 2], count: usize, what: &dyn fmt::Display) -> Option<Breach> {
    breach(settings, |max| (*max > 0 && count as u64 > *max).then(|| format!("{count} {what}, which is above {max}")))
}

/// The first refusal, or else the first warning.
pub(crate) fn worst(breaches: impl IntoIterator<Item = Option<Breach>>) -> Option<Breach> {
    breaches.into_iter().flatten().min_by_key(|breach| !breach.is_refusal)
}

impl Guardrails {
    /// The limits of partitions, which hold for all front ends.
    pub fn partition_limits(&self) -> Vec<PartitionLimit> {
        let rates = self.partition_rate_limits.iter().map(|it| &it.0);
        self.partition_denylist.iter().map(|it| &it.0).chain(rates).cloned().collect()
    }

    pub fn of_filtering(&self) -> Option<Breach> {
        switched(settings!(self, allow_filtering_enabled, allow_filtering_warned), "ALLOW FILTERING")
    }

    pub fn of_emptied_table(&self) -> Option<Breach> {
        switched(settings!(self, drop_truncate_table_enabled, drop_truncate_table_warned), "DROP TABLE and TRUNCATE")
    }

    pub fn of_dropped_keyspace(&self) -> Option<Breach> {
        switched(settings!(self, drop_keyspace_enabled, drop_keyspace_warned), "DROP KEYSPACE")
    }

    pub fn of_level(&self, level: Consistency, is_write: bool) -> Option<Breach> {
        let (settings, what) = match is_write {
            true => (settings!(self, write_consistency_levels_disallowed, write_consistency_levels_warned), "write"),
            false => (settings!(self, read_consistency_levels_disallowed, read_consistency_levels_warned), "read"),
        };
        breach(settings, |levels| levels.contains(&Level(level)).then(|| format!("a {what} at {}", level.name())))
    }

    pub fn of_page(&self, PageExtent { partitions, slices, page_size }: PageExtent) -> Option<Breach> {
        let keys = settings!(self, partition_keys_in_select_fail_threshold, partition_keys_in_select_warn_threshold);
        let page = settings!(self, page_size_fail_threshold, page_size_warn_threshold);
        worst([
            counted(keys, partitions, &"partitions in one SELECT"),
            self.of_combinations(|| partitions.max(slices)),
            counted(page, page_size, &"rows in a page"),
        ])
    }

    /// `count` gives the combinations of a statement's partition key or of its clustering key, whichever has more.
    pub fn of_combinations(&self, count: impl FnOnce() -> usize) -> Option<Breach> {
        let product =
            settings!(self, in_select_cartesian_product_fail_threshold, in_select_cartesian_product_warn_threshold);
        product.iter().find(|(_, max)| **max > 0)?;
        counted(product, count(), &"combinations of the values of IN")
    }

    /// The first blocked partition of a table among these tokens.
    pub fn blocked_among(&self, table: &Table, tokens: impl RangeBounds<Token>) -> Option<&PartitionLimit> {
        let mut blocked = self.partition_denylist.iter().map(|it| &it.0).filter(|it| tokens.contains(&it.token));
        blocked.find(|it| it.keyspace == table.keyspace.as_str() && it.table == table.name.as_str())
    }

    /// The page's own warning stands for `tombstone_warn_threshold`.
    pub fn of_tombstones(&self, count: usize) -> Option<Breach> {
        counted(
            [("tombstone_failure_threshold", &self.tombstone_failure_threshold), ("", &0)],
            count,
            &"tombstones in one page",
        )
    }

    /// Whether `of_changes` can find anything.
    pub fn concern_changes(&self) -> bool {
        self.concern_collections()
            || self.maximum_timestamp_warn_threshold.or(self.maximum_timestamp_fail_threshold).is_some()
            || self.minimum_timestamp_warn_threshold.or(self.minimum_timestamp_fail_threshold).is_some()
    }

    /// Whether `of_cells` can find anything.
    pub fn concern_collections(&self) -> bool {
        let items = self.items_per_collection_warn_threshold | self.items_per_collection_fail_threshold;
        items | self.collection_size_warn_threshold | self.collection_size_fail_threshold > 0
    }

    /// `date` is the timestamp of the changes that have none of their own.
    pub fn of_changes(
        &self,
        table: &Table,
        changes: &[RowChange],
        date: Option<Timestamp>,
        now: Timestamp,
    ) -> Option<Breach> {
        let of_times = changes.iter().map(|change| self.of_timestamp(change.timestamp.or(date)?, now));
        worst(of_times.chain([self.of_cells(table, changes)]))
    }

    /// As `of_changes`, without the timestamps.
    pub fn of_cells(&self, table: &Table, changes: &[RowChange]) -> Option<Breach> {
        let of_cells = changes.iter().filter(|_| self.concern_collections()).map(|change| match &change.action {
            RowAction::Insert { cells, .. } | RowAction::Update { cells, .. } | RowAction::UpdateStatics { cells } => {
                self.of_collections(table, cells)
            }
            RowAction::DeleteRow { .. } | RowAction::DeleteRange { .. } | RowAction::DeletePartition => None,
        });
        worst(of_cells)
    }

    fn of_timestamp(&self, given: Timestamp, now: Timestamp) -> Option<Breach> {
        let (settings, side) = match given > now {
            true => (settings!(self, maximum_timestamp_fail_threshold, maximum_timestamp_warn_threshold), "after"),
            false => (settings!(self, minimum_timestamp_fail_threshold, minimum_timestamp_warn_threshold), "before"),
        };
        let off = Duration::from_micros(given.micros().abs_diff(now.micros()));
        let what = |max| format!("the timestamp {}, which is more than {} {side} now", given.micros(), span::text(max));
        breach(settings, |max| max.filter(|max| off > *max).map(what))
    }

    fn of_collections(&self, table: &Table, cells: &[CellChange]) -> Option<Breach> {
        // The elements and bytes of each column. The value of a frozen collection begins with the number of its elements.
        let mut sizes = BTreeMap::<ColumnId, (usize, usize)>::new();
        for cell in cells {
            let CellChange::Put { id, value } = cell else { continue };
            let frozen =
                value.first_chunk().filter(|_| id.path.is_empty()).map(|count| u32::from_be_bytes(*count) as usize);
            let (items, bytes) = sizes.entry(id.column).or_default();
            (*items, *bytes) = (*items + frozen.unwrap_or(1), *bytes + id.path.len() + value.len());
        }
        let collections =
            table.columns.iter().filter(|it| matches!(it.ty.thawed(), Type::List(_) | Type::Set(_) | Type::Map(..)));
        worst(collections.map(|column| {
            let ((items, bytes), name) = (*sizes.get(&column.id)?, &column.name);
            let of_items = settings!(self, items_per_collection_fail_threshold, items_per_collection_warn_threshold);
            let of_bytes = settings!(self, collection_size_fail_threshold, collection_size_warn_threshold);
            worst([
                counted(of_items, items, &format_args!("elements in the column {name}")),
                counted(of_bytes, bytes, &format_args!("bytes in the column {name}")),
            ])
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(breach: Option<Breach>) -> Option<(&'static str, bool)> {
        breach.map(|breach| (breach.setting, breach.is_refusal))
    }

    #[test]
    fn a_threshold_lets_its_own_value_pass_and_a_refusal_goes_before_any_warning() {
        let (partition_keys_in_select_warn_threshold, page_size_warn_threshold, page_size_fail_threshold) = (2, 10, 20);
        let guardrails = Guardrails {
            partition_keys_in_select_warn_threshold,
            page_size_warn_threshold,
            page_size_fail_threshold,
            ..Guardrails::default()
        };
        let of = |partitions, page_size| outcome(guardrails.of_page(PageExtent { partitions, slices: 999, page_size }));
        assert_eq!(of(2, 10), None);
        assert_eq!(of(2, 20), Some(("page_size_warn_threshold", false)));
        assert_eq!(of(3, 21), Some(("page_size_fail_threshold", true)));
    }

    #[test]
    fn the_defaults_object_to_nothing_that_statements_skip() {
        let it = Guardrails::default();
        let page = it.of_page(PageExtent { partitions: usize::MAX, slices: usize::MAX, page_size: usize::MAX });
        let levels = Consistency::ALL.into_iter().flat_map(|level| [true, false].map(|kind| it.of_level(level, kind)));
        let others = [page, it.of_filtering(), it.of_emptied_table(), it.of_dropped_keyspace()];
        assert_eq!((worst(levels.chain(others)), it.concern_changes()), (None, false));
    }

    #[test]
    fn each_side_of_now_has_its_own_thresholds() {
        let minute = Some(Duration::from_secs(60));
        let guardrails = Guardrails {
            maximum_timestamp_fail_threshold: minute,
            minimum_timestamp_warn_threshold: minute,
            ..Guardrails::default()
        };
        let at = |micros| Timestamp::from_micros(micros).unwrap();
        let of = |given| outcome(guardrails.of_timestamp(given, at(0)));
        assert_eq!([of(at(60_000_000)), of(at(-60_000_000))], [None; 2]);
        assert_eq!(of(Timestamp::MAX), Some(("maximum_timestamp_fail_threshold", true)));
        assert_eq!(of(Timestamp::MIN), Some(("minimum_timestamp_warn_threshold", false)));
    }
}
