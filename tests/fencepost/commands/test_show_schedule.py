"""`fencepost show NS/NAME` prints the whole definition as a file that `apply` accepts as unchanged."""

import asyncio
import json
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from fencepost.commands import parser
from fencepost.models.definitions import ApplyBody, CalendarBody, ScheduleBody
from fencepost.runner.management.api.routes import StdinHandler
from fencepost.schedules.file_text import file_text
from fencepost.schedules.schedule_file import load_schedules
from fencepost.stdin.line_commands import LineCommands, LineResponse
from fencepost.stdin.line_splitter import Line
from fencepost.stdin.local_transport import LocalTransport
from tests.support.live_management import change, live_cluster
from tests.support.management import BEARERS, TENANT, Voter, decoded

TICK: dict[str, Any] = {"namespace": "demo", "name": "tick", "command": {"argv": ["true"]}}
EVERY = TICK | {"every_s": 60}
WHOLE: dict[str, Any] = TICK | {
    "triggers": [{"cron": "0 9 * * mon"}, {"every_s": 3_600}, {"at": ["2026-02-02T12:00", "2026-02-01T12:00Z"]}],
    "timezone": "Europe/Berlin",
    "start": "2026-01-02T00:00",
    "end": "2026-12-31T00:00:00Z",
    "max_runs": 7,
    "dst_gap": "skip",
    "dst_fold": "both",
    "exclude": ["sun", "calendar:de", "calendar:at"],
    "catch_up": {"window_s": 86_400, "policy": "all", "limit": 10},
    "jitter_ms": 600_000,
    "overlap": "queue_all",
    "queue_limit": 20,
}
CALENDARS = [{"name": "de", "dates": ["2026-10-03", "2026-12-24..2026-12-26"]}, {"name": "at", "dates": []}]
ODD = 'a"b\\c\n\x1b[31m\u202e\x7f é 🙂'
DEFINITIONS: dict[str, dict[str, Any]] = {
    "every key": WHOLE,
    "cron": TICK | {"cron": "*/5 * * * * *", "keep": 100, "retention_s": 5_400, "dst_gap": "skip"},
    "every": EVERY,
    "one instant": TICK | {"at": "2026-12-01T10:00", "timezone": "Asia/Tokyo"},
    "instants": TICK | {"at": [f"2026-12-{day:02}T10:00:00.{day:03}Z" for day in range(1, 29)]},
    "allow": EVERY | {"overlap": "allow", "max_concurrent": 3},
    "allow by default": EVERY | {"overlap": "allow"},
    "retry": EVERY
    | {"retry": {"attempts": 4, "backoff_ms": 0, "factor": 1.001, "max_ms": 90_000, "on_exit_codes": [75, -9]}},
    "no pause at all": EVERY | {"retry": {"backoff_ms": 0, "max_ms": 0}},
    "an odd command": EVERY
    | {
        "command": {
            "argv": ["sh", "-c", ODD, ""],
            "env": {"max_ms": "1", "A B": ODD, "every": "2s", "é.x": "", "TOKEN": {"secret": "api"}},
            "cwd": "/srv/a b",
            "timeout_ms": 1_800_001,
        }
    },
}


async def execute_line(voter: Voter, line: str) -> LineResponse:
    desk = LineCommands(
        parser(), LocalTransport(voter.node.name, StdinHandler(voter.management, BEARERS)).client, voter.clock.wall_ms
    )
    answer = await asyncio.to_thread(desk.execute, Line(1, line.encode()))
    assert answer.problem is None, answer.problem
    return answer


@pytest.mark.parametrize("body", DEFINITIONS.values(), ids=DEFINITIONS)
async def test_shown_definitions_reapply_as_unchanged(tmp_path: Path, body: dict[str, Any]) -> None:
    owner, _, _ = live_cluster()
    assert (await change(owner, "/v1/apply", {"schedules": [body], "calendars": CALENDARS}, 1)).status == 200
    shown = await execute_line(owner, "show demo/tick")
    assert shown.text is not None
    assert shown.text.replace("\n", "").isprintable()
    path = tmp_path / "shown.toml"
    path.write_text(shown.text)
    unchanged = {"creates": [], "changes": [], "revives": [], "unchanged": ["demo/tick"], "pools": []}
    assert isinstance(again := (await execute_line(owner, f"apply --dry-run -f {path}")).answer, dict)
    assert again.items() >= unchanged.items()
    as_json = (await execute_line(owner, "show demo/tick --json")).text
    assert json.loads(str(as_json)) == shown.answer
    assert isinstance(shown.answer, dict)
    again = decoded(await owner.ask("POST", "/v1/apply", shown.answer, dry_run="true"))
    assert again.items() >= unchanged.items()


async def test_a_dry_run_shows_each_changed_line_before_and_after(tmp_path: Path) -> None:
    owner, _, _ = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [TICK | {"cron": "30 2 * * *"}, EVERY | {"name": "same"}]}, 1)
    path = tmp_path / "changed.toml"
    path.write_text("""
        [[schedule]]
        namespace = "demo"
        name = "tick"
        cron = "45 3 * * *"
        command = { argv = ["true"], timeout = "2h" }
        [[schedule]]
        namespace = "demo"
        name = "same"
        every = "1m"
        command = { argv = ["true"] }
    """)
    text = (await execute_line(owner, f"apply --dry-run -f {path}")).text
    *lines, next_runs = str(text).splitlines()
    assert "2026-01-01T03:45:00Z" in next_runs
    assert lines == [
        *("would change demo/tick: trigger, target", "unchanged demo/same", "demo/tick:"),
        *('  - cron = "30 2 * * *"', '  + cron = "45 3 * * *"', '  + command.timeout = "2h"'),
    ]


async def test_a_dry_run_hides_unchanged_variables(tmp_path: Path) -> None:
    owner, _, _ = live_cluster()
    env = dict.fromkeys(("SHELL", "PATH", "HOME", "LANG"), "1")
    await change(owner, "/v1/apply", {"schedules": [EVERY | {"command": {"argv": ["true"], "env": env}}]}, 1)
    for names in (list(env), sorted(env), sorted(env, reverse=True)):
        path = tmp_path / "changed.toml"
        lines = ["[[schedule]]", 'namespace = "demo"', 'name = "tick"', 'every = "2m"', 'command.argv = ["true"]']
        path.write_text("\n".join([*lines, *(f'command.env.{name} = "1"' for name in names)]))
        text = (await execute_line(owner, f"apply --dry-run -f {path}")).text
        assert str(text).splitlines()[2:-1] == ['  - every = "1m"', '  + every = "2m"']


async def test_a_dry_run_shows_an_endpoints_destination(tmp_path: Path) -> None:
    owner, _, _ = live_cluster()
    endpoint = {"namespace": "demo", "name": "ledger", "url": "https://a.example/hook", "sign_with": []}
    assert (await change(owner, "/v1/apply", {"endpoints": [endpoint]}, 1)).status == 200
    path = tmp_path / "changed.toml"
    path.write_text("""
        [[endpoint]]
        namespace = "demo"
        name = "ledger"
        url = "https://b.example/hook"
        sign_with = []
    """)
    assert str((await execute_line(owner, f"apply --dry-run -f {path}")).text).splitlines() == [
        *("would change endpoint demo/ledger", "demo/ledger:"),
        *('  - url = "https://a.example/hook"', '  + url = "https://b.example/hook"'),
    ]


async def test_an_export_has_these_settings_even_at_their_defaults() -> None:
    owner, _, _ = live_cluster()
    tick = {"namespace": "demo", "name": "tick", "every_s": 60, "command": {"argv": ["true"]}}
    await change(owner, "/v1/apply", {"schedules": [tick]}, 1)
    (shown,) = decoded(await owner.ask("GET", "/v1/schedules/demo/tick"))["schedules"]
    assert (shown["timezone"], shown["pool"], shown["retry"]["attempts"]) == ("UTC", "default", 1)
    assert shown["retention_s"] == 30 * 86_400


async def test_an_active_definition_is_visible_to_operators_of_its_namespace() -> None:
    owner, follower, _ = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [EVERY, EVERY | {"namespace": "other"}]}, 1)
    shown = decoded(await follower.ask("GET", "/v1/schedules/demo/tick", principal=TENANT))
    assert shown["schedules"][0]["command"]["argv"] == ["true"]
    assert (await owner.ask("GET", "/v1/schedules/other/tick", principal=TENANT)).status == 404
    assert (await owner.ask("GET", "/v1/schedules/demo/tock")).status == 404
    await change(owner, "/v1/delete", {"namespace": "demo", "name": "tick"}, 2)
    assert (await owner.ask("GET", "/v1/schedules/demo/tick")).status == 409


TEXTS = st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\0"), max_size=20)
BODIES = st.builds(
    lambda env, argv, retention_s, jitter_ms, exclude: ApplyBody(
        schedules=(
            msgspec.convert(
                EVERY | {"command": {"argv": ["x", *argv], "env": env}, "retention_s": retention_s, "jitter_ms": jitter_ms}
                | {"exclude": exclude},
                ScheduleBody,
            ),
        ),
        calendars=(CalendarBody("de", ()),),
    ),
    env=st.dictionaries(TEXTS.filter(lambda name: name and "=" not in name and not name.startswith("FENCEPOST_")), TEXTS),
    argv=st.lists(TEXTS, max_size=3),
    retention_s=st.integers(1, 3_650 * 86_400),
    jitter_ms=st.integers(0, 86_400_000),
    exclude=st.lists(st.sampled_from(["sun", "2026-12-24..2026-12-26", "calendar:de"]), max_size=3),
)  # fmt: skip


@settings(max_examples=100, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(BODIES)
def test_a_file_text_is_read_back_as_the_same_body(tmp_path: Path, body: ApplyBody) -> None:
    path = tmp_path / "any.toml"
    path.write_text(file_text(msgspec.to_builtins(body)))
    assert load_schedules(path) == body
