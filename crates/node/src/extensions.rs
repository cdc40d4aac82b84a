//! Actors that are added to every node, one per line. `cargo xtask new-actor NAME` adds a line, `remove-actor` deletes
//! it.

use kula_actor::{Backoff, ChildSpec, Nursery};
use kula_extension::{Extension, Node, Routes};
use slog::Logger;

/// Every added actor.
const EXTENSIONS: &[Extension] = &[
    // One line an actor.
    kula_autoscale::EXTENSION,
    kula_lost::EXTENSION,
    kula_audit::EXTENSION,
    kula_expiry::EXTENSION,
];

/// The added actors whose routes show keys or values. With roles they need SELECT on all keyspaces beside MONITOR.
const WITH_DATA: &[&str] = &["lost"];
/// The added actors whose routes show none. The audit records a request to any other as a read of all tables.
const WITHOUT_DATA: &[&str] = &["autoscale", "audit", "expiry"];

/// Creates the added actors and their supervisor. An added actor that panics restarts, after longer and longer pauses,
/// and never ends the node.
pub(crate) fn connect(node: &Node, off: &[String]) -> (Routes, ChildSpec) {
    let (added, nursery) = Nursery::new("added", EXTENSIONS.len(), Backoff::default(), log_of(node, "added"));
    let mut routes = Vec::new();
    for extension in EXTENSIONS.iter().filter(|extension| !off.iter().any(|name| name == extension.name)) {
        let connected = (extension.connect)(&Node { log: log_of(node, extension.name), ..node.clone() });
        let started = added.start(connected.child);
        assert!(started.is_ok(), "the nursery takes as many actors as there are extensions");
        routes.extend(connected.route.map(|route| (extension.name, route)));
    }
    (Routes::new(routes).with_data(WITH_DATA).without_data(WITHOUT_DATA), nursery.into_spec())
}

pub(crate) fn exists(name: &str) -> bool {
    EXTENSIONS.iter().any(|extension| extension.name == name)
}

fn log_of(node: &Node, actor: &'static str) -> Logger {
    node.log.new(slog::o!("actor" => actor))
}
