//! The part `load` of `GET /v1/usage`, a contract with clients, and the warning of an overload. Pure.

use super::figures::{ClientLoad, Name, NodeLoad, Rates, sum};
use crate::{
    codes,
    limits::{LOAD_ROWS_MAX, OVERLOAD_WAIT},
};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The requests of the last five to ten seconds. Each list begins with the most load.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LoadReport {
    /// One entry for each role, address and table.
    pub clients: Vec<LoadView>,
    /// Empty in a cluster without roles.
    pub roles: Vec<LoadView>,
    pub tables: Vec<LoadView>,
    /// Names of the members whose figures are missing.
    pub silent: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LoadView {
    pub role: Option<String>,
    pub address: Option<IpAddr>,
    pub table: Option<String>,
    /// Requests to coordinators, of which a batch or a query can make many.
    pub per_second: f64,
    /// The share of the cost of all requests.
    pub load_percent: f64,
    /// The mean wait for a turn.
    pub wait_us: f64,
    pub refused_per_second: f64,
}

fn sum_by(clients: &[&ClientLoad], name: impl Fn(Name) -> Option<Name>) -> Vec<ClientLoad> {
    sum(clients.iter().filter_map(|it| Some(ClientLoad { name: name(it.name.clone())?, rates: it.rates })))
}

fn ratio(part: f64, all: f64) -> f64 {
    if all > 0.0 { part / all } else { 0.0 }
}

impl LoadReport {
    pub(super) fn of<'a>(nodes: impl Iterator<Item = &'a NodeLoad>, silent: Vec<String>) -> LoadReport {
        let clients = Vec::from_iter(nodes.flat_map(|node| &node.clients));
        let all: f64 = clients.iter().map(|it| it.rates.cost).sum();
        let view = |ClientLoad { name: Name { role, address, table }, rates }| LoadView {
            role,
            address,
            table,
            per_second: rates.requests,
            load_percent: 100.0 * ratio(rates.cost, all),
            wait_us: 1e6 * ratio(rates.waited, rates.requests),
            refused_per_second: rates.refused,
        };
        let by = |name: fn(Name) -> Option<Name>| {
            let active = sum_by(&clients, name).into_iter().filter(|it| it.rates.requests + it.rates.refused > 0.0);
            active.take(LOAD_ROWS_MAX).map(view).collect()
        };
        LoadReport {
            clients: by(|name| name.address.is_some().then_some(name)),
            roles: by(|name| Some(Name { role: Some(name.role?), ..Name::default() })),
            tables: by(|name| Some(Name { table: Some(name.table?), ..Name::default() })),
            silent,
        }
    }
}

fn is_overloaded(rates: &Rates) -> bool {
    rates.overloaded >= 1.0
        || (rates.waited >= 1.0 && ratio(rates.waited, rates.requests) >= OVERLOAD_WAIT.as_secs_f64())
}

/// The sentence that names the client with the most load among those that wait long or meet full queues.
pub(super) fn overload<'a>(nodes: impl IntoIterator<Item = &'a NodeLoad>) -> Option<String> {
    let all = Vec::from_iter(nodes.into_iter().flat_map(|node| &node.clients));
    let role = sum_by(&all, |name| Some(Name { role: name.role, ..Name::default() }));
    let role = role.into_iter().find(|role| {
        let of_role = || all.iter().filter(|it| it.name.role == role.name.role);
        is_overloaded(&role.rates) || of_role().any(|it| is_overloaded(&it.rates))
    })?;
    let of_role = Vec::from_iter(all.iter().copied().filter(|it| it.name.role == role.name.role));
    let clients = sum_by(&of_role, Some);
    let first = clients.iter().find(|it| is_overloaded(&it.rates)).or(clients.first())?;
    let (Name { role, address, table }, rates) = (&first.name, &first.rates);
    let client = address.map_or("a client".into(), |address| format!("client {address}"));
    let role = role.as_ref().map(|role| format!(" with the role {role}")).unwrap_or_default();
    let table = table.as_ref().map(|table| format!(" on {table}")).unwrap_or_default();
    let percent = 100.0 * ratio(rates.cost, all.iter().map(|it| it.rates.cost).sum());
    let wait_ms = 1e3 * ratio(rates.waited, rates.requests);
    let refused =
        if rates.refused > 0.0 { format!(", and {:.0} a second are refused", rates.refused.ceil()) } else { "".into() };
    Some(format!(
        "{client}{role} asks for more than there is{table}: it has {percent:.0}% of the load, its requests wait {wait_ms:.0} ms for their turn{refused}; see kula top ({})",
        codes::CLIENT_OVERLOADS.code
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(role: &str, host: u8, cost: f64, waited: f64) -> ClientLoad {
        let name = Name { role: Some(role.into()), address: Some([10, 0, 0, host].into()), table: Some("a.t".into()) };
        ClientLoad { name, rates: Rates { requests: 100.0, cost, waited, ..Rates::default() } }
    }

    fn node(clients: Vec<ClientLoad>) -> NodeLoad {
        serde_json::from_slice(&serde_json::to_vec(&NodeLoad { clients, ..NodeLoad::default() }).unwrap()).unwrap()
    }

    #[test]
    fn the_report_adds_up_nodes_by_client_role_and_table() {
        let nodes = [
            node(vec![client("batch", 1, 300.0, 20.0), client("shop", 2, 100.0, 0.0)]),
            node(vec![client("batch", 1, 200.0, 0.0), client("batch", 3, 400.0, 0.0)]),
        ];
        let report = LoadReport::of(nodes.iter(), Vec::new());
        let figures = |list: &[LoadView]| Vec::from_iter(list.iter().map(|it| (it.load_percent, it.wait_us.round())));
        assert_eq!(figures(&report.clients), [(50.0, 100_000.0), (40.0, 0.0), (10.0, 0.0)]);
        assert_eq!(figures(&report.roles), [(90.0, 66_667.0), (10.0, 0.0)]);
        assert_eq!(figures(&report.tables), [(100.0, 50_000.0)]);
    }

    #[test]
    fn an_overload_is_laid_to_a_client_that_waits_and_not_to_one_with_more_load() {
        assert_eq!(overload([&node(vec![client("shop", 2, 900.0, 0.9)])]), None);
        let text = overload([&node(vec![client("shop", 2, 900.0, 0.0), client("batch", 1, 100.0, 20.0)])]).unwrap();
        let start = "client 10.0.0.1 with the role batch asks for more than there is on a.t: it has 10% of the load, its requests wait 200 ms";
        assert!(text.starts_with(start), "{text}");
    }
}
