"""Exit codes of commands (see docs/reference/cli.md, Exit codes) and the exceptions that cause them."""

import errno
from collections.abc import Mapping, Sequence
from enum import IntEnum


class Exit(IntEnum):
    """The exit code of a command."""

    DONE = 0
    REFUSED = 1
    USAGE = 2
    UNKNOWN = 3
    CHANGES = 10


class InputError(Exception):
    """Invalid argument, configuration or schedule file; nothing was done.

    The message is one line with the location, the problem and the fix.
    """

    @property
    def lines(self) -> tuple[str, ...]:
        """One line for each error."""
        return (str(self),)


class InputErrors(InputError):
    """Several errors in one file, reported together so that all can be fixed at once."""

    def __init__(self, errors: Sequence[InputError]) -> None:
        """Join the errors' messages with semicolons, and keep their separate lines."""
        super().__init__("; ".join(map(str, errors)))
        self._lines = tuple(line for each in errors for line in each.lines)

    @property
    def lines(self) -> tuple[str, ...]:
        """The lines of all the collected errors, in order."""
        return self._lines


class Failure(Exception):
    """The operation was rejected or failed, and definitely took no effect. The message is one line.

    Attributes:
        code: the server's error code, if it sent one.
        summary: the message without CLI advice and transport details, where the server provides that.
        stale_index: if a voter refused a read on its local state, that state's log index.
        retry_after_s: after a restore, when to repeat the request, whose key is still unused.
    """

    def __init__(self, message: str, *, code: str | None = None, summary: str | None = None) -> None:
        """Store the server's error `code` and a short `summary`, which defaults to the message."""
        super().__init__(message)
        self.code = code
        self.summary = summary or message
        self.stale_index: int | None = None
        self.retry_after_s: int | None = None


class BadRequest(Failure):
    """A voter could not parse a request, or does not know one of its parameters (HTTP 400)."""


class Unprocessable(Failure):
    """A voter refused a request because of its content, not because of the state of the cluster (HTTP 422)."""


class NoResponse(Failure):
    """No voter was reachable or returned a complete response."""


class StaleRead(NoResponse):
    """Voters responded only from their local state, which the caller does not accept."""


class Forbidden(Failure):
    """The credential is valid but lacks permission (HTTP 403)."""


class Unauthenticated(Failure):
    """No voter that was asked knows the credential (HTTP 401)."""


class Uncertain(Exception):
    """A change may have taken effect or may still do so. Retrying with its key is safe.

    Attributes:
        retry_options: values of options other than `--key` for that retry, by option name with `_` for `-`.
        is_final: the cluster no longer has the key's result, so a retry cannot settle the outcome.
        refusal: why this process's tries failed, if only an earlier process's may have taken effect.
    """

    def __init__(
        self,
        key: str,
        reason: str,
        retry_options: Mapping[str, Sequence[object]] = frozendict(),
        *,
        is_final: bool = False,
        refusal: Failure | None = None,
    ) -> None:
        super().__init__(reason)
        self.key = key
        self.retry_options = retry_options
        self.is_final = is_final
        self.refusal = refusal

    def advice(self) -> str:
        """Return how to settle the outcome."""
        return "repeating it with the same key cannot help" if self.is_final else f"repeat with {self.retry_flags()}"

    def retry_flags(self) -> str:
        """Return the options to add to the command for a safe retry."""
        options = {"key": [self.key], **self.retry_options}
        return " ".join(f"--{name.replace('_', '-')} {value}" for name, values in options.items() for value in values)


class OutputError(Exception):
    """Writing a command's output failed, possibly partway."""

    def __init__(self, error: OSError) -> None:
        """Describe the write error, and set `is_broken_pipe` if it is a broken pipe."""
        super().__init__(f"the output could not be written: {error.strerror or type(error).__name__}")
        self.is_broken_pipe = error.errno == errno.EPIPE
