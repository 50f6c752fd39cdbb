"""Generates docs/reference/python-client.md from the signatures and docstrings of the public names.

Signatures are read from the source, because `inspect` prints annotations differently in each Python version.
"""

import ast
import inspect
import re
import sys
from functools import cache

import fencepost
import fencepost.testing
from fencepost.client.application import results
from fencepost.process.worker.serving import EmbeddedWorker
from tests.project.http_reference import contract, item, markdown

WIDTH = 80
PUBLIC = {name: getattr(fencepost, name) for name in fencepost.__all__} | {"EmbeddedWorker": EmbeddedWorker}
RESULTS = sorted(PUBLIC.keys() & vars(results).keys())
EXCEPTIONS = [name for name, each in PUBLIC.items() if inspect.isclass(each) and issubclass(each, Exception)]
GROUPS = {
    "Tasks and workers": [
        "task",
        "Run",
        "current_run",
        "around_task",
        "process_setup",
        "lifespan",
        "detached",
        "serving",
        "EmbeddedWorker",
    ],
    "Calls and schedules": ["call", "TaskCall", "NewJob", "schedule", "ScheduleOptions", "new_key"],
    "Clients": ["Client", "Job", "AsyncClient", "AsyncJob"],
    "Results": RESULTS,
    "Exceptions": EXCEPTIONS,
}
SAME_OPTIONS = {
    "submit_many": "submit",
    "submit_webhook": "submit",
    "cancel_many": "rerun_many",
    "resolve_many": "rerun_many",
    "jobs": "runs",
}
"""The client's methods whose `**options` are spelled out under another method."""


@cache
def _module(name):
    return ast.parse(inspect.getsource(sys.modules[name]))


def _definition(value):
    """Return the syntax tree of a class or function; of an overloaded one, the implementation."""
    value = inspect.unwrap(value)
    node = _module(value.__module__)
    for name in value.__qualname__.split("."):
        node = [each for each in node.body if getattr(each, "name", None) == name][-1]
    return node


def _signature(name, function):
    node = _definition(function)
    arguments = node.args
    positional = [*arguments.posonlyargs, *arguments.args]
    defaults = [None] * (len(positional) - len(arguments.defaults)) + arguments.defaults

    def show(argument, default=None):
        if isinstance(default, ast.Name):
            default = ast.Constant(vars(sys.modules[function.__module__])[default.id])
        return ast.unparse(argument) + (f" = {ast.unparse(default)}" if default else "")

    parts = [show(*each) for each in zip(positional, defaults, strict=True) if each[0].arg not in {"self", "cls"}]
    if count := sum(each.arg != "self" for each in arguments.posonlyargs):
        parts.insert(count, "/")
    if arguments.vararg or arguments.kwonlyargs:
        parts.append("*" + (show(arguments.vararg) if arguments.vararg else ""))
    parts += map(show, arguments.kwonlyargs, arguments.kw_defaults, strict=False)
    parts += [f"**{show(arguments.kwarg)}"] if arguments.kwarg else []
    result = "" if node.name == "__init__" else " -> " + ast.unparse(node.returns).strip("'")
    note = ""
    if (declared := getattr(function, "__signature__", None)) is not None:  # a client's method, annotated with strings
        result = f" -> {declared.return_annotation}"
        if arguments.kwarg and arguments.kwarg.arg == "options":
            listed = {each.arg for each in (*positional, *arguments.kwonlyargs)}
            options = [each for each in declared.parameters.values() if each.name not in listed]
            if other := SAME_OPTIONS.get(name):
                theirs = getattr(fencepost.Client, other).__signature__.parameters
                assert options == [theirs.get(each.name) for each in options], f"{name} differs from {other}"
                parts[-1] = "**options"
                names = ", ".join(f"`{each.name}`" for each in options)
                note = f"\n\nThe `options` are those of [`{other}`](#client{other}): {names}."
            else:
                parts[-1:] = [] if "*" in parts else ["*"]
                parts += [f"{each.name}: {each.annotation} = {each.default}" for each in options]
    line = f"{name}({', '.join(parts)}){result}"
    if len(line) > WIDTH:
        line = "\n".join([f"{name}(", *(f"    {each}," for each in parts), f"){result}"])
    return "```python\n" + line.replace("'", '"') + "\n```" + note


def _docstring(value):
    """Split a Google-style docstring into its paragraphs and the text of its sections, by title."""
    text, *rest = re.split(r"(?m)^(Args|Attributes|Raises|Example):\n", inspect.cleandoc(value.__doc__ or ""))
    paragraphs = [markdown(each) for each in text.strip().split("\n\n")]
    return paragraphs, dict(zip(rest[::2], rest[1::2], strict=True))


def _entries(section):
    return dict(re.findall(r"(?m)^    ([\w.]+): (.+(?:\n {8}.+)*)", section))


def _function(name, function):
    paragraphs, sections = _docstring(function)
    blocks = [_signature(name, function), *paragraphs]
    blocks.append("\n".join(item(key, [], text) for key, text in _entries(sections.get("Args", "")).items()))
    if raises := _entries(sections.get("Raises", "")):
        blocks += ["Raises:", "\n".join(item(key, [], text) for key, text in raises.items())]
    if "Example" in sections:
        blocks.append(f"```python\n{inspect.cleandoc(sections['Example']).strip()}\n```")
    return blocks


def _field_type(annotation):
    """Return a field's type, with links to the schemas of nested objects."""
    text = ast.unparse(annotation).replace("'", '"')
    text = re.sub(r"Annotated\[(.*), Meta\(.*\)\]", r"\1", text)
    nested = [name for name in re.findall(r"\w+", text) if name in contract("management")["components"]["schemas"]]
    return f"[`{text}`](http-routes.md#{nested[0].lower()})" if nested else f"`{text}`"


def _schema_of(kind):
    """Return the name of the HTTP schema that has exactly the fields of a class, if there is one."""
    schema = contract("management")["components"]["schemas"].get(kind.__name__, {})
    has_its_fields = "properties" in schema and schema["properties"].keys() == {*getattr(kind, "__struct_fields__", ())}
    return kind.__name__ if has_its_fields else None


def _fields(bases, omitted):
    types, described = {}, {}
    for base in reversed(bases):
        types |= {each.target.id: each.annotation for each in _definition(base).body if isinstance(each, ast.AnnAssign)}
        described |= _entries(_docstring(base)[1].get("Attributes", ""))
        described |= {name: each.__doc__ for name, each in vars(base).items() if isinstance(each, property)}
    return "\n".join(
        item(name, [_field_type(types[name])] if name in types else [], described.get(name))
        for name in types | described
        if not name.startswith("_") and name not in omitted
    )


def _class(name, kind, bases):
    """Describe a class with what it has from `bases`. An asyncio class refers to its blocking twin."""
    schema = _schema_of(kind)
    blocks = [] if schema else _docstring(kind)[0]  # a schema has the same description
    if "Async" in name:
        twin = name.replace("Async", "")
        return [
            *blocks,
            f"It has the members of [`{twin}`](#{_anchor(twin)}). Methods that send requests are asynchronous.",
        ]
    if issubclass(kind, Exception):
        blocks.append("Derives from " + " and ".join(f"`{each.__name__}`" for each in kind.__bases__) + ".")
    members = {key: each for base in reversed(bases) for key, each in vars(base).items()}
    fields = _fields(bases, kind.__struct_fields__ if schema else ())
    if schema:
        link = f"[{schema}](http-routes.md#{schema.lower()})"
        blocks.append(f"It has the fields of {link}" + (", and these properties:" if fields else "."))
    if name.endswith(("Client", "RetryLater")):
        blocks += [*_function(name, members["__init__"]), fields and "Attributes:"]
    blocks.append(fields)
    for key, member in members.items():
        if not key.startswith("_") and isinstance(member, classmethod | type(_class)) and member.__doc__:
            blocks += [f"### {name}.{key}", *_function(key, getattr(kind, key))]
    return blocks


def _anchor(name):
    return name.lower().replace(".", "")


def _describe(name, value, described_elsewhere=()):
    if not inspect.isclass(value):
        return [f"### {name}", *_function(f"fencepost.{name}", value)]
    bases = [
        each for each in value.__mro__ if each.__module__.startswith("fencepost") and each not in described_elsewhere
    ]
    return [f"### {name}", *_class(name, value, bases[:1] if issubclass(value, Exception) else bases)]


def render():
    assert sorted(name for names in GROUPS.values() for name in names) == sorted(PUBLIC), "list each name in GROUPS"
    blocks = []
    for title, names in GROUPS.items():
        blocks += [f"## {title}", *(block for name in names for block in _describe(name, PUBLIC[name]))]
    blocks += ["## Testing", *_docstring(fencepost.testing)[0]]
    for name in ("Client", *sorted({*fencepost.testing.__all__} - {"Client"})):
        blocks += _describe(f"testing.{name}", getattr(fencepost.testing, name), fencepost.Client.__mro__)
    return "\n\n".join(filter(None, blocks))
