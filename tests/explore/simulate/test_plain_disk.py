"""A simulated voter's data directory after its process was killed."""

from pathlib import Path

from fencepost.cluster.ports import Identity
from fencepost.cluster.storage.disk_identity import create_disk
from tests.explore.simulate.plain_disk import PlainDisk
from tests.support.state_machine import AppendMachine


def test_a_killed_process_releases_its_database_locks(tmp_path: Path) -> None:
    identity = Identity("c", 1, "node1", "d", {"node1": "d"})
    disk = PlainDisk(tmp_path, "node1")
    create_disk(disk.folder, identity)
    dying = disk.open(identity, AppendMachine(), lambda: None, lambda: True)[1]
    under_way = dying._db.execute("SELECT name FROM sqlite_schema")
    assert under_way.fetchone()
    disk.die(power=False)
    log, checkpoint = disk.open(identity, AppendMachine(), lambda: None, lambda: True)
    checkpoint._db.execute("CREATE TABLE more (n)")
    assert checkpoint.finish_wal()
    log.close()
    checkpoint.close()
