"""How a worker divides its time after a stop signal, and which stops kill its jobs."""

import pytest

from fencepost.process.worker.host_shutdown import scope_in_container
from fencepost.worker.shutdown_plan import Stopping, plan_shutdown
from fencepost.worker.timing import Timing

PROCESS, APPLICATION, CONTAINER, HOST = Stopping


@pytest.mark.parametrize(
    ("timing", "stopping", "hands_over", "stops_jobs", "drain_s", "total_s"),
    [
        ({}, CONTAINER, False, True, 12, 27),
        ({}, CONTAINER, True, True, 12, 27),
        ({}, APPLICATION, False, False, 12, 27),
        ({}, PROCESS, False, False, 30, 45),
        ({}, PROCESS, True, False, 30, 40),
        ({}, HOST, True, True, 300, 327),
        ({"termination_grace_s": 120}, CONTAINER, False, True, 102, 117),
        ({"termination_grace_s": 120}, PROCESS, False, True, 102, 117),
        ({"termination_grace_s": 30}, PROCESS, False, True, 12, 27),
        ({"termination_grace_s": 120}, APPLICATION, False, True, 102, 117),
        ({"termination_grace_s": 120}, PROCESS, True, False, 30, 40),
        ({"termination_grace_s": 120}, HOST, True, True, 102, 117),
        ({"termination_grace_s": 3600}, HOST, True, True, 300, 315),
        ({"termination_grace_s": 120, "drain_s": 5}, CONTAINER, False, True, 5, 20),
        ({"termination_grace_s": 120, "drain_s": 600}, CONTAINER, False, True, 102, 117),
        ({"drain_s": 600}, CONTAINER, False, True, 600, 610),
        ({"drain_s": 600}, PROCESS, False, False, 600, 610),
    ],
)
def test_the_plan(timing, stopping, hands_over, stops_jobs, drain_s, total_s):
    plan = plan_shutdown(Timing(**timing), stopping, hands_over=hands_over)
    assert (plan.stops_jobs, plan.drain_s, plan.total_s) == (stops_jobs, drain_s, total_s)


@pytest.mark.parametrize(
    ("timing", "stopping", "idempotent_s", "other_s", "killed_s"),
    [
        ({}, CONTAINER, 4, 19, 22),
        ({}, APPLICATION, 12, 19, 22),
        ({}, PROCESS, 30, 37, 40),
        ({}, HOST, 300, 307, 317),
        ({"termination_grace_s": 30}, CONTAINER, 12, 19, 22),
        ({"termination_grace_s": 120}, CONTAINER, 102, 109, 112),
        ({"drain_s": 600}, CONTAINER, 600, 603.5, 605),
    ],
)
def test_when_work_is_interrupted(timing, stopping, idempotent_s, other_s, killed_s):
    plan = plan_shutdown(Timing(**timing), stopping, hands_over=False)
    times = plan.idempotent_drain_s, plan.drain_s + plan.reprieve_s, plan.drain_s + plan.stop_s
    assert times == (idempotent_s, other_s, killed_s)


@pytest.mark.parametrize("grace_s", [0.01, 1, 10, 29, 31, 86_400])
@pytest.mark.parametrize("flush_s", [0.1, 5, 600])
def test_every_step_gets_time_within_the_grace_period(grace_s, flush_s):
    plan = plan_shutdown(Timing(termination_grace_s=grace_s, flush_s=flush_s), CONTAINER, hands_over=False)
    assert min(plan.drain_s, plan.reprieve_s, plan.stop_s - plan.reprieve_s, plan.flush_s) > 0
    assert plan.linger_s < plan.total_s < grace_s


@pytest.mark.parametrize(
    ("pid", "parent", "init", "plain", "with_hand_over"),
    [
        (1, 0, "fencepost", CONTAINER, CONTAINER),
        (7, 1, "docker-init", CONTAINER, CONTAINER),
        (7, 0, "pause", CONTAINER, CONTAINER),
        (9, 7, "tini", CONTAINER, PROCESS),
        (7, 1, "supervisord", CONTAINER, PROCESS),
        (90, 1, "systemd", PROCESS, PROCESS),
    ],
)
def test_what_stops_with_a_worker_in_a_container(pid, parent, init, plain, with_hand_over):
    assert scope_in_container(pid, parent, init, hands_over=False) is plain
    assert scope_in_container(pid, parent, init, hands_over=True) is with_hand_over
