"""Everything that points into the handbook arrives: links, error messages, `--help` and alert rules."""

import os
import re
from pathlib import Path

import pytest

from harness.project import ROOT, TESTS
from operations.handbook.pages import HANDBOOK, PAGES, anchor, anchors

pytestmark = pytest.mark.standard


def sources():
    """Each file's text on one line, so that a reference may span lines."""
    files = [Path(top) / name for part in ("src", "docker") for top, _, names in os.walk(ROOT / part) for name in names]
    files += [*ROOT.glob(".github/*.md"), *ROOT.glob("bench/results/*.md"), TESTS / "qualification/README.md"]
    for file in [ROOT / "README.md", ROOT / "bench/README.md", TESTS / "README.md", *files]:
        yield file, re.sub(r"\\?\n\s*(?://[/!]? )?", " ", file.read_text(errors="replace")).replace("  ", " ")


def resolves(file, section):
    return file.exists() and (not section or section in anchors(file))


def test_markdown_links_resolve():
    links = [
        (file, target)
        for file, text in sources()
        if file.suffix == ".md"
        for target in re.findall(r"\](?:\(|: )(?!\w+:)([\w./#-]*[.#][\w./#-]+)", text)
    ]
    assert len(links) > 100
    for file, target in links:
        path, _, section = target.partition("#")
        assert resolves(file.parent / path if path else file, section), f"{file}: {target}"


def test_help_commands_name_pages_and_sections():
    # The longest name first, because `kubernetes` begins `kubernetes-backups`.
    pages = "|".join(sorted((page.stem for page in PAGES), key=len, reverse=True))
    references = [
        (file, *found)
        for file, text in sources()
        if file not in (ROOT / "src/ferrokeeper/src/help.rs", HANDBOOK / "src/lib.rs")
        for found in re.findall(rf"\bhelp ({pages})(?: ([a-z][\w-]*)(?=[`\"')])|)", text)
    ]
    assert any(section for _, _, section in references)
    for file, page, section in references:
        assert resolves(HANDBOOK / f"{page}.md", section), f"{file}: help {page} {section}"


@pytest.mark.parametrize("page", PAGES[1:], ids=lambda page: page.name)
def test_page_is_listed_and_ends_with_known_issues(page):
    sections = anchors(page)
    assert len(set(sections[1:])) == len(sections[1:]), "`help PAGE SECTION` finds only the first of two"
    assert "known-issues" not in sections[1:-1]
    first = HANDBOOK / "troubleshooting.md"
    assert page == first or f"]({page.name})" in first.read_text()


def test_known_issues_are_on_one_page_and_say_whom_they_concern_and_what_to_do():
    for page in PAGES:
        _, heading, pointer = page.read_text().partition("\n## Known issues\n")
        assert not heading or ("](known-issues.md#" in pointer and "\n- " not in pointer), page.name
    for section in (HANDBOOK / "known-issues.md").read_text().split("\n### ")[1:]:
        assert "Concerns" in section and "What to do" in section, section
        for row in re.findall(r"^\| .*", section, re.M):
            assert re.fullmatch(r"(\| [^|]+ ){3}\|", row), row


@pytest.mark.parametrize(
    ("product", "file", "before_version"),
    [
        ("Kafka", "clients/programs/products.py", '"KAFKA_VERSION", "'),
        ("Solr", "clients/programs/products.py", '"SOLR_VERSION", "'),
        ("HBase", "clients/programs/products.py", '"HBASE_VERSION", "'),
        ("ZooKeeper server", "harness/java.py", '"ZK_VERSION", "'),
        ("Java client", "clients/java/pom.xml", "<zookeeper.version>"),
        ("Curator", "clients/java/pom.xml", "<curator.version>"),
        ("Kazoo", "uv.lock", 'name = "kazoo"\nversion = "'),
    ],
)
def test_the_tested_version_is_named(product, file, before_version):
    version = re.search(rf"{before_version}([\d.]+)", (TESTS / file).read_text())[1]
    assert re.search(rf"^\| {product} \|[^|]* {version} \|", (HANDBOOK / "compatibility.md").read_text(), re.M)


def test_every_alert_has_an_entry():
    alerts = re.findall(r"- alert: (\w+)", (ROOT / "docker/helm/alerts.yml").read_text())
    entries = [section for section in anchors(HANDBOOK / "alarms.md") if section.startswith("ferrokeeper")]
    assert sorted(entries) == sorted(set(map(anchor, alerts)))


def test_every_alert_is_listed_with_its_severity():
    rules = re.findall(r"- alert: (\w+).*?\{severity: (\w+)", (ROOT / "docker/helm/alerts.yml").read_text(), re.S)
    listed = re.findall(r"^\| \[(Ferrokeeper\w+)\]\S+ \| (\w+) \|", (HANDBOOK / "monitoring.md").read_text(), re.M)
    assert rules and sorted(listed) == sorted(rules)


def test_the_architecture_page_names_existing_modules():
    crates = {manifest.parent.name for manifest in ROOT.glob("src/*/Cargo.toml")}
    text = (ROOT / "src/ARCHITECTURE.md").read_text()
    assert {crate for crate in crates if f"`{crate}`" not in text} == set()
    paths = [path.split("::") for path in re.findall(rf"`((?:{'|'.join(crates)})(?:::[a-z_]+)+)", text)]
    assert len(paths) > 30
    for crate, *names in paths:
        module = ROOT.joinpath("src", crate, "src", *names)
        is_function = f"pub fn {names[0]}" in (ROOT / "src" / crate / "src/lib.rs").read_text()
        assert module.is_dir() or module.with_suffix(".rs").exists() or is_function, module
