"""Corrupts single bytes in every kind of data folder.

The bytes are fixed, so the result is repeatable; `make sweep` draws fresh ones.
"""

import pytest

from tests.explore.changed_bytes.sweep import KINDS, look
from tests.explore.changed_bytes.verdict import Fate

FEW, MANY = 20, 1_500


@pytest.mark.timeout(900)
@pytest.mark.parametrize("count", [FEW, pytest.param(MANY, marks=pytest.mark.host)])
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.slow
def test_a_changed_byte_is_noticed_or_does_no_harm(kind: str, count: int) -> None:
    fates, harm = look(kind, count, seed=0)
    assert not harm, "\n".join(harm)
    assert fates.total() == count
    assert fates[Fate.HARMLESS] or kind == "backup", "not even an unused byte may change: this shows nothing"
