"""Decides whether a task's first parameter is the run or one of its arguments.

It is the run if it is annotated so, or has no annotation and one of `_RUN_NAMES`. Releases up to 0.12.0 also passed the
run to other first parameters, and the calls that they stored have no argument for those. Such a parameter is therefore
required even if it has a default, so that those calls wait instead of running without the run, or with shifted arguments.
"""

import inspect
import re
from annotationlib import Format, call_evaluate_function
from functools import partial
from typing import Any, Final, NamedTuple, TypeAliasType, TypeVar

from fencepost.worker.protocol.task_form import describe_run_annotation
from fencepost.worker.task import Function, Run
from fencepost.worker.task_annotations import Namespace, evaluate, normalize, require_imports, union_members
from fencepost.worker.unpatched_dates import real_date_classes, unpatched_globals

_NAMED: Final = {inspect.Parameter.POSITIONAL_OR_KEYWORD, inspect.Parameter.KEYWORD_ONLY}
_POSITIONAL: Final = {inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD}
_RUN_NAMES: Final = frozenset({"run", "_run", "_"})
_RUN_TEXT: Final = re.compile(r"(^|Optional\[|Annotated\[|\| *)['\"]?(\w+\.)*Run\b")


class TaskParameters(NamedTuple):
    """How a task is called.

    Attributes:
        arguments: the parameters other than the run and `**kwargs`, which stays empty.
        former_run: the name of the first argument, if release 0.12.0 passed it the run. Every call must give it a value.
    """

    takes_run: bool
    arguments: list[inspect.Parameter]
    former_run: str | None


def task_parameters(name: str, function: Function) -> TaskParameters:
    """Read a task's parameters.

    Raises TypeError if the run is not the first parameter, or an argument cannot be passed by name. Raises
    AnnotationImportError if the type of the first parameter cannot be imported.
    """
    parameters = declared_parameters(name, function)
    namespace = function_namespace(function)
    takes_run, former_run = False, None
    if parameters and parameters[0].kind in _POSITIONAL:
        first = parameters[0]
        require_parameter_imports(name, first, namespace)
        is_annotated_run = _is_annotated_run(first, namespace)
        takes_run = first.name in _RUN_NAMES if first.annotation is first.empty else bool(is_annotated_run)
        if not takes_run and _was_run(first, has_other_type=is_annotated_run is False):
            former_run = first.name
    arguments = [each for each in parameters[takes_run:] if each.kind is not each.VAR_KEYWORD]
    for each in arguments:
        if each.kind not in _NAMED:
            fix = "use named parameters, and functools.wraps in decorators"
            fix += f"; {describe_run_annotation(each.name)}" if each.name == former_run else ""
            raise TypeError(f"task {name}: parameter {each.name} is {each.kind.description}; {fix}")
        if not takes_run and _is_annotated_run(each, namespace):
            raise TypeError(
                f"task {name}: the run is passed first and without a name, so {each.name} cannot receive it; make it"
                " the first parameter, or call fencepost.current_run()"
            )
    return TaskParameters(takes_run, arguments, former_run)


def declared_parameters(name: str, function: Function) -> list[inspect.Parameter]:
    """Return all parameters, or raise as `declared_signature`."""
    return list(declared_signature(name, function).parameters.values())


def declared_signature(name: str, function: Function) -> inspect.Signature:
    """Read a signature, without evaluating quoted annotations. A wrapper that names parameters overrides what it wraps.

    Raises TypeError if the function has no signature.
    """
    code = getattr(function, "__code__", None)
    forwards = code is None or bool(code.co_flags & (inspect.CO_VARARGS | inspect.CO_VARKEYWORDS))
    try:
        # This evaluates the annotations, and the function keeps the result.
        with real_date_classes(), unpatched_globals(function_namespace(function)):
            return inspect.signature(function, follow_wrapped=forwards, annotation_format=Format.FORWARDREF)
    except (ValueError, TypeError) as fault:
        raise TypeError(f"task {name}: cannot read its signature: {fault}") from fault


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


def _was_run(first: inspect.Parameter, *, has_other_type: bool) -> bool:
    """Return whether release 0.12.0 guessed that a first parameter receives the run."""
    word = first.name.strip("_")
    if word in {"run", ""}:
        return True
    is_context = first.default is None and word in {"context", "ctx", "r"}
    return not has_other_type and (first.default is first.empty or is_context)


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
