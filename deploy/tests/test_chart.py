"""What the chart makes of its values. The real binary reads the settings and the arguments."""

import os
import pathlib
import re
import shutil
import tempfile
import unittest

import yaml
from rendering import ALL_PODS, CHART, DEPLOY, Refused, container, containers, pods, render, run, variables

KULA = os.environ["KULA_BINARY"]
COMMANDS = ("create", "prune", "follow")
EXTRAS = """
extraEnv: [{name: HTTPS_PROXY, value: "http://proxy.example:3128"}, {name: SSL_CERT_FILE, value: /store/ca.crt}]
extraVolumes: [{name: store, persistentVolumeClaim: {claimName: shared}}]
extraVolumeMounts: [{name: store, mountPath: /store}]
podLabels: {team: data, centre: 47110815}
podSecurityContext: {runAsNonRoot: true}
securityContext: {allowPrivilegeEscalation: false}
backup: {store: "file:///store/prod", podAnnotations: {mesh: none}}
"""


class Rollout(unittest.TestCase):
    def test_only_an_explicit_value_leaves_the_restarts_to_kubernetes(self):
        strategies = {(): "OnDelete", ("rollout.enabled=false",): "RollingUpdate"}
        for sets, strategy in strategies.items():
            objects = render(*sets)
            self.assertEqual(objects["StatefulSet/db"]["spec"]["updateStrategy"]["type"], strategy)
            self.assertEqual("Deployment/db-rollout" in objects, strategy == "OnDelete")


class Settings(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.own = variables(container(render(), "kula"))

    def accepted(self, *sets, values=""):
        """The variables that the values add, once the binary has read them."""
        added = dict(variables(container(render(*sets, values=values), "kula")).items() - self.own.items())
        run(KULA, "config", "show", env=added)
        return added

    def test_readiness_asks_whether_the_node_counts_as_a_replica(self):
        for value, route in (("image.tag=0.5.0", "replica"), ("readinessPath=/healthz/serving", "serving")):
            probe = container(render(value), "kula")["readinessProbe"]
            self.assertEqual(probe["httpGet"]["path"], f"/healthz/{route}")

    def test_master_keys_reach_the_nodes_alone_as_files(self):
        sets = ("encryption.secret=new", "encryption.previousSecret=old", "encryption.allowPlain=true")
        added, objects = self.accepted(*sets), render(*sets, ALL_PODS)
        self.assertEqual(added.pop("KULA_ENCRYPTION_ALLOW_PLAIN"), "true")
        volumes = objects["StatefulSet/db"]["spec"]["template"]["spec"]["volumes"]
        secrets = {volume["name"]: volume["secret"]["secretName"] for volume in volumes if "secret" in volume}
        mounts = container(objects, "kula")["volumeMounts"]
        files = {f"file:{mount['mountPath']}/master.key": secrets.get(mount["name"]) for mount in mounts}
        wanted = {"KULA_ENCRYPTION_KEY": "new", "KULA_ENCRYPTION_PREVIOUS_KEY": "old"}
        self.assertEqual({name: files[source] for name, source in added.items()}, wanted)
        self.assertEqual(yaml.safe_dump(objects).count("mountPath: /encryption/"), 2)
        self.assertEqual(self.accepted("encryption=null"), {})
        self.assertRaises(Refused, render, "encryption.previousSecret=old")

    def test_a_pod_converts_its_volume_with_the_nodes_keys_only_if_asked(self):
        sets = ("encryption.secret=new", "encryption.previousSecret=old")
        self.assertRaises(StopIteration, container, render(*sets), "encrypt")
        self.assertRaises(Refused, render, "encryption.convert=true")
        objects = render(*sets, "encryption.convert=true", "settings.audit.directory=/data/kula/lines")
        step, node = container(objects, "encrypt"), container(objects, "kula")
        self.assertEqual(len(variables(step)), 3)
        self.assertLessEqual(variables(step).items(), variables(node).items())
        self.assertEqual(step["volumeMounts"], [one for one in node["volumeMounts"] if one["name"] != "size"])
        data = variables(node)["KULA_NODE_DATA"]
        self.assertIn(f"--data={data}", step["args"])
        with tempfile.TemporaryDirectory() as folder:
            arguments = [one.replace(data, f"{folder}/kula") for one in step["args"]]
            self.assertIn("nothing to encrypt", run(KULA, *arguments, env=variables(step)))

    def test_the_audit_can_go_to_standard_output(self):
        self.assertEqual(self.accepted("audit.stdout=true"), {"KULA_AUDIT_STDOUT": "true"})
        self.assertEqual(self.accepted("settings.audit.stdout=false"), {"KULA_AUDIT_STDOUT": "false"})
        self.assertEqual(self.accepted("audit=null"), {})

    def test_off_lists_and_null_work_in_every_spelling(self):
        wanted = {"KULA_STORAGE_AUTO_SNAPSHOT": "off", "KULA_ACTORS_OFF": "expiry,lost"}
        for values in (
            "{storage.auto_snapshot: off, actors.off: [expiry, lost], log.level: null}",
            "{storage: {auto_snapshot: Off}, actors: {off: [expiry, lost]}, log: {level: null}}",
            "{storage.auto_snapshot: 'off', actors.off: 'expiry,lost'}",
        ):
            self.assertEqual(self.accepted(values=f"settings: {values}"), wanted)
        sets = ("settings.storage.auto_snapshot=off", "settings.actors.off={expiry,lost}")
        self.assertEqual(self.accepted(*sets), wanted)

    def test_a_setting_that_another_hides_is_named_with_a_remedy(self):
        values, nested = "settings: {log.level: warn}", "settings.log.level=info"
        self.assertEqual(self.accepted(nested, values=values), {"KULA_LOG_LEVEL": "warn"})
        with tempfile.TemporaryDirectory() as folder:
            # `helm template` prints no notes, so an object carries them.
            chart = shutil.copytree(DEPLOY / "helm/kula", f"{folder}/kula")
            carrier = 'kind: Notes\nmetadata: {name: db}\ntext: {{ include "kula/templates/NOTES.txt" . | toJson }}'
            pathlib.Path(chart, "templates/notes.yaml").write_text(carrier)
            notes = render(nested, values=values, chart=chart)["Notes/db"]["text"]
            (remedy,) = re.findall("WARNING: log.level is warn and not info.* --set '(.*)'", notes)
            self.assertNotIn("WARNING", render(nested, remedy, values=values, chart=chart)["Notes/db"]["text"])
        self.assertEqual(self.accepted(nested, remedy, values=values), {"KULA_LOG_LEVEL": "info"})

    def test_each_setting_of_the_reference_arrives_as_it_was_written(self):
        page = (DEPLOY.parent / "docs/reference/settings.md").read_text()
        rows = re.findall(r"^\| `(\S+)` \| (\w+)(?:, live)? \| `?(.*?)`? \| (.*)", page, re.MULTILINE)
        reserved = (DEPLOY / "helm/kula/templates/statefulset.yaml").read_text()
        values, wanted = "settings:\n", {}
        for key, kind, default, meaning in rows:
            text = "off" if kind == "string" and re.search(r"\boff\b", meaning) else default
            text = {"boolean": "false", "list": "[]"}.get(kind, text)
            if text and f'"{key}"' not in reserved:
                values += f"  {key}: {text}\n"
                wanted["KULA_" + key.replace(".", "_").upper()] = text.strip("[]")
        self.assertLessEqual({"off", "false", "", "0.4", "17179869184"}, set(wanted.values()))
        self.assertEqual(self.accepted(values=values), wanted)


class Pods(unittest.TestCase):
    def test_the_objects_fit_the_schema_of_kubernetes(self):
        for values in ("", EXTRAS):
            with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
                yaml.safe_dump_all(render(ALL_PODS, "monitoring.dashboard=true", values=values).values(), file)
                run("kubernetes-validate", "--strict", "--quiet", file.name)

    def test_a_quota_that_admits_the_nodes_admits_every_container(self):
        plain = [(DEPLOY / "kubernetes" / name).read_text() for name in ("kula.yaml", "backup.yaml", "rollout.yaml")]
        limits = ("{}", "{cpu: 2}", "{memory: 4Gi}", "{cpu: 2, memory: 4Gi}")
        installations = [render(ALL_PODS, values=f"resources: {{limits: {one}}}") for one in limits]
        for objects in [*installations, dict(enumerate(yaml.safe_load_all("---\n".join(plain))))]:
            for kind, demanded in container(objects, "kula")["resources"].items():
                for _, one in containers(objects):
                    self.assertLessEqual(set(demanded), set(one.get("resources", {}).get(kind, {})), one["name"])

    def test_values_set_the_resources_of_every_container(self):
        values = ("resources", "smallResources", "backup.resources", "backup.followResources")
        objects = render(ALL_PODS, *(f"{value}.requests.cpu={cpus}" for cpus, value in enumerate(values, 5)))
        for _, one in containers(objects):
            wanted = {"kula": 5, "create": 7, "prune": 7, "follow": 8}.get(one["name"], 6)
            self.assertEqual(one["resources"]["requests"]["cpu"], wanted, one["name"])

    def test_labels_and_security_contexts_reach_every_pod_and_no_selector(self):
        objects = render(ALL_PODS, values=EXTRAS)
        for pod, one in containers(objects):
            self.assertLessEqual({"team": "data", "centre": "47110815"}.items(), pod["metadata"]["labels"].items())
            self.assertEqual(pod["spec"]["securityContext"], {"runAsNonRoot": True})
            self.assertEqual(one["securityContext"], {"allowPrivilegeEscalation": False})
        for name, one in render(ALL_PODS).items():
            self.assertEqual(objects[name].get("spec", {}).get("selector"), one.get("spec", {}).get("selector"))
        for name in ("CronJob/db-backup", "Deployment/db-follow"):
            self.assertEqual(pods(objects)[name]["metadata"]["annotations"], {"mesh": "none"})

    def test_applying_the_set_again_changes_neither_its_size_nor_its_claims(self):
        spec = render("replicas=5")["StatefulSet/db"]["spec"]
        self.assertNotIn("replicas", spec)
        (claim,) = spec["volumeClaimTemplates"]
        self.assertEqual((claim["apiVersion"], claim["kind"]), ("v1", "PersistentVolumeClaim"))


class Stores(unittest.TestCase):
    def test_variables_and_volumes_go_to_exactly_the_containers_that_reach_the_store(self):
        for pod, one in containers(render(ALL_PODS, values=EXTRAS)):
            reaches = one["name"] in ("kula", *COMMANDS)
            mounted = {mount["name"] for mount in one["volumeMounts"]}
            self.assertEqual(("SSL_CERT_FILE" in variables(one), "store" in mounted), (reaches, reaches), one["name"])
            self.assertLessEqual(mounted, {"data", *(volume["name"] for volume in pod["spec"]["volumes"])})

    def test_the_cluster_is_reached_without_the_proxy(self):
        for further, wanted in (
            ("", {"NO_PROXY": "db-clients"}),
            ("{name: NO_PROXY}", {"NO_PROXY": "db-clients"}),
            ("{name: no_proxy, value: .svc}", {"no_proxy": ".svc,db-clients"}),
        ):
            objects = render(ALL_PODS, values=f"extraEnv: [{{name: https_proxy, value: p}}, {further}]")
            for name in COMMANDS:
                self.assertEqual(variables(container(objects, name)), {"https_proxy": "p"} | wanted)

    def test_each_cloud_gets_its_identity(self):
        for identity, store, flags in (
            ("", "az://b/p", []),
            ("aws", "s3://b/p", ["--aws-role"]),
            ("aws,backup.options={--aws-role}", "s3://b/p", ["--aws-role"]),
            ("azure", "az://b/p", ["--azure-identity"]),
            ("google", "gs://b/p", ["--google-identity"]),
        ):
            objects = render(ALL_PODS, f"backup.identity={identity},backup.store={store},serviceAccountAnnotations.a=b")
            for name in COMMANDS:
                arguments = container(objects, name)["args"]
                self.assertEqual([word for word in arguments if word.endswith(("-role", "-identity"))], flags)
                self.assertEqual(variables(container(objects, name))["STORE"], store)
                offered = re.findall(r"--[a-z-]+", run(KULA, "backup", name, "--help"))
                self.assertLessEqual({word.split("=")[0] for word in arguments[2:]}, set(offered))
            for name, pod in pods(objects).items():
                reaches = name in ("StatefulSet/db", "CronJob/db-backup", "Deployment/db-follow")
                account = objects["ServiceAccount/" + pod["spec"]["serviceAccountName"]]
                self.assertEqual(account["metadata"].get("annotations") == {"a": "b"}, reaches)
                label = pod["metadata"]["labels"].get("azure.workload.identity/use")
                self.assertEqual(label, "true" if reaches and identity == "azure" else None)

    def test_a_new_identity_restarts_the_nodes_and_a_new_store_does_not(self):
        def nodes(*sets):
            return pods(render(*sets))["StatefulSet/db"]

        self.assertEqual(nodes(ALL_PODS, "backup.store=s3://b"), nodes())
        self.assertNotEqual(nodes("backup.identity=aws"), nodes())
        self.assertNotEqual(nodes("backup.identity=aws,serviceAccountAnnotations.a=b"), nodes("backup.identity=aws"))


class Values(unittest.TestCase):
    def test_the_chart_works_as_a_dependency_with_a_condition(self):
        version = yaml.safe_load((DEPLOY / "helm/kula/Chart.yaml").read_text())["version"]
        dependency = {"name": "kula", "version": version, "condition": "kula.enabled"}
        with tempfile.TemporaryDirectory() as parent:
            chart = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}
            pathlib.Path(parent, "Chart.yaml").write_text(yaml.safe_dump(chart))
            os.mkdir(f"{parent}/charts")
            run("cp", "-rL", CHART, f"{parent}/charts")
            self.assertEqual(render("kula.enabled=true,global.shop=1", chart=parent), render())
            self.assertEqual(render("kula.enabled=false", chart=parent), {})

    def test_the_values_of_a_release_are_enough(self):
        """`helm upgrade --reuse-values` puts the installed chart's defaults in the place of the new ones."""
        with tempfile.TemporaryDirectory() as folder:
            chart = shutil.copytree(DEPLOY / "helm/kula", f"{folder}/kula")
            shutil.copy(DEPLOY / "tests/values-0.5.0.yaml", f"{chart}/values.yaml")
            sets = (ALL_PODS, "monitoring.enabled=true")
            self.assertEqual(render(*sets, chart=chart), render(*sets))

    def test_a_wrong_value_is_refused_by_its_name(self):
        for wrong, named in (
            ("replicas=2", "replicas"),
            ("replicas=257", "replicas"),
            ("replica=5", "replica"),
            ("maxReplicas=2", "maxReplicas"),
            ("storage.size=lots", "size"),
            ("backup.schedule=nightly", "schedule"),
            ("backup.store=azure://b", "store"),
            ("backup.identity=gcp", "identity"),
            ("backup.identity=azure,backup.store=gs://b", "must begin with az://"),
            ("backup.resources.cpu=1", "cpu"),
            (r"settings.node\.data=/tmp", "sets node.data itself"),
            ("settings.node.data=/tmp", "sets node.data itself"),
            (r"podLabels.app\.kubernetes\.io/name=x", "selects its pods"),
            ("extraEnv[0].name=KULA_NODE_DATA", "KULA_NODE_DATA"),
            ("extraVolumes[0].name=data", "data is taken"),
            ("extraVolumeMounts[0].name=x,extraVolumeMounts[0].mountPath=/x", "has no x"),
            ("extraVolumes[0].name=x,extraVolumeMounts[0].name=x,extraVolumeMounts[0].mountPath=/data/", "is taken"),
        ):
            with self.subTest(wrong), self.assertRaisesRegex(Refused, named):
                render(ALL_PODS, wrong)
