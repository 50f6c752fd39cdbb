"""The client that `from_env` returns in a test's task. Applications cache it, so it belongs to no one cluster."""

import warnings
from collections.abc import Callable, Sequence
from functools import cache, partial
from typing import Any

from fencepost.client.application.unit_tests import current_test_cluster


def following_tests(kind: type, from_env: Callable[[], Any], *, is_in_memory: bool) -> Any:  # noqa: ANN401 - a `kind`
    """Return an uninitialized client of class `kind` that uses the cluster of whichever test is running a task.

    Anywhere else it uses the result of `from_env` there, so that the order of tests does not matter.
    """
    client: Any = object.__new__(_subclass_of(kind, _FollowingInMemory if is_in_memory else _Following))
    client._from_env, client._outside = from_env, None  # noqa: SLF001 - the same module
    return client


class _FromTarget:
    """Reads an attribute from the client that serves the current call, and discards what the constructor assigns."""

    def __set_name__(self, _owner: type, name: str) -> None:
        self._name = name

    def __get__(self, client: _Following | None, _owner: type) -> object:
        return self if client is None else getattr(client._find_target(), self._name)  # noqa: SLF001 - the same module

    def __set__(self, _client: object, _value: object) -> None:
        """Do nothing."""


class _Following:
    """Replaces the members through which a client's methods reach a cluster. Job handles stay with their cluster."""

    _from_env: Callable[[], Any]
    _outside: Any

    _operations = _FromTarget()
    _run = _FromTarget()
    _serving = _FromTarget()

    def _find_target(self) -> object:
        if (cluster := current_test_cluster()) is not None:
            return cluster.client_like(self)
        if self._outside is None:
            outside = self._from_env()
            if not isinstance(self, _FollowingInMemory):
                outside._operations.retrier.before_change = partial(_warn, outside._config.management_urls)  # noqa: SLF001 - the same class
            self._outside, self._pool = outside, outside._pool  # noqa: SLF001 - so that `close` closes its connections
        return self._outside

    def __repr__(self) -> str:
        return f"<{type(self).__name__}.from_env() of a task in fencepost.testing>"


class _FollowingInMemory(_Following):
    """Also replaces the members that only a test client has."""

    _worker = _FromTarget()
    advance = _FromTarget()


@cache
def _subclass_of(kind: type, mixin: type) -> type:
    """Return a subclass, so that `isinstance` and the methods of an application's own subclass keep working."""
    return kind if issubclass(kind, mixin) else type(kind.__name__, (mixin, kind), {})


def _warn(urls: Sequence[str]) -> None:
    warnings.warn(
        f"a client that was created in a task of fencepost.testing is changing the real cluster at {', '.join(urls)},"
        " because no such task is running now; patch this client, or clear its cache between tests",
        RuntimeWarning,
        stacklevel=1,
    )
