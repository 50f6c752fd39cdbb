"""Loopback stand-ins for Discord, Teams, PagerDuty and an SMTP server. They reject what the services document as invalid.

Sources: Discord's "Execute Webhook", Microsoft's "Create Incoming Webhooks" and "Create and send messages", and
PagerDuty's "Events API v2 Overview" and "Send an Alert Event", and Slack's "Truncating really long messages".
"""

import json
from contextlib import contextmanager
from email import message_from_bytes, policy
from http.server import BaseHTTPRequestHandler
from socketserver import StreamRequestHandler, ThreadingTCPServer
from threading import Thread

from jsonschema import Draft202012Validator

ROUTING_KEY = "0123456789abcdef" * 2


def _object(**required):
    """Return the JSON Schema of an object with these required properties."""
    return {"type": "object", "properties": required, "required": [*required]}


def _array(items):
    """Return the JSON Schema of a non-empty array."""
    return {"type": "array", "minItems": 1, "items": items}


def _text(max_length):
    """Return the JSON Schema of a non-empty string."""
    return {"type": "string", "minLength": 1, "maxLength": max_length}


_RUN = _object(type={"const": "TextRun"}, text={"type": "string"})
_CARD = _object(
    **{"$schema": {"const": "http://adaptivecards.io/schemas/adaptive-card.json"}},
    type={"const": "AdaptiveCard"},
    version={"enum": ["1.2", "1.3", "1.4", "1.5"]},
    body=_array(_object(type={"const": "RichTextBlock"}, inlines=_array(_RUN))),
)
_ATTACHMENT = _object(
    contentType={"const": "application/vnd.microsoft.card.adaptive"}, contentUrl={"type": "null"}, content=_CARD
)
_ALERT = _object(
    summary=_text(1024),
    source={"type": "string", "minLength": 1},
    severity={"enum": ["critical", "error", "warning", "info"]},
)
_SCHEMAS = {
    "text": _object(text=_text(40_000)),
    "discord": _object(content=_text(2000)),
    "teams": _object(type={"const": "message"}, attachments=_array(_ATTACHMENT)),
    "pagerduty": {
        **_object(routing_key={"const": ROUTING_KEY}, dedup_key=_text(255)),
        "oneOf": [
            _object(event_action={"const": "trigger"}, payload=_ALERT),
            _object(event_action={"const": "resolve"}),
        ],
    },
}
_MAX_CHARS = {"teams": 28_000 // 2, "pagerduty": 512_000}  # Teams is reported to measure its 28 KB in UTF-16


def is_valid_payload(service, body):
    """Return whether a JSON body fits the service's schema and size limit."""
    fits = service not in _MAX_CHARS or len(json.dumps(body)) <= _MAX_CHARS[service]
    return fits and Draft202012Validator(_SCHEMAS[service]).is_valid(body)


class AlertWebhookHandler(BaseHTTPRequestHandler):
    """Serves /SERVICE. The first PagerDuty request gets a 429 that echoes it."""

    def do_POST(self):
        service, raw = self.path[1:], self.rfile.read(int(self.headers["Content-Length"]))
        body, status = json.loads(raw), 204 if service == "discord" else 202
        if self.headers.get_content_type() != "application/json" or not is_valid_payload(service, body):
            status = 400
        elif service == "pagerduty" and all(name != service for name, _, _ in self.server.received):
            status = 429
        self.server.received.append((service, status, body))
        self.send_response(status)
        self.end_headers()
        if status == 429:
            self.wfile.write(f"throttled {body['routing_key']}".encode())


class SmtpHandler(StreamRequestHandler):
    """Records each message with its envelope recipients."""

    def handle(self):
        recipients = []
        self.wfile.write(b"220 localhost\r\n")
        for line in self.rfile:
            if line.startswith(b"RCPT"):
                recipients.append(line.decode().partition(":")[2].strip())
            elif line.startswith(b"DATA"):
                self.wfile.write(b"354 continue\r\n")
                data = b""
                while (part := self.rfile.readline()) not in {b".\r\n", b""}:
                    data += part.removeprefix(b".")
                self.server.received.append((recipients, message_from_bytes(data, policy=policy.default)))
            self.wfile.write(b"221 bye\r\n" if line.startswith(b"QUIT") else b"250 ok\r\n")


@contextmanager
def serving(handler):
    """Serve `handler` on loopback in a thread; yield the port and the list of received messages."""
    with ThreadingTCPServer(("127.0.0.1", 0), handler) as server:
        server.received = []
        Thread(target=server.serve_forever).start()
        try:
            yield server.server_address[1], server.received
        finally:
            server.shutdown()
