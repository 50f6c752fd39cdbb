"""Checks that no attestation is accepted against a worker's report of a live job, unless it overrides it explicitly."""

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
    """Checks each accepted attestation or rerun against earlier worker reports.

    Attributes:
        vouched: attested attempts, each `OVERRIDDEN` or `UNCONTRADICTED`.
        retired: the (worker, incarnation) pairs attested as lost.
        hosts: the hosts attested as lost.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self._polled_s: dict[Key, float] = {}  # when a poll last showed an owner that the job was alive
        self._cleared_s: dict[Key, float] = {}  # when that evidence was last retracted or overridden
        self._last_poll: dict[
            str, tuple[str | None, float]
        ] = {}  # by worker: the incarnation, unless leaving, and when
        self.open_polls: list[tuple[str, str]] = []  # the worker and incarnation of each poll that an owner is holding
        self._reported: set[Key] = set()
        self._alive: set[Key] = set()  # according to the worker's last report
        self.vouched: dict[Key, str] = {}
        self.retired: set[tuple[str, str]] = set()
        self.hosts: set[str] = set()

    # ---- worker reports

    def polled(self, worker: str, poll: Row, at_s: float) -> None:
        """Record the live jobs in a poll that reached the owner at `at_s`."""
        self._last_poll[worker] = (None if poll["leaves"] else poll["incarnation"], at_s)
        for held in poll["held"]:
            key = (held["run_id"], held["attempt"])
            telling = held["observable"] or key not in self._reported  # else its worker only missed the answer
            if telling and self._work_state(key) == "alive" and at_s > self._cleared_s.get(key, 0.0):
                self._polled_s[key] = max(at_s, self._polled_s.get(key, 0.0))

    def reported(self, item: Row) -> None:
        """Update a job's reported liveness from an acknowledged report."""
        key = (item["run_id"], item["attempt"])
        if item.get("alive"):
            self._alive.add(key)
        if item["kind"] != "accept":
            self._reported.add(key)
        if item["kind"] != "accept" and not item.get("alive"):
            self._clear_liveness(key)

    # ---- attestations

    def check_operation(self, op: Row, result: Row) -> None:
        """For a newly accepted attestation or rerun, check invariant 12 and mark its attempts as attested."""
        if (
            op["type"] not in {"attest", "attest_incarnation", "attest_host", "rerun"}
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
            if op["type"] == "attest_host":
                self._check_host(op, keys)
            else:
                self.retired.add((op["worker"], op["incarnation"]))
        asked_s = self._world.checker.answers.requested_at_s(op["operation"]["key"])
        for key in keys:
            insists = op.get("despite") is not None
            found = promises.check_attestation(
                self._work_state(key), reported_alive=self._is_reported_alive(key, asked_s), insists=insists
            )
            self._world.checker.report_all(f"{op['type']} of {key}", found)
            if self.vouched.get(key) != OVERRIDDEN:
                self.vouched[key] = OVERRIDDEN if insists else UNCONTRADICTED
            self._clear_liveness(key)
            self._world.bank.attested(key[0])

    def _check_host(self, op: Row, keys: Iterable[Key]) -> None:
        """Check that a host's attestation covers only its work, and retires no incarnation that was just in contact."""
        checker = self._world.checker
        self.hosts.add(op["host"])
        asked_s = checker.answers.requested_at_s(op["operation"]["key"])
        lately_s = self._world.loop.now_s - self._world.timing.owner.contact_s
        for key in keys:
            row = checker.rows.attempts[key]
            checker.expect(row["host"] == op["host"], f"{key} ran on {row['host']}, and is attested with {op['host']}")
            incarnation, polled_s = self._last_poll.get(row["worker"], (None, 0.0))
            is_replaced = any(name == row["worker"] and other != incarnation for name, other in self.open_polls)
            in_contact = incarnation == row["incarnation"] and not is_replaced and lately_s < polled_s < asked_s
            checker.expect(not in_contact, f"{key} is attested with its host, whose worker polled at {polled_s}")
            self.retired.add((row["worker"], row["incarnation"]))

    def _clear_liveness(self, key: Key) -> None:
        """Discard the evidence that a job is alive, after a retraction or an attestation."""
        self._alive.discard(key)
        self._polled_s.pop(key, None)
        self._cleared_s[key] = self._world.loop.now_s

    def _is_reported_alive(self, key: Key, asked_s: float) -> bool:
        """Return whether a report, or a recent poll before `asked_s`, shows the job as alive."""
        lately_s = self._world.loop.now_s - self._world.timing.owner.contact_s
        return key in self._alive or lately_s < self._polled_s.get(key, 0.0) < asked_s

    def _work_state(self, key: Key) -> promises.Work:
        """Return "alive" if the job is really running, otherwise "none"."""
        work = self._world.work_of(key)
        return "alive" if work is not None and work.alive else "none"
