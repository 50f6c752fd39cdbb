"""Two tenants, their operators, and workers that serve one or both."""

from collections.abc import Iterable, Iterator
from itertools import cycle
from typing import Final

from fencepost.cluster.http.auth import Principal

HOME: Final = "acme"
"""The tenant whose credentials cover all namespaces."""
NEIGHBOUR: Final = "bolt"
"""The tenant whose credentials cover only its own namespace."""

_SERVED: Final = (None, frozenset({HOME}), frozenset({NEIGHBOUR}))
_POOLS: Final = frozenset({"default", "small"})


def principals(workers: Iterable[str], *, tenants: bool) -> Iterator[Principal]:
    """Yield all operator, recovery and worker principals. Without `tenants`, workers serve every namespace."""
    for role in ("operator", "recovery"):
        yield Principal(role, role)
        yield Principal(f"{NEIGHBOUR}-{role}", role, frozenset({NEIGHBOUR}))
    for name, served in zip(workers, cycle(_SERVED), strict=False):
        yield Principal(name, "worker", served if tenants else None, _POOLS)
