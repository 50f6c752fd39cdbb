"""Settings of a worker's outbound HTTP proxy."""

from base64 import b64encode
from collections.abc import Iterable
from dataclasses import dataclass, field
from urllib.parse import unquote

from fencepost.worker.protocol.http_rules import split_url


@dataclass(frozen=True, slots=True)
class Proxy:
    """A forward proxy for webhooks and remote jobs.

    Attributes:
        url: includes the proxy's credentials, if any.
        hosts: names that the proxy resolves. The operator vouches for them: their addresses are not checked.
        bypass: hosts that are contacted directly.
    """

    url: str = field(repr=False)
    hosts: tuple[str, ...] = ()
    bypass: tuple[str, ...] = ()

    @property
    def secrets(self) -> frozenset[str]:
        """Text to redact from responses, because a proxy's error page may echo `Proxy-Authorization`."""
        credentials = unquote(split_url(self.url).userinfo or "")
        return frozenset({credentials, b64encode(credentials.encode()).decode()} - {""})


def host_matches(host: str, patterns: Iterable[str]) -> bool:
    """Return whether a host equals one of the lower-case patterns, or is a subdomain covered by `*.DOMAIN`."""
    host = host.lower().removesuffix(".")
    return any(host.endswith(each[1:]) if each.startswith("*.") else host == each for each in patterns)
