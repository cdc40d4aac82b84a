//! Gathers what the rows of a system table are computed from, and passes it to `crate::system`.

use super::{caller, failure, shared::Shared};
use crate::{
    definitions::Table,
    protocol::{ErrorKind, ErrorMessage},
    system::{self, AUTH, Named, SystemRow, VIEWS, system_table},
};
use kula_access::Principal;
use kula_operator::codes;
use std::sync::Arc;

/// As `Reader::virtual_rows`. `role` is the connection's, whose permission is checked already.
pub(crate) async fn rows(
    shared: &Shared,
    role: Option<&Arc<Principal>>,
    table: &Table,
    named: &Named,
) -> Result<Vec<SystemRow>, ErrorMessage> {
    let Some(table) = system_table(&table.keyspace, &table.name) else { return Ok(Vec::new()) };
    let operator = &shared.parts.operator;
    Ok(match (table.keyspace, table.name) {
        (
            _,
            "size_estimates"
            | "table_estimates"
            | "IndexInfo"
            | "sai_column_indexes"
            | "built_views"
            | "view_builds_in_progress",
        ) => {
            let sizes = operator.table_sizes().await;
            let sizes = sizes.map_err(|error| failure::error(ErrorKind::Overloaded, &error, error.code()))?;
            shared.with_view(|view| match table.name {
                "IndexInfo" => view.built_indexes(&sizes),
                "sai_column_indexes" => view.sai_indexes(&sizes),
                "built_views" | "view_builds_in_progress" => view.view_builds(table, &sizes),
                _ => view.estimates(table, named.only_partition(), &sizes),
            })
        }
        (_, "view_build_status") => {
            let built = operator.built_views().await;
            let built = built.map_err(|error| failure::error(ErrorKind::Overloaded, &error, error.code()))?;
            shared.with_view(|view| view.view_build_status(table, &built))
        }
        (VIEWS, "clients") => shared.clients.rows(),
        (VIEWS, "settings") => system::settings(&*operator.cluster_settings().await),
        (VIEWS, "queries") => shared.query_rows(),
        (VIEWS, _) => system::table_figures(table, &operator.local_tables().await),
        (AUTH, _) => {
            let (Some(access), Some(role)) = (&shared.parts.access, role) else { return Ok(Vec::new()) };
            let rights = access.rights();
            let roles = rights.current(role).and_then(|role| rights.list(role));
            system::of_roles(table, &roles.map_err(|error| caller::refused(&error))?)
        }
        _ => {
            let rows = shared.with_view(|view| view.rows(table, named));
            rows.map_err(|not_ready| failure::not_serving(not_ready, &codes::NOT_READY))?
        }
    })
}
