"""Start commands for the package's directories, and the refusal to run there as root by hand."""

import os
from pathlib import Path

import pytest

from fencepost.cluster.errors import Unfit
from fencepost.config import packaged


@pytest.fixture
def root(tmp_path, monkeypatch):
    """Lay out the package's directories, links and units under a temporary root."""
    for each in ("etc", "units", "var/fencepost", "var/fencepost-worker"):
        (tmp_path / each).mkdir(parents=True)
    for process, name in (("runner", "fencepost"), ("worker", "fencepost-worker")):
        (tmp_path / "etc" / name).symlink_to(tmp_path / "var" / name)
        monkeypatch.setitem(packaged.STATE_DIRECTORIES, process, tmp_path / "var" / name)
    for unit in ("fencepost-runner@", "fencepost-worker"):
        (tmp_path / "units" / f"{unit}.service").touch()
    monkeypatch.setattr(packaged, "UNIT_DIRECTORY", tmp_path / "units")
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.mark.parametrize(
    ("process", "file", "expected"),
    [
        ("runner", "etc/fencepost/node2.toml", "systemctl enable --now fencepost-runner@node2"),
        ("worker", "etc/fencepost-worker/worker.toml", "systemctl enable --now fencepost-worker"),
        ("worker", "var/fencepost-worker/worker.toml", "systemctl enable --now fencepost-worker"),
        ("worker", "etc/fencepost/worker1.toml", "fencepost worker --config etc/fencepost/worker1.toml"),
        ("runner", "my cluster/node1.toml", "fencepost runner --config 'my cluster/node1.toml'"),
    ],
)
@pytest.mark.usefixtures("root")
def test_the_start_command_names_the_unit_that_reads_the_file(process, file, expected):
    assert packaged.start_command(process, Path(file)) == expected


def test_the_same_directory_without_the_package_is_started_directly(root):
    (root / "units/fencepost-runner@.service").unlink()
    assert packaged.start_command("runner", Path("var/fencepost/node1.toml")).startswith("fencepost runner")


@pytest.mark.parametrize(
    ("uid", "under_systemd", "account", "folder", "is_refused"),
    [
        (0, False, "fencepost-worker", "etc/fencepost-worker/data/w", True),
        (0, False, "root", "etc/fencepost-worker/data/w", False),
        (0, False, None, "etc/fencepost-worker/data/w", False),
        (0, True, "fencepost-worker", "etc/fencepost-worker/data/w", False),
        (999, False, "fencepost-worker", "etc/fencepost-worker/data/w", False),
        (0, False, "fencepost-worker", "elsewhere/data/w", False),
    ],
)
@pytest.mark.usefixtures("root")
def test_only_root_by_hand_over_an_unprivileged_service_is_refused(
    monkeypatch, uid, under_systemd, account, folder, is_refused
):
    monkeypatch.setattr(os, "geteuid", lambda: uid)
    monkeypatch.setattr(packaged, "service_user", {"fencepost-worker": account}.__getitem__)
    monkeypatch.setenv("INVOCATION_ID", "1")
    if not under_systemd:
        monkeypatch.delenv("INVOCATION_ID")
    if is_refused:
        with pytest.raises(Unfit, match="`systemctl enable --now fencepost-worker`"):
            packaged.refuse_root_by_hand("worker", "w", Path(folder))
    else:
        packaged.refuse_root_by_hand("worker", "w", Path(folder))
