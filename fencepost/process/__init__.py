"""Assembles and runs the runner and worker processes, and `dev` and `up`."""

import sys
from importlib import import_module


def import_without(name: str, optional: str) -> None:
    """Import a library without an optional dependency that it would load for a feature that servers never use."""
    if name in sys.modules:  # as in an application, whose other threads may be importing the dependency
        return
    loaded = sys.modules.pop(optional, None)
    sys.modules[optional] = None  # type: ignore[assignment]  # an import of it fails as if it were not installed
    try:
        import_module(name)
    finally:
        del sys.modules[optional]
        if loaded is not None:
            sys.modules[optional] = loaded


import_without("structlog", "rich")  # for coloured output
