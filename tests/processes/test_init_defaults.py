"""By default, `fencepost init` creates private files, listens only on loopback and limits no pool."""

import stat
from pathlib import Path

import pytest

from tests.support.processes import Cluster, running_cluster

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


def test_the_default_pool_of_a_new_cluster_has_no_limit(tmp_path):
    with running_cluster(tmp_path, workers=0) as cluster:
        (tmp_path / "pool.toml").write_text('[[pool]]\nname = "default"\nlimit = 2147483647\n')
        preview = cluster.cli("apply", "-f", str(tmp_path / "pool.toml"), "--dry-run")
        assert (preview.returncode, "would change" in preview.stdout) == (0, False), preview
        (tmp_path / "pool.toml").write_text('[[pool]]\nname = "default"\nlimit = 64\n')
        assert (
            "would change pool default" in cluster.cli("apply", "-f", str(tmp_path / "pool.toml"), "--dry-run").stdout
        )
