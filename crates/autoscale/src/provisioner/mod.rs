//! Provisioners start and stop the machines of nodes. Each runs a program or sends requests with a time limit, and
//! checks the effect afterwards.
//!
//! Starting a machine that runs, and stopping one that does not, do nothing: a member that takes over may repeat
//! either.

mod api_server;
mod error;
mod exec;
mod kubernetes;
mod process;
mod program;
mod systemd;

pub use api_server::ApiServer;
pub use error::ProvisionerError;
pub use exec::Exec;
pub use kubernetes::Kubernetes;
pub use process::{NodeTemplate, Process};
pub use program::Program;
pub use systemd::Systemd;

use futures::future::LocalBoxFuture;

pub type ProvisionerAnswer<'a, T> = LocalBoxFuture<'a, Result<T, ProvisionerError>>;

/// Starts and stops machines by the names of their nodes.
pub trait Provisioner {
    fn start<'a>(&'a self, node: &'a str) -> ProvisionerAnswer<'a, ()>;
    /// The caller has seen that the ring does not contain the node.
    fn stop<'a>(&'a self, node: &'a str) -> ProvisionerAnswer<'a, ()>;
    /// Like `stop`, but the caller has seen an orderly leave, so the node's data may be deleted.
    fn decommission<'a>(&'a self, node: &'a str) -> ProvisionerAnswer<'a, ()> {
        self.stop(node)
    }
    /// Names of the nodes whose machines run.
    fn list(&self) -> ProvisionerAnswer<'_, Vec<String>>;
}

/// Starts a machine, and fails if it is not listed then.
pub async fn start(provisioner: &dyn Provisioner, node: &str) -> Result<(), ProvisionerError> {
    provisioner.start(node).await?;
    let is_listed = provisioner.list().await?.iter().any(|name| name == node);
    if is_listed { Ok(()) } else { Err(ProvisionerError::NotStarted { node: node.into() }) }
}

/// Stops a machine, and fails if it is still listed then.
pub async fn stop(provisioner: &dyn Provisioner, node: &str) -> Result<(), ProvisionerError> {
    provisioner.stop(node).await?;
    check_stopped(provisioner, node).await
}

/// Stops a machine after an orderly leave, which may delete its data. Fails if it is still listed then.
pub async fn decommission(provisioner: &dyn Provisioner, node: &str) -> Result<(), ProvisionerError> {
    provisioner.decommission(node).await?;
    check_stopped(provisioner, node).await
}

async fn check_stopped(provisioner: &dyn Provisioner, node: &str) -> Result<(), ProvisionerError> {
    let is_listed = provisioner.list().await?.iter().any(|name| name == node);
    if is_listed { Err(ProvisionerError::NotStopped { node: node.into() }) } else { Ok(()) }
}
