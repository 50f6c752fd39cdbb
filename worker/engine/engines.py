"""The engines of one worker behind one contract: each kind of target has its own."""

from collections.abc import Collection, Mapping
from typing import Final

from fencepost.worker.capability import LaunchCapability
from fencepost.worker.engine.base import Engine, HostEngine, Proof, Trace, Work
from fencepost.worker.outcome import Outcome
from fencepost.worker.protocol import Claim, StreamName, TaskTarget, kind_of

ISOLATED_TASK: Final = "isolated_task"
"""The engine name for tasks with `isolation="process"`. To the owner, and for slots, their kind is `task`."""
_STRANGE: Final = "this program does not know work of this kind: start the newer one that launched it"


def is_isolated(claim: Claim, isolated_tasks: Collection[str]) -> bool:
    """Return whether a claim calls one of the named tasks."""
    return isinstance(claim.target, TaskTarget) and claim.target.task in isolated_tasks


class Engines:
    """Gives each kind of work to its engine: implements `base.HostEngine`.

    Commands alone keep something on this host. So what a worker asks of its host is asked of their engine.
    """

    def __init__(
        self, commands: HostEngine, others: Mapping[str, Engine], isolated_tasks: Collection[str] = ()
    ) -> None:
        """Take over the engine of commands, and one for each other kind; the caller closes them."""
        self._host = commands
        self._isolated_tasks = isolated_tasks
        self._engines = dict[str, Engine]([*others.items(), ("command", commands)])

    async def submit(self, capability: LaunchCapability, claim: Claim) -> Work:
        """Start the work of a claim by the engine of its kind (see `base.Engine`)."""
        kind = ISOLATED_TASK if is_isolated(claim, self._isolated_tasks) else kind_of(claim.target)
        return await self._engines[kind].submit(capability, claim)

    def reattach(self, trace: Trace) -> Work | None:
        """Take up the work of an earlier life, where its engine can (see `base.Engine`)."""
        engine = self._engines.get(trace.kind)
        return None if engine is None else engine.reattach(trace)

    def ended_since(self, trace: Trace) -> Outcome | None:
        """Return how work ended, once that is proved after all (see `base.Engine`)."""
        engine = self._engines.get(trace.kind)
        return None if engine is None else engine.ended_since(trace)

    def prove(self, trace: Trace) -> Proof:
        """Return what is proved about work of an earlier life: of a kind that only a later program knows, nothing."""
        engine = self._engines.get(trace.kind)
        return Proof(_STRANGE, alive=False) if engine is None else engine.prove(trace)

    def has_room(self) -> bool:
        """Return whether the host has what more work needs (see `base.HostEngine`)."""
        return self._host.has_room()

    def read_output(
        self, run_id: str, attempt: int, stream: StreamName, offset: int, most: int, *, back: bool = False
    ) -> tuple[int, bytes]:
        """Return what a command wrote; what other work told stands in the attempt's report (see `base.HostEngine`)."""
        return self._host.read_output(run_id, attempt, stream, offset, most, back=back)

    def forget(self, run_id: str, attempt: int) -> None:
        """Delete what is kept of an attempt (see `base.HostEngine`)."""
        self._host.forget(run_id, attempt)

    def is_empty(self, cgroup: str) -> bool:
        """Return whether nothing is left of an earlier life (see `base.HostEngine`)."""
        return self._host.is_empty(cgroup)
