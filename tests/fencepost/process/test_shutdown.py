"""One signal starts a graceful shutdown, and a further Ctrl-C exits at once."""

import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

PROGRAM = """
import asyncio
from fencepost.process.shutdown import on_signal

async def serve():
    asked = asyncio.Event()
    def stop():
        print("stopping", flush=True)
        asked.set()
    on_signal(stop)
    print("ready", flush=True)
    await asked.wait()
    {then}

asyncio.run(serve())
print("stopped", flush=True)
"""


@contextmanager
def process(then: str) -> Iterator[subprocess.Popen[str]]:
    words = [sys.executable, "-c", PROGRAM.format(then=then)]
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as found:
        try:
            yield found
        finally:
            found.kill()


def line(found: subprocess.Popen[str]) -> str:
    assert found.stdout is not None
    return found.stdout.readline().strip()


@pytest.mark.parametrize(
    "then",
    ["await asyncio.sleep(60)", "while True: pass"],
    ids=["waiting for work to end", "wedged, so that no event is handled any more"],
)
def test_a_further_ctrl_c_exits_immediately(then: str) -> None:
    with process(then) as found:
        assert line(found) == "ready"
        found.send_signal(signal.SIGTERM)
        assert line(found) == "stopping"
        found.send_signal(signal.SIGINT)
        rest, stderr = found.communicate(timeout=20)
        assert (found.returncode, rest) == (1, ""), "nothing is tidied up"
        assert json.loads(stderr)["why"] == "SIGINT while stopping"


def test_a_further_sigterm_does_not_disturb_the_shutdown() -> None:
    with process("import signal; signal.raise_signal(signal.SIGTERM); await asyncio.sleep(0.01)") as found:
        assert line(found) == "ready"
        found.send_signal(signal.SIGINT)
        rest, stderr = found.communicate(timeout=20)
        assert (found.returncode, rest, stderr) == (0, "stopping\nstopped\n", "")
