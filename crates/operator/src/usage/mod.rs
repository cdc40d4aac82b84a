//! The use of tables, keys and statements (`docs/operate/hot-partitions.md`): each node's figures, and the cluster's sum.

mod figures;
mod metrics;
mod view;

pub use view::{
    KeyView, LocalTable, NodeTableView, RequestsView, StatementView, TableDetails, TableUsageView, TombstonesView,
    UsageReport, UsageView,
};

use crate::{
    Operator, OperatorError,
    findings::{KEY_CHARS_MAX, key_text},
    limits,
};
use figures::{Figures, Load, TableFigures};
use futures::future::{BoxFuture, OptionFuture, join, join_all, join3};
use kula_actor::Reply;
use kula_clock::Clock;
use kula_placement::Ring;
use kula_schema::Table;
use kula_storage::{GetFootprints, engine::TableFootprint};
use kula_types::{Mono, PartitionKey, TableId};
use kula_usage::{Access, HotKey, Recent, TableMeter, Timings};
use kula_values::key::partition_key_values;
use kula_wire::verbs::status::AskUsage;
use std::{
    collections::BTreeMap,
    sync::{Arc, PoisonError},
};

/// The registry's metrics whose label `table` is `KEYSPACE.TABLE`.
const METRICS_BY_TABLE: [&str; 5] = [
    "kula_lost_writes",
    "kula_paxos_contentions",
    "kula_paxos_phases",
    "kula_paxos_requests",
    "kula_staleness_seconds",
];

type Footprints = BTreeMap<TableId, TableFootprint>;

/// The last answer of each shard.
#[derive(Default)]
pub(crate) struct KnownFootprints {
    asked: Option<Mono>,
    of_shards: BTreeMap<usize, Footprints>,
}

impl Operator {
    /// The sum over the members, for all tables or for `keyspace.table`. Keys are shown where `may_read` allows it.
    pub async fn usage_report(
        &self,
        table: Option<&str>,
        may_read: impl Fn(&str, &str) -> bool,
    ) -> Result<UsageReport, OperatorError> {
        let ask = AskUsage { table: table.map(|name| self.table_id(name)).transpose()? };
        let load = OptionFuture::from(table.is_none().then(|| self.load_report()));
        let (mut sum, others, load) =
            join3(self.own_usage(ask), self.ask_members(&ask, limits::USAGE_TIMEOUT), load).await;
        let (mut silent, mut nodes) = (Vec::new(), Vec::new());
        let part_of = |name: String, figures: &Figures| ask.table.map(|_| NodeTableView::of(name, figures));
        nodes.extend(part_of(self.node_name().into(), &sum));
        for (node, answer) in others {
            match answer.ok().and_then(|json| serde_json::from_slice(&json.0).ok()) {
                Some(theirs) => {
                    nodes.extend(part_of(self.name_of(node), &theirs));
                    sum.add(theirs);
                }
                None => silent.push(self.name_of(node)),
            }
        }
        let details = ask.table.map(|_| TableDetails::of(&sum, nodes));
        let tokens = BTreeMap::from_iter(sum.tables.values_mut().flat_map(|it| std::mem::take(&mut it.tokens)));
        let mut report = UsageReport { details, load, ..UsageReport::of(sum, silent, may_read) };
        if let (Some(details), [table]) = (&mut report.details, &report.usage.tables[..]) {
            // A token gives its key away to a role that can guess, so only the keys that are shown get one.
            let keys = table.hottest.iter().map(|it| &it.key).chain(table.largest.iter().map(|it| &it.key)).flatten();
            details.tokens = keys.filter_map(|key| Some((key.clone(), tokens.get(key)?.to_string()))).collect();
        }
        Ok(report)
    }

    /// This node's figures of every table, without keys.
    pub async fn local_tables(&self) -> Vec<LocalTable> {
        self.local_tables_with(&self.footprints().await)
    }

    fn local_tables_with(&self, footprints: &Footprints) -> Vec<LocalTable> {
        let (parts, none) = (self.parts(), TableFootprint::default());
        let (schema, now) = (parts.schema.load(), parts.clock.mono());
        let mut tables = Vec::new();
        for (keyspace, _) in schema.keyspaces() {
            for (name, table) in schema.tables_of(keyspace) {
                let meter = parts.registry.usage().tables.get(table.id).unwrap_or_default();
                let figures = of_table(table, &meter, footprints.get(&table.id).unwrap_or(&none), None, now);
                let tombstones = meter.recent_tombstones(now);
                tables.push(LocalTable {
                    keyspace: keyspace.into(),
                    name: name.into(),
                    usage: TableUsageView::of(name, &figures, false),
                    read_count: figures.reads.all,
                    write_count: figures.writes.all,
                    pages: tombstones.count(),
                    tombstones: [50, 99, 100].map(|percent| tombstones.percentile_us(percent).unwrap_or(0)),
                });
            }
        }
        tables
    }

    /// As `metrics`, with those of tables.
    pub async fn metrics_with_tables(&self) -> String {
        let figures = self.own_usage(AskUsage { table: None }).await;
        metrics::inserted(&self.metrics(), &figures.tables)
    }

    /// Removes the meters and the metrics of dropped tables.
    pub(crate) fn forget_dropped_tables(&self) {
        // The schema is loaded under the locks of the meters, so it has every table that has got one.
        let (registry, schema) = (&self.parts().registry, &self.parts().schema);
        registry.usage().tables.retain(|table| schema.load().table(table).is_some());
        let exists = |name: &str| {
            name.split_once('.').is_some_and(|(keyspace, table)| schema.load().resolve(keyspace, table).is_ok())
        };
        METRICS_BY_TABLE.iter().for_each(|metric| registry.retain_series(metric, "table", exists));
    }

    pub(crate) async fn own_usage(&self, ask: AskUsage) -> Figures {
        let (footprints, index_bytes) = join(self.footprints(), self.index_bytes(ask.table)).await;
        let parts = self.parts();
        let (schema, now, usage) = (parts.schema.load(), parts.clock.mono(), parts.registry.usage());
        let (mut figures, tombstones) =
            (Figures { index_bytes, ..Figures::default() }, usage.statements.recent_tombstones(now));
        let ring = ask.table.map(|_| parts.ring.load());
        for table in schema.tables().filter(|table| ask.table.is_none_or(|id| id == table.id)) {
            let (meter, held) = (usage.tables.get(table.id), footprints.get(&table.id));
            if meter.is_some() || held.is_some() || ask.table.is_some() {
                let mut of_table = of_table(
                    table,
                    &meter.unwrap_or_default(),
                    held.unwrap_or(&TableFootprint::default()),
                    ring.as_deref(),
                    now,
                );
                let statements = tombstones.iter().filter(|((id, _), _)| *id == table.id);
                of_table.tombstones.extend(statements.map(|((_, text), count)| (text.to_string(), *count)));
                figures.tables.insert(format!("{}.{}", table.keyspace, table.name), of_table);
            }
        }
        let loads = |Recent { summary, span }: Recent<BTreeMap<Arc<str>, Timings>>| {
            summary.into_iter().map(|(text, it)| (text.to_string(), Load::of(it, span))).collect()
        };
        match ask.table {
            None => figures.statements = loads(usage.statements.recent(now)),
            Some(table) => figures.table_statements = Some(loads(usage.statements.recent_on(table, now))),
        }
        figures
    }

    async fn index_bytes(&self, table: Option<TableId>) -> Option<u64> {
        let table = table?;
        let sizes = tokio::time::timeout(limits::PART_TIMEOUT_OF_A_VIEW, self.table_sizes()).await.ok()?.ok()?;
        Some(sizes.get(&table).map_or(0, |size| size.indexes.values().map(|index| index.disk_bytes).sum()))
    }

    /// The sum over the shards. One that does not answer in time counts with its last answer.
    fn footprints(&self) -> BoxFuture<'_, Footprints> {
        // The box keeps this code out of the optimised callers (ADR 0025).
        Box::pin(self.gather_footprints())
    }

    async fn gather_footprints(&self) -> Footprints {
        let (known, now) = (|| self.footprints.lock().unwrap_or_else(PoisonError::into_inner), self.clock().mono());
        if known().asked.is_none_or(|asked| now.since(asked) >= limits::FOOTPRINTS_KEPT) {
            let asked = self.parts().storage.shards.iter().enumerate().map(|(index, shard)| async move {
                let (reply, answer) = Reply::pair();
                shard.tell(GetFootprints { reply }).ok()?;
                Some((index, tokio::time::timeout(limits::PART_TIMEOUT_OF_A_VIEW, answer).await.ok()?.ok()?))
            });
            let answers = join_all(asked).await;
            known().of_shards.extend(answers.into_iter().flatten());
            known().asked = Some(now);
        }
        let mut all = Footprints::new();
        for (table, of_shard) in known().of_shards.values().flatten() {
            let sum = all.entry(*table).or_default();
            sum.footprint.add(&of_shard.footprint);
            sum.large.extend(of_shard.large.clone());
        }
        all
    }
}

/// With a `ring`, the figures have the tokens of their keys.
fn of_table(table: &Table, meter: &TableMeter, held: &TableFootprint, ring: Option<&Ring>, now: Mono) -> TableFigures {
    let mut tokens = BTreeMap::new();
    // Figures are added up by a key's text, so one that is cut short needs the hash.
    let mut named = |key: &PartitionKey, bytes: usize, hash: u64| {
        let values =
            partition_key_values(table.partition_key.len(), key).ok().filter(|_| key.as_bytes().len() == bytes);
        let token = ring.filter(|_| values.is_some()).map(|ring| ring.token(key).0);
        let text = match values.map(|values| key_text(table, &values)) {
            Some(text) if text.chars().count() < KEY_CHARS_MAX => text,
            cut => format!("{}… (hash {hash:016x})", cut.unwrap_or_else(|| format!("a key of {bytes} bytes"))),
        };
        tokens.extend(token.map(|token| (text.clone(), token)));
        text
    };
    let mut submitted = 0.0;
    let mut hot = BTreeMap::<String, f64>::new();
    let [reads, writes] = [Access::Read, Access::Write].map(|access| {
        let recent = meter.recent(access, now);
        submitted += recent.summary.submitted as f64 / recent.span.as_secs_f64();
        for key in recent.summary.keys.iter() {
            *hot.entry(named(&PartitionKey::copy_from(&key.start), key.bytes, key.hash)).or_default() +=
                key.requests as f64 / recent.span.as_secs_f64();
        }
        Load { all: meter.count(access), ..Load::of(recent.summary.timings, recent.span) }
    });
    let mut large = Vec::from_iter(&held.large);
    large.sort_by_key(|(_, bytes)| std::cmp::Reverse(**bytes));
    let large = large
        .into_iter()
        .take(limits::USAGE_KEYS_MAX)
        .map(|(key, bytes)| (named(key, key.as_bytes().len(), HotKey::hash_of(key.as_bytes())), *bytes));
    TableFigures {
        reads,
        writes,
        submitted,
        costs: meter.recent_costs(now),
        footprint: held.footprint,
        hot,
        large: large.collect(),
        tokens,
        tombstones: BTreeMap::new(),
    }
}
