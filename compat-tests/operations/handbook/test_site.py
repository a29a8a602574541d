"""The handbook builds as a site, with the mdBook that the workflow installs."""

import json
import re
import shutil
from html.parser import HTMLParser
from urllib.parse import urlsplit

import pytest

from harness import conda
from harness.node import node_modules
from harness.project import ROOT, TESTS
from operations.handbook.pages import HANDBOOK, PAGES

pytestmark = pytest.mark.micromamba


def mdbook():
    package = re.search(r"mdbook=\S+", (ROOT / ".github/workflows/handbook.yml").read_text())[0]
    return conda.programs("mdbook", package) / "mdbook"


class HtmlPage(HTMLParser):
    """The ids of a page, and its links within the site."""

    def __init__(self, path):
        super().__init__()
        self.ids = set()
        self.links = []
        self.feed(path.read_text())

    def handle_starttag(self, tag, attributes):
        for name, value in attributes:
            if name == "id":
                self.ids.add(value)
            elif name in ("href", "src") and not urlsplit(value).scheme:
                self.links.append(urlsplit(value))


def test_site_has_every_page_in_its_search_and_no_broken_link(sandbox):
    site = sandbox.path / "site"
    build = sandbox.run([mdbook(), "build", HANDBOOK, "--dest-dir", site])
    assert not re.search("WARN|ERROR", build.stderr), build.stderr
    pages = {f"{page.stem}.html": HtmlPage(site / f"{page.stem}.html") for page in PAGES[1:]}
    [search_index] = [path.read_text() for path in site.glob("searchindex*.js")]
    assert [name for name in pages if f'"{name}#' not in search_index] == []

    links = [(name, link.path or name, link.fragment) for name, page in pages.items() for link in page.links]
    assert sum(source != target and bool(section) for source, target, section in links) > 100
    for source, target, section in links:
        assert (site / target).is_file(), f"{source}: {target}"
        assert not section or section in pages[target].ids, f"{source}: {target}#{section}"


@pytest.mark.extended
@pytest.mark.node
@pytest.mark.chromium
def test_tables_of_sentences_fit_a_phone(sandbox):
    site = sandbox.path / "site"
    sandbox.run([mdbook(), "build", HANDBOOK, "--dest-dir", site])
    # Node looks for packages next to the script.
    script = shutil.copy(TESTS / "operations/handbook/phone.mjs", sandbox.path)
    (sandbox.path / "node_modules").symlink_to(node_modules(TESTS / "operations/dashboard"))

    tables = json.loads(sandbox.run(["node", script, (site / "known-issues.html").as_uri()]).stdout)

    assert len(tables) > 5
    assert [table for table in tables if table["overflow"] > 0] == []
    assert {table["label"] for table in tables} == {'"Issue"'}
