"""What to do about an unconfirmed attempt, by engine. `fencepost unknown`, `show` and the console all use this table."""

from typing import Final, NamedTuple

COMMAND: Final = "command"
IN_PROCESS: Final = "in_process"


class RecoveryAdvice(NamedTuple):
    """The advice for one engine.

    Attributes:
        fate: sentences on what the loss of its worker means for the work.
        verification: what to do before an attestation, as the end of a sentence.
        restart_resolves: a restarted worker usually recovers the result.
    """

    fate: str
    verification: str
    restart_resolves: bool = True


_CONFIRM_EXIT: Final = "confirm that the worker's container has exited, or its process and everything that it started."
_BY_ENGINE: Final = {
    COMMAND: RecoveryAdvice(
        "A command or an isolated task outlives its worker.",
        "verify on the worker's host that the job has stopped.",
    ),
    IN_PROCESS: RecoveryAdvice(
        "An in-process task dies with its worker, and a restart does not resolve it. Its subprocesses can survive.",
        _CONFIRM_EXIT,
        restart_resolves=False,
    ),
    "task": RecoveryAdvice(
        'A task dies with its worker, unless it has isolation="process": then restart the worker, which reports on it.',
        _CONFIRM_EXIT,
        restart_resolves=False,
    ),
    "pod": RecoveryAdvice(
        "A pod does not stop with its worker, and another pod worker of its pool can adopt it.",
        "delete the pod so that it cannot start later, and verify on its node that the job has stopped.",
    ),
    "remote": RecoveryAdvice(
        "A remote job does not stop with its worker.",
        "verify with the service that received the job that it has stopped.",
    ),
}
_RESTORED_TASK: Final = RecoveryAdvice(
    "After a restore, any worker may be running the task.",
    "check that every worker is in contact or has exited, and that no process started by the task is left.",
    restart_resolves=False,
)


def advice_for(engine: str | None, *, is_restored: bool) -> RecoveryAdvice:
    """Return the advice for an `UnknownForm.engine` or, from an older voter, for its `kind`."""
    if is_restored and engine in {IN_PROCESS, "task"}:
        return _RESTORED_TASK
    return _BY_ENGINE.get(engine or COMMAND, _BY_ENGINE[COMMAND])
