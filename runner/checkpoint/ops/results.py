"""What applying a command answers."""

from typing import Any, Literal

from msgspec import Struct

Kind = Literal[
    "done",  # a management or owner op took effect; `detail` says what
    "refused",  # it did not; `reason` says why, `detail["state"]` in which state the row is
    "claimed",
    "granted",  # `token`; `again` if this reservation had it already
    "denied",  # `reason`
    "permit_exists",
    "fenced",
    "recorded",
    "evidence",  # kept beside the row, changed no state
    "no_such_run",
]


class News(Struct, frozen=True, omit_defaults=True):
    """Something that happened, as it was when it did.

    Attributes:
        kind: a `schedule_spec.NewsKind`, or `test`.
        namespace: where it happened; "" for the cluster itself.
        of: the schedule, endpoint, pool or voter, by its name.
        at_ms: the command's now, milliseconds since the epoch, UTC.
        run_id: the run that it happened to; None where there is none.
        planned_ms: the instant of that run, or the first one that was missed.
        until_ms: the last one that was missed.
        count: how many were missed.
        reason: why, in snake_case.
        exit_code: of the command, None without one.
        http_status: of the endpoint's last answer.
        output: the end of what a command that failed wrote.
        is_over: of the cluster's own troubles: it is no more.
    """

    kind: str
    namespace: str
    of: str
    at_ms: int
    run_id: str | None = None
    planned_ms: int | None = None
    until_ms: int | None = None
    count: int = 1
    reason: str | None = None
    exit_code: int | None = None
    http_status: int | None = None
    output: str = ""
    is_over: bool = False

    @property
    def subject(self) -> str:
        """NAMESPACE/NAME of the schedule or endpoint, or the name of the pool or voter."""
        return f"{self.namespace}/{self.of}" if self.namespace else self.of


class OpResult(Struct, frozen=True, gc=False, omit_defaults=True):
    """The typed result of one op.

    Attributes:
        detail: what a management caller is told, JSON-able; also the stored reply of its operation key.
        again: this answer was given before (an idempotent repeat).
        changed: keys of the rows it changed (`run:ID`, `attempt:ID.N`, `schedule:ID`, `pool:NAME`, …), in order.
        news: what happened by it to schedules and endpoints, for the owner's log.
    """

    kind: Kind
    reason: str | None = None
    token: int | None = None
    again: bool = False
    detail: dict[str, Any] = {}
    changed: tuple[str, ...] = ()
    news: tuple[News, ...] = ()


class CommandResult(Struct, frozen=True, gc=False):
    """The result of a whole command.

    Attributes:
        verdict: `applied`; `stale` (the epoch differs) or `conflict` (the revision differs): nothing was applied.
        epoch: the checkpoint's epoch after the command.
        revision: its revision after the command.
        now_ms: the checkpoint's clamped now after the command.
        results: one per op if applied, else empty.
    """

    verdict: Literal["applied", "stale", "conflict"]
    epoch: int
    revision: int
    now_ms: int
    results: tuple[OpResult, ...] = ()


def result_of(applied: object) -> CommandResult:
    """Return what a proposal's `Applied.result` holds."""
    assert isinstance(applied, CommandResult), "the node applies commands of the checkpoint alone"
    return applied
