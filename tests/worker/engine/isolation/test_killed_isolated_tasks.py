"""Whether `retry_on` applies to an isolated process that a stop request ended without a result file."""

import json
import signal

import pytest

from fencepost.worker.engine.commands.record import Record
from fencepost.worker.engine.isolation.isolated_tasks import isolated_outcome
from fencepost.worker.engine.task_process import REQUEST


@pytest.mark.parametrize(
    ("cause", "exit_code", "has_retry_on", "is_retried"),
    [
        ("timed_out", -signal.SIGKILL, True, False),
        ("timed_out", -signal.SIGTERM, True, False),
        ("timed_out", -signal.SIGKILL, False, True),
        ("timed_out", 1, True, True),  # it gave up, on a full disk
        ("stopped", -signal.SIGKILL, True, True),
    ],
)
def test_only_a_shutdown_excuses_a_killed_process(tmp_path, cause, exit_code, has_retry_on, is_retried):
    (tmp_path / REQUEST).write_text(json.dumps({"has_retry_on": has_retry_on}))
    record = Record("r1", 1, "boot", (1, 1), 0, "over", exit_code=exit_code, cause=cause, shutdown=cause == "stopped")
    outcome = isolated_outcome(record, tmp_path)
    assert (outcome.result, outcome.before_stop) == ("failed", True)
    assert outcome.permanent is outcome.retry_excluded is not is_retried
