"""Assembles and runs the runner and worker processes, and `dev` and `up`."""

import os
import sys
from importlib import import_module
from typing import Final

_CA_FILE: Final = "SSL_CERT_FILE"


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


def import_aiohttp_without_cas() -> None:
    """Keep aiohttp from loading the system's CAs into its two default TLS contexts. Fencepost always passes its own."""
    configured = os.environ.get(_CA_FILE)
    os.environ[_CA_FILE] = os.devnull
    try:
        import_module("aiohttp")
    finally:
        del os.environ[_CA_FILE]
        if configured is not None:
            os.environ[_CA_FILE] = configured
