"""Decides whether a task's first parameter is the run or one of its arguments.

Up to release 0.3 it was always the run, under any name. Such tasks must keep receiving it, and an existing function must
not receive it by accident. Where the signature allows both readings, a warning names the one that applies.
"""

import inspect
import re
from annotationlib import Format, call_evaluate_function
from functools import cache, partial
from typing import Any, Final, NamedTuple, TypeAliasType, TypeVar

from fencepost.worker.task import Function, Run
from fencepost.worker.task_annotations import Namespace, evaluate, normalize, require_imports, union_members
from fencepost.worker.task_logger import task_logger
from fencepost.worker.unpatched_dates import real_date_classes, unpatched_globals

_NAMED: Final = {inspect.Parameter.POSITIONAL_OR_KEYWORD, inspect.Parameter.KEYWORD_ONLY}
_POSITIONAL: Final = {inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD}
_RUN_NAMES: Final = frozenset({"run", ""})
"""Without surrounding underscores."""
_CONTEXT_NAMES: Final = frozenset({"context", "ctx", "r"})
_RUN_TEXT: Final = re.compile(r"(^|Optional\[|Annotated\[|\| *)['\"]?(\w+\.)*Run\b")


class TaskParameters(NamedTuple):
    """How a task is called.

    Attributes:
        arguments: the parameters other than the run and `**kwargs`, which stays empty.
        ambiguity: if the first parameter could be either, how it is treated and how to say which; otherwise empty.
    """

    takes_run: bool
    arguments: list[inspect.Parameter]
    ambiguity: str


def task_parameters(name: str, function: Function) -> TaskParameters:
    """Read a task's parameters, and log any ambiguity once.

    Raises TypeError if the run is not the first parameter, or an argument cannot be passed by name. Raises
    AnnotationImportError if the type of the first parameter cannot be imported.
    """
    parameters = declared_parameters(name, function)
    namespace = function_namespace(function)
    takes_run, ambiguity = False, ""
    if parameters and parameters[0].kind in _POSITIONAL:
        require_parameter_imports(name, parameters[0], namespace)
        takes_run, ambiguity = _classify_first(parameters[0], _is_annotated_run(parameters[0], namespace))
    arguments = [each for each in parameters[takes_run:] if each.kind is not each.VAR_KEYWORD]
    for each in arguments:
        if each.kind not in _NAMED:
            raise TypeError(
                f"task {name}: parameter {each.name} is {each.kind.description}; use named parameters, and"
                " functools.wraps in decorators"
            )
        if not takes_run and _is_annotated_run(each, namespace):
            raise TypeError(
                f"task {name}: the run is passed first and without a name, so {each.name} cannot receive it; make it"
                " the first parameter, or call fencepost.current_run()"
            )
    if ambiguity:
        _warn_once(name, ambiguity)
    return TaskParameters(takes_run, arguments, ambiguity)


def declared_parameters(name: str, function: Function) -> list[inspect.Parameter]:
    """Return all parameters, without evaluating quoted annotations. A wrapper that names them overrides what it wraps.

    Raises TypeError if the function has no signature.
    """
    code = getattr(function, "__code__", None)
    forwards = code is None or bool(code.co_flags & (inspect.CO_VARARGS | inspect.CO_VARKEYWORDS))
    try:
        # This evaluates the annotations, and the function keeps the result.
        with real_date_classes(), unpatched_globals(function_namespace(function)):
            signature = inspect.signature(function, follow_wrapped=forwards, annotation_format=Format.FORWARDREF)
    except (ValueError, TypeError) as fault:
        raise TypeError(f"task {name}: cannot read its signature: {fault}") from fault
    return list(signature.parameters.values())


def require_parameter_imports(task: str, parameter: inspect.Parameter, namespace: Namespace) -> None:
    """Raise AnnotationImportError if a parameter's annotation needs an import that fails."""
    require_imports(f"parameter {parameter.name} of task {task}", parameter.annotation, namespace)


def function_namespace(function: Function) -> Namespace:
    return getattr(unwrap_function(function), "__globals__", {})


def unwrap_function(function: Function) -> Function:
    """Return the function behind decorators, partials and callable objects."""
    function = inspect.unwrap(function)
    if isinstance(function, partial):
        return unwrap_function(function.func)
    if inspect.isroutine(function):
        return function
    return function.__init__ if isinstance(function, type) else type(function).__call__  # type: ignore[misc]  # the class is not instantiated


def _classify_first(first: inspect.Parameter, is_annotated_run: bool | None) -> tuple[bool, str]:  # noqa: FBT001 - a fact
    """Return whether the first parameter receives the run, and a warning if the signature leaves that in doubt."""
    name, word = first.name, first.name.strip("_")
    is_required = first.default is first.empty
    looks_like_argument = is_annotated_run is False or not (is_required or first.default is None)
    if is_annotated_run or (word in _RUN_NAMES and not looks_like_argument):
        return True, ""
    if word in _RUN_NAMES:
        return True, f"{name} receives the fencepost.Run because of its name; annotate it so, or rename it"
    if looks_like_argument:
        return False, ""
    takes_run = is_required or word in _CONTEXT_NAMES
    treatment = "receives the fencepost.Run" if takes_run else "is an argument, and does not receive the fencepost.Run"
    fix = f"write `{name}: fencepost.Run` for the run, or the argument's own type, such as `{name}: int`"
    return takes_run, f"its first parameter {name} {treatment}; {fix}"


def _is_annotated_run(parameter: inspect.Parameter, namespace: Namespace) -> bool | None:
    """Return whether the annotation is `Run`, possibly optional; None if there is none or it also admits other types."""
    if parameter.annotation is parameter.empty:
        return None
    try:
        kind = evaluate(parameter.annotation, namespace)
    except Exception:  # noqa: BLE001 - an arbitrary expression, which may name typing-only imports
        text = str(getattr(parameter.annotation, "__forward_arg__", parameter.annotation))
        return True if _RUN_TEXT.search(text) else False if "[" in text else None
    members = union_members(kind)
    if any(map(_names_run, members)):
        return True
    return None if any(map(_may_describe_run, members)) else False


def _names_run(kind: object) -> bool:
    """Return whether a type is `Run`, a subclass of it, or an alias that admits one."""
    try:
        members = union_members(normalize(kind))
    except Exception:  # noqa: BLE001 - the value of an alias may name typing-only imports
        text = call_evaluate_function(kind.evaluate_value, Format.STRING) if isinstance(kind, TypeAliasType) else ""
        return bool(_RUN_TEXT.search(text))
    return any(getattr(each, "__supertype__", each) is Run or Run in getattr(each, "__mro__", ()) for each in members)


def _may_describe_run(kind: Any) -> bool:  # noqa: ANN401 - an annotation
    """Return whether a type checker could accept a `Run` for a type that does not name it."""
    if kind is Any or kind is object or isinstance(kind, TypeVar):
        return True
    if not getattr(kind, "_is_protocol", False):
        return False
    return any(not each.startswith("_") and hasattr(Run, each) for each in (*vars(kind), *kind.__annotations__))


@cache
def _warn_once(task: str, ambiguity: str) -> None:
    task_logger().warning("task %s: %s", task, ambiguity)
