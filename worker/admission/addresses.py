"""The admission URLs that a worker tries: the configured ones, and those that it learns from voters."""

import ipaddress
from collections.abc import Callable, Iterable, Sequence
from typing import Final
from urllib.parse import urlsplit

from fencepost.log import get_logger

MAX_URLS: Final = 64

_log = get_logger("worker.polling")


class UrlOrder:
    """The known admission URLs, in the order that applies until the voter selector has evidence.

    A voter's list of URLs is adopted only if `may_learn` allows it. Configured URLs are never dropped.
    """

    def __init__(
        self, urls: Iterable[str], learned: Sequence[str] = (), store: Callable[[Sequence[str]], None] = lambda _: None
    ) -> None:
        """Keep the distinct URLs in order; raise ValueError if none is configured.

        Args:
            learned: the list that `store` last received.
            store: saves the owner's list whenever it changes.
        """
        self._configured = list(dict.fromkeys(urls))
        if not self._configured:
            raise ValueError("at least one admission URL is needed")
        self._listed = self._stored = list(learned or self._configured)
        self._urls = list(dict.fromkeys([*self._listed, *self._configured]))
        self._responded: set[str] = set()
        self._store = store

    def order(self) -> list[str]:
        """Return the URLs, the obsolete ones last."""
        return sorted(self._urls, key=self.is_obsolete)

    def is_obsolete(self, url: str) -> bool:
        """Whether voters no longer list a URL, and all that they list have responded, so it is not a needed proxy."""
        return url not in self._listed and self._responded.issuperset(self._listed)

    def apply_owner_hint(self, url: str, urls: Sequence[str]) -> None:
        """Learn the `urls` in the not-owner response from `url`.

        That voter may be out of date, so its list only adds URLs, until the owner sends its own.
        """
        self._responded.add(url)
        if not set(urls).issubset(self._listed) and may_learn(url, urls):
            self._adopt(url, [*urls, *self._listed])

    def apply_owner_list(self, url: str, urls: Sequence[str]) -> None:
        """Adopt and store the list that the owner at `url` sent."""
        self._responded.add(url)
        if not set(urls) == set(self._listed) == set(self._stored) and may_learn(url, urls):
            self._adopt(url, urls)
            self._stored = self._listed
            self._store(self._stored)

    def _adopt(self, source: str, urls: Sequence[str]) -> None:
        listed = list(dict.fromkeys(urls))[:MAX_URLS]
        if new := [each for each in listed if each not in self._urls]:
            _log.info("admission URLs learned", urls=new, source=source)
        self._listed = listed
        self._urls = list(dict.fromkeys([source, *listed, *self._configured]))


def may_learn(source: str, urls: Sequence[str]) -> bool:
    """Whether the bearer token may be sent to the `urls` that the voter at `source` lists.

    TLS must have authenticated the source and must protect every URL, unless all stay on this host. A source that is
    missing from its own list is a proxy or a forwarded port, and the listed URLs are then not meant for this worker.
    """
    return source in urls and (all(map(_is_https, urls)) or all(map(_is_loopback_http, urls)))


def _is_https(url: str) -> bool:
    return _host(url, "https") is not None


def _is_loopback_http(url: str) -> bool:
    host = _host(url, "http") or ""
    try:
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def _host(url: str, scheme: str) -> str | None:
    """Return the host of a valid base URL with this scheme; None for anything else."""
    try:
        parts = urlsplit(url)
        is_base = url == f"{scheme}://{parts.netloc}" and "@" not in url and parts.port != 0
    except ValueError:
        return None
    return parts.hostname if is_base else None
