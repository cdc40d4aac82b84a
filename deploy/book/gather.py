"""Copies the manual into a folder for mdBook: gather.py CHECKOUT FOLDER.

The site has the index, and every page that links lead to from there, each at its path in the checkout.
Its table of contents is made of the index: a heading is a part, and a row of a table is a group of pages.
A link to a folder of docs/ gets a page that lists the folder. A link to a source becomes plain text.
"""

from __future__ import annotations

import posixpath
import re
import shutil
import sys
from pathlib import Path

HOME = "README.md"
INDEX = "docs/README.md"
# Code comes first, so that what looks like a link within it is passed over.
CODE_OR_LINK = re.compile(
    r"^ *(?P<fence>`{3,}).*?^ *(?P=fence)"
    r"|(?P<ticks>`+)[^\n]*?(?P=ticks)"
    r"|(?P<image>!?)\[(?P<text>(?:`[^`\n]*`|[^\[\]`])*)\]\((?P<url>[^)\s]+)\)",
    re.MULTILINE | re.DOTALL,
)


def resolved(page: str, path: str) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), path)) if path else page


def on_site(page: str) -> str:
    return re.sub(r"(^|/)README\.md$", r"\1index.md", page)


class Book:
    def __init__(self, root: Path) -> None:
        self.root = root
        self.pages: dict[str, str] = {}
        self.files: set[str] = set()
        # The generated page of each linked folder, and the pages that it lists.
        self.listings: dict[str, list[str]] = {}
        self.titles: dict[str, str] = {}
        self.waiting = [HOME, INDEX]
        while self.waiting:
            page = self.waiting.pop()
            if page not in self.pages:
                self.pages[page] = self.relinked(page)

    def text(self, page: str) -> str:
        if page not in self.listings:
            return (self.root / page).read_text(encoding="utf-8")
        items = "".join(f"- [{self.title(item)}]({posixpath.basename(item)})\n" for item in self.listings[page])
        return f"# {self.titles[page]}\n\n{items}"

    def title(self, page: str) -> str:
        heading = re.search(r"^# (.+)", self.text(page), re.MULTILINE)
        return re.sub(r"[\[\]]", r"\\\g<0>", heading[1]) if heading else page

    def page_of(self, target: str, name: str) -> str:
        """The target itself, or the page that stands for a folder, which the first link to it names."""
        readme = f"{target}/README.md"
        if (self.root / readme).is_file():
            return readme
        if not (target.startswith("docs/") and (self.root / target).is_dir()):
            return target
        self.listings[readme] = sorted(f"{target}/{page.name}" for page in (self.root / target).glob("*.md"))
        self.titles.setdefault(readme, name[:1].upper() + name[1:])
        return readme

    def relinked(self, page: str) -> str:
        def replacement(link: re.Match[str]) -> str:
            if not link["url"] or "://" in link["url"] or link["url"].startswith("#"):
                return link[0]
            path, mark, anchor = link["url"].partition("#")
            target = resolved(page, path)
            if target.startswith(("../", "/")) or not (self.root / target).exists():
                # The check of the site reports it, together with all others.
                return link[0]
            target = self.page_of(target, link["text"])
            if target.endswith(".md"):
                self.waiting.append(target)
            elif link["image"] or target.startswith("docs/"):
                self.files.add(target)
            else:
                return link["text"]
            url = posixpath.relpath(on_site(target), posixpath.dirname(page) or ".")
            return f"{link['image']}[{link['text']}]({url}{mark}{anchor})"

        return CODE_OR_LINK.sub(replacement, self.text(page))

    def summary(self) -> str:
        lines = [f"[Overview]({on_site(HOME)})", f"[Contents]({on_site(INDEX)})"]
        unlisted = set(self.pages) - {HOME, INDEX}

        def chapters(pages: list[str], depth: int) -> None:
            for page in pages:
                if page in unlisted:
                    unlisted.remove(page)
                    lines.append(f"{'  ' * depth}- [{self.title(page)}]({on_site(page)})")
                    chapters(self.listings.get(page, []), depth + 1)

        for line in self.text(INDEX).splitlines():
            links = [link for link in CODE_OR_LINK.finditer(line) if link["url"]]
            if line.startswith("## "):
                lines.append(f"\n# {line[3:]}\n")
            elif line.startswith("|") and links:
                lines.append(f"- [{line.split('|')[1].strip()}]()")
                chapters([self.page_of(resolved(INDEX, it["url"].partition("#")[0]), it["text"]) for it in links], 1)
        if unlisted:
            lines.append("- [Beside the sources]()")
            chapters(sorted(unlisted), 1)
        return "\n".join(lines) + "\n"

    def write(self, folder: Path) -> None:
        texts = {on_site(page): text for page, text in self.pages.items()} | {"SUMMARY.md": self.summary()}
        for name in [*texts, *self.files]:
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
        for name, text in texts.items():
            (folder / name).write_text(text, encoding="utf-8")
        for name in self.files:
            shutil.copyfile(self.root / name, folder / name)


if __name__ == "__main__":
    Book(Path(sys.argv[1])).write(Path(sys.argv[2]))
