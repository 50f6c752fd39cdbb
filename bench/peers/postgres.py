"""A temporary PostgreSQL server from the system packages, on a Unix socket, with fsync on."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from bench.support.processes import Failed, Processes

MISSING: Final = "no PostgreSQL in /usr/lib/postgresql: apt-get install postgresql"
SETTINGS: Final = {"listen_addresses": "", "shared_buffers": "1GB", "max_wal_size": "4GB"}
"""Sized as PostgreSQL's documentation advises. Other settings, including synchronous commit, are defaults."""
USER: Final = "postgres"


def programs() -> Path | None:
    """Return the newest installed version's bin directory, or None."""
    found = Path("/usr/lib/postgresql").glob("*/bin/postgres")
    return max((path.parent for path in found), key=lambda path: float(path.parent.name), default=None)


class Postgres:
    """A server with trust authentication."""

    def __init__(self, folder: Path) -> None:
        """Run initdb in an empty directory. PostgreSQL refuses root, so root chowns it to `USER` and runs as that."""
        found = programs()
        assert found is not None  # callers check first
        self._programs = found
        self._user = USER if os.geteuid() == 0 else None
        if self._user is not None:
            _call(["chown", USER, str(folder)], None)
        self.folder = folder
        self.processes = Processes(folder)
        words = [
            "--pgdata",
            str(folder / "data"),
            "--username",
            USER,
            "--auth",
            "trust",
            "--no-locale",
            "--encoding",
            "UTF8",
        ]
        _call([str(found / "initdb"), *words], self._user)

    def start(self) -> None:
        """Start the server and wait until it accepts connections."""
        settings = [f"--{name}={value}" for name, value in SETTINGS.items()]
        argv = [str(self._programs / "postgres"), "-D", str(self.folder / "data"), "-k", str(self.folder), *settings]
        self.processes.start("postgres", argv, self._user)
        ready = [str(self._programs / "pg_isready"), "--quiet", "--host", str(self.folder)]
        self.processes.wait_for("PostgreSQL", lambda: subprocess.run(ready, check=False).returncode == 0)

    def client(self) -> list[str]:
        """Return the command line of a client that reads SQL from its standard input and prints bare rows."""
        words = [
            "--host",
            str(self.folder),
            "--username",
            USER,
            "--no-psqlrc",
            "--quiet",
            "--tuples-only",
            "--no-align",
        ]
        return [str(self._programs / "psql"), *words, "--set", "ON_ERROR_STOP=1"]

    def ask(self, sql: str) -> str:
        """Run SQL and return one line per row, with `|` between columns. Raises `Failed` on error."""
        return _call([*self.client(), "--command", sql], None)

    def about(self) -> str:
        """Query the server's version and relevant settings."""
        names = ", ".join(f"'{name}'" for name in (*SETTINGS, "fsync", "synchronous_commit", "full_page_writes"))
        shown = f"SELECT name || '=' || current_setting(name) FROM pg_settings WHERE name IN ({names})"  # noqa: S608 -- our names
        settings = self.ask(shown)
        return f"{self.ask('SHOW server_version')}: {', '.join(settings.splitlines())}"


@contextmanager
def running(folder: Path) -> Iterator[Postgres]:
    """Start a new server, and always stop it on exit."""
    folder.mkdir()
    database = Postgres(folder)
    try:
        database.start()
        yield database
    finally:
        database.processes.stop()


def _call(argv: list[str], user: str | None) -> str:
    """Run a command, as `user` if given, and return its stripped output; raise Failed if it fails."""
    done = subprocess.run(
        argv,
        capture_output=True,
        text=True,
        check=False,
        user=user,
        group=user,
        extra_groups=None if user is None else [],
    )
    if done.returncode != 0:
        raise Failed(f"{Path(argv[0]).name}: {done.stderr[-800:]}")
    return done.stdout.strip()
