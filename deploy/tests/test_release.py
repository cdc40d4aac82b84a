"""The joining of two processors' releases, on small folders."""

import pathlib
import tempfile
import unittest

from rendering import DEPLOY, Refused, run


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
