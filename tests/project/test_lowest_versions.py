"""`make test-extended PART=lowest` tests the lower bound of every dependency."""

import pytest

from tests.project.lowest_versions import PROJECT, lowest_pins


def test_dependencies_and_extras_are_pinned_at_their_lower_bounds():
    project = {"dependencies": ["a>=1.2,<2", "b==3"], "optional-dependencies": {"x": ["c<5,>=4"], "dev": ["d>=1"]}}
    assert lowest_pins(project) == ["a==1.2", "b==3", "c==4"]


def test_every_dependency_has_a_lower_bound():
    assert len(lowest_pins(PROJECT)) > len(PROJECT["dependencies"])
    with pytest.raises(ValueError, match="a<2 needs one lower bound"):
        lowest_pins({**PROJECT, "dependencies": ["a<2"]})
