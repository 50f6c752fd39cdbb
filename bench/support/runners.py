"""Starts three real `fencepost runner` processes configured by `fencepost init`."""

import asyncio
import json
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http import HTTPStatus
from itertools import chain, count, cycle, islice
from pathlib import Path
from typing import Any, Final
from uuid import UUID

from bench.support import wire
from bench.support.member import leader_of, request_json
from bench.support.processes import ENVIRON, Failed, Processes, free_base_port
from fencepost.cluster.storage.sqlite import open_reader
from fencepost.config.layout import ADMISSION_OFFSET, CONSOLE_OFFSET, MANAGEMENT_OFFSET
from fencepost.runner.checkpoint.tables import queries

VOTERS: Final = 3
CANARY_POOL: Final = "canary"
POST_TRIES: Final = 200
RETRY_S: Final = 0.1
PORTS: Final = (0, ADMISSION_OFFSET, MANAGEMENT_OFFSET, CONSOLE_OFFSET)
OFFSETS: Final = [offset + i for offset in PORTS for i in range(1, VOTERS + 1)]
_RETRIED: Final = (HTTPStatus.UNAUTHORIZED, HTTPStatus.MISDIRECTED_REQUEST, HTTPStatus.TOO_MANY_REQUESTS)
"""A follower may not know a new credential yet."""


class Runners:
    """A local cluster of `fencepost runner` processes, as a `member.Cluster`. Its test write changes a pool's limit.

    Attributes:
        cluster: the directory that `fencepost init` created.
    """

    title = "fencepost"

    def __init__(self, folder: Path, *, tls: bool = False, with_canary: bool = False, probed: bool = False) -> None:
        """Run `fencepost init` in an empty directory, optionally with TLS or a second worker for `CANARY_POOL`.

        `probed` voters record their long event loop iterations in `stalls_path`.
        """
        self._probed = probed
        base = free_base_port(OFFSETS)
        self.cluster = folder / "cluster"
        hosts = [f"--host=node{i}=127.0.0.1" for i in range(1, VOTERS + 1)] if tls else []
        sizes = ("--voters", str(VOTERS), "--workers", "2" if with_canary else "1")
        call("init", str(self.cluster), *sizes, "--base-port", str(base), *hosts)
        if with_canary:
            for config in self.cluster.glob("node*.toml"):
                before, _, after = config.read_text(encoding="utf-8").rpartition('pools = ["default"]')  # worker2's
                config.write_text(f'{before}pools = ["{CANARY_POOL}"]{after}', encoding="utf-8")
        token = (self.cluster / "credentials" / "operator.token").read_text(encoding="ascii").strip()
        self._headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        self._limits = cycle(range(10, 1000))
        self._stamps = count(time.time_ns())
        self.ports = {f"node{i}": base + MANAGEMENT_OFFSET + i for i in range(1, VOTERS + 1)}
        self.processes = Processes(folder)

    def start(self, name: str) -> None:
        """Spawn a voter's `fencepost runner` process without waiting for it to be ready."""
        config = str(self.cluster / f"{name}.toml")
        program = ["bench.support.probed_runner", str(self.stalls_path(name))] if self._probed else ["fencepost"]
        self.processes.start(name, [sys.executable, "-m", *program, "runner", "--config", config])

    def settled(self) -> str | None:
        """Return the owner if all voters are up, fully connected and agree on it; otherwise None."""
        statuses: list[Any] = [self.get_json(name, "/v1/status") for name in self.ports]
        if not all(statuses) or not all(peer["connected"] for status in statuses for peer in status["voters"]):
            return None
        owners: set[str | None] = {status["owner"] for status in statuses}
        return owners.pop() if len(owners) == 1 else None

    def get_json(self, name: str, path: str) -> Any:  # noqa: ANN401 - JSON
        """GET JSON from a voter; None on any failure."""
        return request_json(self.ports[name], wire.request(path, b"", self._headers, method="GET"))

    def post(self, path: str, body: object, token: str | None = None) -> None:
        """Commit a change, as the operator unless `token` is given. Raises `Failed` if it is refused."""
        asyncio.run(self.post_async(path, body, token, next(iter(self.ports))))

    async def post_async(self, path: str, body: object, token: str | None, first: str) -> None:
        """Send a change to the voter `first`, and retry on each voter in turn under one idempotency key."""
        headers = {**self._headers, "Idempotency-Key": operation_key(time.time_ns())}
        headers |= {} if token is None else {"Authorization": f"Bearer {token}"}
        request = wire.request(path, json.dumps(body).encode(), headers)
        for port in islice(chain([self.ports[first]], cycle(self.ports.values())), POST_TRIES):
            with suppress(OSError, wire.Truncated):
                response = await wire.send(port, request)
                if self.accepted(response):
                    return
                if response.status < HTTPStatus.INTERNAL_SERVER_ERROR and response.status not in _RETRIED:
                    raise Failed(f"{path}: HTTP {response.status}: {response.body.decode()}")
            await asyncio.sleep(RETRY_S)
        raise Failed(f"{path}: no voter accepted the change in {POST_TRIES} tries")

    def stalls_path(self, name: str) -> Path:
        return self.cluster / f"{name}.stalls"

    def checkpoint_path(self, name: str) -> Path:
        return self.cluster / "data" / name / "checkpoint.db"

    def stored_bytes_and_runs(self) -> tuple[int, int]:
        """Return the size of the used pages in node1's saved checkpoint, and its number of runs, excluding skips."""
        with closing(open_reader(self.checkpoint_path("node1"))) as db:
            db.execute("BEGIN")
            names = ("page_count", "freelist_count", "page_size")
            pages, free, size = (db.execute(f"PRAGMA {name}").fetchone()[0] for name in names)
            counts = queries.counts_by_state(db)
        return (pages - free) * size, sum(counts.values()) - counts["Skipped"]

    def peak_rss_mib(self) -> float:
        """Return the highest resident memory that any voter has reached since it started."""
        return max(self.processes.rss_mib(name, peak=True) for name in self.ports)

    def change(self) -> bytes:
        """Return a raw request that sets the default pool's limit to the next value, under a new idempotency key."""
        body = {"pools": [{"name": "default", "limit": next(self._limits)}]}
        key = operation_key(next(self._stamps))
        return wire.request("/v1/apply", json.dumps(body).encode(), {**self._headers, "Idempotency-Key": key})

    def accepted(self, response: wire.Response) -> bool:
        """Whether the status is 200."""
        return response.status == 200  # noqa: PLR2004 - OK


def call(*arguments: str, stdin: str | None = None) -> str:
    """Run one `fencepost` command of this checkout, and return its output.

    Raises:
        Failed: it did not succeed.
    """
    argv = [sys.executable, "-m", "fencepost", *arguments]
    process = subprocess.run(argv, input=stdin, capture_output=True, text=True, env=ENVIRON, timeout=120, check=False)
    if process.returncode != 0:
        raise Failed(f"fencepost {arguments[0]}: {process.stderr}")
    return process.stdout


def operation_key(stamp_ns: int) -> str:
    """Derive a UUIDv7 from a unique nanosecond timestamp."""
    return str(UUID(int=((stamp_ns // 1_000_000) << 80) | (7 << 76) | (0b10 << 62) | stamp_ns & (1 << 62) - 1))


@contextmanager
def running(
    folder: Path, *, tls: bool = False, with_canary: bool = False, rate_limit: int | None = None, probed: bool = False
) -> Iterator[Runners]:
    """Start three voters, and always stop them on exit. `rate_limit` overrides the operator's changes per second.

    The cluster is created in a new `folder` and yielded once it has an owner.
    """
    folder.mkdir()
    runners = Runners(folder, tls=tls, with_canary=with_canary, probed=probed)
    if rate_limit is not None:
        role = 'role = "operator"'
        for config in runners.cluster.glob("node*.toml"):
            config.write_text(config.read_text("utf-8").replace(role, f"{role}\nrate_limit = {rate_limit}"), "utf-8")
    try:
        for name in runners.ports:
            runners.start(name)
        leader_of(runners)
        yield runners
    finally:
        runners.processes.stop()
