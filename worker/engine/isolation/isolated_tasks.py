"""The engine for `isolation="process"`: runs `task_process` as a command under a keeper."""

import json
import os
import signal
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from fencepost.worker.capability import LaunchCapability
from fencepost.worker.engine.base import Liveness, Refused, TemporarilyRefused, WorkRef
from fencepost.worker.engine.commands.command import CommandEngine, CommandWork, command_outcome, stop_cause
from fencepost.worker.engine.commands.fork_server import command_server_argv
from fencepost.worker.engine.commands.record import CANCELLED, SHUTTING_DOWN, UNSTOPPED, Record
from fencepost.worker.engine.isolation.task_exit import (
    EXIT_EXCLUDED,
    EXIT_PERMANENT,
    EXIT_RETRYABLE,
    EXIT_SAW_STOP,
    RESULT,
    RETURNED,
)
from fencepost.worker.engine.isolation.task_signals import Drain
from fencepost.worker.engine.linux import host
from fencepost.worker.engine.linux.process_lock import has_task_exited
from fencepost.worker.engine.outcome_table import Ending, StopCause, apply_verdict
from fencepost.worker.engine.output_folder import OutputFolder
from fencepost.worker.engine.python_tasks import task_log
from fencepost.worker.engine.python_tasks.signature import Signature
from fencepost.worker.engine.python_tasks.task_attempt import (
    accept_arguments,
    forbid_unrequested_retry,
    is_idempotent,
    log_if_failed,
    task_outcome,
)
from fencepost.worker.engine.python_tasks.task_result import Result
from fencepost.worker.engine.task_process import REQUEST, UNCALLED, Request, import_object
from fencepost.worker.engine.task_server import server_command, task_argv
from fencepost.worker.errors import Unfit
from fencepost.worker.outcome import Outcome, Receipt, refused_outcome
from fencepost.worker.ports import Clock
from fencepost.worker.protocol import BACKGROUND, MAX_TAIL_BYTES, Claim, CommandTarget, TaskTarget
from fencepost.worker.protocol.returned import Returned
from fencepost.worker.protocol.shared_defaults import unset_tree
from fencepost.worker.task import Function, isolated_modules, job_id_of, registered_hooks, registered_setups
from fencepost.worker.task_policy import MAX_RETRY_IN_MS, has_retry_on, policy_of
from fencepost.worker.withheld_secrets import WITHHELD, delete_secret_files

_SCRIPTS: Final = frozenset({"__main__", "__mp_main__"})


class _StoredResult(msgspec.Struct):
    """The result file. Releases before 0.3 wrote only the first three fields.

    Attributes:
        logged: as in `Result`, like the fields that are not described here.
        reported: an error tracker in the process has received the failure.
        signalled: the process received SIGTERM before the task finished.
        saw_stop: that request reached the task.
        finished_mono_s: when the task finished, on `CLOCK_MONOTONIC`.
    """

    succeeded: bool
    evidence: str
    tail: Annotated[str, msgspec.Meta(max_length=MAX_TAIL_BYTES)]
    logged: bool = False
    permanent: bool = False
    reported: bool = False
    signalled: bool = False
    saw_stop: bool = False
    finished_mono_s: float = float("inf")
    possibly_completed: str = ""
    retry_in_ms: Annotated[int, msgspec.Meta(ge=0, le=MAX_RETRY_IN_MS)] | None = None
    postponed: bool = False
    retry_excluded: bool = False
    asked_for_retry: bool = False
    is_listed: bool = False
    was_stopped: bool = False
    forbids_repeat: bool = False
    unfinished: str = ""
    returned: Returned | None = None


class _StoredRequest(msgspec.Struct):
    """The fields of `Request` that the worker reads back."""

    task: str = "?"
    job_id: str | None = None
    dropped: str = ""
    has_retry_on: bool = False
    idempotent: bool | None = None
    forbids_repeat: bool = False


def isolated_names(tasks: Mapping[str, Signature]) -> frozenset[str]:
    """Return the names of the tasks that run in their own process."""
    return frozenset(tasks.keys() & isolated_modules().keys())


def check_importable(tasks: Mapping[str, Signature]) -> None:
    """Raise Unfit if a new process could not import an isolated task, a hook or a setup function."""
    for name in sorted(isolated_names(tasks)):
        _required_imports(name)


class IsolatedTaskEngine:
    """Runs each attempt of an isolated task in a new Python process, as a command. Implements `base.Engine`.

    Attributes:
        names: the isolated tasks.
    """

    def __init__(
        self,
        tasks: Mapping[str, Signature],
        commands: CommandEngine,
        clock: Clock,
        data_dir: Path,
        lock: Path | None = None,
        *,
        drain_s: float = 0.0,
        reprieve_s: float = 0.0,
        early_s: float | None = None,
    ) -> None:
        """Serve the isolated ones among `tasks`. `data_dir` is that of `commands`.

        For `lock`, see `Request`. The times are those of the worker's `ShutdownPlan`.
        """
        self.names = isolated_names(tasks)
        self._tasks = tasks
        self._commands = commands
        self._clock = clock
        self._output = OutputFolder(data_dir.absolute() / "output")
        self._lock = None if lock is None else str(lock.absolute())
        self._drain, self._idempotent_drain = Drain(drain_s, reprieve_s), Drain(early_s or drain_s, reprieve_s=0.0)
        if self.names:
            commands.start_task_server(*server_command(command_server_argv()))

    async def submit(self, capability: LaunchCapability, claim: Claim) -> IsolatedWork:
        """Start the task's process with the worker's interpreter, import path and environment (see `base.Engine`).

        Writes the request file first. Spends the capability even if it raises Refused.
        """
        target, key = claim.target, (claim.binding.run_id, claim.binding.attempt)
        assert isinstance(target, TaskTarget), "engines get targets of their kind"
        folder = self._output.directory(*key)
        WITHHELD.withhold_again()
        try:
            self._write_request(
                claim, target, task_log.AttemptName(*key, target.task, job_id_of(claim.schedule)), folder
            )
        except Refused:
            capability.spend(*key)
            raise
        command = CommandTarget(task_argv(target.task, folder), env={**os.environ}, timeout_ms=target.timeout_ms)
        try:
            work = await self._commands.submit(capability, replace(claim, target=command), is_task=True)
        except Refused as refusal:  # the command line and environment are the worker's, not the job's
            raise TemporarilyRefused(f"cannot start the task's process: {refusal}") from refusal
        return IsolatedWork(work, folder, key)

    def reattach(self, ref: WorkRef) -> IsolatedWork | None:
        """Resume observing a process that an earlier incarnation started (see `base.Engine`)."""
        work = self._commands.reattach(ref)
        key = ref.run_id, ref.attempt
        return None if work is None else IsolatedWork(work, self._output.directory(*key), key)

    def late_outcome(self, ref: WorkRef) -> Outcome | None:
        """Return the keeper's late outcome combined with the task's result file, or None if there is none yet."""
        record = self._commands.late_record(ref)
        key = ref.run_id, ref.attempt
        return None if record is None else _conclude(record, self._output.directory(*key), key)

    def check_liveness(self, ref: WorkRef) -> Liveness:
        """Report which processes of the attempt are alive (see `base.Engine`)."""
        return self._commands.check_liveness(ref)

    def has_main_process_exited(self, ref: WorkRef) -> bool:
        """Check the task's PID as for a command, or else its own lock (see `base.ExitWitness`)."""
        if self._commands.has_main_process_exited(ref):
            return True
        if self._commands.may_have_result(ref):
            return False
        return has_task_exited(self._output.directory(ref.run_id, ref.attempt))

    def _write_request(self, claim: Claim, target: TaskTarget, run: task_log.AttemptName, folder: Path) -> None:
        """Validate the arguments and create the task's request and marker files, unless the request exists. Raises Refused."""
        _, dropped = accept_arguments(self._tasks[target.task], target, run)
        try:
            module, setups, hooks = _required_imports(target.task)
        except Unfit as fault:
            raise TemporarilyRefused(str(fault)) from fault
        retry_on = None if target.retry_on is msgspec.UNSET else [*target.retry_on]
        drain = self._idempotent_drain if is_idempotent(claim) else self._drain
        request = Request(
            task=target.task,
            args=target.args,
            unset=unset_tree(target),
            module=module,
            setups=setups,
            hooks=hooks,
            deadline_ms=None if target.timeout_ms is None else self._clock.wall_ms() + target.timeout_ms,
            lock=self._lock,
            drain_s=drain.drain_s,
            reprieve_s=drain.reprieve_s,
            client_secret_file=WITHHELD.client_file,
            job_id=run.job_id,
            dropped=dropped,
            has_retry_on=has_retry_on(target.task, retry_on),
            retry_on=retry_on,
            is_last_attempt=None if claim.is_last_attempt is msgspec.UNSET else claim.is_last_attempt,
            excused_delay_ms=None if claim.excused_delay_ms is msgspec.UNSET else claim.excused_delay_ms,
            idempotent=None if claim.idempotent is msgspec.UNSET else claim.idempotent,
            utc_offset_s=None if claim.utc_offset_s is msgspec.UNSET else claim.utc_offset_s,
            forbids_repeat=policy_of(target.task).idempotent is False,
            store_result=target.store_result is True,
        )
        try:
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            with suppress(FileExistsError), (folder / REQUEST).open("x", encoding="ascii") as file:
                json.dump(request, file)
                (folder / UNSTOPPED).touch()
                (folder / UNCALLED).write_text(host.boot_id(), encoding="ascii")
        except OSError as fault:
            raise TemporarilyRefused(f"cannot write to {folder}: {fault.strerror}") from fault


@dataclass(frozen=True, slots=True)
class IsolatedWork:
    """A running task process: implements `base.Work`."""

    _command: CommandWork
    _folder: Path
    _key: tuple[str, int]

    @property
    def receipt(self) -> Receipt | None:
        """Boot ID, PID and start time, as for a command."""
        return self._command.receipt

    def stop(self) -> None:
        """Ask the keeper to terminate the task's process tree, without waiting."""
        # Only the keeper removes `UNSTOPPED`, or the task could give up before the keeper has recorded why.
        with suppress(OSError):  # the stop must not depend on the disk
            (self._folder / CANCELLED).touch()
        self._command.stop()

    def announce_shutdown(self) -> None:
        """Set `run.cancelled`, without a signal (see `base.CooperativeWork`)."""
        with suppress(OSError):  # `interrupt` follows in any case
            (self._folder / SHUTTING_DOWN).touch()

    def interrupt(self) -> None:
        """Terminate the process tree because the host is shutting down (see `base.InterruptibleWork`)."""
        self._command.interrupt()

    def kill(self) -> None:
        """Kill the process tree now (see `base.KillableWork`)."""
        self._command.kill()

    async def observe(self) -> Outcome:
        """Wait until the whole process tree has exited, and return the outcome with the task's stored result."""
        return _conclude(await self._command.final_record(), self._folder, self._key)

    def release(self) -> None:
        """Release the task's keeper for reuse or cleanup."""
        self._command.release()


def _conclude(record: Record, folder: Path, key: tuple[str, int]) -> Outcome:
    """Return the outcome with any note on dropped fields, and log a failure unless the task's process has."""
    delete_secret_files(folder)
    outcome, request = isolated_outcome(record, folder), _read_request(folder)
    outcome = replace(outcome, evidence="; ".join(filter(None, (outcome.evidence, request.dropped))))
    if request.forbids_repeat:  # also if the process left no result, or imported other code
        outcome = forbid_unrequested_retry(outcome)
    attempt = task_log.AttemptName(*key, request.task, request.job_id)
    if not outcome.succeeded and not ((stored := _read_result(folder)) and stored.logged):
        postponed = stored is not None and stored.postponed
        forbids_repeat = request.forbids_repeat or (stored is not None and stored.forbids_repeat)
        idempotent = False if forbids_repeat else request.idempotent
        is_reported = stored is not None and stored.reported
        log_if_failed(attempt, outcome, postponed=postponed, idempotent=idempotent, skip_trackers=is_reported)
    return outcome


def isolated_outcome(record: Record, folder: Path) -> Outcome:
    """Combine the keeper's final record with the function's result file in `folder`, if that is readable.

    The result takes precedence: nothing that happens to the process after the task has finished changes the outcome.
    """
    process, cause = command_outcome(record), stop_cause(record)
    if record.state == "refused":
        return refused_outcome(record.why, record.started_ms, job_at_fault=False)
    notes = [process.evidence]
    if process.exit_code is not None and process.exit_code < 0:
        notes.insert(0, f"killed by signal {-process.exit_code} ({signal.strsignal(-process.exit_code)})")
    stored = _read_result(folder)
    if _was_never_called(folder) and not (stored and stored.permanent):
        failure = f"exit status {process.exit_code}" if stored is None else stored.evidence
        stop = "" if cause is None else f"stopped by {cause.value}"
        evidence = "; ".join(filter(None, ("the task was not called", stop, failure, *notes)))
        result = Result(succeeded=False, evidence=evidence, tail=process.tail if stored is None else stored.tail)
        return task_outcome(result, Ending.NOT_STARTED, cause, process.ended_ms)
    if stored is None:
        has_returned = os.access(folder / RETURNED, os.F_OK)
        if has_returned and record.exit_code != 0:
            notes.insert(0, "the function returned, but its tracked work had not finished")
        observed = replace(process, reason="exit", evidence="; ".join(filter(None, notes)))
        ending, cause = _classify_exit(record.exit_code, cause, has_returned=has_returned)
        if ending is Ending.COMPLETED and record.leftovers:
            ending = Ending.UNFINISHED  # `process` has the cause
        is_unlisted = ending is Ending.FAILED and not _bypasses_retry_on(record.exit_code, cause)
        if is_unlisted and _read_request(folder).has_retry_on:
            ending, observed = Ending.PERMANENT, replace(observed, retry_excluded=True)
        return apply_verdict(observed, "task", ending, cause)
    if record.stopped_mono_s is not None and stored.finished_mono_s < record.stopped_mono_s:
        cause = None
    if stored.succeeded and record.leftovers:  # a keeper before 0.12.0 names none, and its count includes helpers
        stored = replace(stored, unfinished=BACKGROUND)
    result = Result(stored.succeeded, "; ".join(filter(None, (stored.evidence, *notes))), stored.tail)
    result = result._replace(
        possibly_completed=stored.possibly_completed,
        retry_in_ms=stored.retry_in_ms,
        retry_excluded=stored.retry_excluded,
        asked_for_retry=stored.asked_for_retry,
        is_listed=stored.is_listed,
        was_stopped=stored.was_stopped,
        forbids_repeat=stored.forbids_repeat,
        unfinished=stored.unfinished,
        returned=stored.returned,
    )
    outcome = task_outcome(result, *_classify_result(stored, cause), process.ended_ms)
    return replace(outcome, output_sizes=process.output_sizes, output_loss=process.output_loss)


def _read_request(folder: Path) -> _StoredRequest:
    try:
        return msgspec.json.decode((folder / REQUEST).read_bytes(), type=_StoredRequest)
    except OSError, msgspec.MsgspecError, UnicodeDecodeError:
        return _StoredRequest()


def _read_result(folder: Path) -> _StoredResult | None:
    try:
        return msgspec.json.decode((folder / RESULT).read_bytes(), type=_StoredResult)
    except OSError, msgspec.MsgspecError, UnicodeDecodeError:
        return None


def _was_never_called(folder: Path) -> bool:
    """Return whether the marker proves, once the process tree has exited, that the function was not entered.

    Its deletion is not synced to disk, so a marker from before a reboot proves nothing.
    """
    try:
        return (folder / UNCALLED).read_bytes() == host.boot_id().encode()
    except OSError:
        return False


def _classify_result(stored: _StoredResult, cause: StopCause | None) -> tuple[Ending, StopCause | None]:
    """Return the ending and stop cause of a stored result. `cause` is the keeper's, if it preceded that result."""
    intercepted = cause is not None and not stored.signalled  # the application handles SIGTERM itself
    if cause is None and stored.signalled:
        cause = StopCause.SHUTDOWN
    if stored.possibly_completed and cause is not None:
        return Ending.WORK_IN_FLIGHT, cause
    if not stored.succeeded:
        return Ending.PERMANENT if stored.permanent else Ending.FAILED, cause
    if cause is not None and (stored.saw_stop or intercepted):
        return Ending.SUCCESS_AFTER_STOP, cause
    return Ending.UNFINISHED if stored.unfinished else Ending.COMPLETED, cause


def _classify_exit(
    exit_code: int | None, cause: StopCause | None, *, has_returned: bool
) -> tuple[Ending, StopCause | None]:
    """Return the ending and stop cause of a process that left no result file."""
    if exit_code == EXIT_SAW_STOP or (cause is not None and (exit_code == 0 or has_returned)):
        return Ending.SUCCESS_AFTER_STOP, cause or StopCause.SHUTDOWN
    if exit_code == EXIT_PERMANENT:
        return Ending.PERMANENT, cause
    return Ending.COMPLETED if exit_code == 0 else Ending.FAILED, cause


def _bypasses_retry_on(exit_code: int | None, cause: StopCause | None) -> bool:
    """Return whether a stop request excuses the failure of a process that left no result file."""
    if cause is StopCause.TIMEOUT:  # one that had to be killed did not give up, and may be in the middle of an effect
        return exit_code == EXIT_RETRYABLE
    return cause is not None and exit_code != EXIT_EXCLUDED


def _required_imports(task: str) -> tuple[str, list[str], list[str]]:
    """Return a task's module, and references to the setup functions and hooks. Raises Unfit."""
    module = isolated_modules()[task]
    if module in _SCRIPTS:
        raise Unfit(
            f'task {task} has isolation="process": define it at the top level of a module, not in the main script'
        )
    setups = [_import_reference(task, each) for each in registered_setups()]
    return module, setups, [_import_reference(task, each) for each in registered_hooks()]


def _import_reference(task: str, function: Function) -> str:
    """Return the `module:name` by which a new process can import a hook. Raises Unfit if it cannot."""
    with suppress(AttributeError, ImportError):
        reference = f"{function.__module__}:{function.__qualname__}"
        if function.__module__ not in _SCRIPTS and import_object(reference) == function:
            return reference
    raise Unfit(
        f'task {task} has isolation="process", but its process cannot import the hook {function!r}:'
        " define the hook at the top level of a module, not in the main script"
    )
