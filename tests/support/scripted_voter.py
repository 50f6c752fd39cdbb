"""A scripted management listener on a real socket."""

import json
import re
import socket
import struct
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from fencepost.failover.probe import OWNER_PATH
from tests.support.responses import complete

Responder = Callable[[socket.socket], None]


@dataclass(frozen=True)
class ReceivedRequest:
    """`line` lacks the parameter `min_version`, which a voter removes too."""

    line: str
    headers: dict[str, str]
    body: bytes
    has_min_version: bool


class ScriptedVoter:
    """A context manager that serves one connection per responder, in order, then refuses connections.

    A client may hang up at any time, for example once it has read the headers. The script then continues.
    """

    def __init__(self, *responders: Responder) -> None:
        self._responders = responders
        self._reserved = socket.socket()  # keeps other tests off the port after listening stops
        self._reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._reserved.bind(("127.0.0.1", 0))
        self._listening = socket.create_server(self._reserved.getsockname())
        self._thread = threading.Thread(target=self._serve)
        self.url = f"http://127.0.0.1:{self._listening.getsockname()[1]}"
        self.requests: list[ReceivedRequest] = []
        if not responders:
            self._stop_listening()

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop_listening()
        self._thread.join()
        self._listening.close()
        self._reserved.close()

    def _serve(self) -> None:
        """Accept and record one request for each responder, and call it."""
        for number, responder in enumerate(self._responders, 1):
            try:
                connection, request = self._accept_request()
            except OSError:
                return
            if number == len(self._responders):
                self._stop_listening()  # before responding, or the client's next connection could be queued and reset
            with connection, suppress(ConnectionError):
                self.requests.append(request)
                responder(connection)

    def _accept_request(self):
        """Return the next connection and its request. Skip the probes that a client sends if this machine is slow."""
        while True:
            connection, _ = self._listening.accept()
            with suppress(ConnectionError):
                request = _read_request(connection)
                if request.line and OWNER_PATH not in request.line:
                    return connection, request
            connection.close()

    def _stop_listening(self) -> None:
        """Refuse further connections and unblock `accept`. Idempotent."""
        with suppress(OSError):
            self._listening.shutdown(socket.SHUT_RDWR)


def closed_url() -> str:
    """Return a URL that refuses connections. Its port stays bound until this process exits, so no test can take it."""
    unused = socket.socket()
    unused.bind(("127.0.0.1", 0))
    port = unused.getsockname()[1]
    unused.detach()
    return f"http://127.0.0.1:{port}"


def responds_json(status: int, content: Any, **headers: str) -> Responder:
    """Return a responder that sends `content` as JSON."""
    return responds_raw(status, json.dumps(content).encode(), **headers)


def responds(model, partial, **headers):
    """Return a responder that sends 200 with a `model`, filling in the fields that `partial` omits."""
    return responds_json(200, complete(model, partial), **headers)


def problem(status: int, certainty: str | None, detail: str = "as scripted", **headers: str) -> Responder:
    """Return a responder that sends an error document, with `certainty` if given."""
    return responds_json(
        status, {"title": "Scripted", "detail": detail, **({"certainty": certainty} if certainty else {})}, **headers
    )


def responds_raw(status: int, body: bytes, **headers: str) -> Responder:
    """Return a responder that sends `body` unchanged. Underscores in header names become hyphens."""
    lines = [f"HTTP/1.1 {status} Scripted", f"Content-Length: {len(body)}"]
    lines += [f"{name.replace('_', '-')}: {value}" for name, value in headers.items()]
    return sends("\r\n".join(lines).encode() + b"\r\n\r\n" + body)


def sends(data: bytes) -> Responder:
    """Return a responder that sends exactly these bytes, without HTTP framing."""
    return lambda connection: connection.sendall(data)


def hangs_up(_: socket.socket) -> None:
    """Close the connection without a response."""


def resets(connection: socket.socket) -> None:
    """Make the connection close with a TCP reset and no response."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def _read_request(connection: socket.socket) -> ReceivedRequest:
    with connection.makefile("rb") as file:
        line = file.readline().decode().strip()
        headers = {}
        while each := file.readline().decode().strip():
            name, _, value = each.partition(": ")
            headers[name.lower()] = value
        body = file.read(int(headers.get("content-length", "0")))
    plain = re.sub(r"(?<=\?)min_version=\d+&|\?min_version=\d+(?= )", "", line)
    return ReceivedRequest(plain, headers, body, has_min_version=plain != line)


KEY = "01890a5d-ac96-774b-bcce-b302099a8057"


def write_operator_config(folder: Path, *urls: str) -> str:
    """Write `operator.toml` for these URLs and its token file; return the configuration's path."""
    token = folder / "operator.token"
    token.write_text("a-token-that-must-stay-unseen\n")
    token.chmod(0o600)
    path = folder / "operator.toml"
    path.write_text(f'management_urls = {json.dumps(urls)}\ncredential = "operator.token"\n')
    return str(path)
