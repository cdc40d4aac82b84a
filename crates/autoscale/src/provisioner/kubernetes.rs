//! Machines are the pods of a StatefulSet (`deploy/kubernetes`). A StatefulSet has a count of pods, not a list of names:
//! `kula-3` runs if there are at least four.
//!
//! The volume of a node that has left cannot join again, so its claim is deleted after an orderly leave. Kubernetes could do that
//! (`whenScaled: Delete`), but would also delete the data of members whenever somebody lowers `replicas` by mistake.

use super::{ApiServer, Provisioner, ProvisionerAnswer, ProvisionerError};
use crate::limits;
use hyper::Method;
use serde_json::{Value, json};

/// Name of the set's volume claim template. The claim of pod `kula-3` is `data-kula-3`.
const CLAIM_TEMPLATE: &str = "data";

pub struct Kubernetes {
    pub api: ApiServer,
    /// `NAMESPACE/NAME`, or `NAME` in the namespace of this pod.
    pub statefulset: String,
}

/// The set's scale subresource.
struct Scale {
    pods: u64,
    /// The object as it was read. Its `resourceVersion` makes an update fail if the set has changed since.
    object: Value,
}

impl Scale {
    fn of(object: Value) -> Option<Scale> {
        object["metadata"]["resourceVersion"].as_str().filter(|version| !version.is_empty())?;
        // The server omits a count of zero.
        let pods = object["spec"].as_object()?.get("replicas").map_or(Some(0), Value::as_u64)?;
        (pods <= limits::PODS_MAX).then_some(Scale { pods, object })
    }
}

impl Kubernetes {
    fn set(&self) -> &str {
        self.statefulset.rsplit('/').next().unwrap_or_default()
    }

    fn namespace(&self) -> Result<String, ProvisionerError> {
        self.statefulset.split_once('/').map_or_else(|| self.api.namespace(), |(namespace, _)| Ok(namespace.into()))
    }

    fn scale_path(&self) -> Result<String, ProvisionerError> {
        Ok(format!("/apis/apps/v1/namespaces/{}/statefulsets/{}/scale", self.namespace()?, self.set()))
    }

    async fn scale(&self) -> Result<Scale, ProvisionerError> {
        let object = self.api.request(Method::GET, &self.scale_path()?, None).await?;
        Scale::of(object).ok_or_else(|| ProvisionerError::NoScale { set: self.set().into() })
    }

    /// Sets the number of pods to `wanted` of the present number. After a conflict the number is read and judged again.
    async fn resize(&self, wanted: impl Fn(u64) -> Result<u64, ProvisionerError>) -> Result<(), ProvisionerError> {
        let mut updates = 0;
        loop {
            let Scale { pods, mut object } = self.scale().await?;
            let replicas = wanted(pods)?;
            if replicas == pods {
                return Ok(());
            }
            object["spec"] = json!({ "replicas": replicas });
            updates += 1;
            match self.api.request(Method::PUT, &self.scale_path()?, Some(&object)).await {
                Err(ProvisionerError::ApiRefused { status: 409, .. }) if updates < limits::SCALE_UPDATES_MAX => {}
                outcome => return outcome.map(drop),
            }
        }
    }

    fn claim_path(&self, pod: &str) -> Result<String, ProvisionerError> {
        Ok(format!("/api/v1/namespaces/{}/persistentvolumeclaims/{CLAIM_TEMPLATE}-{pod}", self.namespace()?))
    }

    /// The uid of a pod's volume claim; `None` if there is no claim.
    async fn claim_uid(&self, pod: &str) -> Result<Option<String>, ProvisionerError> {
        let claim = match self.api.request(Method::GET, &self.claim_path(pod)?, None).await {
            Err(ProvisionerError::ApiRefused { status: 404, .. }) => return Ok(None),
            outcome => outcome?,
        };
        let uid = claim["metadata"]["uid"].as_str().filter(|uid| !uid.is_empty());
        uid.map(|uid| Some(uid.to_owned())).ok_or_else(|| ProvisionerError::NoClaim { node: pod.into() })
    }

    /// Deletes a pod's volume claim if it still has this uid. Kubernetes keeps the claim until the pod has ended.
    async fn delete_claim(&self, pod: &str, uid: &str) -> Result<(), ProvisionerError> {
        let options = json!({ "apiVersion": "v1", "kind": "DeleteOptions", "preconditions": { "uid": uid } });
        match self.api.request(Method::DELETE, &self.claim_path(pod)?, Some(&options)).await {
            // A conflict means that the name belongs to a successor's claim.
            Err(ProvisionerError::ApiRefused { status: 404 | 409, .. }) => Ok(()),
            outcome => outcome.map(drop),
        }
    }

    fn pod(&self, number: u64) -> String {
        format!("{}-{number}", self.set())
    }

    /// Number of the pod of a node, counted from 0.
    fn number_of(&self, node: &str) -> Result<u64, ProvisionerError> {
        let number = node.rsplit_once('-').and_then(|(_, number)| number.parse().ok());
        let number = number.filter(|number| *number < limits::PODS_MAX && self.pod(*number) == node);
        number.ok_or_else(|| ProvisionerError::NoPod { set: self.set().into(), node: node.into() })
    }
}

impl Provisioner for Kubernetes {
    fn start<'a>(&'a self, node: &'a str) -> ProvisionerAnswer<'a, ()> {
        Box::pin(async move {
            let number = self.number_of(node)?;
            // A set without pods was stopped on purpose, and this pod is about to end.
            self.resize(|pods| Ok(if pods == 0 { 0 } else { pods.max(number + 1) })).await
        })
    }

    fn stop<'a>(&'a self, node: &'a str) -> ProvisionerAnswer<'a, ()> {
        Box::pin(async move {
            let number = self.number_of(node)?;
            let without = |pods: u64| match pods > number + 1 {
                true => Err(ProvisionerError::NotLast { node: node.into(), last: self.pod(pods - 1) }),
                false => Ok(pods.min(number)),
            };
            self.resize(without).await
        })
    }

    fn decommission<'a>(&'a self, node: &'a str) -> ProvisionerAnswer<'a, ()> {
        Box::pin(async move {
            self.number_of(node)?;
            // The uid is read first, because a successor may reuse the name after the resize.
            let uid = self.claim_uid(node).await?;
            self.stop(node).await?;
            let Some(uid) = uid else { return Ok(()) };
            self.delete_claim(node, &uid).await
        })
    }

    fn list(&self) -> ProvisionerAnswer<'_, Vec<String>> {
        Box::pin(async move { Ok((0..self.scale().await?.pods).map(|number| self.pod(number)).collect()) })
    }
}
