"""Runs `fencepost backup`, with this script's arguments, from a pod other than a voter's.

Around an upload it runs twice: `stage ARGUMENTS` writes a backup, and `record` then reports it to the cluster.

Voters serve backups only on loopback. This script reaches that listener as `kubectl port-forward` does, through the
Kubernetes API. Unlike `exec`, that permission gives no access to a voter's keys, its disk or the recovery credential.
"""

# ruff: noqa: INP001, T201, ASYNC230, ASYNC240 - a standalone script, whose small files are in memory

import asyncio
import json
import os
import shutil
import ssl
import sys
import tempfile
from collections.abc import AsyncIterable
from contextlib import closing, suppress
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import IO

import aiohttp

import fencepost

SERVICE_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
OPERATOR_TOKEN = Path("/mnt/credentials/operator.token")
STAGED = Path("/tmp/staged.json")  # noqa: S108 - a volume that only this script's containers mount
RECORD_ROUNDS = 10
MANAGEMENT_PORT = 7301
PROTOCOL = "v4.channel.k8s.io"
"""Each WebSocket message starts with a channel's number. The first on each channel only repeats the port."""
DATA_CHANNEL = b"\0"
CHUNK_BYTES = 32 << 10


def open_api() -> aiohttp.ClientSession:
    """Return a session with the Kubernetes API, as the pod's service account."""
    host = os.environ["KUBERNETES_SERVICE_HOST"]
    if ":" in host:
        host = f"[{host}]"
    token = (SERVICE_ACCOUNT / "token").read_text().strip()
    tls = ssl.create_default_context(cafile=SERVICE_ACCOUNT / "ca.crt")
    # Strict verification requires certificate extensions that the CAs of older clusters lack.
    tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return aiohttp.ClientSession(
        f"https://{host}:{os.environ['KUBERNETES_SERVICE_PORT']}",
        headers={"Authorization": f"Bearer {token}"},
        connector=aiohttp.TCPConnector(ssl=tls),
    )


async def send_requests(reader: asyncio.StreamReader, tunnel: aiohttp.ClientWebSocketResponse) -> None:
    """Copy the client's bytes to the voter, and close the tunnel when the client disconnects."""
    with suppress(ConnectionError):
        while chunk := await reader.read(CHUNK_BYTES):
            await tunnel.send_bytes(DATA_CHANNEL + chunk)
    await tunnel.close()


async def receive_responses(tunnel: AsyncIterable[aiohttp.WSMessage], writer: asyncio.StreamWriter) -> None:
    """Copy the voter's bytes to the client. Raise ConnectionError if Kubernetes reports an error."""
    opened = set[bytes]()
    async for message in tunnel:
        if message.type is not aiohttp.WSMsgType.BINARY:
            raise ConnectionError(message.data)
        channel, payload = message.data[:1], message.data[1:]
        if channel not in opened:
            opened.add(channel)
        elif channel == DATA_CHANNEL:
            writer.write(payload)
            await writer.drain()
        else:
            raise ConnectionError(payload.decode(errors="replace"))


async def forward(
    api: aiohttp.ClientSession, pod: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Connect a local client to a voter. On an error, log it and disconnect, so that the client tries the next."""
    namespace = (SERVICE_ACCOUNT / "namespace").read_text().strip()
    path = f"/api/v1/namespaces/{namespace}/pods/{pod}/portforward?ports={MANAGEMENT_PORT}"
    with closing(writer):
        try:
            async with api.ws_connect(path, protocols=[PROTOCOL]) as tunnel:
                sending = asyncio.create_task(send_requests(reader, tunnel))  # noqa: TID251 - cancelled below
                try:
                    await receive_responses(tunnel, writer)
                finally:
                    sending.cancel()
        except aiohttp.WSServerHandshakeError as error:
            advice = "check that the pod is running, and that this service account may use pods/portforward"
            print(f"cannot reach {pod}: Kubernetes responded with {error.status}; {advice}", file=sys.stderr)
        except (aiohttp.ClientError, OSError) as error:
            print(f"the connection to {pod} failed: {error}", file=sys.stderr)


async def back_up(urls: list[str], arguments: list[str], output: IO[bytes] | None = None) -> int:
    """Run the command against the voters at `urls`, and return its exit status."""
    with tempfile.TemporaryDirectory() as folder:
        config = write_config(Path(folder), urls)
        argv = ["fencepost", "backup", "--config", str(config), *arguments]
        command = await asyncio.create_subprocess_exec(*argv, stdout=output)
        return await command.wait()


def write_config(folder: Path, urls: list[str]) -> Path:
    """Write the operator's configuration, and return its path."""
    # The mounted token is readable by the group, which Fencepost rejects.
    shutil.copyfile(OPERATOR_TOKEN, folder / "operator.token")
    config = folder / "operator.toml"
    config.write_text(f'management_urls = {json.dumps(urls)}\ncredential = "operator.token"\n')
    return config


async def record(urls: list[str]) -> int:
    """Report the staged backup to each voter in turn until one accepts it, and return an exit status."""
    staged = json.loads(STAGED.read_text())
    body = {"voter": staged["voter"], "applied_index": staged["applied_index"]}
    headers = {"Authorization": f"Bearer {OPERATOR_TOKEN.read_text().strip()}", "Idempotency-Key": fencepost.new_key()}
    async with aiohttp.ClientSession(headers=headers, timeout=aiohttp.ClientTimeout(total=30)) as session:
        for url in urls * RECORD_ROUNDS:
            try:
                async with session.post(f"{url}/v1/backup", json=body) as response:
                    if response.status == HTTPStatus.OK:
                        print(f"recorded the upload of {staged['file']}")
                        return 0
                    cause = await response.text()
            except (aiohttp.ClientError, TimeoutError) as error:
                cause = str(error) or "no response"
            await asyncio.sleep(1)
    print(f"the backup was uploaded, but `fencepost status` may not show it: {cause}", file=sys.stderr)
    return 1


async def run_step(pods: list[str], arguments: list[str]) -> int:
    """Open a local port for each voter, run the step that the arguments select, and return its exit status."""
    async with open_api() as api:
        servers = [await asyncio.start_server(partial(forward, api, pod), "127.0.0.1", 0) for pod in pods]
        urls = [f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}" for server in servers]
        match arguments:
            case ["stage", *options]:
                with STAGED.open("wb") as output:
                    return await back_up(urls, [*options, "--unrecorded", "--json"], output)
            case ["record"]:
                return await record(urls)
            case _:
                return await back_up(urls, arguments)


def main() -> None:
    """Back up the cluster whose pods are listed in $VOTER_PODS."""
    os.umask(0o077)
    sys.exit(asyncio.run(run_step(os.environ["VOTER_PODS"].split(), sys.argv[1:])))


if __name__ == "__main__":
    main()
