"""The results of applying commands and operations."""

from typing import Any, Literal

from msgspec import Struct

Kind = Literal[
    "done",  # took effect; see `detail`
    "refused",  # see `reason`, and `detail["state"]` for the row's state
    "claimed",
    "granted",  # `token`; `again` if this reservation had it already
    "denied",  # `reason`
    "permit_exists",
    "fenced",
    "recorded",
    "evidence",  # stored as evidence, without a state change
    "no_such_run",
    "partial",  # a step of a change that is too large for one command; it must be submitted again
]


class ConditionDetail(Struct, frozen=True, omit_defaults=True):
    """A condition's severity, its cause and next step as text, its console page, and its `Ending` once it is over.

    Attributes:
        names: in an ending, those of the alert's page.
        worker_pod: the only field that is stored for an Unknown run; as in `Attempt`.
    """

    severity: str
    text: str
    link: str | None = None
    ending: str | None = None
    names: str | None = None
    worker_pod: str | None = None


class NotificationEvent(Struct, frozen=True, omit_defaults=True):
    """An event that notification rules can subscribe to.

    It must not get a 16th field: msgspec would then encode every event with a longer header, which changes its hash.

    Attributes:
        kind: an `EventType`, or `test`.
        namespace: where it happened; "" for the cluster itself.
        of: the schedule, endpoint, pool or voter, by its name.
        at_ms: the command's time.
        planned_ms: the run's scheduled time, or the first missed one.
        until_ms: the last one that was missed.
        count: how many were missed.
        reason: why, in snake_case.
        exit_code: of the command, None without one.
        http_status: of the endpoint's last response.
        output: the tail of a failed job's output.
        is_over: a cluster problem has ended.
        detail: set when a condition begins and, from cluster version 5, when it ends. Also for an Unknown run in a pod.
        host: where the work of an Unknown run was running, if that is recorded.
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
    detail: ConditionDetail | None = None
    host: str | None = None

    @property
    def subject(self) -> str:
        """NAMESPACE/NAME of the schedule or endpoint, or the name of the pool or voter."""
        return f"{self.namespace}/{self.of}" if self.namespace else self.of


class OpResult(Struct, frozen=True, gc=False, omit_defaults=True):
    """The typed result of one op.

    Attributes:
        detail: JSON-compatible response fields, also stored under the idempotency key.
        again: the operation was a repetition.
        changed: keys of the rows it changed (`run:ID`, `attempt:ID.N`, `schedule:ID`, `pool:NAME`, …), in order.
        news: the events that it caused, for the owner's log.
        caller: in a stored result, from cluster version 10, the name of the credential that made the request.
    """

    kind: Kind
    reason: str | None = None
    token: int | None = None
    again: bool = False
    detail: dict[str, Any] = {}
    changed: tuple[str, ...] = ()
    news: tuple[NotificationEvent, ...] = ()
    caller: str | None = None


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
    """Narrow a proposal's `Applied.result` to its type."""
    assert isinstance(applied, CommandResult), "the node applies commands of the checkpoint alone"
    return applied
