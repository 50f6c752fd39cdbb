"""One incident has every kind of work that awaits a decision, and every interface finds exactly that work."""

import asyncio
import html
import re
from typing import get_args

import pytest

import fencepost
from fencepost.commands import parser
from fencepost.mcp.dispatcher import Dispatcher
from fencepost.mcp.tools import READ_TOOLS
from fencepost.models.outstanding.decisions import Cause
from fencepost.stdin.line_commands import LineCommands
from tests.support import incident
from tests.support.console import console
from tests.support.management import OPERATOR, TOKENS
from tests.support.recovering import Person
from tests.support.undecided import build_incident


class Postponer(Person):
    """Leaves every question for later."""

    def _read(self, prompt):
        self.prompts.append(prompt)
        return ""


async def through_console(site):
    async with console((site.voter, site.follower)) as browser:
        await browser.sign_in()
        page = await browser.get("decisions")
    return [html.unescape(key) for key in re.findall(r'data-item="([^"]+)"', page)]


async def through_mcp(site):
    lines = LineCommands(parser(), lambda _: incident.client(site.voter), site.clock.wall_ms)
    tools, arguments, items = Dispatcher(lines, parser(), READ_TOOLS, None), {}, []
    while arguments is not None:
        result = await asyncio.to_thread(tools.call, "decisions", arguments)
        items += result["answer"]
        arguments = result.get("more")
    return [each["run_id"] or f"{each['namespace']}/{each['schedule']}@{each['at']}" for each in items]


async def through_python(site):
    async with (
        console((site.voter, site.follower), api=True) as proxy,
        fencepost.AsyncClient(proxy.url, TOKENS[OPERATOR].decode()) as client,
    ):
        return [each.key async for each in client.decisions()]


@pytest.mark.parametrize("find", [through_console, through_mcp, through_python])
async def test_a_list_has_each_item_once(find):
    site, expected = await build_incident()
    assert {each.cause for each in expected} == set(get_args(Cause))
    assert sorted(await find(site)) == sorted(each.key for each in expected)


async def test_recover_covers_each_run_and_occurrence():
    site, expected = await build_incident()
    person = await asyncio.to_thread(Postponer, site.voter)
    minutes = {site.at(n): n for n in range(10)}
    asked = set()
    for subject in (each for prompt in person.prompts for each in prompt.subjects):
        if subject.run_id:
            asked.add(subject.run_id)
        else:
            asked |= {(subject.schedule, n) for n in range(minutes[subject.first], minutes[subject.last] + 1)}
    wanted = set()
    for item in expected:
        name, _, first = item.key.partition("@")
        wanted |= {(name, minutes[first] + n) for n in range(item.count)} if first else {item.key}
    # A backfill cannot run while the run that blocked it may be running, so those skips are only counted.
    assert wanted - asked == {("demo/stuck", 2), ("demo/stuck", 3)}
    assert "demo/stuck: 2 scheduled runs skipped" in person.summary
    assert (asked - wanted, person.code) == (set(), 1)
