"""`fencepost docs`, and the messages that cite it."""

import ast
import re

import pytest

from fencepost.main import main
from fencepost.manual import cite, pages
from fencepost.manual.search import search
from fencepost.manual.text import format_page
from tests.support.processes import ROOT

PAGE = """\
# Backups

See [restoring](#restore-a-backup) and [the alerts](../../deploy/alerts.yml).

## Restore a backup

```sh
# not a heading, and [not](a-link.md) on a line that is longer than the terminal
```

### Check it

| Option | Meaning |
|---|---|
| `--keep N` | How many files to keep, which is too long for a row |

## Restore a voter
"""
CITING_FILES = (
    "contracts/openapi/*.yaml",
    "deploy/container/compose.yaml",
    "deploy/demo/demo.py",
    "deploy/helm/fencepost/values.yaml",
    "deploy/monitoring/*.yml",
    "fencepost/console/templates/**/*.html",
)


@pytest.fixture
def docs(capsys):
    def run(*words):
        code = main(["docs", *words])
        return code, *capsys.readouterr()

    return run


def test_every_link_in_the_contents_can_be_opened(docs):
    names = re.findall(r"\]\((.*?)\)", docs()[1])
    assert "recovery" in names
    assert [name for name in names if pages.locate(name.partition("#")[0]) is None] == []


def test_the_path_that_an_older_server_cites_opens_the_page(docs):
    assert docs("docs/reference/cli.md#exit-codes") == docs("reference/cli#exit-codes")
    assert docs("reference/cli#exit-codes")[1].startswith("## Exit codes\n")


def test_a_page_that_has_moved_is_found_by_its_name(docs):
    code, output, error = docs("how-to/upgrade.md")
    assert (code, re.search(r"\$ (.*)", output)[1]) == (0, "fencepost docs operate/upgrade")
    assert "searching instead" in error


def test_a_missing_section_prints_the_page(docs):
    code, output, error = docs("recovery#nonsense")
    assert (code, output) == docs("recovery")[:2]
    assert "no single section matches 'nonsense'" in error


@pytest.mark.parametrize("words", [["x" * 5_000], ['"*(\0\udcff'], ["--path", "../README"], ["--path", "/etc/passwd"]])
def test_no_match_is_an_error_with_a_next_step(docs, words):
    code, output, error = docs(*words)
    assert (code, output) == (1, "")
    assert error.endswith("; `fencepost docs` lists the pages\n")


def test_a_section_includes_its_subsections():
    assert pages.find_section(PAGE, "a-backup") == PAGE[PAGE.index("## Restore a b") : PAGE.index("## Restore a v")]
    assert pages.find_section(PAGE, "restore") is None


def test_search_stems_words_and_prefers_headings():
    def locations(query):
        return [hit.location for hit in search([("backup", PAGE)], query, 5)]

    assert locations("how do I restore backups?")[0] == "backup#restore-a-backup"
    assert locations("keeping file") == locations("keep NOT zebra")[-1:] == ["backup#check-it"]


def test_a_guide_precedes_a_generated_entry_unless_the_query_is_its_name():
    manual = [
        ("api", "<!-- Generated. Do not edit. -->\n# API\n\n## Job.cancel\n\nStops it.\n"),
        ("guide", "# Guide\n\n## Set a timeout or cancel a run\n\nUse the command.\n"),
    ]
    guide, entry = "guide#set-a-timeout-or-cancel-a-run", "api#jobcancel"
    assert [hit.location for hit in search(manual, "cancel jobs", 5)] == [guide, entry]
    assert [hit.location for hit in search(manual, "Job.cancel", 5)] == [entry, guide]


@pytest.mark.parametrize(
    ("words", "page"),
    [
        ("priority", "jobs/limit-concurrency"),
        ("sqlalchemy", "jobs/flask-and-fastapi"),
        *((name, "jobs/task-queues") for name in ("dramatiq", "rq", "huey", "apscheduler")),
        ("cancel a job", "jobs/retries-and-timeouts"),
        ("run worker in docker", "jobs/production"),
        ("fix unknown run", "recovery"),
        ("container replaced", "incidents/container-killed"),
    ],
)
def test_everyday_words_find_the_guide(docs, words, page):
    assert re.search(r"\$ fencepost docs ([\w/-]+)", docs(*words.split())[1])[1] == page


def test_a_narrow_terminal_loses_nothing_and_code_is_unchanged():
    text = format_page(PAGE, pages.ROOT / "operate" / "x.md", 40)
    assert "See [restoring](operate/x#restore-a-backup) and [the alerts](source/deploy/alerts.yml)." in " ".join(
        text.split()
    )
    assert PAGE.split("```")[1] in text
    assert "Option: `--keep N`\n  Meaning: How many files to keep, which\n    is too long for a row\n" in text
    assert "Option      Meaning\n" in format_page(PAGE, pages.ROOT / "x.md", 100)


def citing_strings():
    """Yield the file of each string, other than a docstring, that names a page, and whether it is passed to `cite`."""
    for path in (each for top in ("cluster", "fencepost", "runner", "worker") for each in (ROOT / top).rglob("*.py")):
        if "docs/" not in (source := path.read_text()) or not re.search(r"(?m)^(?! *\"\"\").*[\"'].*docs/", source):
            continue
        for parent in ast.walk(ast.parse(source)):
            for node in () if isinstance(parent, ast.Expr) else ast.iter_child_nodes(parent):
                if isinstance(node, ast.Constant) and re.search(r"(?<!/)docs/\S+\.md", str(node.value)):
                    yield path, node.value, isinstance(parent, ast.Call) and ast.unparse(parent.func) == "cite"


def test_every_message_cites_a_page_that_the_command_opens():
    found = list(citing_strings())
    assert [f"{path.name}: {text}" for path, text, is_cited in found if not is_cited] == [], "use fencepost.manual.cite"
    commands = {cite(text) for _, text, _ in found}
    for path in (each for pattern in CITING_FILES for each in ROOT.glob(pattern)):
        text = " ".join(path.read_text().split())
        assert path.suffix == ".html" or not re.search(r"docs/\S+\.md", text), (
            f"{path.name}: cite `fencepost docs PAGE`"
        )
        commands |= {cite(page) for page in re.findall(r"(?:fencepost docs |docs/)([\w/#.-]+)", text)}
    assert "`fencepost docs operate/tls`" in commands
    for command in commands:
        name, _, anchor = command.strip("`").split()[-1].partition("#")
        path = pages.locate(name)
        assert path, command
        assert not anchor or pages.find_section(path.read_text(), anchor), command
