//! The load of clients, roles and tables, and the members that reads avoid (`docs/operate/noisy-neighbour.md`).

mod figures;
mod view;

pub use view::{LoadReport, LoadView};

use crate::{Operator, codes, limits, survey::listed};
use figures::{ClientLoad, NodeLoad};
use futures::future::{join, join_all};
use kula_clock::Clock;
use kula_coordinator::Coordinators;
use kula_types::{Mono, NodeId};
use kula_wire::{Blob, Lane, Verb};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, OnceLock, PoisonError},
    time::Duration,
};

/// Asks for the receiver's `NodeLoad`, as JSON.
#[derive(Serialize, Deserialize)]
pub(crate) struct AskLoad;

impl Verb for AskLoad {
    const CODE: u16 = 0x0737;
    const NAME: &'static str = "ask_load";
    const LANE: Lane = Lane::Urgent;
    type Answer = Blob;
}

#[derive(Default)]
pub(crate) struct LoadWatch {
    parts: OnceLock<(Coordinators, slog::Logger)>,
    /// The earliest time of the next line about an overload.
    line_at: Mutex<Mono>,
}

impl Operator {
    /// Lets the status name the replicas that these coordinators avoid, and the log the client that causes an overload.
    pub fn watch_load(&self, coordinators: Coordinators, log: slog::Logger) {
        self.load.parts.get_or_init(|| (coordinators, log));
    }

    /// The sum over the members that answer.
    pub async fn load_report(&self) -> LoadReport {
        let nodes = self.loads_of_members(limits::USAGE_TIMEOUT).await;
        let ring = self.parts().ring.load();
        let silent = ring.nodes.iter().filter(|node| !nodes.contains_key(&node.id)).map(|node| node.name.clone());
        LoadReport::of(nodes.values(), silent.collect())
    }

    pub(crate) async fn load_warnings(&self) -> Vec<String> {
        let nodes = self.loads_of_members(limits::VIEW_TIMEOUT).await;
        let mut avoiding = BTreeMap::<NodeId, Vec<String>>::new();
        for (by, load) in &nodes {
            load.avoided.iter().for_each(|node| avoiding.entry(*node).or_default().push(self.name_of(*by)));
        }
        // Under overload each node avoids whichever replica was last late, and no member is the cause.
        if 2 * avoiding.len() > self.parts().ring.load().nodes.len() {
            avoiding.clear();
        }
        let avoided = avoiding.into_iter().map(|(node, by)| {
            let (name, code) = (self.name_of(node), codes::MEMBER_AVOIDED.code);
            format!("{name} answers late, so the reads of {} avoid it ({code})", listed(&by))
        });
        view::overload(nodes.values()).into_iter().chain(avoided).chain(self.plain_logins_warning(&nodes)).collect()
    }

    fn plain_logins_warning(&self, nodes: &BTreeMap<NodeId, NodeLoad>) -> Option<String> {
        let at = nodes.iter().filter(|(_, load)| load.plain_logins > 0).map(|(node, _)| self.name_of(*node));
        let (at, count) = (Vec::from_iter(at), nodes.values().map(|load| load.plain_logins).sum::<u64>());
        let next = "system_views.clients and the operations page show these clients";
        (count > 0).then(|| {
            format!("passwords travel in the clear to {} (CQL connections without TLS: {count}); {next}", listed(&at))
        })
    }

    /// Ages the turns' counts, and logs an overload. Returns whether one busy client is alone at this node.
    pub(crate) fn tick_turns(&self) -> bool {
        let (parts, now) = (self.parts(), self.clock().mono());
        parts.registry.turns().tick(now, parts.ring.peek().datacentres_in_use() > 1);
        let load = self.load_of_clients();
        let mut line_at = self.load.line_at.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, log)) = self.load.parts.get().filter(|_| now >= *line_at)
            && let Some(text) = view::overload([&load])
        {
            slog::warn!(log, "{text}"; "event" => "client_overloads", "code" => codes::CLIENT_OVERLOADS.code);
            *line_at = now.after(limits::OVERLOAD_LOGGED_EVERY);
        }
        matches!(&load.clients[..], [only] if only.rates.cost >= limits::BUSY_COST_MIN)
    }

    /// Makes a client that is alone at this node take turns if another node has another client, because they share the replicas.
    pub(crate) async fn look_for_neighbours(&self) {
        let nodes = self.loads_of_members(limits::VIEW_TIMEOUT).await;
        let clients = BTreeSet::from_iter(nodes.values().flat_map(|node| &node.clients).map(|it| &it.name));
        if clients.len() > 1 {
            self.parts().registry.turns().note_shared_elsewhere();
        }
    }

    pub(crate) async fn own_load(&self) -> NodeLoad {
        NodeLoad { avoided: self.avoided().await, plain_logins: self.sources.plain_logins(), ..self.load_of_clients() }
    }

    async fn loads_of_members(&self, timeout: Duration) -> BTreeMap<NodeId, NodeLoad> {
        let others = self.ask_members(&AskLoad, timeout);
        let (own, others) = join(self.own_load(), others).await;
        let read =
            |(node, answer): (NodeId, Result<Blob, _>)| Some((node, serde_json::from_slice(&answer.ok()?.0).ok()?));
        others.into_iter().filter_map(read).chain([(self.parts().me, own)]).collect()
    }

    fn load_of_clients(&self) -> NodeLoad {
        let schema = self.parts().schema.load();
        let (flows, span) = self.parts().registry.turns().loads(self.clock().mono());
        let name = |table| schema.table(table).map(|table| format!("{}.{}", table.keyspace, table.name));
        NodeLoad { clients: ClientLoad::of(flows, span, name), ..NodeLoad::default() }
    }

    /// The slow members of this data centre. If all are slow, the cause lies elsewhere, and reads cannot avoid them.
    async fn avoided(&self) -> Vec<NodeId> {
        let Some((coordinators, _)) = self.load.parts.get() else { return Vec::new() };
        let asked =
            coordinators.avoided().into_iter().map(|it| tokio::time::timeout(limits::PART_TIMEOUT_OF_A_VIEW, it));
        let slow = BTreeSet::from_iter(join_all(asked).await.into_iter().flatten().flatten().flatten());
        let (ring, me) = (self.parts().ring.load(), self.parts().me);
        let dc = ring.node(me).map(|node| &node.dc);
        let near = ring.nodes.iter().filter(|it| it.id != me && Some(&it.dc) == dc && coordinators.reaches(it.id));
        let (avoided, others): (Vec<_>, Vec<_>) = near.map(|node| node.id).partition(|node| slow.contains(node));
        if others.is_empty() { Vec::new() } else { avoided }
    }
}
