"""Finds the modules that a server would load late, through Fencepost's `lazy` imports. Use a process of its own."""

import sys
from functools import partial
from types import CodeType, FunctionType, LazyImportType, ModuleType

COMMAND_LINE = ("fencepost.main", "fencepost.cli.stdio", "fencepost.commands")
"""These start a server, or serve other commands. Their remaining lazy imports count only if a handler reaches them."""


def late_modules(handlers=(), *, ignoring=()):
    """Resolve the lazy imports of shared modules and those that `handlers` reach; return the modules that this loads."""
    loaded = dict(sys.modules)
    for name, module in loaded.items():
        if _is_ours(name) and not name.startswith(COMMAND_LINE):
            for value in list(vars(module).values()):
                if type(value) is LazyImportType:
                    value.resolve()
    pending, seen = list(handlers), {}
    while pending:
        value = pending.pop()
        if id(value) not in seen:
            seen[id(value)] = value
            pending += _references(value, ignoring)
    return sorted(sys.modules.keys() - loaded.keys())


def _is_ours(module_name):
    return str(module_name).partition(".")[0] == "fencepost"


def _references(value, ignoring):  # noqa: PLR0911 - one for each kind of value
    match value:
        case LazyImportType():
            return [value.resolve()]
        case partial():
            return [value.func, *value.args, *value.keywords.values()]
        case dict():
            return list(value.values())
        case list() | tuple():
            return list(value)
        case type() if _is_ours(value.__module__):
            return [getattr(each, "fget", getattr(each, "__func__", each)) for each in vars(value).values()]
        case FunctionType() if _is_ours(value.__module__):
            names = set(_names(value.__code__)).difference(ignoring)
            found = [each for name, each in value.__globals__.items() if name in names]
            modules = [each for each in found if type(each) is ModuleType and _is_ours(each.__name__)]
            found += [each for module in modules for name, each in vars(module).items() if name in names]
            return [
                *found,
                getattr(value, "__wrapped__", None),
                *(cell.cell_contents for cell in value.__closure__ or ()),
            ]
    return []


def _names(code):
    yield from code.co_names
    for each in code.co_consts:
        if isinstance(each, CodeType):
            yield from _names(each)
