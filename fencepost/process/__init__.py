"""Assembles and runs the runner and worker processes, and `dev` and `up`."""

import sys
from importlib import import_module


def _load_structlog() -> None:
    """Import structlog without `rich`, which it would load only for coloured output that servers never print."""
    if "structlog" in sys.modules:  # as in an application, whose other threads may be importing `rich`
        return
    loaded = sys.modules.pop("rich", None)
    sys.modules["rich"] = None  # type: ignore[assignment]  # an import of it fails as if it were not installed
    try:
        import_module("structlog")
    finally:
        del sys.modules["rich"]
        if loaded is not None:
            sys.modules["rich"] = loaded


_load_structlog()
