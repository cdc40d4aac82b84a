//! Machines are units of systemd on the machine of the member that acts: `kula@n4.service`.

use super::{Program, Provisioner, ProvisionerAnswer};

pub struct Systemd {
    pub systemctl: Program,
    /// Name of the template: `kula`.
    pub unit: String,
}

impl Systemd {
    fn unit_of(&self, node: &str) -> String {
        format!("{}@{node}.service", self.unit)
    }
}

impl Provisioner for Systemd {
    fn start<'a>(&'a self, node: &'a str) -> ProvisionerAnswer<'a, ()> {
        Box::pin(async move { self.systemctl.run(&["start", &self.unit_of(node)], b"").await.map(drop) })
    }

    fn stop<'a>(&'a self, node: &'a str) -> ProvisionerAnswer<'a, ()> {
        Box::pin(async move { self.systemctl.run(&["stop", &self.unit_of(node)], b"").await.map(drop) })
    }

    fn list(&self) -> ProvisionerAnswer<'_, Vec<String>> {
        Box::pin(async move {
            let pattern = self.unit_of("*");
            let words = ["list-units", "--state=active,activating", "--plain", "--no-legend", &pattern];
            let listed = self.systemctl.run(&words, b"").await?;
            let name = |line: &str| {
                let unit = line.split_whitespace().next()?;
                let node = unit.strip_prefix(self.unit.as_str())?.strip_prefix('@')?.strip_suffix(".service")?;
                Some(node.to_owned())
            };
            Ok(listed.lines().filter_map(name).collect())
        })
    }
}
