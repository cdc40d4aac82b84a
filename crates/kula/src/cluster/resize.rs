//! Clusters of another size than before: new nodes join the ring, and the last ones leave it.

use super::{
    Cluster, ClusterError, Member, certificates,
    health::NodeHealth,
    limits::{DOWN_MAX, STANDSTILL_MAX, TRANSFER_LOOK_EVERY, UP_MAX},
    process::Process,
};
use crate::client::{Client, Failure};
use kula_clock::stopwatch::now;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Members decide on a change of the ring within this time, or a later attempt follows.
const COMMIT_MAX: Duration = Duration::from_secs(10);

/// Adds the cluster's new nodes to its ring, while they are waited for.
#[derive(Default)]
pub(super) struct Growth {
    looked: Option<Instant>,
    transfer: Value,
}

impl Growth {
    /// Plans that waiting nodes join, and commits it. True if data has moved since the last look.
    pub fn look(&mut self, members: &[Member], health: &[(String, NodeHealth)]) -> Result<bool, ClusterError> {
        let is_starting = |(_, health): &(String, NodeHealth)| matches!(health, NodeHealth::Starting(_));
        let ready = health.iter().find(|(_, health)| matches!(health, NodeHealth::Ready(_)));
        let is_due = self.looked.is_none_or(|looked| looked.elapsed() >= TRANSFER_LOOK_EVERY);
        let (Some((ready, _)), true, true) = (ready, is_due, health.iter().any(is_starting)) else { return Ok(false) };
        let Some(member) = members.iter().find(|member| member.name == *ready) else { return Ok(false) };
        self.looked = Some(now());
        let ring = RingClient::new(member);
        // A node that does not answer now is asked again.
        let Ok(plan) = ring.get("/v1/plan") else { return Ok(false) };
        let is_ours = |name: &&str| members.iter().any(|member| member.name == **name);
        let ours = |names: &'static str| -> Vec<&str> {
            plan[names].as_array().into_iter().flatten().filter_map(Value::as_str).filter(is_ours).collect()
        };
        if let (Some(node), true) = (ours("replaceable").first(), plan["transfer"].is_null()) {
            return Err(ClusterError::NewDirectory { node: (*node).into() });
        }
        let waiting = ours("waiting");
        if plan["transfer"].is_null() && !waiting.is_empty() {
            let joins = waiting.iter().map(|node| json!({ "change": "join", "node": node }));
            match ring.commit(joins) {
                // Members take new nodes in by themselves while there is no data, and may have been faster.
                Ok(()) | Err(Failure::Unreachable { .. }) => {}
                Err(failure) if failure.code() == Some("K0413") => {}
                Err(failure) => {
                    let nodes = members.len().try_into().unwrap_or(u32::MAX);
                    return Err(ClusterError::NotResized { nodes, why: reason_of(&failure) });
                }
            }
        }
        let has_moved = plan["transfer"] != self.transfer;
        self.transfer = plan["transfer"].clone();
        Ok(has_moved)
    }
}

impl Cluster {
    /// Lets the surplus nodes hand on their data and leave the ring, and removes their directories.
    pub(super) fn shrink(&self, staying: &[&Member]) -> Result<(), ClusterError> {
        let begun = self.begin(staying, false)?;
        self.wait(&begun, UP_MAX)?;
        let not_resized = |why: String| ClusterError::NotResized { nodes: self.plan.nodes, why };
        let refused = |failure: Failure| not_resized(reason_of(&failure));
        let Some(first) = staying.first() else { return Ok(()) };
        let client = RingClient::new(first);
        self.wait_for_transfer(&client)?;
        let ring = client.get("/v1/ring").map_err(refused)?;
        let leaving: Vec<&Member> = self.surplus.iter().filter(|member| is_in(&ring, member)).collect();
        if let Some(dead) = leaving.iter().find(|member| Process::find(member).is_none()) {
            let name = &dead.name;
            let why = format!("{name} does not run, and must hand on its data: kula cluster start {name}");
            return Err(not_resized(why));
        }
        if !leaving.is_empty() {
            client
                .commit(leaving.iter().map(|member| json!({ "change": "leave", "node": member.name })))
                .map_err(refused)?;
            self.wait_for_transfer(&client)?;
            let ring = client.get("/v1/ring").map_err(refused)?;
            if let Some(member) = leaving.iter().find(|member| is_in(&ring, member)) {
                return Err(not_resized(format!("the transfer was aborted, and {} is still a member", member.name)));
            }
        }
        for member in &self.surplus {
            if let Some(process) = Process::find(member)
                && !process.ended(DOWN_MAX)
            {
                return Err(ClusterError::StillRunning { nodes: vec![member.name.clone()], waited: DOWN_MAX });
            }
            super::remove(&member.directory)?;
        }
        Ok(())
    }

    /// Waits until new nodes have their share of the data. Returns how long that took; None if no data was moving.
    pub(super) fn wait_for_data(&self) -> Result<Option<Duration>, ClusterError> {
        let Some(first) = self.members.first().map(RingClient::new) else { return Ok(None) };
        if !first.get("/v1/plan").is_ok_and(|plan| !plan["transfer"].is_null()) {
            return Ok(None);
        }
        let began = now();
        self.wait_for_transfer(&first)?;
        if let Ok(ring) = first.get("/v1/ring")
            && let Some(member) = self.members.iter().find(|member| !is_in(&ring, member))
        {
            let why = format!(
                "{} has left, or its join was aborted; remove {} before it joins again",
                member.name,
                member.directory.display()
            );
            return Err(ClusterError::NotResized { nodes: self.plan.nodes, why });
        }
        Ok(Some(began.elapsed()))
    }

    fn wait_for_transfer(&self, client: &RingClient) -> Result<(), ClusterError> {
        let (mut moved, mut last) = (now(), Value::Null);
        loop {
            let transfer = client.get("/v1/plan").map(|plan| plan["transfer"].clone());
            match transfer {
                Ok(Value::Null) => return Ok(()),
                Ok(transfer) if transfer != last => (moved, last) = (now(), transfer),
                Ok(_) | Err(_) if moved.elapsed() > STANDSTILL_MAX => {
                    let causes = last["causes"].as_array().into_iter().flatten().filter_map(Value::as_str);
                    let causes = causes.collect::<Vec<_>>().join("; ");
                    let why = format!("no data has moved for {} s: {causes}", STANDSTILL_MAX.as_secs());
                    return Err(ClusterError::NotResized { nodes: self.plan.nodes, why });
                }
                Ok(_) | Err(_) => {}
            }
            std::thread::sleep(TRANSFER_LOOK_EVERY);
        }
    }
}

/// Whether an answer of `/v1/ring` lists the node.
fn is_in(ring: &Value, member: &Member) -> bool {
    ring["nodes"].as_array().into_iter().flatten().any(|node| node["name"] == member.name.as_str())
}

fn reason_of(failure: &Failure) -> String {
    failure.why().unwrap_or_else(|| failure.to_string())
}

/// Changes the ring over HTTP, as an operator does.
struct RingClient(Client);

impl RingClient {
    fn new(member: &Member) -> RingClient {
        RingClient(Client::with_timeout(&member.url(), COMMIT_MAX, certificates::operator(member)))
    }

    fn get(&self, path: &str) -> Result<Value, Failure> {
        self.0.expect("GET", path, &[], b"")?.json(&self.0.at)
    }

    /// Plans the changes and commits them.
    fn commit(&self, changes: impl Iterator<Item = Value>) -> Result<(), Failure> {
        let mut version = Value::Null;
        for change in changes {
            version = self.0.post_json("/v1/plan", &change)?["version"].clone();
        }
        self.0.post_json("/v1/plan/commit", &json!({ "version": version })).map(drop)
    }
}
