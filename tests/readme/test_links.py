"""Every link, and every page that a source file names, leads to a file and a heading. Needs no network."""

import os
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from urllib.parse import urlsplit

from markdown_it import MarkdownIt
from markdown_it.tree import SyntaxTreeNode
from mdit_py_plugins.anchors import anchors_plugin

ROOT = Path(__file__).resolve().parents[2]
BOOK = ROOT / "docs"
MARKDOWN = MarkdownIt().enable("table").use(anchors_plugin, max_level=6)


def files(*suffixes: str) -> Iterator[Path]:
    """The project's own files, without what builds and package managers put beside them."""
    yield from (path for path in ROOT.iterdir() if path.suffix in suffixes)
    for top in ("crates", "deploy", "docs", "fuzz", "proto", "tests", "xtask"):
        for directory, children, names in os.walk(ROOT / top):
            children[:] = [name for name in children if name not in ("target", "node_modules") and name[0] != "."]
            yield from (Path(directory, name) for name in names if name.endswith(suffixes))


@cache
def attributes(page: Path, *names: str) -> list[str]:
    tree = SyntaxTreeNode(MARKDOWN.parse(page.read_text(encoding="utf-8")))
    return [str(node.attrs[name]) for node in tree.walk(include_self=False) for name in names if name in node.attrs]


def links(page: Path) -> list[str]:
    return [link for link in attributes(page, "href", "src") if not urlsplit(link).scheme]


def target(page: Path, link: str) -> Path:
    return (page.parent / (urlsplit(link).path or page.name)).resolve()


def resolves(page: Path, link: str) -> bool:
    file, anchor = target(page, link), urlsplit(link).fragment
    return file.exists() and (not anchor or anchor in attributes(file, "id"))


def chapters() -> set[Path]:
    return {BOOK / link for link in links(BOOK / "SUMMARY.md")}


def test_links_resolve():
    broken = [f"{page}: {link}" for page in files(".md") for link in links(page) if not resolves(page, link)]
    assert not broken, "\n".join(broken)


def test_pages_that_sources_name_exist():
    broken = [
        f"{source}: {link}"
        for source in files(".js", ".properties", ".proto", ".py", ".rs", ".toml", ".tpl", ".txt", ".yaml", ".yml")
        for link in re.findall(r"\bdocs/[\w/-]+\.md(?:#[\w-]+)?", source.read_text(errors="replace"))
        if not resolves(ROOT / "README.md", link)
    ]
    assert not broken, "\n".join(broken)


def test_the_book_has_every_page():
    assert set(BOOK.rglob("*.md")) - {BOOK / "SUMMARY.md"} == chapters()


def test_no_link_leaves_the_book():
    published = chapters() | {*BOOK.rglob("*.png"), *BOOK.rglob("*.svg")}
    leaving = [f"{page}: {link}" for page in chapters() for link in links(page) if target(page, link) not in published]
    assert not leaving, "\n".join(leaving)
