"""A command survives its worker without losing output or its result, with real processes."""

import asyncio
import errno
import os
import resource
import select
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path

import pytest

from fencepost import linux
from fencepost.worker.capability import MINT, LaunchCapability
from fencepost.worker.engine.base import OutcomeUnknown, SubmissionUnknown, TemporarilyRefused, WorkRef
from fencepost.worker.engine.commands.command import CommandWork
from fencepost.worker.engine.commands.keeper_pool import KeeperPool, read_record
from fencepost.worker.engine.commands.record import Limits, Record
from fencepost.worker.engine.linux import host
from fencepost.worker.engine.output import PART_BYTES
from fencepost.worker.outcome import Outcome
from fencepost.worker.protocol import CommandTarget
from tests.support.commands import (
    cleanup_stack,
    engine,
    fifo,
    is_alive,
    keepers,
    live_processes,
    output,
    read_process_from,
    run_to_completion,
    spawn_unrelated,
    start,
    submit,
    wait_until_up,
)
from tests.support.fake_owner import claim
from tests.support.processes import wait_for

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("kill_leftovers")]

KILLED = """
import asyncio, os, signal, sys
from pathlib import Path
sys.path.insert(0, sys.argv[2])
from tests.support.commands import start
async def main():
    timeout_ms = int(sys.argv[4]) or None
    await start(Path(sys.argv[1]), "sh", "-c", sys.argv[3], timeout_ms=timeout_ms)
    os.kill(os.getpid(), signal.SIGKILL)
asyncio.run(main())
"""


async def killed_worker(folder: Path, script: str, timeout_ms: int = 0) -> None:
    """Let a worker start a command, and die of SIGKILL once it has."""
    words = [sys.executable, "-c", KILLED, str(folder), str(Path(__file__).parents[4]), script, str(timeout_ms)]
    assert await asyncio.to_thread(spawn_unrelated(*words).wait) == -signal.SIGKILL


def taken_up(folder: Path) -> CommandWork:
    """Return the command as the next life of the worker takes it up, without a receipt."""
    work = engine(folder).reattach(WorkRef(folder.name, 1, None))
    assert work is not None
    return work


def kept_by(folder: Path, run_id: str) -> int:
    found = [read_record(path) for path in (folder / "keepers").iterdir()]
    return next(record.keeper[0] for record in found if record is not None and record.run_id == run_id)


def next_handle(pid: int) -> int:
    """Return the number that the next descriptor of a process will have."""
    used = {int(each.name) for each in Path(f"/proc/{pid}/fd").iterdir()}
    return min(set(range(len(used) + 1)) - used)


async def end_of(work: CommandWork) -> Outcome:
    async with asyncio.timeout(60):
        outcome = await work.observe()
    work.release()
    return outcome


async def until_dead(key: host.Key) -> None:
    with suppress(ProcessLookupError):  # it is even buried
        handle = linux.pidfd_open(key[0])
        await asyncio.to_thread(select.select, [handle], [], [], 60)
        os.close(handle)


@pytest.mark.parametrize("code", [0, 3])
async def test_the_next_incarnation_reports_the_real_result_and_all_output(folder: Path, code: int) -> None:
    go = fifo(folder)
    await killed_worker(folder, f"echo before; read go < {go}; head -c 300000 /dev/zero; echo after; exit {code}")
    work = taken_up(folder)
    assert work.receipt is not None
    (command,) = live_processes(folder)
    assert work.receipt.execution_id == f"{host.boot_id()}/{command.pid}/{command.started_ticks}"
    await asyncio.to_thread(go.write_text, "go\n")
    outcome = await end_of(work)
    assert (outcome.succeeded, outcome.exit_code) == (code == 0, code)
    parts = [output(folder), output(folder).with_name(f"out.{PART_BYTES}")]
    assert b"".join(part.read_bytes() for part in parts) == b"before\n" + bytes(300_000) + b"after\n"
    assert list((folder / "keepers").iterdir()) == [], "nothing is kept of what was told"


async def test_a_command_that_finished_without_a_worker_has_a_known_outcome(folder: Path) -> None:
    go = fifo(folder)
    await killed_worker(folder, f"read go < {go}; echo broken >&2; exit 7")
    (keeper,) = keepers(folder)
    await asyncio.to_thread(go.write_text, "go\n")
    await until_dead(keeper)
    outcome = await end_of(taken_up(folder))
    assert (outcome.exit_code, outcome.tail) == (7, "broken")


async def test_the_next_incarnation_can_stop_the_command(folder: Path) -> None:
    so_far = fifo(folder)
    await killed_worker(folder, f"setsid env -i sh -c 'echo up > {so_far}; sleep 303' & sleep 600")
    await wait_until_up(so_far)
    work = taken_up(folder)
    work.stop()
    outcome = await end_of(work)
    assert (outcome.succeeded, outcome.exit_code, outcome.before_stop) == (False, -signal.SIGTERM, False)
    assert live_processes(folder) == []


async def test_the_timeout_applies_without_a_worker(folder: Path) -> None:
    await killed_worker(folder, "sleep 600", timeout_ms=700)
    outcome = await end_of(taken_up(folder))
    assert (outcome.succeeded, outcome.reason) == (False, "timeout")


async def test_a_command_survives_a_second_worker_crash(folder: Path) -> None:
    go = fifo(folder)
    await killed_worker(folder, f"read go < {go}")
    for _ in range(2):
        taken_up(folder)
        cleanup_stack.close()
    work = taken_up(folder)
    await asyncio.to_thread(go.write_text, "go\n")
    assert (await end_of(work)).succeeded


async def test_killing_worker_and_keeper_leaves_unknown_and_no_processes(folder: Path) -> None:
    await killed_worker(folder, "sleep 600 & sleep 600")
    (keeper,) = keepers(folder)
    host.send_signal(keeper, signal.SIGKILL)
    with pytest.raises(OutcomeUnknown, match=r"supervisor .* died"):
        await end_of(taken_up(folder))
    assert live_processes(folder) == []


@pytest.mark.parametrize("restarted", [False, True])
async def test_an_outcome_that_is_proved_late_is_reported(folder: Path, *, restarted: bool) -> None:
    """A process outside of its tree held its output open, and nobody could tell."""
    so_far, go = fifo(folder), folder / "go"
    os.mkfifo(go)
    one = engine(folder)
    work = await submit(one, folder.name, "sh", "-c", f"echo $$ > {so_far}; read go < {go}; exit 7")
    command = await read_process_from(so_far)
    outsider = spawn_unrelated("sleep", "1000", stdout=Path(f"/proc/{command.pid}/fd/1"))
    await asyncio.to_thread(go.write_text, "go\n")
    with pytest.raises(OutcomeUnknown, match="still holds its output open"):
        await work.observe()
    work.release()
    if restarted:
        cleanup_stack.close()
        one = engine(folder)
    assert (await run_to_completion(one, "r2", "true")).succeeded
    assert one.late_outcome(WorkRef(folder.name, 1, None)) is None
    (keeper,) = {key for key in keepers(folder) if key[0] == kept_by(folder, folder.name)}
    outsider.kill()
    outsider.wait()
    await until_dead(keeper)
    outcome = one.late_outcome(WorkRef(folder.name, 1, None))
    assert outcome is not None
    assert (outcome.reason, outcome.exit_code) == ("exit", 7)
    one.delete_files(folder.name, 1)
    assert keeper not in keepers(folder)


async def test_a_handed_over_unstarted_command_never_starts_late(folder: Path) -> None:
    """Its keeper stands still while the worker hands it over and ends."""
    one = engine(folder)
    await run_to_completion(one, "before", "true")
    (keeper,) = keepers(folder)
    host.send_signal(keeper, signal.SIGSTOP)
    handing = asyncio.ensure_future(submit(one, folder.name, "touch", str(folder / "started")))
    await asyncio.sleep(0)  # it is on its way now
    handing.cancel()
    cleanup_stack.close()
    assert engine(folder).reattach(WorkRef(folder.name, 1, None)) is None, "there is no record of it"
    host.send_signal(keeper, signal.SIGCONT)
    await until_dead(keeper)
    assert not (folder / "started").exists()


STANDS_STILL = """
import os, signal, sys
sys.path.insert(0, sys.argv.pop(1))
from fencepost.worker.engine import keeper
start = keeper.spawn
def stands_still(*args):
    os.kill(os.getpid(), signal.SIGSTOP)
    return start(*args)
keeper.main(stands_still)
"""


@pytest.mark.parametrize("worker", ["lives", "ended"])
async def test_a_keeper_paused_just_before_the_start_never_starts_late(
    folder: Path, monkeypatch: pytest.MonkeyPatch, worker: str
) -> None:
    """It had looked whether the command is wanted, and goes on long after everybody gave that up."""
    monkeypatch.setattr("fencepost.worker.engine.commands.fork_server._COMMAND_SERVER", STANDS_STILL)
    one = engine(folder)
    void_s = time.clock_gettime(time.CLOCK_BOOTTIME) + 6.0  # includes starting an interpreter
    made = claim(("r1", 1), incarnation="i", ledger="l", target=CommandTarget(argv=("touch", str(folder / "started"))))
    asked = asyncio.ensure_future(one.submit(LaunchCapability("r1", 1, 7, mint=MINT, expires_at_s=void_s), made))
    while not (found := keepers(folder)):  # noqa: ASYNC110 - its first record is a file
        await asyncio.sleep(0.01)
    await asyncio.to_thread(
        wait_for, "the keeper to suspend itself", lambda: host.read_process(found[0][0]).state == "T"
    )
    if worker == "ended":
        asked.cancel()
        cleanup_stack.close()
    await asyncio.sleep(void_s - time.clock_gettime(time.CLOCK_BOOTTIME))
    host.send_signal(found[0], signal.SIGCONT)
    await until_dead(found[0])
    assert not (folder / "started").exists()
    if worker == "lives":
        with pytest.raises(SubmissionUnknown, match="it may have run"):
            await asked


async def test_a_command_whose_worker_died_just_before_the_start_is_not_started(folder: Path) -> None:
    one = engine(folder)
    await run_to_completion(one, "before", "true")
    (keeper,) = keepers(folder)
    host.send_signal(keeper, signal.SIGSTOP)
    handing = asyncio.ensure_future(submit(one, folder.name, "touch", str(folder / "started")))
    await asyncio.sleep(0)  # it is on its way now
    handing.cancel()
    cleanup_stack.close()
    host.send_signal(keeper, signal.SIGCONT)
    await until_dead(keeper)
    outcome = await end_of(taken_up(folder))
    assert outcome.reason == "not_started"
    assert not (folder / "started").exists()


async def test_an_expired_capability_starts_nothing(folder: Path) -> None:
    """A worker that stood still after it had used its permission may ask for a start long after."""
    made = claim(("r1", 1), incarnation="i", ledger="l", target=CommandTarget(argv=("touch", str(folder / "started"))))
    void = LaunchCapability("r1", 1, 7, mint=MINT, expires_at_s=time.clock_gettime(time.CLOCK_BOOTTIME) - 0.001)
    with pytest.raises(TemporarilyRefused, match="permit expired"):
        await engine(folder).submit(void, made)
    assert not (folder / "started").exists()


async def test_a_stop_ends_the_wait_for_background_processes(folder: Path) -> None:
    so_far, go = fifo(folder), folder / "go"
    os.mkfifo(go)
    deaf = f'trap "" TERM; echo $$ > {so_far}; while :; do sleep 0.1; done'
    limits = Limits(leftover_grace_s=0.2, drain_s=0.2, leftover_wait_s=3600)
    work = await start(folder, "sh", "-c", f"sh -c '{deaf}' & read go < {go}", limits=limits)
    left = await read_process_from(so_far)
    (record,) = [read_record(path) for path in (folder / "keepers").iterdir()]
    assert record is not None
    assert record.command is not None
    await asyncio.to_thread(go.write_text, "go\n")
    await until_dead(record.command)
    assert is_alive(left)
    work.stop()
    outcome = await end_of(work)
    assert (outcome.is_interrupted, outcome.result, outcome.stop_cause) == (True, "succeeded", "background")
    assert live_processes(folder) == []


async def test_the_next_incarnation_reports_a_killed_background_process(folder: Path) -> None:
    await killed_worker(folder, "sleep 600 &")
    outcome = await end_of(engine(folder).reattach(WorkRef(folder.name, 1, None)))
    assert (outcome.succeeded, outcome.is_interrupted) == (False, True)
    assert "sleep (pid " in outcome.evidence


async def test_an_exit_wins_when_the_keeper_sees_it_together_with_the_stop(folder: Path) -> None:
    go = fifo(folder)
    work = await start(folder, "sh", "-c", f"read go < {go}")
    ((keeper, command),) = [(key, each.key) for key in keepers(folder) for each in live_processes(folder)]
    host.send_signal(keeper, signal.SIGSTOP)
    await asyncio.to_thread(go.write_text, "go\n")
    await until_dead(command)
    work.stop()
    host.send_signal(keeper, signal.SIGCONT)
    outcome = await end_of(work)
    assert (outcome.succeeded, outcome.before_stop) == (True, True)


async def test_processes_started_during_cleanup_get_the_same_grace_period(folder: Path) -> None:
    so_far, cleaned = fifo(folder), folder / "cleaned"
    script = f"trap \"sh -c 'sleep 0.6; echo cleaned > {cleaned}'; exit 0\" TERM; echo up > {so_far}; while :; do sleep 0.05; done"
    work = await start(folder, "sh", "-c", script)
    await wait_until_up(so_far)
    work.stop()
    assert not (await end_of(work)).before_stop
    assert cleaned.read_text() == "cleaned\n"


async def test_the_keeper_of_a_stopped_command_is_not_reused(folder: Path) -> None:
    one = engine(folder)
    work = await submit(one, "r1", "true")
    (keeper,) = keepers(folder)
    work.stop()
    await end_of(work)
    assert (await run_to_completion(one, "r2", "true")).succeeded
    assert keeper not in keepers(folder)


@pytest.mark.parametrize("who", ["keeper", "nursery"])
async def test_the_next_command_starts_after_the_idle_keeper_or_nursery_is_killed(folder: Path, who: str) -> None:
    one = engine(folder)
    await run_to_completion(one, "r1", "true")
    (keeper,) = keepers(folder)
    found = host.read_process(keeper[0])
    assert found is not None
    nursery = host.key_of(found.parent)
    if who == "nursery":
        host.send_signal(nursery, signal.SIGKILL)
    host.send_signal(keeper, signal.SIGKILL)
    assert (await run_to_completion(one, "r2", "true")).succeeded


@pytest.mark.parametrize("who", ["worker", "keeper"])
async def test_running_out_of_descriptors_refuses_only_one_command(
    folder: Path, monkeypatch: pytest.MonkeyPatch, who: str
) -> None:
    monkeypatch.setattr("fencepost.worker.engine.commands.command._START_TIMEOUT_S", 0.3)
    one = engine(folder)
    busy = await submit(one, "r0", "sleep", "600")
    idle = await submit(one, "r1", "true")
    (pid,) = {os.getpid()} if who == "worker" else {key[0] for key in keepers(folder)} - {kept_by(folder, "r0")}
    if who == "keeper":
        await end_of(idle)
    limits = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (next_handle(pid), limits[1]))
    try:
        with pytest.raises(TemporarilyRefused, match="Too many open files"):
            await submit(one, "r2", "true")
    finally:
        resource.prlimit(pid, resource.RLIMIT_NOFILE, limits)
    assert (await run_to_completion(one, "r3", "true")).succeeded
    busy.stop()
    assert (await end_of(busy)).exit_code == -signal.SIGTERM, "it was not disturbed"


async def test_a_late_stop_never_hits_the_next_command_of_the_same_keeper(folder: Path) -> None:
    one = engine(folder)
    first = await submit(one, "r1", "true")
    assert (await first.observe()).succeeded
    first.release()
    second = await submit(one, "r2", "sh", "-c", "sleep 0.5; exit 3")
    assert len(keepers(folder)) == 1, "else this shows nothing"
    first.stop()
    outcome = await second.observe()
    second.release()
    assert (outcome.exit_code, outcome.before_stop) == (3, True)


async def test_a_refusing_keepers_record_does_not_override_the_running_one(folder: Path) -> None:
    """Each attempt has two records here, whose files are met in no order in particular."""
    kept = folder / "keepers"
    kept.mkdir(parents=True)
    for n in range(1, 11):
        for name, state in ((f"a{n}", "refused"), (f"b{n}", "running")):
            record = Record(
                "r1", n, host.boot_id(), (n, 1), 0, state=state, command=(n, 1) if state == "running" else None
            )
            (kept / name).write_bytes(record.encoded())
    with KeeperPool(kept, Limits()) as found:
        records = [found.detached_record("r1", n) for n in range(1, 11)]
    assert [each and each.state for each in records] == ["running"] * 10


@pytest.mark.parametrize("has_keeper_exited", [False, True])
async def test_running_out_of_descriptors_does_not_lose_an_adopted_command(
    folder: Path, *, has_keeper_exited: bool
) -> None:
    go = fifo(folder)
    await killed_worker(folder, f"read go < {go}")
    work, (keeper,) = taken_up(folder), keepers(folder)
    if has_keeper_exited:
        await asyncio.to_thread(go.write_text, "go\n")
        await until_dead(keeper)
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
    try:
        observing = asyncio.ensure_future(end_of(work))
        await asyncio.sleep(0)  # its first poll runs without descriptors
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    if not has_keeper_exited:
        await asyncio.to_thread(go.write_text, "go\n")
    assert (await observing).succeeded


@pytest.mark.parametrize("unreadable", ["stat", "environ", "everything"])
async def test_an_incomplete_process_scan_does_not_report_a_running_job_as_gone(folder, monkeypatch, unreadable):
    await killed_worker(folder, f"read go < {fifo(folder)}")
    restarted, ref = engine(folder), WorkRef(folder.name, 1, None)
    assert restarted.check_liveness(ref).alive
    read_bytes, limits = Path.read_bytes, resource.getrlimit(resource.RLIMIT_NOFILE)

    def read_without_descriptors(path):
        if path.name == unreadable:
            raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
        return read_bytes(path)

    with monkeypatch.context() as patch:
        patch.setattr(Path, "read_bytes", read_without_descriptors)
        resource.setrlimit(resource.RLIMIT_NOFILE, (0 if unreadable == "everything" else limits[0], limits[1]))
        try:
            found = restarted.check_liveness(ref)
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    assert found.alive
    assert "could not be listed (Too many open files)" in found.description
