"""A dry run fetches the stored definitions in pages, from `/v1/definitions`."""

import asyncio
from dataclasses import replace

import pytest

from fencepost.client import api
from fencepost.cluster.http.auth import Principal
from fencepost.commands import parser
from fencepost.console.listener import MAX_HEADER_BYTES
from fencepost.models.queries import NAMES_PER_PAGE
from fencepost.runner.management.api import full_pages
from fencepost.runner.management.api.routes import StdinHandler
from fencepost.stdin.line_commands import LineCommands
from fencepost.stdin.line_splitter import Line
from fencepost.stdin.local_transport import LocalTransport
from tests.support.deployments import Site
from tests.support.live_management import change, live_cluster
from tests.support.management import BEARERS, OPERATOR, TENANT, TOKENS, decoded

APP = Principal("app", "operator", frozenset({"demo"}), targets=("task:billing.*",))
HOURLY = {"namespace": "demo", "every_s": 3_600}


def command(name):
    return HOURLY | {"name": name, "command": {"argv": ["old", name]}}


def edited(name):
    return f'[[schedule]]\nnamespace = "demo"\nname = "{name}"\nevery = "1h"\ncommand.argv = ["new", "{name}"]\n'


async def check_dry_run(folder, count, route="/v1/definitions"):
    """Check the lines of `count` edited commands, and return the number of read barriers of the dry run."""
    owner, _, _ = live_cluster()
    names = [f"s{n}" for n in reversed(range(count))]
    await change(owner, "/v1/apply", {"schedules": [*map(command, names)]}, 1)
    path = folder / "edited.toml"
    path.write_text("".join(map(edited, names)))
    client = LocalTransport(owner.node.name, StdinHandler(owner.management, BEARERS)).client(None)

    def send(request):
        return client.send(replace(request, target=request.target.replace("/v1/definitions", route)))

    commands = LineCommands(parser(), lambda _: replace(client, send=send), owner.clock.wall_ms)
    barriers = owner.node.barriers
    response = await asyncio.to_thread(commands.execute, Line(1, f"apply --dry-run -f {path}".encode()))
    expected = [f"would change demo/{name}: target" for name in names]
    for name in names:
        expected += [f"demo/{name}:", f'  - command.argv = ["old", "{name}"]', f'  + command.argv = ["new", "{name}"]']
    assert response.text.splitlines() == expected
    assert (response.problem, response.more) == (None, None)
    return owner.node.barriers - barriers


async def test_a_dry_run_passes_one_read_barrier_for_each_page(tmp_path):
    assert await check_dry_run(tmp_path, 2 * NAMES_PER_PAGE + 1) == 1 + 3


async def test_large_definitions_take_more_pages(tmp_path, monkeypatch):
    monkeypatch.setattr(full_pages, "MAX_PAGE_BYTES", 1)
    assert await check_dry_run(tmp_path, 4) == 1 + 4


def test_a_page_of_the_longest_names_fits_in_a_request_line():
    name = f"{'n' * 64}/{'s' * 64}"
    call = api.definitions(names=",".join([name] * NAMES_PER_PAGE), after=name)
    assert len(f"GET {call.target} HTTP/1.1") < MAX_HEADER_BYTES


@pytest.mark.parametrize(
    ("principal", "visible"),
    [
        (OPERATOR, ["demo/command", "demo/hook", "demo/task", "other/command"]),
        (TENANT, ["demo/command", "demo/hook", "demo/task"]),
        (APP, ["demo/task"]),
    ],
)
async def test_the_list_has_only_what_the_credential_can_read_by_name(monkeypatch, principal, visible):
    monkeypatch.setitem(TOKENS, APP, b"app-token")
    owner, _, _ = live_cluster()
    task = HOURLY | {"name": "task", "call": {"task": "billing.charge"}}
    stored = [command("command"), command("deleted"), command("command") | {"namespace": "other"}, task]
    hook = {"namespace": "demo", "name": "hook", "url": "https://a.example/hook", "sign_with": []}
    await change(owner, "/v1/apply", {"schedules": stored, "endpoints": [hook]}, 1)
    await change(owner, "/v1/delete", {"namespace": "demo", "name": "deleted"}, 2)
    names = "other/command,demo/task,demo/task,demo/missing,demo/hook,demo/deleted,demo/command"
    rows = decoded(await owner.ask("GET", "/v1/definitions", principal=principal, names=names))
    assert [f"{row['namespace']}/{row['name']}" for row in rows] == visible
    for name, row in zip(visible, rows, strict=True):
        assert row["definition"] == decoded(await owner.ask("GET", f"/v1/schedules/{name}", principal=principal))


async def test_a_page_examines_a_bounded_number_of_names():
    owner, _, _ = live_cluster()
    names = [f"demo/s{n:03}" for n in range(NAMES_PER_PAGE + 1)]
    reply = await owner.ask("GET", "/v1/definitions", names=",".join(names), limit="1000")
    assert (decoded(reply), reply.headers["Fencepost-Next"]) == ([], names[-2])


@pytest.mark.parametrize("name", ["", "tick", "a/b/c", "a/b\n", "a/é"])
async def test_an_invalid_name_is_refused(name):
    owner, _, _ = live_cluster()
    reply = await owner.ask("GET", "/v1/definitions", names=f"demo/tick,{name}")
    assert reply.status == 400
    assert f"names contains {name!r}" in decoded(reply)["detail"]


def test_a_key_that_has_only_moved_is_named_once_and_not_as_removed_and_added(tmp_path):
    def report(**opts):
        return [
            {"namespace": "demo", "name": "report", "every": "1h", "call": {"task": "report", "args": {"opts": opts}}}
        ]

    site = Site(tmp_path)
    site.deploy(file=report(a=2, m=3, z=1))
    printed = site.deploy(file=report(z=1, a=2, m=4), options="--dry-run", status=10)
    signed = [line.strip() for line in printed.splitlines() if line.startswith(("  +", "  -"))]
    assert signed == ["- call.args.opts.m = 3", "+ call.args.opts.m = 4"]
    assert printed.count("call.args.opts.z") + printed.count("call.args.opts.a") == 1
