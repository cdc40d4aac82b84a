//! An operator's program starts and stops machines: one JSON object in, one out (`docs/mechanism/autoscale.md`).

use super::{Program, Provisioner, ProvisionerAnswer, ProvisionerError};
use serde::Deserialize;
use serde_json::json;

pub struct Exec {
    pub program: Program,
}

/// The program's answer. The exit status signals a failure, with the reason on standard error.
#[derive(Deserialize)]
struct ProgramAnswer {
    /// Nodes whose machines run; asked for by `list`.
    #[serde(default)]
    nodes: Option<Vec<String>>,
}

impl Exec {
    async fn ask(&self, action: &str, node: Option<&str>) -> Result<ProgramAnswer, ProvisionerError> {
        let question = json!({ "action": action, "node": node });
        let answer = self.program.run(&[], format!("{question}\n").as_bytes()).await?;
        let strange = |_| ProvisionerError::Strange {
            program: self.program.path.clone(),
            answer: answer.trim().chars().take(100).collect(),
        };
        serde_json::from_str(&answer).map_err(strange)
    }
}

impl Provisioner for Exec {
    fn start<'a>(&'a self, node: &'a str) -> ProvisionerAnswer<'a, ()> {
        Box::pin(async move { self.ask("start", Some(node)).await.map(drop) })
    }

    fn stop<'a>(&'a self, node: &'a str) -> ProvisionerAnswer<'a, ()> {
        Box::pin(async move { self.ask("stop", Some(node)).await.map(drop) })
    }

    fn list(&self) -> ProvisionerAnswer<'_, Vec<String>> {
        Box::pin(async move {
            let ProgramAnswer { nodes } = self.ask("list", None).await?;
            let none =
                || ProvisionerError::Strange { program: self.program.path.clone(), answer: "no \"nodes\"".into() };
            nodes.ok_or_else(none)
        })
    }
}
