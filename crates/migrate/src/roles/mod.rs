//! Copies roles with their password hashes, memberships and grants (`docs/start/from-cassandra.md`).
//!
//! No role gets more access than it has in the source, and none loses its login in silence.
//! Each statement can be repeated, so a second run adds what is new.

mod plan;
mod rights;

use crate::{Cluster, MigrateError};
use kula_cql_protocol::client::Client;
use kula_types::Secret;
pub use plan::RoleChoice;
use plan::{Part, Source, Step, Target};
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeSet;

/// The roles of a source. They hold hashes, so no trait shows them.
pub struct Roles(Source);

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct RolesOutcome {
    /// The roles that this run has created, and those that the target had, which keep their password and login.
    pub created: u64,
    pub existing: u64,
    pub memberships: u64,
    pub grants: u64,
    /// The roles that cannot log in as they do in the source, and the grants that are left out, each with its reason.
    pub differences: Vec<String>,
    /// The parts that the target has refused, each with its error.
    pub refused: Vec<String>,
    /// The causes for which no role was changed, each with the option or the statements that decide it.
    pub undecided: Vec<String>,
    /// The statements that give roles the access which they have in a source without an authorizer.
    pub missing_grants: Vec<String>,
}

impl Roles {
    pub async fn read(source: &Cluster) -> Result<Roles, MigrateError> {
        let tables = names(source, "system_schema.tables", "table_name").await?;
        // ScyllaDB 6 has moved these tables, and an upgraded cluster still has outdated ones in the old place.
        let keyspace = if tables.contains("system/role_permissions") { "system" } else { "system_auth" };
        let read = async |table: &str| source.replicated_rows(&format!("SELECT * FROM {keyspace}.{table}")).await;
        let if_any = async |table: &str| match tables.contains(&format!("{keyspace}/{table}")) {
            true => read(table).await,
            false => Ok(Vec::new()),
        };
        let roles = read("roles").await?;
        let refusal = async |client: &Client| Ok(client.query("LIST ALL PERMISSIONS", &source.options()).await.err());
        let is_open = source.run(refusal).await?.is_some_and(|error| error.to_string().contains("AllowAllAuthorizer"));
        Ok(Roles(Source {
            roles,
            is_open,
            permissions: if is_open { Vec::new() } else { read("role_permissions").await? },
            datacentres: if_any("network_permissions").await?,
            networks: if_any("cidr_permissions").await?,
        }))
    }

    /// The finding of `check` about a source in which every role may do everything.
    pub(crate) fn open_access(&self) -> Option<String> {
        let grants = plan::open_grants(&self.0, |_| true).join(" ");
        (!grants.is_empty()).then(|| format!("the source has AllowAllAuthorizer, so its roles have no grants to copy; these give the same access: {grants}"))
    }

    /// The target must have the schema by now, because a grant needs its keyspace or table.
    pub async fn copy_to(&self, target: &Cluster, choice: &RoleChoice) -> Result<RolesOutcome, MigrateError> {
        let roles = target.rows("SELECT * FROM system_auth.roles").await?;
        let permissions = target.rows("SELECT * FROM system_auth.role_permissions").await?;
        let mut data = names(target, "system_schema.tables", "table_name").await?;
        data.extend(names(target, "system_schema.keyspaces", "keyspace_name").await?);
        let mut known = Target { roles, permissions, data, other_passwords: BTreeSet::new() };
        let warns = async |probe: &Secret| {
            let answer = target.run(async |client| client.query(probe.expose(), &target.options()).await).await?;
            Ok::<_, MigrateError>(answer.warnings.iter().any(|it| it.ends_with(kula_access::OTHER_PASSWORD)))
        };
        for (role, [own, other]) in plan::probes(&self.0, &known) {
            known.other_passwords.extend((warns(&own).await? || !warns(&other).await?).then_some(role));
        }
        let (steps, mut outcome) = plan::of(&self.0, &known, choice);
        for Step { part, subject, statement } in steps {
            let refusal =
                target.write(async |client| client.query(statement.expose(), &target.options()).await.map(drop));
            match (refusal.await?, part) {
                (Some(why), _) => outcome.refused.push(format!("{subject}: {why}")),
                (None, Part::Role) => outcome.created += 1,
                (None, Part::Membership) => outcome.memberships += 1,
                (None, Part::Grant) => outcome.grants += 1,
            }
        }
        Ok(outcome)
    }
}

/// The keyspaces as `KEYSPACE`, or the tables as `KEYSPACE/TABLE`, which is their form in the name of a resource.
async fn names(cluster: &Cluster, table: &str, column: &str) -> Result<BTreeSet<String>, MigrateError> {
    let columns = Vec::from_iter(BTreeSet::from(["keyspace_name", column]));
    let rows = cluster.rows(&format!("SELECT {} FROM {table}", columns.join(", "))).await?;
    Ok(rows.iter().map(|row| Vec::from_iter(columns.iter().map(|column| text(row, column))).join("/")).collect())
}

fn text<'a>(row: &'a Value, column: &str) -> &'a str {
    row[column].as_str().unwrap_or_default()
}

fn texts<'a>(row: &'a Value, column: &str) -> Vec<&'a str> {
    row[column].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}
