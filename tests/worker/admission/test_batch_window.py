"""When a worker waits for more short runs before it contacts the owner."""

import asyncio
from types import SimpleNamespace

import pytest

from fencepost.worker.admission.batch_window import BatchWindow
from fencepost.worker.protocol.slots import Occupancy, Places


class Worker:
    def __init__(self, loop, slots, running):
        self.loop, self.occupied = loop, Occupancy(Places(slots))
        self.window = BatchWindow(self.occupied, SimpleNamespace(mono_s=loop.time))
        for n in range(running):
            self.occupied.add("command", "default")
            self.window.on_claimed((f"r{n}", 1))

    def finish(self, n, took_ms=1):
        self.occupied.add("command", "default", -1)
        self.window.on_finished((f"r{n}", 1), SimpleNamespace(consumed_ms=0, outcome=SimpleNamespace(ended_ms=took_ms)))

    def waited_ms(self):
        began_s = self.loop.time()
        self.loop.run_until_complete(self.window.wait())
        return round(1000 * (self.loop.time() - began_s))


def test_it_waits_for_the_other_short_runs(loop):
    worker = Worker(loop, slots=8, running=3)
    worker.finish(0)
    loop.call_later(0.002, worker.finish, 1)
    loop.call_later(0.005, worker.finish, 2)
    assert worker.waited_ms() == 5


def test_a_steady_stream_of_results_does_not_extend_the_wait(loop):
    worker = Worker(loop, slots=8, running=8)
    worker.finish(0)
    loop.call_later(0.015, worker.finish, 1)
    assert [worker.waited_ms(), worker.waited_ms()] == [20, 0]


@pytest.mark.parametrize(("slots", "running", "took_ms"), [(8, 1, 1), (8, 8, 500), (200, 100, 1)])
def test_a_lone_run_a_long_run_and_a_worker_with_free_slots_do_not_wait(loop, slots, running, took_ms):
    worker = Worker(loop, slots, running)
    worker.finish(0, took_ms)
    assert worker.waited_ms() == 0


def test_it_does_not_wait_for_long_running_jobs(loop):
    worker = Worker(loop, slots=8, running=8)
    loop.run_until_complete(asyncio.sleep(1))
    worker.finish(0)
    assert worker.waited_ms() == 0


@pytest.mark.parametrize(("took_ms", "waited_ms"), [(1, 40), (500, 0)])
def test_a_full_worker_holds_its_poll_only_while_runs_are_short(loop, took_ms, waited_ms):
    worker = Worker(loop, slots=1, running=1)
    worker.finish(0, took_ms)
    worker.occupied.add("command", "default")
    worker.window.on_claimed(("next", 1))
    assert worker.waited_ms() == waited_ms
