"""The real `date` and `datetime` classes, which freezegun replaces with subclasses in every module during a test."""

import datetime as dt
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final


def unpatched(kind: Any) -> Any:  # noqa: ANN401 - any annotation
    """Return the class for which one of freezegun's stands, and anything else as it is."""
    is_stand_in = isinstance(kind, type) and kind.__module__ == "freezegun.api" and issubclass(kind, dt.date)
    return kind.__base__ if is_stand_in and kind.__base__.__module__ == "datetime" else kind


DATE_CLASSES: Final[dict[str, type[Any]]] = {name: unpatched(getattr(dt, name)) for name in ("datetime", "date")}
"""By name. freezegun does not look into a dictionary."""


@contextmanager
def real_date_classes(namespace: dict[str, Any] = dt.__dict__) -> Iterator[None]:
    """Put the real classes back into a module. msgspec and pydantic look in `datetime` to recognize an annotation."""
    found = {name: namespace.get(name) for name in DATE_CLASSES}
    patched = {name: kind for name, kind in found.items() if unpatched(kind) is not kind}
    namespace.update({name: unpatched(kind) for name, kind in patched.items()})
    try:
        yield
    finally:
        namespace.update(patched)
