"""Simulated commands. They outlive their worker, die with their container, and leave their result on the volume."""

import asyncio
from dataclasses import dataclass

from fencepost.worker.engine.base import Liveness
from fencepost.worker.engine.linux.container import Container
from fencepost.worker.outcome import Outcome, Receipt


@dataclass
class Command:
    """Implements `base.Work`. `end` is "finished", "stopped" or "killed"; None while it runs."""

    run_id: str
    worker: str
    container: Container
    receipt: Receipt
    end: str | None = None

    def finish(self, end):
        self.end = self.end or end

    def stop(self):
        self.finish("stopped")

    def release(self):
        pass

    def outcome(self):
        if self.end in {None, "killed"}:
            return None
        reason, code = (None, 0) if self.end == "finished" else ("exit", -15)
        return Outcome(succeeded=not code, reason=reason, exit_code=code, ended_ms=self.receipt.started_ms + 1000)

    async def observe(self):
        while (outcome := self.outcome()) is None:  # noqa: ASYNC110 - as an inherited keeper's record is polled
            await asyncio.sleep(0.5)
        return outcome


def proves_end(earlier, current):
    """The kernel reuses a namespace's number only after destroying it."""
    return earlier.namespace == current.namespace and earlier.init_ticks != current.init_ticks


class Commands:
    """Implements `base.HostEngine` for one process."""

    def __init__(self, scenario, container, *, is_adopted):
        self._scenario, self._container, self._is_adopted = scenario, container, is_adopted
        self._commands = scenario.oracle.commands

    async def submit(self, capability, claim):
        scenario, run_id = self._scenario, claim.binding.run_id
        capability.spend(run_id, claim.binding.attempt)
        command = Command(
            run_id, claim.binding.worker, self._container, Receipt(run_id, scenario.cluster.clock.wall_ms())
        )
        scenario.note(f"launch {run_id} on {claim.binding.worker}")
        scenario.oracle.launched(command, is_adopted=self._is_adopted)
        asyncio.get_running_loop().after(int(claim.target.argv[1]), scenario.lifetime, command.finish, "finished")
        return command

    def reattach(self, ref):
        command = self._commands.get(ref.run_id)
        if command is not None and command.outcome() is None and command.container != self._container:
            self._scenario.report(f"{ref.run_id} was followed by its PID from another container")
        return command

    def late_outcome(self, ref):
        return self._commands[ref.run_id].outcome() if ref.run_id in self._commands else None

    def check_liveness(self, ref):
        command = self._commands.get(ref.run_id)
        return Liveness(
            "scanned", alive=command is not None and not command.end and command.container == self._container
        )

    def proof_of_container_end(self, earlier, current):
        return "its container has ended" if proves_end(earlier, current) else None

    def has_disk_space(self):
        return True

    def delete_files(self, run_id, attempt):
        pass
