"""Apply log entries to real checkpoint files: `python store_driver.py JOBS.json`. Runs under any build.

Each job opens a folder's checkpoint.db, optionally installs a snapshot, applies entries, and writes a new snapshot.
The output lists, per job, the two digests that voters compare, the indexes, and the snapshot as a leader would announce it.
"""

import json
import shutil
import sys
from contextlib import closing
from pathlib import Path

from fencepost.cluster.entry import COMPARE, Entry
from fencepost.cluster.ports import Identity
from fencepost.cluster.snapshot.copy import Copy, check_copy, make_copy
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.runner.checkpoint.apply.machine import Checkpoint


def renamed(owner, name, released_name):
    """Return an attribute that release 0.1.0 has under another name."""
    return getattr(owner, name if hasattr(owner, name) else released_name)


def run(folder, cluster_id, entries, snapshot):
    folder = Path(folder)
    folder.mkdir(parents=True, exist_ok=True)
    disk = "d" * 32
    identity = Identity(cluster_id=cluster_id, generation=1, name="node1", disk_id=disk, members={"node1": disk})
    with closing(CheckpointStore(folder / "checkpoint.db", identity, Checkpoint(cluster_id))) as store:
        assert not renamed(store, "is_corrupt", "altered"), "the page checksums do not match"
        if snapshot is not None:
            path, index, term, size, digest = snapshot
            check_copy(Copy(Path(path), index, term, size, bytes.fromhex(digest)), identity, store.supported_version)
            store.finish_wal()
            renamed(store, "close_for_replacement", "give_way")()
            shutil.move(path, store.path)
            store.reopen()
        for entry in (*map(bytes.fromhex, entries), COMPARE):
            store.apply(Entry(entry, store.applied_index + 1, 1))
        hash_next_slice = renamed(renamed(store, "scan", "reading"), "hash_next_slice", "read_on")
        while (contents := hash_next_slice()) is None:
            pass
        copy = make_copy(store.path, folder / "snapshot")
        return {
            "indexes": store.read(
                lambda db: dict(db.execute("SELECT name, sql FROM sqlite_schema WHERE type = 'index'"))
            ),
            "digests": [store.digest.hex(), contents[1].hex()],
            "snapshot": [str(copy.path), copy.index, copy.term, copy.total, copy.digest.hex()],
        }


if __name__ == "__main__":
    json.dump([run(**job) for job in json.loads(Path(sys.argv[1]).read_text())], sys.stdout)
