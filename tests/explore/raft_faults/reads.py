"""Reads behind a read barrier, and the check that they are linearizable.

The state is a list that only grows. A history is therefore linearizable if each read returns a prefix of the final
list, with every command that was acknowledged, or returned by another read, before it began.
"""

from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

from fencepost.cluster.errors import Applied, NotApplied
from fencepost.cluster.raft.proposals import Outcome
from tests.explore.raft_faults.process import Process
from tests.explore.raft_faults.recording import Answered
from tests.support.state_machine import appended

if TYPE_CHECKING:
    from tests.explore.raft_faults.world import World


@dataclass(eq=False)
class Read:
    process: Process
    must_see: set[str]
    outcomes: list[Outcome] = field(default_factory=list)
    result: list[str] | None = None


class Reads:
    def __init__(self, world: World) -> None:
        self._world = world
        self._returned: set[str] = set()
        self._confirmed: list[Read] = []
        self.all: list[Read] = []

    def begin(self, process: Process) -> Read:
        read = Read(process, self._world.acknowledged | self._returned)
        self.all.append(read)
        try:
            process.replica.read_barrier(partial(self._on_outcome, read))
        except NotApplied as error:
            read.outcomes.append(error)
        return read

    def _on_outcome(self, read: Read, outcome: Outcome) -> None:
        read.outcomes.append(outcome)
        self._world.answered += 1
        if isinstance(outcome, Applied):
            self._world.history.record(Answered(read.process.name, outcome))
            read.process.replica.catch_up()
            self._confirmed.append(read)

    def finish_confirmed(self, process: Process) -> None:
        """Run the queries of a process's confirmed reads. It has no trial open."""
        for read in [each for each in self._confirmed if each.process is process]:
            self._confirmed.remove(read)
            read.result = process.replica.read(appended)
            self._returned.update(read.result)
            if missing := read.must_see.difference(read.result):
                self._world.violations.append(f"a read on {process.name} misses {sorted(missing)[:3]}")

    def check_at_end(self, state: list[str]) -> None:
        """Check that no read saw what was later lost, and that each was answered once unless its voter died."""
        for read in self.all:
            name = read.process.name
            if read.result is not None and read.result != state[: len(read.result)]:
                self._world.violations.append(f"a read on {name} returned commands that are not in the history")
            has_died = self._world.live.get(name) is not read.process
            if len(read.outcomes) > 1 or not (read.outcomes or has_died):
                self._world.violations.append(f"a read on {name} was answered {len(read.outcomes)} times")
