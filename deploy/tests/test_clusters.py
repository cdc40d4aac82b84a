"""Several clusters in one Prometheus, through promtool: every alert and every panel keeps to its own cluster."""

import json
import pathlib
import re
import tempfile
import unittest

import yaml
from rendering import DEPLOY, render, run

RULES = yaml.safe_load((DEPLOY / "prometheus/alerts.yml").read_text())
ALERTS = {rule["alert"] for group in RULES["groups"] for rule in group["rules"] if "alert" in rule}
CLUSTER_LABELS = ("cluster", "namespace", "kula_cluster")
STEP_S, STEPS = 240, 740
NOW = f"0+{STEP_S}"
# Series as START+STEP, in a cluster that has every fault and in one that has none. A new alert needs its row.
SERIES = [
    ("up", {}, "0+0", "1+0"),
    ("kula_ready", {}, "0+0", "1+0"),
    ("kula_requests_total", {"outcome": "timeout"}, "0+10", "0+0"),
    ("kula_requests_total", {"outcome": "ok"}, "0+10", "0+100000"),
    ("kula_repair_incomplete_ranges", {}, "1+0", "0+0"),
    ("kula_disk_free_bytes", {}, "1+0", "90+0"),
    ("kula_disk_size_bytes", {}, "100+0", "100+0"),
    ("kula_process_open_files", {}, "99+0", "1+0"),
    ("kula_process_files_max", {}, "100+0", "100+0"),
    ("kula_hints_waiting", {}, "1+0", "0+0"),
    ("kula_tls_certificate_expires_soon", {}, "1+0", "0+0"),
    ("kula_unencrypted_members", {}, "1+0", "0+0"),
    ("kula_repair_seal_age_seconds", {}, NOW, "1+0"),
    ("kula_change_log_seconds", {}, "1+0", "9999+0"),
    ("kula_change_log_breaks_total", {}, "1+0", "0+0"),
    ("kula_backup_newest_timestamp_seconds", {}, "1+0", NOW),
    ("kula_backup_newest_timestamp_seconds", {"instance": "db-1"}, "0+0", NOW),
    ("kula_backup_newest_timestamp_seconds", {"instance": "db-2"}, "0+0", "0+0"),
    ("kula_backup_archive_on", {}, "1+0", "1+0"),
    ("kula_backup_restorable_timestamp_seconds", {}, "1000+0", NOW),
    ("kula_backup_all_restorable_timestamp_seconds", {}, "1+0", NOW),
    *(("kula_log_events_total", {"event": event}, "0+1", "0+0") for event in ("cut_off", "peer_down", "hints_kept")),
]


def selector(labels):
    return "{" + ",".join(f'{name}="{value}"' for name, value in labels.items()) + "}"


def series(metric, labels, values, steps=STEPS):
    return {"series": metric + selector({"job": "kula", "instance": "db-0"} | labels), "values": f"{values}x{steps}"}


def cluster(labels, is_sick):
    return [series(metric, labels | own, sick if is_sick else well) for metric, own, sick, well in SERIES]


def promtool(rules, inputs, queries):
    with tempfile.TemporaryDirectory() as folder:
        test = {"interval": f"{STEP_S}s", "input_series": inputs, "promql_expr_test": queries}
        file = {"rule_files": ["rules.yml"], "evaluation_interval": "1h", "tests": [test]}
        pathlib.Path(folder, "rules.yml").write_text(json.dumps(rules))
        pathlib.Path(folder, "test.yml").write_text(json.dumps(file))
        run("promtool", "test", "rules", "test.yml", cwd=folder)


def firing(alerts, clusters, at="49h"):
    """Expects exactly these alerts, once for each of these clusters."""
    query = f'count by (alertname, {", ".join(CLUSTER_LABELS)}) (ALERTS{{alertstate="firing"}})'
    samples = [{"labels": selector({"alertname": alert} | one), "value": 1} for alert in alerts for one in clusters]
    return {"expr": query, "eval_time": at, "exp_samples": samples}


def install(*sets, release="db", namespace="prod"):
    """The rules of a release, and the labels that its PodMonitor gives to all targets."""
    objects = render("monitoring.enabled=true", *sets, release=release, namespace=namespace)
    steps = objects[f"PodMonitor/{release}"]["spec"]["podMetricsEndpoints"][0]["relabelings"]
    labels = {step["targetLabel"]: step["replacement"] for step in steps if "replacement" in step}
    return objects[f"PrometheusRule/{release}"]["spec"], {"namespace": namespace} | labels


class Alerts(unittest.TestCase):
    def test_a_healthy_cluster_hides_no_alert_of_another(self):
        sick = [{}, *({label: "sick"} for label in CLUSTER_LABELS)]
        well = [{label: "well"} for label in ("job", *CLUSTER_LABELS)]
        inputs = [one for labels in sick + well for one in cluster(labels, labels in sick)]
        promtool(RULES, inputs, [firing(ALERTS, sick)])

    def test_a_release_raises_the_alerts_of_its_own_cluster_only(self):
        releases = [(install(), True), (install(release="other"), False), (install(namespace="staging"), True)]
        inputs = [one for (_, labels), is_sick in releases for one in cluster(labels, is_sick)]
        for (rules, labels), is_sick in releases:
            promtool(rules, inputs, [firing(ALERTS if is_sick else [], [labels])])

    def test_a_first_backup_is_missed_after_a_day_if_backups_are_on(self):
        for (rules, labels), marks, alerts in (
            (install("backup.enabled=true"), {}, ["KulaBackupNever"]),
            (install(), {}, []),
            ((RULES, {}), {"kula_backups": "on"}, ["KulaBackupNever"]),
            ((RULES, {}), {}, []),
        ):
            values = f"0+0x{28 * 3600 // STEP_S} {28 * 3600}+0"
            inputs = [series("kula_backup_newest_timestamp_seconds", labels | marks, values)]
            promtool(rules, inputs, [firing([], [], "25h"), firing(alerts, [labels], "27h"), firing([], [], "29h")])


class Dashboard(unittest.TestCase):
    def test_a_panel_shows_the_chosen_cluster_and_no_other(self):
        board = json.loads((DEPLOY / "grafana/kula.json").read_text())
        queries = [target["expr"] for panel in board["panels"] for target in panel["targets"]]
        inputs = [
            series(metric, {"quantile": "0.99", "le": bound}, "1+1", steps=15)
            for metric in set(re.findall(r"kula_\w+", " ".join(queries)))
            for bound in ("1", "+Inf")
        ]
        own = {one["name"]: "" for one in board["templating"]["list"]} | {"job": "kula", "__rate_interval": "10m"}
        tests = []
        for chosen in (own, *(own | {label: "other"} for label in ("job", *CLUSTER_LABELS))):
            for query in queries:
                query = re.sub(r"\$(\w+)", lambda variable, chosen=chosen: chosen[variable[1]], query)
                samples = [{"labels": "{}", "value": 1}] if chosen is own else []
                tests.append({"expr": f"group(({query}) > 0)", "eval_time": "1h", "exp_samples": samples})
        promtool({"groups": []}, inputs, tests)
