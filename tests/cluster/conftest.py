import sqlite3
from collections.abc import Iterator
from contextlib import suppress

import pytest

from fencepost.cluster.storage.raft_db import LogStore
from tests.support.database_cleanup import closing_databases


@pytest.fixture(autouse=True)
def _files_of_voters() -> Iterator[None]:
    with closing_databases():
        yield


@pytest.fixture(autouse=True)
def _close_abandoned_logs(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Close the raw descriptors of Raft logs that a test leaves open; they would exhaust the default limit of 1,024."""
    still_open: dict[int, LogStore] = {}
    init, close = LogStore.__init__, LogStore.close

    def tracked_init(log, *args, **kwargs):
        init(log, *args, **kwargs)
        still_open[id(log)] = log

    def tracked_close(log):
        still_open.pop(id(log), None)
        close(log)

    monkeypatch.setattr(LogStore, "__init__", tracked_init)
    monkeypatch.setattr(LogStore, "close", tracked_close)
    yield
    for log in still_open.values():
        with suppress(sqlite3.Error, OSError):  # the test may have broken it on purpose
            close(log)
