//! Decides which certificate a pod gets. Pure.

use kula_tls::Subject;
use serde_json::Value;

/// The place in a host name that stands for the pod's name.
const POD: &str = "{pod}";

#[derive(Clone, Debug, Default)]
pub struct Policy {
    pub namespace: String,
    /// The StatefulSet of the nodes. Their service account has the same name.
    pub statefulset: String,
    /// The hosts in a node's certificate, with `{pod}` for its name.
    pub hosts: Vec<String>,
    /// Service accounts whose pods get a client's certificate, each with its role.
    pub clients: Vec<(String, String)>,
}

impl Policy {
    /// The subject for the `userInfo` that the API server gave for a token. The error is the reason for a refusal.
    pub fn subject_of(&self, user: &Value) -> Result<Subject, String> {
        let name = user["username"].as_str().unwrap_or_default();
        let account = name.strip_prefix(&format!("system:serviceaccount:{}:", self.namespace));
        let account = account.ok_or_else(|| format!("{name:?} is no service account of {}", self.namespace))?;
        // Only a token that is bound to a pod has this entry, and such a token ends with its pod.
        let pod = user["extra"]["authentication.kubernetes.io/pod-name"][0].as_str();
        let pod = pod.ok_or_else(|| format!("the token of {account} belongs to no pod"))?;
        if account == self.statefulset {
            return self.node(pod);
        }
        let role = self.clients.iter().find(|(known, _)| known == account).map(|(_, role)| role.clone());
        role.map(|name| Subject::Client { name }).ok_or_else(|| format!("the account {account} gets no certificate"))
    }

    fn node(&self, pod: &str) -> Result<Subject, String> {
        let number = pod.rsplit_once('-').and_then(|(_, number)| number.parse::<u32>().ok());
        if number.is_none_or(|number| pod != format!("{}-{number}", self.statefulset)) {
            return Err(format!("{pod} is no pod of the StatefulSet {}", self.statefulset));
        }
        Ok(Subject::Node { name: pod.into(), hosts: self.hosts.iter().map(|host| host.replace(POD, pod)).collect() })
    }
}
