//! Failed requests that were tried again, told by the names of the nodes.

use crate::{Node, RetryCounts, retries::Retries};
use kula_client::ClientError;

pub struct Failures {
    retries: Retries,
    nodes: Vec<NamedAddress>,
}

struct NamedAddress {
    /// `host:port`, with which the client begins its reasons.
    address: String,
    name: String,
}

impl Failures {
    pub fn new(nodes: &[Node]) -> Self {
        let named = |node: &Node| NamedAddress {
            address: crate::nodes::authority(&node.url).to_string(),
            name: node.name.clone(),
        };
        Failures { retries: Retries::default(), nodes: nodes.iter().map(named).collect() }
    }

    pub fn add(&self, records: usize, error: &ClientError) {
        self.retries.add(records, self.describe(error));
    }

    /// `K0301 Too few replicas`, `n2: Connection refused`.
    pub fn describe(&self, error: &ClientError) -> String {
        match error {
            ClientError::Problem(problem) => format!("{} {}", problem.code, problem.title),
            ClientError::Unanswered { why, .. } => {
                let named = |node: &NamedAddress| {
                    let rest = why.strip_prefix(&node.address)?.strip_prefix(':')?;
                    Some(format!("{}:{rest}", node.name))
                };
                self.nodes.iter().find_map(named).unwrap_or_else(|| why.clone())
            }
            other => other.to_string(),
        }
    }

    pub fn count(&self) -> u64 {
        self.retries.count()
    }

    pub fn counts(&self) -> RetryCounts {
        self.retries.counts()
    }

    pub fn last(&self) -> Option<String> {
        self.retries.last()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_client::Applied;

    #[test]
    fn a_node_has_its_name_in_what_failed() {
        let nodes = ["n1", "n2"].map(|name| Node::new(name.into(), format!("http://127.0.0.{}:7080", &name[1..])));
        let failures = Failures::new(&nodes);
        let unanswered = |why: &str| ClientError::Unanswered { why: why.into(), applied: Applied::No };
        failures.add(128, &unanswered("127.0.0.2:7080: Connection refused"));
        failures.add(1, &unanswered("db9:7080: no answer in time"));
        let counts = [("db9:7080: no answer in time".into(), 1), ("n2: Connection refused".into(), 128)];
        assert_eq!((failures.counts(), failures.count()), (counts.into(), 129));
    }
}
