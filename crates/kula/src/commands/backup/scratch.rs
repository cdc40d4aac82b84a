//! `kula backup verify --restore`: a real restore into a node within this process, which opens no port.

use super::{
    follow::{LOOK_EVERY, ProgressLine},
    of_cause,
};
use crate::{
    client::Failure,
    commands::{
        bench::{Handles, beside_node},
        tasks::summary,
    },
    signals::Signals,
};
use kula_backup::{Backup, BackupError, Repository};
use kula_node::World;
use serde_json::json;

/// Returns the number of partitions that were read from the node. Its directory is removed, also after a signal.
pub fn restore_and_sample(repository: &Repository, backup: &Backup) -> Result<u64, Failure> {
    let partitioner = backup.partitioner().to_string();
    // The node is thrown away, so it may use a disk that is nearly full. A round would purge tombstones that the backup has.
    let settings =
        [("partitioner", partitioner.as_str()), ("storage.reserve", "67108864"), ("repair.seal_every", "off")];
    // A backup does not say whether its cluster encrypts, so the node always does.
    beside_node(&settings, World::scratch, async |node| {
        let mut signals = Signals::of_stop()?;
        Ok(tokio::select! {
            sampled = run(&node, repository, backup) => sampled,
            () = signals.received() => Err(BackupError::Cancelled.into()),
        })
    })?
}

async fn run(node: &Handles, repository: &Repository, backup: &Backup) -> Result<u64, Failure> {
    node.backups.restore(repository.access.clone(), backup.name.clone()).await?;
    let mut line = ProgressLine::new();
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        match node.operator.tasks().await.tasks.pop() {
            Some(task) if task.state == "running" => line.show(&summary(&[&json!(task)], &[])),
            Some(task) if task.state == "done" => {
                return Ok(kula_backup::read_sample(&node.backups, repository, backup).await?);
            }
            task => return Err(of_cause("the scratch node", &task.and_then(|task| task.cause).unwrap_or_default())),
        }
    }
}
