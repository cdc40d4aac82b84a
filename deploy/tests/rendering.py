"""Renders the chart for the tests of this folder, which deploy/check runs with KULA_CHART and KULA_BINARY set."""

import os
import pathlib
import subprocess

import yaml

DEPLOY = pathlib.Path(__file__).resolve().parent.parent
CHART = os.environ.get("KULA_CHART", DEPLOY / "helm/kula")
ALL_PODS = "backup.enabled=true,backup.follow=true"


class Refused(Exception):
    """A program has failed; the text is its output."""


def run(*command, **options):
    ended = subprocess.run(command, capture_output=True, text=True, **options)
    if ended.returncode:
        raise Refused(ended.stdout + ended.stderr)
    return ended.stdout


def render(*sets, values="", chart=CHART, release="db", namespace="prod"):
    """The objects by kind and name, such as StatefulSet/db. `values` is the text of a values file."""
    options = [f"--set={one}" for one in sets]
    text = run("helm", "template", release, chart, "--namespace", namespace, "--values=-", *options, input=values)
    documents = yaml.load_all(text, getattr(yaml, "CSafeLoader", yaml.SafeLoader))
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in documents if one}


def pods(objects):
    owners = {name: one.get("spec", {}).get("jobTemplate", one).get("spec", {}) for name, one in objects.items()}
    return {name: spec["template"] for name, spec in owners.items() if "template" in spec}


def containers(objects):
    """Pairs of a pod and one of its containers."""
    kinds = ("initContainers", "containers")
    return [(pod, one) for pod in pods(objects).values() for kind in kinds for one in pod["spec"].get(kind, [])]


def container(objects, name):
    return next(one for _, one in containers(objects) if one["name"] == name)


def variables(container):
    return {one["name"]: one["value"] for one in container.get("env", []) if "value" in one}
