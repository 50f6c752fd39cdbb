"""Idle workers, simulated in one process with the product's admission client. Their tasks are never scheduled.

Usage: python -m bench.support.idle_fleet COUNT WORKER.toml...

The workers are spread over the configurations' credentials. Each failed poll prints a line that starts with `FAILED`.
"""

import asyncio
import resource
import secrets
import ssl
import sys
import tomllib
from collections.abc import Sequence
from contextlib import nullcontext
from itertools import count
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from fencepost.worker.admission.client import RequestFailed
from fencepost.worker.admission.http_client import HttpAdmission
from fencepost.worker.protocol import VERSION, Poll
from fencepost.worker.protocol.slots import Places
from fencepost.worker.protocol.targets import supported_extensions
from fencepost.worker.protocol.task_form import Parameter, TaskForm

FAILED: Final = "poll failed:"
POLL_S: Final = 5.0
MAX_CONNECTING: Final = 32
"""One process is too slow for more handshakes at once; the voters would drop them."""
TASKS: Final = [TaskForm(f"app.task{n}", (Parameter("id", ("integer",)),)) for n in range(10)]


async def poll_forever(admission: HttpAdmission, delay_s: float, connecting: asyncio.Semaphore) -> None:
    """Poll as a worker with default settings and nothing to do, starting after `delay_s`."""
    poll = Poll(VERSION, secrets.token_hex(16), secrets.token_hex(16), life=1, number=0, epoch=0, slots=8, held=[])
    poll = replace(poll, reserve=4, places=Places(8), serves=["task"], tasks=TASKS, code_version="app")
    poll = replace(poll, extensions=sorted(supported_extensions()))
    await asyncio.sleep(delay_s)
    async with admission:
        for number in count(1):
            try:
                async with nullcontext() if poll.wait_s else connecting:
                    reply = await admission.poll(replace(poll, number=number))
                poll = replace(poll, epoch=reply.epoch, wait_s=POLL_S)
            except RequestFailed as error:
                print(FAILED, error, flush=True)
                poll = replace(poll, wait_s=0)
                await asyncio.sleep(error.retry_after_s or 1)


def read_credential(path: Path) -> tuple[list[str], bytes, ssl.SSLContext]:
    """Return the admission URLs, token and TLS context of a worker configuration."""
    config = tomllib.loads(path.read_text(encoding="utf-8"))
    context = ssl.create_default_context(cafile=path.parent / config["tls"]["ca"])
    context.load_cert_chain(path.parent / config["tls"]["certificate"])
    return config["admission_urls"], (path.parent / config["credential"]).read_bytes().strip(), context


async def simulate(workers: int, credentials: Sequence[tuple[list[str], bytes, ssl.SSLContext]]) -> None:
    """Run the workers, whose polls are spread evenly over time."""
    connecting = asyncio.Semaphore(MAX_CONNECTING)
    async with asyncio.TaskGroup() as group:
        for n in range(workers):
            urls, token, context = credentials[n % len(credentials)]
            admission = HttpAdmission(urls, token, secrets.token_hex(4), tls=context)
            group.create_task(poll_forever(admission, POLL_S * n / workers, connecting))


if __name__ == "__main__":
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    asyncio.run(simulate(int(sys.argv[1]), [read_credential(Path(each)) for each in sys.argv[2:]]))
