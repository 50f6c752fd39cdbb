"""The base of management commands that run a `fencepost` command on the project's declared schedules."""

from collections.abc import Sequence
from contextlib import redirect_stderr, redirect_stdout

from django.core.management.base import BaseCommand, CommandError

from fencepost.errors import Exit
from fencepost.main import main


class CliCommand(BaseCommand):
    """Has the output and exit status of the command that it runs."""

    def run_fencepost(self, command: str, words: Sequence[str]) -> None:
        """Run a command with the project's task modules, or raise CommandError with its exit status."""
        with redirect_stdout(self.stdout._out), redirect_stderr(self.stderr._out):  # noqa: SLF001 - the wrappers add newlines
            status = main([command, "--tasks", "fencepost.django", *words])
        if status:
            reason = "there are changes to apply" if status == Exit.CHANGES else f"fencepost {command} did not succeed"
            raise CommandError(reason, returncode=status)
