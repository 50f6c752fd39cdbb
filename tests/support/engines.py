"""A harness for each engine, used by the contract tests in `tests/worker/engine/test_contract.py`.

Jobs run until the test or the engine stops them. Launches and liveness are observed outside the engine.
"""

import asyncio
import threading
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Protocol

from fencepost.worker.engine.base import Engine
from fencepost.worker.engine.commands.record import Limits
from fencepost.worker.engine.linux import host
from fencepost.worker.engine.python_tasks.signature import signatures
from fencepost.worker.engine.python_tasks.tasks import TaskEngine
from fencepost.worker.protocol import Claim, CommandTarget, TaskTarget
from fencepost.worker.task import Run
from tests.explore.simulate.engine import FOR_EVER_S, Behaviour, Machine, SimulatedEngine
from tests.explore.simulate.loop import Lifetime
from tests.explore.simulate.plan import Plan
from tests.support import commands, remote_engines
from tests.support.fake_owner import claim
from tests.support.pods import PodNamespace, pod_claim, script
from tests.support.receiver import OK, delivery_claim, receiver, webhook_engine


class EngineHarness(Protocol):
    """An engine and its environment, running the first attempt of one run."""

    run_id: str

    def incarnation(self) -> AbstractAsyncContextManager[Engine]:
        """Yield the engine of one worker incarnation. Exiting simulates a crash, which detached jobs survive."""
        ...

    def claim(self) -> Claim:
        """Return a claim for a job that runs until `finish_job`."""
        ...

    def unstartable_claim(self) -> Claim:
        """Return a claim for a job that the engine cannot start."""
        ...

    def launch_count(self) -> int: ...

    async def wait_for_launch(self) -> None: ...

    async def is_alive(self) -> bool: ...

    def finish_job(self) -> None:
        """Let the job exit successfully."""
        ...


async def _until(condition: Callable[[], bool]) -> None:
    """Poll until the condition holds; raise TimeoutError after 20 s."""
    async with asyncio.timeout(20):
        while not condition():  # noqa: ASYNC110 - polls files and other processes
            await asyncio.sleep(0.005)


class CommandHarness:
    """Real processes that exit slowly on SIGTERM."""

    SCRIPT = """
        echo begun >> begun
        trap 'sleep 0.3; exit 3' TERM
        while [ ! -e end ]; do sleep 0.01; done"""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.run_id = folder.name  # must be unique on this host

    @asynccontextmanager
    async def incarnation(self) -> AsyncIterator[Engine]:
        yield commands.engine(self.folder, Limits(stop_grace_s=5.0, drain_s=0.2))
        commands.cleanup_stack.close()

    def claim(self) -> Claim:
        return self._claim("sh", "-c", self.SCRIPT)

    def unstartable_claim(self) -> Claim:
        return self._claim(str(self.folder / "no-such-program"))

    def _claim(self, *argv: str) -> Claim:
        """Return a claim that runs `argv` in the harness's folder."""
        target = CommandTarget(argv=argv, cwd=str(self.folder))
        return claim((self.run_id, 1), incarnation="i", ledger="l", target=target)

    def launch_count(self) -> int:
        path = self.folder / "begun"
        return path.read_text().count("begun") if path.exists() else 0

    async def wait_for_launch(self) -> None:
        await _until(self.launch_count)

    async def is_alive(self) -> bool:
        return bool(host.find_by_environment(self.run_id, 1))

    def finish_job(self) -> None:
        (self.folder / "end").touch()


class WebhookHarness:
    """A real endpoint that responds once `finish_job` is called. It detects closed connections after a short delay."""

    run_id = "r1"

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.may_answer = asyncio.Event()

    @asynccontextmanager
    async def incarnation(self) -> AsyncIterator[Engine]:
        async with receiver(self._answer) as self.endpoint, webhook_engine(self.folder) as engine:
            yield engine

    async def _answer(self, writer: asyncio.StreamWriter) -> None:
        """Send interim responses until `finish_job`, then 200."""
        while not self.may_answer.is_set():  # only a write detects a closed connection
            writer.write(b"HTTP/1.1 102 Processing\r\n\r\n")
            await writer.drain()
            await asyncio.sleep(0.01)
        writer.write(OK)
        await writer.drain()

    def claim(self) -> Claim:
        return delivery_claim(self.endpoint.url)

    def unstartable_claim(self) -> Claim:
        return delivery_claim(self.endpoint.url, sign_with=("no-such-secret",))

    def launch_count(self) -> int:
        return len(self.endpoint.received)

    async def wait_for_launch(self) -> None:
        await _until(self.endpoint.request_arrived.is_set)

    async def is_alive(self) -> bool:
        """Wait for any delivery's connection to close and return False; raise TimeoutError if it stays open."""
        if self.launch_count():
            async with asyncio.timeout(5):
                await self.endpoint.hung_up.wait()
        return False

    def finish_job(self) -> None:
        self.may_answer.set()


class TaskHarness:
    """In-process async tasks that exit slowly when cancelled."""

    run_id = "r1"

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.may_end = threading.Event()
        self.count = 0
        self.is_running = False

    async def function(self, _: Run) -> None:
        """The task: wait for `finish_job` or cancellation."""
        with self._running():
            try:
                while not self.may_end.is_set():  # noqa: ASYNC110 - another thread may set it
                    await asyncio.sleep(0.005)
            except asyncio.CancelledError:
                await asyncio.sleep(0.05)
                raise

    @contextmanager
    def _running(self) -> Iterator[None]:
        """Count a launch and set `is_running` for the duration of the block."""
        self.count += 1
        self.is_running = True
        try:
            yield
        finally:
            self.is_running = False

    @asynccontextmanager
    async def incarnation(self) -> AsyncIterator[Engine]:
        engine = TaskEngine(signatures({"work": self.function}), commands.HostClock(), self.folder)
        yield engine
        self.may_end.set()  # in-process tasks die with their worker
        await _until(lambda: not engine.calls)

    def claim(self) -> Claim:
        return claim((self.run_id, 1), incarnation="i", ledger="l", target=TaskTarget("work"))

    def unstartable_claim(self) -> Claim:
        target = TaskTarget("work", {"unheard_of": 1})
        return claim((self.run_id, 1), incarnation="i", ledger="l", target=target)

    def launch_count(self) -> int:
        return self.count

    async def wait_for_launch(self) -> None:
        await _until(self.launch_count)

    async def is_alive(self) -> bool:
        return self.is_running

    def finish_job(self) -> None:
        self.may_end.set()


class BlockingTaskHarness(TaskHarness):
    """Threaded tasks, which can only be cancelled cooperatively."""

    def function(self, run: Run) -> None:
        """The task: block until `finish_job`, or raise InterruptedError once cancelled."""
        with self._running():
            while not self.may_end.wait(0.005):
                if run.cancelled:
                    time.sleep(0.05)
                    raise InterruptedError


class RemoteHarness:
    """Jobs on the reference remote engine that exit slowly when cancelled."""

    run_id = "r1"

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.service = remote_engines.RemoteService(folder)

    @asynccontextmanager
    async def incarnation(self) -> AsyncIterator[Engine]:
        self.service.start()
        async with remote_engines.remote_engine(self.folder) as engine:
            yield engine

    def claim(self) -> Claim:
        return remote_engines.remote_claim(self.service.url, self.service.job_body)

    def unstartable_claim(self) -> Claim:
        return remote_engines.remote_claim(self.service.url, "no JSON")

    def launch_count(self) -> int:
        return self.service.launch_count()

    async def wait_for_launch(self) -> None:
        await _until(self.launch_count)

    async def is_alive(self) -> bool:
        return self.service.is_alive()

    def finish_job(self) -> None:
        self.service.finish_job()


class PodHarness:
    """Pods on a real API server, whose containers exit slowly on SIGTERM. The caller enters `running()`."""

    run_id = "r1"

    def __init__(self, folder: Path) -> None:
        self.namespace = PodNamespace(folder)
        self.kubelet, self.running = self.namespace.kubelet, self.namespace.running

    def incarnation(self) -> AbstractAsyncContextManager[Engine]:
        return self.namespace.engine()

    def claim(self) -> Claim:
        return pod_claim(script(CommandHarness.SCRIPT))

    def unstartable_claim(self) -> Claim:
        return pod_claim(script("true", resources={"limits": {"memory": "plenty"}}))

    def launch_count(self) -> int:
        return len(self.kubelet.starts)

    async def wait_for_launch(self) -> None:
        await _until((self.kubelet.folder / "begun").exists)

    async def is_alive(self) -> bool:
        return self.namespace.has_live_process()

    def finish_job(self) -> None:
        (self.kubelet.folder / "end").touch()


class SimulatedHarness:
    """The simulator's engine, on a real clock."""

    run_id = "r1"

    def __init__(self, _: Path) -> None:
        self.counted: Counter[tuple[str, int]] = Counter()
        nothing = SimpleNamespace(stopped=lambda _: None)
        world = SimpleNamespace(
            loop=SimpleNamespace(now_s=0.0, after=self._after),
            clocks={"host": commands.HostClock()},
            note=lambda *_, **__: None,
            checker=SimpleNamespace(
                started=lambda key: self.counted.update([key]),
                causes=nothing,
                submitted=lambda *_: None,
                report_all=lambda *_: None,
            ),
            bank=SimpleNamespace(started=lambda _: None, stopped=lambda _: None),
            plan=Plan(seed=0),
            behaviour_of=self._behaviour,
        )
        self.machine = Machine(world, "host")
        self.world = world

    def _after(self, delay_s: float, _: object, callback: Callable[..., None], *args: object) -> None:
        """Stand in for the simulated loop's `after`, omitting timers that would never fire."""
        if delay_s < FOR_EVER_S:
            asyncio.get_running_loop().call_later(delay_s, callback, *args)

    def _behaviour(self, made: Claim) -> Behaviour:
        """Return a refusal for the unstartable claim, and otherwise a job that runs until stopped."""
        if made == self.unstartable_claim():
            return Behaviour(accepts="refuses")
        return Behaviour(lasts_s=FOR_EVER_S, addressable=True, stop_delay_s=0.05, stop_exit_code=3)

    @asynccontextmanager
    async def incarnation(self) -> AsyncIterator[Engine]:
        lifetime = Lifetime("host")
        yield SimulatedEngine(self.world, self.machine, lifetime)
        self.machine.worker_died(lifetime, power=False)

    def claim(self) -> Claim:
        return claim((self.run_id, 1), incarnation="i", ledger="l")

    def unstartable_claim(self) -> Claim:
        return claim((self.run_id, 1), incarnation="i", ledger="l", target=CommandTarget(argv=("no-such-program",)))

    def launch_count(self) -> int:
        return self.counted[self.run_id, 1]

    async def wait_for_launch(self) -> None:
        await _until(self.launch_count)

    async def is_alive(self) -> bool:
        work = self.machine.works.get((self.run_id, 1))
        return work is not None and work.alive

    def finish_job(self) -> None:
        self.machine.end(self.machine.works[self.run_id, 1], 0)


HARNESSES: Mapping[str, Callable[[Path], EngineHarness]] = frozendict(
    {
        "commands": CommandHarness,
        "webhooks": WebhookHarness,
        "tasks": TaskHarness,
        "blocking tasks": BlockingTaskHarness,
        "remote": RemoteHarness,
        "pods": PodHarness,
        "simulated": SimulatedHarness,
    }
)
