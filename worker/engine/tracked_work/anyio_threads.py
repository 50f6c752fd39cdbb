"""Finds the function through which every call of `anyio.to_thread.run_sync` passes, so that it can be patched.

Replacing the public name is not enough: the application's modules have already imported the function itself.
"""
# ruff: noqa: ANN401 - the forwarder takes arbitrary arguments

import inspect
from contextlib import suppress
from importlib import import_module
from types import FunctionType, SimpleNamespace
from typing import Any, Final

_BACKEND_FUNCTION: Final = "run_sync_in_worker_thread"


def find_entry_point() -> tuple[object, str]:
    """Return the owner and name of a coroutine function whose first argument is the job. Raises if there is none."""
    with suppress(ImportError):
        backend = import_module("anyio._backends._asyncio")
        owner = getattr(backend, "AsyncIOBackend", backend)  # anyio 3 has module-level functions
        if hasattr(owner, _BACKEND_FUNCTION):
            return owner, _BACKEND_FUNCTION
    return _redirect(inspect.unwrap(import_module("anyio.to_thread").run_sync)), "run_sync"


def _redirect(public: Any) -> SimpleNamespace:
    """Change the public function in place to call `run_sync` of the returned object, which starts as a copy of it."""
    original = FunctionType(public.__code__, public.__globals__, public.__name__, public.__defaults__)
    original.__kwdefaults__ = public.__kwdefaults__
    owner = SimpleNamespace(run_sync=original)
    public.__kwdefaults__ = {**(original.__kwdefaults__ or {}), "_owner": owner}
    public.__code__ = _forward.__code__
    public.__wrapped__ = original
    return owner


async def _forward(func: Any, *args: Any, _owner: Any, **kwargs: Any) -> Any:
    """This code runs with anyio's globals, so it can use only its parameters."""
    return await _owner.run_sync(func, *args, **kwargs)
