"""The stand-in kubelet's log endpoint."""

import select
import threading
from contextlib import suppress
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler
from urllib.parse import parse_qsl, urlsplit

from tests.support.kube_api import UNREACHABLE


class ContainerLog:
    """A container's combined output. A line's timestamp is the time when it was first read.

    A new request gets only the lines from `first`, the start of the current file, and none once `is_discarded`.
    """

    def __init__(self, path):
        self.path, self.first, self.is_discarded = path, 0, False
        self._stamps, self._lock = [], threading.Lock()

    def lines(self):
        """Return the timestamp and text of every line written so far."""
        with self._lock:
            lines = self.path.read_bytes().splitlines(keepends=True)
            self._stamps += [
                datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%f000Z ") for _ in lines[len(self._stamps) :]
            ]
            return list(zip(self._stamps, lines, strict=True))

    def rotate(self):
        self.first = len(self.lines())


class LogHandler(BaseHTTPRequestHandler):
    """Serves /containerLogs/NAMESPACE/POD/CONTAINER with `follow`, `timestamps` and `sinceTime`."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        url, kubelet = urlsplit(self.path), self.server.kubelet
        *_, pod, container = url.path.split("/")
        query, state = dict(parse_qsl(url.query)), kubelet.state(pod)
        self.close_connection = True
        if kubelet.partitioned:
            return
        with suppress(*UNREACHABLE):
            if query.keys() - {"follow", "timestamps", "sinceTime"}:
                self._respond(501, [b"unsupported log option"])
            elif container not in state.logs:
                self._respond(400, [f'container "{container}" in pod "{pod}" is waiting to start'.encode()])
            elif state.logs[container].is_discarded:
                self._respond(200, [b"unable to retrieve container logs for process://" + container.encode()])
            else:
                self._respond(200, self._chunks(state.logs[container], state.processes.get(container), query))

    def _chunks(self, log, process, query):
        """Yield the log's lines. With `follow`, continue across rotations until the container exits or the client leaves."""
        sent, since = log.first, query.get("sinceTime", "").removesuffix("Z")
        while True:
            is_running = process is not None and process.poll() is None
            lines = [each for each in log.lines()[sent:] if each[1].endswith(b"\n") or not is_running]
            if not self.server.kubelet.partitioned:
                sent += len(lines)
                yield b"".join(
                    stamp.encode() * ("timestamps" in query) + text for stamp, text in lines if stamp >= since
                )
                if not (is_running and "follow" in query):
                    return
            client = select.poll()
            client.register(self.connection, select.POLLIN)
            if client.poll(100):
                return

    def _respond(self, status, chunks):
        self.send_response(status)
        self.send_header("Transfer-Encoding", "chunked")
        self.send_header("Connection", "close")
        self.end_headers()
        for chunk in filter(None, chunks):
            self.wfile.write(b"%x\r\n%s\r\n" % (len(chunk), chunk))
        self.wfile.write(b"0\r\n\r\n")

    def log_message(self, *_):
        """Discard the access log."""
