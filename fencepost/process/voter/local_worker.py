"""Registers the credential of the worker that was set up together with this voter."""

import asyncio
import hashlib
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import Final

import structlog
from msgspec.structs import replace

from fencepost.client.messages import Response
from fencepost.cluster.errors import Unfit
from fencepost.config.files import NodeConfig
from fencepost.fsync import sync_folder
from fencepost.models.access.credentials import ADD_CREDENTIAL, JOIN_CLUSTER, AddCredentialBody, JoinBody
from fencepost.models.calls import Change
from fencepost.provisioning.local_worker import FILE_NAME, POOLS, PendingWorker, read_pending, write_request

RETRY_S: Final = 0.2
SETTLE_TRIES: Final = 50
"""How often a new invitation is presented before a 401 is taken as final. This voter may lag behind the owner."""

SendChange = Callable[[bytes, Change[object]], Awaitable[Response]]
"""Sends a change to the owner, with a bearer token."""

_log = structlog.get_logger("fencepost.runner")


async def register_local_worker(config: NodeConfig, send: SendChange) -> None:
    """Add and redeem the pending worker's invitation, if there is one, waiting as long as there is no owner."""
    try:
        worker = read_pending(config.data_dir)
        if worker is None:
            return
        why = await _register(worker, config, send)
        if why is None:
            _log.info("worker registered", worker=worker.name)
            (config.data_dir / FILE_NAME).unlink()
            sync_folder(config.data_dir)
        else:
            fix = "empty its directory, then run `fencepost worker add NAME | fencepost join DIR`"
            _log.error("worker not registered", worker=worker.name, why=why, fix=fix)
            write_request(config.data_dir, replace(worker, error=why))
    except (Unfit, OSError) as error:
        _log.error("worker registration failed", why=str(error))


async def _register(worker: PendingWorker, config: NodeConfig, send: SendChange) -> str | None:
    """Return why the worker cannot be registered; None once it is. An earlier try may have done either step."""
    operators = (token for each, token in config.principals if each.role == "operator" and each.namespaces is None)
    if (operator := next(operators, None)) is None:
        return "this voter's configuration has no unrestricted operator"
    invitation = hashlib.sha256(worker.secret.encode()).hexdigest()
    add = ADD_CREDENTIAL.call(AddCredentialBody(worker.name, "worker", invitation, pools=list(POOLS)))
    added = await _until_decided(send, operator, add)
    if added.status != HTTPStatus.OK and added.problem.code != "credential_exists":
        return added.problem.detail
    join = JOIN_CLUSTER.call(JoinBody(worker.digest, worker.host))
    for _ in range(SETTLE_TRIES):
        joined = await _until_decided(send, worker.secret.encode(), join)
        if joined.status != HTTPStatus.UNAUTHORIZED:
            return None if joined.status == HTTPStatus.OK else joined.problem.detail
        await asyncio.sleep(RETRY_S)
    return "another credential has its name"


async def _until_decided(send: SendChange, token: bytes, change: Change[object]) -> Response:
    """Repeat an idempotent change while there is no owner or its outcome is unknown."""
    while True:
        response = await send(token, change)
        if response.status < HTTPStatus.INTERNAL_SERVER_ERROR and response.status != HTTPStatus.TOO_MANY_REQUESTS:
            return response
        await asyncio.sleep(RETRY_S)
