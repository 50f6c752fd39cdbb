"""The idempotency keys of the console's forms.

A browser can submit a form again without knowing what became of the first submission. So the console remembers the keys
that it knows to be unused, and takes any other for one that may have been sent, by this console or another.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

MAX_UNUSED: Final = 10_000


@dataclass(frozen=True, slots=True)
class FormKey:
    """The key of a submitted form."""

    text: str
    sent_before: bool


class FormKeys:
    """Issues keys, and remembers the newest `MAX_UNUSED` that no form has returned yet."""

    def __init__(self, generate: Callable[[], str]) -> None:
        self.generate = generate
        self._unused: dict[str, None] = {}

    def issue(self) -> str:
        key = self.generate()
        self._unused[key] = None
        if len(self._unused) > MAX_UNUSED:
            del self._unused[next(iter(self._unused))]
        return key

    def use(self, key: str, *, is_resent: bool) -> FormKey:
        """Mark a key as used. `is_resent` comes from the form, because another console may have sent this one's key."""
        sent_before = is_resent or key not in self._unused
        self._unused.pop(key, None)
        return FormKey(key, sent_before)
