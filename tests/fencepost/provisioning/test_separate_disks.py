"""Provisioning and recovery with a disk mounted at a data directory, or linked from it."""

import json
import os
import re
import shutil
import subprocess
import tarfile
from itertools import count
from pathlib import Path

import pytest

from fencepost.cluster.storage.disk_identity import read_identity
from fencepost.config.files import load_node
from fencepost.errors import Failure
from fencepost.main import main
from tests.fencepost.provisioning.test_grow import NAMES, lone, may_start, on_record
from tests.fencepost.provisioning.test_migrate import tables
from tests.fencepost.provisioning.test_restore import STATED, contents, restore, worked
from tests.support.disks import LAYOUTS, mount, mount_blank_disk, move_to_disk, private_mounts
from tests.support.invitations import Inviter
from tests.support.kill_points import kill_at_each_change
from tests.support.processes import Cluster, free_base_port, running_cluster
from tests.support.releases import release_build, run_python
from tests.upgrades.record_052dd86 import ARCHIVE

pytestmark = [pytest.mark.host, pytest.mark.gate]
each_layout = pytest.mark.parametrize("layout", LAYOUTS)
SERVICE_USER = 54321


@pytest.fixture
def home(tmp_path):
    """An empty folder in a private mount namespace. The kernel's mount table escapes its name."""
    with private_mounts():
        mount_blank_disk(tmp_path / "a host")
        (tmp_path / "a host/before").mkdir()
        yield tmp_path / "a host"


@pytest.fixture
def single(home):
    """A cluster of one voter with the schedule `close`, where `kill_at_each_change` looks for it."""
    folder = lone(home / "before/c", base=free_base_port(3))
    worked(folder, "node1", by="operator")
    return folder


@pytest.fixture
def backup(home, single):
    assert main(["backup", f"--from={single}/data/node1", f"--into={home}/backups"]) == 0
    (file,) = (home / "backups").iterdir()
    return file


def assert_grown(folder):
    assert may_start(folder) == dict.fromkeys(NAMES, 3)
    data_dirs = [load_node(folder / f"{name}.toml").data_dir for name in NAMES]
    assert [on_record(each) for each in data_dirs] == [["close"]] * 3
    disks = [read_identity(each) for each in data_dirs]
    assert all(disk.members == {each.name: each.disk_id for each in disks} for disk in disks)


def get_stuck(folder):
    """Let 0.7.0 fail after the commit point of `grow`."""
    done = run_python(release_build("0.7.0"), "-m", "fencepost", "grow", folder)
    assert done.returncode == 1
    assert (folder / "data/node1/grown").exists(), done.stderr


def doctor(folder, capsys):
    """Return the exit code of `doctor --strict` and its remarks on the layout."""
    capsys.readouterr()
    code = main(["doctor", "--strict", "--json", f"--config={folder}/node1.toml"])
    return code, [each["says"] for each in json.loads(capsys.readouterr().out) if each["check"] == "layout"]


def run_advice(text):
    subprocess.run(["sh", "-ec", re.search("run `(.*?)`", text)[1]], check=True)


@each_layout
def test_grow_keeps_each_voter_on_its_disk(home, single, layout):
    disks = {name: move_to_disk(single / "data" / name, layout, home) for name in ("node1", "node3")}
    assert main(["grow", str(single)]) == 0
    assert_grown(single)
    assert [read_identity(disk).name for disk in disks.values()] == ["node1", "node3"]
    assert (disks["node1"] / "node1.old-1/grown").exists(), "so the old voter cannot start"


@pytest.mark.parametrize(
    ("name", "layout"), [("node1", "bind mount"), ("node1", "link to a mount"), ("node3", "bind mount")]
)
def test_a_grow_that_0_7_0_left_stuck_finishes(home, single, name, layout, monkeypatch):
    move_to_disk(single / "data" / name, layout, home)
    get_stuck(single)
    monkeypatch.chdir(single.parent)
    assert main(["grow", "c"]) == 0
    assert_grown(single)


def test_finishing_a_stuck_grow_survives_a_kill_at_any_step(home, single):
    move_to_disk(single / "data/node1", "mount", home)
    get_stuck(single)
    move_to_disk(single / "data/node3", "mount", home)
    killed = kill_at_each_change(home, "grow", "c")
    assert len(killed) > 40
    for folder in (each / "c" for each in killed):
        started = may_start(folder)
        assert 1 not in started.values()
        inodes = {name: (folder / "data" / name / "raft.db").stat().st_ino for name in started}
        assert [on_record(folder / "data" / name) for name in started] == [["close"]] * len(started)
        assert main(["grow", str(folder)]) == 0
        assert_grown(folder)
        assert contents(folder).keys() == {
            folder / each.relative_to(home / "whole/c") for each in contents(home / "whole/c")
        }
        assert inodes == {name: (folder / "data" / name / "raft.db").stat().st_ino for name in started}


def test_grow_refuses_a_disk_that_is_too_small_before_it_commits(single, capsys):
    mount_blank_disk(single / "data/node2", size="64k")
    assert main(["grow", str(single)]) == 1
    assert "node2: 0 MiB are free" in capsys.readouterr().err
    assert may_start(single) == {"node1": 1}


@each_layout
def test_restore_replaces_only_the_voters_files_and_keeps_their_owner(home, single, backup, layout):
    disk = move_to_disk(single / "data/node1", layout, home)
    os.chown(disk, SERVICE_USER, SERVICE_USER)
    backup = Path(shutil.move(backup, disk))
    for generation in (2, 3):
        assert restore(backup, single) == 0
        assert (read_identity(disk).generation, on_record(disk)) == (generation, ["close"])
    assert [read_identity(disk / f"node1.old-{n}").generation for n in (1, 2)] == [1, 2]
    assert {each.stat().st_uid for each in disk.iterdir() if each.is_file() and each != backup} == {SERVICE_USER}


def test_restore_onto_a_new_disk_makes_it_private(single, backup):
    mount_blank_disk(data := single / "data/node1")
    assert restore(backup, single, "--generation=2") == 0
    assert (on_record(data), data.stat().st_mode & 0o777) == (["close"], 0o700)


def test_a_killed_restore_never_mixes_or_loses_files(home, single, backup):
    disk = move_to_disk(single / "data/node1", "mount", home)
    old = {path.name: content for path, content in contents(disk).items()}
    killed = kill_at_each_change(home, "restore", str(backup), "c", *STATED)
    assert len(killed) > 15
    for data in (each / "c/data/node1" for each in killed):
        if (data / "raft.db").exists():
            are_old = {(data / name).read_bytes() == old[name] for name in ("raft.db", "raft.mark", "checkpoint.db")}
            assert len(are_old) == 1
        assert restore(backup, data.parents[1], "--generation=3") == 0
        assert (read_identity(data).generation, on_record(data)) == (3, ["close"])
        assert {path.name: content for path, content in contents(data / "node1.old-1").items()} == old


@each_layout
def test_join_uses_a_new_hosts_disk_and_later_replaces_its_data(home, layout):
    inviter, host = Inviter(home / "first"), home / "new"
    disk = move_to_disk(host / "data/node3", layout, home)
    inviter.join(host, inviter.invite("node3"))
    first = read_identity(disk)
    assert first.disk_id == inviter.identity.members["node3"]
    inviter.elect()
    (disk / "retired").touch()
    inviter.join(host, inviter.invite("node3"))
    assert not read_identity(disk).is_original_disk
    assert not (disk / "retired").exists()
    assert read_identity(disk / "node3.old-1") == first


def test_a_join_that_fails_at_any_rename_can_be_repeated(home, monkeypatch):
    rename = Path.rename
    for failing in count():
        inviter, host = Inviter(home / f"first-{failing}"), home / f"new-{failing}"
        mount_blank_disk(data := host / "data/node3")
        inviter.join(host, inviter.invite("node3"))
        inviter.elect()
        invitation, remaining = inviter.invite("node3"), count(failing, -1)

        def fail_once(source, target, remaining=remaining):
            if next(remaining) == 0:
                raise KeyboardInterrupt
            return rename(source, target)

        with monkeypatch.context() as patch:
            patch.setattr(Path, "rename", fail_once)
            try:
                inviter.join(host, invitation)
                break
            except KeyboardInterrupt:
                pass
        inviter.join(host, invitation)
        assert not read_identity(data).is_original_disk
        assert read_identity(data / "node3.old-1").is_original_disk
    assert failing > 6


def test_join_refuses_a_new_host_whose_disk_has_data(home):
    inviter, host = Inviter(home / "first"), home / "new"
    mount_blank_disk(host / "data/node3")
    (host / "data/node3/raft.db").touch()
    with pytest.raises(Failure, match="join overwrites nothing"):
        inviter.join(host, inviter.invite("node3"))


@each_layout
@pytest.mark.parametrize("where", [".", "data", "data/node1"])
def test_init_fills_a_blank_disk_once(home, layout, where):
    disk = move_to_disk(home / "c" / where, layout, home)
    assert main(["init", str(home / "c")]) == 0
    assert may_start(home / "c") == dict.fromkeys(NAMES, 3)
    assert any(disk.rglob("raft.db"))
    assert {(home / "c" / each).stat().st_mode & 0o077 for each in ("data", "data/node1", "credentials")} == {0}
    before = contents(disk)
    assert main(["init", str(home / "c")]) == 1
    assert contents(disk) == before


def test_init_leaves_nothing_after_a_disk_fills(home, capsys):
    mount_blank_disk(home / "c/data/node2", size="8k")
    before = sorted((home / "c").rglob("*"))
    assert main(["init", str(home / "c")]) == 1
    assert "No space left" in capsys.readouterr().err
    assert sorted((home / "c").rglob("*")) == before


def test_prepare_fills_a_blank_disk_once_even_after_a_kill(home):
    assert main(["init", str(home / "before/c"), f"--base-port={free_base_port(3)}"]) == 0
    mount_blank_disk(home / "before/c/data/node3")
    killed = kill_at_each_change(home, "voter", "prepare", "--config=c/node3.toml")
    assert len(killed) > 4
    for folder in (each / "c" for each in [*killed, home / "whole"]):
        was_prepared = "node3" in may_start(folder)
        assert main(["voter", "prepare", f"--config={folder}/node3.toml"]) == (1 if was_prepared else 0)
        assert not read_identity(folder / "data/node3").is_original_disk
        assert (folder / "data/node3/raft.mark").exists()


@pytest.fixture
def legacy(home):
    """A cluster that release 0.0.1 wrote."""
    with tarfile.open(ARCHIVE) as archive:
        archive.extractall(home / "saved", filter="data")
    cluster_id = tables(home / "saved/data/node1")["head"][0]["cluster_id"]
    folder = home / "before/c"
    assert main(["init", str(folder), f"--cluster-id={cluster_id}", f"--base-port={free_base_port(3)}"]) == 0
    shutil.rmtree(folder / "data")
    (home / "saved/data").rename(folder / "data")
    return folder


@each_layout
def test_migrate_keeps_a_voter_on_its_disk(home, legacy, layout):
    disk = move_to_disk(legacy / "data/node1", layout, home)
    schedules = {each["name"] for each in tables(disk)["schedules"]}
    assert main(["migrate", str(legacy)]) == 0
    assert may_start(legacy) == dict.fromkeys(NAMES, 3)
    assert read_identity(disk).name == "node1"
    assert set(on_record(disk)) == schedules


def test_a_killed_migration_can_be_repeated(home, legacy):
    move_to_disk(legacy / "data/node3", "mount", home)
    killed = kill_at_each_change(home, "migrate", "c")
    runs = tables(home / "whole/c/data/node1")["runs"]
    assert len(killed) > 20
    for folder in (each / "c" for each in killed):
        assert main(["migrate", str(folder)]) == 0
        assert may_start(folder) == dict.fromkeys(NAMES, 3)
        assert tables(folder / "data/node3")["runs"] == runs


def test_a_link_to_a_missing_disk_is_refused_with_a_working_fix(home, single, backup, capsys):
    shutil.rmtree(move_to_disk(single / "data/node1", "link", home))
    before = contents(home)
    assert restore(backup, single, "--generation=2") == 1
    assert contents(home) == before
    run_advice(capsys.readouterr().err)
    assert restore(backup, single, "--generation=2") == 0


def test_doctor_names_a_read_only_parent_with_a_working_fix(home, capsys):
    cluster = Cluster(home, voters=1)
    data = cluster.dir / "data"
    mount("--bind", data, data)
    move_to_disk(data / "node1", "mount", home)
    assert doctor(cluster.dir, capsys) == (0, [])
    mount("-o", "remount,bind,ro", data)
    with running_cluster(home, workers=0, made=cluster):
        cluster.apply('[[schedule]]\nnamespace = "a"\nname = "close"\nevery = "365d"\ncommand.argv = ["true"]')
        code, (advice,) = doctor(cluster.dir, capsys)
    assert code == 0
    before = contents(cluster.dir)
    assert main(["grow", str(cluster.dir)]) == 1
    assert advice.partition("layout: ")[2] in capsys.readouterr().err
    assert contents(cluster.dir) == before

    run_advice(advice)
    assert {each.name for each in (data / "node1").iterdir()} == {"lock", "lost+found", "voter"}
    config = cluster.dir / "node1.toml"
    config.write_text(re.sub("(?m)^data_dir = .*", re.search("set `(.*?)`", advice)[1], config.read_text()))
    assert doctor(cluster.dir, capsys)[1] == []
    assert main(["grow", str(cluster.dir)]) == 0
    assert_grown(cluster.dir)


def test_three_voters_run_after_a_stuck_grow_and_after_a_restore(home):
    cluster, effects = Cluster(home, voters=1), home / "effects"
    disk = move_to_disk(cluster.dir / "data/node1", "mount", home)
    get_stuck(cluster.dir)
    assert cluster.cli("grow", str(cluster.dir)).returncode == 0
    cluster.voters = sorted(NAMES)
    argv = json.dumps(["sh", "-c", 'echo paid >> "$0"', str(effects)])
    with running_cluster(home, made=cluster):
        cluster.apply(f'[[schedule]]\nnamespace = "a"\nname = "pay"\nevery = "365d"\ncommand.argv = {argv}')
        assert cluster.cli("trigger", "a/pay", "--wait").returncode == 0
        backup = cluster.json("backup", f"--into={home}/backups")["file"]
    used = {each.name for each in disk.iterdir() if each.is_file()} - {"lock"}
    assert restore(backup, cluster.dir) == 0
    assert {each.name for each in (disk / "node1.old-2").iterdir()} == used
    with running_cluster(home, made=cluster):
        assert cluster.cli("unfreeze").returncode == 0
        assert cluster.cli("trigger", "a/pay", "--wait").returncode == 0
    assert effects.read_text() == "paid\n" * 2
