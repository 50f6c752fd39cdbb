"""Following a schedule file applies its edits to the stored schedules."""

import asyncio
import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from threading import Event
from urllib.parse import parse_qsl

import pytest

from fencepost.client.messages import Response
from fencepost.client.sync import RetryPolicy, http_client
from fencepost.config.client_file import load_client
from fencepost.models.definitions import Applied
from fencepost.models.runs import EventForm, RunForm, ShowForm
from fencepost.models.schedules import ScheduleForm
from fencepost.models.status.cluster import StatusForm, WorkersForm
from fencepost.process.dev import schedule_follower
from fencepost.process.dev.dev_terminal import DevTerminal
from fencepost.process.dev.schedule_follower import ScheduleFollower, format_run, plan_toggles, preload
from tests.support.clients import client_of
from tests.support.required import Site, schedule
from tests.support.responses import build, complete
from tests.support.scripted_voter import (
    ScriptedVoter,
    hangs_up,
    problem,
    responds,
    responds_json,
    write_operator_config,
)

SCHEDULE = '[[schedule]]\nnamespace = "a"\nname = "one"\nevery = "1h"\ncommand = { argv = ["true"] }\n'
FINISHED = {"run_id": "r1", "at": "1970-01-01T00:00:07.000000Z", "attempt": 1, "run_state": "Succeeded"}


class Killed(BaseException):
    """Ends the follower as SIGKILL does, once the voter has done what it was asked."""


@dataclass
class Voter:
    """Takes changes as a voter does, by what is enabled; a request can be refused, or be the last of a process."""

    enabled: dict[str, bool]
    dies_at: str = ""
    refuses: str = ""

    def follower(self, folder: Path) -> ScheduleFollower:
        """Return a new process's follower."""
        client = client_of({"voter": self.answer})
        return ScheduleFollower(folder / "schedules.toml", folder / "followed", client, lambda _: None, lambda: 0)

    def answer(self, _: str, target: str, body: bytes, __: Mapping[str, str]) -> Response:
        target = target.partition("?")[0]
        if target.startswith("/v1/schedules/"):
            return Response(200, {}, b"{}")
        if target == "/v1/status":
            return Response(200, {}, json.dumps(complete(StatusForm, {"cluster_version": 13})).encode())
        if target == self.refuses:
            return Response(409, {}, b'{"certainty": "not_done"}')
        asked, answer = json.loads(body or b"{}"), list[dict[str, object]]()
        if target == "/v1/apply":
            for each in asked["schedules"]:
                self.enabled.setdefault(f"{each['namespace']}/{each['name']}", True)
        elif target in {"/v1/enable", "/v1/disable"}:
            self.enabled[f"{asked['namespace']}/{asked['name']}"] = target == "/v1/enable"
        elif target == "/v1/schedules":
            named = ((name.split("/"), is_on) for name, is_on in self.enabled.items())
            answer = [{"namespace": name[0], "name": name[1], "enabled": is_on} for name, is_on in named]
        if target == self.dies_at and "a/one" in self.enabled:
            raise Killed
        return Response(
            200, {}, json.dumps(complete(Applied, {}) if asked else complete(list[ScheduleForm], answer)).encode()
        )


def test_a_schedule_removed_from_the_file_is_disabled_once() -> None:
    assert plan_toggles({"a/one"}, {"a/two", "a/three"}, (), {"a/one": True, "a/two": True, "a/three": False}) == (
        ["a/two"],
        [],
    )


def test_a_schedule_that_was_never_in_the_file_is_left_alone() -> None:
    assert plan_toggles({"a/one"}, {"a/one"}, (), {"a/one": True, "b/applied": True}) == ([], [])


def test_a_restored_schedule_is_enabled_unless_a_user_disabled_it() -> None:
    on_record = {"a/one": False, "a/two": False}
    assert plan_toggles({"a/one", "a/two"}, {"a/two"}, (), on_record) == ([], ["a/one"])


@pytest.mark.parametrize(
    ("reason", "exit_code", "says"),
    [
        ("exit", 3, "Failed exit code 3"),
        ("timeout", -9, "Failed (timeout)"),
        ("not_started", None, "Failed (not_started)"),
    ],
)
def test_a_failure_is_reported_with_its_cause(reason: str, exit_code: int | None, says: str) -> None:
    row = {"namespace": "a", "schedule": "one", "state": "Failed", "reason": reason, "triggered_at": None}
    row |= {"scheduled_for": "2026-01-01T00:00:00Z", "attempts": [{"exit_code": exit_code}]}
    assert format_run(build(RunForm, row)).endswith(f"  a/one {says}")


def test_an_interrupted_run_is_reported_in_plain_words() -> None:
    row = {"state": "Quiesced", "reason": "timeout", "scheduled_for": "2026-01-01T00:00:00Z", "attempts": []}
    assert format_run(build(RunForm, row)).endswith(" stopped without a result (timeout)")


def test_an_unrunnable_schedule_is_reported_once_per_episode(tmp_path: Path) -> None:
    messages: list[str] = []
    missing = [{"name": "a/one", "says": "no worker has the task close"}]
    script = [responds(StatusForm, {"uncalled": each}) for each in (None, missing, missing, [], missing)]
    with ScriptedVoter(*script) as voter:
        client = http_client(
            load_client(Path(write_operator_config(tmp_path, voter.url))), RetryPolicy(lambda: 0.0, lambda _: None)
        )
        follower = ScheduleFollower(tmp_path / "s.toml", tmp_path / "followed", client, messages.append, lambda: 0)
        for _ in script:
            follower.report_unrunnable()
    assert messages == ["a/one cannot run: no worker has the task close"] * 2


def test_the_owner_is_asked_for_the_workers_if_another_voter_answers(tmp_path):
    """A folder that has grown to three voters may have any of them as its owner."""
    missing = [{"name": "a/one", "says": "no worker has the task close"}]
    answers = {
        "/v1/status": complete(StatusForm, {"owner": "node3", "workers": None}),
        "/v1/workers": complete(WorkersForm, {"workers": [{"incarnation": "i1"}], "uncalled": missing}),
    }
    client = client_of({"node1": lambda _, target, *__: Response(200, {}, json.dumps(answers[target]).encode())})
    messages = []
    follower = ScheduleFollower(tmp_path / "s.toml", tmp_path / "followed", client, messages.append, lambda: 0)
    assert (follower.has_worker("i1"), follower.has_worker("i2")) == (True, False)
    follower.report_unrunnable()
    assert messages == ["a/one cannot run: no worker has the task close"]


def test_a_backfilled_run_is_reported_when_it_finishes(tmp_path: Path) -> None:
    """It was caught up or backfilled, so that no list of what was planned since the start has it."""
    messages: list[str] = []
    event = FINISHED
    run = {
        "run_id": "r1",
        "namespace": "a",
        "schedule": "one",
        "schedule_id": "s",
        "state": "Succeeded",
        "reason": None,
    }
    run |= {"attempts": [], "scheduled_for": "1969-12-31T23:00:00Z", "triggered_at": None}
    none, events = responds_json(200, []), responds(list[EventForm], [event])
    script = [
        none,
        events,
        problem(503, "not_done"),
        none,
        events,
        responds(ShowForm, run),
        none,
        events,
    ]
    with ScriptedVoter(*script) as voter:
        client = http_client(
            load_client(Path(write_operator_config(tmp_path, voter.url))), RetryPolicy(lambda: 0.0, lambda _: None)
        )
        follower = ScheduleFollower(tmp_path / "s.toml", tmp_path / "followed", client, messages.append, lambda: 0)
        for _ in range(3):
            follower.report_runs()
    assert [line.partition("  ")[2] for line in messages] == ["a/one Succeeded"]


def test_every_result_of_a_batch_is_printed_once_although_it_exceeds_a_page(tmp_path, monkeypatch):
    monkeypatch.setattr(schedule_follower, "MAX_RUNS", 2)
    site, lines, names = Site(), [], [f"job{n}" for n in range(9)]

    def answer(method, target, _body, _headers):
        path, _, query = target.partition("?")
        reply = asyncio.run(site.voter.ask(method, path, **dict(parse_qsl(query))))
        return Response(reply.status, {name.lower(): value for name, value in dict(reply.headers).items()}, reply.body)

    def cancel(run_id):
        asyncio.run(site.post("/v1/cancel", {"run_id": run_id}))

    client = client_of({"voter": answer})
    follower = ScheduleFollower(None, tmp_path / "followed", client, lines.append, lambda: site.clock.now_ms)
    asyncio.run(site.apply(*map(schedule, names)))
    runs = [site.due(1, name) for name in names]
    follower.report_runs()
    for finish, run_id in zip([site.succeed, site.fail, cancel] * 3, runs, strict=True):
        finish(run_id)
    for _ in names:
        follower.report_runs()
    expected = [[f"demo/job{n}", ("Succeeded", "Failed", "Cancelled")[n % 3]] for n in range(9)]
    assert sorted(line.split()[1:3] for line in lines) == expected


def test_a_task_that_fails_during_a_poll_prints_its_error_once_and_before_its_result(tmp_path):
    lines = []
    log = tmp_path / "worker.log"
    terminal = DevTerminal(log, lines.append, Event())
    attempt = {"execution_id": "process 7", "tail": "KeyError", "ended_at": "1970-01-01T00:00:08Z"}
    run = {"run_id": "r1", "namespace": "a", "schedule": "one", "state": "Failed", "attempts": [attempt]}
    replies = {"/v1/runs": [complete(RunForm, run)], "/v1/runs/r1": complete(ShowForm, run), "/v1/events": []}

    def answer(_method, target, _body, _headers):
        log.write_text("task close, run r1, attempt 1: failed (raised): KeyError\n")
        return Response(200, {}, json.dumps(replies[target.partition("?")[0]]).encode())

    follower = ScheduleFollower(None, tmp_path / "followed", client_of({"voter": answer}), terminal.write, lambda: 0)
    follower.report_runs(terminal.print_task_output)
    terminal.print_task_output()
    output, result = lines
    assert "KeyError" in output
    assert result.endswith("a/one Failed")


def test_a_run_that_waits_for_leftover_work_is_reported_once(tmp_path):
    lines = []
    status = complete(StatusForm, {"leftover_work": [{"task": "close", "says": "the run waits for thread flusher"}]})
    client = client_of({"voter": lambda *_: Response(200, {}, json.dumps(status).encode())})
    follower = ScheduleFollower(None, tmp_path / "followed", client, lines.append, lambda: 0)
    follower.report_unrunnable()
    follower.report_unrunnable()
    assert lines == ["close cannot finish: the run waits for thread flusher"]


def test_a_job_that_is_not_due_does_not_hide_other_results(tmp_path):
    lines = []
    run = {"run_id": "r2", "namespace": "a", "schedule": "one", "state": "Succeeded", "reason": None, "attempts": []}
    script = [
        responds(list[RunForm], [run | {"scheduled_for": "1970-01-01T00:00:08Z"}]),
        responds(list[EventForm], [FINISHED]),
        responds_json(404, {"certainty": "not_done", "code": "no_such_run"}),
    ]
    with ScriptedVoter(*script) as voter:
        config = load_client(Path(write_operator_config(tmp_path, voter.url)))
        client = http_client(config, RetryPolicy(lambda: 0.0, lambda _: None))
        ScheduleFollower(tmp_path / "s.toml", tmp_path / "followed", client, lines.append, lambda: 0).report_runs()
    assert [line.partition("  ")[2] for line in lines] == ["a/one Succeeded"]


@pytest.mark.parametrize("dies_at", ["/v1/apply", "/v1/schedules", "/v1/notify", "/v1/disable"])
def test_a_removed_schedule_is_disabled_despite_a_crash_at_any_point(tmp_path: Path, dies_at: str) -> None:
    file, voter = tmp_path / "schedules.toml", Voter({"a/zero": True})
    (tmp_path / "followed").write_text("a/zero")
    file.write_text(SCHEDULE)
    voter.dies_at = dies_at
    with pytest.raises(Killed):
        voter.follower(tmp_path).apply_if_changed()
    voter.dies_at = ""
    file.write_text(SCHEDULE.replace("one", "two"))
    voter.follower(tmp_path).apply_if_changed()
    assert voter.enabled == {"a/zero": False, "a/one": False, "a/two": True}


def test_a_restored_schedule_is_enabled_despite_a_crash(tmp_path: Path) -> None:
    (tmp_path / "schedules.toml").write_text(SCHEDULE)
    voter = Voter({"a/one": False}, dies_at="/v1/enable")
    with pytest.raises(Killed):
        voter.follower(tmp_path).apply_if_changed()
    voter.enabled["a/one"] = False
    voter.dies_at = ""
    voter.follower(tmp_path).apply_if_changed()
    assert voter.enabled == {"a/one": True}


def test_a_rejected_apply_does_not_adopt_its_schedules(tmp_path: Path) -> None:
    (tmp_path / "schedules.toml").write_text(SCHEDULE)
    voter = Voter({"a/one": True}, refuses="/v1/apply")
    voter.follower(tmp_path).apply_if_changed()
    voter.refuses = ""
    (tmp_path / "schedules.toml").write_text(SCHEDULE.replace("one", "two"))
    voter.follower(tmp_path).apply_if_changed()
    assert voter.enabled == {"a/one": True, "a/two": True}


@pytest.mark.parametrize("is_dev", [False, True])
def test_only_dev_changes_a_time_immediately(tmp_path: Path, is_dev: bool) -> None:
    file, voter, targets = tmp_path / "schedules.toml", Voter({}), list[str]()
    file.write_text(SCHEDULE)
    client = client_of({"voter": lambda *request: targets.append(request[1]) or voter.answer(*request)})
    ScheduleFollower(file, tmp_path / "followed", client, lambda _: None, lambda: 0, is_dev=is_dev).apply_if_changed()
    assert ["immediately=true" in each for each in targets if each.startswith("/v1/apply")] == [is_dev]


def test_a_file_that_the_voter_could_not_accept_is_retried(tmp_path: Path) -> None:
    file, messages = tmp_path / "schedules.toml", list[str]()
    file.write_text(SCHEDULE)
    created = responds(Applied, {"schedules": [{"namespace": "a", "name": "one", "outcome": "created"}]})
    no_owner = problem(503, "not_done", "no owner")
    with ScriptedVoter(no_owner, no_owner, hangs_up, created, responds_json(200, []), responds_json(200, [])) as voter:
        client = http_client(
            load_client(Path(write_operator_config(tmp_path, voter.url))),
            RetryPolicy(lambda: 0.0, messages.append, -1.0),
        )
        follower = ScheduleFollower(file, tmp_path / "followed", client, messages.append, lambda: 0)
        for _ in range(5):
            follower.apply_if_changed()
    assert ["no owner" in each for each in messages] == [True, False, False], "each trouble is told once"
    assert messages[-1] == f"{file}: a/one created"
    assert [each.line.split()[1] for each in voter.requests] == ["/v1/apply?source=file"] * 4 + [
        "/v1/schedules",
        "/v1/notify",
    ]


def test_calendar_files_are_watched_even_while_missing_or_invalid(tmp_path):
    applied = []

    class Recording(Voter):
        def answer(self, method, target, body, headers):
            if target.startswith("/v1/apply?"):
                applied.append(json.loads(body)["calendars"][0]["dates"])
            return super().answer(method, target, body, headers)

    (tmp_path / "schedules.toml").write_text(f'{SCHEDULE}[[calendar]]\nname = "closed"\nfile = "holidays.toml"\n')
    follower = Recording({}).follower(tmp_path)
    follower.apply_if_changed()
    for text in ('dates = ["2030-01-01"]', "dates = [", 'dates = ["2030-01-01", "2030-05-01"]'):
        (tmp_path / "holidays.toml").write_text(text)
        follower.apply_if_changed()
        follower.apply_if_changed()
    assert applied == [["2030-01-01"], ["2030-01-01", "2030-05-01"]]


@pytest.mark.parametrize(("task", "expected"), [(None, "keeps running"), ("close", "cancelled after the drain period")])
def test_stopping_does_not_promise_that_a_task_survives(tmp_path, task, expected):
    runs = responds(list[RunForm], [{"run_id": "r1", "schedule_id": "s", "state": "Active", "endpoint": None}])
    with ScriptedVoter(runs, responds(list[ScheduleForm], [{"schedule_id": "s", "task": task}])) as voter:
        client = http_client(
            load_client(Path(write_operator_config(tmp_path, voter.url))), RetryPolicy(lambda: 0.0, lambda _: None)
        )
        follower = ScheduleFollower(tmp_path / "s.toml", tmp_path / "followed", client, print, lambda: 0)
        (message,) = follower.still_running_messages()
    assert expected in message


@pytest.mark.parametrize(
    ("applied", "message"), [("", "submitted jobs will run"), ("demo/a", "schedules are unchanged")]
)
def test_an_empty_file_is_accepted_but_disables_nothing(tmp_path, applied, message):
    (tmp_path / "s.toml").write_text("# only jobs\n")
    (tmp_path / "followed").write_text(applied)
    printed = []
    ScheduleFollower(
        tmp_path / "s.toml", tmp_path / "followed", None, printed.append, lambda: 0, is_dev=True
    ).apply_if_changed()
    assert message in printed[0]


@pytest.mark.processes
@pytest.mark.parametrize("edited", ["schedules.toml", "dates.toml"])
def test_a_file_that_is_saved_after_the_preload_is_read_again(tmp_path, monkeypatch, edited):
    monkeypatch.chdir(tmp_path)
    Path("jobs.py").touch()
    Path("dates.toml").write_text('dates = ["2026-12-25"]\n')
    file = Path("schedules.toml")
    file.write_text('[[calendar]]\nname = "closed"\nfile = "dates.toml"\n')
    preloaded = preload(file, ["jobs"])
    Path(edited).write_text("not TOML")
    lines = []
    ScheduleFollower(
        file, Path("followed"), None, lines.append, lambda: 0, modules=["jobs"], is_dev=True
    ).apply_if_changed(preloaded)
    (message,) = lines
    assert edited in message
    assert message.endswith("the schedules are unchanged")
