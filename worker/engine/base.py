"""The engine interface. `tests/worker/engine/test_contract.py` checks every engine against it."""

from dataclasses import dataclass
from typing import Protocol, runtime_checkable

from msgspec import Struct

from fencepost.worker.capability import LaunchCapability
from fencepost.worker.engine.linux.container import Container
from fencepost.worker.outcome import Outcome, Receipt
from fencepost.worker.protocol import Claim, StreamName
from fencepost.worker.protocol.slots import KindName


class Refused(Exception):
    """The engine definitely did not start the work. The message is shown to the operator.

    `retry_after_ms` is the delay that a remote service requested before a retry, if any.
    """

    def __init__(self, why: str = "", *, retry_after_ms: int | None = None) -> None:
        super().__init__(why)
        self.retry_after_ms = retry_after_ms


class TemporarilyRefused(Refused):
    """A refusal that is not the job's fault, such as a resource shortage or an expired permit."""


class SubmissionUnknown(Exception):
    """The engine may or may not have started the work, or cannot observe what it started."""


class OutcomeUnknown(Exception):
    """The engine cannot prove that accepted work has stopped. The message describes what it observed.

    `Engine.late_outcome` may return the outcome later.

    Attributes:
        alive: part of the work is definitely still running.
        process_exited: its main process has definitely exited, and no other process of it is visible.
    """

    def __init__(self, what: str, *, alive: bool = False, process_exited: bool = False) -> None:
        super().__init__(what)
        self.alive = alive
        self.process_exited = process_exited


@dataclass(frozen=True, slots=True)
class StillRunning:
    """Work has not stopped long after a request, and cannot be killed. It can still be observed."""

    evidence: str


@dataclass(frozen=True, slots=True)
class WorkRef:
    """The ledger data by which an engine finds work that was, or may have been, submitted earlier.

    Attributes:
        execution_id: the engine's ID for the work; None if no receipt was stored.
        kind: selects the engine.
        claim: for a remote job, the result of `claim_to_store`.
        consumed_ms: when the permit was consumed, UTC.
        stop_requested: the ledger records a cancellation.
        process_lock: as in the receipt, like `pid_namespace`.
    """

    run_id: str
    attempt: int
    execution_id: str | None
    kind: KindName = "command"
    claim: Claim | None = None
    consumed_ms: int | None = None
    stop_requested: bool = False
    process_lock: str = ""
    pid_namespace: str = ""


class Work(Protocol):
    """A handle to submitted work."""

    @property
    def receipt(self) -> Receipt | None:
        """The receipt to store before calling `observe`; None while it is unknown whether the work started."""
        ...

    def stop(self) -> None:
        """Ask that the work be stopped; `observe` returns when it is. Idempotent, never blocks."""
        ...

    async def observe(self) -> Outcome | Receipt | StillRunning:
        """Wait until all of the work has stopped and return its outcome. Cancellation leaves the work running.

        Call it until it returns an outcome, and store any other result first. Work without a `receipt` returns one as
        soon as the engine confirms acceptance.

        Raises:
            OutcomeUnknown: the work could not be killed or can no longer be observed.
        """
        ...

    def release(self) -> None:
        """Free the engine's resources, once the result of `observe` is on disk. Never blocks."""
        ...


class InterruptibleWork(Work, Protocol):
    """Work that would die with the worker process or with its host."""

    def interrupt(self) -> None:
        """Like `Work.stop`, because the worker or its host is shutting down and not because the run was cancelled."""
        ...


@runtime_checkable
class CooperativeWork(Protocol):
    """A task, which can be asked to stop without being interrupted."""

    def announce_shutdown(self) -> None:
        """Set `run.cancelled`, and nothing else. Idempotent, never blocks."""
        ...


@runtime_checkable
class ExternalWork(Protocol):
    """Work in another system. Having a handle to it does not show that it still exists."""

    was_seen_running: bool


@runtime_checkable
class KillableWork(Protocol):
    """Work in processes of this host."""

    def kill(self) -> None:
        """After `interrupt`, kill the processes without waiting for the rest of their grace period. Never blocks."""
        ...


class Liveness(Struct, frozen=True):
    """Evidence on whether lost work is still running.

    Attributes:
        description: the evidence, for the operator.
        alive: part of the work is running.
        quiet: the work is definitely not running and cannot start.
    """

    description: str
    alive: bool
    quiet: bool = False


class Engine(Protocol):
    """Runs one kind of work."""

    async def submit(self, capability: LaunchCapability, claim: Claim) -> Work:
        """Spend the capability, then start the work or prepare it to start in `observe`.

        The work never starts after the capability's `expires_at_s`. For a pod, this limits its release to the scheduler.

        Raises:
            Refused: the work did not start.
            SubmissionUnknown: the work may have started.
            CapabilityMisuse: the capability is spent or belongs to another attempt; the work did not start.
        """
        ...

    def reattach(self, ref: WorkRef) -> Work | None:
        """Return a handle to an earlier incarnation's work, or None if the engine cannot locate it.

        Never blocks or starts work; if the work turns out to be missing, `observe` raises OutcomeUnknown. Called at
        startup, before any `submit`, once per consumed attempt without an outcome. Also called later for adopted
        work, and to stop a lost remote job.
        """
        ...

    def late_outcome(self, ref: WorkRef) -> Outcome | None:
        """Return the outcome, if it has become known since `observe` raised OutcomeUnknown."""
        ...

    def check_liveness(self, ref: WorkRef) -> Liveness:
        """Report whether lost work is still running, without side effects."""
        ...


@runtime_checkable
class ReceiptIssuer(Protocol):
    """An engine that knows some receipts before submission, which saves the ledger a commit."""

    def receipt_in_advance(self, claim: Claim) -> Receipt | None:
        """Return the receipt that submitting the claim now would give, or None if only `submit` can tell."""
        ...


@runtime_checkable
class Locator(Protocol):
    """An engine whose work another worker can adopt."""

    async def locate(self, ref: WorkRef) -> str | None:
        """Return the execution ID of another worker's attempt if `reattach` could follow its work. Has no effect on it."""
        ...


@runtime_checkable
class ExitWitness(Protocol):
    """An engine whose work has a main process on this host: the command, or the process that calls the task."""

    def has_main_process_exited(self, ref: WorkRef) -> bool:
        """Return whether lost work's main process has definitely exited, and left no result. False proves nothing.

        The answer is valid in any container, and needs no scan. It says nothing about subprocesses.
        """
        ...


class HostEngine(Engine, Protocol):
    """An engine that also manages the host's disk space, stored output and cgroups."""

    def has_disk_space(self) -> bool:
        """Return whether the host has enough disk space for more work. Running work is unaffected."""
        ...

    def read_output(
        self, run_id: str, attempt: int, stream: StreamName, offset: int, max_bytes: int, *, back: bool = False
    ) -> tuple[int, bytes]:
        """Read stored output from `offset`; return the actual start offset and the data.

        The start is later than requested if the bytes in between were discarded. At the end of the output, the data is
        empty and the offset unchanged.

        Args:
            back: read the chunk that ends at `offset`, or at the end of the output if that is earlier.
        """
        ...

    def output_loss(self, run_id: str, attempt: int) -> str:
        """Return why the output of work without an outcome is not being stored; empty if it is."""
        ...

    def delete_files(self, run_id: str, attempt: int) -> None:
        """Delete the files of an attempt whose run was pruned. Idempotent."""
        ...

    def proof_of_container_end(self, earlier: Container, current: Container) -> str | None:
        """Describe the proof that every process of an earlier incarnation of this boot has exited, if there is one."""
        ...

    def is_cgroup_empty(self, cgroup: str) -> bool:
        """Return whether the kernel confirms that an earlier incarnation's cgroup has no processes."""
        ...
