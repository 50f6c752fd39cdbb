"""What an owner keeps in memory during one epoch. Each takeover starts with an empty one, so nothing old is believed."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

import structlog

from fencepost.runner.checkpoint.ops import (
    AcceptClock,
    Apply,
    AttestIncarnationOp,
    AttestOp,
    CancelOp,
    ClaimOp,
    Delete,
    EndPause,
    ForgetOperations,
    Materialise,
    Op,
    PinZone,
    RevokeCredential,
    SetEnabled,
)
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables.claimable import Walk
from fencepost.runner.checkpoint.tables.deliverable import Place
from fencepost.runner.owner.op_queue import WORKERS_WORDS
from fencepost.runner.owner.quarantine import Quarantine
from fencepost.runner.owner.retention import RetentionScan
from fencepost.runner.owner.troubles import TroubleWatch
from fencepost.runner.owner.trusted_time import Reckoning, accepted
from fencepost.runner.planning.due_schedules import NextFireTime
from fencepost.runner.planning.next_fire_times import NextFireTimes
from fencepost.runner.workers.failure_detector import Watch
from fencepost.runner.workers.output_requests import OutputRequests
from fencepost.runner.workers.registry import AttemptKey, ServedTime, WorkerRegistry
from fencepost.worker.protocol.slots import Kind

WATCH_EVERY_S: Final = 0.2
WATCHED_A_SECOND: Final = 5_000
"""So many open attempts are looked at in a second at most, or thousands that only wait would keep the owner busy."""
FORGET_EVERY_S: Final = 3_600.0

_SCHEDULE: Final = "schedule:"  # how a result names a schedule's row that it changed

_log = structlog.get_logger("runner.loop")


# A voter that applies a command neither hears nor sends until it is done. If that takes longer than the others wait for
# their leader, they elect another one, and it gets the same command again: a command that is too large is never done.
LEAST_OPS: Final = 64
"""So many are always taken; a command of fewer says nothing about their pace, only how long a round takes."""
BEARABLE_S: Final = 0.1
"""What a command may take: less than a quarter of the shortest patience with a leader (`fencepost.cluster.ports.Timing.raft_min_s`)."""


class Overtaken(Exception):
    """Another owner's command came first. This owner's command changed nothing, and its epoch is over."""


@dataclass(slots=True, eq=False)
class OwnedEpoch:
    """The owner's memory, from its acquisition until it is overtaken or steps down.

    Attributes:
        epoch: what the acquisition committed.
        revision: of the last command of this owner; the next one expects it.
        now_ms: the checkpoint's now after that command.
        served: the owner's served time, from which silence and waiting are counted.
        retention: what of the past is to be forgotten, as far as known yet.
        fire_times: next planned instant of each enabled schedule, as far as known yet.
        quarantine: own operations that cannot be applied.
        most: how many operations of callers the next command may hold, and how many of the owner's own.
        cluster_version: as of the current turn.
        untold: runs of which this owner has not heard yet whether they go on; kept for its first seconds.
        walks: where the next looks at what is claimable go on.
        sent_after: likewise for deliveries.
        troubles: what is wrong with the cluster itself, and since when.
        last_claims: by namespace, how many claims there had been when it got its last one.
        watch_at_mono_s: when deadlines are next looked at, on this voter's monotonic clock.
        forget_at_s: served time at which old operation keys are next dropped.
        winding_down: this voter is stopping: nothing more is begun, what runs is observed.
        waited_for: while it winds down: attempts that were open in the newest view and may still end; None before it.
        moves: leadership is to go to another voter: the workers fell silent, perhaps only to this one.
        ended: nothing more is proposed under this epoch.
    """

    epoch: int
    revision: int
    now_ms: int
    served: ServedTime
    retention: RetentionScan
    workers: WorkerRegistry = field(default_factory=WorkerRegistry)
    outputs: OutputRequests = field(default_factory=OutputRequests)
    watches: dict[AttemptKey, Watch] = field(default_factory=dict)
    fire_times: NextFireTimes = field(default_factory=NextFireTimes)
    reckoning: Reckoning | None = None
    quarantine: Quarantine = field(default_factory=Quarantine)
    most: int = LEAST_OPS
    cluster_version: int = 1
    untold: set[str] = field(default_factory=set)
    walks: Mapping[Kind, Walk] = field(default_factory=dict)
    sent_after: Place | None = None
    troubles: TroubleWatch = field(default_factory=TroubleWatch)
    last_claims: dict[str, int] = field(default_factory=dict)
    watch_at_mono_s: float = 0.0
    forget_at_s: float = 60.0
    winding_down: bool = False
    waited_for: int | None = None
    moves: bool = False
    ended: bool = False

    @property
    def may_forget(self) -> bool:
        """Whether anything is old enough to be forgotten: while the clocks are not believed, nothing is."""
        return self.reckoning is not None and not self.reckoning.stepped and not self.winding_down

    @property
    def retention_after(self) -> str | None:
        """After which schedule this turn looks for what may be forgotten; None for no look."""
        return self.retention.wanted(self.served.served_s) if self.may_forget else None

    def next_turn_in_s(self, *, could_commit: bool) -> float | None:
        """Return in how many seconds the next instant is planned, or there is more to forget; None for no telling.

        An instant already reached and still there waits for a pulse, and so does forgetting that cannot be committed.
        """
        waits_s = [self.retention.wait_s(self.served.served_s) if self.may_forget and could_commit else None]
        next_look_ms = self.fire_times.next_look_ms
        if self.reckoning is not None and not self.reckoning.stepped and next_look_ms is not None:
            ahead_ms = next_look_ms - self.reckoning.now_ms
            waits_s.append(ahead_ms / 1000 if ahead_ms > 0 else None)
        return min((wait_s for wait_s in waits_s if wait_s is not None), default=None)

    def watches_now(self, mono_s: float, *, drained: bool) -> bool:
        """Tell whether this turn looks at deadlines: they are of seconds, so some looks a second will do.

        Args:
            mono_s: this voter's monotonic clock.
            drained: no caller waits, so that silence may be held against a worker; if not, the next turn looks too.
        """
        due = mono_s >= self.watch_at_mono_s
        if due and drained:
            self.watch_at_mono_s = mono_s + max(WATCH_EVERY_S, len(self.watches) / WATCHED_A_SECOND)
        return due

    def committed(self, op: Op, answer: OpResult, fire_times: Mapping[str, NextFireTime]) -> None:
        """Let a committed operation take effect on what is held in memory.

        Args:
            op: the operation.
            answer: its result.
            fire_times: when each schedule that was planned in the same command fires next.
        """
        if answer.detail.get("cancelled"):  # by overlap: a worker has something to stop
            self.workers.wake_all()
        if type(op) in WORKERS_WORDS:
            return
        self.retention.committed(op, answer, self.served.served_s)
        match op:
            case ClaimOp():
                self.workers.wake(op.worker)
            case RevokeCredential() if answer.kind == "done":
                self.workers.bar(op.name)
            case CancelOp() | AttestOp() | AttestIncarnationOp():
                self.workers.wake_all()
            case Materialise() if answer.kind == "done" and op.schedule_id in fire_times:
                self.fire_times.reach(op.schedule_id, fire_times[op.schedule_id])
            case Apply() | SetEnabled() | Delete() | Materialise() | PinZone() | EndPause():
                changed = (key for key in answer.changed if key.startswith(_SCHEDULE))
                self.fire_times.forget(key.removeprefix(_SCHEDULE) for key in changed)
            case AcceptClock() if not answer.again and self.reckoning is not None:
                self.reckoning = accepted(self.reckoning)
                _log.warning("clock accepted", by=op.operation.principal, median_ms=self.reckoning.median_ms)
            case ForgetOperations():
                self.forget_at_s = self.served.served_s + FORGET_EVERY_S
            case _:
                pass

    def claimed(self, namespaces: Iterable[str]) -> None:
        """Record which namespaces had their turn, in order."""
        for namespace in namespaces:
            self.last_claims[namespace] = max(self.last_claims.values(), default=0) + 1

    def end(self) -> None:
        """Stop proposing under this epoch, and wake the held polls: another voter answers them from now on."""
        self.ended = True
        self.workers.wake_all()


def next_batch_size(most: int, held: int, took_s: float) -> int:
    """Return how many the next command may hold.

    Args:
        most: how many the last one might hold.
        held: how many operations it held in all.
        took_s: how long it took to propose it, until its results were there.
    """
    if held < LEAST_OPS:
        return most
    return max(LEAST_OPS, round(held * BEARABLE_S / max(took_s, 0.001)))
