import ast
import copy
import pickle
from collections.abc import Callable
from pathlib import Path

import pytest

from fencepost import worker
from fencepost.worker.capability import MINT, CapabilityMisuse, LaunchCapability


def made() -> LaunchCapability:
    return LaunchCapability("r1", 1, 7, mint=MINT)


def test_a_capability_is_spent_once() -> None:
    capability = made()
    assert capability.spend("r1", 1) == 7
    with pytest.raises(CapabilityMisuse, match="already spent"):
        capability.spend("r1", 1)


@pytest.mark.parametrize("key", [("r2", 1), ("r1", 2)])
def test_a_capability_covers_only_its_own_attempt(key: tuple[str, int]) -> None:
    with pytest.raises(CapabilityMisuse, match="does not cover"):
        made().spend(*key)


@pytest.mark.parametrize("way", [copy.copy, copy.deepcopy, pickle.dumps])
def test_a_capability_cannot_be_copied(way: Callable[[object], object]) -> None:
    with pytest.raises(CapabilityMisuse):
        way(made())


def test_a_capability_cannot_be_forged() -> None:
    with pytest.raises(CapabilityMisuse):
        LaunchCapability("r1", 1, 7, mint=object())


def test_only_the_ledgers_consume_mints_capabilities() -> None:
    folder = Path(worker.__file__).parent
    users = {
        path.relative_to(folder).as_posix()
        for path in folder.rglob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Name) and node.id == "MINT"
    }
    assert users == {"capability.py", "ledger/ledger.py"}
    calls = [
        function.name
        for function in ast.walk(ast.parse((folder / "ledger" / "ledger.py").read_text()))
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef)
        and any(isinstance(node, ast.Name) and node.id == "MINT" for node in ast.walk(function))
    ]
    assert calls == ["consume"]
