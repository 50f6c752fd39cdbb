"""Compares arguments with a task's nested types. The owner chooses a version by it, and the worker reports losses."""

from collections.abc import Iterable, Iterator, Mapping
from itertools import zip_longest
from typing import Final, NamedTuple

from fencepost.worker.protocol.task_form import Parameter, Shape, TaskForm, ValueType

_MAX_PATHS: Final = 10
_SHAPES: Final[tuple[tuple[type, Shape], ...]] = (  # a bool is an int to Python
    (type(None), "null"),
    (bool, "boolean"),
    (int, "integer"),
    (float, "number"),
    (list, "array"),
    (dict, "object"),
)


class Fit(NamedTuple):
    """How well a version of a task takes some arguments.

    Attributes:
        invalid: the number of missing or wrong values, for which it would refuse the call.
        dropped: the number of fields that it does not declare and would discard.
        doubtful: the number of values that it may coerce, or whose types it did not describe.
        dropped_paths: the first few dropped fields, such as `charge.items[2].currency`.
    """

    invalid: int = 0
    dropped: int = 0
    doubtful: int = 0
    dropped_paths: tuple[str, ...] = ()

    @property
    def rank(self) -> tuple[bool, int, int]:
        """Lower is better. Versions that would refuse the call are equally bad."""
        return (True, 0, 0) if self.invalid else (False, self.dropped, self.doubtful)


EXACT: Final = Fit()


def fit_arguments(args: Mapping[str, object], task: TaskForm) -> Fit:
    """Compare arguments with the nested types of the task's parameters. Names and top-level types are not checked."""
    return _total(
        (each.name, _Comparison(each).fit_argument(args[each.name])) for each in task.parameters if each.name in args
    )


def json_type(value: object) -> Shape:
    """Return the JSON type of a task argument, treating unrecognized types as strings."""
    return next((shape for kind, shape in _SHAPES if isinstance(value, kind)), "string")


class _Comparison:
    """One argument against one parameter. Results are cached, since nested unions would take exponential time."""

    def __init__(self, parameter: Parameter) -> None:
        self._types = parameter.types
        self._mismatch = Fit(doubtful=1) if parameter.coerces else Fit(invalid=1)
        self._known: dict[tuple[int, int], Fit] = {}

    def fit_argument(self, value: object) -> Fit:
        if not self._types and isinstance(value, dict | list):
            return Fit(doubtful=1)
        return self._fit(value, 0)

    def _fit(self, value: object, index: int | None) -> Fit:
        if index is None or index >= len(self._types):
            return EXACT
        if (key := (id(value), index)) not in self._known:
            fits = list(self._alternative_fits(value, self._types[index]))
            self._known[key] = min(fits, key=lambda fit: fit.rank, default=self._mismatch)
        return self._known[key]

    def _alternative_fits(self, value: object, alternatives: Iterable[ValueType]) -> Iterator[Fit]:
        """Yield the fit of each alternative that has the value's JSON type and, if it lists choices, the value."""
        shape = json_type(value)
        for each in alternatives:
            if (each.shapes is None or shape in each.shapes) and (each.choices is None or value in each.choices):
                yield _total(self._parts(value, each)) if isinstance(value, dict | list) else EXACT
            elif each.choices is not None and each.shapes is not None and shape in each.shapes:
                yield Fit(invalid=1)  # no coercion applies, and this tells the members of a tagged union apart

    def _parts(self, value: dict[str, object] | list[object], kind: ValueType) -> Iterator[tuple[str, Fit]]:
        """Yield the path suffix and the fit of each element or field."""
        if isinstance(value, list):
            for n, (item, index) in enumerate(zip_longest(value, kind.positions[: len(value)], fillvalue=kind.items)):
                is_extra = n >= len(kind.positions) and kind.undeclared != "kept"
                yield f"[{n}]", self._undeclared(kind) if is_extra else self._fit(item, index)
            return
        declared = {each.name: each.type for each in kind.fields}
        for name, item in value.items():
            is_extra = name not in declared and kind.undeclared != "kept"
            yield f".{name}", self._undeclared(kind) if is_extra else self._fit(item, declared.get(name, kind.items))
        yield "", Fit(invalid=sum(each.required and each.name not in value for each in kind.fields))

    @staticmethod
    def _undeclared(kind: ValueType) -> Fit:
        return Fit(invalid=1) if kind.undeclared == "refused" else Fit(dropped=1, dropped_paths=("",))


def _total(parts: Iterable[tuple[str, Fit]]) -> Fit:
    """Add up fits, putting each one's prefix before its paths."""
    total = EXACT
    for prefix, part in parts:
        if part != EXACT:
            paths = (*total.dropped_paths, *(prefix + each for each in part.dropped_paths))[:_MAX_PATHS]
            total = Fit(
                total.invalid + part.invalid, total.dropped + part.dropped, total.doubtful + part.doubtful, paths
            )
    return total
