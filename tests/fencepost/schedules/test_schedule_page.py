"""Check the schedule file reference and the manual's examples against the loader."""

import re
from pathlib import Path

import msgspec
import pytest

from fencepost.config import toml_file
from fencepost.duration import parse_duration_ms
from fencepost.models.common import MAX_CALENDARS, MAX_SCHEDULES
from fencepost.models.definitions import (
    CatchUpBody,
    EndpointBody,
    NotifyBody,
    PerGroupBody,
    PoolBody,
    RetryBody,
    ScheduleBody,
    TriggerBody,
)
from fencepost.models.file_keys import FILE_KEYS
from fencepost.runner.calendar.exclusions import MAX_DATES, MAX_ENTRIES
from fencepost.runner.calendar.trigger import MAX_TIMESTAMPS, MAX_TRIGGERS
from fencepost.runner.checkpoint.apply.dependants.dependencies import MAX_DEPENDANTS
from fencepost.runner.checkpoint.limits import (
    DEFAULT_POOL_LIMIT,
    MAX_CHAIN,
    MAX_JITTER_MS,
    MAX_WAITING,
    MAX_WINDOW_S,
)
from fencepost.runner.management.definitions.endpoint import endpoint_spec
from fencepost.runner.management.definitions.policies import DEFAULT_CONCURRENT, DEFAULT_QUEUED
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.triggers import MAX_COPIED_DATES, Calendars
from fencepost.schedules.calendar_files import CalendarForm
from fencepost.schedules.schedule_file import load_schedules
from fencepost.worker.engine.commands.record import Limits
from fencepost.worker.protocol import CommandTarget, RemoteTarget, TaskTarget, WebhookTarget
from fencepost.worker.protocol.call_limits import MAX_TARGET_BYTES
from fencepost.worker.protocol.targets import PodTarget

ROOT = Path(__file__).parents[3]
PAGE = (ROOT / "docs" / "reference" / "schedule-file.md").read_text()
EXAMPLES = [
    pytest.param(block, id=page.stem)
    for page in [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
    for block in re.findall(r"^```toml\n(.*?)^```$", page.read_text(), re.MULTILINE | re.DOTALL)
    if re.search(r"\[\[(schedule|pool|notify)]]", block)
]
FORMS = {
    "## `[[schedule]]`": ScheduleBody,
    "### `[[schedule.trigger]]`": TriggerBody,
    "### `catch_up`": CatchUpBody,
    "### `retry`": RetryBody,
    "### `[schedule.command]`": CommandTarget,
    "### `[schedule.call]`": TaskTarget,
    "### `[schedule.remote]`": RemoteTarget,
    "### `[schedule.pod]`": PodTarget,
    "### `[schedule.webhook]`": WebhookTarget,
    "## `[[endpoint]]`": EndpointBody,
    "## `[[notify]]`": NotifyBody,
    "## `[[pool]]`": PoolBody,
    "### `[pool.per_group]`": PerGroupBody,
    "## `[[calendar]]`": CalendarForm,
}
HOOK = {"webhook": '{ endpoint = "ledger" }'}
NEEDS = {
    "required_within": {"required": "true"},
    "max_concurrent": {"overlap": '"allow"'},
    "queue_limit": {"overlap": '"queue_all"'},
    "shift": {"every": '"14d"', "origin": '"2027-01-08T09:00"', "exclude": '["sat,sun"]'},
    "deadline": HOOK,
    "routing_key": {"body": '"pagerduty"'},
    "run_in": {"namespace": '"*"', "command": '{ argv = ["true"] }'},
}
ROW = re.compile(r"^\| `(\w+)` \| ([^|]*) \| ([^|]*) \| ([^|]*) ?\|$", re.MULTILINE)


def rows(heading: str) -> dict[str, tuple[str, str]]:
    """Return the default and the example of each key of a table."""
    section = re.split(r"^##", PAGE.partition(f"{heading}\n")[2], maxsplit=1, flags=re.MULTILINE)[0]
    return {key: (default.strip(), example.strip()) for key, _, default, example in ROW.findall(section)}


@pytest.mark.parametrize("text", EXAMPLES)
def test_every_example_loads(tmp_path: Path, text: str) -> None:
    path = tmp_path / "example.toml"
    path.write_text(text)
    body = load_schedules(path)
    assert body.schedules or body.pools or body.notify


def test_there_are_examples() -> None:
    assert len(EXAMPLES) >= 15


@pytest.mark.parametrize("heading", FORMS)
def test_documented_keys_match_the_loader(heading: str) -> None:
    # Only a one-off job has a result, and the loader refuses that key.
    fields = [field for field in msgspec.structs.fields(FORMS[heading]) if field.name != "store_result"]
    alternatives = {"argv", "shell"} if FORMS[heading] is CommandTarget else set()
    assert (
        rows(heading).keys() == {FILE_KEYS.get(field.encode_name, field.encode_name) for field in fields} | alternatives
    )
    required = {field.encode_name for field in fields if field.required} - alternatives
    assert {key for key, (default, _) in rows(heading).items() if default == "required"} == required


@pytest.mark.parametrize("heading", FORMS)
def test_the_defaults_and_examples_of_the_tables_are_right(tmp_path: Path, heading: str) -> None:
    base = {"namespace": '"a"', "name": '"b"', "every": '"1s"', "pool": '"default"', "command": '{ argv = ["true"] }'}
    schedule = "[[schedule]]\nnamespace = 'a'\nname = 'b'\ncommand = { argv = ['true'] }\n"
    bases = {
        "### `[[schedule.trigger]]`": (f"{schedule}[[schedule.trigger]]", {"every": '"1s"'}),
        "### `catch_up`": (f"{schedule}every = '1s'\n[schedule.catch_up]", {}),
        "## `[[calendar]]`": (f"{schedule}every = '1s'\n[[calendar]]", {"name": '"a"', "dates": "[]"}),
        "## `[[schedule]]`": ("[[schedule]]", base),
        "### `[pool.per_group]`": ("[[pool]]\nname = 'a'\n[pool.per_group]", {}),
        "### `retry`": ("[[schedule]]\n" + "\n".join(f"{k} = {v}" for k, v in base.items()) + "\n[schedule.retry]", {}),
        "### `[schedule.command]`": (
            "[[schedule]]\nnamespace = 'a'\nname = 'b'\nevery = '1s'\n[schedule.command]",
            {"argv": '["true"]'},
        ),
        "### `[schedule.call]`": (
            "[[schedule]]\nnamespace = 'a'\nname = 'b'\nevery = '1s'\n[schedule.call]",
            {"task": '"a"'},
        ),
        "### `[schedule.remote]`": (
            "[[schedule]]\nnamespace = 'a'\nname = 'b'\nevery = '1s'\n[schedule.remote]",
            {"endpoint": '"renderer"'},
        ),
        "### `[schedule.pod]`": (
            "[[schedule]]\nnamespace = 'a'\nname = 'b'\nevery = '1s'\n[schedule.pod]",
            {"image": '"debian:13"'},
        ),
        "### `[schedule.webhook]`": (
            "[[schedule]]\nnamespace = 'a'\nname = 'b'\nevery = '1s'\n[schedule.webhook]",
            {"endpoint": '"ledger"'},
        ),
        "## `[[endpoint]]`": (
            "[[endpoint]]",
            {"namespace": '"a"', "name": '"b"', "url": '"https://ledger.example/hook"', "sign_with": "[]"},
        ),
        "## `[[notify]]`": (
            "[[notify]]",
            {"namespace": '"a"', "name": '"b"', "on": '["failed"]', "endpoint": '"slack"'},
        ),
        "## `[[pool]]`": ("[[pool]]", {"name": '"a"', "limit": "1"}),
    }
    head, keys = bases[heading]
    (tmp_path / "holidays-de.toml").write_text('dates = ["2026-10-03"]')

    def loaded(stated: dict[str, str]) -> object:
        path = tmp_path / "row.toml"
        path.write_text(head + "\n" + "\n".join(f"{key} = {value}" for key, value in stated.items()))
        body = load_schedules(path)
        calendars = Calendars.of(body.calendars)
        schedules = [spec_of(each, calendars, "") for each in body.schedules]
        return schedules, [endpoint_spec(each) for each in body.endpoints], body.pools, body.notify, body.calendars

    for key, (default, example) in rows(heading).items():
        gone = {key, "every"} if key in {"cron", "at", "trigger", "after", "manual"} else {key}
        gone |= {"command"} if key in {"webhook", "call", "remote", "pod", "deadline"} else set()
        gone |= {"endpoint"} if heading == "## `[[notify]]`" and key in {"command", "run_in"} else set()
        gone |= {"argv"} if key == "shell" else set()
        gone |= {"image"} if key == "spec" else set()
        without = {name: value for name, value in keys.items() if name not in gone}
        if default.startswith("`"):
            assert loaded(without) == loaded({**without, key: default.strip("`")})
        if example:
            loaded({**without, **NEEDS.get(key, {}), key: example.strip("`")})


def test_documented_limits_match_the_code() -> None:
    assert toml_file.MAX_BYTES == 1 << 20
    assert "at most 1 MiB" in PAGE
    assert f"at most {MAX_SCHEDULES:,} schedules" in PAGE
    assert f"limit of {DEFAULT_POOL_LIMIT}" in (ROOT / "CHANGELOG.md").read_text()
    assert f"at most {MAX_TARGET_BYTES >> 10} KiB" in PAGE
    assert f"SIGKILL {Limits().stop_grace_s:.0f} s later" in PAGE
    assert f"up to {MAX_TIMESTAMPS:,} timestamps" in PAGE
    assert f"up to {MAX_TRIGGERS} [triggers]" in PAGE
    assert f"up to {MAX_ENTRIES:,} [exclusions]" in PAGE
    dependencies = (ROOT / "docs" / "jobs" / "dependencies.md").read_text()
    assert f"at most {MAX_CHAIN} schedules" in dependencies
    assert f"at most {MAX_DEPENDANTS} direct dependants" in dependencies
    assert f"Up to {MAX_DATES:,} dates and ranges" in PAGE
    assert f"at most {MAX_CALENDARS} calendars" in PAGE
    assert f"at most {MAX_COPIED_DATES:,} dates in total" in PAGE
    assert rows("## `[[schedule]]`")["max_concurrent"][0] == str(DEFAULT_CONCURRENT)
    assert rows("## `[[schedule]]`")["queue_limit"][0] == str(DEFAULT_QUEUED)
    assert (MAX_WAITING, MAX_WINDOW_S, MAX_JITTER_MS) == (1_000, 30 * 86_400, 24 * 3_600_000)
    assert parse_duration_ms("3650d")
