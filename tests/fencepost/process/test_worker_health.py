"""When a worker counts as stuck or starved. tests/processes/worker/test_worker_lifecycle.py has the real processes."""

import asyncio
from unittest.mock import Mock

import pytest

from fencepost.process.worker import worker_health
from fencepost.process.worker.worker_health import HealthMonitor, Starvation
from fencepost.worker.protocol.slots import Places
from fencepost.worker.restart_limits import find_blocked_pools
from fencepost.worker.stuck_slots import FILE_NAME, StuckSlots, read_stuck_slots, write_stuck_slots


@pytest.mark.parametrize(
    ("slots", "stuck", "blocked"),
    [
        (Places(2), ["a"], []),
        (Places(2), ["a", "b"], ["a", "b"]),
        (Places(8, kinds={"task": 1}), ["a"], ["a"]),
        (Places(3, pools={"urgent": 1}), ["a", "a"], ["a"]),
    ],
)
def test_slots_that_a_task_cannot_use_do_not_count_as_free(slots, stuck, blocked):
    assert find_blocked_pools(slots, stuck) == blocked


@pytest.mark.parametrize(
    ("samples", "is_starved"),
    [
        pytest.param([(1.01, 1.0)] * 50, False, id="one busy thread"),
        pytest.param([(30.0, 0.1)], False, id="a paused process"),
        pytest.param([(1.4, 1.4)] * 3, True, id="many busy threads"),
        pytest.param([(3.0, 3.0)] + [(1.0, 0.0)] * 10, False, id="recovered"),
        pytest.param([(2.1, 2.1), (0.2, 0.2)], True, id="a sample that ends early"),
    ],
)
def test_starvation_needs_both_delay_and_busy_tasks(samples, is_starved):
    starvation = Starvation()
    assert [starvation.observe(*each) for each in samples][-1] is is_starved


@pytest.mark.parametrize(
    ("task_age_s", "cpu_s", "blames_tasks"),
    [
        pytest.param(11.5, 11.5, True, id="a task that started after the last check"),
        pytest.param(0.1, 11.5, False, id="short tasks"),
        pytest.param(11.5, 0.0, False, id="a paused process"),
    ],
)
async def test_lost_contact_is_explained_by_a_stall_that_no_check_has_seen(
    tmp_path, monkeypatch, task_age_s, cpu_s, blames_tasks
):
    loop, worker, calls = asyncio.get_running_loop(), Mock(), set()
    monkeypatch.setattr(worker_health, "_other_threads_cpu_s", lambda: 0.0)
    monitor = HealthMonitor(worker, Mock(slots=Places(2)), tmp_path, calls, None)
    monitoring = asyncio.create_task(monitor.run(None))
    await asyncio.sleep(0)  # the monitor starts its first sleep
    [find_cause] = worker.explain_lost_contact.call_args.args

    stall_ends_s = loop.time() + 12
    calls.add(Mock(label="task compute", created_at_s=stall_ends_s - task_age_s))
    with monkeypatch.context() as stalled:
        stalled.setattr(loop, "time", lambda: stall_ends_s)
        stalled.setattr(worker_health, "_other_threads_cpu_s", lambda: cpu_s)
        cause = find_cause()
    monitoring.cancel()
    await asyncio.wait([monitoring])

    assert ("CPU-bound tasks" in str(cause)) is blames_tasks


def test_doctor_ignores_the_report_of_a_crashed_worker_and_a_damaged_one(tmp_path):
    stuck, path = StuckSlots("w1", ["task a"], 1, ["default"]), tmp_path / FILE_NAME
    write_stuck_slots(tmp_path, stuck)
    written_s = path.stat().st_mtime
    assert read_stuck_slots(tmp_path, written_s + 1) == [stuck]
    assert read_stuck_slots(tmp_path, written_s + 60) == []
    for content in (b"", b"[]", b'{"worker": "\xff"}', path.read_bytes()[:-5]):
        path.write_bytes(content)
        assert read_stuck_slots(tmp_path, written_s) == []
