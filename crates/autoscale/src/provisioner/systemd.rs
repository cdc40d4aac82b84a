//! Machines are units of systemd on the machine of the member that acts: `kula@n4.service` (`deploy/systemd`).
//!
//! A node's unit may write to its own directory only, so a second unit, `kula-retire@n4.service`, moves the directory
//! of a node that has left aside.

use super::{Program, Provisioner, ProvisionerAnswer, ProvisionerError};

pub struct Systemd {
    pub systemctl: Program,
    /// Name of the template: `kula`.
    pub unit: String,
}

impl Systemd {
    fn unit_of(&self, node: &str) -> String {
        format!("{}@{node}.service", self.unit)
    }

    /// Starts or stops a unit.
    async fn manage(&self, words: &[&str]) -> Result<(), ProvisionerError> {
        // systemctl follows its reason with a line such as "See system logs for details".
        let is_reason = |line: &str| !line.starts_with("See ");
        match self.systemctl.run_with_reason(&[words, &["--no-ask-password"]].concat(), b"", is_reason).await {
            Err(ProvisionerError::Failed { said, .. }) => {
                Err(ProvisionerError::Systemctl { command: words.join(" "), said })
            }
            outcome => outcome.map(drop),
        }
    }

    /// The node in a line of `list-units`, if its unit runs or has a start queued.
    fn running(&self, line: &str) -> Option<String> {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let [unit, _load, active, _sub, job_or_description, ..] = columns[..] else { return None };
        let node = unit.strip_prefix(self.unit.as_str())?.strip_prefix('@')?.strip_suffix(".service")?;
        (job_or_description == "start" || !matches!(active, "inactive" | "failed")).then(|| node.to_owned())
    }
}

impl Provisioner for Systemd {
    fn start<'a>(&'a self, node: &'a str) -> ProvisionerAnswer<'a, ()> {
        // A blocking start would wait until the node is ready, which needs the join that follows this call.
        Box::pin(async move { self.manage(&["start", &self.unit_of(node), "--no-block"]).await })
    }

    fn stop<'a>(&'a self, node: &'a str) -> ProvisionerAnswer<'a, ()> {
        Box::pin(async move {
            self.manage(&["stop", &self.unit_of(node)]).await?;
            self.manage(&["start", &format!("{}-retire@{node}.service", self.unit)]).await
        })
    }

    fn list(&self) -> ProvisionerAnswer<'_, Vec<String>> {
        Box::pin(async move {
            let words = ["list-units", "--plain", "--full", "--no-legend", &self.unit_of("*")];
            let listed = self.systemctl.run(&words, b"").await?;
            Ok(listed.lines().filter_map(|line| self.running(line)).collect())
        })
    }
}
