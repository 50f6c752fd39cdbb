"""Files, flags and HTTP accept the same spellings, and all of them produce the same replicated definition."""

import io
import json
from pathlib import Path

import msgspec
import pytest

from fencepost.cli.arguments import query_time_ms
from fencepost.errors import InputError
from fencepost.main import main
from fencepost.runner.ids import format_timestamp
from fencepost.schedules.schedule_file import load_schedules
from tests.support.inserted_rows import insert_schedule, spec
from tests.support.management import NOW_MS, cluster, decoded

HEAD = '[[schedule]]\nnamespace = "demo"\nname = "a"\n'
CANONICAL = {
    "namespace": "demo",
    "name": "a",
    "triggers": [{"every_s": 5400}, {"at": "2027-12-25T02:00:00.123Z"}],
    "timezone": "Europe/Berlin",
    "start": "2026-12-31T23:00:00Z",
    "exclude": ["2027-12-24"],
    "command": {
        "argv": ["sh", "-c", "a | b"],
        "env": {"PORT": "8080", "V": "3.10", "ON": "true"},
        "timeout_ms": 900_000,
        "pipefail": True,
    },
}
TOML = f"""{HEAD}trigger = [{{ every = "1h30m" }}, {{ at = 2027-12-25T03:00:00.123456 }}]
timezone = "europe/BERLIN"
start = 2027-01-01
exclude = [2027-12-24]
command = {{ shell = "a | b", env = {{ PORT = 8080, V = 3.10, ON = true }}, timeout = "PT15M" }}
"""
JSON = b"""{"schedules": [{"namespace": "demo", "name": "a", "timezone": "europe/berlin", "start": "2027-01-01",
"triggers": [{"every": "90 min"}, {"at": "2027-12-25 03:00:00.123456789 +0100"}], "exclude": ["2027-12-24"],
"command": {"shell": "a | b", "env": {"PORT": 8080, "V": 3.10, "ON": true}, "timeout": "15 minutes"}}]}"""


def load(text, encoding="utf-8"):
    return load_schedules(Path("s.toml"), io.BytesIO(text.encode(encoding)))


async def replicated(raw):
    voter, _ = cluster()
    reply = await voter.ask("POST", "/v1/apply", raw=raw)
    assert reply.status == 200, reply.body
    return msgspec.msgpack.encode(msgspec.structs.replace(voter.owner.ops[0].schedules[0], schedule_id=""))


async def test_spelling_does_not_change_the_replicated_bytes():
    expected = await replicated(msgspec.json.encode({"schedules": [CANONICAL]}))
    assert await replicated(JSON) == expected
    assert await replicated(msgspec.json.encode(load(TOML))) == expected
    assert await replicated(msgspec.json.encode({"schedules": [CANONICAL | {"timezone": "EUROPE/berlin"}]})) == expected


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_files_saved_on_windows(encoding):
    assert load(TOML.replace("\n", "\r\n"), encoding) == load(TOML)


def test_user_keys_are_not_normalized():
    (schedule,) = load(
        HEAD + 'every = "1h"\ncall = { task = "t", args = { timeout = "1 day", env = { A = 1 } } }'
    ).schedules
    assert schedule.call.args == {"timeout": "1 day", "env": {"A": 1}}
    (schedule,) = load(HEAD + 'every = "1h"\ncommand.shell = "x = 1"\n[schedule.command.env]\nshell = 0o22').schedules
    assert schedule.command.env == {"shell": "0o22"}


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ('command = "backup.sh --full"', "write command.shell ="),
        ('command = { shell = "a", argv = ["b"] }', "either shell or argv"),
        ('command.shel = "a"', 'did you mean "shell"?'),
        ('command = { shell = "a", env.PORT = [1] }', "command.env.PORT: expected a string"),
        ('command.argv = ["sleep", 5]', "put it in quotes"),
        ('timeout = "5m"', 'did you mean "command.timeout"'),
        ("```", "Markdown code fence"),
        ("enabled = false", "fencepost disable"),
        ("jitter = 5m", "put strings and durations in quotes"),
        ("pool = \u201ca\u201d", 'LEFT DOUBLE QUOTATION MARK; use a plain "'),
        ('pool = "a\u201d', "RIGHT DOUBLE QUOTATION MARK"),
        ('pool =\u00a0"a"', "NO-BREAK SPACE; use a plain space"),
        ('command.shell = "grep \\d"', "double the backslash"),
        ("end = 2027-12-31", "2027-12-31T23:59:59 for its end"),
        ('call = { task = "t", args.n = nan }', "pass it as a string"),
        ('call = { task = "t", args.n = 99999999999999999999 }', "pass it as a string"),
    ],
)
def test_errors_give_the_line_and_the_fix(line, advice):
    with pytest.raises(InputError) as caught:
        load(f'{HEAD}every = "1h"\n{line}\n')
    assert any(each.startswith("s.toml:5: ") and advice in each for each in caught.value.lines), caught.value


@pytest.mark.parametrize(
    ("fields", "advice"),
    [
        ({"jitter": "1m", "jitter_ms": 5}, "not both"),
        ({"jitter": 5}, "unit is missing"),
        ({"command": "a"}, "command.shell"),
    ],
)
async def test_http_errors_give_the_path_and_the_fix(fields, advice):
    reply = await cluster()[0].ask("POST", "/v1/apply", {"schedules": [CANONICAL | fields]})
    assert reply.status == 400
    assert advice in decoded(reply)["detail"]
    assert f"$.schedules[0].{next(iter(fields))}" in decoded(reply)["detail"]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("today", "2026-01-01T00:00:00Z"),
        ("Yesterday", "2025-12-31T00:00:00Z"),
        ("1h30m", "2026-01-01T08:30:00Z"),
        ("2 days ago", "2025-12-30T10:00:00Z"),
        ("2025-06-01", "2025-06-01T00:00:00Z"),
        ("2025-06-01 12:00:00.000999 UTC", "2025-06-01T12:00:00Z"),
    ],
)
def test_query_times(text, expected):
    assert format_timestamp(query_time_ms(text, NOW_MS + 10 * 3_600_000, "--since")) == expected


async def test_relative_times_over_http():
    voter, _ = cluster()
    insert_schedule(voter.db, spec("demo", "a"))
    relative, absolute, other = [
        await voter.ask("GET", "/v1/next", namespace="demo", name="a", after=after)
        for after in ("tomorrow", "2026-01-02T00:00:00Z", "today")
    ]
    assert relative.status == 200
    assert relative.body == absolute.body != other.body
    assert (await voter.ask("GET", "/v1/runs", since="18h", until="now")).status == 200


def test_flags(capsys):
    assert main(["next", "0 3 * * *", "--tz", "asia/tokyo", "--after", "today", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)[0]["local"].endswith("T03:00:00+09:00")
    assert main(["trigger", "a/b", "--env", "A=1"]) == 2
    assert "did you mean" not in capsys.readouterr().err
