"""Each command's output during an incident (`tests/support/incident.py`): at 80 and 200 columns, in a pipe and in colour.

`FENCEPOST_REWRITE_SCREENS=1 pytest tests/fencepost/cli/test_screens.py` regenerates `screens/` and the README's picture.
Review the diff as an operator would read it during an incident.
"""

import io
import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from rich._export_format import CONSOLE_SVG_FORMAT
from rich.console import Console
from rich.text import Text

from fencepost.commands import top
from fencepost.runner.calendar import zones
from tests.support.checkpoint import CheckpointDriver
from tests.support.incident import NOW_MS, build_incident, cli_output, client, render_page, voters
from tests.support.management import Voter
from tests.support.time_zone import local_time_zone

REWRITE = "FENCEPOST_REWRITE_SCREENS"
SCREENS = Path(__file__).parent / "screens"
COMMANDS = {
    "status": "status",
    "schedules": "schedules",
    "runs": "runs",
    "runs-local": "runs --limit 3 --local",
    "unknown": "unknown",
    "show-unknown": "show {unknown}",
    "show-failed": "show {failed}",
    "show-stuck": "show {stuck}",
    "show-waiting": "show {waiting}",
    "show-delivery": "show {sent}",
    "show-schedule": "show billing/invoices",
    "events": "events --limit 12",
    "endpoints": "endpoints",
    "deliveries": "deliveries",
    "notify": "notify list",
    "next": "next ops/ping",
    "next-blocked": "next ops/nightly-backup -n 3",
    "why": "why ops/ping --from 3m",
}
LISTS = (
    "status",
    "schedules",
    "runs",
    "runs --since 1h",
    "unknown",
    "events",
    "endpoints",
    "deliveries",
    "notify list",
)
PAGE = Path(__file__).parents[3] / "docs" / "top.svg"
PICTURE = re.sub(r"@font-face \{\{.*?\}\}\n", "", CONSOLE_SVG_FORMAT, flags=re.DOTALL)  # its fonts are elsewhere
COLOURS = {"31": "red", "32": "green", "33": "yellow", "1": "bold"}


@pytest.fixture(autouse=True)
def _place(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(zones, "version", lambda: "2026.3")
    with local_time_zone("Europe/Berlin"):
        yield


def marked(text: str) -> str:
    """Return a text whose colours can be read: `{red Failed}`."""
    return re.sub(r"\x1b\[(\d+)m(.*?)\x1b\[0m", lambda found: f"{{{COLOURS[found[1]]} {found[2]}}}", text)


def shown(voter: Voter, line: str) -> str:
    words = line.split()
    narrow = cli_output(voter, words, 80)
    too_long = [each for each in narrow.splitlines() if len(each) > 80 and not each.startswith("fencepost: ")]
    assert not too_long, "it does not fit"
    parts = {
        "80 columns": narrow,
        "200 columns": cli_output(voter, words, 200),
        "in a pipe": cli_output(voter, words),
        "in colour": marked(cli_output(voter, words, 80, colours=True)),
    }
    return "\n".join(f"$ fencepost {line}    # {where}\n{text}\n" for where, text in parts.items())


def held(name: str, text: str) -> None:
    held_in(SCREENS / f"{name}.txt", text)


def held_in(path: Path, text: str) -> None:
    if os.environ.get(REWRITE):
        path.write_text(text)
    assert text == path.read_text()


@pytest.mark.parametrize("name", COMMANDS)
def test_incident_screens(name: str) -> None:
    incident = build_incident()
    owner, _ = voters(incident.db)
    held(name, shown(owner, COMMANDS[name].format(**incident.runs)))


def test_status_names_an_endpoint_that_is_off_while_deliveries_wait_for_it() -> None:
    incident = build_incident()
    owner, _ = voters(incident.db)
    assert "for endpoint" not in cli_output(owner, ["status"]), "one try failed, and the next one may not"
    for at in ("17T04:00:00", "17T05:00:00"):
        incident.run_occurrence(
            "media/thumbnails", at, 1, succeeded=False, reason="http", exit_code=None, http_status=410
        )
    expected = "- 3 deliveries waiting for endpoint media/cdn: disabled after 410 responses to two runs;"
    assert f"{expected} `fencepost endpoint enable media/cdn` resumes deliveries.\n" in cli_output(owner, ["status"])


def test_empty_cluster_screens() -> None:
    driver = CheckpointDriver()
    driver.acquire()
    owner, _ = voters(driver.db)
    held("empty", "\n".join(shown(owner, line) for line in LISTS))


def test_status_of_a_follower_and_of_a_voter_without_an_owner() -> None:
    owner, follower = voters(build_incident().db)
    assert cli_output(follower, ["status"], 80).split("\n\n")[0] == cli_output(owner, ["status"], 80).split("\n\n")[
        0
    ].replace("connected to node1", "connected to node2"), "whoever is asked says first what needs a human"
    owner.owner.owned_by = follower.owner.owned_by = None
    held("status-without-an-owner", shown(follower, "status"))


def test_output_is_the_same_from_any_voter() -> None:
    incident = build_incident()
    owner, follower = voters(incident.db)
    reads = [line.format(**incident.runs) for name, line in COMMANDS.items() if name != "status"]
    for line in (*reads, "events --run ops/ping"):
        assert cli_output(follower, line.split()) == cli_output(owner, line.split())


def test_top_screens_including_stale_data() -> None:
    owner, _ = voters(build_incident().db)
    picture = top.fetch_snapshot(client(owner), NOW_MS)
    trouble = "cannot connect to any voter at http://127.0.0.1:7301"
    pages = {
        "at first": top.screen(None, None, NOW_MS, 3),
        "nobody there": top.screen(None, trouble, NOW_MS, 3),
        "24 lines": top.screen(picture, None, NOW_MS, 4),
        "the voter went away": top.screen(picture, trouble, NOW_MS + 192_000, 2),
    }
    wide = render_page(pages["24 lines"], 200, colours=True)
    text = "".join(f"# {name}\n{render_page(page, 80)}\n\n" for name, page in pages.items())
    held("top", f"{text}# 200 columns, in colour\n{marked(wide)}\n")


def test_the_readme_screenshot_is_current() -> None:
    owner, _ = voters(build_incident().db)
    page = render_page(top.screen(top.fetch_snapshot(client(owner), NOW_MS), None, NOW_MS, 4), 90, colours=True)
    console = Console(record=True, width=90, file=io.StringIO())
    console.print(Text.from_ansi(page))
    picture = console.export_svg(title="fencepost top", code_format=PICTURE, unique_id="top")
    held_in(PAGE, picture)
