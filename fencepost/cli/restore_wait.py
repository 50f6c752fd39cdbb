"""Waits out the period after a restore in which the owner collects its workers' reports."""

from collections.abc import Callable
from typing import Final

from fencepost.cli.shell import Shell
from fencepost.errors import Failure, Uncertain

MAX_WAITS: Final = 10
"""The period starts again with each new owner."""


def send_after_reports[T](
    shell: Shell, send: Callable[[], T], wait_in: Callable[[T], int | None] = lambda _: None
) -> T:
    """Call `send`, and again after each wait that the owner asks for. The owner stores no such refusal under the key.

    Args:
        wait_in: returns the seconds that a result asks to wait, if any.
    """
    if shell.sleep is None:
        return send()
    for waits in range(MAX_WAITS):
        try:
            result = send()
        except (Failure, Uncertain) as error:
            refusal = error if isinstance(error, Failure) else error.refusal
            wait_s = None if refusal is None else refusal.retry_after_s
            if wait_s is None:
                raise
        else:
            wait_s = wait_in(result)
            if wait_s is None:
                return result
        # The owner counts time only once per pulse, so it can ask for the same last second many times.
        wait_s = max(wait_s, 1 << waits)
        shell.warn(f"waiting {wait_s} s, so that workers can report any work from before the restore")
        shell.sleep(wait_s)
    return send()
