//! Errors of starting or stopping a machine, each with the next step.

use kula_types::span;
use std::{io, time::Duration};

#[derive(Debug, thiserror::Error)]
pub enum ProvisionerError {
    /// The program was not run, so nothing has changed.
    #[error("{program} cannot be run: {source}")]
    NotRun { program: String, source: io::Error },
    /// The program was ended. Whether it has done anything is unknown.
    #[error("{program} did not end within {}", span::text(*limit))]
    Hangs { program: String, limit: Duration },
    #[error("{program} failed ({status}): {said}")]
    Failed { program: String, status: String, said: String },
    #[error("{program} answered something else than asked: {answer}")]
    Strange { program: String, answer: String },
    #[error("{node} was said to be started, and its machine does not run")]
    NotStarted { node: String },
    #[error("{node} was said to be stopped, and its machine runs")]
    NotStopped { node: String },
    #[error("a StatefulSet removes its last pod only, which is {last} and not {node}")]
    NotLast { node: String, last: String },
    #[error("the pods of StatefulSet {set} are named {set}-0, {set}-1, ..; {node} is none of them")]
    NoPod { set: String, node: String },
    /// No request was sent.
    #[error("this node has no usable Kubernetes service account: {why}")]
    NoAccount { why: String },
    /// The request may have been carried out.
    #[error("no answer from the Kubernetes API server at {address}: {why}")]
    ApiUnanswered { address: String, why: String },
    #[error("the Kubernetes API server answered with status {status}: {message}")]
    ApiRefused { status: u16, message: String },
    #[error("the answer of the Kubernetes API server is not the scale of StatefulSet {set}")]
    NoScale { set: String },
    #[error("the answer of the Kubernetes API server is not the volume claim of {node}")]
    NoClaim { node: String },
    #[error("systemctl {command} failed: {said}")]
    Systemctl { command: String, said: String },
    /// The provisioner `process` has no address for another node.
    #[error("nodes on one machine need loopback addresses of their own, and this one listens on {address}")]
    NoAddress { address: String },
    #[error("this node was not started by `kula node`, so another one cannot be started like it")]
    NoModel,
    #[error("{what}: {source}")]
    File { what: String, source: io::Error },
}

impl ProvisionerError {
    /// The operator's next step.
    pub fn next(&self) -> String {
        match self {
            ProvisionerError::NotRun { program, .. } => {
                format!("install {program} where this node runs, or choose another autoscale.provisioner")
            }
            ProvisionerError::Hangs { program, .. } | ProvisionerError::Failed { program, .. } => {
                format!("run {program} by hand as the user of this node")
            }
            ProvisionerError::Strange { .. } => "kula config explain autoscale.program: what it must answer".into(),
            ProvisionerError::NotStarted { node } | ProvisionerError::NotStopped { node } => {
                format!("look at the machine of {node}, and at what the provisioner logs")
            }
            ProvisionerError::NotLast { last, .. } => format!("kula plan leave {last}: the last pod goes first"),
            ProvisionerError::NoPod { .. } | ProvisionerError::ApiRefused { status: 404, .. } => {
                "name the set: autoscale.statefulset".into()
            }
            ProvisionerError::NoAccount { .. } => {
                "patch the StatefulSet with deploy/kubernetes/autoscale.patch.yaml".into()
            }
            ProvisionerError::ApiRefused { status: 401 | 403, .. } => {
                "apply deploy/kubernetes/autoscale.yaml, whose Role must name the set and its volumes".into()
            }
            ProvisionerError::ApiUnanswered { .. }
            | ProvisionerError::ApiRefused { .. }
            | ProvisionerError::NoClaim { .. }
            | ProvisionerError::NoScale { .. } => {
                "if this lasts, check the API server, and that network policies let pods reach it".into()
            }
            ProvisionerError::Systemctl { .. } => {
                "read the unit's journal, and check the polkit rule: Autoscaling in deploy/README.md".into()
            }
            ProvisionerError::NoAddress { .. } | ProvisionerError::NoModel => {
                "start clusters on one machine with kula cluster up, or choose another autoscale.provisioner".into()
            }
            ProvisionerError::File { .. } => "check that this node may write beside its data directory".into(),
        }
    }

    /// The error, its cause and the next step, in one line.
    pub fn in_full(&self) -> String {
        format!("{self}; next: {}", self.next())
    }
}
