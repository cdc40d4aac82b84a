//! `kula migrate check`: what would stop a copy of a keyspace, and what it would leave out, change or approximate. It only reads.

use super::{
    Choice, Keyspace, Table, existing, is_system,
    obstacles::{Obstacle, WayRound},
    text,
};
use crate::{
    Cluster, MigrateError, Roles,
    limits::{PAGE_ROWS_MAX, SAMPLED_RANGES, SAMPLED_ROWS},
    ranges::Range,
    rows::{Column, Reader},
    scan::Source,
};
use kula_values::Type;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// It stops the copy.
    Refused,
    /// Kula lacks it, and the copy goes on without it.
    LeftOut,
    /// Applications must not change it during the copy.
    NeedsPause,
    /// Kula behaves differently.
    Differs,
    /// CQL does not show it, and no option can say it.
    Approximated,
}

#[derive(Debug, Serialize)]
pub struct Finding {
    pub severity: Severity,
    pub what: String,
}

#[derive(Debug, Serialize)]
pub struct KeyspaceReport {
    pub keyspace: String,
    /// The source's estimate of one copy of each table. Cassandra counts only flushed data, every five minutes.
    pub table_bytes: BTreeMap<String, u64>,
    pub findings: Vec<Finding>,
    /// The options with which a copy takes all that it can; None if it can take no table.
    pub copy_with: Option<Choice>,
    /// The further options that this copy needs, each with its table. Only the user knows their TTLs.
    pub unstated_ttls: Vec<(&'static str, String)>,
    /// Whether the keyspace must be created in the target before that copy.
    pub needs_keyspace: bool,
}

/// Checks one keyspace, or all of users. With a `target`, its data centres and existing tables are checked too.
pub async fn check(
    source: &Cluster,
    target: Option<&Cluster>,
    keyspace: Option<&str>,
    datacentres: &BTreeMap<String, String>,
) -> Result<Vec<KeyspaceReport>, MigrateError> {
    check_choice(source, target, keyspace, datacentres, &Choice::default()).await
}

/// As `check`, for a copy with these options. That copy begins if no finding is `Severity::Refused`.
pub async fn check_choice(
    source: &Cluster,
    target: Option<&Cluster>,
    keyspace: Option<&str>,
    datacentres: &BTreeMap<String, String>,
    choice: &Choice,
) -> Result<Vec<KeyspaceReport>, MigrateError> {
    let all = source.rows("SELECT keyspace_name FROM system_schema.keyspaces").await?;
    let of_users = all.iter().map(|row| text(row, "keyspace_name")).filter(|name| !is_system(name));
    // A role that may not read the roles cannot copy them either.
    let open_access = Roles::read(source).await.ok().and_then(|roles| roles.open_access());
    let mut reports = Vec::new();
    for name in keyspace.map_or_else(|| Vec::from_iter(of_users), |name| vec![name]) {
        let mut keyspace = existing(source, name).await?;
        let (mut obstacles, mut findings) = (keyspace.choose(choice), keyspace.findings(source));
        obstacles.extend(keyspace.masks_in_force(source).await);
        findings.extend(open_access.iter().map(|what| (Severity::Differs, what.clone())));
        for table in &keyspace.tables {
            match table.try_read(source).await {
                Ok((reader, unstated)) => {
                    findings.extend(table.findings(&reader));
                    obstacles.extend(unstated.into_iter().map(|option| table.of_ttl(option)));
                }
                Err(error @ MigrateError::Refused { .. }) => {
                    obstacles.push(Obstacle::of_table(&table.name, &error.to_string()));
                }
                Err(error) => return Err(error),
            }
        }
        if let Some(target) = target {
            let there = Keyspace::read(target, name).await?;
            obstacles.extend(keyspace.conflicts(there.as_ref(), &target.datacentres, datacentres));
        }
        findings.extend(obstacles.iter().map(|obstacle| (Severity::Refused, obstacle.why.clone())));
        findings.sort();
        let unstated = |obstacle: &Obstacle| match &obstacle.way_round {
            WayRound::Ttl(option, table) => Some((*option, table.clone())),
            _ => None,
        };
        reports.push(KeyspaceReport {
            keyspace: name.into(),
            table_bytes: keyspace.tables.iter().map(|table| (table.name.clone(), table.bytes)).collect(),
            findings: findings.into_iter().map(|(severity, what)| Finding { severity, what }).collect(),
            copy_with: keyspace.choice_round(&obstacles, choice),
            unstated_ttls: obstacles.iter().filter_map(unstated).collect(),
            needs_keyspace: obstacles.iter().any(|obstacle| obstacle.way_round == WayRound::CreateKeyspace),
        });
    }
    Ok(reports)
}

impl Keyspace {
    /// The choice that avoids the obstacles.
    fn choice_round(&self, obstacles: &[Obstacle], given: &Choice) -> Option<Choice> {
        let takes = |way_round: WayRound| obstacles.iter().any(|obstacle| obstacle.way_round == way_round);
        let mut tables = given.tables.clone();
        if obstacles.iter().any(|obstacle| matches!(obstacle.way_round, WayRound::Without(_))) {
            tables = self.tables.iter().map(|table| table.name.clone()).collect();
            tables.retain(|name| !takes(WayRound::Without(name.clone())));
            tables.first()?;
        }
        let choice = Choice { tables, is_unmasked: given.is_unmasked || takes(WayRound::Unmasked), ..given.clone() };
        (!takes(WayRound::None)).then_some(choice)
    }

    fn findings(&self, source: &Cluster) -> Vec<(Severity, String)> {
        let left_out = self.left_out.iter().map(|what| (Severity::LeftOut, format!("{what}: Kula has none")));
        let mut findings = Vec::from_iter(left_out);
        if text(&self.replication, "class").ends_with("SimpleStrategy") && source.datacentres.len() > 1 {
            findings.push((Severity::Differs, "SimpleStrategy keeps its replicas in each data centre".into()));
        }
        if source.partitioner != crate::ranges::Partitioner::Murmur3 {
            findings.push((
                Severity::Differs,
                "the partitioner is not Murmur3, so tokens and the order of scans may change".into(),
            ));
        }
        let hidden = [
            "Cassandra does not show whether a row was inserted or only updated; the copy inserts it, so it stays when its last column is set to null",
            "one stated TTL holds for all rows of a table whose TTL is hidden, or `cells`, that of each row's own cells",
            "tombstones and the ids of list elements are not copied",
        ];
        findings.extend(hidden.map(|what| (Severity::Approximated, what.to_owned())));
        findings
    }
}

impl Table {
    /// The table's reader, and the unstated TTLs in a sample of its rows. That also shows whether the role may read it.
    async fn try_read(&self, source: &Cluster) -> Result<(Reader, BTreeSet<&'static str>), MigrateError> {
        let reader = source.run(async |client| Reader::prepare(client, self.shape.clone()).await).await?;
        let mut found = BTreeSet::new();
        for part in self.parts() {
            let rows = Source::new(source, &reader, &part, PAGE_ROWS_MAX);
            rows.probe().await?;
            for index in 0..SAMPLED_RANGES {
                let (mut scan, mut read) = (rows.scan(Range { index, count: SAMPLED_RANGES }, None), 0);
                while read < SAMPLED_ROWS
                    && let Some(page) = scan.next().await?
                {
                    read += page.received.max(1);
                    found.extend(page.rows.iter().flat_map(|(_, row)| row.unstated(&self.shape)));
                }
            }
        }
        Ok((reader, found))
    }

    fn of_ttl(&self, option: &'static str) -> Obstacle {
        let why = format!(
            "table {} has rows with a TTL that CQL hides, and needs {option}; for TTL put in the one with which the application inserts them, none, or cells if each row has that of its cells",
            self.name
        );
        Obstacle { why, way_round: WayRound::Ttl(option, self.name.clone()) }
    }

    fn findings(&self, Reader { shows_times, .. }: &Reader) -> Vec<(Severity, String)> {
        let (shape, mut findings) = (&self.shape, Vec::new());
        let mut about = |severity, columns: Vec<&Column>, what: &str| {
            let names = Vec::from_iter(columns.iter().map(|column| column.name.as_str())).join(", ");
            findings
                .extend((!columns.is_empty()).then(|| (severity, format!("table {} ({names}): {what}", self.name))));
        };
        let columns = |test: fn(&Type) -> bool| Vec::from_iter(shape.columns.iter().filter(|column| test(&column.ty)));
        about(Severity::NeedsPause, columns(Type::is_counter), "counters must not change while they are copied");
        about(
            Severity::NeedsPause,
            columns(|ty| matches!(ty, Type::List(_))),
            "lists may only be assigned whole while they are copied",
        );
        let hidden =
            shape.columns.iter().zip(shows_times).filter(|(column, shows)| !**shows && !column.ty.is_counter());
        let guessed = "the source shows no timestamps and TTLs, so these take the row's oldest timestamp, and the TTL of --collection-ttl";
        about(Severity::Approximated, hidden.map(|(column, _)| column).collect(), guessed);
        if self.is_compact && shape.key.len() > shape.partition_columns + 1 {
            let what = "it has COMPACT STORAGE, and an INSERT needs the whole key in Kula";
            findings.push((Severity::Differs, format!("table {}: {what}", self.name)));
            let what =
                "rows that lack their last clustering values, if it has any; the copy names them and exits with 1";
            findings.push((Severity::LeftOut, format!("table {}: {what}", self.name)));
        }
        if self.is_compact && shape.key.len() == shape.partition_columns {
            let what =
                "cells that Thrift wrote under names which the table does not declare, if it has any; CQL hides them";
            findings.push((Severity::LeftOut, format!("table {}: {what}", self.name)));
        }
        if self.options["cdc"] == true {
            findings.push((
                Severity::Differs,
                format!("table {}: its changes come from `kula changes`, not from cdc_raw", self.name),
            ));
        }
        for index in &self.indexes {
            let (name, class) = (text(index, "index_name"), text(&index["options"], "class_name"));
            if !class.is_empty()
                && !class.eq_ignore_ascii_case("sai")
                && !class.to_ascii_lowercase().ends_with("storageattachedindex")
            {
                findings.push((Severity::LeftOut, format!("index {name}: Kula has no {class}")));
            }
        }
        findings
    }
}
