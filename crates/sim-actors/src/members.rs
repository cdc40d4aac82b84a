//! Changes of members: the commands of `kula plan`, and what the oracle concludes from each new ring.

use crate::{cluster::Cluster, host::Handles};
use kula_operator::{CommitPlan, OperatorError, PlanChange};
use kula_sim::{
    members::{events_between, may_leave},
    oracle::KeyId,
    plan::MemberCommand,
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(10);

impl Cluster {
    /// Plans a change of members at this machine, and commits it.
    pub fn change_members(&mut self, at: usize, command: MemberCommand) {
        self.line(|| format!("{command:?} at n{}", at + 1));
        if command == MemberCommand::GiveUp {
            self.switch_off_the_lost();
        }
        let Some(ring) = self.conditions[at].ring.clone() else { return };
        let name = |machine: usize| self.machines[machine].name.clone();
        let changes = match command {
            MemberCommand::Join { machine } => vec![PlanChange::Join { node: name(machine) }],
            MemberCommand::Leave { machine } if may_leave(&ring) => vec![PlanChange::Leave { node: name(machine) }],
            MemberCommand::Leave { .. } => return,
            MemberCommand::Weight { machine, weight } => vec![PlanChange::Weight { node: name(machine), weight }],
            MemberCommand::Replace { machine } if self.conditions[machine].is_outcast => {
                vec![PlanChange::Replace { node: name(machine), with: None }]
            }
            MemberCommand::Replace { .. } => return,
            MemberCommand::GiveUp => match self.dead_member() {
                // During a transfer a plan may only remove members.
                Some(node) => vec![PlanChange::Clear, PlanChange::Remove { node }],
                None => return,
            },
            MemberCommand::Partitions => vec![PlanChange::Partitions { partitions: 2 * ring.partitions }],
            MemberCommand::Abort => Vec::new(),
        };
        self.count("member changes");
        // The operator accepts what a plan warns of, but does not replace the member whose disk had the only copy.
        let has_two_datacentres = self.plan.hosts.iter().any(|host| host.dc != self.plan.hosts[0].dc);
        let may_accept_loss = self.plan.rf > 1 || has_two_datacentres || matches!(command, MemberCommand::GiveUp);
        // Refusals are common among faults, and change nothing.
        self.machines[at].ask(Box::new(move |handles| {
            Box::pin(async move { drop(commit(&handles, changes, may_accept_loss).await) })
        }));
    }

    fn switch_off_the_lost(&mut self) {
        for machine in 0..self.machines.len() {
            let condition = &mut self.conditions[machine];
            if condition.is_outcast && !std::mem::replace(&mut condition.has_left, true) {
                self.end(machine, false);
            }
        }
    }

    /// The name of a member whose disk is gone, and which the latest ring still waits for.
    pub fn dead_member(&self) -> Option<String> {
        let ring = self.ring.as_ref()?;
        let mut dead = self.machines.iter().filter(|machine| self.conditions[machine.index].is_outcast);
        let is_awaited = |name: &str| ring.nodes.iter().any(|member| member.name == name && !ring.is_lost(member.id));
        dead.find(|machine| is_awaited(&machine.name)).map(|machine| machine.name.clone())
    }

    /// Whether the latest ring has this machine's node. In a plan without spares every machine is a member.
    pub fn is_member(&self, machine: usize) -> bool {
        let name = &self.machines[machine].name;
        self.ring.as_ref().is_none_or(|ring| ring.nodes.iter().any(|member| member.name == *name))
    }

    /// Notes a new ring of this machine's node, if it has one.
    pub(crate) fn follow_ring(&mut self, machine: usize) {
        let known = self.conditions[machine].ring.as_ref().map_or(0, |ring| ring.version);
        let life = self.machines[machine].life.borrow();
        let Some(ring) = life.as_ref().map(|life| life.handles.ring.load()).filter(|ring| ring.version > known) else {
            return;
        };
        drop(life);
        let condition = &mut self.conditions[machine];
        // Only a node that replaces a member gets a ring in an empty directory.
        if !condition.has_left && std::mem::take(&mut condition.is_outcast) {
            self.count("lost disks replaced");
        }
        let durable = self.disks.durable();
        self.look(&durable);
        self.forget_keys_of_others(machine);
        self.conditions[machine].ring = Some(Arc::clone(&ring));
        self.forget_keys_of_others(machine);
        if self.ring.as_ref().is_some_and(|latest| latest.version >= ring.version) {
            return;
        }
        let members: Vec<usize> = (0..self.machines.len()).filter(|machine| self.is_member(*machine)).collect();
        let Some(before) = self.ring.replace(Arc::clone(&ring)) else { return };
        events_between(&before, &ring).for_each(|event| self.count(event));
        for machine in members {
            if !self.is_member(machine) && !self.conditions[machine].is_outcast {
                self.count("nodes that left");
                self.oracle.left(machine);
                (self.conditions[machine].has_left, self.conditions[machine].is_outcast) = (true, true);
            }
        }
    }

    /// Outside of a transfer a node may drop the keys that it does not own.
    fn forget_keys_of_others(&mut self, machine: usize) {
        if self.conditions[machine].ring.as_ref().is_some_and(|ring| ring.transfer.is_none()) {
            let keys = self.keys_of_others(machine);
            self.oracle.gave_up(machine, &keys);
        }
    }

    /// The keys that this machine does not own by its last ring.
    pub(crate) fn keys_of_others(&self, machine: usize) -> BTreeSet<KeyId> {
        let Some(ring) = &self.conditions[machine].ring else { return BTreeSet::new() };
        let is_of_others = |(table, key): &&KeyId| {
            let settings = self.oracle.tables.get(table).and_then(|table| ring.settings(&table.keyspace));
            let owners = settings.map(|settings| ring.owners(settings, ring.token(key)).owners);
            owners.is_some_and(|owners| owners.iter().all(|owner| self.by_node.get(owner) != Some(&machine)))
        };
        self.oracle.keys.keys().filter(is_of_others).cloned().collect()
    }
}

/// Plans the changes and commits them. Without changes it aborts the transfer.
async fn commit(handles: &Handles, changes: Vec<PlanChange>, may_accept_loss: bool) -> Result<(), OperatorError> {
    let mut shown = None;
    for change in changes {
        shown = Some(handles.operator.plan_change(change, TIMEOUT).await?);
    }
    match shown {
        Some(plan) => {
            let accept_loss = may_accept_loss && plan.outcome.is_some_and(|outcome| outcome.needs_accept_loss);
            handles.operator.commit_plan(CommitPlan { version: plan.version, accept_loss }, TIMEOUT).await
        }
        None => handles.operator.abort_plan(TIMEOUT).await,
    }
    .map(drop)
}
