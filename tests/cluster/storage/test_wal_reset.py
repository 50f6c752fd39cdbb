"""Forces the interleaving of SQLite's WAL-reset bug (https://sqlite.org/wal.html) on a background checkpoint.

A checkpoint that finds the WAL header changed unmaps the database file right after reading the header. That is inside
the race window, so the test commits from a hook on SQLite's `munmap`.
"""

import _sqlite3
import ctypes
import sqlite3
from contextlib import closing, contextmanager
from ctypes import CFUNCTYPE, c_char_p, c_int, c_size_t, c_void_p

import pytest

from fencepost.cluster.storage import wal
from fencepost.cluster.storage.sqlite import open_writer


class Vfs(ctypes.Structure):
    """`sqlite3_vfs`, up to `xSetSystemCall`."""

    _fields_ = (
        ("integers", c_int * 3),
        ("pointers", c_void_p * 16),
        ("set_system_call", CFUNCTYPE(c_int, c_void_p, c_char_p, c_void_p)),
    )


@contextmanager
def before_munmap(actions):
    find = getattr(ctypes.CDLL(getattr(_sqlite3, "__file__", None)), "sqlite3_vfs_find", None)
    if find is None:
        pytest.skip("this Python does not export SQLite's C API")
    find.restype = ctypes.POINTER(Vfs)
    vfs = find(None)

    @CFUNCTYPE(c_int, c_void_p, c_size_t)
    def munmap(address, size):
        if actions:
            actions.pop()()
        return ctypes.CDLL(None).munmap(c_void_p(address), c_size_t(size))

    assert vfs.contents.set_system_call(vfs, b"munmap", munmap) == sqlite3.SQLITE_OK
    try:
        yield
    finally:
        vfs.contents.set_system_call(vfs, b"munmap", None)


def test_a_commit_that_races_with_a_background_checkpoint_survives(tmp_path, monkeypatch):
    path, connect, actions = tmp_path / "raft.db", sqlite3.connect, []
    with closing(open_writer(path, "NORMAL", create=True)) as writer:
        writer.executescript("CREATE TABLE votes (term); CREATE TABLE filler (bytes)")
        wal.finish(writer)

        def arm(statement):
            if "wal_checkpoint" in statement:
                writer.executescript("INSERT INTO filler VALUES (zeroblob(20000)); PRAGMA wal_checkpoint(PASSIVE)")
                actions.append(lambda: writer.execute("INSERT INTO votes VALUES (7)"))

        def connect_mapped(*args, **options):
            db = connect(*args, **options)
            db.executescript("PRAGMA mmap_size = 1000000; SELECT * FROM votes")
            db.set_trace_callback(arm)
            return db

        with monkeypatch.context() as patch, before_munmap(actions):
            patch.setattr(sqlite3, "connect", connect_mapped)
            wal.backfill(path)
        writer.executescript("INSERT INTO votes VALUES (8); INSERT INTO filler VALUES (zeroblob(80000))")
        assert writer.execute("SELECT term FROM votes").fetchall() == [(7,), (8,)], "the hook has committed"
        assert wal.finish(writer) == (True, True)
    with closing(connect(path)) as db:
        assert db.execute("SELECT term FROM votes").fetchall() == [(7,), (8,)]
