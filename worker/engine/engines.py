"""Combines a worker's engines behind one interface."""

from collections.abc import Collection, Mapping
from typing import Final

from fencepost.worker.capability import LaunchCapability
from fencepost.worker.engine.base import (
    Engine,
    ExitWitness,
    HostEngine,
    Liveness,
    Locator,
    ReceiptIssuer,
    Work,
    WorkRef,
)
from fencepost.worker.engine.linux.container import Container
from fencepost.worker.outcome import Outcome, Receipt
from fencepost.worker.protocol import Claim, StreamName, TaskTarget, kind_of

ISOLATED_TASK: Final = "isolated_task"
"""The engine name for tasks with `isolation="process"`. To the owner, and for slots, their kind is `task`."""
_UNSUPPORTED_KIND: Final = "unsupported kind of job: restore the worker version and configuration that launched it"


def is_isolated(claim: Claim, isolated_tasks: Collection[str]) -> bool:
    """Return whether a claim calls one of the named tasks."""
    return isinstance(claim.target, TaskTarget) and claim.target.task in isolated_tasks


class Engines:
    """Dispatches each call to the engine for its kind of work. Implements `base.HostEngine`.

    Disk, output and cgroup calls go to the command engine, which owns the host's files.
    """

    def __init__(
        self, commands: HostEngine, others: Mapping[str, Engine], isolated_tasks: Collection[str] = ()
    ) -> None:
        """`others` maps kinds to engines. The caller closes all engines."""
        self._host = commands
        self._isolated_tasks = isolated_tasks
        self._engines = dict[str, Engine]([*others.items(), ("command", commands)])
        self._issuers = {kind: each for kind, each in self._engines.items() if isinstance(each, ReceiptIssuer)}

    async def submit(self, capability: LaunchCapability, claim: Claim) -> Work:
        """Launch the claim on the engine for its kind of target; isolated tasks have their own engine."""
        return await self._engines[self._kind_of(claim)].submit(capability, claim)

    def receipt_in_advance(self, claim: Claim) -> Receipt | None:
        """Ask the claim's engine, if it is a `base.ReceiptIssuer`."""
        issuer = self._issuers.get(self._kind_of(claim))
        return None if issuer is None else issuer.receipt_in_advance(claim)

    def _kind_of(self, claim: Claim) -> str:
        return ISOLATED_TASK if is_isolated(claim, self._isolated_tasks) else kind_of(claim.target)

    def reattach(self, ref: WorkRef) -> Work | None:
        """Ask the engine of `ref.kind` to resume observing earlier work; None if it is absent or cannot."""
        engine = self._engines.get(ref.kind)
        return None if engine is None else engine.reattach(ref)

    async def locate(self, ref: WorkRef) -> str | None:
        """Ask the engine of `ref.kind`, if it is a `base.Locator`."""
        engine = self._engines.get(ref.kind)
        return await engine.locate(ref) if isinstance(engine, Locator) else None

    def late_outcome(self, ref: WorkRef) -> Outcome | None:
        """Return the outcome that the engine of `ref.kind` has since found for lost work, if any."""
        engine = self._engines.get(ref.kind)
        return None if engine is None else engine.late_outcome(ref)

    def check_liveness(self, ref: WorkRef) -> Liveness:
        """Ask the work's engine whether it is still running. A kind without an engine yields no proof."""
        engine = self._engines.get(ref.kind)
        return Liveness(_UNSUPPORTED_KIND, alive=False) if engine is None else engine.check_liveness(ref)

    def has_main_process_exited(self, ref: WorkRef) -> bool:
        """Ask the engine of `ref.kind`, if it is a `base.ExitWitness`."""
        engine: object = self._engines.get(ref.kind)
        return isinstance(engine, ExitWitness) and engine.has_main_process_exited(ref)

    def has_disk_space(self) -> bool:
        """Return whether the command engine has enough free disk space for more work."""
        return self._host.has_disk_space()

    def read_output(
        self, run_id: str, attempt: int, stream: StreamName, offset: int, max_bytes: int, *, back: bool = False
    ) -> tuple[int, bytes]:
        """Return the start offset and data of stored output from `offset` on or, with `back`, before it."""
        return self._host.read_output(run_id, attempt, stream, offset, max_bytes, back=back)

    def output_loss(self, run_id: str, attempt: int) -> str:
        """Return why the output of work without an outcome is not being stored; empty if it is."""
        return self._host.output_loss(run_id, attempt)

    def delete_files(self, run_id: str, attempt: int) -> None:
        """Delete the stored output and keeper record of a pruned attempt."""
        self._host.delete_files(run_id, attempt)

    def proof_of_container_end(self, earlier: Container, current: Container) -> str | None:
        """Describe the proof that an earlier incarnation's container has exited, if there is one."""
        return self._host.proof_of_container_end(earlier, current)

    def is_cgroup_empty(self, cgroup: str) -> bool:
        """Return whether an earlier incarnation's cgroup provably has no processes."""
        return self._host.is_cgroup_empty(cgroup)
