"""Who is heard at which work, and what people state against it: nobody's word counts against what an owner was told."""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from tests import promises

if TYPE_CHECKING:
    from tests.explore.simulate.world import World

Key = tuple[str, int]
OVERRIDDEN = "against what was heard"
UNCONTRADICTED = "where nobody who sees it was heard"
Row = dict[str, Any]


class AttestationChecker:
    """Judges every statement that is taken, by what workers had said before it was made.

    Attributes:
        vouched: attempts that a human answers for, and on what ground.
        retired: lives of workers that a human declared lost, as worker and incarnation.
    """

    def __init__(self, world: "World") -> None:
        self._world = world
        self._polled_s: dict[Key, float] = {}  # when an owner last had a poll with living work that is not reported yet
        self._cleared_s: dict[Key, float] = {}  # when what was heard of it last lost its weight
        self._reported: set[Key] = set()
        self._alive: set[Key] = set()  # the last report of its worker says so
        self.vouched: dict[Key, str] = {}
        self.retired: set[tuple[str, str]] = set()

    # ---- what workers say

    def polled(self, poll: Row, at_s: float) -> None:
        """An owner has taken a poll in, which reached it at an instant."""
        for held in poll["held"]:
            key = (held["run_id"], held["attempt"])
            telling = held["observable"] or key not in self._reported  # else its worker only missed the answer
            if telling and self._work_state(key) == "alive" and at_s > self._cleared_s.get(key, 0.0):
                self._polled_s[key] = max(at_s, self._polled_s.get(key, 0.0))

    def reported(self, item: Row) -> None:
        """A report of the worker that has the attempt was answered for good."""
        key = (item["run_id"], item["attempt"])
        if item.get("alive"):
            self._alive.add(key)
        if item["kind"] != "accept":
            self._reported.add(key)
        if item["kind"] != "accept" and not item.get("alive"):
            self._clear_liveness(key)

    # ---- what people say

    def check_operation(self, op: Row, result: Row) -> None:
        """An operation was applied: if it states that something is quiet, was that for nobody to contradict?"""
        if (
            op["type"] not in {"attest", "attest_incarnation", "rerun"}
            or result["kind"] != "done"
            or result.get("again")
        ):
            return
        if op["type"] == "attest":
            keys: Iterable[Key] = [(op["run_id"], op["attempt"])]
        elif op["type"] == "rerun":
            keys = [(op["run_id"], row["n"]) for row in self._world.checker.rows.attempts_of(op["run_id"])]
        else:
            keys = [(each["run_id"], each["attempt"]) for each in op["attempts"]]
            self.retired.add((op["worker"], op["incarnation"]))
        asked_s = self._world.checker.answers.requested_at_s(op["operation"]["key"])
        for key in keys:
            insists = op.get("despite") is not None
            found = promises.check_attestation(
                self._work_state(key), heard=self._is_reported_alive(key, asked_s), insists=insists
            )
            self._world.checker.report_all(f"{op['type']} of {key}", found)
            if self.vouched.get(key) != OVERRIDDEN:
                self.vouched[key] = OVERRIDDEN if insists else UNCONTRADICTED
            self._clear_liveness(key)

    def _clear_liveness(self, key: Key) -> None:
        """Whatever was heard before counts no more: its worker took it back, or a human overruled it."""
        self._alive.discard(key)
        self._polled_s.pop(key, None)
        self._cleared_s[key] = self._world.loop.now_s

    def _is_reported_alive(self, key: Key, asked_s: float) -> bool:
        """Whether somebody who asks now could be told that the work lives: its worker spoke before, and not long ago."""
        lately_s = self._world.loop.now_s - self._world.timing.owner.contact_s
        return key in self._alive or lately_s < self._polled_s.get(key, 0.0) < asked_s

    def _work_state(self, key: Key) -> promises.Work:
        work = self._world.work_of(key)
        return "alive" if work is not None and work.alive else "none"
