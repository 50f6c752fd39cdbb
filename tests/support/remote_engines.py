"""Runs `examples/remote_engine.py` as a subprocess, recording job side effects on disk."""

import asyncio
import json
import signal
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from fencepost.worker.engine.http.remote import PollSettings, RemoteEngine
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.protocol import Claim, Endpoint, RemoteTarget, SecretName
from tests.support import commands
from tests.support.fake_owner import claim
from tests.support.processes import free_base_port, wait_for
from tests.support.receiver import LOOPBACK, write_secret

EXAMPLES = Path(__file__).parents[2] / "examples"
TOKEN = "a-token-for-tests"
QUICK = PollSettings(first_s=0.01, max_s=0.05, missing_s=0.2, silent_s=0.4, recheck_s=0.0)
SERVICE = """
import asyncio, sys
from pathlib import Path
import remote_engine

async def work(headers, payload):
    place = payload["place"]
    with Path(place + ".effects").open("a") as file:
        file.write(f"{headers['X-Attempt']}\\n")
    try:
        while not Path(place + ".go").exists():
            await asyncio.sleep(0.01)
        Path(place + ".ended").touch()
    except asyncio.CancelledError:
        await asyncio.sleep(0.1)  # slow shutdown
        raise
    finally:
        Path(place + ".over").touch()
    return "all is done"

remote_engine.work = work
remote_engine.web.run_app(remote_engine.application(), host="127.0.0.1", port=int(sys.argv[1]), print=None)
"""


class RemoteService:
    """A remote engine whose jobs run until the test releases them.

    A job appends its attempt number to `NAME.effects`, waits for `NAME.go`, then creates `NAME.ended`.
    """

    def __init__(self, folder: Path, name: str = "job") -> None:
        self.file_prefix = folder / name
        self.port = free_base_port(1) + 1  # outside the ephemeral range, so it stays free across restarts
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}/jobs"

    def start(self) -> None:
        """Start the service if needed and wait until it accepts connections."""
        if self._process is not None:
            return
        env = {"ENGINE_TOKEN": TOKEN, "DATABASE": f"{self.file_prefix}.db", "PYTHONDONTWRITEBYTECODE": "1"}
        self._process = subprocess.Popen([sys.executable, "-c", SERVICE, str(self.port)], cwd=EXAMPLES, env=env)
        commands.cleanup_stack.callback(self.kill)
        wait_for("the remote engine", self._is_listening)

    def _is_listening(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def signal(self, number: signal.Signals) -> None:
        assert self._process is not None
        self._process.send_signal(number)

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    def launch_count(self) -> int:
        effects = Path(f"{self.file_prefix}.effects")
        return len(effects.read_text().split()) if effects.exists() else 0

    def is_alive(self) -> bool:
        """Return whether the job has started and is still running."""
        return self._process is not None and self.launch_count() > 0 and not Path(f"{self.file_prefix}.over").exists()

    @property
    def job_body(self) -> str:
        return json.dumps({"place": str(self.file_prefix)})

    def finish_job(self) -> None:
        """Let the job exit successfully."""
        Path(f"{self.file_prefix}.go").touch()


def remote_claim(
    url: str, body: str = "{}", *, attempt: int = 1, timeout_ms: int | None = None, wait_ms: int = 30_000
) -> Claim:
    """Return a claim for a remote job whose endpoint requires a secret."""
    endpoint = Endpoint(url, wait_ms, headers={"Authorization": SecretName("engine")})
    target = RemoteTarget("service", body, timeout_ms)
    return claim(("r1", attempt), incarnation="i", ledger="l", target=target, endpoint=endpoint)


class LoopClock(commands.HostClock):
    """The host's clock, except that monotonic time advances with the running event loop."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._offset_s = super().mono_s() - self._loop.time()

    def mono_s(self) -> float:
        return self._offset_s + self._loop.time()


@asynccontextmanager
async def remote_engine(folder: Path, pace: PollSettings = QUICK) -> AsyncIterator[RemoteEngine]:
    """Yield the remote engine of one worker incarnation."""
    write_secret(folder, "engine", f"Bearer {TOKEN}")
    secrets = SecretFiles(folder / "secrets")
    async with RemoteEngine(secrets, networks=LOOPBACK, clock=LoopClock(), polling=pace) as engine:
        yield engine
