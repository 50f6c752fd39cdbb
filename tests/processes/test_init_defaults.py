"""By default, `fencepost init` creates private files and listens only on loopback."""

import stat
from pathlib import Path

import pytest

from tests.support.processes import Cluster

pytestmark = pytest.mark.processes


def test_credentials_are_readable_only_by_their_owner(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, voters=1)
    files = list((cluster.dir / "credentials").iterdir())
    assert files
    assert {stat.S_IMODE(path.stat().st_mode) for path in files} == {0o600}


def test_listeners_default_to_loopback(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, voters=1)
    text = (cluster.dir / "node1.toml").read_text()
    assert "127.0.0.1" in text
    assert "0.0.0.0" not in text
