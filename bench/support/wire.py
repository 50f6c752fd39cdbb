"""A minimal HTTP/1.1 client, fast enough not to be the bottleneck."""

import asyncio
from collections.abc import Mapping
from typing import Final, NamedTuple

_BLANK: Final = b"\r\n\r\n"
_CHUNK_BYTES: Final = 64 << 10


class Response(NamedTuple):
    """A complete response, and the bytes after it."""

    status: int
    body: bytes
    rest: bytes


class Truncated(Exception):
    """The connection closed mid-response."""


def request(path: str, body: bytes, headers: Mapping[str, str], method: str = "POST") -> bytes:
    """Encode an HTTP request."""
    lines = [f"{method} {path} HTTP/1.1", "Host: 127.0.0.1", f"Content-Length: {len(body)}"]
    lines += [f"{name}: {value}" for name, value in headers.items()]
    return "\r\n".join(lines).encode("ascii") + _BLANK + body


def parse_response(buffer: bytes) -> Response | None:
    """Parse the first response in a buffer; None if it is incomplete."""
    head, blank, rest = buffer.partition(_BLANK)
    if not blank:
        return None
    status_line, _, fields = head.partition(b"\r\n")
    status, fields = int(status_line.split(b" ", 2)[1]), fields.lower()
    if b"transfer-encoding: chunked" in fields:
        return _parse_chunked(status, rest)
    size = int(fields.partition(b"content-length:")[2].partition(b"\r\n")[0])
    return Response(status, rest[:size], rest[size:]) if len(rest) >= size else None


async def send(port: int, raw: bytes) -> Response:
    """Send one request on a new loopback connection. Raises `OSError`, or `Truncated` for a truncated response."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(raw)
        return await read_response(reader)
    finally:
        writer.close()


async def read_response(reader: asyncio.StreamReader) -> Response:
    """Read the response to a connection's only outstanding request. Raises `Truncated` if it closes first."""
    buffer = b""
    while chunk := await reader.read(_CHUNK_BYTES):
        buffer += chunk
        if response := parse_response(buffer):
            return response
    raise Truncated(f"the connection closed after {len(buffer)} bytes of a response")


def _parse_chunked(status: int, rest: bytes) -> Response | None:
    """Parse a chunked body; None if it is incomplete."""
    body = b""
    while True:
        size_line, end, rest = rest.partition(b"\r\n")
        if not end:
            return None
        size = int(size_line, 16)
        if len(rest) < size + 2:
            return None
        body, rest = body + rest[:size], rest[size + 2 :]
        if size == 0:
            return Response(status, body, rest)
