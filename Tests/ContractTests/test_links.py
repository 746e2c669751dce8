"""Every relative link in the repository's Markdown files leads to a file, and to a heading if it names one."""

import re
import subprocess

from node import ROOT


def prose(path):
    return re.sub(r"^ *```.*?^ *```$", "", path.read_text(), flags=re.DOTALL | re.MULTILINE)


def anchors(path):
    """The anchors that GitHub gives the headings."""
    headings = re.findall(r"^#+ (.*)$", prose(path), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def links(path):
    return re.findall(r"\]\((?!\w+:)([^)\s]+)\)", re.sub(r"`[^`\n]*`", "", prose(path)))


def broken_links(path):
    def is_broken(link):
        name, _, anchor = link.partition("#")
        target = path.parent / name if name else path
        return not target.exists() or (anchor and target.suffix == ".md" and anchor not in anchors(target))
    return [link for link in links(path) if is_broken(link)]


def test_no_link_is_broken():
    names = subprocess.run(["git", "ls-files", "*.md"], cwd=ROOT, capture_output=True, text=True, check=True).stdout
    assert {name: broken for name in names.splitlines() if (broken := broken_links(ROOT / name))} == {}


def test_every_table_of_the_manual_has_a_header():
    """A section that is inserted into a table leaves its last rows without one."""
    headless = re.compile(r"\n\n\|.*\n(?!\|:?-)")
    assert [path.name for path in (ROOT / "docs").glob("*.md") if headless.search(path.read_text())] == []


def test_the_readme_links_to_every_page_of_the_manual():
    linked = {link.partition("#")[0] for link in links(ROOT / "README.md")}
    assert {f"docs/{path.name}" for path in (ROOT / "docs").glob("*.md")} - linked == set()


def test_broken_links_are_found(tmp_path):
    page = tmp_path / "a.md"
    page.write_text("# A `b`, c\n[x](#a-b-c) [x](a.md#d) [`x`](b.md) [x](https://example.com)\n")
    assert broken_links(page) == ["a.md#d", "b.md"]
