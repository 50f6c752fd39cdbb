"""The state behind the health checks of a standalone worker."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from fencepost.config.address import Address
from fencepost.worker.worker import Worker


class WorkerProbes:
    """The health checks of this process.

    Attributes:
        worker: None until its tasks and lifespans have loaded.
    """

    def __init__(self) -> None:
        self.worker: Worker | None = None

    @contextmanager
    def listening(self, address: Address | None) -> Iterator[None]:
        """Serve the checks during the block, if there is an address. Raises Unfit if it cannot be bound."""
        with ExitStack() as stack:
            if address is not None:
                from fencepost.process.worker.probe_listener import ProbeListener  # noqa: PLC0415 - loads an HTTP server

                ProbeListener(lambda: self.worker is not None and self.worker.is_ready).start(address, stack)
            yield
