"""Schedules declared with `fencepost.schedule`, and loading either form into a test client."""

import json
import sys
from datetime import UTC, datetime, timedelta

import pytest

import fencepost
from fencepost.errors import InputError
from fencepost.main import main
from fencepost.process.definitions import load_definitions
from fencepost.process.dev.loading_process import load_in_new_process

FRIDAY = datetime(2026, 1, 2, tzinfo=UTC)
BILLING = """
import fencepost

print("imported")
calls = []

def bank_is_busy():
    calls.append(fencepost.current_run().attempt)
    return len(calls) == 1

@fencepost.task("billing.payout", retry={"attempts": 5}, retry_on=(ConnectionError,))
def payout(region: str = "eu") -> None:
    if bank_is_busy():
        raise fencepost.RetryLater(after=120)

fencepost.schedule("billing/payout", fencepost.call(payout), cron="0 6 * * 1-5", timezone="Europe/Berlin")
"""
TOML = """
[[schedule]]
namespace = "billing"
name = "payout"
cron = "0 6 * * 1-5"
timezone = "Europe/Berlin"
call.task = "billing.payout"
"""


@pytest.fixture
def project(tmp_path, monkeypatch):
    (tmp_path / "billing.py").write_text(BILLING)
    (tmp_path / "schedules.toml").write_text(TOML)
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    yield tmp_path
    sys.modules.pop("billing", None)


@pytest.mark.parametrize("files", [(), ("schedules.toml",)])
@pytest.mark.usefixtures("project")
def test_either_form_runs_with_the_policy_of_its_task(files):
    calls, client = __import__("billing").calls, fencepost.testing.Client(now=FRIDAY)
    assert list(client.schedules()) == []
    client.load_schedules(*files)
    client.advance(timedelta(hours=5, seconds=119))
    assert calls == [1]
    client.advance(1)
    assert calls == [1, 2]
    client.advance(timedelta(days=3))
    assert [each.state for each in client.runs()] == ["Succeeded"] * 2


@pytest.mark.usefixtures("project")
def test_validate_prints_only_its_own_output(capsys):
    assert main(["validate", "--tasks", "billing", "--json"]) == 0
    assert [each["schedule"] for each in json.loads(capsys.readouterr().out)["schedules"]] == ["billing/payout"]


def test_a_name_in_both_forms_is_refused(project):
    with pytest.raises(InputError, match=r"billing/payout is also defined in a call of fencepost\.schedule"):
        load_definitions([project / "schedules.toml"], ["billing"])


@pytest.mark.processes
def test_a_supervisor_loads_declarations_without_importing_them(project):
    (schedule,) = load_in_new_process([], ["billing"], allow_empty=False).body.schedules
    assert (schedule.name, schedule.retry.attempts, "billing" in sys.modules) == ("payout", 5, False)
    (project / "billing.py").write_text(BILLING.replace("0 6 *", "0 66 *"))
    with pytest.raises(InputError, match=r"billing\.py:16: schedule billing/payout: cron"):
        load_in_new_process([], ["billing"], allow_empty=False)


@pytest.mark.parametrize(
    ("name", "task", "settings", "message"),
    [
        ("a/b", "t", {"cron": "61 * * * *"}, "schedule a/b: cron"),
        ("a/b", "t", {"every": 60, "tz": "UTC"}, 'did you mean "timezone"'),
        ("a/b", "t", {}, "write exactly one of"),
        ("a/first", "t", {"every": 60}, "defined twice"),
        ("b", "t", {"every": 60}, "use NAMESPACE/NAME"),
        (print, "t", {"every": 60}, "the first argument is the name"),
        ("shop/a", "t", {"args": {"content": b"hi"}, "every": 60}, "not known how task t reads them; import the task"),
        ("a/b", print, {"every": 60}, r"fencepost\.call"),
        ("a/b", None, {"every": 60, "run_timeout": 5}, "require a task"),
    ],
)
def test_an_error_names_the_line_of_the_declaration(name, task, settings, message):
    fencepost.schedule("a/first", "t", every=timedelta(hours=1))
    line = sys._getframe().f_lineno + 1
    fencepost.schedule(name, task, **settings)
    with pytest.raises(ValueError, match=rf"test_declared_schedules\.py:{line}: .*{message}"):
        fencepost.testing.Client().load_schedules()


async def test_schedules_are_listed_by_namespace_across_pages(monkeypatch):
    monkeypatch.setattr("fencepost.client.application.operations.base.PAGE_ROWS", 1)
    for name in ("shop/a", "shop/b", "workshop/c"):
        fencepost.schedule(name, "t", args={"n": 1}, run_timeout="1m", every="1h")
    client = fencepost.testing.AsyncClient()
    await client.load_schedules()
    assert [each.name async for each in client.schedules(namespace="shop")] == ["a", "b"]
    assert [each.name async for each in client.schedules()] == ["a", "b", "c"]


def test_a_call_under_the_wrong_keyword_gets_the_right_one():
    call, client = fencepost.call(fencepost.task("slip")(lambda: None)), fencepost.testing.Client()
    fix = r"task=fencepost\.call"
    with pytest.raises(TypeError, match=fix):
        client.put_schedule("shop/slip", call=call, every=60)
    fencepost.schedule("shop/slip", call=call, every=60)
    with pytest.raises(ValueError, match=fix):
        client.load_schedules()
