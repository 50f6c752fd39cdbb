"""`fencepost drain` and `undrain`."""

import math
from argparse import Namespace
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from fencepost.cli.declared import add_mutation, add_subject
from fencepost.cli.parser import Commands, text_argument
from fencepost.cli.shell import PAGE, Shell, add_change
from fencepost.client import api
from fencepost.client.formatting import cell, plural
from fencepost.client.records import printed_name
from fencepost.commands.logs import sleep_for_wait
from fencepost.config.nearest import quoted
from fencepost.duration import BadDuration, parse_duration_ms
from fencepost.errors import Exit, Failure, Forbidden, InputError, Unauthenticated, Uncertain
from fencepost.models.calls import Subject
from fencepost.models.status.cluster import DRAIN, UNDRAIN, WorkerBody
from fencepost.runner.ids import is_worker_listed

POLL_S: Final = 1.0
MAX_LISTED: Final = 20


class _OpenAttempt(NamedTuple):
    """An unfinished attempt. It is `unresolved` if nobody knows whether its work has stopped."""

    run_id: str
    n: int
    schedule: str
    state: str
    unresolved: bool = False


def register(commands: Commands) -> None:
    description = "Stop assigning work to a worker. Its current attempts continue; the command prints their number."
    drain = add_change(commands, "drain", description, _drain)
    add_subject(drain, Subject.WORKER)
    wait = "wait until its attempts have finished; exit with 1 on timeout, or if only Unknown ones remain"
    drain.add_argument("--wait", action="store_true", help=wait)
    timeout = "with --wait, give up after this long, such as 30m (default: no limit)"
    drain.add_argument("--timeout", metavar="DURATION", type=text_argument, help=timeout)
    add_mutation(commands, "undrain", UNDRAIN, "Resume assigning work to a drained worker.")


def _drain(arguments: Namespace, shell: Shell) -> Exit:
    worker, sleep, timeout_s = arguments.worker, sleep_for_wait(arguments, shell), _timeout_s(arguments)
    if sleep is not None:
        _require_known_worker(worker, shell)
    code = shell.change(arguments, DRAIN.call(WorkerBody(worker)))
    if sleep is None or code is not Exit.DONE:
        return code
    try:
        _wait_until_idle(worker, shell, sleep, timeout_s)
    except KeyboardInterrupt:
        shell.warn(f"{worker} stays drained; resume it with `fencepost undrain {worker}`")
        raise
    shell.warn(f"{worker} is drained and has no unfinished attempts")
    return Exit.DONE


def _timeout_s(arguments: Namespace) -> float:
    if arguments.timeout is None:
        return math.inf
    if not arguments.wait:
        raise InputError("--timeout needs --wait")
    try:
        return parse_duration_ms(arguments.timeout) / 1000
    except BadDuration as error:
        raise InputError(f"--timeout: {error}") from error


def _require_known_worker(worker: str, shell: Shell) -> None:
    """Raise Failure for an unknown name. Any name can be drained, so a misspelt one would look idle."""
    names = {each.name for each in shell.read(api.credentials()) if each.role == "worker"}
    if worker in names or any(each.name == worker for each in shell.read(api.workers()).workers):
        return
    if not _open_attempts(worker, shell):
        raise Failure(f"there is no worker {quoted(worker)}, and nothing was drained; `fencepost status` lists them")


def _wait_until_idle(worker: str, shell: Shell, sleep: Callable[[float], None], timeout_s: float) -> None:
    """Poll, through owner outages, until the worker has no unfinished attempt. Raises Failure if it gives up."""
    mono_s = shell.client.retry.mono_s
    deadline_s = mono_s() + timeout_s
    shown = ""
    while True:
        try:
            attempts = _awaited_attempts(worker, shell)
            if not attempts and _confirm_idle(worker, shell):
                return
            status = f"waiting for {plural(len(attempts), 'attempt')}" if attempts else "waiting for the owner's count"
        except _GaveUp, Forbidden, Unauthenticated:
            raise
        except (Failure, Uncertain) as error:
            attempts, status = [], f"waiting for the cluster: {error}"
        is_late = mono_s() >= deadline_s
        if status != shown or is_late:
            shell.warn(status)
            _list_attempts(attempts, shell)
            shown = status
        if is_late:
            raise _GaveUp(f"timed out; {worker} stays drained, and may still be running jobs")
        sleep(min(POLL_S, max(0.0, deadline_s - mono_s())))


class _GaveUp(Failure):
    """Waiting longer would not help, or is not allowed."""


def _awaited_attempts(worker: str, shell: Shell) -> list[_OpenAttempt]:
    """Return the worker's unfinished attempts. Gives up if it is no longer drained, or if all are unresolved."""
    listed = shell.read(api.workers()).workers
    if any(each.drained is None and is_worker_listed(each.name, {worker}) for each in listed):
        raise _GaveUp(f"{worker} was undrained meanwhile, and takes jobs again; see `fencepost events`")
    attempts = _open_attempts(worker, shell)
    if attempts and all(each.unresolved for each in attempts):
        _list_attempts(attempts, shell)
        count = plural(len(attempts), "attempt")
        raise _GaveUp(f"{count} on {worker} may still be running; run `fencepost recover`. The worker stays drained")
    return attempts


def _confirm_idle(worker: str, shell: Shell) -> bool:
    """Repeat the drain for its atomic count: an attempt that changes state between two reads can be in neither."""
    return shell.client.change(DRAIN.call(WorkerBody(worker)), shell.new_key(), None).value.open_attempts == 0


def _open_attempts(worker: str, shell: Shell) -> list[_OpenAttempt]:
    """Return the unfinished attempts of a worker, or of all instances that share a credential."""
    found = {(each.run_id, each.n): each for each in _attempts_in_progress(worker, shell)}
    for each in shell.client.read_all(api.unknown(limit=PAGE)).value:
        if each.worker is not None and is_worker_listed(each.worker, {worker}):
            schedule = printed_name(each)
            found[each.run_id, each.attempt] = _OpenAttempt(
                each.run_id, each.attempt, schedule, each.state, unresolved=True
            )
    return sorted(found.values())


def _attempts_in_progress(worker: str, shell: Shell) -> Iterator[_OpenAttempt]:
    for state in ("Active", "Cancelling"):
        for run in shell.client.read_history(api.runs(state=state, worker=worker, limit=PAGE)):
            for each in run.attempts:
                if run.run_id is not None and each.ended_at is None and is_worker_listed(each.worker, {worker}):
                    yield _OpenAttempt(run.run_id, each.n, printed_name(run), each.state)


def _list_attempts(attempts: list[_OpenAttempt], shell: Shell) -> None:
    for each in attempts[:MAX_LISTED]:
        state = "Cancelling, unresolved" if each.unresolved and each.state == "Cancelling" else each.state
        shell.warn(f"  {cell(each.schedule)}: run {each.run_id}, attempt {each.n}, {state}")
    if len(attempts) > MAX_LISTED:
        shell.warn(f"  and {len(attempts) - MAX_LISTED} more")
