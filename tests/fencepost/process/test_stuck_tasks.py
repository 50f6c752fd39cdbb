import asyncio
import fcntl
import os
from random import Random

import msgspec
import pytest
from structlog.testing import capture_logs

from fencepost.process import stuck_tasks
from fencepost.worker.ledger.copies import exclude_starts, open_instance
from fencepost.worker.ledger.recovery import interrupt_tasks
from tests.support.ledger import FrozenClock, WouldWait, flock_without_waiting


def test_no_other_instance_can_take_the_ledger_until_the_new_program_has_opened_it(tmp_path, monkeypatch):
    def start():
        return open_instance(tmp_path, credential="web", clock=FrozenClock(), randomness=Random(1))

    def may_prune():
        with exclude_starts(tmp_path) as is_locked:
            return is_locked

    def execve(_program, argv, _environ):
        report = msgspec.json.decode(argv[4], type=stuck_tasks.LastReport)
        assert [os.get_inheritable(each) for each in report.reservation] == [True, True]
        ledger.close()  # as execve does
        assert not may_prune()
        with pytest.raises(WouldWait):
            start()
        with capture_logs():
            asyncio.run(stuck_tasks.record_and_report(report))
        assert may_prune()
        start()[0].close()
        raise SystemExit

    ledger, folder = start()
    monkeypatch.setattr(fcntl, "flock", flock_without_waiting)
    monkeypatch.setattr(os, "execve", execve)
    with pytest.raises(SystemExit):
        stuck_tasks.end_stuck_tasks(stuck_tasks.LastReport("", str(folder), ledger.worker, folder.name, "i1", 1.0), {})


def test_a_task_that_the_shutdown_kills_has_that_cause():
    ((_, command),) = interrupt_tasks([("run", 1)], 0)
    assert command.outcome.stop_cause == "shutdown"
