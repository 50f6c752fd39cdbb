"""`drain --wait` against the real state machine."""

import shlex
from dataclasses import replace

import pytest

from fencepost.cli.shell import Shell
from fencepost.client.sync import RetryPolicy
from fencepost.commands import drain, parser
from fencepost.errors import Exit, Failure, InputError
from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import CannotTell
from tests.fencepost.commands.test_pausing import Queue
from tests.support import incident


class Draining(Queue):
    """Worker w1 runs one job, and three more are queued. Each sleep calls the next of `events`."""

    def run(self, line, *events):
        self.now_s, self.lines, pending = 0.0, [], list(events)

        def sleep(seconds):
            self.now_s += seconds
            assert self.now_s < 100, "it waits for ever"
            if pending:
                pending.pop(0)()

        client = replace(incident.client(self.owner), retry=RetryPolicy(lambda: self.now_s, sleep, total_s=0))
        log = self.lines.append
        shell = Shell(lambda: client, lambda text, _: log(text), log, log, lambda: incident.NOW_MS, sleep=sleep)
        arguments = parser().parse_words(shlex.split(line))
        return arguments.do(arguments, shell)

    def lose_first(self):
        report = CannotTell(run_id=self.runs[0], attempt=1, incarnation="a4", ledger="l1", evidence="lost")
        self.live.commit(ReportOp("w1", report))

    def drained(self):
        return list(queries.drained_workers(self.owner.db))


@pytest.fixture
def cluster():
    return Draining()


def test_it_lists_and_awaits_attempts_but_not_queued_runs(cluster):
    assert cluster.run("drain w1 --wait", lambda: None, cluster.finish_first) is Exit.DONE
    assert cluster.lines[1:] == [
        "waiting for 1 attempt",
        f"  demo/tick: run {cluster.runs[0]}, attempt 1, Admitted",
        "w1 is drained and has no unfinished attempts",
    ]
    assert (cluster.now_s, cluster.states()) == (2, ["Succeeded", "Pending", "Pending", "Pending"])


def test_another_workers_job_is_not_awaited(cluster):
    assert (cluster.run("drain wanda --wait"), cluster.now_s) == (Exit.DONE, 0)


@pytest.mark.parametrize("cancelled", [False, True])
def test_a_timeout_lists_what_remains_and_leaves_the_worker_drained(cluster, cancelled):
    if cancelled:
        cluster.cli(f"cancel {cluster.runs[0]}")
    with pytest.raises(Failure, match="timed out"):
        cluster.run("drain w1 --wait --timeout 5s")
    assert (cluster.now_s, cluster.drained(), cluster.runs[0] in cluster.lines[-1]) == (5, ["w1"], True)


def test_an_unknown_attempt_is_not_finished(cluster):
    with pytest.raises(Failure, match="1 attempt on w1 may still be running"):
        cluster.run("drain w1 --wait", cluster.lose_first)
    assert cluster.lines[-1] == f"  demo/tick: run {cluster.runs[0]}, attempt 1, Unknown"


def test_an_attempt_that_the_lists_miss_is_still_awaited(cluster, monkeypatch):
    monkeypatch.setattr(drain, "_open_attempts", lambda *_: [])
    assert (cluster.run("drain w1 --wait", cluster.finish_first), cluster.now_s) == (Exit.DONE, 1)


def test_it_waits_through_a_change_of_owner(cluster):
    def set_owner(name):
        return lambda: setattr(cluster.live, "owned_by", name)

    assert cluster.run("drain w1 --wait", set_owner(None), cluster.finish_first, set_owner("node1")) is Exit.DONE
    assert (cluster.now_s, any("waiting for the cluster" in line for line in cluster.lines)) == (3, True)


def test_it_gives_up_when_someone_undrains_the_worker(cluster):
    with pytest.raises(Failure, match="undrained meanwhile"):
        cluster.run("drain w1 --wait", lambda: cluster.cli("undrain w1"))
    assert cluster.drained() == []


@pytest.mark.parametrize(
    ("line", "error", "message"),
    [
        ("drain w11 --wait", Failure, 'there is no worker "w11"'),
        ("drain w1/0badc0de --wait", Failure, "there is no worker"),
        ("drain w1 --timeout 5s", InputError, "--timeout needs --wait"),
        ("drain w1 --wait --timeout soon", InputError, "--timeout: "),
    ],
)
def test_a_mistake_drains_nothing(cluster, line, error, message):
    with pytest.raises(error, match=message):
        cluster.run(line)
    assert cluster.drained() == []
