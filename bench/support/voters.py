"""Starts and drives three `bench.support.voter` processes."""

import http.client
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import islice
from pathlib import Path
from typing import Any

import msgspec

from bench.support import ops, plan, wire
from bench.support.codecs import Fencepost
from bench.support.figures import Load, Measurement
from bench.support.member import leader_of, request_json
from bench.support.processes import Failed, Processes, free_ports

FILL_S_PER_ROW = 0.01  # a bound, not an estimate


class Voters:
    """Three local voter processes that replicate a compare-and-set table (`Cells`) instead of the scheduler's state."""

    title = "fencepost"

    def __init__(self, folder: Path) -> None:
        """Choose ports and create the voters' data directories in an empty directory, without starting them."""
        self._plan, self._path = plan.create(folder, free_ports(len(plan.NAMES)))
        self._codec = Fencepost(self._plan.token)
        self._creations = ops.creations()
        self.ports = self._plan.ports
        self.token = self._plan.token
        self.processes = Processes(folder)

    def start(self, name: str) -> None:
        """Spawn a voter's process without waiting for it to be ready."""
        self.processes.start(name, [sys.executable, "-m", "bench.support.voter", str(self._path), name])

    def status(self, name: str) -> Any:  # noqa: ANN401 - JSON
        """Return a voter's status, or None if it is unreachable."""
        headers = {"Authorization": f"Bearer {self.token}"}
        return request_json(self.ports[name], wire.request("/bench/status", b"", headers, method="GET"))

    def settled(self) -> str | None:
        """Return the leader if all voters are up, fully connected and at the same index; otherwise None."""
        statuses = [self.status(name) for name in self.ports]
        if not all(statuses) or not all(peer["connected"] for status in statuses for peer in status["voters"]):
            return None
        states = {(status["leader"], status["term"], status["applied_index"]) for status in statuses}
        leaders: set[str | None] = {status["leader"] for status in statuses}
        return leaders.pop() if len(states) == 1 else None

    def change(self) -> bytes:
        """Return a raw HTTP request that creates one new key."""
        return self._codec.request(list(islice(self._creations, 1)))

    def accepted(self, response: wire.Response) -> bool:
        """Whether the response reports that its single operation succeeded."""
        return self._codec.accepted(response, 1)

    def load_inside(self, load: Load) -> Measurement:
        """Ask the leader to run the load's clients inside its own process; wait for and return its measurements."""
        body = self._post_to_leader("/bench/load", msgspec.json.encode(load), load.warm_s + load.window_s + 30)
        return msgspec.json.decode(body, type=Measurement)

    def fill(self, rows: int) -> float:
        """Create rows through the log; return the seconds that it took."""
        return float(self._post_to_leader("/bench/fill", str(rows).encode(), 30 + rows * FILL_S_PER_ROW))

    def _post_to_leader(self, path: str, body: bytes, timeout_s: float) -> bytes:
        """Return the body of the leader's response; raise Failed unless the status is 200."""
        connection = http.client.HTTPConnection("127.0.0.1", self.ports[leader_of(self)], timeout=timeout_s)
        try:
            connection.request("POST", path, body, {"Authorization": f"Bearer {self.token}"})
            reply = connection.getresponse()
            content = reply.read()
        finally:
            connection.close()
        if reply.status != http.client.OK:
            raise Failed(f"{path}: {reply.status} {content.decode(errors='replace')}")
        return content


@contextmanager
def running(folder: Path) -> Iterator[Voters]:
    """Start three voters in a new `folder`, wait for a leader, and always stop them on exit."""
    folder.mkdir()
    voters = Voters(folder)
    try:
        for name in voters.ports:
            voters.start(name)
        leader_of(voters)
        yield voters
    finally:
        voters.processes.stop()
