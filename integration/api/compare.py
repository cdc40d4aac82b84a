#!/usr/bin/env python3
"""Compares the Rust API of docs/develop/rust-api.md with that of a release. Exits with 1 if a program could break.

cargo-semver-checks judges one whole crate, so it gets the items that the API reaches as one crate. This script compares
what the checker ignores: the types of parameters, results and fields, written traits, and the item behind each path.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from link import Linker
from reach import Crates, read

ROOT = Path(__file__).resolve().parents[2]
WORK = ROOT / "target/api"
CHECKER_VERSION = "0.51.0"
CHECKER = WORK / f"checker-{CHECKER_VERSION}/bin/cargo-semver-checks"
RUSTDOC_FLAGS = "-Zunstable-options --output-format=json --document-private-items --document-hidden-items"


def roots() -> dict[str, list[str]]:
    """The crates in the page's table with their items. An empty list stands for all public items."""
    rows = re.findall(r"^\W*(kula-[\w-]+)`\s*\|(.*)", (ROOT / "docs/develop/rust-api.md").read_text(), re.MULTILINE)
    named = {package.replace("-", "_"): re.findall(r"`(\w+)`", items) for package, items in rows}
    if named.get("kula_client") != [] or named.get("kula_extension") != []:
        sys.exit("the table of docs/develop/rust-api.md must name all of kula-client and kula-extension")
    return named


def document(sources: Path, folder: Path) -> None:
    """Writes rustdoc's JSON of the crates that the API can reach into `folder`."""
    tree = ["cargo", "tree", "--locked", "--edges=normal", "--prefix=none", "-p", "kula-client", "-p", "kula-extension"]
    used = re.findall(r"^kula-[\w-]+", subprocess.check_output(tree, cwd=sources, text=True), re.MULTILINE)
    packages = sorted({*used, *(crate.replace("_", "-") for crate in roots())})
    # Only unstable rustdoc writes JSON. The variable would make cargo rebuild the tests, hence a folder of its own.
    flags = f"{RUSTDOC_FLAGS} --cap-lints=allow --cfg tokio_unstable"
    environment = {**os.environ, "RUSTC_BOOTSTRAP": "1", "RUSTDOCFLAGS": flags, "CARGO_TARGET_DIR": str(WORK / "build")}
    # Cargo would take the crates of the other commit for these, if they have the same version and are newer.
    for stale in [WORK / "build/doc", *WORK.glob("build/debug/.fingerprint/kula-*")]:
        shutil.rmtree(stale, ignore_errors=True)
    command = ["cargo", "doc", "--quiet", "--locked", "--lib", "--no-deps", *(f"--package={name}" for name in packages)]
    subprocess.run(command, cwd=sources, env=environment, check=True)
    shutil.rmtree(folder, ignore_errors=True)
    (WORK / "build/doc").rename(folder)


def released(commit: str) -> Crates:
    asked = [["git", "rev-parse", commit], ["rustc", "--version"]]
    inputs = [subprocess.check_output(command, cwd=ROOT) for command in asked], sorted(roots())
    folder = WORK / f"release-{hashlib.sha256(repr(inputs).encode()).hexdigest()[:16]}"
    if not folder.exists():
        # Below this repository, cargo would read the configuration of both commits.
        with tempfile.TemporaryDirectory() as sources:
            archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
            subprocess.run(["tar", "-xf", "-", "-C", sources], input=archive, check=True)
            shutil.copy(ROOT / "rust-toolchain.toml", sources)
            document(Path(sources), folder)
    return Crates(read(folder), roots())


def install_checker() -> None:
    if not CHECKER.exists():
        print(f"building cargo-semver-checks {CHECKER_VERSION}", flush=True)
        # Optimising the checker takes far longer than its one run.
        command = ["cargo", "install", "--quiet", "--locked", "--debug", "--config=profile.dev.debug=false"]
        command.append('--config=profile.dev.package."*".opt-level=0')
        subprocess.run([*command, "--root", CHECKER.parents[1], f"cargo-semver-checks@{CHECKER_VERSION}"], check=True)


def passes_checker(old: Crates, new: Crates) -> bool:
    # By the version numbers alone, a step from 0.2 to 0.3 may break anything, and nothing would be checked.
    command = [str(CHECKER), "semver-checks", "--release-type=minor"]
    for side, crates in ("baseline", old), ("current", new):
        (WORK / f"{side}.json").write_text(json.dumps(Linker(crates).linked()))
        command.append(f"--{side}-rustdoc={WORK}/{side}.json")
    checked = subprocess.run(command, capture_output=True, text=True)
    if checked.returncode != 0:
        print(checked.stdout, checked.stderr, flush=True)
    return checked.returncode == 0


def faults_between(old: Crates, new: Crates) -> list[str]:
    paths = {path for (path, _), _ in old.promised_paths().items() - new.promised_paths().items()}
    paths |= old.exported_roots - new.exported_roots
    changed = {name for name, _ in old.signatures() - new.signatures()}
    faults = [f"{name}: docs/develop/rust-api.md names it, and it does not exist" for name in new.missing_roots]
    faults += [f"{path}: this path is gone or hidden, or leads to another item" for path in sorted(paths)]
    faults += [f"{name}: it is gone or hidden, or its type differs" for name in sorted(changed - paths)]
    return faults if passes_checker(old, new) else [*faults, "cargo-semver-checks fails"]


def set_conflict_aside(old: Crates, new: Crates) -> None:
    """Leaves out the one variant that 0.3.0 promises and 0.2.0 rules out, as docs/operate/upgrade.md says."""
    places = {name: place for place, name in new.reached.items()}
    variant = next((name for name in places if name.endswith("::SstableError::NoMemory")), None)
    if variant and variant not in old.reached.values():
        new.item(places[variant.rpartition("::")[0]])["inner"]["enum"]["variants"].remove(places[variant][1])
        del new.reached[places[variant]]
        print(f"1 item is not compared: {variant}, on which the releases 0.2.0 and 0.3.0 disagree")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", nargs="?", default="61beeb26", help="the release; 0.5.0 unless given")
    commit = parser.parse_args().commit
    install_checker()
    old = released(commit)
    document(ROOT, WORK / "current")
    new = Crates(read(WORK / "current"), roots(), old)
    set_conflict_aside(old, new)
    faults = faults_between(old, new)
    crates = {crate for crate, _ in old.reached}
    print(*faults, f"{len(old.reached)} items in {len(crates)} crates of {commit}: {len(faults)} faults", sep="\n")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
