"""Compares arguments with a task's nested types, to find unknown fields and to choose between versions of a task."""

from collections.abc import Iterable, Iterator, Mapping
from itertools import zip_longest
from typing import Final, NamedTuple

from fencepost.worker.protocol.task_form import Parameter, Shape, TaskForm, ValueType
from fencepost.worker.protocol.unset_fields import Tree, is_unset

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
        unknown_paths: the first few fields that the caller set and a closed type lacks. It refuses the call for them.
    """

    invalid: int = 0
    dropped: int = 0
    doubtful: int = 0
    dropped_paths: tuple[str, ...] = ()
    unknown_paths: tuple[str, ...] = ()

    @property
    def rank(self) -> tuple[bool, int, int]:
        """Lower is better. Versions that would refuse the call are equally bad."""
        return (True, 0, 0) if self.invalid else (False, self.dropped, self.doubtful)


EXACT: Final = Fit()


def fit_arguments(args: Mapping[str, object], task: TaskForm, unset: Tree | None = None) -> Fit:
    """Compare arguments with the nested types of the task's parameters. Names and top-level types are not checked.

    Args:
        unset: the fields of pydantic models that the caller left at their defaults; see `unset_fields`.
    """
    given = (each for each in task.parameters if each.name in args)
    return _total(
        (each.name, _Comparison(each).fit_argument(args[each.name], _below(unset, each.name))) for each in given
    )


def has_closed_type(task: TaskForm) -> bool:
    """Return whether any arguments could have `Fit.unknown_paths`. This is much cheaper than a comparison."""
    return any(kind.is_closed for each in task.parameters for alternatives in each.types for kind in alternatives)


def json_type(value: object) -> Shape:
    """Return the JSON type of a task argument, treating unrecognized types as strings."""
    return next((shape for kind, shape in _SHAPES if isinstance(value, kind)), "string")


class _Comparison:
    """One argument against one parameter. Results are cached, since nested unions would take exponential time."""

    def __init__(self, parameter: Parameter) -> None:
        self._types = parameter.types
        self._mismatch = Fit(doubtful=1) if parameter.coerces else Fit(invalid=1)
        self._known: dict[tuple[int, int], Fit] = {}

    def fit_argument(self, value: object, unset: object) -> Fit:
        if not self._types and isinstance(value, dict | list):
            return Fit(doubtful=1)
        return self._fit(value, 0, unset)

    def _fit(self, value: object, index: int | None, unset: object) -> Fit:
        if index is None or index >= len(self._types):
            return EXACT
        if (key := (id(value), index)) not in self._known:
            fits = list(self._alternative_fits(value, self._types[index], unset))
            self._known[key] = min(fits, key=_rank_in_union, default=self._mismatch)
        return self._known[key]

    def _alternative_fits(self, value: object, alternatives: Iterable[ValueType], unset: object) -> Iterator[Fit]:
        """Yield the fit of each alternative that has the value's JSON type and, if it lists choices, the value."""
        shape = json_type(value)
        for each in alternatives:
            if (each.shapes is None or shape in each.shapes) and (each.choices is None or value in each.choices):
                yield _total(self._parts(value, each, unset)) if isinstance(value, dict | list) else EXACT
            elif each.choices is not None and each.shapes is not None and shape in each.shapes:
                yield Fit(invalid=1)  # no coercion applies, and this tells the members of a tagged union apart

    def _parts(
        self, value: dict[str, object] | list[object], kind: ValueType, unset: object
    ) -> Iterator[tuple[str, Fit]]:
        """Yield the path suffix and the fit of each element or field."""
        if isinstance(value, list):
            for n, (item, index) in enumerate(zip_longest(value, kind.positions[: len(value)], fillvalue=kind.items)):
                is_extra = n >= len(kind.positions) and kind.undeclared != "kept"
                marks = _below(unset, str(n))
                yield f"[{n}]", self._undeclared(kind, marks) if is_extra else self._fit(item, index, marks)
            return
        declared = {each.name: each.type for each in kind.fields}
        for name, item in value.items():
            is_extra = name not in declared and kind.undeclared != "kept"
            index, marks = declared.get(name, kind.items), _below(unset, name)
            yield f".{name}", self._undeclared(kind, marks) if is_extra else self._fit(item, index, marks)
        absent = (each for each in kind.fields if each.required and each.name not in value)
        yield "", Fit(invalid=sum(not is_unset(_below(unset, each.name)) for each in absent))  # the tree has its value

    @staticmethod
    def _undeclared(kind: ValueType, marks: object) -> Fit:
        fit = Fit(invalid=1) if kind.undeclared == "refused" else Fit(dropped=1, dropped_paths=("",))
        return fit._replace(unknown_paths=("",)) if kind.is_closed and not is_unset(marks) else fit


def _below(unset: object, key: str) -> object:
    return unset.get(key) if isinstance(unset, Mapping) else None


def _rank_in_union(fit: Fit) -> tuple[int, ...]:
    """Prefer a member that takes the value, and otherwise the one that is closest, whose fields an error should name."""
    return fit.invalid, len(fit.unknown_paths), fit.dropped, fit.doubtful


def _total(parts: Iterable[tuple[str, Fit]]) -> Fit:
    """Add up fits, putting each one's prefix before its paths."""
    total = EXACT
    for prefix, part in parts:
        if part != EXACT:
            total = Fit(
                total.invalid + part.invalid,
                total.dropped + part.dropped,
                total.doubtful + part.doubtful,
                (*total.dropped_paths, *(prefix + each for each in part.dropped_paths))[:_MAX_PATHS],
                (*total.unknown_paths, *(prefix + each for each in part.unknown_paths))[:_MAX_PATHS],
            )
    return total
