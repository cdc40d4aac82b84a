"""Checks that each link of a built site leads to one of its files, and each anchor to an id there: check.py SITE."""

from __future__ import annotations

import sys
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit


class Page(HTMLParser):
    def __init__(self, file: Path) -> None:
        super().__init__()
        self.ids: set[str] = set()
        self.urls: set[str] = set()
        self.feed(file.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.ids.update(value for name, value in attrs if name == "id" and value)
        self.urls.update(value for name, value in attrs if name in ("href", "src") and value and tag != "base")


def faults(site: Path) -> list[str]:
    site = site.resolve()
    pages = {file: Page(file) for file in sorted(site.rglob("*.html"))}
    found = [] if site / "index.html" in pages else ["the site has no index.html"]
    for file, page in pages.items():
        for url in sorted(page.urls):
            parts = urlsplit(url)
            if parts.scheme:
                continue
            target = (file.parent / unquote(parts.path)).resolve() if parts.path else file
            has_anchor = not parts.fragment or (target in pages and unquote(parts.fragment) in pages[target].ids)
            if not (target.is_relative_to(site) and target.is_file() and has_anchor):
                found.append(f"{file.relative_to(site)}: the link {url} leads nowhere")
    return found


if __name__ == "__main__":
    sys.exit("\n".join(faults(Path(sys.argv[1]))) or 0)
