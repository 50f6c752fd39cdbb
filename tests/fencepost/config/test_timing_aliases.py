"""`[timing]` keys of release 0.0.1."""

import pytest

from fencepost.config.files import load_node
from fencepost.errors import InputError
from fencepost.main import main


def test_tick_s_sets_the_commit_delay_unless_both_are_given(tmp_path):
    assert main(["init", str(tmp_path / "cluster")]) == 0
    path = tmp_path / "cluster" / "node1.toml"
    path.write_text(path.read_text() + "\n[timing]\ntick_s = 0.02\n")
    assert load_node(path).raft.commit_delay_s == 0.02
    path.write_text(path.read_text() + "commit_delay_s = 0.03\n")
    with pytest.raises(InputError, match="deprecated name of commit_delay_s"):
        load_node(path)
