"""The real `date` and `datetime` classes, which freezegun replaces with subclasses in every module during a test."""

import datetime as dt
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from typing import Any, Final


def unpatched(kind: Any) -> Any:  # noqa: ANN401 - any annotation
    """Return the class for which one of freezegun's stands, and anything else as it is."""
    is_stand_in = isinstance(kind, type) and kind.__module__ == "freezegun.api" and issubclass(kind, dt.date)
    return kind.__base__ if is_stand_in and kind.__base__.__module__ == "datetime" else kind


DATE_CLASSES: Final[dict[str, type[Any]]] = {name: unpatched(getattr(dt, name)) for name in ("datetime", "date")}
"""By name. freezegun does not look into a dictionary."""


@contextmanager
def real_date_classes() -> Iterator[None]:
    """Put the real classes back into `datetime`, where msgspec and pydantic look to recognize an annotation."""
    with _replacing(vars(dt), DATE_CLASSES):
        yield


def unpatched_globals(namespace: dict[str, Any]) -> AbstractContextManager[None]:
    """Undo freezegun in a task's module. Anything else under these names is the module's own."""
    return _replacing(namespace, {name: unpatched(namespace[name]) for name in DATE_CLASSES if name in namespace})


@contextmanager
def _replacing(namespace: dict[str, Any], values: Mapping[str, Any]) -> Iterator[None]:
    replaced = {name: namespace[name] for name, value in values.items() if namespace[name] is not value}
    namespace.update({name: values[name] for name in replaced})
    try:
        yield
    finally:
        namespace.update(replaced)
