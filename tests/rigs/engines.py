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
from types import MappingProxyType, SimpleNamespace
from typing import Protocol

from fencepost.worker.engine import host
from fencepost.worker.engine.base import Engine
from fencepost.worker.engine.record import Limits
from fencepost.worker.engine.signature import signatures
from fencepost.worker.engine.tasks import TaskEngine
from fencepost.worker.protocol import Claim, CommandTarget, TaskTarget
from fencepost.worker.task import Run
from tests.explore.simulate.engine import FOR_EVER_S, Machine, Manner, SimulatedEngine
from tests.explore.simulate.loop import Life
from tests.explore.simulate.plan import Plan
from tests.rigs import commands, remote_engines
from tests.rigs.pods import PodNamespace, pod_claim, script
from tests.rigs.receiver import OK, delivery, receiver, webhooks
from tests.rigs.worker import claim


class Rig(Protocol):
    """An engine and its environment, running the first attempt of one run."""

    run_id: str

    def life(self) -> AbstractAsyncContextManager[Engine]:
        """Yield the engine of one worker incarnation. Exiting simulates a crash, which detached jobs survive."""
        ...

    def claim(self) -> Claim:
        """A claim of work that lasts until `end`."""
        ...

    def impossible(self) -> Claim:
        """A claim of work that cannot be started."""
        ...

    def begun(self) -> int:
        """Return the number of launches."""
        ...

    async def until_begun(self) -> None: ...

    async def is_alive(self) -> bool: ...

    def end(self) -> None:
        """Let the work succeed by itself."""
        ...


async def _until(holds: Callable[[], bool]) -> None:
    async with asyncio.timeout(20):
        while not holds():  # noqa: ASYNC110 - polls files and other processes
            await asyncio.sleep(0.005)


class Commands:
    """Real processes that exit slowly on SIGTERM."""

    SCRIPT = """
        echo begun >> begun
        trap 'sleep 0.3; exit 3' TERM
        while [ ! -e end ]; do sleep 0.01; done"""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.run_id = folder.name  # must be unique on this host

    @asynccontextmanager
    async def life(self) -> AsyncIterator[Engine]:
        yield commands.engine(self.folder, Limits(stop_grace_s=5.0, drain_s=0.2))
        commands.opened.close()

    def claim(self) -> Claim:
        return self._claim("sh", "-c", self.SCRIPT)

    def impossible(self) -> Claim:
        return self._claim(str(self.folder / "no-such-program"))

    def _claim(self, *argv: str) -> Claim:
        target = CommandTarget(argv=argv, cwd=str(self.folder))
        return claim((self.run_id, 1), incarnation="i", ledger="l", target=target)

    def begun(self) -> int:
        path = self.folder / "begun"
        return path.read_text().count("begun") if path.exists() else 0

    async def until_begun(self) -> None:
        await _until(self.begun)

    async def is_alive(self) -> bool:
        return bool(host.find_by_environment(self.run_id, 1))

    def end(self) -> None:
        (self.folder / "end").touch()


class Webhooks:
    """A real endpoint that responds once `end` is called. It detects closed connections after a short delay."""

    run_id = "r1"

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.may_answer = asyncio.Event()

    @asynccontextmanager
    async def life(self) -> AsyncIterator[Engine]:
        async with receiver(self._answer) as self.endpoint, webhooks(self.folder) as engine:
            yield engine

    async def _answer(self, writer: asyncio.StreamWriter) -> None:
        while not self.may_answer.is_set():  # only a write detects a closed connection
            writer.write(b"HTTP/1.1 102 Processing\r\n\r\n")
            await writer.drain()
            await asyncio.sleep(0.01)
        writer.write(OK)
        await writer.drain()

    def claim(self) -> Claim:
        return delivery(self.endpoint.url)

    def impossible(self) -> Claim:
        return delivery(self.endpoint.url, sign_with=("no-such-secret",))

    def begun(self) -> int:
        return len(self.endpoint.received)

    async def until_begun(self) -> None:
        await _until(self.endpoint.came.is_set)

    async def is_alive(self) -> bool:
        if self.begun():
            async with asyncio.timeout(5):
                await self.endpoint.hung_up.wait()
        return False

    def end(self) -> None:
        self.may_answer.set()


class Tasks:
    """In-process async tasks that exit slowly when cancelled."""

    run_id = "r1"

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.may_end = threading.Event()
        self.count = 0
        self.is_running = False

    async def function(self, _: Run) -> None:
        with self._running():
            try:
                while not self.may_end.is_set():  # noqa: ASYNC110 - another thread may set it
                    await asyncio.sleep(0.005)
            except asyncio.CancelledError:
                await asyncio.sleep(0.05)
                raise

    @contextmanager
    def _running(self) -> Iterator[None]:
        self.count += 1
        self.is_running = True
        try:
            yield
        finally:
            self.is_running = False

    @asynccontextmanager
    async def life(self) -> AsyncIterator[Engine]:
        engine = TaskEngine(signatures({"work": self.function}), commands.HostClock(), self.folder)
        yield engine
        self.may_end.set()  # in-process tasks die with their worker
        await _until(lambda: not engine.calls)

    def claim(self) -> Claim:
        return claim((self.run_id, 1), incarnation="i", ledger="l", target=TaskTarget("work"))

    def impossible(self) -> Claim:
        target = TaskTarget("work", {"unheard_of": 1})
        return claim((self.run_id, 1), incarnation="i", ledger="l", target=target)

    def begun(self) -> int:
        return self.count

    async def until_begun(self) -> None:
        await _until(self.begun)

    async def is_alive(self) -> bool:
        return self.is_running

    def end(self) -> None:
        self.may_end.set()


class BlockingTasks(Tasks):
    """Threaded tasks, which can only be cancelled cooperatively."""

    def function(self, run: Run) -> None:
        with self._running():
            while not self.may_end.wait(0.005):
                if run.cancelled:
                    time.sleep(0.05)
                    raise InterruptedError


class Remote:
    """Jobs on the reference remote engine that exit slowly when cancelled."""

    run_id = "r1"

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.service = remote_engines.Service(folder)

    @asynccontextmanager
    async def life(self) -> AsyncIterator[Engine]:
        self.service.start()
        async with remote_engines.remote(self.folder) as engine:
            yield engine

    def claim(self) -> Claim:
        return remote_engines.job(self.service.url, self.service.job_body)

    def impossible(self) -> Claim:
        return remote_engines.job(self.service.url, "no JSON")

    def begun(self) -> int:
        return self.service.begun()

    async def until_begun(self) -> None:
        await _until(self.begun)

    async def is_alive(self) -> bool:
        return self.service.is_alive()

    def end(self) -> None:
        self.service.end()


class Pods:
    """Pods on a real API server, whose containers exit slowly on SIGTERM. The caller enters `running()`."""

    run_id = "r1"

    def __init__(self, folder: Path) -> None:
        self.namespace = PodNamespace(folder)
        self.kubelet, self.running = self.namespace.kubelet, self.namespace.running

    def life(self) -> AbstractAsyncContextManager[Engine]:
        return self.namespace.engine()

    def claim(self) -> Claim:
        return pod_claim(script(Commands.SCRIPT))

    def impossible(self) -> Claim:
        return pod_claim(script("true", resources={"limits": {"memory": "plenty"}}))

    def begun(self) -> int:
        return len(self.kubelet.starts)

    async def until_begun(self) -> None:
        await _until((self.kubelet.folder / "begun").exists)

    async def is_alive(self) -> bool:
        return self.namespace.has_live_process()

    def end(self) -> None:
        (self.kubelet.folder / "end").touch()


class Simulated:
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
                judge=lambda *_: None,
            ),
            plan=Plan(seed=0),
            manner_of=self._manner,
        )
        self.machine = Machine(world, "host")
        self.world = world

    def _after(self, length_s: float, _: object, act: Callable[..., None], *args: object) -> None:
        if length_s < FOR_EVER_S:
            asyncio.get_running_loop().call_later(length_s, act, *args)

    def _manner(self, made: Claim) -> Manner:
        if made == self.impossible():
            return Manner(accepts="refuses")
        return Manner(lasts_s=FOR_EVER_S, addressable=True, obeys_s=0.05, obeys_with=3)

    @asynccontextmanager
    async def life(self) -> AsyncIterator[Engine]:
        life = Life("host")
        yield SimulatedEngine(self.world, self.machine, life)
        self.machine.worker_died(life, power=False)

    def claim(self) -> Claim:
        return claim((self.run_id, 1), incarnation="i", ledger="l")

    def impossible(self) -> Claim:
        return claim((self.run_id, 1), incarnation="i", ledger="l", target=CommandTarget(argv=("no-such-program",)))

    def begun(self) -> int:
        return self.counted[self.run_id, 1]

    async def until_begun(self) -> None:
        await _until(self.begun)

    async def is_alive(self) -> bool:
        work = self.machine.works.get((self.run_id, 1))
        return work is not None and work.alive

    def end(self) -> None:
        self.machine.end(self.machine.works[self.run_id, 1], 0)


RIGS: Mapping[str, Callable[[Path], Rig]] = MappingProxyType(
    {
        "commands": Commands,
        "webhooks": Webhooks,
        "tasks": Tasks,
        "blocking tasks": BlockingTasks,
        "remote": Remote,
        "pods": Pods,
        "simulated": Simulated,
    }
)
