"""The chart and the manifests in a real Kubernetes. `run` starts the cluster and calls this with its folder."""

import contextlib
import json
import os
import pathlib
import subprocess
import sys
import threading
import time
import urllib.request

ROOT = pathlib.Path(__file__).resolve().parents[2]
WORK, CHART, WANTED = pathlib.Path(sys.argv[1]), sys.argv[2], sys.argv[3:]
# Only a hang reaches this bound.
WITHIN_SECONDS = 420
ROWS = 2000
# The default of `kula rollout --pause`.
PAUSE_SECONDS = 45
STORE = "http://10.99.0.1:5000"
SMALL = {"requests": {"cpu": "50m", "memory": "512Mi"}}
namespace = "prod"
values = {"resources": SMALL, "racks": {"onePerMachine": False}, "storage": {"size": "1Gi"}}


def run(*words, text=None):
    done = subprocess.run(words, cwd=WORK, input=text, capture_output=True, text=True)
    if done.returncode != 0:
        raise subprocess.SubprocessError(f"{' '.join(words)}: {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


def kubectl(*words, text=None):
    return run("kubectl", "--namespace", namespace, *words, text=text)


def items(kind, *words):
    return {item["metadata"]["name"]: item for item in json.loads(kubectl("get", kind, "-ojson", *words))["items"]}


def release():
    return "db" if namespace == "prod" else "kula"


def kula(*words, pod=None):
    host = f"{pod}.{release()}" if pod else f"{release()}-clients"
    return run(str(WORK / "kula"), "--at", f"https://{host}.{namespace}:7080", "--certs", "kula-certs", *words)


def wait_for(what, condition):
    began, last = time.monotonic(), None
    while time.monotonic() - began < WITHIN_SECONDS:
        try:
            if condition():
                return print(f"ok after {time.monotonic() - began:.0f} s: {what}", flush=True)
        except (subprocess.SubprocessError, OSError) as error:
            last = error
        time.sleep(1)
    sys.exit(f"FAILED: {what}\n{last}\n{kubectl('get', 'pods,pvc')}")


def pods():
    return items("pods", "--selector", "app.kubernetes.io/name=kula")


def is_ready(pod):
    conditions = pod["status"].get("conditions", [])
    is_up = any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)
    return is_up and "deletionTimestamp" not in pod["metadata"]


def wait_for_size(size):
    names = {f"{release()}-{number}" for number in range(size)}

    def has_size():
        running = pods()
        if set(running) != names or not all(map(is_ready, running.values())):
            return False
        members = {node["name"] for node in json.loads(kula("ring", "--output", "json"))["nodes"]}
        claims = {name.removeprefix("data-") for name in items("pvc")}
        return members == names == claims and not json.loads(kula("plan", "show", "--output", "json"))["transfer"]

    wait_for(f"{size} pods, members and volume claims", has_size)


def write_rows():
    (WORK / "items.csv").write_text("id,name\n" + "".join(f"{row},item {row}\n" for row in range(ROWS)))
    kula("keyspace", "create", "shop")
    kula("import", "items.csv", "--key", "id", "--columns", "--verify", "-t", "shop.items")


def check_rows():
    count = ("cql", "--output", "json", "-e", "CONSISTENCY ALL; SELECT count(*) FROM shop.items")
    wait_for("every replica answers, with all rows", lambda: json.loads(kula(*count))["count"] == ROWS)


def helm(*options, chart=CHART, **changed):
    values.update(changed)
    words = ("upgrade", "--install", "--namespace", namespace, "db", chart, "--values", "-", *options)
    run("helm", *words, text=json.dumps(values))


def apply(*objects):
    kubectl("apply", "-f", "-", text=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))


def secret(name, *sources):
    kubectl(
        "apply", "-f", "-", text=kubectl("create", "secret", "generic", name, "--dry-run=client", "-ojson", *sources)
    )


def publish_authority():
    files = [path for name in ("ca.crt", "ca.key", "ca-cross.crt") if (path := WORK / "kula-certs" / name).exists()]
    secret("db-ca", *(f"--from-file={path}" for path in files))


def file_of(pod, path):
    return (WORK / "volumes" / items("pvc")[f"data-{pod}"]["spec"]["volumeName"] / path).read_bytes()


def enter_namespace(name):
    global namespace
    namespace = name
    kubectl("create", "namespace", name)
    kubectl("label", "namespace", name, "pod-security.kubernetes.io/enforce=restricted")


def prepare():
    """Takes the binary from the image, and makes the volumes that a provisioner would."""
    run("ctr", "--namespace", "k8s.io", "images", "mount", image(), str(WORK / "pause"))
    run("cp", "pause/kula", "kula")
    here = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["localhost"]}
    volumes = []
    for name in (f"volume-{number}" for number in range(16)):
        (WORK / "volumes" / name).mkdir(parents=True)
        spec = {"capacity": {"storage": "100Gi"}, "accessModes": ["ReadWriteOnce"]}
        spec["local"] = {"path": str(WORK / "volumes" / name)}
        spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}}
        volumes.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})
    apply(*volumes)
    run("./kula", "cert", "init")


def image():
    return next(
        name for name in run("ctr", "--namespace", "k8s.io", "images", "list", "-q").split() if "/kula:" in name
    )


def install():
    enter_namespace("prod")
    publish_authority()
    previous = os.environ.get("PREVIOUS_CHART")
    if previous:
        run("ctr", "--namespace", "k8s.io", "images", "import", os.environ["PREVIOUS_IMAGE"])
    helm(chart=previous or CHART)
    wait_for_size(3)
    write_rows()
    if previous:
        with no_write_fails():
            helm()
            wait_for_rollout()
        kula("upgrade", "finalize", "--yes")
    assert {node["rack"] for node in json.loads(kula("ring", "--output", "json"))["nodes"]} == {"zone-a"}


def rights():
    """No pod but the issuer has the CA's key, each has a key of its own, and the nodes may do nothing but scale."""
    assert len({file_of(pod, "certs/node.key") for pod in pods()}) == 3
    holders = {path.parts[-5] for path in WORK.glob("kubelet/pods/*/volumes/*/*/ca.key")}
    issuers = items("pods", "--selector", "app.kubernetes.io/name=kula-issuer")
    assert holders == {pod["metadata"]["uid"] for pod in issuers.values()}, holders
    for account, request, expected in [
        ("db", "update statefulsets/db --subresource scale", True),
        ("db", "delete pvc/data-db-3", True),
        ("db", "delete pvc/data-db-2", False),
        ("db", "update statefulsets/db", False),
        ("db", "get secrets/db-ca", False),
        ("db", "create pods", False),
        ("db-rollout", "delete pods/db-0", True),
        ("db-rollout", "delete pods/another", False),
        ("db-rollout", "patch statefulsets/db", False),
        ("db-issuer", "get secrets/db-ca", False),
    ]:
        words = ["kubectl", "-nprod", "auth", "can-i", "-q", f"--as=system:serviceaccount:prod:{account}"]
        assert (subprocess.run([*words, *request.split()]).returncode == 0) == expected, (account, request)
    kubectl("run", "stranger", "--image", image(), "--restart=Never", "--overrides", json.dumps(stranger()))
    wait_for("another pod gets no certificate", lambda: "default gets no certificate" in kubectl("logs", "stranger"))
    kubectl("delete", "pod", "stranger")


def stranger():
    """A pod like a node's, under the namespace's default account."""
    spec = items("statefulsets")["db"]["spec"]["template"]["spec"]
    volumes = [spec["volumes"][0], {"name": "data", "emptyDir": {}}]
    return {
        "spec": {"securityContext": spec["securityContext"], "containers": spec["initContainers"], "volumes": volumes}
    }


def resize():
    before = {name: pod["metadata"]["uid"] for name, pod in pods().items()}
    for size in (5, 3, 4):
        helm(replicas=size)
        wait_for_size(size)
        check_rows()
    assert all(pods()[name]["metadata"]["uid"] == uid for name, uid in before.items()), "a founder has restarted"


def scaled_by_hand():
    """The members that lose their pods get them back, with their data, and without the issuer."""
    kubectl("scale", "deployment/db-issuer", "--replicas=0")
    kubectl("scale", "statefulset/db", "--replicas=1")
    wait_for("the pods are gone", lambda: len(pods()) == 1)
    wait_for_size(values.get("replicas", 3))
    kubectl("scale", "deployment/db-issuer", "--replicas=1")
    check_rows()


def lost_volume():
    kubectl("delete", "pvc/data-db-0", "pod/db-0")
    wait_for("db-0 waits with an empty volume", lambda: "kula plan replace db-0" in kula("plan", "show"))
    version = json.loads(kula("plan", "replace", "db-0", "--output", "json"))["version"]
    kula("plan", "commit", "--version", str(version), "--wait")
    wait_for_size(values.get("replicas", 3))
    check_rows()


def new_authority():
    for step in ("begin", "finish"):
        run("./kula", "cert", "rotate", "--ca", step)
        publish_authority()
        trusted = (WORK / "kula-certs/ca.crt").read_bytes()
        wait_for(f"the CA of {step}", lambda ca=trusted: all(file_of(pod, "certs/ca.crt") == ca for pod in pods()))
        check_rows()


def backup_and_monitoring():
    """The definitions of the Prometheus operator are stand-ins without a schema."""
    for kind, plural in (("PodMonitor", "podmonitors"), ("PrometheusRule", "prometheusrules")):
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        spec = {"group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"kind": kind, "plural": plural}}
        spec["versions"] = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
        head = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
        apply(head | {"metadata": {"name": f"{plural}.monitoring.coreos.com"}, "spec": spec})
    moto = [ROOT / "target/s3/bin/moto_server", "-H", "10.99.0.1", "-p", "5000"]
    subprocess.Popen(moto, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    wait_for("a bucket", lambda: direct.open(urllib.request.Request(f"{STORE}/backups", method="PUT")))
    store = ["STORE=s3://backups/prod", f"AWS_ENDPOINT_URL={STORE}", "KULA_BACKUP_PASSPHRASE=a passphrase for tests"]
    store += ["AWS_ACCESS_KEY_ID=dummy", "AWS_SECRET_ACCESS_KEY=dummy"]
    secret("db-backup", *(f"--from-literal={pair}" for pair in store))
    helm(backup={"enabled": True}, monitoring={"enabled": True, "dashboard": True})
    kubectl("rollout", "status", "deployment/db-issuer")
    kubectl("create", "job", "now", "--from=cronjob/db-backup")
    wait_for("a backup and a prune", lambda: items("jobs")["now"]["status"].get("succeeded"))
    (WORK / "rules.json").write_text(json.dumps(items("prometheusrules")["db"]["spec"]))
    assert "KulaNodeDown" in (WORK / "rules.json").read_text()
    assert json.loads(items("configmaps")["db-dashboard"]["data"]["kula.json"])["panels"]


def is_rolled_out():
    nodes = items("statefulsets")[release()]
    status = nodes["status"]
    revisions = [pod["metadata"]["labels"]["controller-revision-hash"] for pod in pods().values() if is_ready(pod)]
    is_seen = status["observedGeneration"] == nodes["metadata"]["generation"]
    return is_seen and revisions == [status["updateRevision"]] * nodes["spec"]["replicas"]


def wait_for_rollout():
    wait_for("all pods are updated and ready", is_rolled_out)


def uids():
    return {name: pod["metadata"]["uid"] for name, pod in pods().items() if "deletionTimestamp" not in pod["metadata"]}


def rollout_log():
    return kubectl("logs", f"deployment/{release()}-rollout")


@contextlib.contextmanager
def no_write_fails():
    acknowledged, failed, ended = [], [], threading.Event()

    def write():
        while not ended.wait(0.5):
            key = f"key-{time.monotonic_ns()}"
            try:
                kula("put", key, key)
                acknowledged.append(key)
            except subprocess.SubprocessError as error:
                failed.append(error)

    writer = threading.Thread(target=write, daemon=True)
    writer.start()
    yield
    ended.set()
    writer.join()
    assert acknowledged and not failed, failed
    assert all(kula("get", key).strip() == key for key in acknowledged)
    print(f"ok: {len(acknowledged)} writes during a rolling restart, none failed", flush=True)


def rolling_restart():
    kula("keyspace", "create", "single", "--rf", "1")
    with no_write_fails():
        helm("--wait", f"--timeout={2 * WITHIN_SECONDS}s", settings={"hints.max_bytes": 10 << 30})
        assert is_rolled_out()
    assert "warning: keyspace single" in rollout_log()
    kula("keyspace", "drop", "single", "--yes")


def bind_rollout_pod():
    """A binding stands in for a second machine, on which the scheduler would put the rollout's new pod."""
    for name, pod in items("pods").items():
        if name.startswith("db-rollout-") and "nodeName" not in pod["spec"]:
            target = {"kind": "Node", "name": "localhost"}
            binding = {"apiVersion": "v1", "kind": "Binding", "metadata": {"name": name}, "target": target}
            kubectl("create", "-f", "-", text=json.dumps(binding))
            return True
    return False


def beside_dead_pod():
    """The machine takes no new pod, so db-0 stays pending."""
    kubectl("cordon", "localhost")
    kubectl("delete", "pod/db-0")
    wait_for("db-0 is pending", lambda: "db-0" in uids())
    others = uids()
    dead = others.pop("db-0")
    with no_write_fails():
        helm(settings={"hints.max_bytes": 11 << 30})
        wait_for("the rollout has a machine", bind_rollout_pod)
        wait_for("db-0 is updated", lambda: uids().get("db-0", dead) != dead)
        time.sleep(PAUSE_SECONDS + 15)
        assert others.items() <= uids().items(), rollout_log()
        kubectl("uncordon", "localhost")
        wait_for_rollout()


def bad_setting():
    before, good = uids(), values.get("settings", {})
    helm(settings={"hints.max_bytes": "plenty"})
    wait_for("a pod is restarted", lambda: uids() != before)
    time.sleep(PAUSE_SECONDS + 25)
    assert len(before.items() - uids().items()) == 1, rollout_log()
    kubectl("delete", "pods", *before)
    wait_for("all pods crash", lambda: all("plenty" in kubectl("logs", pod) for pod in before))
    run("helm", "rollback", "--namespace", namespace, "db")
    values["settings"] = good
    wait_for_rollout()
    check_rows()


def reinstall():
    run("helm", "uninstall", "--namespace", namespace, "db")
    wait_for("the pods are gone", lambda: not pods())
    helm()
    wait_for_size(values.get("replicas", 3))
    check_rows()


def manifests():
    """The steps of deploy/README.md and of the autoscaler's page, shrunk to one small machine."""
    run("helm", "uninstall", "--namespace", namespace, "db")
    enter_namespace("plain")
    sources = ["--from-file=kula-certs/ca.crt"]
    for pod in (f"kula-{number}" for number in range(9)):
        hosts = [f"--host={host}" for host in (f"{pod}.kula", f"{pod}.kula.plain", "kula-clients.plain")]
        run("./kula", "cert", "issue", "node", pod, *hosts)
        sources += [f"--from-file={pod}.{kind}=kula-certs/nodes/{pod}/node.{kind}" for kind in ("crt", "key")]
    secret("kula-certs", *sources)
    run("./kula", "cert", "issue", "client", "rollout")
    secret("kula-rollout-certs", "--from-file=kula-certs/clients/rollout")
    folder = ROOT / "deploy/kubernetes"
    kubectl("apply", *(f"--filename={folder / name}.yaml" for name in ("kula", "autoscale", "backup", "rollout")))
    kubectl("patch", "statefulset/kula", "-p", '{"spec":{"updateStrategy":{"type":"OnDelete","rollingUpdate":null}}}')
    kubectl("apply", f"--filename={folder}/kula.yaml")
    assert items("statefulsets")["kula"]["spec"]["updateStrategy"] == {"type": "OnDelete"}
    kubectl("patch", "statefulset/kula", "--patch-file", str(folder / "autoscale.patch.yaml"))
    container = {"name": "kula", "resources": SMALL, "env": [{"name": "KULA_AUTOSCALE_MIN_NODES", "value": "4"}]}
    patch = {"spec": {"template": {"spec": {"affinity": None, "containers": [container]}}}}
    kubectl("patch", "statefulset/kula", "--patch", json.dumps(patch))
    # A pod with the original requests can fill the machine, and leave no room for the rollout.
    kubectl("delete", "pods", "--all")
    wait_for_size(4)
    write_rows()
    kula("role", "create", "rollout", "--login")
    kula("grant", "MONITOR", "on", "everything", "to", "rollout")
    with no_write_fails():
        kubectl("rollout", "restart", "statefulset/kula")
        wait_for_rollout()
    check_rows()


STEPS = [rights, resize, scaled_by_hand, lost_volume, new_authority, backup_and_monitoring, rolling_restart, reinstall]
STEPS += [beside_dead_pod, bad_setting, manifests]
if unknown := set(WANTED) - {step.__name__ for step in STEPS}:
    sys.exit(f"there is no step {', '.join(unknown)}")
for step in [prepare, install, *(step for step in STEPS if step.__name__ in WANTED or not WANTED)]:
    print(f"== {step.__name__}", flush=True)
    step()
