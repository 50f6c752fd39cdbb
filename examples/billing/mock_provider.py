"""Two mock payment providers in one server: POST /card honours idempotency keys, and POST /bank ignores them.

Keys follow https://docs.stripe.com/error-low-level: once a request is executed, its result is replayed for 24 hours,
even if it is an error. GET /statement lists every payment made, in order, and `?reference=` filters it.
"""

import json
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from enum import Enum, auto
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Lock, Thread
from typing import Any, NamedTuple, Self
from urllib.parse import parse_qsl, urlsplit

KEY_LIFETIME = timedelta(hours=24)


class Fault(Enum):
    LOST_REQUEST = auto()  # no reply, and nothing is paid
    LOST_REPLY = auto()  # no reply, but the payment is made
    ERROR_AFTER_PAYING = auto()  # a stored 500, but the payment is made
    BUSY = auto()
    CONFLICT = auto()
    UNAUTHORIZED = auto()
    DECLINED = auto()
    INVALID = auto()
    ERROR = auto()


# None of these pays. The unstored ones are answered before the key's result is looked up.
UNSTORED_ERRORS = {Fault.BUSY: 429, Fault.CONFLICT: 409, Fault.UNAUTHORIZED: 401}
STORED_ERRORS = {Fault.DECLINED: 402, Fault.INVALID: 400, Fault.ERROR: 500}


class Reply(NamedTuple):
    status: int
    body: str = ""
    is_replay: bool = False


class Result(NamedTuple):
    request: dict[str, Any]
    reply: Reply
    stored_at: datetime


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
        self.clock = lambda: datetime.now(UTC)
        self._lock = Lock()
        self._results: dict[str, Result] = {}
        for payment in self.payments():  # a restart keeps the keys that paid
            key = payment.pop("key")
            reply = Reply(HTTPStatus.OK, json.dumps({"id": payment.pop("id")}))
            self._results[key] = Result(payment, reply, self.clock())

    @contextmanager
    def running(self) -> Iterator[Self]:
        with self:
            Thread(target=self.serve_forever, args=[0.05]).start()
            try:
                yield self
            finally:
                self.shutdown()

    def payments(self) -> list[dict[str, Any]]:
        lines = self.statement.read_text().splitlines()
        return [json.loads(line) | {"id": f"pay_{number}"} for number, line in enumerate(lines, 1)]

    def pay(self, payment: dict[str, Any], key: str | None) -> Reply | None:
        """Return the reply, or None to close the connection without one."""
        with self._lock:
            faults = self.faults.get(payment["customer"])
            fault = faults.pop(0) if faults else None
            if fault is Fault.LOST_REQUEST:
                return None
            if fault in UNSTORED_ERRORS:
                return Reply(UNSTORED_ERRORS[fault])
            stored = self._results.get(key) if key else None
            if stored and self.clock() - stored.stored_at < KEY_LIFETIME:
                if payment != stored.request:
                    return Reply(HTTPStatus.BAD_REQUEST)
                return stored.reply._replace(is_replay=True)
            reply = self._execute(payment, key, fault)
            if key:
                self._results[key] = Result(payment, reply, self.clock())
            return None if fault is Fault.LOST_REPLY else reply

    def _execute(self, payment: dict[str, Any], key: str | None, fault: Fault | None) -> Reply:
        if fault in STORED_ERRORS:
            return Reply(STORED_ERRORS[fault])
        if payment["kind"] == "refund":
            ids = [each["id"] for each in self.payments() if each["customer"] == payment["customer"]]
            if payment.get("charge") not in ids:
                return Reply(HTTPStatus.BAD_REQUEST)
        with self.statement.open("a") as file:
            file.write(json.dumps(payment | {"key": key}) + "\n")
        if fault is Fault.ERROR_AFTER_PAYING:
            return Reply(HTTPStatus.INTERNAL_SERVER_ERROR)
        return Reply(HTTPStatus.OK, json.dumps({"id": self.payments()[-1]["id"]}))


class Handler(BaseHTTPRequestHandler):
    server: MockProvider

    def do_GET(self) -> None:
        reference = dict(parse_qsl(urlsplit(self.path).query)).get("reference")
        found = [each for each in self.server.payments() if reference in (None, each["reference"])]
        self.send(Reply(HTTPStatus.OK, "".join(json.dumps(each) + "\n" for each in found)))

    def do_POST(self) -> None:
        try:
            payment = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))))
        except ValueError:
            self.send(Reply(HTTPStatus.BAD_REQUEST))
            return
        key = self.headers["Idempotency-Key"] if self.path == "/card" else None
        if reply := self.server.pay(payment, key):
            self.send(reply)

    def send(self, reply: Reply) -> None:
        with suppress(ConnectionError):  # the caller may have been killed
            self.send_response_only(reply.status)
            if reply.status == HTTPStatus.TOO_MANY_REQUESTS:
                self.send_header("Retry-After", str(self.server.retry_after_s))
            if reply.is_replay:
                self.send_header("Idempotent-Replayed", "true")
            self.end_headers()
            self.wfile.write(reply.body.encode())
