"""Recognizes runs that may be what kills their workers.

A crash uses an attempt of every run on the worker, and shows no culprit. Retried together, they would all run out of
attempts. A worker therefore gets only one run at a time that was lost twice in a row.
"""

from collections.abc import Callable, Sequence
from typing import Final

from fencepost.runner.checkpoint.apply.runs.write_run import history_of
from fencepost.runner.checkpoint.records import Attempt, Run, RunState
from fencepost.runner.checkpoint.states.attempt import was_attested, was_launched
from fencepost.runner.checkpoint.states.new_attempt import RESTORED
from fencepost.runner.checkpoint.states.run import has_attempts_left
from fencepost.runner.checkpoint.tables.runs.open_attempts import AttemptsByWorker, all_attempts
from fencepost.worker.protocol.kinds import TARGET_KINDS

_LOSSES: Final = 2
_IN_PROCESS: Final = "process "
"""How the execution ID of an in-process task begins."""


def was_lost_twice(finished: Sequence[Attempt]) -> bool:
    """Return whether the last two launches among a run's attempts were lost with their worker."""
    latest = [each for each in finished if was_launched(each)][-_LOSSES:]
    return len(latest) == _LOSSES and all(map(_was_lost, latest))


def _was_lost(attempt: Attempt) -> bool:
    if not TARGET_KINDS[attempt.kind].runs_on_host:
        return False  # a pod or remote job cannot kill its worker
    return was_attested(attempt) and attempt.reason != RESTORED


def workers_with_suspects(
    by_worker: AttemptsByWorker, attempts_of: Callable[[str], Sequence[Attempt]]
) -> frozenset[str]:
    """Return the workers that have an active attempt of a run that `was_lost_twice`."""
    found = set[str]()
    for attempt in all_attempts(by_worker):
        if attempt.n <= _LOSSES or attempt.is_delivery:
            continue  # spares most attempts a query
        if attempt.unresolved:
            continue  # like an Unknown attempt, it may await attestation indefinitely
        if was_lost_twice([each for each in attempts_of(attempt.run_id) if each.n < attempt.n]):
            found.add(attempt.worker)
    return frozenset(found)


def has_run_out_of_attempts(run: Run, attempts: Sequence[Attempt]) -> bool:
    """Return whether an idempotent run has finished as Quiesced with no attempts left."""
    if run.state is not RunState.QUIESCED or not run.idempotent or run.cancelled:
        return False
    return not has_attempts_left(history_of(run, attempts))


def needs_isolation(attempts: Sequence[Attempt]) -> bool:
    """Return whether a task keeps dying with the worker process that calls it."""
    return was_lost_twice(attempts) and (attempts[-1].execution_id or "").startswith(_IN_PROCESS)
