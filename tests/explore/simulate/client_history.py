"""Client histories and sequential models for the Wing and Gong linearizability checker.

There are two models. Workers request an attempt's permit or its fence, and the owner may fence it at any time. Commands
change a run in order, and each cancel, trigger or linearizable read must match one of its states between call and
response.
"""

from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from tests import promises
from tests.explore.linearizability.history import Done, NotDone, Operation, Unknown

if TYPE_CHECKING:
    from tests.explore.simulate.world import World

Key = tuple[str, int]


@dataclass(frozen=True, slots=True)
class RequestPermit:
    """A request for the permit under a reservation."""

    reservation: str


@dataclass(frozen=True, slots=True)
class Fence:
    """A request that no permit ever be granted."""


@dataclass(frozen=True, slots=True)
class Seen:
    """An observation that the "permit" or the "fence" exists."""

    what: str


class PermitModel:
    """The sequential model of an attempt: the first permit request or fence wins."""

    initial = None

    def step(self, state: Hashable, call: RequestPermit | Fence | Seen) -> tuple[Hashable, object]:
        match call:
            case RequestPermit(reservation):
                after = state or ("permit", reservation)
                return after, "granted" if after == ("permit", reservation) else "denied"
            case Fence():
                after = state or ("fence", "")
                return after, "fenced" if after == ("fence", "") else "permit_exists"
            case Seen(what):
                return state, state is not None and state[0] == what

    def observes(self, call: object, result: object) -> bool:
        return isinstance(call, Seen) or result in {"denied", "permit_exists"}


@dataclass(frozen=True, slots=True)
class RunSnapshot:
    """A run as commands left it: its state, whether a cancel is committed, the newest revision of its attempts."""

    state: str
    cancelled: bool
    revision: int


@dataclass(frozen=True, slots=True)
class Advance:
    """A command changed the run."""

    before: RunSnapshot | None
    after: RunSnapshot


@dataclass(frozen=True, slots=True)
class Observation:
    """A client's observation of a run. Fields that are None were not observed."""

    state: str | None = None
    cancelled: bool | None = None
    revision: int | None = None


class RunModel:
    """The sequential model of a run: every change and observation must match the current snapshot."""

    initial = None

    def step(self, state: RunSnapshot | None, call: Advance | Observation) -> tuple[RunSnapshot | None, object]:
        if isinstance(call, Advance):
            return (call.after, True) if state == call.before else (state, False)
        if state is None:
            return state, False
        fits = call.state in {None, state.state} and call.revision in {None, state.revision}
        return state, fits and call.cancelled in {None, state.cancelled}

    def observes(self, call: object, result: object) -> bool:
        return isinstance(call, Observation) or result is False


@dataclass
class Pending:
    """A recorded call, whose outcome is unknown until it is answered."""

    key: Hashable
    call: Hashable
    called: float
    outcome: Done | NotDone | Unknown = field(default_factory=Unknown)

    def done(self, call: Hashable, result: Hashable, at: float) -> None:
        """Record the result and replace the call, so that a refused request can count as an observation."""
        self.call, self.outcome = call, Done(result, at)

    def mark_not_done(self) -> None:
        """Record that the call had no effect."""
        self.outcome = NotDone()


class ClientHistory:
    """The histories of one scenario."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._permits: list[Pending] = []
        self._observations: list[Pending] = []
        self._advances: dict[str, list[Pending]] = {}
        self._snapshots: dict[str, RunSnapshot] = {}
        self._applied_s = 0.0

    # ---- attempts

    def record_requests(self, items: list[dict[str, Any]]) -> list[Pending]:
        """Record a batch of permit or fence requests, and return their pending calls."""
        now_s = self._world.loop.now_s
        sent = [
            Pending(
                (item["binding"]["run_id"], item["binding"]["attempt"]),
                RequestPermit(item["reservation"]) if "reservation" in item else Fence(),
                now_s,
            )
            for item in items
        ]
        self._permits += sent
        return sent

    def record_answers(self, sent: list[Pending], answers: list[dict[str, Any]]) -> None:
        """Complete the pending calls with the owner's answers."""
        now_s = self._world.loop.now_s
        for pending, answer in zip(sent, answers, strict=True):
            match answer["kind"], answer.get("reason"):
                case ("granted" | "fenced") as kind, _:
                    pending.done(pending.call, kind, now_s)
                case ("permit_exists", _) | ("denied", "already_permitted"):
                    if self._is_permit_uncertain(pending.key):
                        pending.mark_not_done()
                    else:
                        pending.done(Seen("permit"), result=True, at=now_s)
                case "denied", "fenced":
                    pending.done(Seen("fence"), result=True, at=now_s)
                case _:
                    pending.mark_not_done()

    def _is_permit_uncertain(self, key: Hashable) -> bool:
        """Return whether a restore left it unknown if the attempt had a permit, so that a refusal proves nothing."""
        row = self._world.checker.rows.attempts.get(key)
        if row is None:
            return True  # the answer came from a voter that is lost by now
        return row["token"] is None and (row["reason"] == "restored" or row["timeout_ms"] is not None)

    # ---- runs

    def record_changes(self, run_ids: set[str]) -> None:
        """Record an `Advance` for each of these runs that the latest command changed."""
        rows, now_s = self._world.checker.rows, self._world.loop.now_s
        for run_id in sorted(run_ids & rows.runs.keys()):
            run = rows.runs[run_id]
            revision = max((each["revision"] for each in rows.attempts_of(run_id)), default=0)
            after = RunSnapshot(run["state"], bool(run["cancelled"]), revision)
            before = self._snapshots.get(run_id)
            if after != before:
                pending = Pending(run_id, Advance(before, after), self._applied_s, Done(result=True, answered=now_s))
                self._advances.setdefault(run_id, []).append(pending)
                self._snapshots[run_id] = after
        self._applied_s = now_s

    def record_observation(self, run_id: str, called_s: float, observation: Observation) -> None:
        """Record an observation of a run by a call that started at `called_s` and returns now."""
        self._observations.append(
            Pending(run_id, observation, called_s, Done(result=True, answered=self._world.loop.now_s))
        )

    # ---- the end

    def violations(self) -> list[str]:
        """Return the linearizability violations of the permit and run histories."""
        asked = [_operation(each) for each in self._permits]
        unasked = [Operation(key, Fence(), 0.0, Unknown()) for key in {each.key for each in asked}]
        named = {str(each.key) for each in self._observations}
        runs = [_operation(each) for run_id in named for each in self._advances.get(run_id, ())]
        permits = promises.check_linearizable([*asked, *unasked], PermitModel())
        return permits + promises.check_linearizable(
            [*runs, *(_operation(each) for each in self._observations)], RunModel()
        )

    def count(self) -> int:
        """Return the number of recorded client operations."""
        return len(self._permits) + len(self._observations)


def _operation(pending: Pending) -> Operation:
    return Operation(pending.key, pending.call, pending.called, pending.outcome)
