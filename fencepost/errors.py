"""How a command ends: the exit codes (docs/reference/run-states.md, Outcomes of a request), and the errors that lead to them."""

import errno
from collections.abc import Mapping, Sequence
from enum import IntEnum
from types import MappingProxyType


class Exit(IntEnum):
    """The exit code of a command."""

    DONE = 0
    REFUSED = 1
    USAGE = 2
    UNKNOWN = 3
    CHANGES = 10


class Mistake(Exception):
    """An argument, a configuration or a schedule file is not valid. Nothing was done.

    The text is one line: where, which thing, what would be right.
    """

    @property
    def lines(self) -> tuple[str, ...]:
        """The text, or one line for each of several that were found together."""
        return (str(self),)


class Mistakes(Mistake):
    """Several mistakes of one file; a person wants to mend them in one go."""

    def __init__(self, found: Sequence[Mistake]) -> None:
        """Keep them in their order."""
        super().__init__("; ".join(map(str, found)))
        self._lines = tuple(line for each in found for line in each.lines)

    @property
    def lines(self) -> tuple[str, ...]:
        """One line for each."""
        return self._lines


class Failure(Exception):
    """A voter refused the request or could not carry it out; it was certainly not done. The text is one line."""


class Unfitting(Failure):
    """A voter refused a request because of its content, not because of the state of the cluster (HTTP 422)."""


class NotYetKnown(Failure):
    """No owner was reached, and no voter that was asked has heard of the thing: the owner may know it."""


class Unanswered(Failure):
    """No voter could be connected to, or none gave a whole answer."""


class Forbidden(Failure):
    """The credential is valid, and not for this (HTTP 403)."""


class Unrecognised(Failure):
    """No voter that was asked knows the credential (HTTP 401)."""


class Uncertain(Exception):
    """A change was sent and its reply is lost: it may be done now, later or never; the same key repeats it safely."""

    def __init__(self, key: str, why: str, also: Mapping[str, Sequence[object]] = MappingProxyType({})) -> None:
        """Keep what makes the same command the same change.

        Args:
            also: values of further options, beside the key, by their names with `_` for `-`.
        """
        super().__init__(why)
        self.key = key
        self.also = also

    def repeat_with(self) -> str:
        """Return the options that the person must add to the same command."""
        options = {"key": [self.key], **self.also}
        return " ".join(f"--{name.replace('_', '-')} {value}" for name, values in options.items() for value in values)


class Unwritten(Exception):
    """Standard output did not take all of the text. The message is the end of a line."""

    def __init__(self, fault: OSError) -> None:
        """Keep the system's reason."""
        super().__init__(f"the output could not be written: {fault.strerror or type(fault).__name__}")
        self.reader_left = fault.errno == errno.EPIPE
