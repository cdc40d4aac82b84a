"""The two programs of deploy/manual, on small checkouts and sites. They need no mdBook."""

import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

BOOK = Path(__file__).resolve().parents[1] / "book"


class BookTest(unittest.TestCase):
    def folder(self, files):
        temporary = tempfile.TemporaryDirectory()
        self.addCleanup(temporary.cleanup)
        root = Path(temporary.name)
        for name, text in files.items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(text)
        return root

    def test_the_index_gives_the_contents_and_links_follow_the_site(self):
        links = "[guide](../../deploy/README.md#x), [`a.rs`](../../a.rs), `[code](../../a.rs)`, ![picture](p.png)"
        root = self.folder(
            {
                "README.md": "# Kula",
                "a.rs": "",
                "deploy/README.md": "# Deploying",
                "docs/README.md": "# Manual\n## Start\n| Topic | Pages |\n| Begin | [a](start/a.md), [codes](codes/) |",
                "docs/start/a.md": f"# First\n{links}\n```\n[block](../../a.rs)\n```",
                "docs/start/p.png": "",
                "docs/codes/K1.md": "# K1",
                "docs/unlinked.md": "# Unlinked",
            }
        )
        out = root / "out"
        subprocess.run([sys.executable, "-B", BOOK / "gather.py", root, out], check=True)
        self.assertEqual(
            (out / "SUMMARY.md").read_text().split("# Start\n\n")[1].splitlines(),
            [
                "- [Begin]()",
                "  - [First](docs/start/a.md)",
                "  - [Codes](docs/codes/index.md)",
                "    - [K1](docs/codes/K1.md)",
                "- [Beside the sources]()",
                "  - [Deploying](deploy/index.md)",
            ],
        )
        links = "[guide](../../deploy/index.md#x), `a.rs`, `[code](../../a.rs)`, ![picture](p.png)"
        self.assertEqual((out / "docs/start/a.md").read_text(), f"# First\n{links}\n```\n[block](../../a.rs)\n```")
        self.assertTrue((out / "docs/start/p.png").exists())

    def test_a_link_needs_its_file_and_its_anchor_within_the_site(self):
        good = ["a/b.html#there", "#here", "https://example.org/"]
        bad = ["#there", "../outside.html", "a", "a/b.html#here", "gone.html"]
        page = '<h1 id="here">' + "".join(f'<a href="{url}">' for url in good + bad)
        root = self.folder({"site/index.html": page, "site/a/b.html": '<h2 id="there">', "outside.html": ""})
        run = subprocess.run([sys.executable, "-B", BOOK / "check.py", root / "site"], capture_output=True, text=True)
        self.assertEqual(run.returncode, 1)
        self.assertEqual(run.stderr.splitlines(), [f"index.html: the link {url} leads nowhere" for url in bad])
