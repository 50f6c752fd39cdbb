"""Stops the worker of `fencepost dev` within seconds if asked, and leaves nothing to attest.

This runs in `dev`'s own process, because a hung task may hold the worker's GIL. As in
`stuck_tasks`, a task is recorded as interrupted only once its processes are gone. If that cannot be confirmed, its run
becomes Unknown, as after a crash.
"""

import asyncio
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from fencepost import linux
from fencepost.cluster.errors import Unfit
from fencepost.config.files import load_worker
from fencepost.errors import InputError
from fencepost.process.dev.dev_terminal import DevTerminal
from fencepost.process.dev.supervised_process import SupervisedProcess
from fencepost.process.stuck_tasks import LastReport, record_and_report
from fencepost.process.worker.orphans import kill_descendants
from fencepost.worker import errors
from fencepost.worker.engine.commands.keeper_pool import read_record
from fencepost.worker.engine.commands.record import STOP, Record
from fencepost.worker.engine.linux import host
from fencepost.worker.ledger.ledger import Key

# A forced stop takes at most 5 s: `_KILL_S` twice, and the other two limits once.
_KILL_S: Final = 1.0
_REPORT_S: Final = 1.5
_COMMAND_GRACE_S: Final = 0.5
_POLL_S: Final = 0.02
_EVIDENCE: Final = "`fencepost dev` was stopped while the task ran, so its threads and processes were killed"


class WorkerStop:
    """Stops one worker. Use it in the main thread."""

    def __init__(self, worker: SupervisedProcess, config_file: Path, terminal: DevTerminal) -> None:
        self._worker = worker
        self._config_file = config_file
        self._terminal = terminal
        self._messages: list[str] = []

    def drain(self, timeout_s: float | None, is_forced: Callable[[], bool]) -> list[str]:
        """Let the worker drain until the stop is forced or times out, then kill its tasks. Return the lines to print."""
        spared = {each.key for each in host.children(os.getpid()) if each.pid != self._worker.pid}
        with _adopting_orphans() as is_adopting:
            # After an earlier crash, the processes of its tasks have gone to another parent.
            can_find_processes = is_adopting and self._worker.is_running()
            self._worker.terminate(timeout_s, is_forced)
            if self._worker.has_succeeded():
                return []
            if not host.IS_LINUX:  # there, descendants can be found only through a living parent
                can_find_processes = self._worker.is_running() and _kill_tree(self._worker.pid)
            self._worker.kill()
            try:
                if can_find_processes:
                    self._interrupt_tasks(spared)
            except (InputError, Unfit, errors.Unfit, errors.LedgerBroken, OSError) as error:
                self._messages.append(f"cannot record the interrupted tasks, so they become Unknown: {error}")
        return self._messages

    def _interrupt_tasks(self, spared: set[host.Key]) -> None:
        """Kill all that the worker has left, except for commands. Then record and report its unfinished tasks."""
        config = load_worker(self._config_file)
        if config.copies:  # `dev` does not know which instance's folder has the ledger and the keepers
            return
        keepers = {each.keeper for each in _running_commands(config.data_dir)}
        if host.IS_LINUX and not kill_descendants(spared | keepers, _KILL_S):
            self._messages.append("a process that a task started could not be killed, so its run becomes Unknown")
            return
        if (incarnation := self._terminal.incarnation) is None:  # the worker had not begun to take work
            return
        report = LastReport(str(self._config_file), str(config.data_dir), config.name, "", incarnation, _REPORT_S)
        with suppress(TimeoutError):  # the ledger has the outcomes, and the next start reports them
            asyncio.run(record_and_report(report, _EVIDENCE, self._announce))

    def _announce(self, keys: Sequence[Key]) -> None:
        self._messages += [f"killed the task of run {run_id}" for run_id, _ in keys]

    def stop_commands(self) -> list[str]:
        """After `drain`, stop commands and isolated tasks, and return the lines to print.

        Their keepers record the results, which the next start reports.
        """
        try:
            data_dir = load_worker(self._config_file).data_dir
        except (InputError, Unfit) as error:
            return [f"commands keep running, and the next start reattaches to them: {error}"]
        stopped = [each for each in _running_commands(data_dir) if not each.is_final]
        for record in stopped:
            host.send_signal(record.keeper, STOP)
        kill_at_s = time.monotonic() + _COMMAND_GRACE_S
        while (running := _running_commands(data_dir)) and time.monotonic() < kill_at_s + _KILL_S:
            if time.monotonic() >= kill_at_s:
                for process in [each for record in running for each in host.descendants(record.keeper)]:
                    host.kill_with_group(process.key)
            time.sleep(_POLL_S)
        surviving = {each.run_id for each in running if not each.is_final}
        return [
            f"{'could not stop' if each.run_id in surviving else 'stopped'} the processes of run {each.run_id}"
            for each in stopped
        ]


@contextmanager
def _adopting_orphans() -> Iterator[bool]:
    """Become the parent of the processes that the worker leaves. Yield False if Linux refuses that."""
    if not host.IS_LINUX:
        yield True
        return
    try:
        yield linux.become_subreaper()
    finally:
        linux.stop_being_subreaper()


def _running_commands(data_dir: Path) -> list[Record]:
    """Return the records whose keepers are alive. Without a worker, a keeper exits when its command has."""
    records = filter(None, map(read_record, data_dir.glob("keepers/*")))
    return [each for each in records if each.boot == host.boot_id() and host.is_alive(each.keeper)]


def _kill_tree(leader: int) -> bool:
    """Kill a process group, and the leader's descendants in other groups. Return False if `ps` cannot list those."""
    with suppress(OSError):  # the group is empty
        os.killpg(leader, signal.SIGSTOP)  # so that it starts nothing more
    parents: dict[int, int] = {}
    with suppress(OSError, subprocess.SubprocessError):
        table = subprocess.check_output(["/bin/ps", "-A", "-o", "pid=", "-o", "ppid="], timeout=_KILL_S)
        parents = {int(pid): int(parent) for pid, parent in map(bytes.split, table.splitlines())}
    generation = {leader}
    while generation := {pid for pid, parent in parents.items() if parent in generation}:
        for pid in generation:
            with suppress(OSError):
                os.kill(pid, signal.SIGKILL)
    with suppress(OSError):
        os.killpg(leader, signal.SIGKILL)
    return bool(parents)
