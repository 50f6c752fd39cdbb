"""Lists the public interfaces that a build declares, one per line. Runs as a script under any release.

Private names locate the declarations. If one moves, adapt this file; the recorded lines must stay as they are.
"""

import argparse
import dataclasses
import importlib.util
import inspect
import re
import typing
from pathlib import Path
from typing import Unpack

import msgspec

import fencepost

IS_052DD86 = Path(fencepost.__file__).with_name("arguments.py").exists()
HAS_MODELS = Path(fencepost.__file__).with_name("models").exists()
HAS_CLI_COMMANDS = Path(fencepost.__file__).with_name("cli").joinpath("commands.py").exists()
HAS_SUBJECT_FOLDERS = Path(fencepost.__file__).with_name("process").joinpath("worker").exists()


def load(current, old=None):
    return importlib.import_module(old if IS_052DD86 else f"fencepost.{current}")


def commands(parser, name="cli"):
    yield name
    positionals = [action for action in parser._actions if not action.option_strings]
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for word, below in action.choices.items():
                yield from commands(below, f"{name} {word}")
            continue
        for argument in action.option_strings or [f"${positionals.index(action) + 1}"]:
            line = f"{name} {argument}" + ("" if action.nargs == 0 else " VALUE")
            yield line
            yield from (f"{line}={choice}" for choice in action.choices or ())
            if not action.required:
                yield f"{line} (optional)"


def keys(kind, path, renamed=None):
    if isinstance(kind, type):
        kind = msgspec.inspect.type_info(kind)
    for each in getattr(kind, "fields", ()):
        below = f"{path}.{(renamed or {}).get(each.encode_name, each.encode_name)}"
        yield below
        yield from keys(each.type, below, renamed)
    yield from (f"{path}={value}" for value in getattr(kind, "values", ()))
    inner = [getattr(kind, name) for name in ("type", "item_type", "value_type") if hasattr(kind, name)]
    for each in (*inner, *getattr(kind, "types", ())):
        yield from keys(each, path, renamed)


def configuration():
    files = load("config.files", "fencepost.config")
    client = files if hasattr(files, "_ClientForm") else load("config.client_file")
    for name, form in (("voter", files._NodeForm), ("worker", files._WorkerForm), ("client", client._ClientForm)):
        yield from keys(form, f"config {name}")
    timing = load("config.timing", "fencepost.timing")
    for name, form in (("voter", timing.RaftTiming), ("voter", timing.RunnerTiming), ("worker", timing.WorkerTiming)):
        yield from (f"config {name}.timing.{each.name}" for each in dataclasses.fields(form))
    schedules = load("schedules.schedule_file", "fencepost.file_forms")
    if IS_052DD86:
        yield from keys(schedules.FileForm, "config schedules")
        return
    yield from keys(load("config.console_file")._ConsoleForm, "config console")
    if hasattr(schedules, "_Sections"):
        top, forms, renamed = schedules._Sections, load("schedules.json_schema")._SECTIONS, schedules.FILE_KEYS
    else:
        top, forms, renamed = schedules._FileForm, schedules._FORMS, schedules.IN_A_FILE
    yield from keys(top, "config schedules")
    for name, form in forms.items():
        yield from keys(form, f"config schedules.{name}", renamed)


def routes():
    if IS_052DD86:  # it has no table of all routes
        found = [(each.method, each.path) for each in load(None, "runner.management.asking").ENDPOINTS]
        for name in ("runner.management.routes", "runner.admission.routes", "cluster.routes"):
            source = inspect.getsource(load(None, name))
            found += [(method or "POST", path) for method, path in re.findall(r'oute\((?:"(\w+)", )?"(/\S+)"', source)]
    else:
        found = [route for paths in load("runner.authorization").LISTENERS.values() for route in paths]
    yield from (f"route {method} {path}" for method, path in found)
    if HAS_MODELS:
        bodies = {each.body.__name__: each.body for each in load("runner.management.api.routes").ENDPOINTS if each.body}
    else:
        bodies = vars(load("runner.management.forms.requests", "runner.management.bodies"))
    for name, form in bodies.items():
        if name in {"ApplyBody", "AttestBody", "AttestIncarnationBody", "BackfillBody", "EnableBody", "ManualBody"}:
            yield from keys(form, f"request {name}")


def worker_settings():
    """Yield the variables that configure a worker, and the routes of its probes listener."""
    if importlib.util.find_spec("fencepost.config.worker_variables"):
        yield from (f"worker variable {name}" for name in load("config.worker_variables").OVERRIDES)
    probes = "process.worker.worker_probes" if HAS_SUBJECT_FOLDERS else "process.worker_probes"
    if HAS_SUBJECT_FOLDERS and importlib.util.find_spec("fencepost.process.worker.probe_listener"):
        probes = "process.worker.probe_listener"
    if importlib.util.find_spec(f"fencepost.{probes}"):
        found = re.findall(r'Route\("(\w+)", "(/\S+)"', inspect.getsource(load(probes)))
        yield from (f"worker route {method} {path}" for method, path in found)


def python_api(name, value):
    yield f"python {name}"
    if inspect.isclass(value):
        members = {*vars(value), *inspect.get_annotations(value), *getattr(value, "__dataclass_fields__", ())}
        yield from (f"python {name}.{member}" for member in members if not member.startswith("_"))
        if typing.is_typeddict(value):
            return
        if issubclass(value, BaseException):
            yield from (f"python {name} is {base.__name__}" for base in value.__mro__[1:])
            instance = value(1 if value.__name__ == "RetryLater" else "message")
            yield from (f"python {name}.{member}" for member in vars(instance) if not member.startswith("_"))
            return
    for position, each in enumerate(inspect.signature(value).parameters.values()):
        if each.name.startswith("_"):
            continue
        if each.kind is not each.KEYWORD_ONLY:
            yield f"python {name}({position}: {each.name})"
        if each.kind is not each.POSITIONAL_ONLY:
            yield f"python {name}({each.name}=)"
        if each.default is not each.empty:
            yield f"python {name}({each.name} optional)"


def client_api(module, names):
    """Yield each public method of the clients and job handles, with its parameters and the attributes of its result."""
    for kind in (getattr(module, name) for name in names):
        for member, method in inspect.getmembers(kind, callable):
            if member.startswith("_") and not re.fullmatch("__a?(enter|exit)__", member):
                continue
            name = f"{module.__name__}.{kind.__name__}.{member}"
            yield from (
                line for line in python_api(name, method) if not re.search(r"\b(self|options|settings)\b", line)
            )
            yield f"python {name} is {'a coroutine' if inspect.iscoroutinefunction(method) else 'a function'}"
            hints = typing.get_type_hints(inspect.unwrap(method))
            result = hints.pop("return")
            for options in (typing.get_args(each)[0] for each in hints.values() if typing.get_origin(each) is Unpack):
                yield from (f"python {name}({key}=)" for key in options.__annotations__)
                yield from (f"python {name}({key} optional)" for key in options.__optional_keys__)
            if not member.startswith("submit"):  # these wrap their result in a job handle
                result = result_type(result)
                if inspect.isclass(result) and issubclass(result, msgspec.Struct):
                    yield from attributes(msgspec.inspect.type_info(result), f"python {name}()")


def result_type(annotation):
    """Return the class in `T`, `Iterator[T]`, `Steps[T]` or `Pages[T]`."""
    while arguments := typing.get_args(annotation):
        annotation = arguments[0] if typing.get_origin(annotation) is tuple else arguments[-1]
    return annotation


def testing_api(testing):
    for name in testing.__all__:
        yield from python_api(f"fencepost.testing.{name}", getattr(testing, name))
    yield from client_api(testing, ("Client", "AsyncClient"))
    for kind in (testing.Client, testing.AsyncClient):
        properties = inspect.getmembers(kind, lambda each: isinstance(each, property))
        yield from (f"python fencepost.testing.{kind.__name__}.{name}" for name, _ in properties if name[0] != "_")


def attributes(kind, path):
    for each in getattr(kind, "fields", ()):
        yield f"{path}.{each.name}"
        yield from attributes(each.type, f"{path}.{each.name}")
    inner = [getattr(kind, name) for name in ("type", "item_type", "value_type") if hasattr(kind, name)]
    for each in (*inner, *getattr(kind, "types", ())):
        yield from attributes(each, path)


def import_paths():
    """Yield the documented import paths that exist, without importing those that need Django."""
    for name in ("fencepost.django", "fencepost.django.management.commands.fencepost_worker", "fencepost.__main__"):
        if importlib.util.find_spec(name):
            yield f"import {name}"
    errors = importlib.import_module("fencepost.errors")
    yield f"import fencepost.errors.{errors.InputError.__name__}"


def declared():
    parser = load("cli.commands" if HAS_CLI_COMMANDS else "commands", "fencepost.arguments").parser()
    yield from commands(parser)
    yield from (f"exit {code.name}={code.value}" for code in load("errors", "fencepost.faults").Exit)
    yield from configuration()
    yield from routes()
    module = "runner.management.api.status.metrics" if HAS_SUBJECT_FOLDERS else "runner.management.api.metrics"
    metrics = inspect.getsource(load(module, "runner.management.metrics"))
    yield from (f"metric {name}" for name in re.findall(r'"(fencepost_\w+)"', metrics))
    if IS_052DD86:
        return
    for command in parser.commands:
        for each in (command, *command.commands):
            if each.get_default("do"):
                yield from (f"stdin {each.prog} {name}" for name in each.schema()["properties"])
    for name in fencepost.__all__:
        yield from python_api(f"fencepost.{name}", getattr(fencepost, name))
    if hasattr(fencepost, "Client"):
        yield from client_api(fencepost, ("Client", "AsyncClient", "Job", "AsyncJob"))
        yield from import_paths()
        yield from worker_settings()
    if importlib.util.find_spec("fencepost.testing"):
        yield from testing_api(load("testing"))
    sdk = importlib.import_module("fencepost_webhooks")
    for name, value in vars(sdk).items():
        if not name.startswith("_") and getattr(value, "__module__", None) == sdk.__name__:
            yield from python_api(f"fencepost_webhooks.{name}", value)
    tools = load("mcp.tools")
    available = getattr(tools, "available_tools", None) or tools.offered
    for attests in (False, True):
        for tool in available(allow_changes=True, attests=attests):
            yield from (f"mcp {tool.name} {name}" for name in tool.definition(parser).input_schema["properties"])


if __name__ == "__main__":
    print("\n".join(declared()))  # noqa: T201
