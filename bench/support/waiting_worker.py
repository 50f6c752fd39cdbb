"""A worker with many attempts that never finish, assigned by an in-process stub owner.

`python -m bench.support.waiting_worker task|remote COUNT URL` keeps its ledger in the current directory. Once all attempts are
accepted, it writes its baseline CPU time and memory use to the file `accepted`.

`python -m bench.support.waiting_worker engine PORT` runs the remote engine.
"""

import asyncio
import logging
import os
import sys
from collections.abc import Sequence
from ipaddress import ip_network
from pathlib import Path
from secrets import SystemRandom
from time import process_time
from typing import Final

import structlog
from aiohttp import web

from fencepost.process.host_limits import ensure_limits
from fencepost.process.system import SystemClock, raise_gc_threshold
from fencepost.worker.engine.engines import Engines
from fencepost.worker.engine.http.remote import RemoteEngine
from fencepost.worker.engine.python_tasks.signature import signatures
from fencepost.worker.engine.python_tasks.tasks import TaskEngine
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.protocol import (
    Accept,
    Answer,
    Answers,
    Binding,
    Claim,
    Endpoint,
    Fences,
    Outputs,
    Permits,
    Poll,
    PollReply,
    RemoteTarget,
    Reports,
    TaskTarget,
)
from fencepost.worker.protocol.frozen_target import target_digest
from fencepost.worker.protocol.kinds import DEFAULT_KINDS
from fencepost.worker.protocol.slots import Places
from fencepost.worker.task import Run, registered, task
from fencepost.worker.timing import Timing
from fencepost.worker.worker import Worker

CLAIMS_PER_REPLY: Final = 500  # the real owner's limit per turn


@task("wait")
async def wait(_: Run) -> None:
    """Wait forever."""
    await asyncio.Event().wait()


class StubOwner:
    """A stub `client.Admission` that issues `count` claims and accepts every request."""

    def __init__(self, count: int, engine: str | None) -> None:
        """Prepare to issue `count` claims: remote jobs for the URL `engine`, or tasks if it is None."""
        self._unassigned, self._engine = count, engine
        self._unaccepted = count
        self.all_accepted = asyncio.Event()

    async def poll(self, message: Poll) -> PollReply:
        """Issue as many remaining claims as the slots and reply limit allow; with none, first sleep for `wait_s`."""
        batch_size = min(CLAIMS_PER_REPLY, message.slots, self._unassigned)
        claims = [self._claim(message, self._unassigned - n) for n in range(batch_size)]
        self._unassigned -= batch_size
        if not claims:
            await asyncio.sleep(message.wait_s)
        return PollReply(1, "node1", 1, "c", 1, claims, [])

    def _claim(self, poll: Poll, n: int) -> Claim:
        """Return the `n`th synthetic claim: a remote job if an engine URL is set, otherwise the `wait` task."""
        run_id = f"01900000-0000-8000-8000-{n:012}"
        at = "2026-01-01T00:00:00Z"
        target = TaskTarget("wait") if self._engine is None else RemoteTarget("e")
        endpoint = None if self._engine is None else Endpoint(self._engine, 30_000)
        worker = ("w1", poll.incarnation, poll.ledger)
        binding = Binding("c", 1, "demo", "s", at, run_id, 1, "node1", 1, *worker, target_digest(target), "default")
        return Claim(binding, "waits", at, "k" * 64, target, 0, endpoint)

    async def permits(self, message: Permits) -> Sequence[Answer]:
        """Grant every permit."""
        return [Answer("granted", token=n) for n, _ in enumerate(message.items, 1)]

    async def fences(self, message: Fences) -> Sequence[Answer]:
        """Confirm every fence request."""
        return [Answer("fenced") for _ in message.items]

    async def reports(self, message: Reports) -> Sequence[Answer]:
        """Acknowledge all reports, and set `all_accepted` once every attempt has reported its acceptance."""
        self._unaccepted -= sum(isinstance(each, Accept) for each in message.items)
        if self._unaccepted == 0:
            self.all_accepted.set()
        return [Answer("recorded") for _ in message.items]

    async def exchange(self, message: Reports) -> Answers:
        """Acknowledge all reports, and make no offers."""
        return Answers(list(await self.reports(message)))

    async def outputs(self, message: Outputs) -> Sequence[Answer]:
        """Acknowledge and discard the output."""
        return [Answer("recorded") for _ in message.items]


async def _accept_job(_: web.Request) -> web.Response:
    """Respond 202 without starting anything."""
    return web.Response(status=202)


async def _report_running(_: web.Request) -> web.Response:
    """Always respond that the job is running."""
    return web.json_response({"state": "running"})


def _resource_usage() -> str:
    """Return this process's CPU seconds and resident MiB, separated by a space."""
    pages = int(Path("/proc/self/statm").read_text(encoding="ascii").split()[1])
    return f"{process_time()} {pages * os.sysconf('SC_PAGE_SIZE') / 2**20}"


async def _run_worker(kind: str, count: int, url: str) -> None:
    """Run a worker against the stub owner until cancelled.

    Once all attempts are accepted, write the CPU and memory use from before they started to the file `accepted`.
    """
    clock, folder = SystemClock(), Path()
    owner = StubOwner(count, url if kind == "remote" else None)
    ledger = Ledger.open(folder / "ledger", worker="w1", clock=clock, randomness=SystemRandom())
    calls = TaskEngine(signatures(registered()), clock, folder)
    async with RemoteEngine(SecretFiles(folder), networks=[ip_network("127.0.0.0/8")], clock=clock) as remote:
        worker = Worker(
            slots=Places(count),
            ledger=ledger,
            engine=Engines(calls, {"task": calls, "remote": remote}),
            admission=owner,
            clock=clock,
            randomness=SystemRandom(),
            timing=Timing(),
        )
        before = _resource_usage()
        async with asyncio.TaskGroup() as group:
            group.create_task(worker.run())
            await owner.all_accepted.wait()
            (folder / "accepted.new").write_text(before, encoding="ascii")
            (folder / "accepted.new").rename(folder / "accepted")


def main() -> None:
    """Run a stub remote engine (argv `engine PORT`) or a worker (`KIND COUNT URL`) until terminated."""
    kind, *rest = sys.argv[1:]
    if kind == "engine":
        app = web.Application()
        app.add_routes([web.post("/jobs", _accept_job), web.get("/jobs", _report_running)])
        web.run_app(app, host="127.0.0.1", port=int(rest[0]), print=None, access_log=None, backlog=4_096)
        return
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    raise_gc_threshold()
    ensure_limits(Places(int(rest[0])), DEFAULT_KINDS[1:])
    asyncio.run(_run_worker(kind, int(rest[0]), rest[1]))


if __name__ == "__main__":
    main()
