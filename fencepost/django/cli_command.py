"""The base of management commands that run a `fencepost` command on the project's declared schedules."""

from collections.abc import Sequence
from contextlib import redirect_stderr, redirect_stdout
from typing import Any

from django.core.management.base import BaseCommand, CommandError

from fencepost.errors import Exit
from fencepost.main import main

# ruff: noqa: ANN401 - Django has no annotations


class CliCommand(BaseCommand):
    """Has the output and exit status of the command that it runs."""

    def run_fencepost(self, command: str, words: Sequence[str]) -> None:
        """Run a command with the project's task modules, or raise CommandError with its exit status."""
        with redirect_stdout(_unwrap(self.stdout)), redirect_stderr(_unwrap(self.stderr)):
            status = main([command, "--tasks", "fencepost.django", *words])
        if status:
            reason = "there are changes to apply" if status == Exit.CHANGES else f"fencepost {command} did not succeed"
            raise CommandError(reason, returncode=status)


def _unwrap(wrapper: Any) -> Any:
    """Bypass an `OutputWrapper`, which adds newlines and colors. Only the real stream's encoding can be configured."""
    return getattr(wrapper, "_out", _VerbatimOutput(wrapper))


class _VerbatimOutput:
    """Writes unchanged text through the public methods of an `OutputWrapper`."""

    def __init__(self, wrapper: Any) -> None:
        self._wrapper = wrapper

    def __getattr__(self, name: str) -> Any:
        return getattr(self._wrapper, name)

    def write(self, text: str) -> int:
        self._wrapper.write(text, style_func=str, ending="")
        return len(text)
