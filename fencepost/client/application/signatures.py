"""Gives a client's method the name, docstring and signature of the operation that it performs."""

import inspect
from collections.abc import Callable, Mapping
from functools import cache, update_wrapper
from typing import Any, get_args, get_type_hints


def describe_as[F: Callable[..., Any]](method: F, operation: Callable[..., object], returns: str = "{}") -> F:
    """Make `help`, interactive shells and `mock.create_autospec` see every argument of the operation.

    Args:
        returns: the method's annotation, in which `{}` stands for the `T` of the operation's `Steps[T]` or `Pages[T]`.
    """
    update_wrapper(method, operation)
    result = operation.__annotations__["return"].partition("[")[2].removesuffix("]")
    signature = inspect.Signature(list(_parameters(operation).values()), return_annotation=returns.format(result))
    vars(method)["__signature__"] = signature
    return method


def check_options(operation: Callable[..., object], given: Mapping[str, object]) -> None:
    """Raise TypeError for a misspelled keyword, which `**options` would ignore."""
    if "options" in operation.__annotations__ and (unknown := given.keys() - _parameters(operation).keys()):
        raise TypeError(f"{operation.__name__}() got an unexpected keyword argument {min(unknown)!r}")


@cache
def _parameters(operation: Callable[..., object]) -> dict[str, inspect.Parameter]:
    """Return an operation's parameters, with one for each key of its `**options: Unpack[...]`."""
    parameters = dict(inspect.signature(operation).parameters)
    if parameters.pop("options", None):
        (options,) = get_args(get_type_hints(operation)["options"])
        for name, reference in options.__annotations__.items():
            annotation = reference.__forward_arg__
            default = False if annotation == "bool" else None
            parameters[name] = inspect.Parameter(
                name, inspect.Parameter.KEYWORD_ONLY, default=default, annotation=annotation
            )
    return parameters
