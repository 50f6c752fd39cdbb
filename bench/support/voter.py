"""A voter process with the compare-and-set state machine: `python -m bench.support.voter PLAN NAME`.

It uses the same node, links and listener as `fencepost runner`. Load comes over HTTP or, like the runner's, from within
the process.
"""

import asyncio
import secrets
import signal
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import msgspec

from bench.support import inside
from bench.support.cells import Cells
from bench.support.figures import Load
from bench.support.plan import Plan
from fencepost.cluster.errors import NotApplied, OutcomeUnknown
from fencepost.cluster.http.access import VOTERS
from fencepost.cluster.http.auth import Authenticator, Principal
from fencepost.cluster.http.listener import Listener, Reply, Request, Route, SocketRoute, bind_socket
from fencepost.cluster.http.load_limits import DEFAULT_LIMITS, Limits
from fencepost.cluster.http.problem import Problem
from fencepost.cluster.membership.addresses import AddressBook
from fencepost.cluster.node import Node
from fencepost.cluster.ports import Timing
from fencepost.cluster.transport import websocket
from fencepost.cluster.transport.websocket import PeerLinks
from fencepost.process.system import SystemClock, log_to_stderr
from fencepost.process.voter.runner_process import GIL_SWITCH_INTERVAL_S

MAX_BODY_BYTES = 1 << 20


def routes(node: Node, peers: PeerLinks) -> list[Route | SocketRoute]:
    """Return the Raft and benchmark routes."""

    async def cells(request: Request) -> Reply:
        """Propose the body as a command and return its result; respond 503 if it is not confirmed."""
        try:
            result = (await node.propose(request.body)).result
        except NotApplied as error:
            raise Problem(503, "Service Unavailable", str(error), "not_done") from None
        except OutcomeUnknown as error:
            raise Problem(503, "Service Unavailable", str(error), "unknown") from None
        assert isinstance(result, bytes)
        return Reply(body=result, content_type="application/octet-stream")

    async def load(request: Request) -> Reply:
        """Run the requested load inside this process and return the measurements."""
        return Reply(body=msgspec.json.encode(await inside.measure(node, msgspec.json.decode(request.body, type=Load))))

    async def fill(request: Request) -> Reply:
        """Create as many cells as the body specifies, and respond with the elapsed seconds."""
        return Reply(body=msgspec.json.encode(await inside.fill(node, int(request.body))))

    async def status(_request: Request) -> Reply:
        """Return this voter's Raft status as JSON."""
        return Reply(body=msgspec.json.encode(node.status()))

    return [
        SocketRoute(websocket.PATH, peers.accept, max_message_bytes=websocket.MAX_MESSAGE_BYTES),
        Route("POST", "/bench/cells", cells),
        Route("POST", "/bench/load", load),
        Route("POST", "/bench/fill", fill),
        Route("GET", "/bench/status", status),
    ]


async def serve(plan: Plan, name: str) -> None:
    """Run the benchmark voter `name`, with its peer links and HTTP listener, until SIGTERM."""
    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    async with AsyncExitStack() as stack:
        socket = stack.enter_context(bind_socket("bench", "127.0.0.1", plan.ports[name]))
        randomness = secrets.SystemRandom()
        node = Node.open(
            Path(plan.folder) / name,
            name=name,
            cluster_id=plan.cluster_id,
            members=plan.ports.keys(),
            machine=Cells(),
            clock=SystemClock(),
            randomness=randomness,
            timing=Timing(),
        )
        stack.push_async_callback(node.close)
        token = plan.token.encode("ascii")
        urls = {member: f"http://127.0.0.1:{port}" for member, port in plan.ports.items()}
        peers = PeerLinks(node=node, addresses=AddressBook(urls), token=token, randomness=randomness)
        served = routes(node, peers)
        listener = Listener(
            name="bench",
            socket=socket,
            bearers=Authenticator([(Principal(name="bench", role="cluster"), token)]),
            routes=served,
            access={(each.method, each.path): VOTERS for each in served},
            max_body_bytes=MAX_BODY_BYTES,
            limits=Limits(requests_per_caller=DEFAULT_LIMITS.requests),
        )
        await listener.start()
        stack.push_async_callback(listener.close)
        async with asyncio.TaskGroup() as group:
            parts = [group.create_task(part) for part in (node.run(), peers.run(), listener.watch())]
            await stopping.wait()
            for part in parts:
                part.cancel()


def main(plan: str, name: str) -> None:
    """Run voter `name` of the cluster described in the JSON file `plan`, until SIGTERM.

    Also configures logging to stderr and the interpreter's thread switch interval.
    """
    log_to_stderr(node=name)
    sys.setswitchinterval(GIL_SWITCH_INTERVAL_S)
    asyncio.run(serve(msgspec.json.decode(Path(plan).read_bytes(), type=Plan), name))


if __name__ == "__main__":
    main(*sys.argv[1:])
