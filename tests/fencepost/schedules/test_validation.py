"""`fencepost validate` and `fencepost schema`."""

import io
import json
import re
import tomllib
from pathlib import Path

import pytest
from jsonschema import Draft7Validator

from fencepost.main import main
from fencepost.schedules.json_schema import schedule_file_schema

ROOT = Path(__file__).parents[3]


def schedule(name, *lines, command='shell = "true"'):
    return "\n".join(["[[schedule]]", 'namespace = "ops"', f'name = "{name}"', f"command.{command}", *lines, ""])


def excluding(dates, *lines):
    return (
        schedule("a", 'cron = "0 3 * * *"', 'exclude = ["calendar:de"]', *lines)
        + f'[[calendar]]\nname = "de"\ndates = {dates}\n'
    )


def probed_pod(probe):
    containers = f'pod.spec.containers = [{{ name = "job", image = "a", {probe}.grpc.port = 1 }}]'
    return schedule("a", 'every = "1h"').replace('command.shell = "true"', containers)


@pytest.fixture
def validate(monkeypatch, capsys):
    def run(text, *arguments):
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(text.encode())))
        return main(["validate", "-", *arguments]), *capsys.readouterr()

    return run


@pytest.mark.parametrize(
    "text", [excluding(["2020-10-03", "2200-10-03"]), excluding(["2020-10-03"], "end = 2021-01-01T00:00:00Z")]
)
def test_a_calendar_is_not_reported_if_it_has_future_dates_or_its_schedule_has_ended(validate, text):
    code, _, err = validate(text)
    assert (code, "calendar" in err) == (0, False)


@pytest.mark.parametrize("option", [[], ["-f"], ["--file"]])
def test_valid_files_need_no_configuration(validate, tmp_path, option):
    (tmp_path / "b.toml").write_text(schedule("b", 'after = "a"'))
    text = schedule(
        "a", 'cron = "0 3 * * *"', 'timezone = "asia/tokyo"', "start = 2100-01-01", "exclude = [2100-01-01]"
    )
    code, out, err = validate(text, *option, str(tmp_path / "b.toml"))
    assert (code, err) == (0, "")
    assert [re.split(" {2,}", line) for line in out.splitlines()[1:]] == [
        [
            "ops/a",
            "2100-01-01T18:00:00Z",
            "2100-01-02T03:00:00+09:00",
            "once a day, unless excluded",
            "yes, by default",
        ],
        ["ops/b", "after ops/a", "-", "-", "yes, by default"],
    ]


@pytest.mark.parametrize(
    ("keys", "answer"),
    [
        (['every = "1h"'], "no, by default"),
        (['every = "1h"', "required = true"], "yes"),
        (['every = "1d"', "required = false"], "no"),
        (['after = "elsewhere"'], "depends on its upstream"),
    ],
)
def test_the_last_column_says_whether_a_schedule_is_required(validate, keys, answer):
    _, out, _ = validate(schedule("a", *keys))
    assert re.split(" {2,}", out.splitlines()[1])[-1] == answer


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        (schedule("a", "at = 2020-01-01T00:00:00Z"), "no future occurrence"),
        (schedule("a", 'every = "1h"', "end = 2020-01-01T00:00:00Z"), "no future occurrence"),
        (schedule("a", 'every = "1h"', 'pool = "gpu"'), "pool gpu is not defined"),
        (schedule("a", 'every = "1h"', command='argv = ["/bin/backup --full"]'), "single program name"),
        (schedule("a", 'every = "1h"', command='argv = ["pg_dump", ">", "db.sql"]'), "use command.shell"),
        (excluding(["2020-12-24..2020-12-26", "2020-10-03"]), "calendar de has no dates after 2020-12-26"),
        (probed_pod("livenessProbe"), "ops/a: container job has a livenessProbe"),
        (probed_pod("startupProbe"), "ops/a: container job has a startupProbe"),
    ],
)
def test_warnings_do_not_fail(validate, text, warning):
    code, out, err = validate(text, "--json")
    assert code == 0
    assert warning in err
    assert warning in json.loads(out)["warnings"][0]


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (schedule("a", 'cron = "61 * * * *"'), "-:5: schedule ops/a"),
        (schedule("a", 'cron = "0 3 * * sun"', 'exclude = ["sun"]'), "nothing would run"),
        (schedule("a", 'after = "b"') + schedule("b", 'after = "a"'), "dependency cycle"),
    ],
)
def test_invalid_files_exit_with_2(validate, text, error):
    code, out, err = validate(text)
    assert (code, out) == (2, "")
    assert error in err


def test_schema_accepts_every_documented_example(capsys):
    assert main(["schema"]) == 0
    schema = json.loads(capsys.readouterr().out)
    Draft7Validator.check_schema(schema)
    manual = "\n".join(page.read_text() for page in (ROOT / "docs").rglob("*.md"))
    examples = [
        each for each in re.findall(r"(?ms)^```toml\n(.*?)^```$", manual) if re.search(r"\[\[(schedule|notify)]]", each)
    ]
    assert len(examples) > 10
    for text in [*examples, schedule("a", "at = 2100-01-01T00:00:00", "command.env.PORT = 80")]:
        Draft7Validator(schema).validate(json.loads(json.dumps(tomllib.loads(text), default=str)))


@pytest.mark.parametrize(
    "line", ["jitter_ms = 5", "jitter = 5", 'cron = "@daily"', 'command.argv = ["a"]', 'pool = "A"', 'overlap = "x"']
)
def test_schema_and_loader_both_reject(validate, line):
    text = schedule("a", 'every = "1h"', line)
    assert not Draft7Validator(schedule_file_schema()).is_valid(tomllib.loads(text))
    assert validate(text)[0] == 2


def test_a_number_in_place_of_a_table_gets_the_syntax(validate):
    assert "KEY is one of: attempts, backoff, " in validate(schedule("a", 'every = "1h"', "retry = 3"))[2]
