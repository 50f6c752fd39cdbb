"""`manage.py fencepost_validate`."""

from argparse import ArgumentParser
from collections.abc import Sequence

from fencepost.django.cli_command import CliCommand


class Command(CliCommand):
    """`fencepost validate`, for CI."""

    help = "Check the schedules that this project declares with fencepost.schedule, without a cluster."

    def add_arguments(self, parser: ArgumentParser) -> None:
        """Add the options of `fencepost validate`."""
        parser.add_argument("file", nargs="*", help="also check this schedule file")
        parser.add_argument(
            "-f", "--file", dest="more_files", metavar="FILE", action="append", default=[], help="the same"
        )
        parser.add_argument("--json", action="store_true", help="print JSON")

    def handle(
        self, *_: object, file: Sequence[object], more_files: Sequence[object], json: bool, **__: object
    ) -> None:
        """Print each schedule's next occurrence, or raise CommandError."""
        self.run_fencepost("validate", [*map(str, [*file, *more_files]), *(["--json"] if json else [])])
