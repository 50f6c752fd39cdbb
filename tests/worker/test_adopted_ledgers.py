"""Which ledgers a running instance adopts, and what it must not do with them. Volume plans cover the results."""

import asyncio
import fcntl
import os
import sqlite3
from contextlib import ExitStack, closing, nullcontext
from dataclasses import replace
from unittest.mock import Mock

import pytest

from fencepost.worker import adopted_ledgers
from fencepost.worker.engine.linux.container import Container
from fencepost.worker.errors import LedgerBroken
from fencepost.worker.ledger import copies, recovery
from fencepost.worker.ledger.disk_thread import InlineRunner
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.lineage import Host, Lineage
from fencepost.worker.ledger.row import LedgerRow, Reserve, RowState
from fencepost.worker.outcome import Receipt
from fencepost.worker.protocol import Answer, Permits, Poll
from tests.support.fake_owner import claim
from tests.support.worker import World

KEY = ("r1", 1)
BINDING = claim(KEY, incarnation="i1", ledger="l1").binding
HOST = Host(None, "boot")
HERE, THERE = (replace(HOST, container=Container(n, n, n)) for n in (1, 2))


class Volume:
    """An instance, and an unused ledger with a row to report. Implements `WorkerFactory`, and counts adoptions."""

    sees_pods, proof_of_container_end = False, None

    def __init__(self, world, stack):
        self.world, self.stack, self.adoptions, self.fault = world, stack, 0, None
        self.own, self.other = world.data_dir / "0000000a", world.data_dir / "0000000b"
        world.data_dir.mkdir()

    def open(self, folder, credential="web", *, is_copy=True):
        ports = {"clock": self.world.clock, "randomness": self.world.random}
        ledger = Ledger.open(folder, worker=f"{credential}/{folder.name}", is_copy=is_copy, **ports)
        return self.stack.enter_context(closing(ledger))

    async def leave_ledger(self, credential="web", cluster="c"):
        ledger = self.open(self.other, credential)
        ledger.adopt_lineage(Lineage(cluster, 1), "")
        await ledger.step(*KEY, Reserve(BINDING, "x1"))
        ledger.close()

    def host_engine(self, _folder):
        return self.world

    def open_worker(self, _ledger, _folder):
        return nullcontext(self)

    async def run_adopted(self, adopter):
        self.adoptions += 1
        if self.fault is not None:
            raise self.fault
        await adopter.wait_draining()

    async def run_for(self, duration_s):
        world, ledger = self.world, self.open(self.own)
        ledger.adopt_lineage(Lineage("c", 1), "")
        with World(world.loop, world.data_dir / "adopter").worker() as worker:
            world.loop.call_later(duration_s, worker.drain)
            await adopted_ledgers.AdoptedLedgers(self.own, ledger, self, HOST, world.clock, world.random).run(worker)


@pytest.fixture
def volume(loop, world, monkeypatch):
    async def call(function):
        return function()

    monkeypatch.setattr(loop, "run_in_executor", lambda _, function: loop.create_task(call(function)))
    monkeypatch.setattr(copies, "DiskThread", InlineRunner)
    monkeypatch.setattr(adopted_ledgers, "_log", Mock())
    with ExitStack() as stack:
        yield Volume(world, stack)


def warnings():
    return [each.kwargs["why"] for each in adopted_ledgers._log.warning.call_args_list]


@pytest.mark.parametrize("obstacle", [None, "running", "release_0.1", "starting", "exec", "credential", "cluster"])
def test_only_an_unlocked_ledger_of_this_credential_and_cluster_is_adopted(loop, volume, obstacle):
    loop.run_until_complete(volume.leave_ledger(**{obstacle: "other"} if obstacle in {"credential", "cluster"} else {}))
    match obstacle:
        case "running" | "release_0.1":
            volume.open(volume.other, is_copy=obstacle == "running")
        case "starting":
            volume.stack.callback(os.close, lock := os.open(volume.other.parent, os.O_RDONLY))
            fcntl.flock(lock, fcntl.LOCK_SH)
        case "exec":
            volume.stack.enter_context(copies.reserve_across_exec(volume.other))
    loop.run_until_complete(volume.run_for(30))
    assert (volume.adoptions, warnings()) == (obstacle is None, [])
    if obstacle in {"starting", "exec"}:  # even a read would lock the ledger, and make them skip it
        assert copies.read_unused([volume.other], "web") is None


@pytest.mark.parametrize("has_work", [False, True])
def test_one_of_300_instances_scans_rarely_until_it_finds_work(loop, volume, monkeypatch, has_work):
    for n in range(298):  # a scan treats a directory without a ledger like a locked one
        (volume.own.parent / f"1{n:07x}").mkdir()
    if has_work:
        loop.run_until_complete(volume.leave_ledger())
    monkeypatch.setattr(copies, "read_unused", Mock(wraps=copies.read_unused))
    loop.run_until_complete(volume.run_for(20 if has_work else 100))
    assert volume.adoptions == has_work
    assert has_work or copies.read_unused.call_count == 2


@pytest.mark.parametrize("fault", [LedgerBroken("the disk failed"), RuntimeError("the disk failed")])
def test_a_failed_adoption_is_logged_unlocked_and_retried_later(loop, volume, fault):
    volume.fault = fault
    loop.run_until_complete(volume.leave_ledger())
    loop.run_until_complete(volume.run_for(100))
    assert (volume.adoptions, ["the disk failed" in each for each in warnings()]) == (2, [True, True])


@pytest.mark.parametrize(("damage", "fix"), [("newer", "upgrade Fencepost"), ("truncated", "check the disk")])
def test_an_unusable_ledger_is_logged_and_left_unchanged(loop, volume, damage, fix):
    loop.run_until_complete(volume.leave_ledger())
    path = volume.other / "ledger.db"
    if damage == "newer":
        with closing(sqlite3.connect(path)) as db:
            db.execute("PRAGMA user_version = 99")
    else:
        os.truncate(path, 5_000)
    before = path.read_bytes()
    loop.run_until_complete(volume.run_for(30))
    assert (volume.adoptions, [fix in each for each in warnings()], path.read_bytes()) == (0, [True], before)


@pytest.mark.parametrize("executor", ["busy", "closed"])
def test_an_unavailable_executor_neither_stops_the_worker_nor_delays_its_shutdown(loop, volume, executor):
    loop.run_until_complete(volume.leave_ledger())
    loop.run_in_executor = Mock(side_effect=RuntimeError if executor == "closed" else [loop.create_future()])
    began_s = loop.time()
    loop.run_until_complete(volume.run_for(5))
    assert (loop.run_in_executor.called, round(loop.time() - began_s)) == (True, 5)


def test_an_adopted_ledger_offers_no_slot_and_fences_a_claim_that_comes_anyway(loop, world):
    world.addressable, world.work_s, world.owner.ready = True, 100.0, [KEY]
    loop.run_until_complete(world.run_incarnation(lambda: world.alive, hands_over=True))
    world.sent.clear()

    async def adopt():
        with World(loop, world.data_dir / "adopter").worker() as adopter, world.worker() as adopted:
            running = asyncio.create_task(adopted.run_adopted(adopter))
            await asyncio.sleep(1)
            unwanted = claim(("r2", 1), incarnation=adopted.incarnation, ledger=adopted._ledger.id)
            world.owner.fence = lambda _: Answer("fenced")
            assert not await adopted.start_claims([unwanted])
            assert adopted._ledger.row("r2", 1).state is RowState.FENCED
            await running

    loop.run_until_complete(adopt())
    assert (world.submitted, world.owner.attempts[KEY].state) == ({KEY: 1}, "Succeeded")
    assert {(each.slots, each.reserve, each.leaves) for each in world.sent if isinstance(each, Poll)} == {(0, 0, True)}
    assert not any(isinstance(each, Permits) for each in world.sent)


def accepted(host, **fields):
    fields = {"state": RowState.ACCEPTED, "receipt": Receipt("x", 1)} | fields
    return LedgerRow(binding=BINDING, reservation="x1", reserved_ms=0, host=host, **fields)


@pytest.mark.parametrize(
    ("ran_on", "adopter", "is_visible", "is_followed"),
    [
        (HERE, HERE, True, True),
        (THERE, HERE, False, False),
        (THERE, HOST, True, False),  # its PIDs differ, so its keeper would look dead and the job would be killed
        (HOST, HERE, False, False),
        (HOST, HERE, True, True),  # a release that recorded no container
    ],
)
def test_a_command_is_followed_only_in_its_own_pid_namespace(world, ran_on, adopter, is_visible, is_followed):
    world.addressable, world.alive, row = True, {KEY} if is_visible else set(), accepted(ran_on)
    resumed, losses = recovery.recover_rows([row], world, "i2", adopter)
    assert (len(resumed), [each.quiet for _, each in losses]) == ((1, []) if is_followed else (0, [False]))
    assert recovery.may_run_unseen(row, world, adopter, sees_pods=False) is not is_followed


@pytest.mark.parametrize(("kind", "ran_on", "updates"), [("command", HERE, 1), ("command", THERE, 0), ("pod", HERE, 0)])
def test_work_that_was_seen_alive_is_not_declared_gone_by_a_worker_that_cannot_see_it(world, kind, ran_on, updates):
    row = accepted(ran_on, kind=kind, state=RowState.LOST, alive=True, answer="recorded")
    assert len(recovery.recheck_on_host([row], world, HERE)) == updates
