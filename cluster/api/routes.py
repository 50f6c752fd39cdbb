"""Routes that a voter serves to other voters."""

import sqlite3
from collections.abc import Awaitable, Callable, Collection
from typing import Final, Protocol

import msgspec

from fencepost.cluster.api.relay import PATH as RELAY_PATH
from fencepost.cluster.api.relay import REFUSALS_PATH, STATUS_PATH, RelayRequest, make_relay_handler
from fencepost.cluster.api.table_page import MAX_ROWS, BadCursor, Page, Value, read_page
from fencepost.cluster.errors import NotApplied, OutcomeUnknown
from fencepost.cluster.http.listener import Reply, Request, Route, SocketRoute
from fencepost.cluster.http.problem import Problem
from fencepost.cluster.http.routing import ANY_METHOD
from fencepost.cluster.ports import Status
from fencepost.cluster.transport import websocket

DEFAULT_ROWS: Final = 100


class ReadableNode(Protocol):
    """The voter behind these routes, such as `fencepost.cluster.node.Node`."""

    def status(self) -> Status:
        """Return this voter's local Raft status: role, term, leader, log indices and peers."""
        ...

    async def read[T](self, query: Callable[[sqlite3.Connection], T]) -> T:
        """Run a query on committed state."""
        ...


def cluster_routes(
    *,
    node: ReadableNode,
    peers: websocket.PeerLinks,
    table_names: Collection[str],
    relay: Callable[[RelayRequest], Awaitable[Reply]],
    program: str,
    refusals: Callable[[bytes], Awaitable[None]],
) -> list[Route | SocketRoute]:
    """Return the routes of a cluster listener.

    Args:
        peers: accepts Raft links.
        table_names: the checkpoint tables that may be read.
        relay: authenticates the original caller and handles a forwarded request locally.
        program: this release's version string.
        refusals: on the owner, accepts another voter's summary of rejected requests.
    """

    async def serve_status(_request: Request) -> Reply:
        """Return this voter's Raft status and `program` as JSON."""
        return Reply(body=msgspec.json.encode({**msgspec.to_builtins(node.status()), "program": program}))

    async def serve_table(request: Request) -> Reply:
        """Return one page of the checkpoint table named in the path."""
        return await _serve_table_page(node, table_names, request)

    async def accept_refusals(request: Request) -> Reply:
        """Pass the posted report of refused requests to `refusals`, and return an empty reply."""
        await refusals(request.body)
        return Reply()

    return [
        SocketRoute(websocket.PATH, peers.accept, max_message_bytes=websocket.MAX_MESSAGE_BYTES),
        Route("GET", STATUS_PATH, serve_status),
        Route("GET", "/cluster/data/{table}", serve_table),
        Route("POST", REFUSALS_PATH, accept_refusals),
        Route(ANY_METHOD, RELAY_PATH, make_relay_handler(relay), may_wait=True),
    ]


async def _serve_table_page(node: ReadableNode, table_names: Collection[str], request: Request) -> Reply:
    """Return a JSON page of this voter's copy of a table; raise Problem for a bad request or during shutdown."""
    name = request.params["table"]
    if name not in table_names:
        raise Problem(404, "Not Found", f"Unknown table {name!r}; known: {', '.join(sorted(table_names))}.", "not_done")
    limit = _parse_limit(request)

    def query(db: sqlite3.Connection) -> tuple[int, Page]:
        """Return the applied index and the requested page, read at the same moment."""
        # Read both without yielding, so that the index matches the rows.
        return node.status().applied_index, read_page(db, name, after=request.query.get("after"), limit=limit)

    try:
        applied_index, page = await node.read(query)
    except BadCursor as fault:
        raise Problem(400, "Bad Request", f"`after` is {fault}; use the `next` value of a page.", "not_done") from None
    except NotApplied, OutcomeUnknown:
        raise Problem(503, "Service Unavailable", "This voter is shutting down; try another.", "not_done") from None
    return Reply(
        body=msgspec.json.encode(
            {
                "table": name,
                "applied_index": applied_index,
                "columns": page.columns,
                "rows": [[_json_value(value) for value in row] for row in page.rows],
                "next": page.next,
            }
        )
    )


def _parse_limit(request: Request) -> int:
    """Return the `limit` query parameter or its default; raise a 400 Problem unless it is 1 to MAX_ROWS."""
    text = request.query.get("limit", str(DEFAULT_ROWS))
    if not (text.isascii() and text.isdigit() and len(text) <= len(str(MAX_ROWS)) and 1 <= int(text) <= MAX_ROWS):
        raise Problem(400, "Bad Request", f"`limit` must be a number from 1 to {MAX_ROWS}.", "not_done")
    return int(text)


def _json_value(value: Value) -> int | str | float | dict[str, str] | None:
    """Return a column value for JSON: a blob becomes `{"hex": ...}`, and other values are unchanged."""
    return {"hex": value.hex()} if isinstance(value, bytes) else value
