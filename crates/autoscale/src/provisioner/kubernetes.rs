//! Machines are the pods of a StatefulSet. A StatefulSet has a count of pods, not a list of names: `kula-3` runs if
//! there are at least four.

use super::{Program, Provisioner, ProvisionerAnswer, ProvisionerError};

pub struct Kubernetes {
    pub kubectl: Program,
    /// `NAME` or `NAMESPACE/NAME`.
    pub statefulset: String,
}

impl Kubernetes {
    fn set(&self) -> &str {
        self.statefulset.rsplit('/').next().unwrap_or_default()
    }

    /// The arguments of a command, followed by those that name the set.
    fn words<'a>(&'a self, command: &[&'a str]) -> Vec<&'a str> {
        let mut words = command.to_vec();
        words.extend(["statefulset", self.set()]);
        if let Some((namespace, _)) = self.statefulset.split_once('/') {
            words.extend(["--namespace", namespace]);
        }
        words
    }

    async fn pods(&self) -> Result<u64, ProvisionerError> {
        let mut words = self.words(&["get"]);
        words.push("--output=jsonpath={.spec.replicas}");
        let answer = self.kubectl.run(&words, b"").await?;
        let strange = |_| ProvisionerError::Strange { program: self.kubectl.path.clone(), answer: answer.clone() };
        answer.trim().parse().map_err(strange)
    }

    /// Sets the number of pods, if it is still `from`.
    async fn scale(&self, from: u64, to: u64) -> Result<(), ProvisionerError> {
        let (current, wanted) = (format!("--current-replicas={from}"), format!("--replicas={to}"));
        let mut words = self.words(&["scale"]);
        words.extend([current.as_str(), &wanted]);
        self.kubectl.run(&words, b"").await.map(drop)
    }

    /// Number of the pod of a node, counted from 0.
    fn number_of(&self, node: &str) -> Result<u64, ProvisionerError> {
        let number = node.strip_prefix(self.set()).and_then(|rest| rest.strip_prefix('-')?.parse().ok());
        number.ok_or_else(|| ProvisionerError::NoPod { set: self.set().into(), node: node.into() })
    }
}

impl Provisioner for Kubernetes {
    fn start<'a>(&'a self, node: &'a str) -> ProvisionerAnswer<'a, ()> {
        Box::pin(async move {
            let (number, pods) = (self.number_of(node)?, self.pods().await?);
            if pods > number { Ok(()) } else { self.scale(pods, number + 1).await }
        })
    }

    fn stop<'a>(&'a self, node: &'a str) -> ProvisionerAnswer<'a, ()> {
        Box::pin(async move {
            let (number, pods) = (self.number_of(node)?, self.pods().await?);
            match pods.checked_sub(number + 1) {
                None => Ok(()),
                Some(0) => self.scale(pods, number).await,
                Some(_) => {
                    let last = format!("{}-{}", self.set(), pods - 1);
                    Err(ProvisionerError::NotLast { node: node.into(), last })
                }
            }
        })
    }

    fn list(&self) -> ProvisionerAnswer<'_, Vec<String>> {
        Box::pin(async move { Ok((0..self.pods().await?).map(|number| format!("{}-{number}", self.set())).collect()) })
    }
}
