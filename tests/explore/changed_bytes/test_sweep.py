"""Corrupts single bytes in every kind of data folder.

The bytes are fixed, so the result is repeatable; `make sweep` draws fresh ones.
"""

import pytest

from tests.explore.changed_bytes import sweep
from tests.explore.changed_bytes.sweep import sweep_bytes
from tests.explore.changed_bytes.verdict import Fate


@pytest.mark.timeout(900)
@pytest.mark.parametrize("kind", sweep.KINDS)
@pytest.mark.parametrize("number", [100, pytest.param(400, marks=pytest.mark.exhaustive)])
def test_a_changed_byte_is_noticed_or_does_no_harm(kind: str, number: int) -> None:
    fates, harm = sweep_bytes(kind, number, seed=0)
    assert not harm, "\n".join(harm)
    assert fates.total() == number
    assert fates[Fate.HARMLESS] or kind == "backup", "not even an unused byte may change: this shows nothing"
