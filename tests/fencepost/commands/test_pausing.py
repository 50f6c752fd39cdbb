"""`disable`, `delete` and `cancel --schedule` against the real state machine."""

import asyncio
import errno
import html
import json
import re
import shlex
from itertools import count
from random import Random

import pytest

from fencepost.cli.shell import Shell
from fencepost.client import bulk
from fencepost.client.sync import Client
from fencepost.errors import Failure, InputError, OutputError, Uncertain
from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.runner.checkpoint.ops.management_ops import CancelOp
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import uuid7
from fencepost.runner.management.api.bulk import bulk_routes as routes
from fencepost.worker.protocol import Finish
from tests.fencepost.console.pages.test_schedule_pages import post_action
from tests.support import incident
from tests.support.console import console
from tests.support.live_management import TICK, claim_and_admit, live_cluster

ONE_STOPPING = "1 run was asked to stop, and may still succeed"
CANCEL = "fencepost cancel --schedule demo/tick"


class Queue:
    """A schedule with one running job and three queued runs, oldest first in `runs`."""

    def __init__(self):
        self.owner, self.follower, self.live = live_cluster()
        self.owner.clock.now_ms = incident.NOW_MS
        self.apply(schedules=[TICK | {"overlap": "queue_all"}])
        self.runs = []
        for _ in range(4):
            self.owner.clock.now_ms += 1
            self.runs += re.findall(r"run_id: (\S+)", self.cli("trigger demo/tick"))
        claim_and_admit(self.owner, self.live, self.runs[0])

    def apply(self, **body):
        key = uuid7(self.owner.clock.now_ms, Random(0))
        assert asyncio.run(self.owner.ask("POST", "/v1/apply", body, key=key)).status == 200

    def cli(self, line):
        return incident.cli_output(self.owner, shlex.split(line.removeprefix("fencepost ")))

    def warnings(self, line):
        return re.findall(r"(?m)^fencepost: (.*)", self.cli(line))

    def states(self):
        return [queries.run(self.owner.db, run_id).state.value for run_id in self.runs]

    def finish_first(self):
        who = {"run_id": self.runs[0], "attempt": 1, "incarnation": "a4", "ledger": "l1"}
        self.live.commit(ReportOp("w1", Finish(**who, succeeded=True, ended_ms=self.owner.clock.now_ms)))

    def before_each_cancel(self, hook):
        """Call `hook` with the number of earlier cancellations, before the owner applies the next one."""
        submit, seen = self.live.submit, []

        async def intercept(op):
            if isinstance(op, CancelOp):
                seen.append(op)
                hook(len(seen) - 1)
            return await submit(op)

        self.live.submit = intercept


@pytest.fixture
def queue():
    return Queue()


def test_disable_prints_what_can_still_start_and_commands_that_work(queue):
    pending, running, hold = queue.warnings("disable demo/tick --until 2099-01-01T00:00Z")
    assert pending == f"3 runs can still start; to cancel: {CANCEL} --pending"
    assert running == f"1 run may still be running; to stop all unfinished runs: {CANCEL}"
    assert queue.warnings(hold.partition(": ")[2]) == [
        f"3 runs are suspended; to cancel: {CANCEL} --pending",
        f"1 run may still be running; to stop all unfinished runs: {CANCEL}",
    ]
    assert "demo/tick: disabled until 2099-01-01T00:00:00Z, and its runs are suspended" in queue.cli("schedules")
    waiting = json.loads(queue.cli(f"show {queue.runs[1]} --json"))["waiting"]
    assert (waiting["code"], waiting["command"]) == ("schedule_held", "fencepost enable demo/tick")
    assert "the schedule is suspended" in queue.cli("trigger demo/tick")
    assert "would let its unfinished runs start" in queue.cli("delete demo/tick")


def test_a_second_disable_reports_the_end_that_it_replaces(queue):
    end = "2099-01-01T00:00:00Z"
    options = ("", f"--until {end}", f"--until {end} --hold", "", "")
    outputs = [queue.cli(f"disable demo/tick {each}") for each in options]
    replaced = [re.findall(r"already paused (without an end|until [^,]+)", each) for each in outputs]
    assert replaced == [[], ["without an end"], [], [f"until {end}"], []]


def test_the_runs_of_a_deleted_schedule_can_be_cancelled(queue):
    pending, running = queue.warnings("delete demo/tick")
    assert queue.cli(pending.partition(": ")[2]).endswith("cancelled 3 runs")
    assert queue.states() == ["Active", "Cancelled", "Cancelled", "Cancelled"]
    assert queue.cli(running.partition(": ")[2]) == f"{queue.runs[0]} Cancelling\ncancelled 0 runs; {ONE_STOPPING}"
    assert queue.cli(CANCEL) == "cancelled 0 runs"


def test_prune_prints_what_can_still_start(queue, tmp_path):
    path = tmp_path / "schedules.toml"
    path.write_text('[[schedule]]\nnamespace = "demo"\nname = "tick"\nevery = "1m"\ncommand.argv = ["true"]')
    queue.cli(f"apply -f {path}")
    path.write_text('[[schedule]]\nnamespace = "demo"\nname = "other"\nevery = "1h"\ncommand.argv = ["other"]')
    assert f"3 runs can still start; to cancel: {CANCEL} --pending" in queue.warnings(f"apply -f {path} --prune --yes")


def test_an_idle_schedule_is_paused_without_a_warning(queue):
    queue.finish_first()
    queue.cli(CANCEL)
    assert queue.warnings("disable demo/tick") == []


def test_a_dry_run_lists_every_page_in_the_order_of_cancellation_and_changes_nothing(queue, monkeypatch):
    monkeypatch.setattr(routes, "MAX_BATCH", 2)
    assert queue.cli(f"{CANCEL} --pending --dry-run").endswith("would cancel 3 runs")
    listed = [run["run_id"] for run in json.loads(queue.cli(f"{CANCEL} --dry-run --json"))]
    assert (listed, queue.states()) == (queue.runs[::-1], ["Active", "Pending", "Pending", "Pending"])
    assert [run["run_id"] for run in json.loads(queue.cli(f"{CANCEL} --json --because 'bad input'"))] == listed
    assert queue.cli("events").count("bad input") == 4


def test_a_run_that_starts_after_it_was_listed_is_not_stopped(queue):
    def start_the_next_run(cancellations):
        if not cancellations:
            queue.finish_first()
            claim_and_admit(queue.owner, queue.live, queue.runs[1])

    queue.before_each_cancel(start_the_next_run)
    (warning,) = queue.warnings(f"{CANCEL} --pending")
    assert warning.startswith(f"left run {queue.runs[1]}: the run is not Pending")
    assert queue.states() == ["Succeeded", "Active", "Cancelled", "Cancelled"]


@pytest.mark.parametrize("error", [Failure("no owner"), Uncertain("k", "no response")])
def test_an_error_reports_the_progress(queue, monkeypatch, error):
    change, calls = Client.change, count()

    def fail_the_third(*args):
        if next(calls) == 2:
            raise error
        return change(*args)

    monkeypatch.setattr(Client, "change", fail_the_third)
    monkeypatch.setattr(bulk, "MAX_BATCH", 1)
    if isinstance(error, Failure):
        assert re.fullmatch("stopped after 2 of 4 runs; .* --key .*: no owner", queue.warnings(CANCEL)[-1])
    else:
        with pytest.raises(Uncertain, match="after 2 of 4 runs, and the next batch is unconfirmed"):
            queue.cli(CANCEL)
    assert queue.cli(CANCEL).endswith(f"cancelled 1 run; {ONE_STOPPING}")


def test_a_closed_pipe_does_not_hide_the_cancellations(queue, monkeypatch):
    def fail(*_):
        raise OutputError(BrokenPipeError(errno.EPIPE, "Broken pipe"))

    monkeypatch.setattr(Shell, "show_local", fail)
    assert queue.warnings(CANCEL) == [
        f"cancelled 3 runs; {ONE_STOPPING}, but the output could not be written: Broken pipe"
    ]


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("cancel", "RUN or a filter is required"),
        (f"{CANCEL} accb96c4", "not allowed with"),
        ("cancel accb96c4 --dry-run", "needs filters"),
        ("cancel --schedule tick", "NAME"),
    ],
)
def test_invalid_arguments_cancel_nothing(queue, line, message):
    with pytest.raises(InputError, match=message):
        queue.cli(line)
    assert "Cancelled" not in queue.states()


def test_a_misspelled_schedule_is_an_error(queue):
    assert "no schedule" in queue.cli("cancel --schedule demo/tock")


def test_the_console_reports_unfinished_runs_and_holds_them_until_the_same_time(queue):
    async def submit(site, action, query, **more):
        dialog = await site.get(f"act/{action}?{query}")
        fields = dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', dialog))
        return await post_action(site, action, **fields | more, because="maintenance")

    async def scenario():
        async with console((queue.owner, queue.follower), now_ms=lambda: queue.owner.clock.now_ms) as site:
            await site.sign_in()
            assert 'name="hold"' in await site.get("act/disable?schedule=demo/tick")
            result = await submit(site, "disable", "schedule=demo/tick", until="2099-01-01T00:00")
            assert "4 unfinished runs can still start" in result
            (query,) = re.findall(r'act/hold\?([^"]+)', await site.get("schedules/demo/tick"))
            assert "3 runs are suspended" in await submit(site, "hold", html.unescape(query))
            page = await site.get("schedules/demo/tick")
            assert ("its runs are suspended" in page, "act/hold" in page) == (True, False)

    asyncio.run(scenario())
    (row,) = json.loads(queue.cli("schedules --json"))
    assert (row["held"], row["disabled_until"]) == (True, "2099-01-01T00:00:00Z")


def test_a_held_delivery_promises_no_next_try(queue):
    endpoint = {"namespace": "demo", "name": "shop", "url": "https://shop.example/", "sign_with": []}
    hook = {"namespace": "demo", "name": "hook", "every_s": 60, "webhook": {"endpoint": "shop"}}
    queue.apply(endpoints=[endpoint], schedules=[hook])
    queue.cli("trigger demo/hook")
    queue.cli("disable demo/hook --hold")
    (delivery,) = json.loads(queue.cli("deliveries --json"))
    assert (delivery["held"], delivery["next_try"]) == (True, None)


def test_why_names_the_hold_that_a_pending_run_waits_for():
    queue = Queue()
    queue.apply(schedules=[{"namespace": "demo", "name": "load", "cron": "0 0 * * *", "command": {"argv": ["true"]}}])
    day = "--from 2020-01-01T00:00:00Z --to 2020-01-01T00:00:00Z"
    queue.cli(f"backfill demo/load {day}")
    queue.cli("disable demo/load")
    assert "its run is waiting to start" in queue.cli(f"why demo/load {day}")
    queue.cli("disable demo/load --hold")
    assert "its runs are suspended; resume it with `fencepost enable demo/load`" in queue.cli(f"why demo/load {day}")


@pytest.mark.parametrize("line", ["schedules", "next demo/tick"])
def test_upcoming_times_come_with_a_warning_while_the_clocks_halt_scheduling(line):
    queue = Queue()
    assert "paused" not in incident.cli_output(queue.owner, line.split(), streams=True)
    queue.owner.owner.clock = "clock_behind"
    warning = "fencepost: scheduling is paused (clock_behind), so no run is planned; see `fencepost status`"
    assert warning in incident.cli_output(queue.owner, line.split(), streams=True)
