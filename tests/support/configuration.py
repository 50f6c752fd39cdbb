"""Inputs for `fencepost init`."""

import itertools
from collections.abc import Callable

from fencepost.config.layout import Layout

CLUSTER = "6cc7afe5-594d-455f-ae1b-7a1c56751555"


def layout(
    voters: int = 3, workers: int = 1, hosts: dict[str, str] | None = None, tls_from_ms: int | None = None
) -> Layout:
    """Return a cluster layout with a fixed ID and base port."""
    return Layout(
        cluster_id=CLUSTER,
        voters=voters,
        workers=workers,
        base_port=7100,
        hosts=hosts or {},
        tls_from_ms=tls_from_ms,
    )


def secret_generator() -> Callable[[int], str]:
    """Return a deterministic generator of distinct secrets."""
    drawn = itertools.count(1)
    return lambda length: f"{next(drawn):0{2 * length}x}"
