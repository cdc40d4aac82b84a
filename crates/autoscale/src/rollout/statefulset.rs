//! Reads and deletes the pods of a StatefulSet through the API server of Kubernetes.

use super::{Pod, Pods, State};
use crate::{
    limits,
    provisioner::{ApiServer, ProvisionerError},
};
use hyper::Method;
use serde_json::{Value, json};
use std::cmp::Reverse;

/// Name of the node's container in a pod.
const CONTAINER: &str = "kula";

pub struct StatefulSet {
    pub api: ApiServer,
    pub namespace: String,
    pub name: String,
}

impl StatefulSet {
    /// The pods, the last one first. The list is empty unless Kubernetes has seen an update and leaves it to us.
    pub async fn pods(&self) -> Result<Pods, ProvisionerError> {
        let set = self.api.request(Method::GET, &self.path(), None).await?;
        let (spec, status) = (&set["spec"], &set["status"]);
        if spec["updateStrategy"]["type"] != "OnDelete"
            || status["observedGeneration"] != set["metadata"]["generation"]
            || status["updatedReplicas"] == status["replicas"]
        {
            return Ok(Pods::default());
        }
        let labels = spec["selector"]["matchLabels"].as_object().into_iter().flatten();
        let selector = Vec::from_iter(labels.map(|(key, value)| format!("{key}%3D{}", text(value)))).join(",");
        let (mut all, mut next) = (Vec::new(), String::new());
        for _ in 0..limits::PODS_MAX / limits::PODS_PER_PAGE {
            let query = format!("labelSelector={selector}&limit={}&continue={next}", limits::PODS_PER_PAGE);
            let page = self.api.request(Method::GET, &format!("{}?{query}", self.pods_path()), None).await?;
            all.extend(items(&page["items"]).filter_map(|pod| pod_of(&set, pod)));
            next = text(&page["metadata"]["continue"]);
            if next.is_empty() {
                break;
            }
        }
        all.sort_by_cached_key(|pod| Reverse(kula_operator::by_number(&pod.name)));
        let replicas = spec["replicas"].as_u64().and_then(|count| usize::try_from(count).ok()).unwrap_or(0);
        Ok(Pods { replicas, all })
    }

    /// Whether all pods exist, have the newest template, and are ready.
    pub async fn is_rolled_out(&self) -> Result<bool, ProvisionerError> {
        let set = self.api.request(Method::GET, &self.path(), None).await?;
        // The server omits a count of zero.
        let is_all = |count: &str| Some(set["status"][count].as_u64().unwrap_or(0)) == set["spec"]["replicas"].as_u64();
        let is_seen = set["status"]["observedGeneration"] == set["metadata"]["generation"];
        Ok(is_seen && is_all("replicas") && is_all("updatedReplicas") && is_all("readyReplicas"))
    }

    /// Deletes this pod, and never a successor of the same name.
    pub async fn delete(&self, pod: &Pod) -> Result<(), ProvisionerError> {
        let options = json!({ "apiVersion": "v1", "kind": "DeleteOptions", "preconditions": { "uid": pod.uid } });
        match self.api.request(Method::DELETE, &format!("{}/{}", self.pods_path(), pod.name), Some(&options)).await {
            Err(ProvisionerError::ApiRefused { status: 404 | 409, .. }) => Ok(()),
            outcome => outcome.map(drop),
        }
    }

    /// Removes the default `rollingUpdate`, beside which `OnDelete` is invalid, and which a server-side apply cannot remove.
    /// The type is left to the chart, so that a rollback to an older chart takes it back.
    pub async fn prepare(&self) -> Result<(), ProvisionerError> {
        let patch = json!({ "spec": { "updateStrategy": { "rollingUpdate": null } } });
        self.api.request(Method::PATCH, &self.path(), Some(&patch)).await.map(drop)
    }

    fn path(&self) -> String {
        format!("/apis/apps/v1/namespaces/{}/statefulsets/{}", self.namespace, self.name)
    }

    fn pods_path(&self) -> String {
        format!("/api/v1/namespaces/{}/pods", self.namespace)
    }
}

/// The state of a pod; None for one that only shares the set's labels.
fn pod_of(set: &Value, pod: &Value) -> Option<Pod> {
    let (metadata, status) = (&pod["metadata"], &pod["status"]);
    items(&metadata["ownerReferences"]).find(|owner| owner["uid"] == set["metadata"]["uid"])?;
    let node = items(&status["containerStatuses"]).find(|container| container["name"] == CONTAINER);
    let state = if !metadata["deletionTimestamp"].is_null() {
        State::Terminating
    } else if items(&status["conditions"]).any(|it| it["type"] == "Ready" && it["status"] == "True") {
        State::Ready
    } else if node.map_or(status["phase"] == "Running", |node| node["state"]["running"].is_object()) {
        State::Unready
    } else {
        State::Down
    };
    let is_outdated = metadata["labels"]["controller-revision-hash"] != set["status"]["updateRevision"];
    Some(Pod { name: text(&metadata["name"]), uid: text(&metadata["uid"]), state, is_outdated })
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().into()
}
