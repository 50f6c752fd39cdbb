"""The sorted list behind the owner's timers."""

import random

from fencepost.runner.planning.sorted_list import SortedList


def test_it_agrees_with_sorting_a_set_while_blocks_split_and_empty(monkeypatch):
    monkeypatch.setattr("fencepost.runner.planning.sorted_list.MAX_BLOCK", 4)
    choices = random.Random(1)
    items, expected = SortedList(), set()
    toggled = [(choices.randrange(10), choices.randrange(10)) for _ in range(1_000)]
    for item in toggled + choices.sample(toggled, len(toggled)):
        (items.remove if item in expected else items.add)(item)
        expected ^= {item}
        assert list(items) == sorted(expected)
        assert (items.first if items else None) == min(expected, default=None)
        assert all(len(block) <= 4 for block in items._blocks)
    assert not items
