"""Attempts in every state and a valid command of every kind, for exhaustive transition tests."""

from typing import Any

from msgspec.structs import replace

from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.states import attempt_commands as words
from fencepost.runner.checkpoint.states.attempt import step
from fencepost.worker.protocol import Accept, Binding, CannotTell, ConfirmStopped, Finish, Forfeit, HandOver, Quiet

BINDING = Binding(
    cluster_id="c",
    generation=1,
    namespace="demo",
    schedule_id="s",
    occurrence="1970-01-01T00:00:01Z",
    run_id="r",
    attempt=1,
    owner="node1",
    epoch=1,
    worker="w1",
    incarnation="a",
    ledger="disk",
    digest="d",
    authority="default",
)
WORKER_FIELDS = {"worker": "w1", "incarnation": "a", "ledger": "disk"}
REPORT_FIELDS: dict[str, Any] = {"run_id": "r", "attempt": 1, "incarnation": "a", "ledger": "disk"}
NOW_MS = 1_000
TIMEOUT_MS = 2_000
DELIVERY_DEADLINE_MS = NOW_MS + 60_000 + TIMEOUT_MS
"""The deadline of a delivery attempt admitted at `NOW_MS`."""
EXPIRED_MS = NOW_MS + 60_001
"""The time at which a permit granted at `NOW_MS` has expired."""


def claim(n: int = 1, **changes: Any) -> words.Claim:
    """Build the command that claims attempt `n` of run `r` for worker `w1`."""
    values = {
        "run_id": "r",
        "n": n,
        **WORKER_FIELDS,
        "owner": "node1",
        "epoch": 1,
        "generation": 1,
        "pool": "default",
        "digest": "d",
    }
    return words.Claim(
        **{**values, "authorities": frozenset({"default"}), "namespace": "demo", "namespaces": None, **changes}
    )


def admit(**changes: Any) -> words.Admit:
    """Build a permit request whose binding matches the stored one."""
    return words.Admit(**{"requested": BINDING, "stored": BINDING, "reservation": "x1", "token": 7, **changes})


def facts(worker: str | None = "w1", **changes: Any) -> words.Facts:
    """Return the context of a transition, by default one reported by the attempt's own worker."""
    return words.Facts(worker=worker, **changes)


def accept(**changes: Any) -> Accept:
    """Build the report that the job has started."""
    return Accept(**{**REPORT_FIELDS, "execution_id": "e1", "started_ms": 10, **changes})


def finish(*, succeeded: bool = True, **changes: Any) -> Finish:
    """Build the report of an exit with code 0, or 1 unless `succeeded`."""
    result = {"succeeded": succeeded, "reason": None if succeeded else "exit", "exit_code": 0 if succeeded else 1}
    return Finish(**{**REPORT_FIELDS, **result, "ended_ms": 20, **changes})


def stopped(*, consumed: bool = True, **changes: Any) -> ConfirmStopped:
    """Build the report that confirms a stop."""
    return ConfirmStopped(**{**REPORT_FIELDS, "consumed": consumed, "exit_code": None, "ended_ms": 30, **changes})


def forfeit(**changes: Any) -> Forfeit:
    """Build the report that the permit was not consumed."""
    return Forfeit(**{**REPORT_FIELDS, **changes})


def hand_over(**changes: Any) -> HandOver:
    """Build the report that the worker is exiting and leaving the job running."""
    return HandOver(**{**REPORT_FIELDS, "by": "i1", **changes})


def quiet(**changes: Any) -> Quiet:
    """Build the report that the host has proved that the job is no longer running."""
    return Quiet(**{**REPORT_FIELDS, **changes})


def cannot_tell(**changes: Any) -> CannotTell:
    """Build the report that the worker cannot determine the outcome."""
    return CannotTell(**{**REPORT_FIELDS, **changes})


def attest(row_revision: int = 0, **changes: Any) -> words.Attest:
    """Build an attestation that the job has stopped."""
    fields = {"attester": "Rita", "statement": "gone", "evidence": "ticket 7", "row_revision": row_revision}
    return words.Attest(**{**fields, **changes})


RESTORE = words.Restore(run_id="r", n=1, pool="default", digest="d", generation=2)


def now_for(command: words.Command) -> int:
    """Return a valid time for a command; an attestation must follow the permit's expiry."""
    return EXPIRED_MS if isinstance(command, words.Attest) else NOW_MS


def attempt_after(*commands: words.Command, n: int = 1, **claimed: Any) -> Attempt:
    """Return a new, claimed attempt after applying `commands`, asserting that each takes effect."""
    attempt: Attempt | None = None
    for command in (claim(n, **claimed), *commands):
        attempt, decision = step(attempt, command, facts(next_n=n), now_ms=now_for(command))
        assert isinstance(decision, words.Moved | words.Granted), (command, decision)
    assert attempt is not None
    return attempt


def delivery_after(*commands: words.Command, n: int = 1, now_ms: int = NOW_MS) -> Attempt:
    """Return an admitted delivery attempt after applying `commands` at `now_ms`."""
    attempt = attempt_after(admit(), n=n, timeout_ms=TIMEOUT_MS)
    for command in commands:
        moved, decision = step(attempt, command, facts(awaited=True), now_ms=now_ms)
        assert moved is not None, command
        assert isinstance(decision, words.Moved), (command, decision)
        attempt = moved
    return attempt


def delivery_attempt(state: AttemptState, n: int = 1) -> Attempt:
    """Return a delivery attempt in `state`."""
    return replace(in_state(state, n), timeout_ms=TIMEOUT_MS)


def in_state(state: AttemptState, n: int = 1) -> Attempt:
    """Return an attempt that reached `state` through real transitions."""
    paths: dict[AttemptState, tuple[words.Command, ...]] = {
        AttemptState.CLAIMED: (),
        AttemptState.ADMITTED: (admit(),),
        AttemptState.ACCEPTED: (admit(), accept()),
        AttemptState.CANCELLING: (admit(), words.Cancel()),
        AttemptState.UNKNOWN: (admit(), words.Lose("worker_out_of_contact")),
        AttemptState.SUCCEEDED: (admit(), finish()),
        AttemptState.FAILED: (admit(), finish(succeeded=False)),
        AttemptState.CANCELLED: (admit(), words.Cancel(), stopped()),
        AttemptState.NOT_LAUNCHED: (words.Fence(why="claim_deadline", worker=None),),
        AttemptState.QUIESCED: (admit(), words.Lose("worker_out_of_contact"), attest()),
    }
    return attempt_after(*paths[state], n=n)


def unresolved() -> Attempt:
    """Return a Cancelling attempt whose stop was not confirmed by the deadline."""
    return attempt_after(admit(), words.Cancel(), words.Lose("stop_deadline"))
