"""One-time sign-in links for the console, so that no credential has to be shown or copied."""

import http.client
from collections.abc import Callable
from typing import Final
from urllib.parse import urlsplit

from fencepost.config.client_file import ClientConfig

TRIES: Final = 50
RETRY_DELAY_S: Final = 0.2
TIMEOUT_S: Final = 5.0


def fetch_sign_in_link(console: str, config: ClientConfig, sleep: Callable[[float], None]) -> str | None:
    """Return a single-use URL that signs in with the client's credential; None if the console provides none.

    Waits about 10 s for the console and a voter to start.
    """
    for _ in range(TRIES):
        connection = http.client.HTTPConnection(urlsplit(console).netloc, timeout=TIMEOUT_S)
        try:
            connection.request("POST", "/link", headers={"Authorization": f"Bearer {config.token.decode('ascii')}"})
            response = connection.getresponse()
            if response.status != http.client.SERVICE_UNAVAILABLE:
                return console + response.read().decode() if response.status == http.client.OK else None
            sleep(RETRY_DELAY_S)
        except (OSError, http.client.HTTPException):
            sleep(RETRY_DELAY_S)
        finally:
            connection.close()
    return None
