"""Ends the in-process tasks that ignored a standalone worker's shutdown, and reports them as interrupted.

A thread cannot be killed, but execve(2) destroys all other threads and keeps the process with its children. The worker
replaces itself with `main`, which kills those children, waits until the kernel shows none, and then reports. If any
step fails, the attempts stay open in the ledger and become Unknown, as after a crash.
"""

import asyncio
import os
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from secrets import SystemRandom
from typing import Final, NoReturn

import msgspec

from fencepost.cluster.errors import Unfit
from fencepost.config.files import WorkerConfig
from fencepost.config.worker_variables import configure_worker
from fencepost.errors import InputError
from fencepost.log import get_logger
from fencepost.process.certificates import open_admission
from fencepost.process.shutdown import exit_now
from fencepost.process.system import SystemClock, flush_log, log_to_stderr
from fencepost.process.worker.orphans import kill_descendants
from fencepost.worker import errors
from fencepost.worker.admission.client import RequestFailed
from fencepost.worker.admission.reports import command_for_answer, key_of, pending_reports
from fencepost.worker.engine.commands.keeper_pool import read_record
from fencepost.worker.ledger.copies import release_reservation, reserve_across_exec
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.recovery import TASK_ENDED, interrupt_tasks, stuck_tasks
from fencepost.worker.protocol import VERSION, AnyReport, FenceRequest, Reports

_PROGRAM: Final = (
    "import sys; sys.path[:] = sys.argv[2:]; from fencepost.process.stuck_tasks import main; main(sys.argv[1])"
)
_KILL_S: Final = 2.0
_RETRY_S: Final = 0.1
_BATCH: Final = 100

_log = get_logger("fencepost.worker")


class LastReport(msgspec.Struct, frozen=True):
    """What `main` needs. An upgrade may have replaced the program on disk, so this may only gain optional fields.

    Attributes:
        config: the configuration file; "" for the worker secret in the environment.
        folder: the ledger's directory.
        instance: the instance ID among workers that share a credential; "" for a single worker.
        flush_s: how long to keep trying to report.
        reservation: inherited descriptors that keep other instances from the ledger, whose own locks execve releases.
        returned: the attempts whose function had returned, and that only waited for tracked work.
        raised: the same, for an exception. Its text stays out of the command line, which other users can read.
    """

    config: str
    folder: str
    worker: str
    instance: str
    incarnation: str
    flush_s: float
    reservation: tuple[int, ...] = ()
    returned: tuple[Key, ...] = ()
    raised: tuple[Key, ...] = ()


def end_stuck_tasks(report: LastReport, variables: Mapping[str, str]) -> NoReturn:
    """Replace this process, which must have been a subreaper since before its first task, with `main`.

    `variables` are added to its environment. They may hold the worker secret, because `main` starts no process.
    """
    flush_log()
    for stream in (sys.stdout, sys.stderr):
        with suppress(AttributeError, OSError, ValueError):
            stream.flush()
    try:
        with ExitStack() as held:
            if report.instance:
                locks = held.enter_context(reserve_across_exec(Path(report.folder)))
                report = msgspec.structs.replace(report, reservation=tuple(locks))
            argv = [sys.executable, "-I", "-c", _PROGRAM, msgspec.json.encode(report).decode(), *map(str, sys.path)]
            os.execve(sys.executable, argv, {**os.environ, **variables})  # noqa: S606 - this program
    except OSError as fault:
        exit_now(f"cannot end the tasks that did not stop ({fault}), so their runs become Unknown")


def main(encoded: str) -> NoReturn:
    """Kill the tasks' processes, record and report the interruption, and exit with status 1."""
    report = msgspec.json.decode(encoded, type=LastReport)
    log_to_stderr(worker=report.worker)
    try:
        records = filter(None, map(read_record, Path(report.folder, "keepers").iterdir()))
        if not kill_descendants({each.keeper for each in records}, _KILL_S):
            exit_now("a process that a task started could not be killed, so the unfinished tasks become Unknown")
        asyncio.run(record_and_report(report))
    except TimeoutError:
        exit_now("no voter acknowledged the interrupted tasks; a worker on this data directory will report them")
    except (InputError, Unfit, errors.Unfit, errors.LedgerBroken, OSError) as error:
        exit_now(f"cannot report the interrupted tasks: {error}")
    exit_now("the tasks that did not stop were killed, and reported as interrupted")


def _log_interrupted(keys: Sequence[Key]) -> None:
    _log.warning("tasks_interrupted", attempts=[f"{run_id}.{attempt}" for run_id, attempt in keys])


async def record_and_report(
    report: LastReport, evidence: str = TASK_ENDED, announce: Callable[[Sequence[Key]], None] = _log_interrupted
) -> None:
    """Record an incarnation's unfinished tasks as interrupted, and report them. Their threads and processes must be gone.

    Raises:
        TimeoutError: no voter acknowledged them. The next worker on this ledger reports them.
    """
    clock = SystemClock()
    ledger = Ledger.open(
        Path(report.folder), worker=report.worker, clock=clock, randomness=SystemRandom(), is_copy=bool(report.instance)
    )
    try:
        release_reservation(report.reservation)
        keys = stuck_tasks((*ledger.unanswered(), *ledger.lost()), report.incarnation)
        announce(keys)
        async with asyncio.timeout(report.flush_s):
            while keys:  # a row that was lost earlier accepts this only after its pending report is answered
                now_ms = clock.wall_ms()
                commands = interrupt_tasks(keys, now_ms, evidence, returned=report.returned, raised=report.raised)
                await ledger.steps(commands)
                config = configure_worker(Path(report.config) if report.config else None, os.environ)
                await _send_reports(ledger, config, report.instance, clock)
                keys = stuck_tasks(ledger.lost(), report.incarnation)
    finally:
        ledger.close()


async def _send_reports(ledger: Ledger, config: WorkerConfig, instance: str, clock: SystemClock) -> None:
    """Send the ledger's reports until each has a final answer. It does not poll, so nothing else is disturbed."""
    lineage = (ledger.lineage.cluster_id, ledger.lineage.generation)
    async with open_admission(config, instance, clock) as admission:
        while due := _due_reports(ledger):
            with suppress(RequestFailed):
                answers = await admission.reports(Reports(VERSION, 0, due, *lineage))
                changes = ((key_of(each), command_for_answer(each, to)) for each, to in zip(due, answers, strict=True))
                await ledger.steps([(key, command) for key, command in changes if command is not None])
            if _due_reports(ledger) == due:
                await asyncio.sleep(_RETRY_S)


def _due_reports(ledger: Ledger) -> list[AnyReport]:
    pending = (each for row in ledger.unanswered() for each in pending_reports(row))
    return [each for each in pending if not isinstance(each, FenceRequest)][:_BATCH]
