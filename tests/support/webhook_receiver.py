"""A threaded webhook receiver for process tests. It records requests and deduplicates them with the SDK."""

import sqlite3
import threading
from base64 import b64encode
from collections import defaultdict
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from fencepost_webhooks import SCHEMA, once, verify

SECRET = f"whsec_{b64encode(b'tenant' * 6).decode()}"


@dataclass(frozen=True)
class Request:
    """A received request; `number` counts requests to its path from 1."""

    headers: dict[str, str]
    body: bytes
    number: int

    @property
    def key(self) -> str:
        return self.headers["x-idempotency-key"]


class WebhookReceiver:
    """Records requests by path and responds with the status that `answer` returns, or disconnects on None.

    An effect is a row of the tenant's own database, committed with the key of its request.
    """

    def __init__(self, folder: Path) -> None:
        self.answer: Callable[[str, Request], int | None] = lambda _path, _request: 204
        self.received: defaultdict[str, list[Request]] = defaultdict(list)
        self._database = folder / "tenant.db"
        with closing(self._connect()) as db, db:
            db.execute("PRAGMA journal_mode = WAL")
            db.execute(SCHEMA)
            db.execute("CREATE TABLE effect (path TEXT, scheduled_for TEXT)")
        self._lock = threading.Lock()
        hooks = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                length = int(self.headers["Content-Length"])
                body = self.rfile.read(length)
                if len(body) < length:  # the sender hung up
                    return
                headers = {name.lower(): value for name, value in self.headers.items()}
                status = hooks.handle(self.path, headers, body)
                if status is not None:
                    self.send_response(status)
                    self.send_header("Content-Length", "0")
                    self.end_headers()

            def log_message(self, *_: object) -> None:
                pass

        class Server(ThreadingHTTPServer):
            daemon_threads = True
            request_queue_size = 500

            def handle_error(self, *_: object) -> None:
                """Ignore disconnects: these tests kill senders on purpose."""

        self.server = Server(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server.server_port}"
        self._thread = threading.Thread(target=self.server.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True)
        self._thread.start()

    def close(self) -> None:
        self.server.shutdown()
        self._thread.join()
        self.server.server_close()

    def handle(self, path: str, headers: dict[str, str], body: bytes) -> int | None:
        """Record a request and return its scripted status. On 204, verify it and store its effect once per key."""
        with self._lock:
            request = Request(headers, body, len(self.received[path]) + 1)
            self.received[path].append(request)
        status = self.answer(path, request)
        if status == 204:
            key = verify(body, headers, SECRET)
            with closing(self._connect()) as db, db:
                if once(db, key):
                    db.execute("INSERT INTO effect VALUES (?, ?)", (path, headers["x-scheduled-for"]))
        return status

    def _connect(self) -> sqlite3.Connection:
        """Open a new connection to the tenant's database."""
        db = sqlite3.connect(self._database, timeout=30)
        db.execute("PRAGMA synchronous = OFF")  # this process is not killed
        return db

    def effects(self) -> list[tuple[str, str]]:
        """Return the path and scheduled time of each effect."""
        with closing(self._connect()) as db:
            return db.execute("SELECT path, scheduled_for FROM effect").fetchall()
