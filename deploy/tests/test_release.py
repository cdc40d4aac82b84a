"""The check of advisories before a release, and the joining of two processors' releases, on small folders."""

import os
import pathlib
import shutil
import tempfile
import unittest

from rendering import DEPLOY, Refused, run


class Advisories(unittest.TestCase):
    def refusal(self, cargo, *words):
        """The output of the script in an empty checkout, in which it cannot get far. `cargo` is a line of shell."""
        with tempfile.TemporaryDirectory() as directory:
            home = pathlib.Path(directory)
            (home / "deploy").mkdir()
            shutil.copy(DEPLOY / "release", home / "deploy")
            for name, line in {"git": "true", "cargo": cargo}.items():
                (home / name).write_text(f"#!/bin/sh\n{line}\n")
                (home / name).chmod(0o755)
            with self.assertRaises(Refused) as refused:
                run(home / "deploy/release", *words, env={**os.environ, "PATH": f"{home}:{os.environ['PATH']}"})
            return str(refused.exception)

    def test_advisories_that_cannot_be_read_stop_a_release_unless_it_is_unchecked(self):
        unreadable = 'test "$*" = "xtask advisories --if-readable"'
        self.assertIn("nothing was built", self.refusal(unreadable))
        self.assertNotIn("nothing was built", self.refusal(unreadable, "--unchecked"))
        self.assertNotIn("nothing was built", self.refusal("true"))

    def test_a_known_advisory_stops_even_an_unchecked_release(self):
        self.assertIn("nothing was built", self.refusal("false", "--unchecked"))


class Joining(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.home = pathlib.Path(directory.name)
        self.joined = self.home / "joined"

    def release(self, processor, version="1"):
        folder = pathlib.Path(tempfile.mkdtemp(dir=self.home))
        files = {"README.md": version, "chart.tgz": processor, f"kula-{version}-linux-{processor}.tar.gz": processor}
        for name, text in files.items():
            (folder / name).write_text(text)
        (folder / "SHA256SUMS").write_text(run("sha256sum", *files, cwd=folder))
        return folder

    def test_one_list_of_checksums_covers_both_processors(self):
        run(DEPLOY / "join-releases", self.joined, self.release("x86_64"), self.release("aarch64"))
        checked = run("sha256sum", "--check", "SHA256SUMS", cwd=self.joined).splitlines()
        files = ("README.md", "chart.tgz", "kula-1-linux-aarch64.tar.gz", "kula-1-linux-x86_64.tar.gz")
        self.assertCountEqual([line.split(":")[0] for line in checked], files)
        self.assertEqual((self.joined / "chart.tgz").read_text(), "x86_64")

    def test_folders_that_do_not_fit_leave_no_release(self):
        damaged = self.release("aarch64")
        (damaged / "chart.tgz").write_text("cut")
        for second, reason in (
            (damaged, "damaged"),
            (self.release("x86_64"), "same processor"),
            (self.release("aarch64", version="2"), "another version"),
        ):
            with self.assertRaisesRegex(Refused, reason):
                run(DEPLOY / "join-releases", self.joined, self.release("x86_64"), second)
            self.assertEqual(list(self.home.glob("joined*")), [])
