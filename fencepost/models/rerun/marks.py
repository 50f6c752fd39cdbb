"""The mark of an offered command: the state of the cluster for which it was offered."""

import re
from typing import Annotated, Final, Self

from msgspec import Meta, Struct

OUTDATED: Final = "outdated"
"""The error code of a command whose work has changed since its mark."""

_PATTERN: Final = r"^g([0-9]{1,18})r([0-9]{1,18})\Z"
MarkText = Annotated[str, Meta(pattern=_PATTERN)]


class Mark(Struct, frozen=True, order=True):
    """A point in the cluster's history. It has no time, so no clock affects it.

    Attributes:
        generation: a restore uses the revisions after its backup again, so they are comparable only within one.
    """

    generation: int
    revision: int

    def __str__(self) -> str:
        """Return the form that commands and requests have, such as `g1r482`."""
        return f"g{self.generation}r{self.revision}"

    @classmethod
    def parse(cls, text: str) -> Self:
        """Read what `str` returns. Raises ValueError."""
        if (match := re.match(_PATTERN, text)) is None:
            raise ValueError(f"{text[:100]!r} is not a mark, such as g1r482")
        return cls(int(match[1]), int(match[2]))


def is_mark(text: str) -> bool:
    return re.match(_PATTERN, text) is not None
