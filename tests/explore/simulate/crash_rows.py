"""Counts and checks the cases of the crash table (docs/reference/run-states.md, Crash outcomes)."""

from collections import Counter
from typing import TYPE_CHECKING, Any, Final

from fencepost.cluster.http.listener import Reply
from fencepost.worker.ledger.row import LedgerRow
from tests.explore.simulate.rows import Key, Row

if TYPE_CHECKING:
    from tests.explore.simulate.voter import Voter
    from tests.explore.simulate.worker_process import WorkerProcess
    from tests.explore.simulate.world import World

DUE: Final = "before commit 1: the next owner materialises what was due"
CLAIM_LOST: Final = "claim reply lost: the next poll lists it again"
NEVER_ASKED: Final = "after claim, worker dies before asking: NotLaunched, then the next attempt"
PERMIT_LOST: Final = "permit reply lost, worker alive: the same permit"
NOT_CONSUMED_DEAD: Final = "permit committed, worker restarts before consuming: Unknown"
FORFEITED: Final = "not consumed in time or when draining, same incarnation: Failed(not_consumed)"
IN_SUBMIT: Final = "after consume, before or during submit: Unknown"
NO_RECEIPT: Final = "submit accepted, receipt not persisted: Unknown"
OBSERVED_AGAIN: Final = "accepted, worker restarts, engine is addressable: the real result"
ENGINE_DIED: Final = "accepted, worker restarts, engine died with it: Unknown"
RAN_ON: Final = "accepted, worker restarts, what it ran is out of sight: Unknown"
DISK_LOST: Final = "worker's disk lost: Unknown"
TWO_HOSTS: Final = "two hosts under one worker name: the second is refused"
FINISH_LOST: Final = "finish report lost: repeated until answered"
OWNER_CHANGED: Final = "owner changes: permits ordered before stay valid"
OLD_OWNER: Final = "owner changes: the old owner's proposals change nothing"
QUORUM_LOST: Final = "quorum lost: outcome unknown, never not launched"
HANDED_OVER: Final = "runner stopping, another voter healthy: leadership moves at once"
NO_SUCCESSOR: Final = "runner stopping, no successor: it ends within its deadline"

ROWS: Final = (
    *(DUE, CLAIM_LOST, NEVER_ASKED, PERMIT_LOST, NOT_CONSUMED_DEAD, FORFEITED, IN_SUBMIT, NO_RECEIPT),
    *(OBSERVED_AGAIN, ENGINE_DIED, RAN_ON, DISK_LOST, TWO_HOSTS, FINISH_LOST, OWNER_CHANGED, OLD_OWNER),
    *(QUORUM_LOST, HANDED_OVER, NO_SUCCESSOR),
)
PERMITTED_AND_LOST: Final = frozenset({"Unknown", "Cancelling", "Quiesced"})
HAND_OVER_S: Final = 2.5


class CrashTableChecker:
    """Recognizes crash table rows from events, counts them in `hits` and checks their outcomes."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.hits: Counter[str] = Counter()
        self._acquired_ms = 0
        self._carried: dict[int, tuple[Reply, str, list[Key]]] = {}  # each reply's content, by id()
        self._lost_claims: set[Key] = set()
        self._lost_grants: set[Key] = set()
        self._lost_finishes: set[Key] = set()
        self._asked: set[Key] = set()
        self._never_asked: set[str] = set()
        self.at_death: dict[Key, str] = {}  # each attempt's ledger state when its worker died
        self._offered_at_death: dict[tuple[Key, str], str] = {}
        self.dead: set[str] = set()  # incarnations
        self.wiped: set[str] = set()  # ledgers
        self._stopping: dict[str, float] = {}

    def _hit(self, row: str) -> None:
        """Count a crash table row and log it in the transcript."""
        self.hits[row] += 1
        self._world.note(f"crash row: {row}")

    # ---- processes

    def worker_died(self, process: WorkerProcess, rows: dict[Key, LedgerRow]) -> None:
        """Record a dead incarnation and the states of its open ledger rows."""
        self.dead.add(process.worker.incarnation)
        for key, row in rows.items():
            if row.offered:  # another process may get this attempt
                self._offered_at_death[key, row.binding.incarnation] = row.state.value
            else:
                self.at_death[key] = row.state.value

    def stopping(self, voter: Voter, *, healthy: bool) -> None:
        """Start timing a handover if the owner is stopping and is `healthy`: the other voters form a quorum."""
        if voter.runner.is_owner and healthy:
            self._stopping[voter.name] = self._world.loop.now_s

    def stopped(self, *, healthy: bool) -> None:
        """Count `NO_SUCCESSOR` if a runner stopped without a quorum of other voters."""
        if not healthy:
            self._hit(NO_SUCCESSOR)

    def restored(self) -> None:
        """Discard pending expectations after a restore."""
        self._never_asked.clear()
        self._stopping.clear()

    # ---- messages

    def polled(self, form: dict[str, Any], reply: Reply) -> None:
        """Remember the claims in a poll reply, in case it is lost."""
        keys = [(claim["binding"]["run_id"], claim["binding"]["attempt"]) for claim in form["claims"]]
        if keys:
            self._carried[id(reply)] = (reply, "claims", keys)

    def on_permit_answered(self, key: Key, reservation: str, answer: dict[str, Any], reply: Reply) -> None:
        """Record a permit request, count recovery from a lost claim, and remember a grant in case it is lost."""
        del reservation
        self._asked.add(key)
        if key in self._lost_claims:
            self._lost_claims.discard(key)
            self._hit(CLAIM_LOST)
        if answer["kind"] == "granted":
            self._carried[id(reply)] = (reply, "grants", [key])

    def reported(self, item: dict[str, Any], answer: dict[str, Any], reply: Reply) -> None:
        """Remember the acknowledgement of a final report, and count recovery from a lost one."""
        key = (item["run_id"], item["attempt"])
        if item["kind"] in {"finish", "confirm_stopped"} and answer["kind"] in {"recorded", "evidence"}:
            if key in self._lost_finishes:
                self._lost_finishes.discard(key)
                self._hit(FINISH_LOST)
            self._carried[id(reply)] = (reply, "finishes", [key])

    def matters(self, reply: Reply) -> bool:
        """Return whether a reply carries a claim, a permit or the acknowledgement of a final report."""
        return id(reply) in self._carried

    def reply_lost(self, reply: Reply) -> None:
        """Mark the claims, permits or acknowledgements in a reply as lost."""
        _, what, keys = self._carried.pop(id(reply), (None, "", []))
        lost = {"claims": self._lost_claims, "grants": self._lost_grants, "finishes": self._lost_finishes}
        for key in keys:
            if what != "claims" or key not in self._asked:
                lost[what].add(key)

    def refused_incarnation(self) -> None:
        """Count the rejection of a second process with the same worker name."""
        self._hit(TWO_HOSTS)

    def uncertain(self) -> None:
        """Count a response with an unknown outcome."""
        self._hit(QUORUM_LOST)

    def submitted(self, key: Key) -> None:
        """Count a submission that follows a lost permit reply or an owner change."""
        if key in self._lost_grants:
            self._lost_grants.discard(key)
            self._hit(PERMIT_LOST)
        if self._world.checker.rows.head["epoch"] > self._world.checker.rows.attempts.get(key, {"epoch": 0})["epoch"]:
            self._hit(OWNER_CHANGED)

    # ---- applied commands

    def command(self, command: dict[str, Any], result: dict[str, Any], head: Row) -> None:
        """Count the failover cases that an applied command shows. `head` is the head row before it."""
        if result["verdict"] != "applied":
            return
        for op in command["ops"]:
            if op["type"] == "acquire":
                self._acquired_ms = command["now_ms"]
                if any(voter.runner.is_owner for name, voter in self._world.live_voters.items() if name != op["owner"]):
                    self._hit(OLD_OWNER)
                for name, at_s in list(self._stopping.items()):
                    del self._stopping[name]
                    if name != op["owner"] and self._world.loop.now_s - at_s <= HAND_OVER_S:
                        self._hit(HANDED_OVER)
            elif op["type"] == "materialise" and head["epoch"] > 1:
                due = [*op["due"], *(missed["first_ms"] for missed in op["missed"])]
                if due and min(due) <= self._acquired_ms:
                    self._hit(DUE)

    def attempt_moved(self, key: Key, before: Row | None, row: Row) -> None:
        """Count the case that an attempt's new state shows, and check that state if its worker died."""
        state, permitted = row["state"], row["token"] is not None
        if state == "NotLaunched" and key not in self._asked and row["incarnation"] in self.dead:
            self._never_asked.add(key[0])
        if state == "Claimed" and key[0] in self._never_asked:
            self._never_asked.discard(key[0])
            self._hit(NEVER_ASKED)
        if state == "Failed" and row["reason"] == "not_consumed":
            self._hit(FORFEITED)
        phase = self.at_death.get(key) or self._offered_at_death.get((key, row["incarnation"]))
        if phase is None or not permitted or before is None or row["timeout_ms"] is not None:
            return  # a delivery attempt dies with its worker and is retried
        work = self._world.work_of(key)
        addressable = row["kind"] == "pod" or (work is not None and work.behaviour.addressable)
        if phase == "reserved" or (phase == "consumed" and not addressable):
            # Its permit request was in flight, or its host rebooted.
            fits = state in PERMITTED_AND_LOST or state == "Admitted" or row["reason"] == "proved_quiet"
            fits = fits or (row["kind"], row["reason"]) == ("pod", "not_started")  # no UID and no pod prove that
            self._world.checker.expect(fits, f"{key} was {phase} when its worker died, and is {state} {row['reason']}")
        if phase in {"consumed", "accepted"} and state in {"Succeeded", "Failed"}:
            self._world.checker.expect(addressable, f"{key} is {state}, nobody saw the end of what a dead worker ran")
            self._hit(OBSERVED_AGAIN)
        if state == "Unknown" and before["state"] != "Unknown":
            self._count_unknown(key, phase, row)

    def _count_unknown(self, key: Key, phase: str, row: Row) -> None:
        """Count the case that made an attempt Unknown, given its ledger state when the worker died."""
        work = self._world.work_of(key)
        if row["ledger"] in self.wiped:
            self._hit(DISK_LOST)
        elif phase == "reserved":
            self._hit(NOT_CONSUMED_DEAD)
        elif phase == "consumed":
            self._hit(IN_SUBMIT if work is None else NO_RECEIPT)
        elif phase == "accepted" and work is not None:
            self._hit(ENGINE_DIED if not work.alive and work.exit_code is None else RAN_ON)

    def run_moved(self, run_id: str, before: Row | None, row: Row) -> None:
        """Do nothing: no crash table row depends on a run's transition."""

    def check_final_state(self) -> None:
        """Check that no run is stuck after its worker died between claim and permit request."""
        for run_id in self._never_asked:
            state = self._world.checker.rows.runs[run_id]["state"]
            ended = state in {"Cancelled", "Skipped", "Failed", "Quiesced", "Pending"}
            ended = ended or run_id in self._world.checker.causes.reruns  # a rerun keeps the result of its last launch
            self._world.checker.expect(ended, f"{run_id} is {state} without a next attempt after one never launched")
