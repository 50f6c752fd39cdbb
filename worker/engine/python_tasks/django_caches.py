"""Gives each attempt its own Django cache clients, with about one connection per slot.

A memcached client is not thread-safe, and a thread may outlive its attempt, so those connections are never reused.
Django's Redis client is thread-safe, but is never closed. Later attempts therefore borrow its connection pools.
"""

import sys
import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache, partial, wraps
from typing import Any, Final, NamedTuple

from fencepost.worker.engine.python_tasks.integrations import optional

# ruff: noqa: ANN401 - Django is optional, so its types cannot be named
# ruff: noqa: SLF001 - Django has no public access to a Redis cache's pools

_optional_reuse: Final = partial(optional, "reuse the connections of a RedisCache", "Django")


class _Pools(NamedTuple):
    """One client's connection pools, and the settings from which it creates them."""

    settings: str
    by_server: dict[int, Any]


_idle_pools: Final[dict[str, list[_Pools]]] = {}
"""The pools of finished attempts, by alias. No two attempts share one, because `max_connections` limits each."""
_may_build: Final = ContextVar("fencepost.may_build_cache", default=True)


@contextmanager
def separate_clients(caches: Any) -> Iterator[None]:
    """Replace the clients in Django's `caches` for the current context. The inherited ones stay open for their owner."""
    _drop_clients(caches)
    try:
        yield
    finally:
        _drop_clients(caches)  # pylibmc disconnects only when it is freed, and a finished attempt's context may linger


@contextmanager
def reuse_redis_pools(caches: Any) -> Iterator[None]:
    """Lend idle pools to each Redis cache that the current context uses. Enter it inside `separate_clients`."""
    borrowers = []
    with _optional_reuse():
        for alias in caches:
            if _is_redis(_imported_backend(caches.settings[alias])):
                _resolve_borrowers(caches.__class__)
                borrower = _Borrower(caches, alias)
                borrowers.append(borrower)
                caches[alias] = borrower  # set now, so that the attempt's child asyncio tasks share it
    try:
        yield
    finally:
        for each in borrowers:
            each.return_pools()
        with _optional_reuse():
            lent = {id(each.built) for each in borrowers}
            for used in caches.all(initialized_only=True):
                # Django itself built this one, because its class had not been imported when the attempt began.
                if id(used) not in lent and _is_redis(type(used)) and "_cache" in vars(used):
                    _disconnect(used._cache._pools.values())


@cache
def _resolve_borrowers(handler: Any) -> None:
    """Make Django's `CacheHandler` return the cache of a `_Borrower`, so that no task ever sees the borrower itself."""
    get_stored, list_stored = handler.__getitem__, handler.all

    @wraps(get_stored)
    def get_cache(caches: Any, alias: str) -> Any:
        stored = get_stored(caches, alias)
        if type(stored) is not _Borrower:
            return stored
        return stored.build() if _may_build.get() else stored.built

    @wraps(list_stored)
    def list_caches(caches: Any, initialized_only: bool = False) -> list[Any]:  # noqa: FBT001, FBT002 - as in Django
        token = _may_build.set(not initialized_only)  # otherwise `close_all()` would build every cache
        try:
            return [each for each in list_stored(caches, initialized_only) if each is not None]
        finally:
            _may_build.reset(token)

    handler.__getitem__ = get_cache
    handler.all = list_caches


def forget_pools() -> None:
    """Make later attempts create new pools. A test may have patched how they are made since the last attempt."""
    _idle_pools.clear()


class _Borrower:
    """Holds the place of an attempt's Redis cache until its first use, because a subclass may connect in `__init__`."""

    def __init__(self, caches: Any, alias: str) -> None:
        self._create_cache = partial(caches.create_connection, alias)
        self._idle = _idle_pools.setdefault(alias, [])
        self.built: Any = None
        self._pools: _Pools | None = None
        self._lock = threading.RLock()

    def return_pools(self) -> None:
        if self._pools is not None and self._pools.by_server:
            self._idle.append(self._pools)

    def build(self) -> Any:
        with self._lock:
            if self.built is None:
                self.built = self._create_cache()
                with _optional_reuse():
                    self._borrow_pools(self.built._cache)
            return self.built

    def _borrow_pools(self, client: Any) -> None:
        """Take one idle entry even if it does not fit, so that there are never more entries than slots."""
        settings = repr((type(self.built), client._servers, client._pool_class, client._pool_options))
        own = client._pools
        self._pools = _Pools(settings, own)
        try:
            idle = self._idle.pop()
        except IndexError:
            return
        if idle.settings == settings and not own:
            own.update(idle.by_server)
        else:  # a subclass made new options or has connected already, perhaps through a pool that it shares
            _disconnect(each for each in idle.by_server.values() if each not in own.values())


def _disconnect(pools: Iterable[Any]) -> None:
    """Close idle connections. Another thread may still use the pool, and only the default class locks it for this."""
    for pool in list(pools):
        if type(pool) is sys.modules["redis"].ConnectionPool:
            pool.disconnect(inuse_connections=False)


def _drop_clients(caches: Any) -> None:
    """Make Django create new clients on first use."""
    for alias in caches:
        # asgiref hides another thread's client from `del`, but `sync_to_async` would reveal it again.
        caches[alias] = None
        del caches[alias]


def _imported_backend(settings: dict[str, Any]) -> object:
    """Return a cache's class, or None if nothing has imported it yet."""
    module, _, name = str(settings.get("BACKEND")).rpartition(".")
    return getattr(sys.modules.get(module), name, None)


def _is_redis(backend: object) -> bool:
    redis_cache = getattr(sys.modules.get("django.core.cache.backends.redis"), "RedisCache", None)
    return isinstance(redis_cache, type) and isinstance(backend, type) and issubclass(backend, redis_cache)
