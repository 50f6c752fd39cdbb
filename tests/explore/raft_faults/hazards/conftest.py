"""Provides `ours(…)`, a factory for scripted clusters with separate data directories."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.explore.raft_faults.hazards.rig import ScriptedCluster


@pytest.fixture
def make_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., ScriptedCluster]]:
    made: list[ScriptedCluster] = []

    def make(voters: int = 3, **settings: Any) -> ScriptedCluster:
        made.append(ScriptedCluster(tmp_path / f"ours{len(made)}", monkeypatch, voters, **settings))
        return made[-1]

    yield make
    for rig in made:
        rig.close()
