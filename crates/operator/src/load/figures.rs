//! One node's figures of load, as it sends them to another. Pure.

use crate::limits::LOAD_CLIENTS_MAX;
use kula_resources::{Counts, FlowLoad};
use kula_types::{NodeId, TableId};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr, time::Duration};

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeLoad {
    pub(super) clients: Vec<ClientLoad>,
    pub(super) avoided: Vec<NodeId>,
    /// As `CqlClients::plain_logins`.
    pub(super) plain_logins: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ClientLoad {
    #[serde(flatten)]
    pub name: Name,
    #[serde(flatten)]
    pub rates: Rates,
}

/// A part that is None is unknown, or stands for all.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Name {
    pub role: Option<String>,
    pub address: Option<IpAddr>,
    pub table: Option<String>,
}

/// The `Counts` of one second.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Rates {
    pub requests: f64,
    pub cost: f64,
    /// Seconds of waiting, which is also the mean number of requests that wait.
    pub waited: f64,
    pub refused: f64,
    pub overloaded: f64,
}

impl Rates {
    pub fn add(&mut self, other: &Rates) {
        self.requests += other.requests;
        self.cost += other.cost;
        self.waited += other.waited;
        self.refused += other.refused;
        self.overloaded += other.overloaded;
    }

    fn of(Counts { requests, cost, waited, refused, overloaded }: Counts, seconds: f64) -> Rates {
        let [requests, cost, refused, overloaded] = [requests, cost, refused, overloaded].map(|it| it as f64 / seconds);
        Rates { requests, cost, waited: waited.as_secs_f64() / seconds, refused, overloaded }
    }
}

impl ClientLoad {
    /// The clients with the most load first. Those beyond `LOAD_CLIENTS_MAX` count only for their roles.
    pub fn of(flows: Vec<FlowLoad>, span: Duration, name_of: impl Fn(TableId) -> Option<String>) -> Vec<ClientLoad> {
        // The floor keeps the first few requests from making an enormous rate.
        let seconds = span.as_secs_f64().max(1.0);
        let all = sum(flows.into_iter().map(|FlowLoad { flow, counts }| {
            let (role, table) = (flow.role.as_deref().map(String::from), flow.table.and_then(&name_of));
            ClientLoad { name: Name { role, address: Some(flow.address), table }, rates: Rates::of(counts, seconds) }
        }));
        sum(all.into_iter().enumerate().map(|(at, it)| match at < LOAD_CLIENTS_MAX {
            true => it,
            false => ClientLoad { name: Name { address: None, table: None, ..it.name }, ..it },
        }))
    }
}

/// The sums by name, the one with the most load first.
pub(super) fn sum(loads: impl IntoIterator<Item = ClientLoad>) -> Vec<ClientLoad> {
    let mut sums = BTreeMap::<Name, Rates>::new();
    loads.into_iter().for_each(|it| sums.entry(it.name).or_default().add(&it.rates));
    let mut sums = Vec::from_iter(sums.into_iter().map(|(name, rates)| ClientLoad { name, rates }));
    // A client that is only refused has no cost, and must still be seen.
    let rank = |it: &ClientLoad| it.rates.cost + it.rates.refused;
    sums.sort_by(|one, other| rank(other).total_cmp(&rank(one)));
    sums
}
