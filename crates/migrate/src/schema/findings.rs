//! `kula migrate check`: what a copy of a keyspace would refuse, change or approximate. It only reads.

use super::{Keyspace, Table, existing, is_system, text};
use crate::{
    Cluster, MigrateError,
    rows::{Column, Reader},
};
use kula_values::{Native, Type};
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Kula lacks it.
    Refused,
    /// Applications must not change it during the copy.
    NeedsPause,
    /// Kula behaves differently.
    Differs,
    /// CQL does not show it, so the copy guesses.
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
}

/// Checks one keyspace, or all of users. With a `target`, its data centres and existing tables are checked too.
pub async fn check(
    source: &Cluster,
    target: Option<&Cluster>,
    keyspace: Option<&str>,
    datacentres: &BTreeMap<String, String>,
) -> Result<Vec<KeyspaceReport>, MigrateError> {
    let all = source.rows("SELECT keyspace_name FROM system_schema.keyspaces").await?;
    let of_users = all.iter().map(|row| text(row, "keyspace_name")).filter(|name| !is_system(name));
    let mut reports = Vec::new();
    for name in keyspace.map_or_else(|| Vec::from_iter(of_users), |name| vec![name]) {
        let keyspace = existing(source, name).await?;
        let mut findings = keyspace.findings(source);
        for table in &keyspace.tables {
            let reader = source.run(async |client| Reader::prepare(client, table.shape.clone()).await).await?;
            findings.extend(table.findings(&reader.shows_times));
        }
        if let Some(target) = target {
            findings
                .extend(keyspace.conflicts(target, datacentres).await?.into_iter().map(|why| (Severity::Refused, why)));
        }
        findings.sort();
        reports.push(KeyspaceReport {
            keyspace: name.into(),
            table_bytes: keyspace.tables.iter().map(|table| (table.name.clone(), table.bytes)).collect(),
            findings: findings.into_iter().map(|(severity, what)| Finding { severity, what }).collect(),
        });
    }
    Ok(reports)
}

impl Keyspace {
    fn findings(&self, source: &Cluster) -> Vec<(Severity, String)> {
        let refused = self.refused.iter().map(|(table, why)| format!("table {table}: {why}"));
        let left_out = self.left_out.iter().map(|what| format!("{what}: Kula has none, and the copy leaves it out"));
        let mut findings = Vec::from_iter(refused.chain(left_out).map(|what| (Severity::Refused, what)));
        if self
            .replication
            .as_object()
            .into_iter()
            .flatten()
            .any(|(_, factor)| factor.as_str().is_some_and(|it| it.contains('/')))
        {
            findings.push((Severity::Refused, "transient replicas: create the keyspace in Kula first".into()));
        }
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
            "CQL shows no row markers: each row exists as if it had been inserted with its oldest cell, and a row whose cells all have a TTL expires with them",
            "a row with only a key gets the timestamp 1, and the table's default TTL",
            "tombstones and the ids of list elements are not copied",
        ];
        findings.extend(hidden.map(|what| (Severity::Approximated, what.to_owned())));
        findings
    }

    async fn conflicts(
        &self,
        target: &Cluster,
        datacentres: &BTreeMap<String, String>,
    ) -> Result<Vec<String>, MigrateError> {
        let Some(there) = Keyspace::read(target, &self.name).await? else {
            return Ok(self.replication_in(&target.datacentres, datacentres).err().into_iter().collect());
        };
        let both = self.tables.iter().filter(|table| there.tables.iter().any(|it| it.name == table.name));
        Ok(both.filter_map(|table| table.counterpart(Some(&there)).err()).map(|error| error.to_string()).collect())
    }
}

impl Table {
    fn findings(&self, shows_times: &[bool]) -> Vec<(Severity, String)> {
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
        let guessed = "the source shows no timestamps and TTLs, so these take the row's oldest timestamp, and expire only by a default TTL";
        about(Severity::Approximated, hidden.map(|(column, _)| column).collect(), guessed);
        let only_key = shape.key.iter().filter(|_| shape.columns.iter().all(|column| column.is_static));
        about(Severity::Approximated, only_key.collect(), "all columns are in the key, so CQL shows no TTL of any row");
        let is_decimal = |ty: &Type| *ty == Native::Decimal.into();
        let decimals = shape.key[shape.partition_columns..].iter().filter(|column| is_decimal(&column.ty));
        let elements = shape
            .columns
            .iter()
            .filter(|column| matches!(&column.ty, Type::Set(key) | Type::Map(key, _) if is_decimal(key)));
        about(Severity::Differs, decimals.chain(elements).collect(), "a decimal such as 1.50 is returned as 1.5");
        if self.options["cdc"] == true {
            findings.push((Severity::Differs, format!("table {}: Kula writes no CDC log", self.name)));
        }
        for index in &self.indexes {
            let (name, class) = (text(index, "index_name"), text(&index["options"], "class_name"));
            if !class.is_empty()
                && !class.eq_ignore_ascii_case("sai")
                && !class.to_ascii_lowercase().ends_with("storageattachedindex")
            {
                findings.push((
                    Severity::Refused,
                    format!("index {name}: Kula has no {class}, and the copy leaves it out"),
                ));
            }
        }
        findings
    }
}
