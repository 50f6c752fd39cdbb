"""No page, dialog or result names a command, an option or an internal counter, or shows a timestamp as the API has it."""

import re
from collections import defaultdict
from html import unescape

import pytest

from fencepost.console.rendering import STATIC
from fencepost.console.wording import Link, reword
from tests.fencepost.cli.test_periods import Payout
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields
from tests.fencepost.console.dialogs.test_trigger_dialog import words
from tests.support import undecided
from tests.support.console import console
from tests.support.required import chain, site_with

FORBIDDEN = re.compile(
    r"Internal error|fencepost [a-z]|(?<![\w-])--[a-z]|\b[Tt]he command\b|printed"
    r"|incarnation|epoch|permit|revision|T\d\d:\d\d:\d\d"
)
PER_SHAPE = {"runs/": 12, "schedules/demo/": 3, "act/rerun": 3, "act/trigger": 2}
RUN = "019b76da-a800-7000-8000-000000000001"


async def undecided_work():
    work, _ = await undecided.build_incident()
    return work.voter, work.follower


async def paid_and_paused_periods():
    work = await Payout.declared()
    work.fail(work.occurrence(0))
    work.go_to(1, hour=1)
    work.succeed(await work.trigger(dry_run=True))
    work.occurrence(1)
    await work.named("/v1/disable", until=work.at(9_000))
    await work.post("/v1/freeze", {})
    return work.voter, work.follower


async def crawl(site):
    """Yield the pages and dialogs that links lead to, a few of each shape of URL, and then the result of each dialog."""
    seen, waiting, dialogs = defaultdict(set), ["", "review"], {}
    while waiting:
        path = waiting.pop()
        shape = re.sub(r"\?.*|(?<=s/demo/).*|(?<=runs/)[^/]*", "", path)
        if path in seen[shape] or len(seen[shape]) == PER_SHAPE.get(shape, 1) or "/raw" in path:
            continue
        seen[shape].add(path)
        page = await site.get(path)
        yield path, page
        waiting += map(unescape, re.findall(r'(?:<a [^>]*href|hx-get)="[./]+([^"#]*)', page))
        if action := re.search(r'hx-post="[./]+(act/[^"]+)', page):
            dialogs[action[1]] = {"outcome": "done", **hidden_fields(page), "because": "test"}
    for path, fields in dialogs.items():
        yield f"POST {path}", await (await site.post(path, **fields)).text()


@pytest.mark.parametrize("build", [undecided_work, paid_and_paused_periods])
async def test_every_page_dialog_and_result(build):
    async with console(await build()) as site:
        site.voters.unreachable.add("node2")  # its tables are empty
        await site.sign_in()
        # The checks before an attestation, which run on the host, are preformatted.
        texts = {path: words(re.sub(r"(?s)<pre.*?</pre>", "", page)) async for path, page in crawl(site)}
    assert {"decisions", "cluster", "POST act/rerun"} <= texts.keys()
    found = ((path, text, each.start()) for path, text in texts.items() for each in FORBIDDEN.finditer(text))
    quotes = {text[max(0, start - 40) : start + 40]: path for path, text, start in found}
    assert not quotes, "\n".join(f"{path}: {quote}" for quote, path in quotes.items())


def test_no_template_names_a_command():
    templates = list((STATIC.parent / "templates").rglob("*.html"))
    assert templates
    assert [each.name for each in templates if re.search(r"fencepost [a-z]", each.read_text())] == []


@pytest.mark.parametrize(
    ("message", "text", "paths"),
    [
        (f"It failed; see `fencepost show {RUN}`.", "It failed; see the run’s page.", [f"runs/{RUN}"]),
        ("Resume with `fencepost enable NS/NAME`.", "Resume with Enable on the schedule’s page.", ["schedules"]),
        ("Run `fencepost enable a/b`.", "Use Enable on the page of a/b.", ["schedules/a/b"]),
        (
            "`fencepost runs --outstanding --schedule a/b` lists it",
            "The Runs page lists it",
            ["runs?schedule=a%2Fb&outstanding=true"],
        ),
        ("Start them, and run `fencepost doctor` on a.b hosts.", "Start them, and see the manual on “doctor”.", []),
        ('Cancelled: "it ran with --force". Add --force.', 'Cancelled: "it ran with --force". Add “Force”.', []),
    ],
)
def test_a_command_becomes_a_link(message, text, paths):
    parts = list(reword(message))
    assert "".join(each.label if isinstance(each, Link) else each for each in parts) == text
    assert [each.path for each in parts if isinstance(each, Link)] == paths


async def test_an_upstream_that_stopped_without_a_result_leads_to_its_question():
    work = await site_with(*chain())
    load = undecided.attest(work, undecided.lose(work, work.due(1, "load")))
    async with console((work.voter, work.follower)) as site:
        await site.sign_in()
        link = re.search(r'hx-get="[./]+([^"]+)"[^>]*>Run the upstream', await site.get("decisions"))[1]
        dialog = await site.get(unescape(link))
    assert (f"review?run={load}" in dialog, '<button class="btn first"' in dialog) == (True, False)
