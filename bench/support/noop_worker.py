"""`fencepost worker` with a stub engine, to measure scheduling overhead alone.

Usage: python -m bench.support.noop_worker WORKER.toml
"""

import sys
from pathlib import Path
from typing import Self
from unittest.mock import patch

from fencepost.config import files
from fencepost.process.worker import worker_process, worker_startup
from fencepost.worker.capability import LaunchCapability
from fencepost.worker.engine.base import HostEngine, Liveness, WorkRef
from fencepost.worker.outcome import Outcome, Receipt
from fencepost.worker.ports import Clock
from fencepost.worker.protocol import Claim


class NoopWork:
    """A `base.Work` that succeeds immediately."""

    def __init__(self, run_id: str, clock: Clock) -> None:
        """Create a receipt that records the work as started now."""
        self.receipt = Receipt(f"nothing/{run_id}", clock.wall_ms())
        self._clock = clock

    def stop(self) -> None:
        """Do nothing: the work has finished."""

    async def observe(self) -> Outcome:
        """Report success immediately."""
        return Outcome(succeeded=True, reason=None, exit_code=0, ended_ms=self._clock.wall_ms())

    def release(self) -> None:
        """Do nothing: the stub stores no state."""


class StubEngine(HostEngine):
    """Replaces `CommandEngine` in benchmarks: every job succeeds immediately, and no process starts."""

    def __init__(self, *_: object, clock: Clock, **__: object) -> None:
        """Accept a command engine's arguments, and use only the clock."""
        self._clock = clock

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Do nothing: the engine holds no resources."""

    async def submit(self, capability: LaunchCapability, claim: Claim) -> NoopWork:
        """Spend the capability and return work that succeeds immediately."""
        capability.spend(claim.binding.run_id, claim.binding.attempt)
        return NoopWork(claim.binding.run_id, self._clock)

    def has_disk_space(self) -> bool:
        """Always return True."""
        return True

    def read_output(
        self, run_id: str, attempt: int, stream: str, offset: int, max_bytes: int, *, back: bool = False
    ) -> tuple[int, bytes]:
        """Return empty output."""
        del run_id, attempt, stream, max_bytes
        return 0 if back else offset, b""

    def output_loss(self, _run_id: str, _attempt: int) -> str:
        """Report no loss."""
        return ""

    def delete_files(self, run_id: str, attempt: int) -> None:
        """Do nothing: the stub stores no state."""

    def reattach(self, ref: WorkRef) -> None:
        """Do nothing: there is no process to reattach to."""

    def check_liveness(self, ref: WorkRef) -> Liveness:
        """Report that the attempt is not running."""
        return Liveness(f"{ref.run_id}.{ref.attempt} was a no-op", alive=False)


def main() -> int:
    """Run a worker with the stub engine and the configuration in argv, until stopped; return the exit code."""
    with patch.object(worker_startup, "CommandEngine", StubEngine):  # raises if that name no longer exists
        return worker_process.run(files.load_worker(Path(sys.argv[1])))


if __name__ == "__main__":
    sys.exit(main())
