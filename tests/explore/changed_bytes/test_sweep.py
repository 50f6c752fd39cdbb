"""Corrupts single bytes in every kind of data folder.

The bytes are fixed, so the result is repeatable; `make sweep` draws fresh ones.
"""

import pytest

from tests.explore.changed_bytes.sweep import KINDS, sweep_bytes
from tests.explore.changed_bytes.verdict import Fate

BYTES = 400


@pytest.mark.timeout(900)
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.slow
def test_a_changed_byte_is_noticed_or_does_no_harm(kind: str) -> None:
    fates, harm = sweep_bytes(kind, BYTES, seed=0)
    assert not harm, "\n".join(harm)
    assert fates.total() == BYTES
    assert fates[Fate.HARMLESS] or kind == "backup", "not even an unused byte may change: this shows nothing"
