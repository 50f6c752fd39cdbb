"""Starts three real `fencepost runner` processes configured by `fencepost init`."""

import asyncio
import json
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http import HTTPStatus
from itertools import chain, cycle, islice
from pathlib import Path
from typing import Any, Final, NamedTuple
from uuid import UUID

from bench.support import clients, wire
from bench.support.builds import CHECKOUT, Build
from bench.support.delays import DIRECT_OFFSET, Delays
from bench.support.member import leader_of, request_json
from bench.support.processes import Failed, Processes, free_base_port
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


class Setup(NamedTuple):
    """How a cluster differs from the defaults of `fencepost init`.

    Attributes:
        workers: the number of worker credentials.
        with_canary: add one more, for `CANARY_POOL`.
        pools: those that the workers serve, apart from the canary's.
        rate_limit: the operator's changes per second.
        probe: a module that wraps each voter, and writes its measurements to `Runners.probe_path`.
        delayed: put every disk and link under `Runners.delays`.
    """

    build: Build = CHECKOUT
    tls: bool = False
    workers: int = 1
    with_canary: bool = False
    rate_limit: int | None = None
    probe: str | None = None
    delayed: bool = False
    pools: tuple[str, ...] = ("default",)


DEFAULT_SETUP: Final = Setup()


class Runners:
    """A local cluster of `fencepost runner` processes, as a `member.Cluster`. Its test write changes a pool's limit.

    Attributes:
        cluster: the directory that `fencepost init` created.
        ports: the management ports. They bypass any added network delay.
    """

    title = "fencepost"

    def __init__(self, folder: Path, setup: Setup) -> None:
        """Run `fencepost init` in an empty directory, and start the proxy if there is one."""
        self._setup = setup
        hidden = DIRECT_OFFSET if setup.delayed else 0
        base = free_base_port(sorted({*OFFSETS, *(each + hidden for each in OFFSETS)}))
        self.cluster = folder / "cluster"
        hosts = [f"--host=node{i}=127.0.0.1" for i in range(1, VOTERS + 1)] if setup.tls else []
        sizes = ("--voters", str(VOTERS), "--workers", str(setup.workers + setup.with_canary))
        call("init", str(self.cluster), *sizes, "--base-port", str(base), *hosts, build=setup.build)
        for config in self.cluster.glob("node*.toml"):
            config.write_text(_edit_voter_config(config.read_text(encoding="utf-8"), setup), encoding="utf-8")
        token = (self.cluster / "credentials" / "operator.token").read_text(encoding="ascii").strip()
        self._headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        self._limits = cycle(range(10, 1000))
        self.ports = {f"node{i}": base + hidden + MANAGEMENT_OFFSET + i for i in range(1, VOTERS + 1)}
        self.delays = Delays(folder) if setup.delayed else None
        self.processes = Processes(folder, self._environ_of)
        if self.delays:
            self.processes.start("proxy", self.delays.proxy_argv(base + each for each in OFFSETS))

    @property
    def build(self) -> Build:
        return self._setup.build

    def _environ_of(self, name: str) -> dict[str, str]:
        return self._setup.build.environ | (self.delays.environ_of(name) if self.delays else {})

    def start(self, name: str) -> None:
        """Spawn a voter's `fencepost runner` process without waiting for it to be ready."""
        config = str(self.cluster / f"{name}.toml")
        program = [self._setup.probe, str(self.probe_path(name))] if self._setup.probe else ["fencepost"]
        self.processes.start(name, [sys.executable, "-m", *program, "runner", "--config", config])

    def default_client(self) -> clients.Program:
        """Return the client program of the cluster's own build. Its requests have any added network delay."""
        config = str(self.cluster / "operator.toml")
        return clients.Program(sys.executable, "bench.support.default_client", config, self._setup.build.environ)

    def term(self) -> int:
        """Wait for the cluster to settle, and return its Raft term."""
        return int(self.get_json(leader_of(self), "/v1/status")["term"])

    def settled(self) -> str | None:
        """Return the owner if all voters are up, fully connected and agree on it; otherwise None."""
        statuses: list[Any] = [self.get_json(name, "/v1/status") for name in self.ports]
        if not all(statuses) or not all(peer["connected"] for status in statuses for peer in status["voters"]):
            return None
        owners: set[str | None] = {status["owner"] for status in statuses}
        return owners.pop() if len(owners) == 1 else None

    @property
    def operator_headers(self) -> dict[str, str]:
        return dict(self._headers)

    def get_json(self, name: str, path: str) -> Any:  # noqa: ANN401 - JSON
        """GET JSON from a voter; None on any failure."""
        return request_json(self.ports[name], wire.request(path, b"", self._headers, method="GET"))

    def post(self, path: str, body: object, token: str | None = None, first: str = "node1") -> None:
        """Commit a change, as the operator unless `token` is given. Raises `Failed` if it is refused."""
        asyncio.run(self.post_async(path, body, token, first))

    async def post_async(self, path: str, body: object, token: str | None, first: str) -> None:
        """Send a change to the voter `first`, and retry on each voter in turn under one idempotency key."""
        headers = self.change_headers()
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

    def change_headers(self) -> dict[str, str]:
        """Return the operator's headers, with a new idempotency key."""
        return {**self._headers, "Idempotency-Key": operation_key(time.time_ns())}

    def probe_path(self, name: str) -> Path:
        return self.cluster / f"{name}.probe"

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
        return wire.request("/v1/apply", json.dumps(body).encode(), self.change_headers())

    def accepted(self, response: wire.Response) -> bool:
        """Whether the status is 200."""
        return response.status == 200  # noqa: PLR2004 - OK


def _edit_voter_config(text: str, setup: Setup) -> str:
    if setup.with_canary:
        before, _, after = text.rpartition('pools = ["default"]')  # the last worker's
        text = f'{before}pools = ["{CANARY_POOL}"]{after}'
    text = text.replace('pools = ["default"]', f"pools = {json.dumps(setup.pools)}")
    if setup.rate_limit is not None:
        text = text.replace('role = "operator"', f'role = "operator"\nrate_limit = {setup.rate_limit}')
    if setup.delayed:
        text = re.sub(r'(?<== "127\.0\.0\.1:)\d+', lambda port: str(int(port[0]) + DIRECT_OFFSET), text)
    return text


def call(*arguments: str, stdin: str | None = None, build: Build = CHECKOUT) -> str:
    """Run one `fencepost` command, and return its output.

    Raises:
        Failed: it did not succeed.
    """
    argv = [sys.executable, "-m", "fencepost", *arguments]
    process = subprocess.run(
        argv, input=stdin, capture_output=True, text=True, env=build.environ, timeout=120, check=False
    )
    if process.returncode != 0:
        raise Failed(f"fencepost {arguments[0]}: {process.stderr}")
    return process.stdout


def operation_key(stamp_ns: int) -> str:
    """Derive a UUIDv7 from a unique nanosecond timestamp."""
    return str(UUID(int=((stamp_ns // 1_000_000) << 80) | (7 << 76) | (0b10 << 62) | stamp_ns & (1 << 62) - 1))


@contextmanager
def running(folder: Path, setup: Setup = DEFAULT_SETUP) -> Iterator[Runners]:
    """Create a cluster in a new `folder`, yield it once it has an owner, and always stop its processes on exit."""
    folder.mkdir()
    runners = Runners(folder, setup)
    try:
        for name in runners.ports:
            runners.start(name)
        leader_of(runners)
        yield runners
    finally:
        runners.processes.stop()
