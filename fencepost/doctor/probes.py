"""One question to each of several listeners, all at once, with a credential that is told to nobody else."""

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
    """Ask each URL for a path, and return the answers under the same names; `tls` is the context for https.

    Blocks: for some `TIMEOUT_S` at most, however many they are; a name that is looked up may take longer.
    """
    with ThreadPoolExecutor(max_workers=len(urls)) as threads:
        asked = {name: threads.submit(_probe, url, path, token, wall_s, tls) for name, url in urls.items()}
        return {name: each.result() for name, each in asked.items()}


def _probe(url: str, path: str, token: bytes, wall_s: WallClock, tls: ssl.SSLContext | None) -> Probe:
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
        return Probe(how="answered", status=reply.status, body=_object(reply), ahead_s=ahead_s)
    except ConnectionRefusedError:
        return Probe(how="refused")
    except socket.gaierror:
        return Probe(how="no_host")
    except TimeoutError:
        return Probe(how="silent")
    except ssl.SSLError as fault:
        return Probe(how="broken", why=describe_tls_error(fault) or "")
    except (OSError, http.client.HTTPException) as fault:
        unreachable = isinstance(fault, OSError) and fault.errno is not None and not isinstance(fault, ConnectionError)
        why = describe_tls_error(fault) if parts.scheme == "https" else None
        return Probe(how="silent" if unreachable else "broken", why=why or "")
    finally:
        connection.close()


def _object(reply: http.client.HTTPResponse) -> dict[str, Any]:
    with suppress(ValueError):
        found = json.loads(reply.read(MAX_RESPONSE_BYTES))
        if isinstance(found, dict):
            return found
    return {}


def _ahead_s(date: str | None, asked_s: float, answered_s: float) -> tuple[float, float] | None:
    """Return within what the other clock is ahead; its date has whole seconds, and was written between the two instants."""
    with suppress(ValueError, TypeError):
        said_s = parsedate_to_datetime(date or "").timestamp()
        return said_s - answered_s, said_s + 1 - asked_s
    return None
