"""Gives each attempt its own Django cache clients, with about one connection per slot.

A memcached client is not thread-safe, and a thread may outlive its attempt, so those connections are never reused.
Django's Redis client is thread-safe, but is never closed. Later attempts therefore borrow its connection pools.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

# ruff: noqa: ANN401 - Django is optional, so its types cannot be named
# ruff: noqa: SLF001 - Django has no public access to a Redis cache's pools

_idle_pools: Final[dict[str, list[object]]] = {}
"""The pools of finished attempts, by `_pool_key`. No two attempts share one, because `max_connections` limits each."""


@contextmanager
def separate_clients(caches: Any) -> Iterator[None]:
    """Replace the clients in Django's `caches` for the current context. The inherited ones stay open for their owner."""
    _drop_clients(caches)
    for alias in caches:
        if _is_redis(_imported_backend(caches.settings[alias])):
            with suppress(Exception):  # a task that uses this cache gets the error itself
                _borrow_pools(caches[alias])  # created now, so that the attempt's child asyncio tasks inherit it
    try:
        yield
    finally:
        _return_pools(caches)
        _drop_clients(caches)  # pylibmc disconnects only when it is freed, and a finished attempt's context may linger


def forget_pools() -> None:
    """Make later attempts create new pools. A test may have patched how they are made since the last attempt."""
    _idle_pools.clear()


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


def _pool_key(cache: Any) -> str:
    """Identify what a pool was created from. Tests override the settings of an alias."""
    return repr((type(cache), cache._servers, cache._options))


def _borrow_pools(cache: Any) -> None:
    with suppress(KeyError, IndexError):
        pools = _idle_pools[_pool_key(cache)].pop()
        cache._cache._pools = pools


def _return_pools(caches: Any) -> None:
    for alias in caches:
        cache = getattr(caches._connections, alias, None)  # unlike `caches[alias]`, this creates none
        if _is_redis(type(cache)) and (pools := getattr(vars(cache).get("_cache"), "_pools", None)):
            _idle_pools.setdefault(_pool_key(cache), []).append(pools)
