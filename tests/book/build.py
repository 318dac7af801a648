"""Builds docs/ with mdBook into the given directory, and checks every link of the result.

The pages are written to be read in the repository, so they link to files outside docs/. The book gets a copy of each.
"""

import os
import re
import shutil
import subprocess
import sys
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
LINK = re.compile(r"\[([^\[\]]*)\]\(([^)\s:#]+)(#[^)\s]*)?\)")
# This file becomes a page, so that the search finds its keys.
KEYS, KEYS_PAGE = ROOT / "config/brokerd.toml", "keys.md"


def keys_page():
    """Each section of the file gets a heading."""
    parts = re.split(r"\n\n(?=(?:#.*\n)*(?:# )?\[[\w.]+\]\n)", KEYS.read_text())
    page = f"# Configuration keys\n\n```toml\n{parts[0]}\n```\n"
    for part in parts[1:]:
        section = re.search(r"^(?:# )?\[([\w.]+)\]$", part, re.M)[1]
        page += f"\n## {section}\n\n```toml\n{part.rstrip()}\n```\n"
    return page


def place_in_book(target, source):
    """Where a linked file is below `source`. Copies it if needed. None for a directory without a page."""
    if target.is_dir():
        return place_in_book(target / "README.md", source) if (target / "README.md").exists() else None
    if target == KEYS:
        return source / KEYS_PAGE
    if target == DOCS / "SUMMARY.md":
        return source / "toc.html"
    if target.is_relative_to(DOCS):
        page = source / target.relative_to(DOCS)
        return page.with_name("index.html") if page.name == "README.md" else page
    # With this suffix, a browser shows the file instead of saving it.
    copy = source / "files" / f"{target.relative_to(ROOT)}.txt"
    copy.parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(target, copy)
    return copy


def with_book_links(page, source):
    def replace(link):
        text, target, anchor = link[1], (page.parent / link[2]).resolve(), link[3] or ""
        place = place_in_book(target, source)
        if place is None:
            return text
        path = os.path.relpath(place, (source / page.relative_to(DOCS)).parent)
        return f"[{text}]({path}{anchor if target.is_relative_to(DOCS) else ''})"

    return LINK.sub(replace, page.read_text())


def summary():
    """SUMMARY.md, with the page of keys and the contributors' pages."""
    text = (DOCS / "SUMMARY.md").read_text().replace("# Reference\n\n", f"# Reference\n\n- [Configuration keys]({KEYS_PAGE})\n")
    decisions = sorted((DOCS / "contributing/decisions").glob("*.md"), key=lambda page: (page.name != "README.md", page))
    for page in sorted((DOCS / "contributing").glob("*.md")) + decisions:
        title = page.read_text().splitlines()[0].removeprefix("# ")
        indent = "    " if page in decisions[1:] else "  "
        text += f"{indent}- [{title}]({page.relative_to(DOCS)})\n"
    names = [str(page.relative_to(DOCS)) for page in DOCS.rglob("*.md") if page.name != "SUMMARY.md"]
    unlisted = [name for name in names if f"({name})" not in text]
    if unlisted:
        sys.exit(f"docs/SUMMARY.md lacks these pages: {', '.join(unlisted)}")
    return text


class Page(HTMLParser):
    def __init__(self, path):
        super().__init__()
        self.ids, self.links = set(), []
        self.feed(path.read_text())

    def handle_starttag(self, tag, attributes):
        attributes = dict(attributes)
        self.ids.add(attributes.get("id"))
        self.links += [attributes[name] for name in ("href", "src") if tag in ("a", "img") and attributes.get(name)]


def broken_links(html):
    pages = {path: Page(path) for path in html.rglob("*.html") if path.name != "404.html"}
    for path, page in pages.items():
        for link in page.links:
            url = urlsplit(link)
            target = (path.parent / unquote(url.path)).resolve() if url.path else path
            has_anchor = not url.fragment or (target in pages and unquote(url.fragment) in pages[target].ids)
            if not url.scheme and not (target.exists() and has_anchor):
                yield f"{path.relative_to(html)}: {link}"


def main():
    book = Path(sys.argv[1]).resolve()
    source = book / "src"
    shutil.rmtree(source, ignore_errors=True)
    shutil.copytree(DOCS, source)
    (source / "book.toml").replace(book / "book.toml")
    for page in DOCS.rglob("*.md"):
        (source / page.relative_to(DOCS)).write_text(with_book_links(page, source))
    (source / KEYS_PAGE).write_text(keys_page())
    (source / "SUMMARY.md").write_text(summary())
    subprocess.run(["mdbook", "build", book], check=True)
    broken = sorted(broken_links(book / "html"))
    if broken:
        sys.exit("These links of the book lead nowhere:\n" + "\n".join(broken))
    print(f"The book begins at {book}/html/index.html")


if __name__ == "__main__":
    main()
