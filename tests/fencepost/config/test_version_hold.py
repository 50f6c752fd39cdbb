"""The values of FENCEPOST_HOLD_CLUSTER_VERSION."""

import re
import subprocess

import pytest

from fencepost.config.version_hold import read_held_version
from fencepost.errors import InputError
from fencepost.models.min_version import LOWEST_RUNNING_VERSION as LOWEST
from fencepost.runner.checkpoint.ops import VERSION
from tests.support.processes import ROOT

VARIABLE = "FENCEPOST_HOLD_CLUSTER_VERSION"


@pytest.mark.parametrize(
    ("text", "held"), [("", None), (" ", None), (f"{LOWEST}\r\n", LOWEST), (str(VERSION), VERSION)]
)
def test_a_supported_version_holds_and_an_empty_value_does_not(text, held):
    assert read_held_version({VARIABLE: text}, VERSION) == held


@pytest.mark.parametrize(
    "text",
    ["0", "-7", str(VERSION + 1), "70", "0.7.0", "7.0", "true", "7 # old", "²", pytest.param("7" * 5000, id="long")],
)
def test_any_other_value_is_refused_with_the_fix(text):
    with pytest.raises(
        InputError, match=f"{VARIABLE}=.* from {LOWEST} to {VERSION}: use the one that `fencepost status` shows"
    ):
        read_held_version({VARIABLE: text}, VERSION)


@pytest.mark.parametrize("text", ["1", str(LOWEST - 1)])
def test_a_hold_below_the_lowest_version_is_refused_with_the_steps(text):
    with pytest.raises(
        InputError, match=f"{VARIABLE}={text} is below {LOWEST}.* stop every process, upgrade, remove the pin"
    ):
        read_held_version({VARIABLE: text}, VERSION)


@pytest.mark.parametrize("name", [VARIABLE, f"export {VARIABLE}", f"#{VARIABLE}", "FENCEPOST_HOLD_VERSION"])
def test_the_guide_finds_a_mistyped_hold_before_the_installation(name):
    before_installation = (ROOT / "docs/operate/upgrade.md").read_text().partition("apt-get install")[0]
    line = re.search(r"# echo (.*) >> /etc/default/fencepost", before_installation)[1]
    check = re.search(r"\$ (grep .*) /etc/default/fencepost", before_installation)[1]
    written = line.replace(VARIABLE, name)
    done = subprocess.run(check.split(), input=written, capture_output=True, text=True, check=False)
    assert done.stdout.splitlines() == ([line] if name == VARIABLE else [])
