"""A temporary PostgreSQL server from the system packages, with fsync on, alone or with a standby."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from bench.support.delays import DIRECT_OFFSET, Delays
from bench.support.processes import ENVIRON, Failed, Processes, free_base_port

MISSING: Final = "no PostgreSQL in /usr/lib/postgresql: apt-get install postgresql"
SETTINGS: Final = {"listen_addresses": "", "shared_buffers": "1GB", "max_wal_size": "4GB"}
"""Sized as PostgreSQL's documentation advises. Other settings, including synchronous commit, are defaults."""
USER: Final = "postgres"
DEFAULT_PORT: Final = 5432


def find_bin_directory() -> Path | None:
    """Return the bin directory of the newest version under /usr/lib/postgresql, or None."""
    binaries = Path("/usr/lib/postgresql").glob("*/bin/postgres")
    return max((path.parent for path in binaries), key=lambda path: float(path.parent.name), default=None)


class Postgres:
    """A temporary PostgreSQL server with trust authentication; its data, log and Unix socket are in `folder`.

    Attributes:
        port: also part of the socket's name.
        conninfo: the connection string for workers.
    """

    def __init__(self, folder: Path) -> None:
        """Run initdb in an empty directory. PostgreSQL refuses root, so root chowns it to `USER` and runs as that."""
        binaries = find_bin_directory()
        assert binaries is not None  # callers check first
        self._bin_directory = binaries
        self._user = USER if os.geteuid() == 0 else None
        if self._user is not None:
            _run_command(["chown", USER, str(folder)], None)
        self.folder = folder
        self.port, self.conninfo = DEFAULT_PORT, f"host={folder} user={USER}"
        self.processes = Processes(folder)
        options = [
            "--pgdata",
            str(folder / "data"),
            "--username",
            USER,
            "--auth",
            "trust",
            "--no-sync",
            "--no-locale",
            "--encoding",
            "UTF8",
        ]
        _run_command([str(binaries / "initdb"), *options], self._user)

    def start(self) -> None:
        """Start the server and wait until it accepts connections."""
        self._start_server("postgres", "data", self.port)

    def _start_server(self, name: str, data: str, port: int, **overrides: object) -> None:
        settings = [f"--{key}={value}" for key, value in (SETTINGS | overrides).items()]
        program = [str(self._bin_directory / "postgres"), "-D", str(self.folder / data), "-k", str(self.folder)]
        self.processes.start(name, [*program, f"--port={port}", *settings], self._user)
        ready = [str(self._bin_directory / "pg_isready"), "--quiet", "--host", str(self.folder), f"--port={port}"]
        self.processes.wait_for("PostgreSQL", lambda: subprocess.run(ready, check=False).returncode == 0)

    def stop(self) -> None:
        """Stop every process. Killing only the server would leave its busy backends running."""
        immediate = [
            str(self._bin_directory / "pg_ctl"),
            "stop",
            "--mode=immediate",
            f"--pgdata={self.folder / 'data'}",
        ]
        with suppress(Failed):  # it may not have started
            _run_command([*immediate, "--no-wait"], self._user)
        self.processes.stop()

    def client_argv(self) -> list[str]:
        """Return the command line of a client that reads SQL from its standard input and prints bare rows."""
        options = [
            "--host",
            str(self.folder),
            f"--port={self.port}",
            "--username",
            USER,
            "--no-psqlrc",
            "--quiet",
            "--tuples-only",
            "--no-align",
        ]
        return [str(self._bin_directory / "psql"), *options, "--set", "ON_ERROR_STOP=1"]

    def query(self, sql: str) -> str:
        """Run SQL and return one line per row, with `|` between columns. Raises `Failed` on error."""
        return _run_command([*self.client_argv(), "--command", sql], None)

    def describe(self) -> str:
        """Query the server's version and relevant settings."""
        names = ", ".join(f"'{name}'" for name in (*SETTINGS, "fsync", "synchronous_commit", "full_page_writes"))
        sql = f"SELECT name || '=' || current_setting(name) FROM pg_settings WHERE name IN ({names})"  # noqa: S608 -- our names
        settings = self.query(sql)
        return f"{self.query('SHOW server_version')}: {', '.join(settings.splitlines())}"


class ReplicatedPostgres(Postgres):
    """A primary and a synchronous standby with slow disks. The standby and workers connect over a slow link, without TLS."""

    def __init__(self, folder: Path) -> None:
        """Create the primary's data, and copy it for the standby."""
        super().__init__(folder)
        self.delays = Delays(folder)
        self.processes = Processes(folder, lambda name: ENVIRON | self.delays.environ_of(name))
        self.port = free_base_port((0, DIRECT_OFFSET)) + DIRECT_OFFSET
        self.conninfo = f"host=127.0.0.1 port={self.port - DIRECT_OFFSET} user={USER} sslmode=disable"
        _run_command(["cp", "--archive", str(folder / "data"), str(folder / "standby")], self._user)
        (folder / "standby" / "standby.signal").touch()

    def start(self) -> None:
        """Start the proxy and both servers, and wait until commits are synchronous."""
        self.processes.start("proxy", self.delays.proxy_argv([self.port - DIRECT_OFFSET]))
        primary = {"listen_addresses": "127.0.0.1", "synchronous_standby_names": "*"}
        self._start_server("postgres", "data", self.port, max_connections=300, **primary)
        self._start_server("standby", "standby", DEFAULT_PORT, max_connections=300, primary_conninfo=self.conninfo)
        is_synchronous = "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'"
        self.processes.wait_for("the standby", lambda: self.query(is_synchronous))


@contextmanager
def running[Server: "Postgres"](folder: Path, kind: type[Server]) -> Iterator[Server]:
    """Create a database, sync the file systems, start the server and always stop it on exit."""
    folder.mkdir()
    database = kind(folder)
    os.sync()  # much faster than initdb's fsync of each file; no writeback then disturbs a measurement
    try:
        database.start()
        yield database
    finally:
        database.stop()


def _run_command(argv: list[str], user: str | None) -> str:
    """Run a command, as `user` if given, and return its stripped output; raise Failed if it fails."""
    process = subprocess.run(
        argv,
        capture_output=True,
        text=True,
        check=False,
        user=user,
        group=user,
        extra_groups=None if user is None else [],
    )
    if process.returncode != 0:
        raise Failed(f"{Path(argv[0]).name}: {process.stderr[-800:]}")
    return process.stdout.strip()
