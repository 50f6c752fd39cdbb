"""Provides `ours(…)`, a factory for scripted clusters with separate data directories."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.explore.raft_faults.hazards.rig import Rig


@pytest.fixture
def ours(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., Rig]]:
    made: list[Rig] = []

    def make(voters: int = 3, **settings: Any) -> Rig:
        made.append(Rig(tmp_path / f"ours{len(made)}", monkeypatch, voters, **settings))
        return made[-1]

    yield make
    for rig in made:
        rig.close()
