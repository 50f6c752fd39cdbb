"""Each file in stories/ is a transcript: commands, a line `----`, and their results.

`FENCEPOST_REWRITE_STORIES=1 pytest tests/runner/checkpoint` regenerates the results; review the diff like code.
"""

import os
from pathlib import Path

import pytest

from tests.support.scenarios import SCENARIO_FILES, run_scenario

REWRITE = "FENCEPOST_REWRITE_STORIES"


@pytest.mark.parametrize("path", SCENARIO_FILES, ids=lambda path: path.stem)
def test_scenario(path: Path) -> None:
    text = path.read_text()
    if os.environ.get(REWRITE):
        path.write_text(run_scenario(text))
    assert run_scenario(text) == path.read_text()


def test_scenarios_exist_and_a_changed_result_is_detected() -> None:
    assert len(SCENARIO_FILES) >= 10
    text = SCENARIO_FILES[0].read_text()
    wrong = text.replace("done epoch=1", "done epoch=2", 1)
    assert wrong != text
    assert run_scenario(wrong) != wrong
