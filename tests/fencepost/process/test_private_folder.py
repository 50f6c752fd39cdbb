"""`dev` and `up` keep other users out of their folder, whose logs hold the output of tasks."""

import stat
from pathlib import Path

import pytest

from fencepost.config.files import load_node
from fencepost.errors import Failure
from fencepost.process.dev.one_machine import _prepare_folder


def test_a_new_or_existing_folder_is_private(tmp_path):
    folder = _prepare_folder(tmp_path / "schedules.toml", None)
    assert stat.S_IMODE(folder.stat().st_mode) == 0o700
    folder.chmod(0o755)
    _prepare_folder(None, folder)
    assert stat.S_IMODE(folder.stat().st_mode) == 0o700


def test_a_shared_folder_of_another_owner_is_refused(tmp_path, monkeypatch):
    def refuse(*_):
        raise PermissionError(1, "Operation not permitted")

    folder = _prepare_folder(tmp_path / "schedules.toml", None)
    folder.chmod(0o777)
    monkeypatch.setattr(Path, "chmod", refuse)
    with pytest.raises(Failure, match="make this user its owner"):
        _prepare_folder(None, folder)


@pytest.mark.parametrize(("is_dev", "pools"), [(True, None), (False, {"default"})])
def test_only_the_worker_of_dev_may_serve_every_pool(tmp_path, is_dev, pools):
    node = load_node(_prepare_folder(None, tmp_path / "data", is_dev=is_dev) / "node1.toml")
    assert [each.pools for each, _ in node.principals if each.role == "worker"] == [pools]
