from pathlib import Path

import msgspec
import pytest

from fencepost.errors import InputError
from fencepost.models.definitions import ApplyBody, PoolBody, RetryBody, ScheduleBody
from fencepost.schedules.schedule_file import load_schedules
from fencepost.worker.protocol import CommandTarget, SecretName

WHOLE = """\
[[pool]]
name = "reports"
limit = 4

[[schedule]]
namespace = "demo"
name = "ledger-close"
cron = "*/1 * * * *"
timezone = "Europe/Berlin"
overlap = "skip"
pool = "reports"
on_unknown = "hold"
retry = { attempts = 3, backoff = "2s", factor = 1.5, max = "1m", on_exit_codes = [75, -9] }
retention = "7d"
[schedule.command]
argv = ["sh", "-c", "echo $FENCEPOST_RUN_ID >> out.txt"]
env = { LEVEL = "1", TOKEN = { secret = "api" } }
cwd = "/srv"
timeout = "30s"

[[schedule]]
namespace = "demo"
name = "heartbeat"
every = "2s"
command = { argv = ["true"] }
keep = 500
"""


def written(folder: Path, text: str) -> Path:
    path = folder / "schedules.toml"
    path.write_text(text)
    return path


def test_a_complete_file_loads_into_the_request_body(tmp_path: Path) -> None:
    body = load_schedules(written(tmp_path, WHOLE))
    assert body.pools == (PoolBody("reports", 4),)
    assert body.schedules == (
        ScheduleBody(
            namespace="demo",
            name="ledger-close",
            cron="*/1 * * * *",
            timezone="Europe/Berlin",
            overlap="skip",
            pool="reports",
            on_unknown="hold",
            retry=RetryBody(3, 2_000, 1.5, 60_000, (75, -9)),
            retention_s=7 * 86_400,
            command=CommandTarget(
                ("sh", "-c", "echo $FENCEPOST_RUN_ID >> out.txt"),
                {"LEVEL": "1", "TOKEN": SecretName("api")},
                "/srv",
                timeout_ms=30_000,
            ),
        ),
        ScheduleBody(namespace="demo", name="heartbeat", every_s=2, keep=500, command=CommandTarget(("true",))),
    )
    assert msgspec.json.decode(msgspec.json.encode(body), type=ApplyBody) == body


def test_a_one_shot_goes_to_the_voter_as_it_is_written(tmp_path: Path) -> None:
    text = WHOLE.replace('every = "2s"', 'at = "2026-12-01T10:00:00"\ntimezone = "Asia/Tokyo"')
    (_, one) = load_schedules(written(tmp_path, text)).schedules
    assert (one.cron, one.every_s, one.at, one.timezone) == (None, None, "2026-12-01T10:00:00", "Asia/Tokyo")


def test_pools_alone_are_enough(tmp_path: Path) -> None:
    assert load_schedules(written(tmp_path, "[[pool]]\nname = 'a'\nlimit = 0")).pools == (PoolBody("a", 0),)


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ("timezone =", "timezon =", '9: schedule demo/ledger-close: unknown key "timezon"; did you mean "timezone"?'),
        ('"Europe/Berlin"', '"Europe/Berln"', "9: schedule demo/ledger-close: timezone 'Europe/Berln' is not"),
        ('"*/1 * * * *"', '"*/1 * * *"', "8: schedule demo/ledger-close: cron '*/1 * * *' has 4 fields"),
        ('"*/1 * * * *"', '"0 0 30 2 *"', "8: schedule demo/ledger-close: cron "),
        ('"*/1 * * * *"', "60", '8: schedule demo/ledger-close: "cron": expected a string'),
        ('overlap = "skip"', 'overlap = "skp"', '10: schedule demo/ledger-close: overlap = "skp"; did you mean "skip"?'),
        ('on_unknown = "hold"', 'on_unknown = "retry"', '12: schedule demo/ledger-close: on_unknown = "retry"; expected one of'),
        ("{ attempts = 3", "{ attempts = 0", '13: schedule demo/ledger-close: "attempts": expected an integer >= 1'),
        ("{ attempts = 3", "{ attempt = 3", '13: schedule demo/ledger-close: unknown key "attempt"; did you mean "att'),
        ('pool = "reports"', 'pool = "Reports"', '11: schedule demo/ledger-close: pool: "Reports" is not a name'),
        ('name = "ledger-close"', 'name = "ledger close"', '7: schedule demo/ledger close: name: "ledger close" is not'),
        ('name = "ledger-close"', 'name = "heartbeat"', "23: schedule demo/heartbeat: defined twice"),
        ('name = "ledger-close"\n', "", '5: schedule demo: "name" is missing'),
        ('namespace = "demo"\nname = "ledger-close"\n', "", '5: schedule number 1: "namespace" is missing'),
        ('namespace = "demo"', 'namespace = "\\u001b[2J"', '6: schedule "\ufffd[2J/ledger-close": namespace: "\ufffd[2J" is'),
        ('timeout = "30s"', "timeout = 30", "19: schedule demo/ledger-close: command.timeout: '30': the unit is missing"),
        ('timeout = "30s"', 'timeout = "30"', "19: schedule demo/ledger-close: command.timeout: '30': the unit is missing"),
        ('every = "2s"', 'every = "1500ms"', "24: schedule demo/heartbeat: every: must be a multiple of 1s"),
        ('every = "2s"', 'every = "2s"\ncron = "* * * * *"', "21: schedule demo/heartbeat: write exactly one of cron"),
        ('every = "2s"\n', "", "21: schedule demo/heartbeat: write exactly one of cron"),
        ('every = "2s"', 'at = "tomorrow"', "24: schedule demo/heartbeat: at 'tomorrow' is not a valid timestamp; write 2026-12-01T"),
        ('every = "2s"', 'at = "2026-03-29T02:30"\ntimezone = "Europe/Berlin"', "24: schedule demo/heartbeat: at '2026-03-29T02"),
        ('every = "2s"', 'every = "2s"\nat = "2026-12-01T10:00:00Z"', "21: schedule demo/heartbeat: write exactly one of cron"),
        ('every = "2s"', "at = 2026-12-01", "24: schedule demo/heartbeat: at '2026-12-01' has no time of day"),
        ('argv = ["true"]', "argv = []", '25: schedule demo/heartbeat: "argv": expected a list of length >= 1'),
        ('argv = ["true"]', 'argv = ["true", "a\\u0000"]', "25: schedule demo/heartbeat: command.argv: an argument holds a NUL"),
        ('argv = ["true"]', 'argv = [""]', "25: schedule demo/heartbeat: command.argv: "),
        ('argv = ["true"]', 'argv = ["true"], env = { "A=B" = "1" }', "25: schedule demo/heartbeat: command.env.A=B: "),
        ('argv = ["true"]', 'argv = ["true"], env = { FENCEPOST_RUN_ID = "1" }', "25: schedule demo/heartbeat: command.env."),
        ('cwd = "/srv"', 'cwd = ""', "18: schedule demo/ledger-close: command.cwd: it is not a path"),
        ('secret = "api"', 'secret = "../api"', '17: schedule demo/ledger-close: "env": expected a name: 1 to 64 of '),
        ('LEVEL = "1"', f'LEVEL = "{"x" * 65_536}"', "15: schedule demo/ledger-close: command: argv and env are longer"),
        ("factor = 1.5", "factor = 0.5", "13: schedule demo/ledger-close: retry.factor: 0.5 is out of range; use 1 to 100"),
        ("factor = 1.5", "factor = 100.5", "13: schedule demo/ledger-close: retry.factor: 100.5 is out of range; use 1 to"),
        ("factor = 1.5", "factor = nan", "13: schedule demo/ledger-close: retry.factor: nan is out of range; use 1 to"),
        ("factor = 1.5", "factor = 1.0005", "13: schedule demo/ledger-close: retry.factor: 1.0005 has more than three"),
        ("factor = 1.5", 'factor = "2"', '13: schedule demo/ledger-close: "factor": expected '),
        ('backoff = "2s"', 'backoff = "2m"', "13: schedule demo/ledger-close: retry.backoff: the first delay is longer"),
        ('every = "2s"', 'every = "0s"', "24: schedule demo/heartbeat: every: '0s': the duration must be positive"),
        ('backoff = "2s"', "backoff = 2", "13: schedule demo/ledger-close: retry.backoff: '2': the unit is missing"),
        ('max = "1m"', 'max = "8d"', "13: schedule demo/ledger-close: retry.max: it is longer than 7 days"),
        ("[75, -9]", "[0]", "13: schedule demo/ledger-close: retry.on_exit_codes: 0 is not a failure exit code"),
        ("[75, -9]", "[256]", "13: schedule demo/ledger-close: retry.on_exit_codes: 256 is not a failure exit code"),
        ("[75, -9]", "[]", '13: schedule demo/ledger-close: "on_exit_codes": expected a list of length >= 1'),
        ('"7d"', '"1500ms"', "14: schedule demo/ledger-close: retention: must be a multiple of 1s"),
        ('"7d"', '"3651d"', "14: schedule demo/ledger-close: retention: '3651d': the duration must be"),
        ('"7d"', '"forever"', "14: schedule demo/ledger-close: retention: 'forever': expected a duration"),
        ("keep = 500", "keep = 0", "26: schedule demo/heartbeat: keep: 0 is out of range; use 1 to 2147483647"),
        ("keep = 500", 'keep = "500"', '26: schedule demo/heartbeat: "keep": expected '),
        ("limit = 4", "limit = -1", '3: pool reports: "limit": expected an integer >= 0'),
        ("limit = 4", "limit = 2147483648", "3: pool reports: limit: 2147483648 is too large; the maximum is 2147483647"),
        ('every = "2s"', "every_s = 2", '24: schedule demo/heartbeat: every_s: unknown key; did you mean "every"?'),
        ('timeout = "30s"', "timeout_ms = 30", "19: schedule demo/ledger-close: command.timeout_ms: unknown key; did you mean"),
        ("env = {", 'envs = { timeout = "x",', '17: schedule demo/ledger-close: unknown key "envs"; did you mean "env"?'),
        ('name = "reports"', 'name = "Reports"', '2: pool "Reports": name: "Reports" is not a name'),
        ("[[pool]]", '[[pool]]\nname = "reports"\nlimit = 1\n[[pool]]', "5: pool reports: defined twice"),
        ("[[pool]]", "[[pools]]", '1: unknown key "pools"; did you mean "pool"?'),
        ('timeout = "30s"', 'timezone = "UTC"', '19: schedule demo/ledger-close: unknown key "timezone"; it belongs right below [[schedule]]'),
        ("TOKEN = { secret", "TOKEN = { secrt", '17: schedule demo/ledger-close: unknown key "secrt"; did you mean "secret"?'),
        ('["true"]', '"true"', "25: schedule demo/heartbeat: command.argv: write command.shell"),
        ('overlap = "skip"', 'exclude = "sat"', '10: schedule demo/ledger-close: "exclude": expected a list, got a string; write ["…"]'),
        ("command = {", "command = 3 #", '25: schedule demo/heartbeat: "command": expected a table'),
        ("[[pool]]", "[pool]", '1: "pool": expected a list, got a table; write [[pool]]'),
        ("limit = 4", "limit = ", "3: Invalid value"),
    ],
)  # fmt: skip
def test_an_error_names_file_line_schedule_key_and_fix(tmp_path: Path, old: str, new: str, words: str) -> None:
    assert old in WHOLE
    path = written(tmp_path, WHOLE.replace(old, new, 1))
    with pytest.raises(InputError) as caught:
        load_schedules(path)
    text = str(caught.value).removeprefix(f"{path}:")
    assert text.startswith(words), text
    assert text.isprintable()


ENTRIES = {
    "schedule": "[[schedule]]\nnamespace = 'a'\nname = 'b'\nevery = '1m'\ncommand.argv = ['c']\n",
    "notify": "[[notify]]\nnamespace = 'a'\nname = 'b'\non = ['failed']\ncommand.argv = ['c']\n",
    "endpoint": "[[endpoint]]\nnamespace = 'a'\nname = 'b'\nurl = 'https://c.example'\nsign_with = []\n",
}


@pytest.mark.parametrize(
    ("header", "key", "home"),
    [
        ("schedule.command.env", 'timezone = "Europe/Berlin"', "[[schedule]]"),
        ("schedule.command.env", 'catch_up = { policy = "none" }', "[[schedule]]"),
        ("schedule.command.env", "retry.attempts = 3", "[[schedule]]"),
        ("schedule.command.env", 'timeout = "1h"', "[schedule.command]"),
        ("notify.command.env", 'schedules = "a-*"', "[[notify]]"),
        ("endpoint.headers", 'timeout = "5s"', "[[endpoint]]"),
    ],
)
def test_a_key_at_the_end_of_an_entry_becomes_no_variable(tmp_path: Path, header: str, key: str, home: str) -> None:
    kind, _, table = header.partition(".")
    name = key.partition(" ")[0].partition(".")[0]
    with pytest.raises(InputError) as caught:
        load_schedules(written(tmp_path, f"{ENTRIES[kind]}[{header}]\nX = '1'\n{key}\n"))
    (line,) = caught.value.lines
    assert f":8: {kind} a/b: {table}.{name}: it belongs right below {home}; " in line
    for meant in (f"{table} = {{ {name} = '1' }}", f"{table}.{name} = '1'"):
        load_schedules(written(tmp_path, f"{ENTRIES[kind]}{meant}\n"))


@pytest.mark.parametrize("kind", ENTRIES)
def test_no_key_error_ends_with_an_empty_suggestion(tmp_path: Path, kind: str) -> None:
    tables = (
        "call call.args catch_up command command.env command.env.X headers headers.X remote retry trigger url webhook"
    )
    for table in (*tables.split(), "command.headers", "retry.command.env", "zzz"):
        for key in ("zzz = []", "zzz = { zzz = 1 }", "name = { name = 1 }"):
            text = ENTRIES[kind].replace("command.argv = ['c']\n", "") + f"[{kind}.{table}]\n{key}\n"
            with pytest.raises(InputError) as caught:
                load_schedules(written(tmp_path, text))
            for line in caught.value.lines:
                assert not line.endswith((" ", ":", ";")), line


def test_an_empty_file_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(InputError, match="no definitions"):
        load_schedules(written(tmp_path, "# later\n"))


def test_too_many_schedules_are_rejected(tmp_path: Path) -> None:
    one = "[[schedule]]\nnamespace = 'a'\nname = 'n{}'\nevery = '1s'\ncommand.argv = ['true']\n"
    with pytest.raises(InputError, match=r":5001: more than 1000 schedules"):
        load_schedules(written(tmp_path, "".join(one.format(i) for i in range(1_001))))


def test_too_many_pools_are_rejected(tmp_path: Path) -> None:
    one = "[[pool]]\nname = 'p{}'\nlimit = 1\n"
    with pytest.raises(InputError, match=r":301: more than 100 pools"):
        load_schedules(written(tmp_path, "".join(one.format(i) for i in range(101))))
