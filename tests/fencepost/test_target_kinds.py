"""Every kind of target, from a schedule file through apply, export, the audit log, `show` and the console."""

import asyncio
import tomllib
from typing import get_args

import pytest

from fencepost.commands import parser
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.api.routes import StdinHandler
from fencepost.stdin.line_commands import LineCommands
from fencepost.stdin.line_splitter import Line
from fencepost.stdin.local_transport import LocalTransport
from fencepost.worker.protocol.kinds import TARGET_KINDS, Kind
from fencepost.worker.protocol.targets import Target
from tests.support.console import console
from tests.support.live_management import live_cluster
from tests.support.management import BEARERS

FILE = """
[[endpoint]]
namespace = "demo"
name = "ledger"
url = "https://ledger.example/hook"
sign_with = []

[[schedule]]
namespace = "demo"
name = "tick"
every = "1h"
{}
"""
# A target with OLD in one value, what its console page names, and what its pending run waits for.
EXAMPLES = {
    "command": ('command = { argv = ["close", "OLD"], timeout = "17m" }', "close NEW", "has a free slot"),
    "webhook": ('webhook = { endpoint = "ledger", body = "OLD" }', "demo/ledger", "sends webhooks"),
    "task": ('call = { task = "close", args = { a = "OLD" }, timeout = "17m" }', "close", "has the task close"),
    "remote": ('remote = { endpoint = "ledger", body = "OLD", timeout = "17m" }', "demo/ledger", "reaches remote"),
    "pod": ('pod = { image = "books:OLD", timeout = "17m" }', "books:NEW", "has a [kubernetes] table"),
}


def test_the_table_has_a_row_for_every_target():
    assert list(TARGET_KINDS) == list(get_args(Kind)) == [each.__struct_config__.tag for each in get_args(Target)]


@pytest.mark.parametrize("kind", TARGET_KINDS)
async def test_a_kind_is_applied_exported_audited_and_shown(tmp_path, kind):
    target, named, waits_for = EXAMPLES[kind]
    owner, follower, _ = live_cluster()
    client = LocalTransport("node1", StdinHandler(owner.management, BEARERS)).client
    commands, path = LineCommands(parser(), client, owner.clock.wall_ms), tmp_path / "schedules.toml"

    async def run(line):
        response = await asyncio.to_thread(commands.execute, Line(1, line.encode()))
        assert response.problem is None, response.problem
        return response

    path.write_text(FILE.format(target))
    await run(f"apply -f {path}")
    edited = FILE.format(target.replace("OLD", "NEW"))
    path.write_text(edited)
    assert (await run(f"apply --dry-run -f {path}")).answer["differences"] == {"demo/tick": ["target"]}
    await run(f"apply -f {path}")

    exported, key = (await run("show demo/tick")).text, target.partition(" ")[0]
    assert tomllib.loads(exported)["schedule"][0][key].items() >= tomllib.loads(edited)["schedule"][0][key].items()
    path.write_text(exported)
    assert (await run(f"apply --dry-run -f {path}")).answer["unchanged"] == ["demo/tick"]

    assert "demo/tick: target" in (await run("events")).text
    stored = owner.db.execute("SELECT fact FROM events WHERE to_state = 'changed'").fetchone()[0]
    assert '"keys":["command, webhook, call or remote"]' in stored, "voters compare this text"

    run_id = (await run("trigger demo/tick")).answer["run_id"]
    assert queries.run(owner.db, run_id).kind == kind
    assert waits_for in " ".join((await run(f"show {run_id}")).text.split())

    async with console((owner, follower)) as site:
        await site.sign_in()
        page = await site.get("schedules/demo/tick")
    assert "changed target" in page
    assert f">{named}<" in page
    assert ("17 min" in page) is ("timeout" in target)
