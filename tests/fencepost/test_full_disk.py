"""Errors name a full disk, whatever SQLite calls it."""

import os
import sqlite3
from contextlib import closing
from random import Random
from types import SimpleNamespace

import pytest

from fencepost.cluster.errors import FailStop, fail_stop_on_error
from fencepost.cluster.storage.sqlite import unusable_file_error
from fencepost.full_disk import full_disk_advice
from fencepost.process import shutdown
from fencepost.process.system import SystemClock
from fencepost.worker.errors import LedgerBroken
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.lineage import Lineage


def pretend_disk(monkeypatch, **changes):
    sizes = {"f_frsize": 4096, "f_blocks": 10**6, "f_bavail": 10**5, "f_files": 1000, "f_favail": 500}
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(**sizes | changes))


@pytest.mark.parametrize(("disk", "left"), [({"f_bavail": 2}, "8 KiB"), ({"f_favail": 0}, "no inodes")])
def test_an_io_error_on_a_full_disk_says_so(monkeypatch, tmp_path, disk, left):
    pretend_disk(monkeypatch, **disk)
    error = unusable_file_error(tmp_path / "raft.db", sqlite3.OperationalError("disk I/O error"))
    assert f"disk full: {left} free on the file system of {tmp_path}" in str(error)


@pytest.mark.parametrize("disk", [{}, {"f_files": 0, "f_favail": 0}, {"f_blocks": 0, "f_bavail": 0}])
def test_a_disk_with_space_or_without_limits_is_not_full(monkeypatch, tmp_path, disk):
    pretend_disk(monkeypatch, **disk)
    assert full_disk_advice(tmp_path) is None


def test_a_missing_directory_is_not_a_full_disk(tmp_path):
    assert full_disk_advice(tmp_path / "missing") is None


async def test_a_running_worker_names_a_full_disk_when_a_write_fails(monkeypatch, tmp_path):
    with closing(Ledger.open(tmp_path, worker="w1", clock=SystemClock(), randomness=Random(0))) as ledger:
        ledger._db.connection.execute("PRAGMA query_only = ON")
        pretend_disk(monkeypatch, f_bavail=0)
        with pytest.raises(LedgerBroken, match=f"disk full: 0 KiB free on the file system of {tmp_path};"):
            ledger.adopt_lineage(Lineage("cluster", 1), "")


@pytest.mark.parametrize(("blocks", "start"), [(0, "disk full: 0 KiB free on the"), (10**5, "FailStop: writing")])
async def test_a_running_voter_names_a_full_disk_when_a_write_fails(monkeypatch, tmp_path, blocks, start):
    async def write():
        with fail_stop_on_error("writing raft.db"):
            raise sqlite3.OperationalError("disk I/O error")

    reasons = []
    monkeypatch.setattr(shutdown, "exit_now", reasons.append)
    pretend_disk(monkeypatch, f_bavail=blocks)
    await shutdown.exit_on(write(), FailStop, tmp_path)
    (reason,) = reasons
    assert reason.startswith(start)
    assert "disk I/O error" in reason
