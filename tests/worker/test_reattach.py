"""The next incarnation resumes observing accepted work, in engines that can reattach."""

from pathlib import Path

import pytest

from fencepost.worker.engine.base import WorkRef
from fencepost.worker.engine.commands.command import CommandEngine
from fencepost.worker.engine.linux.container import Container
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.ledger.ledger import Key
from fencepost.worker.ledger.lineage import Host
from fencepost.worker.protocol import Accept, CannotTell, ConfirmStopped, Finish, HandOver, Poll, Quiet
from tests.support.clock import VirtualLoop
from tests.support.worker import CrashInjector, FakeWork, World, check_invariants

RUN: Key = ("r1", 1)


def remote(world: World, work_s: float = 60.0) -> None:
    world.addressable = True
    world.work_s = work_s
    world.owner.ready = [RUN]


def report_types(world: World) -> list[type]:
    return [type(report) for report in world.owner.attempts[RUN].reports]


def crash_when_accepted(loop: VirtualLoop, world: World) -> str:
    """Run a life until its work is accepted, kill it, and return its incarnation."""

    def accepted() -> bool:
        if RUN in world.owner.attempts and world.owner.attempts[RUN].state == "Accepted":
            world.crashes.at = len(world.crashes.passed)
        return False

    assert not loop.run_until_complete(world.run_incarnation(accepted)), "the worker must be killed before it finishes"
    world.crashes = CrashInjector()
    return world.owner.incarnation


def test_the_next_incarnation_observes_the_work_and_reports_its_real_result(loop: VirtualLoop, world: World) -> None:
    remote(world)
    first = crash_when_accepted(loop, world)
    world.sent.clear()
    assert loop.run_until_complete(world.run_incarnation())
    assert world.owner.incarnation != first
    assert world.owner.attempts[RUN].state == "Succeeded"
    assert (world.submitted[RUN], world.reattached[RUN], world.alive) == (1, 1, set())
    assert report_types(world) == [Accept, Finish]
    polls = [message for message in world.sent if isinstance(message, Poll)]
    assert [(row.run_id, row.phase, row.observable) for row in polls[0].held] == [("r1", "accepted", True)]
    assert world.owner.attempts[RUN].reports[-1].incarnation == first, (
        "the report must name the incarnation that reserved the attempt"
    )
    check_invariants(world)


def test_work_that_finished_while_unobserved_is_reported(loop: VirtualLoop, world: World) -> None:
    remote(world, work_s=5.0)
    crash_when_accepted(loop, world)
    loop.run_until_complete(world.wait_until(lambda: loop.time() > world.ends_at_s[RUN] + 60))
    assert loop.run_until_complete(world.run_incarnation())
    assert world.owner.attempts[RUN].state == "Succeeded"
    check_invariants(world)


@pytest.mark.parametrize("unknown_reason", [None, "its supervisor died"])
def test_work_that_ended_while_unobserved_is_never_listed_as_running(loop, world, unknown_reason):
    remote(world, work_s=5.0)
    crash_when_accepted(loop, world)
    loop.run_until_complete(world.wait_until(lambda: loop.time() > world.ends_at_s[RUN] + 60))
    world.unknown_reason = unknown_reason
    world.sent.clear()
    assert loop.run_until_complete(world.run_incarnation())
    first_poll = next(message for message in world.sent if isinstance(message, Poll))
    assert ("accepted", True) not in [(row.phase, row.observable) for row in first_poll.held]


def test_external_work_is_listed_as_unverified_until_it_is_seen_running(loop, world, monkeypatch):
    remote(world, work_s=300.0)
    crash_when_accepted(loop, world)
    seen_s = loop.time() + 60

    # A subclass, because `isinstance` remembers that a class once matched a protocol.
    class FakeExternalWork(FakeWork):
        @property
        def was_seen_running(self):
            return loop.time() > seen_s

    monkeypatch.setattr("tests.support.worker.FakeWork", FakeExternalWork)
    world.sent.clear()
    assert loop.run_until_complete(world.run_incarnation())
    rows = [row for poll in world.sent if isinstance(poll, Poll) for row in poll.held if row.phase == "accepted"]
    assert (rows[0].unverified, rows[-1].unverified) == (True, False)


def test_the_next_incarnation_stops_cancelled_work(loop: VirtualLoop, world: World) -> None:
    remote(world, work_s=1e6)
    crash_when_accepted(loop, world)
    world.owner.cancel(RUN)
    assert loop.run_until_complete(world.run_incarnation())
    assert world.owner.attempts[RUN].state == "Cancelled"
    assert report_types(world) == [Accept, ConfirmStopped]
    check_invariants(world)


def test_a_stop_recorded_by_an_earlier_incarnation_is_resent_to_the_engine(loop: VirtualLoop, world: World) -> None:
    remote(world, work_s=1e6)
    crash_when_accepted(loop, world)
    world.owner.cancel(RUN)
    world.stop_takes_s = 1e6

    def stopping() -> bool:
        if RUN in world.stopping:
            world.crashes.at = len(world.crashes.passed)
        return False

    assert not loop.run_until_complete(world.run_incarnation(stopping)), "the worker must be killed during the stop"
    world.stopping.clear()  # the engine heard nothing of it
    world.stop_takes_s, world.crashes = 0.5, CrashInjector()
    assert loop.run_until_complete(world.run_incarnation())
    assert world.owner.attempts[RUN].state == "Cancelled"
    assert world.reattached[RUN] == 2
    check_invariants(world)


def test_work_survives_any_number_of_worker_crashes(loop: VirtualLoop, world: World) -> None:
    remote(world, work_s=300.0)
    crash_when_accepted(loop, world)
    for _ in range(3):
        world.crashes = CrashInjector(at=12)
        assert not loop.run_until_complete(world.run_incarnation(lambda: False))
    world.crashes = CrashInjector()
    assert loop.run_until_complete(world.run_incarnation())
    assert world.owner.attempts[RUN].state == "Succeeded"
    assert (world.submitted[RUN], world.reattached[RUN]) == (1, 5 - 1)
    check_invariants(world)


def test_reattached_work_uses_a_slot(loop: VirtualLoop, world: World) -> None:
    remote(world)
    crash_when_accepted(loop, world)
    world.owner.ready.append(("r2", 1))
    world.sent.clear()
    assert loop.run_until_complete(world.run_incarnation(slots=1))
    polls = [message for message in world.sent if isinstance(message, Poll)]
    assert polls[0].slots == 0
    assert {key: world.submitted[key] for key in (RUN, ("r2", 1))} == {RUN: 1, ("r2", 1): 1}
    check_invariants(world)


def test_vanished_work_is_unknown(loop: VirtualLoop, world: World) -> None:
    remote(world, work_s=1e3)
    crash_when_accepted(loop, world)
    world.ends_at_s[RUN] = 0.0
    world.unknown_reason = "the engine knows no such execution"
    assert loop.run_until_complete(world.run_incarnation())
    assert world.owner.attempts[RUN].state == "Unknown"
    assert report_types(world)[-1] is CannotTell
    assert "no such execution" in world.owner.attempts[RUN].reports[-1].evidence


def test_a_stopping_worker_leaves_work_running_and_the_next_incarnation_reattaches(
    loop: VirtualLoop, world: World
) -> None:
    remote(world, work_s=1e4)
    crash_when_accepted(loop, world)
    assert loop.run_until_complete(world.run_incarnation(lambda: bool(world.reattached)))  # drained while it ran
    assert RUN in world.alive
    world.ends_at_s[RUN] = loop.time() + 5.0
    assert loop.run_until_complete(world.run_incarnation())
    assert world.owner.attempts[RUN].state == "Succeeded"
    check_invariants(world)


def test_a_worker_that_hands_over_exits_at_once_and_reports_all_running_work(loop: VirtualLoop, world: World) -> None:
    remote(world, work_s=1e4)
    world.owner.ready.append(("r2", 1))
    both = {RUN, ("r2", 1)}
    ended_s: list[float] = []

    def accepted() -> bool:
        ended_s[:] = [loop.time()]
        return {key for key, attempt in world.owner.attempts.items() if attempt.state == "Accepted"} == both

    assert loop.run_until_complete(world.run_incarnation(accepted, hands_over=True))
    assert loop.time() - ended_s[0] < 2.0, "a hand-over must not wait for running work"
    life = world.owner.incarnation
    handed = {
        (report.run_id, report.by)
        for key in both
        for report in world.owner.attempts[key].reports
        if isinstance(report, HandOver)
    }
    assert handed == {(run_id, life) for run_id, _ in both}
    assert world.alive == both
    world.ends_at_s = dict.fromkeys(both, loop.time() + 5.0)
    assert loop.run_until_complete(world.run_incarnation())
    assert {world.owner.attempts[key].state for key in both} == {"Succeeded"}
    check_invariants(world)


HERE = Host("m1 02:fc", "boot 1")


def killed_with_work(loop: VirtualLoop, world: World, host: Host = HERE) -> None:
    """Let a life be killed while its work runs, which no later one can address."""
    world.owner.ready, world.work_s = [RUN], 1e6

    def accepted() -> bool:
        if RUN in world.owner.attempts and world.owner.attempts[RUN].state == "Accepted":
            world.crashes.at = len(world.crashes.passed)
        return False

    assert not loop.run_until_complete(world.run_incarnation(accepted, host=host))
    world.crashes = CrashInjector()


@pytest.mark.parametrize(
    ("next_host", "proved"),
    [
        (Host("m1 02:fc", "boot 2"), True),
        (HERE, False),  # the same boot: it may be alive
        (Host("m1 99:99", "boot 2"), False),  # a copy of the disk, in another machine
        (Host(None, "boot 2"), False),  # a container
        (None, False),
    ],
)
def test_only_a_new_boot_of_the_same_machine_proves_that_nothing_is_alive(
    loop: VirtualLoop, world: World, next_host: Host | None, *, proved: bool
) -> None:
    killed_with_work(loop, world)
    assert loop.run_until_complete(world.run_incarnation(host=next_host))
    assert report_types(world)[-1] is (Quiet if proved else CannotTell)
    assert world.owner.attempts[RUN].state == "Unknown"


IN_ITS_OWN = Host("m1 02:fc", "boot 1", "unit/1", is_confined=True)


@pytest.mark.parametrize(
    ("emptied", "next_host", "proved"),
    [
        ("unit/1", Host("m1 02:fc", "boot 1", "unit/2"), True),
        ("unit/2", Host("m1 02:fc", "boot 1", "unit/2"), False),  # something of the earlier life is alive
        ("unit/1", Host("m2 03:aa", "boot 9", "unit/2"), False),  # another host has one of that name, too
        ("unit/1", None, False),
    ],
)
def test_an_earlier_incarnations_empty_cgroup_proves_that_nothing_is_alive(
    loop: VirtualLoop, world: World, emptied: str, next_host: Host | None, *, proved: bool
) -> None:
    killed_with_work(loop, world, IN_ITS_OWN)
    world.empty_cgroups, world.alive = {emptied}, set()
    assert loop.run_until_complete(world.run_incarnation(host=next_host))
    assert report_types(world)[-1] is (Quiet if proved else CannotTell)


@pytest.mark.parametrize(("is_confined", "alive"), [(False, set()), (False, {RUN}), (True, {RUN})])
def test_an_empty_cgroup_is_only_evidence_if_the_job_could_leave_it_or_is_alive(loop, world, is_confined, alive):
    killed_with_work(loop, world, Host("m1 02:fc", "boot 1", "unit/1", is_confined))
    world.empty_cgroups, world.alive = {"unit/1"}, alive
    until_s = loop.time() + 30
    next_host = Host("m1 02:fc", "boot 1", "unit/2", is_confined=True)
    assert loop.run_until_complete(world.run_incarnation(lambda: loop.time() > until_s, host=next_host))
    assert Quiet not in report_types(world)
    assert "cgroup is empty, which is no proof" in world.owner.attempts[RUN].reports[-1].evidence


@pytest.mark.parametrize(("boot", "has_ended", "proved"), [("1", True, True), ("1", False, False), ("2", True, False)])
def test_the_end_of_a_container_is_a_proof_within_one_boot(loop, world, boot, has_ended, proved):
    earlier = Container(100, 5, 6)
    killed_with_work(loop, world, Host(None, "1", container=earlier))
    world.ended_containers = {earlier} if has_ended else set()
    assert loop.run_until_complete(world.run_incarnation(host=Host(None, boot, container=Container(100, 8, 9))))
    assert report_types(world)[-1] is (Quiet if proved else CannotTell)


def test_an_attempt_is_proved_quiet_once_the_old_cgroup_empties(loop: VirtualLoop, world: World) -> None:
    killed_with_work(loop, world, IN_ITS_OWN)

    def proved() -> bool:
        if report_types(world)[-1] is CannotTell:
            world.empty_cgroups, world.alive = {"unit/1"}, set()
        return report_types(world)[-1] is Quiet

    assert loop.run_until_complete(world.run_incarnation(proved, host=Host("m1 02:fc", "boot 1", "unit/2")))


def test_host_proof_confirms_the_stop_of_a_later_cancel(loop: VirtualLoop, world: World) -> None:
    killed_with_work(loop, world)
    world.alive.clear()  # as its host is started again

    def cancelled() -> bool:
        if report_types(world)[-1] is Quiet and world.owner.attempts[RUN].state == "Unknown":
            world.owner.cancel(RUN)
        return world.owner.attempts[RUN].state == "Cancelled"

    assert loop.run_until_complete(world.run_incarnation(cancelled, host=Host("m1 02:fc", "boot 2")))
    check_invariants(world)


def test_a_reboot_also_proves_earlier_lost_attempts_quiet(loop: VirtualLoop, world: World) -> None:
    killed_with_work(loop, world)
    assert loop.run_until_complete(world.run_incarnation(host=HERE))
    assert report_types(world)[-1] is CannotTell
    proved = lambda: report_types(world)[-1] is Quiet  # noqa: E731 - a condition
    assert loop.run_until_complete(world.run_incarnation(proved, host=Host("m1 02:fc", "boot 2")))


def test_a_disk_moved_to_another_machine_proves_nothing_after_a_reboot(loop: VirtualLoop, world: World) -> None:
    """It crashes there before it has judged what came along, and that machine is started again."""
    killed_with_work(loop, world)
    world.crashes = CrashInjector(at=0)
    assert not loop.run_until_complete(world.run_incarnation(host=Host("m2 03:aa", "boot 7")))
    world.crashes = CrashInjector()
    assert loop.run_until_complete(world.run_incarnation(host=Host("m2 03:aa", "boot 8")))
    assert report_types(world)[-1] is CannotTell


@pytest.mark.parametrize("cancelled", [False, True])
def test_every_crash_after_the_receipt_yields_the_real_result(folder: Path, *, cancelled: bool) -> None:
    loop = VirtualLoop()

    def scenario(name: str, crashes: CrashInjector) -> tuple[World, bool]:
        world = World(loop, folder / name)
        remote(world, work_s=8.0)
        world.crashes = crashes

        def settled() -> bool:
            if cancelled and RUN in world.owner.attempts and world.owner.attempts[RUN].state == "Accepted":
                world.owner.cancel(RUN)
            return world.owner.settled

        ended = loop.run_until_complete(world.run_incarnation(settled))
        if not ended:
            world.crashes = CrashInjector()
            assert loop.run_until_complete(world.run_incarnation(settled))
        check_invariants(world)
        return world, ended

    whole, _ = scenario("whole", CrashInjector())
    assert whole.owner.attempts[RUN].state == ("Cancelled" if cancelled else "Succeeded")
    at = whole.crashes.passed.index("after commit of accepted")
    ended = False
    while not ended:
        world, ended = scenario(f"cut{at}", CrashInjector(at))
        assert world.owner.attempts[RUN].state == ("Cancelled" if cancelled else "Succeeded")
        at += 1
    before, _ = scenario("before", CrashInjector(whole.crashes.passed.index("before commit of accepted")))
    assert before.owner.attempts[RUN].state == "Unknown"
    assert not before.reattached
    loop.close()


def test_a_command_without_a_keeper_record_cannot_be_reattached(folder: Path) -> None:
    class NoClock:
        def mono_s(self) -> float:
            return 0.0

        def wall_ms(self) -> int:
            return 0

    engine = CommandEngine(folder, host_env={}, clock=NoClock(), secrets=SecretFiles(folder))
    assert engine.reattach(WorkRef("r1", 1, "boot/1/2")) is None
