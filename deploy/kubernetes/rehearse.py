"""Runs the pods of kula.yaml as processes, with the manifest's own arguments, environment, secret and probes.

    unshare --map-root-user --mount python3 deploy/kubernetes/rehearse.py BINARY

It stands in for Kubernetes where there is none: each pod gets a loopback address, and /etc/hosts plays the headless service.
A real Prometheus scrapes the nodes with deploy/prometheus/. One node is killed, and then all return with new addresses, under load.
"""

import http.client
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

import yaml

DEPLOY = pathlib.Path(__file__).resolve().parent.parent
KULA = os.path.abspath(sys.argv[1])
WITHIN_S = 90
PROMETHEUS = "127.72.9.1:9090"
# Kubernetes sets such variables for each service of the namespace.
OF_SERVICES = {"KULA_CLIENTS_SERVICE_HOST": "10.0.0.7", "KULA_CLIENTS_PORT": "tcp://10.0.0.7:7080", "KULA_NODE_PORT": "tcp://10.0.0.8:1"}
# A pod has a volume of its own. These nodes share a disk with builds, which may leave less free than the default reserve of 5 %.
ON_A_SHARED_DISK = {"KULA_STORAGE_RESERVE": "64MiB"}

stateful_set = next(one for one in yaml.safe_load_all((DEPLOY / "kubernetes/kula.yaml").read_text()) if one["kind"] == "StatefulSet")
pod = stateful_set["spec"]["template"]["spec"]
container = pod["containers"][0]
names = [f"{stateful_set['metadata']['name']}-{number}" for number in range(stateful_set["spec"]["replicas"])]
hosts = {name: f"{name}.{stateful_set['spec']['serviceName']}" for name in names}
ports = {port["name"]: port["containerPort"] for port in container["ports"]}
home = pathlib.Path(tempfile.mkdtemp(prefix="kula-rehearse-"))
running = {}


def wait_for(what, condition):
    until = time.monotonic() + WITHIN_S
    while time.monotonic() < until:
        try:
            if condition():
                return print("ok:", what, flush=True)
        except (OSError, http.client.HTTPException):
            pass
        time.sleep(0.2)
    for log in sorted(home.glob("*.log")):
        warnings = [line for line in log.read_text().splitlines() if " INFO " not in line]
        print(*warnings[-3:], sep="\n", file=sys.stderr)
    sys.exit(f"FAILED: {what}; the logs are in {home}")


def kula(*arguments):
    subprocess.run([KULA, *arguments], cwd=home, check=True, stdout=subprocess.DEVNULL)


def make_secret():
    """The commands of deploy/README.md, and the volume that Kubernetes makes of the secret."""
    kula("cert", "init")
    keys = {"ca.crt": home / "kula-certs/ca.crt"}
    for name in names:
        kula("cert", "issue", "node", name, "--host", hosts[name], "--host", "kula-clients")
        keys |= {f"{name}.{kind}": home / f"kula-certs/nodes/{name}/node.{kind}" for kind in ("crt", "key")}
    secret = next(volume["secret"] for volume in pod["volumes"] if "secret" in volume)
    for item in secret["items"]:
        path = home / "certs" / item["path"]
        path.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(keys[item["key"]], path)
        path.chmod(secret["defaultMode"])


def environment(name, address):
    fields = {"metadata.name": name, "status.podIP": address, "metadata.labels['topology.kubernetes.io/zone']": name[-1]}
    volumes = {"data": home / name, "certs": home / "certs"}
    variables = dict(OF_SERVICES)
    for variable in container["env"]:
        source = variable.get("valueFrom", {})
        if "resourceFieldRef" in source:
            kind, resource = source["resourceFieldRef"]["resource"].split(".")
            value = container["resources"][kind][resource]
            if value.endswith("Gi"):
                value = str(int(value.removesuffix("Gi")) << 30)
        else:
            value = variable.get("value") or fields[source["fieldRef"]["fieldPath"]]
        value = re.sub(r"\$\((\w+)\)", lambda reference: variables[reference[1]], value)
        for mount in container["volumeMounts"]:
            if value.startswith(mount["mountPath"] + "/"):
                value = str(volumes[mount["name"]]) + value.removeprefix(mount["mountPath"])
                break
        variables[variable["name"]] = value
    return variables


def ask(host, tls, method, path, body=None):
    connection = http.client.HTTPSConnection(host, ports["https"], timeout=10, context=tls)
    try:
        connection.request(method, path, body)
        answer = connection.getresponse()
        return answer.status, answer.read()
    finally:
        connection.close()


def start_all(subnet):
    addresses = {name: f"127.72.{subnet}.{number + 1}" for number, name in enumerate(names)}
    (home / "hosts").write_text("".join(f"{addresses[name]} {hosts[name]}\n" for name in names))
    for name in names:
        (home / name).mkdir(exist_ok=True)
        variables = environment(name, addresses[name]) | ON_A_SHARED_DISK | {"NOTIFY_SOCKET": str(home / "notify")}
        with open(home / f"{name}.log", "a") as log:
            running[name] = subprocess.Popen([KULA, *container["args"]], env=variables, stderr=log)
    # The kubelet asks the pod's address, and checks no certificate.
    for probe in (container["livenessProbe"]["httpGet"], container["readinessProbe"]["httpGet"]):
        passes = lambda address: ask(address, ssl._create_unverified_context(), "GET", probe["path"])[0] == 200
        wait_for(f"{probe['path']} at {', '.join(addresses.values())}", lambda: all(map(passes, addresses.values())))


def write(tls, acknowledged, ended):
    number = 0
    while not ended.wait(0.02):
        number += 1
        try:
            if ask(hosts[names[number % len(names)]], tls, "PUT", f"/kv/kv/default/{number}", str(number))[0] == 204:
                acknowledged.append(number)
        except (OSError, http.client.HTTPException):
            pass


def start_prometheus():
    config = yaml.safe_load((DEPLOY / "prometheus/prometheus.yml").read_text())
    config["global"] = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    config["scrape_configs"][0]["static_configs"][0]["targets"] = [f"{host}:{ports['https']}" for host in hosts.values()]
    folder = home / "prometheus"
    shutil.copytree(home / "kula-certs/clients/prometheus", folder / "certs")
    shutil.copy(DEPLOY / "prometheus/alerts.yml", folder)
    (folder / "prometheus.yml").write_text(yaml.safe_dump(config))
    command = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={PROMETHEUS}"]
    with open(folder / "log", "w") as log:
        running["prometheus"] = subprocess.Popen(command, cwd=folder, stderr=log)


def series(query):
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://{PROMETHEUS}/api/v1/query?query={urllib.parse.quote(query)}", timeout=10) as answer:
        return json.load(answer)["data"]["result"]


def rehearse():
    make_secret()
    (home / "hosts").touch()
    subprocess.run(["mount", "--bind", home / "hosts", "/etc/hosts"], check=True)
    manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    manager.bind(str(home / "notify"))
    manager.settimeout(1)
    start_all(1)
    wait_for("a node tells systemd that it is ready", lambda: b"READY=1\nWATCHDOG=1" in manager.recv(4096))
    for node in running.values():
        node.send_signal(signal.SIGHUP)

    operator = ("--at", f"https://{hosts[names[0]]}:{ports['https']}", "--certs", "kula-certs")
    kula("cert", "issue", "client", "prometheus")
    kula(*operator, "role", "create", "prometheus", "--login")
    kula(*operator, "grant", "MONITOR", "on", "everything", "to", "prometheus")
    tls = ssl.create_default_context(cafile=home / "kula-certs/ca.crt")
    tls.load_cert_chain(home / "kula-certs/client.crt", home / "kula-certs/client.key")
    acknowledged, ended = [], threading.Event()
    writer = threading.Thread(target=write, args=(tls, acknowledged, ended), daemon=True)
    writer.start()
    wait_for("writes are acknowledged before any fault", lambda: len(acknowledged) >= 20)

    start_prometheus()
    wait_for("Prometheus finds all nodes ready, after a SIGHUP", lambda: len(series("kula_ready == 1")) == len(names))
    running[names[-1]].kill()
    wait_for("an alert fires for the killed node", lambda: series('ALERTS{alertstate="firing",event="peer_down"}'))

    for name in names:
        running[name].terminate()
    codes = [running[name].wait(pod["terminationGracePeriodSeconds"]) for name in names]
    assert codes[:-1] == [0] * (len(names) - 1), codes
    start_all(2)
    before = len(acknowledged)
    wait_for("writes go on at the new addresses", lambda: len(acknowledged) >= before + 20)
    ended.set()
    writer.join()
    is_there = lambda number: ask(hosts[names[-1]], tls, "GET", f"/kv/kv/default/{number}") == (200, str(number).encode())
    wait_for(f"all {len(acknowledged)} acknowledged writes are there", lambda: all(map(is_there, acknowledged)))
    labels = series("kula_ready")[0]["metric"]
    for panel in json.loads((DEPLOY / "grafana/kula.json").read_text())["panels"]:
        query = panel["targets"][0]["expr"].replace("$__rate_interval", "1m")
        query = re.sub(r"\$(\w+)", lambda variable: labels.get(variable[1], ""), query)
        wait_for(f"the dashboard's panel \"{panel['title']}\" has data", lambda query=query: series(query))


try:
    rehearse()
finally:
    for process in running.values():
        process.kill()
        process.wait()
shutil.rmtree(home)
