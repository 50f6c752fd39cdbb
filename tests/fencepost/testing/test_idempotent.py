"""How a task's `idempotent` reaches its jobs and schedules, and the notes about it."""

import asyncio
import json
import sys
import warnings

import pytest

import fencepost
from fencepost.main import main
from fencepost.process.dev.schedule_follower import ScheduleFollower
from fencepost.runner.management.definitions.policies import IDEMPOTENT_ATTEMPTS
from tests.support import incident
from tests.support.deployments import Site

JOB = {"namespace": "shop", "id": "a"}

APPLICATION = """
import fencepost

def task(name, **policy):
    fencepost.task(name, **policy)(lambda: None)

class Busy(fencepost.RetryLater):
    pass

task("once", retry={"attempts": 1})
task("retried", retry={"attempts": 2}, aliases=["zz-old"])
task("needed", required=True)
task("harmless", retry_on=OSError, idempotent=True)
task("careful", retry={"attempts": 2}, retry_on=(fencepost.RetryLater, Busy), idempotent=False)
task("risky", retry={"attempts": 2}, retry_on=(fencepost.RetryLater, ConnectionError), idempotent=False)
"""
SCHEDULES = {
    "plain": 'command.shell = "true"',
    "retried": 'command.shell = "true"\nretry.attempts = 2',
    "needed": 'command.shell = "true"\nrequired = true',
    "declared": 'command.shell = "true"\nretry.attempts = 2\nidempotent = false',
    "hook": 'webhook.endpoint = "crm"\nretry.attempts = 2',
    "inherits": 'call.task = "risky"',
    "lists": 'call = { task = "careful", retry_on = ["fencepost.RetryLater", "TimeoutError"] }',
    "stricter": 'call.task = "harmless"\nidempotent = false\nretry.attempts = 2',
}


@pytest.fixture
def client():
    return fencepost.testing.Client()


@pytest.fixture
def project(tmp_path, monkeypatch):
    """Return a function that writes a schedule file beside the module `noted_tasks`."""

    def write(schedules):
        entries = (
            f'[[schedule]]\nnamespace = "a"\nname = "{name}"\nevery = "1h"\n{rest}\n' for name, rest in schedules
        )
        (tmp_path / "schedules.toml").write_text("".join(entries))
        return tmp_path / "schedules.toml"

    (tmp_path / "noted_tasks.py").write_text(APPLICATION)
    monkeypatch.syspath_prepend(tmp_path)
    yield write
    sys.modules.pop("noted_tasks", None)


def work():
    pass


@pytest.mark.parametrize("value", ["false", 0, 1])
def test_only_a_boolean_or_none_is_accepted(value):
    with pytest.raises(TypeError, match=f"task work: idempotent must be True, False or None, not {value!r}"):
        fencepost.task("work", idempotent=value)


@pytest.mark.parametrize(
    ("declared", "given", "stored"),
    [(True, None, True), (False, None, False), (True, False, False), (None, True, True), (None, None, None)],
)
def test_jobs_and_schedules_inherit_the_setting(client, declared, given, stored):
    fencepost.task("work", idempotent=declared, aliases=["old"])(work)
    asynchronous = fencepost.testing.AsyncClient(share=client)
    client.submit("old", namespace="shop", id="a", idempotent=given)
    client.submit_many({"b": fencepost.call(work)}, namespace="shop", idempotent=given)
    asyncio.run(asynchronous.submit("work", namespace="shop", id="c", idempotent=given))
    asyncio.run(asynchronous.submit_many({"d": fencepost.call(work)}, namespace="shop", idempotent=given))
    client.put_schedule("shop/put", task="work", every=60, idempotent=given)
    fencepost.schedule("shop/declared", "work", every=90, idempotent=given)
    client.load_schedules()
    forms = [*client.jobs(namespace="shop"), *client.schedules()]
    assert [each.idempotent if isinstance(each.idempotent, bool) else None for each in forms] == [stored] * 6


def test_a_false_declaration_cannot_be_overridden(client, project, capsys):
    fencepost.task("work", idempotent=False)(work)
    message = "task work declares idempotent=False, which a job or schedule cannot override"
    fencepost.schedule("shop/declared", "work", every=60, idempotent=True)
    for send in (
        lambda: client.submit("work", idempotent=True, **JOB),
        lambda: client.submit_many({"b": fencepost.call(work)}, namespace="shop", idempotent=True),
        lambda: client.put_schedule("shop/put", task="work", every=60, idempotent=True),
        client.load_schedules,
    ):
        with pytest.raises(ValueError, match=message):
            send()
    assert [*client.jobs(namespace="shop"), *client.schedules()] == []
    assert main(["validate", str(project([("b", 'call.task = "work"\nidempotent = true')]))]) == 2
    printed = capsys.readouterr().err
    assert "schedules.toml:6" in printed
    assert message in printed


def test_an_idempotent_task_has_several_attempts_and_no_warning_about_them(client, caplog):
    @fencepost.task("work", idempotent=True, retry_on=OSError)
    def failing():
        raise OSError

    run_id = client.submit("work", **JOB).wait().run_id
    assert len(client.get_run(run_id).attempts) == IDEMPOTENT_ATTEMPTS == 3
    assert "no attempts" not in caplog.text


def test_validate_prints_notes_apart_from_its_result(project, capsys):
    with warnings.catch_warnings(action="error"):
        assert main(["validate", str(project(SCHEDULES.items())), "--tasks", "noted_tasks", "--json"]) == 0
    out, err = capsys.readouterr()
    assert "idempotent" not in str(json.loads(out))
    assert [line.partition("note: ")[2].partition(";")[0] for line in err.splitlines() if "note: " in line] == [
        "task risky is not idempotent, but is retried after ConnectionError",
        "a/lists is not idempotent, but is retried after TimeoutError",
        "a/stricter is not idempotent, but is retried after OSError",
    ]


@pytest.mark.parametrize(
    ("idempotent", "codes", "noted"),
    [
        ("false", [75, 137], ["137"]),
        ("false", [143, 137], ["137 or 143"]),
        ("false", [75, -9], []),
        ("true", [137], []),
    ],
)
def test_validate_notes_the_listed_exit_codes_of_killed_work(project, capsys, idempotent, codes, noted):
    settings = f'command.shell = "true"\nidempotent = {idempotent}\nretry = {{ attempts = 2, on_exit_codes = {codes} }}'
    assert main(["validate", str(project([("pay", settings)]))]) == 0
    notes = [line for line in capsys.readouterr().err.splitlines() if "note: a/pay" in line]
    assert [line.partition("after exit code ")[2].partition(";")[0] for line in notes] == noted


@pytest.mark.processes
def test_dev_prints_each_note_once(project, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    site = Site(tmp_path)
    path, lines = project([]), []
    follower = ScheduleFollower(
        path,
        tmp_path / "followed",
        incident.client(site.owner),
        lines.append,
        site.clock.wall_ms,
        modules=["noted_tasks"],
    )
    for names in (["plain"], ["plain", "lists"]):
        project((name, SCHEDULES[name]) for name in names)
        follower.apply_if_changed()
    assert [line.partition(";")[0] for line in lines if line.startswith("note: ")] == [
        "note: task risky is not idempotent, but is retried after ConnectionError",
        "note: a/lists is not idempotent, but is retried after TimeoutError",
    ]


def test_retry_later_beside_another_failure_does_not_ask_for_a_retry(client):
    paid = []

    @fencepost.task("pay", retry={"attempts": 3})
    def pay():
        paid.append("first account")
        raise ExceptionGroup("transfers", [ConnectionError("reply lost"), fencepost.RetryLater(after=1)])

    job = client.submit("pay", idempotent=False, **JOB)
    client.advance(60)
    assert (job.status().state, paid) == ("Failed", ["first account"])


@pytest.mark.parametrize("idempotent", [None, False])
@pytest.mark.parametrize(
    ("fault", "state", "expected"),
    [
        (None, "Quiesced", [0]),
        (fencepost.RetryLater(after=0), "Succeeded", [0, 1, 2]),
        (fencepost.PermanentError("stopped"), "Failed", [0]),
    ],
)
def test_a_batch_that_is_stopped_halfway_pays_nobody_twice(idempotent, fault, state, expected):
    client, paid = fencepost.testing.Client(), []

    @fencepost.task("pay", idempotent=idempotent, retry={"attempts": 3})
    def pay(run):
        first = len(paid) if isinstance(fault, fencepost.RetryLater) else 0
        for payee in range(first, 3):
            if fault is None:
                run.raise_if_cancelled()
            elif run.cancelled:
                raise fault
            paid.append(payee)
            if run.attempt == 1:
                run.cancel()

    job = client.submit("pay", namespace="shop", id="a")
    client.advance(60)
    assert (job.status().state, paid) == (state, expected)
