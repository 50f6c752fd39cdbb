"""What `init` and `join` do on a host after writing a voter's files: set up its worker and start the services."""

import secrets
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from fencepost.config.files import load_node
from fencepost.config.packaged import Process, service_of, start_command
from fencepost.provisioning.atomic_files import require_unused_path
from fencepost.provisioning.local_worker import create_worker
from fencepost.provisioning.remote_access import console_of


@dataclass(frozen=True, slots=True)
class HostSetup:
    """The voters and worker of one host, by their configuration files. With remote access, its console starts too.

    Attributes:
        starts: start the services instead of printing how.
    """

    voters: Sequence[Path]
    worker: Path | None
    starts: bool

    @property
    def _services(self) -> list[tuple[Process, Path]]:
        services: list[tuple[Process, Path]] = [("runner", each) for each in self.voters]
        if self.worker is not None:
            services.append(("worker", self.worker))
        if self.voters and (console := console_of(self.voters[0])) is not None:
            services.append(("console", console))
        return services

    def require_startable(self) -> None:
        """Raise InputError if the services are to be started but cannot be. Call this before writing anything."""
        if self.starts:
            from fencepost.process.voter import systemd  # noqa: PLC0415 - slow to load

            for process, config in self._services:
                systemd.require_startable(process, config)

    def require_no_worker(self, command: str) -> None:
        """Raise Failure if the worker's directory is in use."""
        if self.worker is not None:
            require_unused_path(self.worker.parent.resolve(), command)

    def create_worker(self, name: str | None, voter: Path) -> None:
        """Create the worker, if there is one, beside a voter that has not started."""
        if self.worker is not None and name is not None:
            create_worker(self.worker.parent, name, load_node(voter), time.time_ns() // 1_000_000, secrets.token_hex)

    def start_or_hint(self) -> str:
        """Start the services and name them, or return the commands that start them."""
        if not self.starts:
            commands = [start_command(process, config) for process, config in self._services]
            if len(commands) == 1 or all(service_of(process, config) for process, config in self._services):
                return "next: " + "; ".join(commands)
            return "\n  ".join(["next: run each of these in its own terminal:", *commands])
        from fencepost.process.voter import systemd  # noqa: PLC0415 - slow to load

        return "started " + ", ".join([systemd.start(process, config) for process, config in self._services])
