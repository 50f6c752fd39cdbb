"""The management API on the real state machine without Raft, and request helpers."""

from typing import Any

from fencepost.cluster.http.listener import Reply
from fencepost.runner.checkpoint.apply.runs.admission import binding_of
from fencepost.runner.checkpoint.ops import LOWEST_RUNNING_VERSION, Acquire, Command, Op, encode
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ClaimOp
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.owner.cutover_edits import with_current_cutovers
from fencepost.runner.owner.edits import edited_schedules
from fencepost.runner.owner.moved_edits import concerns_shift, with_replanning
from fencepost.runner.owner.op_queue import checked_size
from fencepost.runner.owner.proposer import version_error
from tests.support.management import CLUSTER, FakeOwner, Voter, cluster, decoded

TICK: dict[str, Any] = {"namespace": "demo", "name": "tick", "every_s": 60, "command": {"argv": ["true"]}}
NAME = {"namespace": "demo", "name": "tick"}


class LiveOwner(FakeOwner):
    """An owner that applies each operation directly to the checkpoint.

    Attributes:
        old_rules: a cluster version by whose rules it applies them instead, to store rows as an old release did.
    """

    old_rules: int | None = None

    @property
    def version(self) -> int:
        return self.voter.node.cluster_version

    @version.setter
    def version(self, version: int) -> None:
        assert version >= LOWEST_RUNNING_VERSION, "no owner runs at this version: set `old_rules`"
        self.voter.node.cluster_version = version

    def live(self, voter: Voter) -> None:
        """Attach to a voter, reset its head and pools to a new cluster's, and acquire ownership as node1."""
        self.voter, self.machine = voter, voter.machine
        for table in ("head", "pools"):
            voter.db.execute(f"DELETE FROM {table}")
        voter.db.execute("INSERT INTO head VALUES (1, ?, 1, 0, NULL, 0, 0, 0, 0, NULL, 0, NULL)", (CLUSTER,))
        voter.db.execute("INSERT INTO pools (name, capacity, revision) VALUES ('default', 64, 0)")
        self.commit(Acquire("node1"))

    def commit(self, op: Op) -> OpResult:
        """Apply and commit one operation at the voter's current time, and return its result."""
        head = queries.head(self.voter.db)
        version = self.old_rules or self.version
        command = Command(version, head.epoch, head.revision, self.voter.clock.now_ms, "node1", (op,))
        result = self.machine.apply(self.voter.db, encode(command))
        self.machine.flush(self.voter.db)
        self.machine.committed()
        assert result.verdict == "applied"
        return result.results[0]

    async def submit(self, op: Op) -> OpResult:
        checked_size(op)
        if (error := version_error(op, self.version)) is not None:
            raise error
        return self.commit(self._replanned(op))

    def _replanned(self, op: Op) -> Op:
        """Complete an edit that has cutovers or concerns `shift`, as the owner does."""
        rows = schedule_lists.by_name(self.voter.db, sorted(edited_schedules(op)))
        head, now_ms = queries.head(self.voter.db), self.voter.clock.now_ms
        op = with_current_cutovers(op, rows, head, now_ms)
        return with_replanning(op, rows, head, now_ms) if concerns_shift(op, rows) else op


def live_cluster() -> tuple[Voter, Voter, LiveOwner]:
    """Return the owning voter, a follower that relays to it, and the owner's `LiveOwner`."""
    live = LiveOwner("node1", "node1")
    owner, follower = cluster(first=live)
    live.live(owner)
    return owner, follower, live


def key(n: int) -> str:
    """Return the `n`th idempotency key, a UUIDv7 dated at the fake clock's initial time."""
    return f"019b76da-a800-7000-8000-{n:012x}"


async def change(voter: Voter, path: str, body: object, n: int, **more: Any) -> Reply:
    """POST a JSON body with the idempotency key `key(n)`. `more` is passed to `Voter.ask`."""
    return await voter.ask("POST", path, body, key=key(n), **more)


async def trigger_and_admit(owner: Voter, live: LiveOwner, name: str, n: int) -> str:
    """Trigger a schedule with `key(n)`, claim and admit the first attempt, and return the run ID."""
    run_id = decoded(await change(owner, "/v1/trigger", NAME | {"name": name}, n))["run_id"]
    claim_and_admit(owner, live, run_id)
    return run_id


def claim_and_admit(owner: Voter, live: LiveOwner, run_id: str) -> None:
    """Claim and admit the first attempt of a run."""
    assert live.commit(ClaimOp(run_id, 1, "w1", "a4", "l1", ("default",))).kind == "claimed"
    run, (attempt,) = queries.run(owner.db, run_id), queries.attempts(owner.db, run_id)
    assert run is not None
    binding = binding_of(queries.head(owner.db), run, attempt)
    assert live.commit(AdmitOp("w1", binding, run_id)).kind == "granted"
