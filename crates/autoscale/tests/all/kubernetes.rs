//! The provisioner `kubernetes` beside a double of the API server. The double speaks TLS, takes its StatefulSet from
//! `deploy/kubernetes/kula.yaml`, and allows only what the Role in `deploy/kubernetes/autoscale.yaml` allows.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "these are tests, helpers included")]

use kula_autoscale::{
    AutoscaleConfig, limits,
    provisioner::{ApiServer, Kubernetes, Provisioner, ProvisionerError, decommission, start, stop},
};
use kula_tls::{Authority, ClientHandshake, Identity, NodeTls, Subject, limits::LIFETIME};
use serde_json::{Value, json};
use std::{cell::RefCell, collections::BTreeSet, fs, path::Path, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

const MANIFEST: &str = include_str!("../../../../deploy/kubernetes/kula.yaml");
const RBAC: &str = include_str!("../../../../deploy/kubernetes/autoscale.yaml");
const PATCH: &str = include_str!("../../../../deploy/kubernetes/autoscale.patch.yaml");

/// The rest of the line after the last of `marks`, which are searched one after the other.
fn after<'a>(text: &'a str, marks: &[&str]) -> &'a str {
    let rest = marks.iter().fold(text, |rest, mark| rest.split_once(mark).unwrap_or_else(|| panic!("no {mark}")).1);
    rest.lines().next().unwrap().trim_matches([' ', '"', '[', ']', '}'])
}

fn set() -> &'static str {
    after(MANIFEST, &["kind: StatefulSet", "name:"])
}

fn claim(number: u64) -> String {
    format!("{}-{}-{number}", after(MANIFEST, &["volumeClaimTemplates:", "name:"]), set())
}

/// Every request that the Role allows in the namespace `prod`, as `METHOD PATH`.
fn allowed() -> BTreeSet<String> {
    let mut requests = BTreeSet::new();
    for rule in RBAC.split("- apiGroups").skip(1) {
        let (group, resource) = (after(rule, &[":"]), after(rule, &["resources:"]));
        let api = if group.is_empty() { "api".into() } else { format!("apis/{group}") };
        let (resource, subresource) = resource.split_at(resource.find('/').unwrap_or(resource.len()));
        for method in after(rule, &["verbs:"]).replace("update", "put").to_uppercase().split(", ") {
            let request = |name| format!("{method} /{api}/v1/namespaces/prod/{resource}/{name}{subresource}");
            requests.extend(after(rule, &["resourceNames:"]).split(", ").map(request));
        }
    }
    requests
}

#[derive(Default)]
struct Cluster {
    token: String,
    pods: u64,
    version: u64,
    claims: BTreeSet<String>,
    /// Whether each resize replaces the claims with new ones of the same names.
    renews_claims: bool,
    requests: BTreeSet<String>,
    /// Numbers of pods that somebody else sets, one just before each update.
    rivals: Vec<u64>,
    /// A body that replaces every answer.
    garbage: Option<Value>,
}

impl Cluster {
    fn resize(&mut self, pods: u64) {
        (self.pods, self.version) = (pods, self.version + 1);
        self.claims.extend((0..pods).map(claim));
    }

    /// The body of the response, or the status of a refusal.
    fn answer(&mut self, head: &str, body: &Value) -> Result<Value, u16> {
        let request = head.split_once(" HTTP/").unwrap().0;
        self.requests.insert(request.into());
        if after(head, &["authorization: Bearer"]) != self.token {
            return Err(401);
        }
        if !allowed().contains(request) {
            return Err(403);
        }
        if let Some((_, name)) = request.split_once("/persistentvolumeclaims/") {
            if !self.claims.contains(name) {
                return Err(404);
            }
            let uid = format!("{name}-{}", if self.renews_claims { self.version } else { 0 });
            if body["preconditions"]["uid"].as_str().is_some_and(|read| read != uid) {
                return Err(409);
            }
            if request.starts_with("DELETE") {
                self.claims.remove(name);
            }
            return Ok(json!({ "metadata": { "uid": uid } }));
        }
        if request.starts_with("PUT") {
            if let Some(pods) = self.rivals.pop() {
                self.resize(pods);
            }
            // An update without a version is unconditional, as at the real server.
            if body["metadata"]["resourceVersion"].as_str().is_some_and(|read| read.parse() != Ok(self.version)) {
                return Err(409);
            }
            self.resize(body["spec"]["replicas"].as_u64().unwrap());
        }
        let metadata = json!({ "name": set(), "resourceVersion": self.version.to_string() });
        Ok(self.garbage.clone().unwrap_or_else(|| json!({ "metadata": metadata, "spec": { "replicas": self.pods } })))
    }
}

async fn serve(listener: TcpListener, tls: NodeTls, cluster: &RefCell<Cluster>) {
    loop {
        let handshake = tls.accept_client(Box::new(listener.accept().await.unwrap().0)).await;
        let Ok(ClientHandshake::Done { mut socket, .. }) = handshake else { continue };
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(socket.read_u8().await.unwrap().into());
        }
        let length =
            if head.contains("content-length:") { after(&head, &["content-length:"]).parse().unwrap() } else { 0 };
        let mut body = vec![0; length];
        socket.read_exact(&mut body).await.unwrap();
        let answer = cluster.borrow_mut().answer(&head, &serde_json::from_slice(&body).unwrap_or_default());
        let status = *answer.as_ref().err().unwrap_or(&200);
        let body = answer.unwrap_or_else(|_| json!({ "message": "no\n".repeat(1_000) })).to_string();
        let response = format!("HTTP/1.1 {status} \r\ncontent-length: {}\r\n\r\n{body}", body.len());
        socket.write_all(response.as_bytes()).await.ok();
        socket.shutdown().await.ok();
    }
}

/// Runs `story` on the thread of the double, so a provisioner that blocked would get no answer.
async fn check(test: &str, story: impl AsyncFnOnce(Kubernetes, &RefCell<Cluster>)) {
    let home = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("kubernetes-{test}-{}", std::process::id()));
    fs::remove_dir_all(&home).ok();
    let subject = Subject::Node { name: "api".into(), hosts: vec!["127.0.0.1".into()] };
    let account = Authority::create(&home, kula_tls::now(), LIFETIME).unwrap().issue(subject).unwrap().directory;
    let identity = Identity { node: "api".into(), advertised: None, address: None };
    let tls = NodeTls::load(&account, identity, kula_tls::now()).unwrap();
    fs::write(account.join("token"), "secret-1").unwrap();
    fs::write(account.join("namespace"), "prod").unwrap();
    let cluster = RefCell::new(Cluster { token: "secret-1".into(), ..Cluster::default() });
    cluster.borrow_mut().resize(after(MANIFEST, &["  replicas:"]).parse().unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = Some(listener.local_addr().unwrap().to_string());
    let api = ApiServer { address, account, limit: Duration::from_secs(25) };
    tokio::select! {
        () = serve(listener, tls, &cluster) => {}
        () = story(Kubernetes { api, statefulset: AutoscaleConfig::default().statefulset }, &cluster) => {}
    }
    fs::remove_dir_all(home).unwrap();
}

#[tokio::test]
async fn growing_to_max_nodes_and_back_needs_exactly_the_rights_of_the_role() {
    let [min, max] = ["MIN_NODES", "MAX_NODES"].map(|key| after(PATCH, &[key, "value:"]).parse::<u64>().unwrap());
    check("rights", async |kubernetes, cluster| {
        // A member that takes over repeats the last step.
        let pods = (min..max).flat_map(|number| [number; 2]).map(|number| format!("{}-{number}", set()));
        for pod in pods.clone() {
            start(&kubernetes, &pod).await.unwrap();
        }
        assert_eq!(cluster.borrow().pods, max);
        for pod in kubernetes.list().await.unwrap() {
            assert!(PATCH.contains(&format!("{{key: ca.crt, path: {pod}/ca.crt}}")), "{pod}");
            for kind in ["crt", "key"] {
                assert!(PATCH.contains(&format!("{{key: {pod}.{kind}, path: {pod}/node.{kind}}}")), "{pod}");
            }
        }
        for pod in pods.rev() {
            decommission(&kubernetes, &pod).await.unwrap();
        }
        assert_eq!(kubernetes.list().await.unwrap(), ["kula-0", "kula-1", "kula-2"]);
        assert_eq!(cluster.borrow().claims, (0..min).map(claim).collect::<BTreeSet<_>>());
        assert_eq!(cluster.borrow().requests, allowed());
    })
    .await;
}

#[test]
fn the_patch_gives_the_role_to_the_pods_of_the_manifest() {
    let account = after(PATCH, &["serviceAccountName:"]);
    assert_eq!(after(RBAC, &["kind: ServiceAccount", "name:"]), account);
    assert_eq!(after(RBAC, &["subjects:", "name:"]), account);
    assert_eq!(after(RBAC, &["roleRef:", "name:"]), after(RBAC, &["kind: Role\n", "name:"]));
    assert_eq!(after(PATCH, &["automountServiceAccountToken:"]), "true");
    for part in ["kind: StatefulSet", "containers:", "volumes:"] {
        assert_eq!(after(PATCH, &[part, "name:"]), after(MANIFEST, &[part, "name:"]));
    }
}

#[tokio::test]
async fn no_other_pod_is_removed_even_if_the_set_grows_at_the_same_time() {
    check("rivals", async |kubernetes, cluster| {
        assert!(matches!(stop(&kubernetes, "kula-1").await, Err(ProvisionerError::NotLast { .. })));
        for node in ["n4", "kula-02", "other-2", "kula-18446744073709551615"] {
            assert!(matches!(start(&kubernetes, node).await, Err(ProvisionerError::NoPod { .. })));
            assert!(matches!(decommission(&kubernetes, node).await, Err(ProvisionerError::NoPod { .. })));
        }
        cluster.borrow_mut().rivals = vec![5];
        start(&kubernetes, "kula-3").await.unwrap();
        assert_eq!(cluster.borrow().pods, 5);
        cluster.borrow_mut().rivals = vec![6];
        assert!(matches!(decommission(&kubernetes, "kula-4").await, Err(ProvisionerError::NotLast { .. })));
        cluster.borrow_mut().rivals = vec![6; limits::SCALE_UPDATES_MAX];
        assert!(matches!(
            decommission(&kubernetes, "kula-5").await,
            Err(ProvisionerError::ApiRefused { status: 409, .. })
        ));
        assert_eq!((cluster.borrow().pods, cluster.borrow().claims.len()), (6, 6));
    })
    .await;
}

async fn assert_fails(kubernetes: &Kubernetes, expected: &str) {
    let problem = start(kubernetes, "kula-3").await.unwrap_err().in_full();
    assert!(problem.contains(expected) && !problem.contains("secret-") && !problem.contains('\n'), "{problem}");
    assert!(problem.len() <= limits::TEXT_BYTES_MAX, "the status would cut the next step off: {problem}");
}

#[tokio::test]
async fn a_rotated_token_is_used_and_missing_rights_are_named() {
    check("token", async |mut kubernetes, cluster| {
        cluster.borrow_mut().token = "secret-2".into();
        assert_fails(&kubernetes, "status 401").await;
        fs::write(kubernetes.api.account.join("token"), "secret-2\n").unwrap();
        start(&kubernetes, "kula-3").await.unwrap();
        kubernetes.statefulset = "other/kula".into();
        assert_fails(&kubernetes, "autoscale.yaml").await;
        fs::remove_file(kubernetes.api.account.join("token")).unwrap();
        assert_fails(&kubernetes, "autoscale.patch.yaml").await;
    })
    .await;
}

#[tokio::test]
async fn a_server_that_lies_is_untrusted_or_is_silent_is_an_error() {
    check("faults", async |mut kubernetes, cluster| {
        let huge = json!({ "metadata": { "resourceVersion": "1" }, "spec": { "replicas": u64::MAX } });
        for garbage in [json!([]), json!({ "spec": { "replicas": 3 } }), huge] {
            cluster.borrow_mut().garbage = Some(garbage);
            assert_fails(&kubernetes, "not the scale").await;
        }
        cluster.borrow_mut().garbage = Some("x".repeat(limits::API_RESPONSE_BYTES_MAX).into());
        assert_fails(&kubernetes, "length limit").await;

        let other = kubernetes.api.account.join("other");
        Authority::create(&other, kula_tls::now(), LIFETIME).unwrap();
        fs::copy(other.join("ca.crt"), kubernetes.api.account.join("ca.crt")).unwrap();
        cluster.borrow_mut().requests.clear();
        assert_fails(&kubernetes, "certificate").await;
        assert!(cluster.borrow().requests.is_empty(), "the token was sent to a stranger");

        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        kubernetes.api.address = Some(silent.local_addr().unwrap().to_string());
        kubernetes.api.limit = Duration::from_millis(100);
        assert_fails(&kubernetes, "timed out after 100 ms").await;
    })
    .await;
}

#[tokio::test]
async fn the_claims_of_a_lost_node_and_of_a_successor_are_kept() {
    check("kept", async |kubernetes, cluster| {
        start(&kubernetes, "kula-4").await.unwrap();
        stop(&kubernetes, "kula-4").await.unwrap();
        assert_eq!((cluster.borrow().pods, cluster.borrow().claims.len()), (4, 5));
        cluster.borrow_mut().renews_claims = true;
        decommission(&kubernetes, "kula-3").await.unwrap();
        assert_eq!((cluster.borrow().pods, cluster.borrow().claims.len()), (3, 5));
    })
    .await;
}

#[tokio::test]
async fn a_set_that_was_scaled_to_zero_stays_stopped() {
    check("zero", async |kubernetes, cluster| {
        cluster.borrow_mut().resize(0);
        assert!(matches!(start(&kubernetes, "kula-2").await, Err(ProvisionerError::NotStarted { .. })));
        assert_eq!(cluster.borrow().pods, 0);
    })
    .await;
}
