"""Sends worker requests to the real admission route handlers."""

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Reply, Request
from fencepost.runner.admission.routes import admission_routes
from fencepost.runner.authorization import ADMISSION
from fencepost.worker.protocol import CannotTell, Poll
from fencepost.worker.protocol.targets import supported_extensions
from tests.support.runner import Voter

POLL = Poll(
    version=1,
    incarnation="i1",
    ledger="l1",
    life=1,
    number=1,
    epoch=0,
    slots=0,
    held=[],
    extensions=sorted(supported_extensions()),
)
JSON, MSGPACK = "application/json", "application/msgpack"


async def post(voter: Voter, path: str, body: bytes, content_type: str = JSON) -> Reply:
    """Authorize and handle a POST from worker `w1` without a socket. A `Problem` propagates."""
    (route,) = [route for route in admission_routes(voter.admission) if route.path == path]
    principal = Principal("w1", "worker")
    ADMISSION[route.method, path].authorize(principal)
    return await route.handler(Request("POST", path, {}, {}, {}, body, content_type, principal))


def cannot_tell_reports(count: int) -> list[CannotTell]:
    """Return one `CannotTell` report for each of the runs r0, r1, …."""
    return [CannotTell(run_id=f"r{n}", attempt=1, incarnation="i1", ledger="l1") for n in range(count)]
