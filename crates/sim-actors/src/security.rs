//! The oracle of secure plans: no stranger is served (promise P20), and a confirmed revocation holds at every node within
//! 30 s (P21).

use crate::{
    cluster::{Cluster, PEER_PORT},
    host::Handles,
    plan::{Disguise, REVOKED_ROLES},
    stranger::{Stranger, Target},
};
use kula_access::{AccessError, Change, Permission, Privilege, Resource, RoleName, RoleOptions};
use kula_sim::{
    run::KEYSPACE,
    time::{Micros, SECOND},
};
use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

/// The bound of promise P21.
pub const REVOKED_WITHIN: Micros = 30 * SECOND;
/// Interval at which each node is asked what the roles may do.
const PROBE_EVERY: Micros = SECOND / 2;
const TIMEOUT: Duration = Duration::from_secs(10);
/// The role that is never revoked. The others are numbered from 0.
const KEPT: usize = REVOKED_ROLES;

/// An observation within a host, which the world judges after the step.
pub enum Finding {
    Met(&'static str),
    StrangerServed {
        machine: usize,
        disguise: Disguise,
        what: String,
    },
    Revoked {
        role: usize,
    },
    /// The roles that may read at this machine now.
    Permitted {
        machine: usize,
        roles: Vec<usize>,
    },
}

#[derive(Default)]
pub struct SecurityOracle {
    pub stranger: Stranger,
    /// By role: the time at which its revocation was confirmed.
    revoked_at: BTreeMap<usize, Micros>,
    /// The machines that served the role `KEPT` when they were last asked, each with the number of its starts.
    serving: BTreeMap<usize, u64>,
    next_probe: Micros,
}

fn name_of(role: usize) -> RoleName {
    format!("role{role}").parse().unwrap_or_else(|_| unreachable!("letters and digits are a name"))
}

fn reading() -> Privilege {
    Privilege::Permissions {
        permissions: [Permission::Select].into_iter().collect(),
        on: Resource::Keyspace(KEYSPACE.into()),
    }
}

pub async fn change(handles: &Handles, change: Change) -> Result<(), AccessError> {
    let access = handles.access.as_ref().ok_or(AccessError::Off)?;
    access.change(&access.log_in_by_certificate(RoleName::OPERATOR)?, change, Ipv4Addr::LOCALHOST.into(), TIMEOUT).await
}

/// Creates all roles, each with the permission to read.
pub async fn make_roles(handles: &Handles) -> Result<(), AccessError> {
    for role in (0..=KEPT).map(name_of) {
        let options = RoleOptions { login: Some(true), ..RoleOptions::default() };
        change(handles, Change::Create { role: role.clone(), options }).await?;
        change(handles, Change::Grant { privilege: reading(), role }).await?;
    }
    Ok(())
}

/// The ways to shut a role out take turns.
fn revocation(number: usize) -> Change {
    let role = name_of(number);
    match number % 3 {
        0 => Change::Revoke { privilege: reading(), role },
        1 => Change::Drop { role },
        _ => Change::Alter { role, options: RoleOptions { login: Some(false), ..RoleOptions::default() } },
    }
}

/// Decides as a front end does.
fn may_read(handles: &Handles, role: usize) -> Result<(), AccessError> {
    let access = handles.access.as_ref().ok_or(AccessError::Off)?;
    access.log_in_by_certificate(name_of(role).as_str())?.decide(Permission::Select, Resource::Keyspace(KEYSPACE))
}

impl Cluster {
    pub(crate) fn revoke(&mut self, machine: usize, role: usize) {
        let findings = self.security.stranger.findings.clone();
        self.machines[machine].ask(Box::new(move |handles| {
            Box::pin(async move {
                // A revocation that is not confirmed promises nothing.
                let is_confirmed = change(&handles, revocation(role)).await.is_ok();
                findings.borrow_mut().extend(is_confirmed.then_some(Finding::Revoked { role }));
            })
        }));
    }

    /// Lets the stranger visit a machine until the fault `index` ends.
    pub(crate) fn send_stranger(&mut self, index: usize, machine: usize, disguise: Disguise) {
        let Some((&member, _)) = self.by_node.iter().max_by_key(|(_, of)| **of != machine) else { return };
        let config = &self.machines[machine].config;
        let (address, cluster_name) = (SocketAddr::new(config.listen.address, PEER_PORT), config.cluster.clone());
        let target = Target { machine, address, cluster_name, disguise, member };
        self.security.stranger.targets.borrow_mut().insert(index, target);
    }

    /// Judges the findings of the last step, and asks the nodes anew when it is time.
    pub(crate) fn judge_security(&mut self) {
        for finding in self.security.stranger.findings.take() {
            self.judge(finding);
        }
        if self.now() < self.security.next_probe {
            return;
        }
        self.security.next_probe = self.now() + PROBE_EVERY;
        for machine in 0..self.machines.len() {
            let findings = self.security.stranger.findings.clone();
            self.machines[machine].ask(Box::new(move |handles| {
                let roles = (0..=KEPT).filter(|role| may_read(&handles, *role).is_ok()).collect();
                findings.borrow_mut().push(Finding::Permitted { machine, roles });
                Box::pin(async {})
            }));
        }
    }

    fn judge(&mut self, finding: Finding) {
        let now = self.now();
        match finding {
            Finding::Met(what) => self.count(what),
            // A node without a ring cannot tell members from others.
            Finding::StrangerServed { machine, disguise: Disguise::NonMember | Disguise::Impostor, .. }
                if self.conditions[machine].is_outcast => {}
            Finding::StrangerServed { machine, what, .. } => {
                self.oracle.violated(format!("n{} answers {what}", machine + 1))
            }
            Finding::Revoked { role } => {
                self.count("revocations confirmed");
                self.line(|| format!("role{role} is revoked"));
                self.security.revoked_at.insert(role, now);
            }
            Finding::Permitted { machine, roles } => {
                let boots = self.machines[machine].boots.get();
                if roles.contains(&KEPT) {
                    self.security.serving.insert(machine, boots);
                } else if self.security.serving.remove(&machine) == Some(boots) {
                    self.count("nodes that stopped trusting their roles");
                }
                let is_overdue =
                    |role: &&usize| self.security.revoked_at.get(role).is_some_and(|at| at + REVOKED_WITHIN < now);
                if let Some(role) = roles.iter().find(is_overdue) {
                    self.oracle
                        .violated(format!("n{} serves role{role} more than 30 s after its revocation", machine + 1));
                }
            }
        }
    }

    /// Whether every node serves the role that was never revoked.
    pub(crate) fn all_trust_their_roles(&self) -> bool {
        self.ready().all(|machine| self.security.serving.contains_key(&machine))
    }
}
