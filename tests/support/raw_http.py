"""Sends raw HTTP requests that a client library would reject."""

import asyncio
from dataclasses import dataclass


@dataclass(frozen=True)
class RawResponse:
    status: int
    headers: dict[str, str]
    body: bytes


async def send_raw(port: int, request: bytes) -> RawResponse:
    """Send a request and read one response. Raises if the connection closes first."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(request)
        await writer.drain()
        async with asyncio.timeout(10):
            head = await reader.readuntil(b"\r\n\r\n")
            lines = head.decode("latin-1").split("\r\n")
            headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in lines[1:] if line)}
            body = await reader.readexactly(int(headers.get("content-length", "0")))
    finally:
        writer.close()
    return RawResponse(int(lines[0].split(" ")[1]), headers, body)


def request_bytes(method: str, path: str, *headers: bytes, body: bytes = b"") -> bytes:
    """Build an unvalidated HTTP/1.1 request, adding Host and, for a body, Content-Length."""
    lines = [f"{method} {path} HTTP/1.1".encode(), b"Host: fencepost", *headers]
    if body:
        lines.append(b"Content-Length: %d" % len(body))
    return b"\r\n".join(lines) + b"\r\n\r\n" + body
