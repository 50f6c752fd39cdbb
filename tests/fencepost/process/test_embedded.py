"""An embedded worker: its lifecycle, its log, and its effect on the host application."""

import asyncio
import logging
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from queue import SimpleQueue

import msgspec
import pytest
import structlog
from aiohttp import web

from fencepost import Run, serving, task
from fencepost.errors import InputError
from fencepost.worker.engine.linux.process_lock import has_holder_exited
from fencepost.worker.errors import LedgerBroken
from fencepost.worker.ledger.row import Consume, Reserve, StoreReceipt
from fencepost.worker.protocol import PollReply, TaskTarget
from fencepost.worker.worker import Worker
from tests.support.fake_owner import claim


@task("test.embedded")
def _noted(run: Run) -> None:
    del run


@pytest.fixture
def _fresh_log() -> Iterator[None]:
    before = structlog.get_config() if structlog.is_configured() else None
    structlog.reset_defaults()
    yield
    structlog.reset_defaults()
    if before is not None:
        structlog.configure(**before)


def worker_file(folder: Path, url: str) -> Path:
    token = folder / "worker1.token"
    token.write_text("t" * 40)
    token.chmod(0o600)
    lines = [
        'name = "worker1"',
        'pools = ["default"]',
        "slots = 1",
        'data_dir = "data"',
        'credential = "worker1.token"',
    ]
    file = folder / "worker.toml"
    file.write_text("\n".join([*lines, f'admission_urls = ["{url}"]\n']))
    return file


@pytest.mark.usefixtures("_fresh_log")
async def test_startup_and_contact_changes_are_logged(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    answers, asked = True, asyncio.Event()

    async def poll(_: web.BaseRequest) -> web.StreamResponse:
        asked.set()
        await asyncio.sleep(0.01)
        reply = PollReply(1, "node1", 1, "cluster", 1, [], [])
        return web.Response(body=msgspec.json.encode(reply), status=200 if answers else 503)

    async def wait_for_log(words: str) -> logging.LogRecord:
        async with asyncio.timeout(20):
            while True:
                found = [each for each in caplog.records if words in each.getMessage()]
                if found:
                    return found[0]
                asked.clear()
                await asked.wait()

    runner = web.ServerRunner(web.Server(poll))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    url = f"http://127.0.0.1:{runner.addresses[0][1]}"
    caplog.set_level(logging.INFO, "fencepost")
    async with serving(worker_file(tmp_path, url)):
        offered = await wait_for_log("serving tasks")
        assert "'test.embedded'" in offered.getMessage()
        assert url in offered.getMessage()
        assert offered.name == "fencepost.embedded"
        answers = False
        lost = await wait_for_log("no contact with the cluster")
        answers = True
        found = await wait_for_log("in contact with the cluster again")
        assert {lost.name, found.name} == {"fencepost.worker.polling"}
    await runner.cleanup()


def test_an_application_without_logging_gets_logs_on_stderr(tmp_path: Path) -> None:
    file = worker_file(tmp_path, "http://127.0.0.1:9")
    program = f"""if True:
        import asyncio, logging, fencepost
        @fencepost.task("test.alone")
        def alone(run): ...
        async def main():
            async with fencepost.serving({str(file)!r}):
                logging.basicConfig()  # from here on the program has a way
                logging.getLogger("fencepost.x").warning("said once")
        asyncio.run(main())
    """
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert "serving tasks: worker='worker1/" in done.stderr
    assert done.stderr.count("said once") == 1


@pytest.fixture
def offline(tmp_path):
    """Yield a worker.toml whose voter refuses connections."""
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        yield worker_file(tmp_path, f"http://127.0.0.1:{unused.getsockname()[1]}")


HOST_APPLICATION = """
import asyncio, atexit, gc, logging, signal, sys, fencepost
fencepost.task("test.host")(lambda run: None)

def settings():
    return [*map(signal.getsignal, signal.Signals)], gc.get_threshold(), [*logging.root.handlers], logging.root.level

async def main():
    before = settings()
    worker = fencepost.serving(sys.argv[1])
    import structlog
    async with worker as state:
        assert state is None and settings() == before and not structlog.is_configured() and structlog.dev.rich
        structlog.get_logger().info("hello")
    return worker

worker = asyncio.run(main())
worker.start()
atexit.register(lambda: print("running at exit:", worker.running))
"""


@pytest.mark.processes
def test_the_host_keeps_its_settings_and_a_started_worker_drains_at_exit(offline):
    done = subprocess.run(
        [sys.executable, "-c", HOST_APPLICATION, offline], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    hello, at_exit = done.stdout.splitlines()
    assert "hello" in hello
    assert at_exit == "running at exit: False"
    assert done.stderr.count("drained") == 2


def test_worker_modules_use_the_library_logger():
    modules = (Path(__file__).parents[3] / "worker").rglob("*.py")
    assert [each.name for each in modules if "structlog.get_logger" in each.read_text()] == []


def test_a_synchronous_worker_starts_once_and_stops_idempotently(offline):
    failures = []
    worker = serving(offline, on_failure=failures.append)
    with worker:
        with pytest.raises(RuntimeError, match="already started"):
            worker.start()
        assert worker.running
    worker.stop()
    assert (worker.running, worker.error, failures) == (False, None, [])


def test_start_raises_configuration_errors_in_the_calling_thread(tmp_path):
    with pytest.raises(InputError, match="missing"):
        serving(tmp_path / "missing.toml").start()


@pytest.mark.parametrize("error", [LedgerBroken, RuntimeError], ids=["broken ledger", "attested"])
def test_the_application_detects_a_stopped_worker(offline, monkeypatch, error):
    run = Worker.run

    async def stop_early(self):
        if error is LedgerBroken:
            raise LedgerBroken("disk full")
        self.retire()
        await run(self)

    monkeypatch.setattr(Worker, "run", stop_early)
    failures = SimpleQueue()
    worker = serving(offline, on_failure=failures.put)
    with worker:
        assert failures.get(timeout=30) is worker.error
        assert isinstance(worker.error, error)
        assert not worker.running


@pytest.mark.parametrize("leaves_a_task", [False, True])
def test_a_worker_that_fails_with_an_unfinished_task_does_not_pass_for_exited(offline, monkeypatch, leaves_a_task):
    async def fail(self):
        made = claim(("r1", 1), incarnation=self.incarnation, ledger="l", target=TaskTarget("test.embedded"))
        receipts.append(receipt := self._engine.receipt_in_advance(made))
        launch = (Reserve(made.binding, "x", "task"), Consume(self.incarnation, 1, 0, 60), StoreReceipt(receipt))
        await self._ledger.steps([(("r1", 1), each) for each in launch if leaves_a_task])
        raise LedgerBroken("disk full")

    monkeypatch.setattr(Worker, "run", fail)
    receipts, failures = [], SimpleQueue()
    with serving(offline, on_failure=failures.put):
        assert isinstance(failures.get(timeout=30), LedgerBroken)
    (ledger,) = offline.parent.rglob("ledger.db")
    assert has_holder_exited(ledger.parent, receipts[0].process_lock) is not leaves_a_task
