"""A pytest plugin: a failed test prints the end of each process's log, and keeps the logs in build/failures.

A *log* is a file that was passed to `subprocess.Popen` as `stdout` or `stderr`, so no fixture has to register its own.
"""

import os
import re
import shutil
import subprocess
import zlib
from functools import wraps
from pathlib import Path

import pytest

FAILURES = Path("build", "failures")
"""Relative to the checkout. The workflows upload it."""
TAIL_LINES = 30
TAIL_BYTES = 8_000
_NAME_LENGTH = 150

_logs: dict[Path, object] = {}
"""Each log, with the test, or the module or session of the fixture, that first wrote to it."""
_starters: list = []
"""The current test, followed by the scope of each fixture that is being set up."""


def watch_log(path: Path) -> None:
    """Report this file if the current test fails, or any test within the scope of the current fixture."""
    if _starters:
        _logs.setdefault(path, _starters[-1])


def pytest_configure():
    # Never undone: workers in this process wrap the same method later, and would lose their wrappers.
    start = subprocess.Popen.__init__

    @wraps(start)
    def start_and_watch(*args, **options):
        for stream in (options.get("stdout"), options.get("stderr")):
            name = getattr(stream, "name", None)
            if isinstance(name, str) and Path(name).is_file():
                watch_log(Path(name).absolute())
        start(*args, **options)

    subprocess.Popen.__init__ = start_and_watch


def _starting_for(node):
    _starters.append(node)
    try:
        return (yield)
    finally:
        _starters.pop()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    return (yield from _starting_for(item))


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(request):
    return (yield from _starting_for(request.node))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.failed:
        logs = [path for path, starter in _logs.copy().items() if starter in item.listchain()]
        folder = item.config.rootpath / FAILURES / _folder_name(item.nodeid)
        for number, path in enumerate(logs, start=1):
            text = _keep_and_describe(path, folder / f"{number}-{path.name}")
            report.sections.append((f"End of {path}", text))
    return report


def _folder_name(node_id):
    """Return a name that an artifact may have. The checksum keeps tests apart whose names become the same."""
    readable = re.sub(r"[^A-Za-z0-9_.]+", "-", node_id)[-_NAME_LENGTH:].strip("-.")
    return f"{readable}-{zlib.crc32(node_id.encode()):08x}"


def _keep_and_describe(path, copy):
    """Copy a log, and return its end. An error here must not replace the test's own."""
    lines = []
    try:
        with path.open("rb") as log:
            log.seek(max(log.seek(0, os.SEEK_END) - TAIL_BYTES, 0))
            lines = log.read(TAIL_BYTES).decode(errors="replace").splitlines()[-TAIL_LINES:]
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, copy)
    except OSError as error:
        return "\n".join([*lines, f"(not kept: {error})"])
    return "\n".join([*lines, f"(kept as {copy})"])
