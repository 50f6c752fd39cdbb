"""Lets a wrapper take the place of a built-in function."""

from collections.abc import Callable
from functools import update_wrapper
from typing import Any

# ruff: noqa: ANN401 - it forwards arbitrary arguments


class BuiltinWrapper:
    """Calls a function. Like a built-in, and unlike a Python function, it is no method of a class that stores it."""

    __name__: str

    def __init__(self, function: Callable[..., Any], module: str) -> None:
        """`module` is where it will be stored under the function's name."""
        update_wrapper(self, function)
        self._function = function
        self.__module__ = module

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return self._function(*args, **kwargs)

    def __reduce__(self) -> str:
        """Pickle it by name, as in `pool.map(os.system, commands)`."""
        return self.__name__
