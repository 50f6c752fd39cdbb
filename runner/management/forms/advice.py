"""An explanation kept apart from its fix, so that a client without a command line can omit the CLI advice."""

from collections.abc import Callable
from typing import NamedTuple, TypeAlias

from fencepost.models.common import ActionForm

Offer: TypeAlias = Callable[[ActionForm], ActionForm]
"""Gives an action its mark; see `advice.offers`."""


class Advice(NamedTuple):
    """A problem and its fix. In `fix`, `{}` stands for the command."""

    summary: str
    fix: str = ""
    command: str | None = None

    def __str__(self) -> str:
        """Return the summary, followed by the fix and its command if there is one."""
        return f"{self.summary}; {self.fix.format(f'`{self.command}`')}" if self.fix else self.summary
