"""Edge cases of the audit log's old and new values. Voters hash them, so they must match every release."""

import pytest

from fencepost.models.facts import ValueChange
from fencepost.runner.checkpoint.apply.access.value_changes import ELLIPSIS, MAX_CHANGES, compare


def test_values_are_compared_as_json():
    old = {"a": "x\ny\u2028", "b": 1, "c": 1, "d": {"p": 1, "q": 2}, "e": None}
    new = {"d": {"q": 2, "p": 1}, "c": 1.0, "b": True, "a": "x\n"}
    assert compare(old, new) == (
        ValueChange("a", '"x\\ny\u2028"', '"x\\n"'),
        ValueChange("b", "1", "true"),
        ValueChange("c", "1", "1.0"),
        ValueChange("e", "null", None),
    )


@pytest.mark.parametrize(("count", "rest"), [(MAX_CHANGES, []), (MAX_CHANGES + 1, [ELLIPSIS])])
def test_only_changes_beyond_the_limit_are_left_out(count, rest):
    keys = [f"k{n:02}" for n in range(count)]
    changes = compare({}, dict.fromkeys(reversed(keys), 1))
    assert [each.key for each in changes] == keys[:MAX_CHANGES] + rest
