"""Announced work that stalls the leader and then its followers, as a large apply does."""

from contextlib import suppress

from fencepost.cluster.errors import Applied, NotApplied
from fencepost.cluster.ports import LongWork
from fencepost.cluster.raft.proposals import Outcome
from tests.explore.raft_faults.process import Process
from tests.explore.raft_faults.world import World


class LongCommand:
    """A command that takes `leader_s` in its trial, and `followers_s` to apply after its commit.

    Attributes:
        op: its key in `World.answers`, once the trial has begun.
    """

    def __init__(self, world: World, leader: Process, leader_s: float, followers_s: float) -> None:
        self._world, self._leader, self._work = world, leader, LongWork()
        self.leader_s, self.followers_s = leader_s, followers_s
        self.op: str | None = None
        if leader.name in world.without_busy_window:
            self._propose()
            return
        with suppress(NotApplied):
            leader.replica.announce(self._work, lambda _: self._propose())

    def _propose(self) -> None:
        self._leader.stalled_until_s = self._world.now_s + self.leader_s
        self.op = self._world.propose(self._leader.name, then=self._finish)

    def _finish(self, outcome: Outcome) -> None:
        self._work.is_finished = True
        if isinstance(outcome, Applied):
            self._work.entry_index = outcome.index
            for process in self._world.live.values():
                if process is not self._leader:
                    process.stalled_until_s = self._world.now_s + self.followers_s
