"""Two mock payment providers in one server: POST /card honours idempotency keys, and POST /bank ignores them.

GET /statement lists every payment that they have made, in order. Each is a line of the statement file.
"""

import json
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from enum import Enum, auto
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Lock, Thread
from typing import Any, Self


class Fault(Enum):
    BUSY = auto()  # 429, and nothing is paid
    DECLINED = auto()  # 402, and nothing is paid
    LOST_REQUEST = auto()  # no reply, and nothing is paid
    LOST_REPLY = auto()  # no reply, but the payment is made


class MockProvider(ThreadingHTTPServer):
    """`faults` has, for each customer, what happens to their next requests."""

    request_queue_size = 128

    def __init__(self, statement: Path, port: int = 0) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.faults: dict[int, list[Fault]] = {}
        self.retry_after_s = 2
        self.statement = statement
        statement.touch()
        self._keys = {payment["key"] for payment in self.payments()}
        self._lock = Lock()

    @contextmanager
    def running(self) -> Iterator[Self]:
        with self:
            Thread(target=self.serve_forever, args=[0.05]).start()
            try:
                yield self
            finally:
                self.shutdown()

    def payments(self) -> list[dict[str, Any]]:
        return [json.loads(line) for line in self.statement.read_text().splitlines()]

    def pay(self, payment: dict[str, Any], key: str | None) -> HTTPStatus | None:
        """Return the status of the reply, or None to close the connection without one."""
        with self._lock:
            faults = self.faults.get(payment["customer"])
            fault = faults.pop(0) if faults else None
            if fault is Fault.BUSY:
                return HTTPStatus.TOO_MANY_REQUESTS
            if fault is Fault.LOST_REQUEST:
                return None
            if key is not None and key in self._keys:
                return HTTPStatus.OK
            if fault is Fault.DECLINED:
                return HTTPStatus.PAYMENT_REQUIRED
            self._keys.add(key)
            with self.statement.open("a") as file:
                file.write(json.dumps(payment | {"key": key}) + "\n")
            return None if fault is Fault.LOST_REPLY else HTTPStatus.OK


class Handler(BaseHTTPRequestHandler):
    server: MockProvider

    def do_GET(self) -> None:
        self.reply(HTTPStatus.OK, self.server.statement.read_bytes())

    def do_POST(self) -> None:
        try:
            payment = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))))
        except ValueError:
            self.reply(HTTPStatus.BAD_REQUEST)
            return
        key = self.headers["Idempotency-Key"] if self.path == "/card" else None
        if status := self.server.pay(payment, key):
            self.reply(status)

    def reply(self, status: HTTPStatus, body: bytes = b"") -> None:
        with suppress(ConnectionError):  # the caller may have been killed
            self.send_response_only(status)
            if status == HTTPStatus.TOO_MANY_REQUESTS:
                self.send_header("Retry-After", str(self.server.retry_after_s))
            self.end_headers()
            self.wfile.write(body)
