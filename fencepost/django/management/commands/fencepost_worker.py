"""`manage.py fencepost_worker`."""

import os
import platform
from argparse import ArgumentParser
from pathlib import Path

from django import db
from django.core.management.base import BaseCommand, CommandError

from fencepost.cluster.errors import Unfit
from fencepost.config.secret_source import process_variables
from fencepost.config.worker_variables import configure_worker
from fencepost.errors import Exit, InputError
from fencepost.worker.deferred_imports import AllImportsLazy, run_deferred_imports
from fencepost.worker.task import registered


class Command(BaseCommand):
    """A worker that serves only tasks. Any number of them can share one secret or configuration file."""

    help = "Run this project's Fencepost tasks. SIGTERM or Ctrl-C waits for running tasks, then exits."

    def add_arguments(self, parser: ArgumentParser) -> None:
        """Add `--config` and `--hand-over`."""
        description = "worker.toml (default: the settings in $FENCEPOST_WORKER_SECRET)"
        parser.add_argument("--config", type=Path, metavar="FILE", help=description)
        parser.add_argument(
            "--hand-over", action="store_true", help="on shutdown, leave isolated tasks running for the next worker"
        )

    def handle(self, *_: object, config: Path | str | None, hand_over: bool, **__: object) -> None:
        """Close the database connections, then run a worker that serves only tasks until it is stopped.

        Raises CommandError on Windows, without tasks, for an invalid configuration, or if the worker fails.
        """
        if platform.system() == "Windows":
            raise CommandError("Fencepost workers do not run on Windows; run this command in WSL")
        try:
            run_deferred_imports()
        except AllImportsLazy as error:
            raise CommandError(str(error)) from error
        if not registered():
            raise CommandError("no tasks found; define a @fencepost.task in the tasks.py of an installed app")
        from fencepost.process.worker import accounts, worker_process  # noqa: PLC0415 - cannot be imported on Windows

        db.connections.close_all()  # system checks may have connected, and no task runs its queries in this thread
        try:
            file = None if config is None else Path(config)
            settings = accounts.as_application_worker(configure_worker(file, process_variables()), os.geteuid())
            status = worker_process.run(settings, config_file=file, hands_over=hand_over)
        except InputError as error:
            raise CommandError("\n".join(error.lines), returncode=Exit.USAGE) from error
        except Unfit as error:
            raise CommandError(str(error)) from error
        if status:
            raise CommandError("the worker failed; see the log above", returncode=status)
