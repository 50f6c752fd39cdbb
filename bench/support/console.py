"""Starts a cluster's web console, and signs in to it."""

import http.client
import sys
from contextlib import closing, suppress
from typing import Final, NamedTuple
from urllib.parse import urlencode

from bench.support.processes import Failed
from bench.support.runners import Runners
from fencepost.config.console_file import load_console

_FORM_HEADERS: Final = {"Content-Type": "application/x-www-form-urlencoded", "Sec-Fetch-Site": "same-origin"}


class Session(NamedTuple):
    """The console's port on loopback, and the headers of a browser that has signed in."""

    port: int
    headers: dict[str, str]


def start(voters: Runners) -> None:
    """Spawn the console without waiting for it."""
    config = voters.cluster / "console.toml"
    voters.processes.start("console", [sys.executable, "-m", "fencepost", "console", "--config", str(config)])


def sign_in(voters: Runners) -> Session:
    """Wait for the console, and sign in as the operator. Raises `Failed` if that is refused."""
    port = load_console(voters.cluster / "console.toml").listen.port
    token = (voters.cluster / "credentials" / "operator.token").read_text(encoding="ascii").strip()
    voters.processes.wait_for("the console to start", lambda: _is_serving(port))
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("POST", "/sign-in", urlencode({"token": token}), _FORM_HEADERS)
        cookie = connection.getresponse().headers.get("Set-Cookie", "").partition(";")[0]
    if not cookie:
        raise Failed("console sign-in failed")
    return Session(port, {"Cookie": cookie})


def _is_serving(port: int) -> bool:
    """Whether `GET /` returns 200; False on a connection error."""
    with suppress(OSError), closing(http.client.HTTPConnection("127.0.0.1", port, timeout=5)) as connection:
        connection.request("GET", "/")
        return connection.getresponse().status == http.HTTPStatus.OK
    return False
