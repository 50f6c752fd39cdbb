"""The values of FENCEPOST_HOLD_CLUSTER_VERSION."""

import pytest

from fencepost.config.version_hold import read_held_version
from fencepost.errors import InputError

VARIABLE = "FENCEPOST_HOLD_CLUSTER_VERSION"


@pytest.mark.parametrize(("text", "held"), [("", None), (" ", None), ("1", 1), ("7\r\n", 7), ("8", 8)])
def test_a_supported_version_holds_and_an_empty_value_does_not(text, held):
    assert read_held_version({VARIABLE: text}, 8) == held


@pytest.mark.parametrize(
    "text", ["0", "-7", "9", "70", "0.7.0", "7.0", "true", "7 # old", "²", pytest.param("7" * 5000, id="long")]
)
def test_any_other_value_is_refused_with_the_fix(text):
    with pytest.raises(InputError, match=f"{VARIABLE}=.* from 1 to 8: use the one that `fencepost status` shows"):
        read_held_version({VARIABLE: text}, 8)
