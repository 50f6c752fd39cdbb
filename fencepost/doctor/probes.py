"""Concurrent HTTP probes. Unlike the client, they contact every listener and classify each failure."""

import http.client
import json
import socket
import ssl
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from email.utils import parsedate_to_datetime
from typing import Any, Final
from urllib.parse import urlsplit

from fencepost.doctor.facts import Probe
from fencepost.tls.faults import describe_tls_error

TIMEOUT_S: Final = 3.0
MAX_RESPONSE_BYTES: Final = 1 << 20

WallClock = Callable[[], float]
"""Seconds since the epoch."""


def probe_all(
    urls: Mapping[str, str], path: str, token: bytes, wall_s: WallClock, tls: ssl.SSLContext | None = None
) -> dict[str, Probe]:
    """GET `path` from each URL and return the results under the same keys.

    Takes about `TIMEOUT_S` at most, plus any DNS delay.
    """
    with ThreadPoolExecutor(max_workers=len(urls)) as threads:
        futures = {name: threads.submit(_probe, url, path, token, wall_s, tls) for name, url in urls.items()}
        return {name: each.result() for name, each in futures.items()}


def _probe(url: str, path: str, token: bytes, wall_s: WallClock, tls: ssl.SSLContext | None) -> Probe:
    """Send one authenticated GET; return the response and clock offset, or the kind of connection failure."""
    parts = urlsplit(url)
    assert parts.hostname is not None, "the configuration was checked"
    if parts.scheme == "https":
        connection: http.client.HTTPConnection = http.client.HTTPSConnection(
            parts.hostname, parts.port, timeout=TIMEOUT_S, context=tls
        )
    else:
        connection = http.client.HTTPConnection(parts.hostname, parts.port, timeout=TIMEOUT_S)
    try:
        began_s = wall_s()
        connection.request("GET", path, headers={"Authorization": f"Bearer {token.decode('ascii')}"})
        reply = connection.getresponse()
        ahead_s = _ahead_s(reply.getheader("Date"), began_s, wall_s())
        return Probe(how="answered", status=reply.status, body=_json_object(reply), ahead_s=ahead_s)
    except ConnectionRefusedError:
        return Probe(how="refused")
    except socket.gaierror:
        return Probe(how="no_host")
    except TimeoutError:
        return Probe(how="silent")
    except ssl.SSLError as error:
        return Probe(how="broken", why=describe_tls_error(error) or "")
    except (OSError, http.client.HTTPException) as error:
        unreachable = isinstance(error, OSError) and error.errno is not None and not isinstance(error, ConnectionError)
        why = describe_tls_error(error) if parts.scheme == "https" else None
        return Probe(how="silent" if unreachable else "broken", why=why or "")
    finally:
        connection.close()


def _json_object(reply: http.client.HTTPResponse) -> dict[str, Any]:
    """Read the body as a JSON object; return an empty dict if it is anything else."""
    with suppress(ValueError):
        found = json.loads(reply.read(MAX_RESPONSE_BYTES))
        if isinstance(found, dict):
            return found
    return {}


def _ahead_s(date: str | None, sent_s: float, received_s: float) -> tuple[float, float] | None:
    """Return bounds on the remote clock's offset. Its Date header has whole seconds and was set during the request."""
    with suppress(ValueError, TypeError):
        remote_s = parsedate_to_datetime(date or "").timestamp()
        return remote_s - received_s, remote_s + 1 - sent_s
    return None
